"""Waits for the data of a bot that `open` has started."""

from ._api import Api
from .errors import TimeoutError

# How long a returning member tries to reach another one before it uses the data that it has.
FIRST_LINK_TIMEOUT_MS = 2_000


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
