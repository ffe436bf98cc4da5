"""An IRC bot as a user would write it, with the feed of `PORTING.md` and the plugin `notes.py`."""

import asyncio
import re
import runpy
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

import interbot
from interbot.types import ChatMessage, PingChatEvent, SayChatEvent

EXAMPLES = Path(__file__).resolve().parents[3] / "examples"
Notes = runpy.run_path(str(EXAMPLES / "plugins/notes.py"))["Notes"]
recipe = {"asyncio": asyncio, "Awaitable": Awaitable, "Callable": Callable, "Chat": interbot.Chat}
exec(re.findall("```python\n(.*?)```", (EXAMPLES / "PORTING.md").read_text(), re.DOTALL)[0], recipe)

nick, port, data_dir, address, feed = sys.argv[1:]
echoed = asyncio.Event()


async def fetch():
    return [(title, title) for title in Path(feed).read_text().splitlines()]


async def write_lines(chat, send):
    async for event in chat:
        if isinstance(event, SayChatEvent):
            await chat.handle_sent(event.receipt)
            send(f"PRIVMSG {event.target} :{event.text}")
        elif isinstance(event, PingChatEvent):
            if not echoed.is_set():
                send(f"PING :{event.token}")
            send(f"NAMES {event.token}")


async def read_lines(chat, reader, send):
    async for raw in reader:
        head, _, text = raw.decode().rstrip().partition(" :")
        source, *words = head.split()
        sender = source[1:].partition("!")[0]
        match words:
            case [] if source == "PING":
                send(f"PONG :{text}")
            case ["001", _]:
                send("JOIN #tea")
            case ["JOIN"] if sender == nick:
                await chat.handle_join(text)
            case ["PONG", _]:
                await chat.handle_pong(text)
            case ["366", _, token] if token.startswith("interbot-"):
                echoed.set()
                await chat.handle_pong(token)
            case ["404", _, channel]:
                print("refused", flush=True)
                await chat.handle_refusal(channel)
            case ["PRIVMSG", channel]:
                await chat.receive(ChatMessage(channel=channel, nick=sender, text=text))
    await chat.handle_disconnection()


async def main():
    async with interbot.open(data_dir, listen=address) as bot:
        chat = await bot.chat("TeaNet", nick, ping=True)
        reader, writer = await asyncio.open_connection("127.0.0.1", int(port))

        def send(line):
            writer.write(f"{line}\r\n".encode())

        send(f"NICK {nick}\r\nUSER {nick} 0 * :{nick}")
        plugins = recipe["announce"](chat, fetch), Notes(bot, chat).run()
        await asyncio.gather(write_lines(chat, send), read_lines(chat, reader, send), *plugins)


asyncio.run(main())
