"""The bot's commands, and what it does when something happens in the community."""

import threading

from supybot import callbacks, conf, ircdb, ircmsgs, log, world
from supybot.commands import optional, wrap

from .interbot import Community, Refused

# Each command with its arguments, and what `help` says of it. The program `interbot` carries them out.
COMMANDS = {
    "community": ("", "Tells how the community and this bot are."),
    "who": ("", "Lists the community's bots."),
    "learn": ("<key> = <text>", "Teaches all bots of the community a fact."),
    "what": ("<key>", "Tells a fact that some bot has learned."),
    "forget": ("<key>", "Has all bots forget a fact."),
    "call": ("<bot> <command> [<arguments>]", "Has another bot run a command, and tells what it answers."),
    "proposals": ("", "Lists the open proposals and join requests."),
    "rules": ("", "Shows the rules of the community."),
    "why": ("{<number>|<key>|<mask>}", "Explains a decision, or shows who wrote a fact or a ban."),
    "bans": ("", "Lists the bans that the community agreed on, and those that need more bots."),
    "invite": ("[voter|learner|rejoin]", "Makes a line that lets one more bot in. Send it to its owner alone."),
    "join": ("<line>", "Joins another community with an invitation, which begins with ibot1."),
    "vote": ("<number> {yes|no}", "Votes on a proposal."),
    "propose": ("{admit|promote|demote|remove} <bot> [<reason>] | amend <rule>=<value>", "Puts a change to the vote."),
    "remove": ("<bot> <reason>", "Proposes to remove a member."),
    "withdraw": ("<number>", "Withdraws one of this bot's proposals."),
    "resign": ("", "Gives up this bot's vote."),
    "leave": ("", "Leaves the community."),
    "recover": ("<bot> [<bot> ...]", "Previews a recovery that makes these bots the only voters."),
    "follow": ("<checkpoint> [<id>@<host>:<port>]", "Previews another owner's recovery."),
    "confirm": ("<checkpoint>", "Adopts the previewed recovery."),
    "ban": ("{add <mask> <reason> [<days>]|remove <mask>}", "Says for this bot that somebody should be banned, or not any more."),
}


