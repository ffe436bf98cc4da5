"""Starts the bot, and decides which messages are for it."""

from concurrent import futures

from supybot import callbacks, conf, ircdb, ircmsgs, schedule, world

import interbot

from .session import Session, call_on_main_thread, guarded, is_owner

# The seconds for which Limnoria's main loop waits to learn whether a message is a command.
DISPATCH_TIMEOUT = 2
# Limnoria has no event for changes of its users and settings, so they are reported periodically.
SYNC_INTERVAL = 30
SYNC_EVENT = "Interbot.synchronise"


class Interbot(callbacks.Plugin):
    """Shares factoids, karma and bans with a community of bots. `interbot help` lists the commands.
    The word `interbot` is needed only if another plugin has a command with the same name."""

    def __init__(self, irc):
        super().__init__(irc)
        self.bot = None
        self.problem = "it is still starting"
        # Requests run on one thread, which keeps their order and never blocks the main loop.
        self.requests = futures.ThreadPoolExecutor(1, "Interbot")
        self._sessions, self._is_unloaded = {}, False
        self.requests.submit(self._start)
        schedule.addPeriodicEvent(self._synchronise, SYNC_INTERVAL, SYNC_EVENT, now=False)

    def die(self):
        self._is_unloaded = True
        schedule.removePeriodicEvent(SYNC_EVENT)
        for session in self._sessions.values():
            session.close()
        self.requests.submit(guarded, lambda: self.bot and self.bot.close())
        self.requests.shutdown(wait=False)
        super().die()

    def _start(self):
        try:
            self.bot = interbot.blocking.open(
                conf.supybot.directories.data.dirize("Interbot"),
                name=conf.supybot.nick(),
                listen=self.registryValue("listen"),
                advertise=self.registryValue("advertise") or (),
                wait=False,
            )
        except interbot.Error as error:
            self.problem = f"{error}. Correct that, and send `reload Interbot`"
            self.log.error("Interbot cannot start: %s", error)
            return
        call_on_main_thread(self._synchronise)

    def _synchronise(self):
        """Keeps one session for each connected network, and reports its state."""
        if self._is_unloaded:
            return
        for irc, session in list(self._sessions.items()):
            if irc not in world.ircs or not irc.afterConnect:
                self._sessions.pop(irc).close()
            else:
                session.synchronise()
        for irc in world.ircs:
            if self.bot and irc.afterConnect and irc not in self._sessions:
                self._sessions[irc] = Session(self, irc)

    def __call__(self, irc, msg):
        super().__call__(irc, msg)
        if msg.command in ("376", "422"):
            # After a reconnection, the server may belong to another network.
            if session := self._sessions.pop(irc, None):
                session.close()
            self._synchronise()
        elif session := self._sessions.get(irc):
            session.track(msg)

    def inFilter(self, irc, msg):
        """Takes the community's commands before Limnoria can interpret brackets and quotes."""
        if msg.command != "PRIVMSG" or not self._may_use(irc, msg):
            return msg
        session, text = self._sessions.get(irc), callbacks.addressed(irc, msg)
        if not text:
            if session and not irc.getCallback("Karma"):
                session.handle_message(msg, msg.args[1], addressed=False)
            return msg
        word, _, rest = text.partition(" ")
        if word.lower() == "interbot":
            msg.tag("addressed", "")
            if session:
                self._dispatch_explicit(session, msg, rest.strip() or "help")
            elif is_owner(self, msg.prefix):
                irc.queueMsg(ircmsgs.notice(msg.nick, f"Interbot is not running: {self.problem}."))
        elif session and not _is_limnoria_command(irc, word):
            is_command = session.handle_message(msg, text, addressed=True)
            # If the result is late, staying silent is better than answering twice.
            if not futures.wait([is_command], DISPATCH_TIMEOUT).done or is_command.result():
                msg.tag("addressed", "")
        return msg

    def interbot(self, irc, msg, args):
        """<command> [<arguments>]

        Runs a command of the community of bots. `interbot help` lists them.
        """
        # `inFilter` has taken all direct uses.
        irc.error("The community's commands cannot be nested or used in aliases.")

    def _dispatch_explicit(self, session, msg, text):
        def explain(is_command):
            if is_command.result() is False:
                session.handle_message(msg, f"help {text.split()[0]}", addressed=True)

        session.handle_message(msg, text, addressed=True).add_done_callback(explain)

    def _may_use(self, irc, msg):
        return not (
            not msg.user
            or msg.nick == irc.nick
            or ircmsgs.isCtcp(msg)
            # Batches replay a channel's history.
            or "batch" in msg.server_tags
            or ircdb.checkIgnored(msg.prefix, msg.channel)
            or callbacks.checkCommandCapability(msg, self, "interbot")
        )


def _is_limnoria_command(irc, word):
    name = [callbacks.canonicalName(word)]
    return bool(irc.getCallback(word)) or any(
        hasattr(plugin, "getCommand") and plugin.getCommand(name) for plugin in irc.callbacks
    )


Class = Interbot
