"""`!tell NICK TEXT` and `!remind SECONDS TEXT`, with the same data as `examples/notes` in Rust.

Each note is stored once and delivered once. During a partition, or if a bot goes down in the middle
of either, it can be delivered twice, but it is not lost.

Create `Notes(bot, chat, send)`, and a task for its `run()`. Start a task for `hear(message)` beside
each `chat.receive(message)`. `await send(channel, text)` must raise an exception unless the line
has left the bot. `chat.announce` will not do, because a crash loses its queue.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from typing import Any

from interbot import Bot, Chat, Log
from interbot.types import ChatMessage

# Notes for users who never return would otherwise fill the bots' quotas.
LIFETIME = 90 * 86400


async def catch_up(bot: Bot, patience: float = 600) -> None:
    deadline = time.monotonic() + patience
    while time.monotonic() < deadline and await bot.api.compare_data():
        await asyncio.sleep(1)


async def take(bot: Bot, log: Log, id: str, act: Callable[[Any], Awaitable[None]]) -> None:
    async with bot.claim("notes", id) as claim:
        if claim and (record := await log.get(id)):
            await act(record.value)
            await log.remove(id)


class Notes:
    def __init__(self, bot: Bot, chat: Chat, send: Callable[[str, str], Awaitable[None]]) -> None:
        self.bot = bot
        self.send = send
        self.log = bot.log("notes", scope=chat.config.network.lower())
        self.is_delivering = False
        chat.on(r"!tell (\S+) (.+)")(self.tell)
        chat.on(r"!remind (\d{1,9}) (.+)")(self.remind)

    async def tell(self, message: ChatMessage, to: str, text: str) -> str:
        return await self.store(message, to, f"Note for {to} from {message.nick}: {text}", None)

    async def remind(self, message: ChatMessage, seconds: str, text: str) -> str:
        text = f"Reminder for {message.nick}: {text}"
        return await self.store(message, message.nick, text, int(seconds))

    async def store(self, message: ChatMessage, to: str, text: str, delay: int | None) -> str:
        if not message.channel:
            return "Say that in a channel, because all bots can read the notes."
        due = None if delay is None else int((time.time() + delay) * 1000)
        note = {"channel": message.channel.lower(), "to": to.lower(), "text": text, "due": due}
        await self.log.append(note, ttl=(delay or 0) + LIFETIME)
        return "Noted."

    async def hear(self, message: ChatMessage) -> None:
        waiting = (None, (message.channel or "").lower(), message.nick.lower())
        await self.deliver(lambda note: (note["due"], note["channel"], note["to"]) == waiting)

    async def run(self) -> None:
        await catch_up(self.bot)
        self.is_delivering = True
        while True:
            await self.deliver(lambda note: note["due"] and note["due"] <= time.time() * 1000)
            await asyncio.sleep(1)

    async def deliver(self, is_due: Callable[[Any], object]) -> None:
        if not self.is_delivering:
            return
        async for record in self.log.scan():
            # Neither a failed send nor a value of another shape may hold up the other notes.
            try:
                if is_due(record.value):
                    await take(self.bot, self.log, record.id, self.say)
            except Exception:
                logging.exception("cannot deliver the note %s", record.id)

    async def say(self, note: Any) -> None:
        await self.send(note["channel"], note["text"])
