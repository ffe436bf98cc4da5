"""Shares factoids and karma with a community of bots. Send the bot `help` in private."""

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from sopel import plugin, tools
from sopel.config.types import ListAttribute, StaticSection, ValidatedAttribute

import interbot
from interbot.types import ChatMessage, NotifyOwnersChatEvent, SayChatEvent

LOGGER = tools.get_logger("community")


class Settings(StaticSection):
    listen = ValidatedAttribute("listen", default="0.0.0.0:7700")
    advertise = ListAttribute("advertise")
    separate_channels = ListAttribute("separate_channels")


class Community:
    """Other plugins find this in `bot.memory["community"]`. `bot` is an `interbot.blocking.Bot`."""

    def __init__(self, sopel):
        self.sopel, self.chat, settings = sopel, None, sopel.settings.community
        # One thread keeps the order of the messages, and never blocks Sopel's connection.
        self.worker = ThreadPoolExecutor(1, "community")
        self.bot = interbot.blocking.open(
            Path(sopel.settings.homedir) / f"{sopel.settings.basename}.interbot",
            name=str(sopel.settings.core.nick),
            listen=settings.listen,
            advertise=settings.advertise,
            wait=False,
        )

    def answer(self, trigger, handler):
        """Runs `handler()` on one of the bots that have seen `trigger`, and sends its result."""
        return bool(self.chat) and self.chat.answer(self.message(trigger), lambda _: handler())

    def message(self, trigger):
        channel = None if trigger.is_privmsg else self.sopel.channels.get(trigger.sender)
        role = "trusted" if channel and channel.is_op(trigger.nick) else "visitor"
        return ChatMessage(
            channel=None if trigger.is_privmsg else str(trigger.sender),
            nick=str(trigger.nick),
            host=trigger.host,
            account=trigger.account,
            role="owner" if trigger.owner else role,
            text=str(trigger),
        )

    def submit(self, function, *arguments):
        def run():
            try:
                function(*arguments)
            except interbot.Error as error:
                LOGGER.warning("%s", error)

        self.worker.submit(run)

    def open_chat(self):
        if self.chat:
            self.chat.close()
        self.chat = self.bot.chat(
            self.sopel.memory.get("community_network") or "irc",
            str(self.sopel.nick),
            prefix=self.sopel.settings.core.help_prefix,
            separate_channels=self.sopel.settings.community.separate_channels,
        )
        threading.Thread(target=self.send_events, args=[self.chat], daemon=True).start()

    def receive(self, message):
        if self.chat:
            if self.chat.config.nick != str(self.sopel.nick):
                self.chat.configure(nick=str(self.sopel.nick))
            self.chat.receive(message)

    def send_events(self, chat):
        for event in chat:
            if not self.sopel.connection_registered:
                continue
            if isinstance(event, SayChatEvent) and event.action:
                self.sopel.action(event.text, event.target)
            elif isinstance(event, SayChatEvent):
                address = f"{event.addressee}: " if event.addressee else ""
                self.sopel.say(address + event.text, event.target)
            elif isinstance(event, NotifyOwnersChatEvent):
                LOGGER.info("%s", event.text)
                self.sopel.notice(event.text, self.sopel.settings.core.owner.split("@")[0])


def setup(bot):
    bot.settings.define_section("community", Settings)
    community = bot.memory["community"] = Community(bot)
    if bot.connection_registered:  # The plugin has been reloaded.
        community.submit(community.open_chat)


def shutdown(bot):
    if community := bot.memory.pop("community", None):
        community.worker.shutdown(cancel_futures=True)
        community.bot.close()


@plugin.event(tools.events.RPL_ISUPPORT)
@plugin.thread(False)
@plugin.unblockable
def on_isupport(bot, trigger):
    """`bot.isupport` misses the name if a server words this line differently, as ngIRCd does."""
    for argument in trigger.args:
        if argument.startswith("NETWORK="):
            bot.memory["community_network"] = argument.removeprefix("NETWORK=")


@plugin.event(tools.events.RPL_ENDOFMOTD, tools.events.ERR_NOMOTD)
@plugin.thread(False)
@plugin.unblockable
def on_connected(bot, trigger):
    """The name of the network is known only now."""
    community = bot.memory["community"]
    community.submit(community.open_chat)


@plugin.rule(".+")
@plugin.thread(False)
def on_message(bot, trigger):
    word = (trigger.split() or [""])[0]
    name = word.removeprefix(bot.settings.core.help_prefix)
    # Another plugin keeps its commands.
    if not trigger.ctcp and not (name != word and bot.rules.has_command(name)):
        community = bot.memory["community"]
        community.submit(community.receive, community.message(trigger))
