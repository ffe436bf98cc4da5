"""`!tell NICK TEXT` and `!remind SECONDS TEXT`, with the promises and the data of `examples/notes`.

The session needs `ping=True` and the reports that `say_once` relies on. Connect to the chat server
only after `interbot.open` has returned. Start a task for `Notes.run`, and one for `Notes.hear`
beside each `chat.receive`. A delivered note stays in every member's history for 30 days.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable
from typing import Any

from interbot import Bot, Chat, PermissionDeniedError
from interbot.types import ChatMessage


class Notes:
    def __init__(self, bot: Bot, chat: Chat) -> None:
        self.chat = chat
        self.log = bot.log("notes", scope=chat.config.network.lower())
        chat.on(r"!(?:tell (\S+)|remind (\d{1,9})) (\s*\S.*)")(self.store)

    async def store(self, message: ChatMessage, to: str | None, wait: str | None, text: str) -> str:
        if not message.channel:
            return "Say that in a channel, because all bots can read the notes."
        nick = message.nick.lower()
        note = {
            "channel": message.channel.lower(),
            "to": (to or nick).lower(),
            "text": f"Note for {to} from {nick}: {text}" if to else f"Reminder for {nick}: {text}",
            "due": int((time.time() + int(wait)) * 1000) if wait else None,
        }
        # Notes for users who never return would otherwise fill the bots' quotas.
        await self.log.append(note, ttl=int(wait or 0) + 90 * 86400)
        return "Noted."

    async def hear(self, message: ChatMessage) -> None:
        waiting = (None, (message.channel or "").lower(), message.nick.lower())
        await self.deliver(lambda note: (note["due"], note["channel"], note["to"]) == waiting)

    async def run(self) -> None:
        while True:
            await self.deliver(lambda note: note["due"] and note["due"] <= time.time() * 1000)
            await asyncio.sleep(1)

    async def deliver(self, is_due: Callable[[Any], object]) -> None:
        async for record in self.log.scan():
            note, key = record.value, f"note {record.id}"
            # A value of another shape must not hold up the other notes.
            try:
                if is_due(note) and await self.chat.say_once(note["channel"], key, note["text"]):
                    # A reader may not remove the note, and leaves that to the others.
                    with contextlib.suppress(PermissionDeniedError):
                        await self.log.remove(record.id)
            except Exception:
                logging.exception("cannot deliver the note %s", record.id)
