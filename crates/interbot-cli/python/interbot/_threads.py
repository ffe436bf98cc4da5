"""Derives blocking methods from asyncio ones, which run on one background thread."""

from __future__ import annotations

import asyncio
import functools
import inspect
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, cast

from . import _fork, errors
from ._subscription import Subscription

P = ParamSpec("P")
T = TypeVar("T")

_background: tuple[asyncio.AbstractEventLoop, threading.Thread] | None = None


def run(function: Callable[[], Awaitable[T]]) -> T:
    """Calls `function` on the background thread, and waits for what it returns."""
    global _background
    # This lock is free after a fork, and is reentrant, which a signal handler needs.
    with _fork.lock:
        # A thread does not survive a fork.
        if _background is None or not _background[1].is_alive():
            loop = asyncio.new_event_loop()
            _background = loop, threading.Thread(target=loop.run_forever, daemon=True)
            _background[1].name = "interbot"
            _background[1].start()
        loop, thread = _background
    if threading.current_thread() is thread:
        raise RuntimeError("a blocking method was called on the package's own thread")

    async def main() -> T:
        return await function()

    future = asyncio.run_coroutine_threadsafe(main(), loop)
    try:
        return future.result()
    finally:
        # Cancels the request after a KeyboardInterrupt.
        future.cancel()


def call(function: Callable[[], T]) -> T:
    """Like `run`, for a function that does not wait."""

    async def main() -> T:
        return function()

    return run(main)


class Wrapper:
    """The blocking form of an asyncio object."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner


def blocking(
    method: Callable[Concatenate[Any, P], Awaitable[T]],
) -> Callable[Concatenate[Wrapper, P], T]:
    @functools.wraps(method)
    def wrapper(self: Wrapper, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return run(lambda: method(self._inner, *args, **kwargs))

    return wrapper


def blocking_iterator(
    method: Callable[Concatenate[Any, P], AsyncIterator[T]],
) -> Callable[Concatenate[Wrapper, P], Iterator[T]]:
    @functools.wraps(method)
    def wrapper(self: Wrapper, /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        items = method(self._inner, *args, **kwargs)
        while (item := run(lambda: anext(items, None))) is not None:
            yield item

    return wrapper


def blocking_subscription(
    method: Callable[Concatenate[Any, P], Subscription[T]],
) -> Callable[Concatenate[Wrapper, P], BlockingSubscription[T]]:
    @functools.wraps(method)
    def wrapper(self: Wrapper, /, *args: P.args, **kwargs: P.kwargs) -> BlockingSubscription[T]:
        if inspect.iscoroutinefunction(kwargs.get("on_gap")):
            raise errors.InvalidArgumentError("a blocking subscription cannot await `on_gap`")
        return BlockingSubscription(run(lambda: method(self._inner, *args, **kwargs)))

    return wrapper


class BlockingSubscription(Wrapper, Generic[T]):
    """The blocking form of `interbot.Subscription`, for `for` and `with`.

    Its `on_gap` function runs on the thread that reads the events, and may block.
    """

    result = blocking(Subscription.result)

    def get(self, timeout: float | None = None) -> T | None:
        """Returns the next event, or `None` if the subscription has ended.

        Raises `interbot.TimeoutError` after `timeout` seconds. No event is lost by that.
        """
        deadline = None if timeout is None else time.monotonic() + timeout

        async def read() -> Any:
            remaining = None if deadline is None else max(deadline - time.monotonic(), 0)
            reader = asyncio.ensure_future(self._inner._next_item_or_gap())
            try:
                if not (await asyncio.wait([reader], timeout=remaining))[0]:
                    raise errors.TimeoutError(f"no event within {timeout} s")
                return reader.result()
            except StopAsyncIteration:
                return None
            finally:
                reader.cancel()

        while (event := run(read)) is not None:
            if isinstance(event, self._inner._item_type):
                return cast(T, event)
            self._inner._report_gap(event)
        return None

    def close(self) -> None:
        """Ends the subscription. Any thread may call this, which ends a `for` loop on another."""
        call(self._inner.close)

    def __iter__(self) -> Iterator[T]:
        return self

    def __next__(self) -> T:
        if (event := self.get()) is None:
            raise StopIteration
        return event

    def __enter__(self) -> BlockingSubscription[T]:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
