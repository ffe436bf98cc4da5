"""One JSON-RPC connection, which lasts as long as one run of the program."""

import asyncio
import collections
import contextlib
import itertools
import os
from collections.abc import Callable
from typing import Any

from ._json import encode, parse
from ._transport import EXIT_TIMEOUT, Transport
from .errors import Error, InvalidStateError, IoError, StoppedError

# Receives an event, and its size in bytes.
EventHandler = Callable[[Any, int], None]

# The bot refuses requests beyond 64 MiB of open ones, and counts each as at least 4 KiB. Half of
# that is left to subscriptions, the results of commands and renewals, which must not wait.
WINDOW_BYTES = 32 << 20
MIN_REQUEST_BYTES = 4 << 10


class Connection:
    """Matches responses to requests, and events to subscriptions.

    Attributes:
        started: Resolves to the bot's id, or to `None` if the connection ends before that.
        closed: Resolves to the cause of the connection's end, or to `None` if the bot stopped in
            order.
    """

    def __init__(self, transport: Transport) -> None:
        self.pid = transport.process.pid if transport.process else None
        self.is_open = True
        self.transport = transport
        self._owner = os.getpid()
        self._loop = asyncio.get_running_loop()
        self._ids = itertools.count(1)
        # The requests that wait for room in the window, and the sizes of those that are in it.
        self._waiting = collections.OrderedDict[int, bytes]()
        self._window: dict[int, int] = {}
        self._window_bytes = 0
        self._responses: dict[int, asyncio.Future[Any]] = {}
        self._subscribers: dict[int, EventHandler] = {}
        self._stopped: dict[str, Any] | None = None
        self.started: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()
        self.closed = asyncio.create_task(self._read())

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a fork of the one that has opened the connection."""
        return os.getpid() != self._owner

    def check_caller(self) -> None:
        """Refuses another process or event loop, which no response would wake."""
        if self.is_inherited:
            raise InvalidStateError(
                f"this bot belongs to process {self._owner}, and a fork of that cannot use it",
                "call `connect` with the bot's data directory in the forked process",
            )
        if asyncio.get_running_loop() is not self._loop:
            raise InvalidStateError(
                "this bot belongs to the event loop that has opened it, and another cannot use it",
                "use `asyncio.run_coroutine_threadsafe` with that loop, or `interbot.blocking`",
            )

    def send(
        self, method: str, params: dict[str, Any], on_event: EventHandler | None = None
    ) -> tuple[int, asyncio.Future[Any]]:
        """Sends a request, after earlier ones have made room for it if too many are open.

        Returns its id, and a future whose cancellation cancels it.
        """
        id, response = next(self._ids), asyncio.get_running_loop().create_future()
        response.add_done_callback(lambda _: self._on_done(id, response))
        if not self.is_open:
            response.set_exception(StoppedError("the bot has stopped"))
            return id, response
        line = _line({"id": id, "method": method, "params": params})
        self._responses[id] = response
        if on_event:
            self._subscribers[id] = on_event
        if on_event or method in ("respond", "renew_claim"):
            self._write(line)
        else:
            self._waiting[id] = line
            self._fill_window()
        return id, response

    def cancel(self, id: int) -> None:
        """Cancels a request or ends a subscription."""
        self._subscribers.pop(id, None)
        if self._waiting.pop(id, None):
            del self._responses[id]
            self._fill_window()
        else:
            self._write(_line({"method": "cancel", "params": {"request": id}}))

    async def close(self) -> Error | None:
        """Closes the connection, which stops the bot if it is a child. Returns like `closed`."""
        self.is_open = False
        self.transport.end_input()
        done, _ = await asyncio.wait([self.closed], timeout=EXIT_TIMEOUT)
        if not done:
            self.transport.kill()
        return await asyncio.shield(self.closed)

    def _on_done(self, id: int, response: asyncio.Future[Any]) -> None:
        if response.cancelled():
            self.cancel(id)
        elif response.exception():
            self._subscribers.pop(id, None)

    def _fill_window(self) -> None:
        while self._waiting:
            id, line = next(iter(self._waiting.items()))
            size = max(len(line), MIN_REQUEST_BYTES)
            if self._window and self._window_bytes + size > WINDOW_BYTES:
                return
            del self._waiting[id]
            self._window[id] = size
            self._window_bytes += size
            self._write(line)

    def _write(self, line: bytes) -> None:
        if self.is_open and not self.is_inherited and not self.transport.writer.is_closing():
            self.transport.writer.write(line)

    async def _read(self) -> Error | None:
        failure: Error | None = None
        try:
            with contextlib.suppress(OSError):
                # A line without its end is what a killed process leaves.
                while (line := await self.transport.reader.readline()).endswith(b"\n"):
                    self._handle(parse(line), len(line))
        except ValueError as error:
            failure = IoError(f"the bot has sent something other than JSON-RPC: {error}")
        finally:
            self.is_open = False
            self.transport.writer.close()
        unexpected_end = await self.transport.finish()
        if self._stopped is None:
            failure = failure or unexpected_end
        elif self._stopped["error"]:
            failure = Error.from_json(self._stopped["error"])

        if not self.started.done():
            self.started.set_result(None)
        for response in self._responses.values():
            if not response.done():
                response.set_exception(failure or StoppedError("the bot has stopped"))
        return failure

    def _handle(self, message: dict[str, Any], size: int) -> None:
        match message:
            case {"method": "started", "params": {"bot": bot}} if not self.started.done():
                self.started.set_result(bot)
            case {"method": "stopped", "params": params}:
                self._stopped = params
            case {"method": "event", "params": {"subscription": id, "event": event}}:
                if handler := self._subscribers.get(id):
                    if event == {"type": "ended"}:
                        del self._subscribers[id]
                    handler(event, size)
            case {"id": id} if response := self._responses.pop(id, None):
                self._window_bytes -= self._window.pop(id, 0)
                self._fill_window()
                if response.done():
                    return
                if "error" in message:
                    response.set_exception(Error.from_json(message["error"]["data"]))
                else:
                    response.set_result(message["result"])


def _line(message: dict[str, Any]) -> bytes:
    return encode({"jsonrpc": "2.0", **message}) + b"\n"
