"""An IRC bot that takes 20 seconds for each answer, as one with a language model might."""

import sys
import threading
import time

import interbot
from interbot.types import ChatConfig, ChatLimits, ChatMessage

from .irc import User

NETWORK = "test"


class SlowBot(User):
    def on_line(self, line):
        if line.command == "PRIVMSG" and line.text.startswith("question"):
            threading.Thread(target=answer, args=[line]).start()


def answer(line):
    # The questions come from the channel's operator. Fifty from a visitor would be a flood.
    message = ChatMessage(channel=line.target, nick=line.nick, text=line.text, role="trusted")
    claim = bot.api.chat_claim(network=NETWORK, message=message)
    if claim is not None:
        print("claimed", flush=True)
        time.sleep(20)
        bot.api.chat_reply(claim=claim, text=f"answer to {line.text}")


name, port, data_dir, address = sys.argv[1:]
bot = interbot.blocking.open(data_dir, listen=address, wait=False)
config = ChatConfig(network=NETWORK, nick=name, limits=ChatLimits(line_interval_ms=100))
events = bot.api.chat_open(config=config)
irc = SlowBot(int(port), name)
for event in events:
    if event.type == "say":
        irc.say(event.target, event.text)