class Interbot(callbacks.Plugin):
    """Makes this bot a member of a community of bots, which share facts, commands and bans, and vote on who joins."""

    # Answers may take half a minute: each command runs in a thread of its own, and the bot goes on.
    threaded = True

    def __init__(self, irc):
        self._attended = set()
        super().__init__(irc)
        self._bans_lock = threading.Lock()
        folder = conf.supybot.directories.data.dirize(self.registryValue("folder"))
        options = ["--folder", folder, "--listen", self.registryValue("listen")]
        if self.registryValue("address"):
            options += ["--address", self.registryValue("address")]
        self._village = Community(options, self._happened, self.registryValue("program"))

    def die(self):
        self._village.close()
        super().die()

    def _carry_out(self, irc, msg, line):
        # Who calls this bot by its name wants no other's answer.
        is_named = msg.args[1].lower().startswith(irc.nick.lower())
        channel = None if is_named else msg.channel
        answer, is_secret = self._village.chat(line, msg.nick, self._is_owner(msg.prefix), not msg.channel, channel)
        for text in answer:
            irc.reply(text, private=is_secret or None)
        if not answer:
            irc.noReply()

    def _is_owner(self, hostmask):
        # By default Limnoria lets everybody have a capability that it does not know.
        return ircdb.checkCapability(hostmask, self.registryValue("capability"), ignoreDefaultAllow=True)

    def doPrivmsg(self, irc, msg):
        """Hears what other bots say."""
        if msg.channel:
            self._village.overhear(msg.channel, msg.nick, msg.args[1])

    def doJoin(self, irc, msg):
        """Takes part in the order of the bots that answer in a channel."""
        if msg.nick == irc.nick:
            self._attended.add(msg.args[0])
            _start(self._village.ask, "on_duty", duty=_duty(msg.args[0]))

    def doPart(self, irc, msg):
        if msg.nick == irc.nick:
            self._leave(msg.args[0])

    def doKick(self, irc, msg):
        if msg.args[1] == irc.nick:
            self._leave(msg.args[0])

    def reset(self):
        """The bot has lost its server."""
        super().reset()
        for channel in list(self._attended):
            self._leave(channel)

    def _leave(self, channel):
        """Nobody waits for this bot in a channel where it is no more."""
        self._attended.discard(channel)
        _start(self._village.ask, "off_duty", duty=_duty(channel))

    def doMode(self, irc, msg):
        """Applies the bans once the bot can."""
        if "o" in msg.args[1] and irc.nick in msg.args[2:]:
            _start(self._introduce)

    def do368(self, irc, msg):
        """Looks through the bans of a channel once all are known."""
        _start(self._apply_all)

    def _happened(self, event):
        name, mode = event["event"], self.registryValue("bans")
        # Only members have a name.
        if name == "ready" or name == "joining" and event["state"] == "member":
            self._introduce()
        if name == "missed":
            # Bans may have been among it.
            _start(self._apply_all)
        is_ban = name in ("ban", "ban_over")
        if mode == "ignore" and (is_ban or name == "merged" and not event["facts"]):
            return
        if is_ban and mode == "apply":
            self._set_ban(event["mask"], name == "ban")
        if "lines" not in event:
            return
        # The channels hear of bans and of what came together, from one of the bots there, and the owners of everything else.
        is_for_all = is_ban or name == "merged"
        for irc, hearer in self._channels() if is_for_all else self._owners():
            if is_for_all:
                _start(self._tell_once, irc, hearer, event["lines"])
            else:
                _tell(irc, hearer, event["lines"])

    def _tell_once(self, irc, channel, lines):
        if self._village.ask("turn", channel=channel, line=lines[0]):
            _tell(irc, channel, lines)

    def _introduce(self):
        """Tells the program what it forgets when it ends."""
        wanted = self.registryValue("capability")
        # It raises KeyError for who lacks a capability.
        owners = [
            user
            for _, user in ircdb.users.items()
            if user._checkCapability("owner") or wanted in user.capabilities and user._checkCapability(wanted)
        ]
        try:
            self._village.ask("owners", masks=[mask for owner in owners for mask in owner.hostmasks])
            self._apply_all()
            for irc in world.ircs:
                for channel in irc.state.channels:
                    self._village.ask("on_duty", duty=_duty(channel))
            self._village.ask("put", namespace="own", key="name", text=conf.supybot.nick())
        except Refused as problem:
            self.log.info("Interbot: %s", problem)

    def _channels(self):
        wanted = self.registryValue("channels")
        return [(irc, channel) for irc in world.ircs for channel in irc.state.channels if not wanted or channel in wanted]

    def _owners(self):
        """Those who are in a channel with the bot."""
        for irc in world.ircs:
            for nick in {nick for channel in irc.state.channels.values() for nick in channel.users}:
                hostmask = irc.state.nicksToHostmasks.get(nick)
                if hostmask and nick != irc.nick and self._is_owner(hostmask):
                    yield irc, nick

    def _apply_all(self):
        if self.registryValue("bans") == "apply":
            holding = {ban["mask"] for ban in self._village.ask("bans") if ban["holds"] and not ban["ignored_here"]}
            # What ended while the bot was away or no operator is taken back now.
            for mask in holding | self.registryValue("applied"):
                self._set_ban(mask, mask in holding)

    def _set_ban(self, mask, holds):
        with self._bans_lock:
            if not holds and mask not in self.registryValue("applied"):
                return  # People set it.
            states = [(irc, channel, irc.state.channels[channel]) for irc, channel in self._channels()]
            wrong = [it for it in states if holds != (mask in it[2].bans)]
            mine = [it for it in wrong if it[0].nick in it[2].ops]
            for irc, channel, _ in mine:
                irc.queueMsg((ircmsgs.ban if holds else ircmsgs.unban)(channel, mask))
            if mine and (holds or mine == wrong):
                applied = self.registryValue("applied")
                self.setRegistryValue("applied", applied | {mask} if holds else applied - {mask})


def _tell(irc, hearer, lines):
    for line in lines:
        irc.queueMsg(ircmsgs.privmsg(hearer, line))


def _duty(channel):
    return "answer " + channel.lower()


def _start(work, *args, **fields):
    """Does in the background what may take its time."""

    def run():
        try:
            work(*args, **fields)
        except Refused as problem:
            log.info("Interbot: %s", problem)

    threading.Thread(target=run, daemon=True).start()


def _command(name, usage, about):
    def command(self, irc, msg, args, rest):
        self._carry_out(irc, msg, f"{name} {rest or ''}".strip())

    command.__name__ = name
    command.__doc__ = f"{usage}\n\n{about}"
    return wrap(command, [optional("text")])


for name, (usage, about) in COMMANDS.items():
    setattr(Interbot, name, _command(name, usage, about))

Class = Interbot
