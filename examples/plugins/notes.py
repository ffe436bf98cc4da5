"""`!tell NICK TEXT` and `!remind SECONDS TEXT`, with the promises and the data of `examples/notes`.

While any member is off, a bot delivers nothing in its first ten minutes, and waits 30 seconds
before each later delivery. A delivered note stays in every member's history for 30 days.

Connect to the chat server only after `interbot.open` has returned. Start a task for `Notes.run`,
and one for `Notes.hear` beside each `chat.receive`. `await send(channel, text)` must raise unless
the line has left the bot. `chat.announce` will not do, because a crash loses its queue.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from typing import Any

from interbot import Bot, Chat, Log
from interbot.types import ChatMessage

START_PATIENCE = 600  # Seconds to wait for absent members after the start.
PATIENCE = 30  # Seconds to wait for them before taking the records that are due.


async def catch_up(bot: Bot, patience: int) -> None:
    # Count the attempts, because a deadline could pass during a suspension.
    for _ in range(patience):
        if not await bot.api.compare_data():
            break
        await asyncio.sleep(1)


async def take(bot: Bot, log: Log, id: str, act: Callable[[Any], Awaitable[None]]) -> None:
    async with bot.claim("notes", id) as claim:
        if claim and (record := await log.get(id)):
            await act(record.value)
            await log.remove(id)


class Notes:
    def __init__(self, bot: Bot, chat: Chat, send: Callable[[str, str], Awaitable[None]]) -> None:
        self.bot = bot
        self.say = lambda note: send(note["channel"], note["text"])
        self.log = bot.log("notes", scope=chat.config.network.lower())
        self.has_caught_up = False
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
        await catch_up(self.bot, START_PATIENCE)
        self.has_caught_up = True
        while True:
            await self.deliver(lambda note: note["due"] and note["due"] <= time.time() * 1000)
            await asyncio.sleep(1)

    async def deliver(self, is_due: Callable[[Any], object]) -> None:
        if not self.has_caught_up:
            return
        has_waited = False
        async for record in self.log.scan():
            # Neither a failed send nor a value of another shape may hold up the other notes.
            try:
                if is_due(record.value):
                    if not has_waited:
                        await catch_up(self.bot, PATIENCE)
                        has_waited = True
                    await take(self.bot, self.log, record.id, self.say)
            except Exception:
                logging.exception("cannot deliver the note %s", record.id)
