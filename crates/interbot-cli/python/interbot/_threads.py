"""Derives blocking methods from asyncio ones, which run on one background thread."""

from __future__ import annotations

import asyncio
import functools
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar

from . import errors
from ._subscription import Subscription

P = ParamSpec("P")
T = TypeVar("T")

_lock = threading.Lock()
_background: tuple[asyncio.AbstractEventLoop, threading.Thread] | None = None


def run(function: Callable[[], Awaitable[T]]) -> T:
    """Calls `function` on the background thread, and waits for what it returns."""
    global _background
    with _lock:
        # A thread does not survive a fork.
        if _background is None or not _background[1].is_alive():
            loop = asyncio.new_event_loop()
            _background = loop, threading.Thread(target=loop.run_forever, daemon=True)
            _background[1].name = "interbot"
            _background[1].start()
        loop, thread = _background
    if threading.current_thread() is thread:
        raise RuntimeError("a blocking method was called from an `on_gap` function")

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
        return BlockingSubscription(run(lambda: method(self._inner, *args, **kwargs)))

    return wrapper


class BlockingSubscription(Wrapper, Generic[T]):
    """The blocking form of `interbot.Subscription`, for `for` and `with`."""

    result = blocking(Subscription.result)

    def get(self, timeout: float | None = None) -> T | None:
        """Returns the next event, or `None` if the subscription has ended.

        Raises `interbot.TimeoutError` after `timeout` seconds. No event is lost by that.
        """

        async def get() -> T | None:
            reader = asyncio.ensure_future(anext(self._inner, None))
            try:
                if not (await asyncio.wait([reader], timeout=timeout))[0]:
                    raise errors.TimeoutError(f"no event within {timeout} s")
                return reader.result()
            finally:
                reader.cancel()

        return run(get)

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
