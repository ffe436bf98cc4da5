"""One JSON-RPC connection, which lasts as long as one run of the program."""

import asyncio
import contextlib
import itertools
import json
from collections.abc import Callable
from typing import Any

from ._codec import encode
from ._transport import EXIT_TIMEOUT, Transport
from .errors import Error, IoError, StoppedError

# Receives an event, and its size in bytes.
EventHandler = Callable[[Any, int], None]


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
        self._ids = itertools.count(1)
        self._responses: dict[int, asyncio.Future[Any]] = {}
        self._subscribers: dict[int, EventHandler] = {}
        self._stopped: dict[str, Any] | None = None
        self.started: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()
        self.closed = asyncio.create_task(self._read())

    def send(
        self, method: str, params: dict[str, Any], on_event: EventHandler | None = None
    ) -> tuple[int, asyncio.Future[Any]]:
        """Sends a request at once. Returns its id, and a future whose cancellation cancels it."""
        id, response = next(self._ids), asyncio.get_running_loop().create_future()
        response.add_done_callback(lambda _: self._on_done(id, response))
        if not self.is_open:
            response.set_exception(StoppedError("the bot has stopped"))
            return id, response
        self._write({"id": id, "method": method, "params": params})
        self._responses[id] = response
        if on_event:
            self._subscribers[id] = on_event
        return id, response

    def cancel(self, id: int) -> None:
        """Cancels a request or ends a subscription."""
        self._subscribers.pop(id, None)
        self._write({"method": "cancel", "params": {"request": id}})

    async def close(self) -> Error | None:
        """Closes the connection, which stops the bot if it is a child. Returns like `closed`."""
        self.is_open = False
        self.transport.writer.close()
        done, _ = await asyncio.wait([self.closed], timeout=EXIT_TIMEOUT)
        if not done:
            await self.transport.finish()
        return await asyncio.shield(self.closed)

    def _on_done(self, id: int, response: asyncio.Future[Any]) -> None:
        if response.cancelled():
            self.cancel(id)
        elif response.exception():
            self._subscribers.pop(id, None)

    def _write(self, message: dict[str, Any]) -> None:
        line = encode({"jsonrpc": "2.0", **message}) + b"\n"
        if not self.transport.writer.is_closing():
            self.transport.writer.write(line)

    async def _read(self) -> Error | None:
        failure: Error | None = None
        try:
            with contextlib.suppress(OSError):
                # A line without its end is what a killed process leaves.
                while (line := await self.transport.reader.readline()).endswith(b"\n"):
                    self._handle(json.loads(line), len(line))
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
            case {"id": id} if (response := self._responses.pop(id, None)) and not response.done():
                if "error" in message:
                    response.set_exception(Error.from_json(message["error"]["data"]))
                else:
                    response.set_result(message["result"])
