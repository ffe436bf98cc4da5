"""Takes the benchmark's steps through the Python package.

The class `Runner` in `interfaces.py` describes the arguments, the input and the output.
"""

import asyncio
import json
import sys
from typing import Any

import interbot
from interbot.types import ChatChannel, ChatMessage, SayChatEvent


def next_line() -> str:
    print(flush=True)
    return sys.stdin.readline()


async def all_pages(bot: interbot.Bot, method: str, params: dict[str, Any]) -> list[Any]:
    request = getattr(bot.api, method)
    pages = [await request(**params)]
    while "limit" not in params and (cursor := getattr(pages[-1], "next", None)):
        pages.append(await request(**params, cursor=cursor))
    return pages


async def take(bot: interbot.Bot, chat: interbot.Chat, step: dict[str, Any]) -> object:
    if "request" in step:
        return await all_pages(bot, **step["request"])
    if "channel" in step:
        await chat.update_channel(ChatChannel(**step["channel"]))
        return None

    await chat.receive(ChatMessage(**step["message"]))
    async for event in chat:
        if isinstance(event, SayChatEvent):
            return event.text
    raise EOFError("the session has ended")


async def main(directory: str, config: str) -> None:
    async with interbot.connect(directory) as bot, bot.chat(**json.loads(config)) as chat:
        while line := next_line():
            steps = json.loads(line)
            next_line()
            outcomes = [await take(bot, chat, step) for step in steps]
            next_line()
            # Otherwise they would be freed while the next batch is measured.
            while outcomes:
                print(repr(outcomes.pop(0)))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
