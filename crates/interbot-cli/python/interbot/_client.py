"""Keeps a connection to a bot, and restores the subscriptions when it has to be replaced."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from typing import Any

from ._codec import decode
from ._connection import Connection
from ._subscription import Channel, Subscription
from ._transport import Transport
from .errors import Error, StoppedError

logger = logging.getLogger("interbot")

# The seconds before each attempt to restart a child. The client gives up after the last.
RETRY_DELAYS = (0, 0.2, 0.5, 1, 2, 4, 8, 16)
# After a child has run for this many seconds, the delays start from the beginning again.
STABLE_AFTER = 60
# The delays for a control socket, which start afresh at each outage. They do not grow, because a
# long one could miss a whole run of the bot, and so take two short outages for a long one.
REDIAL_DELAYS = (0.2,) * 160


async def establish(transport: Transport) -> tuple[Connection, str]:
    """Waits until the bot has started, and returns the connection and the bot's id."""
    connection = Connection(transport)
    try:
        if bot_id := await connection.started:
            return connection, bot_id
    except BaseException:
        # The program does not read its input while it waits for its directory.
        transport.kill()
        await connection.close()
        raise
    raise await connection.closed or StoppedError("the bot stopped while it was starting")


class Client:
    """Sends requests on the current connection, and calls `reopen` if that ends."""

    def __init__(self, connection: Connection, reopen: Callable[[], Awaitable[Transport]]) -> None:
        self.connection = connection
        self._reopen = reopen
        self._channels: dict[Channel, None] = {}  # A set that keeps the order of insertion.
        self._tasks: set[asyncio.Task[Any]] = set()
        self._changed = asyncio.Event()
        self._is_closing = False
        self._failure: Error | None = None
        self._supervisor = asyncio.create_task(self._supervise())

    @property
    def is_closing(self) -> bool:
        """Whether the client is being closed, or has ended for good."""
        return self._is_closing

    async def request(
        self, method: str, params: dict[str, Any], optional: dict[str, Any], result_type: Any
    ) -> Any:
        """Sends a request once. If the connection is being replaced, it waits for that first."""
        self.connection.check_caller()
        while not self.connection.is_open:
            if self._is_closing:
                raise self._failure or StoppedError("the bot has stopped")
            await self._changed.wait()
        _, response = self.connection.send(method, _merge(params, optional))
        return decode(result_type, await response)

    def subscribe(
        self, method: str, params: dict[str, Any], optional: dict[str, Any], event_type: Any
    ) -> Subscription[Any]:
        self.connection.check_caller()
        channel = Channel(method, _merge(params, optional), event_type, self._channels.pop)
        self._channels[channel] = None
        if self._is_closing:
            channel.end(self._failure or StoppedError("the bot has stopped"))
        elif self.connection.is_open:
            channel.attach(self.connection)
        return Subscription(channel, self.connection.check_caller)

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Runs a task until it returns or the client closes."""
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        if self.connection.is_inherited:
            return
        self.connection.check_caller()
        was_running = not self._is_closing
        self._is_closing = True
        if was_running and not self.connection.is_open:
            self._supervisor.cancel()
        failure = await self.connection.close() if self.connection.is_open else None
        await asyncio.wait([self._supervisor])
        if failure and self.connection.pid:
            raise failure

    async def wait_closed(self) -> None:
        self.connection.check_caller()
        await asyncio.wait([self._supervisor])
        if self._failure:
            raise self._failure

    async def _supervise(self) -> None:
        try:
            self._failure = await self._keep_connected()
        finally:
            self._is_closing = True
            self._changed.set()
            for channel in list(self._channels):
                channel.end(self._failure)
            for task in self._tasks:
                task.cancel()

    async def _keep_connected(self) -> Error | None:
        delays: Iterator[float] = iter(RETRY_DELAYS)
        while True:
            connected_at = time.monotonic()
            failure = await asyncio.shield(self.connection.closed)
            if self._is_closing or (failure is None and self.connection.transport.is_stop_final):
                return None

            logger.warning("reconnecting to the bot: %s", failure or "it has stopped")
            for channel in list(self._channels):
                channel.detach()

            if self.connection.pid is None:
                delays = iter(REDIAL_DELAYS)
            elif time.monotonic() - connected_at > STABLE_AFTER:
                delays = iter(RETRY_DELAYS)
            for delay in delays:
                await asyncio.sleep(delay)
                try:
                    self.connection, _ = await establish(await self._reopen())
                    break
                except Error as error:
                    failure = error
            else:
                failure = failure or StoppedError("the bot keeps restarting")
                logger.error("giving up on the bot: %s", failure)
                return failure

            for channel in list(self._channels):
                channel.attach(self.connection)
            self._changed.set()
            self._changed.clear()


def _merge(params: dict[str, Any], optional: dict[str, Any]) -> dict[str, Any]:
    return params | {name: value for name, value in optional.items() if value is not None}
