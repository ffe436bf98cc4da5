"""Runs the handler of a command for each of its invocations."""

import asyncio
import contextlib
import inspect
import logging
from collections.abc import Callable
from typing import Any, Literal, TypeAlias

from . import types
from ._client import Client
from ._connection import Connection
from ._subscription import Subscription
from .errors import CommandFailedError, Error, InvalidArgumentError, StoppedError, TooLargeError

logger = logging.getLogger("interbot")

Handler: TypeAlias = Callable[[types.NamedBot, Any], Any]
Allow: TypeAlias = Literal["readers", "members", "voters"] | list[str] | tuple[str, ...] | set[str]


class Command:
    """A registered command. Created by `Bot.register`."""

    def __init__(
        self, client: Client, invocations: Subscription[types.Event], handler: Handler
    ) -> None:
        self._client, self._invocations, self._handler = client, invocations, handler
        client.spawn(self._serve())

    def close(self) -> None:
        """Unregisters the command. Calls that are running continue."""
        self._invocations.close()

    async def registered(self) -> None:
        """Waits until the bot has accepted the command."""
        await self._invocations

    async def _serve(self) -> None:
        try:
            async for event in self._invocations:
                if isinstance(event, types.InvocationEvent):
                    # The id of an invocation means something else to a restarted program.
                    self._client.spawn(self._run(event, self._client.connection))
        except StoppedError:
            pass
        except Error as error:
            logger.error("cannot serve a command: %s", error)

    async def _run(self, invocation: types.Invocation, connection: Connection) -> None:
        async def respond(**outcome: Any) -> None:
            await connection.send("respond", {"invocation": invocation.id, **outcome})[1]

        # An error means that the call's timeout has passed, or that the bot has stopped.
        with contextlib.suppress(Error, asyncio.TimeoutError):
            outcome = await asyncio.wait_for(self._call(invocation), invocation.timeout_ms / 1000)
            try:
                await respond(**outcome)
            except (InvalidArgumentError, TooLargeError) as error:
                await respond(error=f"invalid result: {error.message}")

    async def _call(self, invocation: types.Invocation) -> dict[str, Any]:
        try:
            result = self._handler(invocation.caller, invocation.arguments)
            return {"result": await result if inspect.isawaitable(result) else result}
        except CommandFailedError as error:
            return {"error": error.message}
        except Exception as error:
            logger.exception("the handler of the command %r has failed", invocation.command)
            return {"error": f"{type(error).__name__}: {error}"}


def allow_list(allow: Allow) -> Any:
    """Returns the JSON form of an allow list. The bot rejects any other string than the tokens."""
    return allow if isinstance(allow, str) else {"only": list(allow)}
