"""Shared data, messaging and membership voting for communities of chat bots.

`open` starts the `interbot` program that this package contains, and returns a `Bot` for asyncio:

    async with interbot.open("state", name="teabot", listen="0.0.0.0:7700") as bot:
        await bot.map("facts").put("tea", "hot")

`interbot.blocking` has the same interface for programs that use threads.
"""

from . import blocking, errors, types
from ._api import Api
from ._bot import Bot, Claim, connect, open
from ._chat import Chat
from ._commands import Command
from ._handles import Counter, Endorsements, Log, Map, PerAuthor, Set, Topic
from ._subscription import Subscription
from ._transport import program
from .errors import *  # noqa: F403

__all__ = [
    "Api",
    "Bot",
    "Chat",
    "Claim",
    "Command",
    "Counter",
    "Endorsements",
    "Log",
    "Map",
    "PerAuthor",
    "Set",
    "Subscription",
    "Topic",
    "blocking",
    "connect",
    "open",
    "program",
    "types",
]
__all__ += errors.__all__
