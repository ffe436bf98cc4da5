"""Subscriptions, and the bounded queue behind each."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import inspect
import logging
import weakref
from collections.abc import Callable, Generator
from typing import Any, Generic, TypeVar

from . import types
from ._codec import decode
from ._connection import Connection
from .errors import Error, StoppedError

logger = logging.getLogger("interbot")

T = TypeVar("T")
U = TypeVar("U")
Gap = types.LaggedEvent | types.PostGapEvent
GapHandler = Callable[[Gap], object]

MAX_QUEUED_BYTES = 16 << 20
# These do something when they are sent, so they are not sent again on a new connection.
UNREPEATABLE_METHODS = {"call_all", "claim"}


class Channel:
    """The part of a subscription that the client holds, so that a dropped handle can end it."""

    def __init__(
        self,
        method: str,
        params: dict[str, Any],
        event_type: Any,
        on_end: Callable[[Channel], None],
    ) -> None:
        self.method, self.is_ended = method, False
        self.result: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        # The failure is also reported by iteration, so the future need not be awaited.
        self.result.add_done_callback(asyncio.Future.exception)
        self.connection: Connection | None = None
        self.params, self._event_type, self._on_end = params, event_type, on_end
        self._id = self._queued_bytes = 0
        self._queue: collections.deque[tuple[Any, int]] = collections.deque()
        self._changed = asyncio.Event()
        self._failure: BaseException | None = None

    def attach(self, connection: Connection) -> None:
        """Opens the subscription on a new connection."""
        try:
            self._id, response = connection.send(self.method, self.params, self._on_event)
        except Error as error:
            return self.end(error)
        self.connection = connection
        response.add_done_callback(lambda _: self._on_response(connection, response))

    def detach(self) -> None:
        """Notes that the connection has ended unexpectedly."""
        if self.connection and self.method in UNREPEATABLE_METHODS:
            self.end(StoppedError("the bot was restarted"))
        elif self.connection:
            self.connection = None
            self._push({"type": "lagged", "count": 0}, 0)

    def close(self) -> None:
        if self.connection and not self.is_ended:
            self.connection.cancel(self._id)
        self.end(None)
        self._queue.clear()

    def end(self, failure: BaseException | None) -> None:
        if not self.is_ended:
            self.is_ended, self._failure = True, failure
            if not self.result.done():
                self.result.set_exception(failure or StoppedError("the subscription has ended"))
            self._on_end(self)
            self._changed.set()

    async def next(self) -> Any:
        while not self._queue:
            if self.is_ended:
                raise self._failure or StopAsyncIteration
            self._changed.clear()
            await self._changed.wait()
        event, size = self._queue.popleft()
        self._queued_bytes -= size
        is_lag = size == 0
        return decode(types.LaggedEvent if is_lag else self._event_type, event)

    def _on_response(self, connection: Connection, response: asyncio.Future[Any]) -> None:
        failure = response.exception()
        if failure is None and not self.result.done():
            self.result.set_result(response.result())
        elif failure and connection.is_open and not isinstance(failure, StoppedError):
            self.end(failure)

    def _on_event(self, event: Any, size: int) -> None:
        if event == {"type": "ended"}:
            self._on_ended()
        elif self._queued_bytes + size <= MAX_QUEUED_BYTES:
            self._push(event, size)
        elif self._queue and self._queue[-1][1] == 0:
            self._queue[-1][0]["count"] += 1
        else:
            self._push({"type": "lagged", "count": 1}, 0)

    def _on_ended(self) -> None:
        # A failing bot also ends its subscriptions. They must outlast that to be restored, so this
        # one ends only if the bot still answers.
        assert self.connection
        _, probe = self.connection.send("now", {})
        probe.add_done_callback(lambda _: None if probe.exception() else self.end(None))

    def _push(self, event: Any, size: int) -> None:
        self._queue.append((event, size))
        self._queued_bytes += size
        self._changed.set()


class Subscription(Generic[T]):
    """Events from the bot, for `async for`.

    The subscription starts when it is created, before any later request. `await` or `async with`
    waits until the bot has accepted it. It ends with `close`, when it is garbage-collected, or when
    the bot stops, and it continues across a restart of the program.

    Events are missed during a restart, and if 16 MiB of them are unread. A subscription to all
    kinds of event then yields a `LaggedEvent`, whose `count` is 0 if the number is unknown. One to
    a single kind, such as `Map.watch`, calls its `on_gap` function, or logs a warning.

    `on_gap` may be a coroutine function, and may use the bot. It runs when iteration reaches the
    gap, and iteration continues when it has returned, or raises its exception. Cancelling the wait
    for an event loses no event, and does not interrupt `on_gap`.
    """

    def __init__(self, channel: Channel, check_caller: Callable[[], None]) -> None:
        self._channel, self._check_caller = channel, check_caller
        self._gap_handler: asyncio.Future[object] | None = None
        self._item_type: type = object
        self._on_gap: GapHandler | None = None
        loop = asyncio.get_running_loop()
        weakref.finalize(self, _close_soon, loop, channel).atexit = False

    async def result(self) -> Any:
        """Waits for the result of the request that opens the subscription, such as `claim`."""
        self._check_caller()
        return await asyncio.shield(self._channel.result)

    def close(self) -> None:
        """Ends the subscription, and discards its unread events."""
        self._channel.close()

    def __await__(self) -> Generator[Any, None, Subscription[T]]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Subscription[T]:
        await self.result()
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __aiter__(self) -> Subscription[T]:
        return self

    async def __anext__(self) -> T:
        self._check_caller()
        while True:
            if handler := self._gap_handler:
                # Unlike `await handler`, this does not pass a cancellation on.
                await asyncio.wait([handler])
                self._gap_handler = None
                handler.result()
            event = await self._next_item_or_gap()
            if isinstance(event, self._item_type):
                return event  # type: ignore[return-value]
            if inspect.isawaitable(outcome := self._report_gap(event)):
                self._gap_handler = asyncio.ensure_future(outcome)

    async def _next_item_or_gap(self) -> Any:
        self._check_caller()
        while True:
            event = await self._channel.next()
            if isinstance(event, self._item_type | Gap):
                return event

    def _report_gap(self, gap: Gap) -> object:
        if self._on_gap:
            return self._on_gap(gap)
        logger.warning("`%s` has missed events: %s", self._channel.method, gap)
        return None


def only(
    subscription: Subscription[Any], item_type: type[U], on_gap: GapHandler | None = None
) -> Subscription[U]:
    """Restricts a subscription to the events of one type."""
    subscription._item_type, subscription._on_gap = item_type, on_gap
    return subscription


def _close_soon(loop: asyncio.AbstractEventLoop, channel: Channel) -> None:
    # The garbage collector may run on any thread, and after the loop has closed.
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(channel.close)
