"""Starts the bot for `open`: in the right community, and with its data."""

import asyncio
import contextlib
import logging
from dataclasses import dataclass

from ._api import Api
from ._client import establish
from ._connection import Connection
from ._transport import Transport, spawn
from .errors import StoppedError, TimeoutError, WrongCommunityError

logger = logging.getLogger("interbot")

# How long a returning member tries to reach another one before it uses the data that it has.
FIRST_LINK_TIMEOUT_MS = 2_000
# The seconds between the checks for the failure of a migration, for which there is no event.
MIGRATION_POLL_INTERVAL = 0.5


@dataclass
class Launcher:
    """The arguments and environment of a bot's child processes."""

    verb: list[str]
    options: list[str]
    secrets: dict[str, str]
    invitation: str | None
    may_migrate: bool

    async def start(self) -> tuple[Connection, str]:
        """Starts the first child. Returns the connection and the bot's id."""
        arguments = [*self.verb, *self.options]
        secrets = self.secrets | {"INTERBOT_INVITATION": self.invitation or ""}
        try:
            return await establish(await spawn(arguments, secrets))
        except WrongCommunityError:
            if not (self.invitation and self.may_migrate):
                raise
        await self._migrate()
        return await establish(await spawn(arguments, secrets))

    async def resume(self) -> Transport:
        """Starts a child in the stored community."""
        return await spawn(["run", *self.options], self.secrets)

    async def _migrate(self) -> None:
        connection, _ = await establish(await self.resume())
        try:
            logger.warning("the invitation is to another community, so the bot migrates there")
            await connection.send("migrate", {"invitation": self.invitation})[1]
            # After its admission the bot stops, and the program exits when it has moved the data.
            with contextlib.suppress(StoppedError):
                while not (report := await connection.send("migration_report", {})[1]):
                    await asyncio.sleep(MIGRATION_POLL_INTERVAL)
                raise WrongCommunityError(report, "pass a new invitation, or none")
            await asyncio.shield(connection.closed)
        finally:
            await connection.close()


async def wait_for_data(api: Api) -> None:
    """Waits until the bot is ready, or is a returning member that reaches no other."""
    is_returning = (await api.status()).is_member
    while True:
        try:
            return await api.ready(timeout_ms=FIRST_LINK_TIMEOUT_MS if is_returning else None)
        except TimeoutError:
            status = await api.status()
            if status.is_member and status.links == 0:
                return
