"""Links this bot with others, to answer once and to share commands. See `interbot help`."""

import ast
import queue
import re
import threading
import time
from dataclasses import replace
from functools import partial
from pathlib import Path

from sopel import plugin, tools
from sopel.bot import SopelWrapper
from sopel.config.types import BooleanAttribute, ListAttribute, StaticSection, ValidatedAttribute
from sopel.plugins.rules import Command
from sopel.trigger import PreTrigger, Trigger

from interbot.types import ChatChannel, ChatConfig, ChatMessage, ChatOffer

from . import base

LOGGER = tools.get_logger("interbot")
ADMINISTRATIVE_PLUGINS = ("admin", "adminchannel", "announce", "coretasks", "interbot", "reload")
PRIVILEGES = {"account", "admin", "owner", "privileges"}
# The tag of an observed message. No server can send a name with a space.
SERIAL = "interbot serial"
# Beyond this number of waiting lines, the session's own are dropped.
MAX_OWN_LINES = 128


class Settings(StaticSection):
    listen = ValidatedAttribute("listen")
    advertise = ListAttribute("advertise")
    answer_once = ListAttribute("answer_once")
    offer = ListAttribute("offer")
    factoids = BooleanAttribute("factoids")
    karma = BooleanAttribute("karma")
    bans = BooleanAttribute("bans")
    disabled_commands = ListAttribute("disabled_commands")
    admin_commands = ListAttribute("admin_commands")
    separate_channels = ListAttribute("separate_channels")


class Cause(threading.local):
    """What the current thread is responding to."""

    rule, trigger, is_error = None, None, False


class Outgoing(threading.local):
    """Whether the current thread sends lines that need no verdict, and the receipt of the next."""

    is_released = False
    receipt = None


class Interbot:
    """Other plugins find this in `bot.memory["interbot"]`.

    Sopel has no hook for output or its cause, so this wraps five methods of the bot's instance.
    """

    def __init__(self, sopel):
        self.sopel, self.settings, self.session = sopel, sopel.settings.interbot, None
        self._cause = Cause()
        self._wrappers = base.Wrappers()
        self.program = base.Program(
            LOGGER,
            Path(sopel.settings.homedir) / f"{sopel.settings.basename}.interbot",
            name=str(sopel.settings.core.nick),
            listen=self.settings.listen,
            advertise=self.settings.advertise,
        )
        self._dispatch = self._wrappers.wrap(sopel, "dispatch", self._on_dispatch)
        self._call_rule = self._wrappers.wrap(sopel, "call_rule", self._on_call_rule)
        self._error = self._wrappers.wrap(sopel, "error", self._on_error)
        self._say = self._wrappers.wrap(sopel, "say", self._on_say)
        if sopel.connection_registered:
            self._open_session()

    @property
    def bot(self):
        """An `interbot.blocking.Bot`, or `None` unless the program has started."""
        return self.program.bot

    def answer(self, trigger, handler):
        """Runs `handler()` on one of the bots that have seen `trigger`, and sends its result."""
        if not (self.session and self.session.is_open):
            if text := handler():
                self.sopel.reply(text, trigger.sender, trigger.nick)
            return
        if (claim := self.session.call("claim", message=self._message(trigger))) is None:
            return
        try:
            text = handler()
        except BaseException:
            self.bot.api.chat_release(claim=claim)
            raise
        self.bot.api.chat_reply(claim=claim, text=text or "")

    def close(self):
        self._wrappers.close()
        if self.session:
            self.session.close()
        self.program.close()

    def handle_command(self, trigger, command):
        def is_permitted(group, commands):
            forbidden = [] if trigger.admin else list(self.settings.admin_commands)
            if not trigger.is_privmsg and trigger.sender in self.sopel.settings:
                section = self.sopel.settings[trigger.sender]
                if "disable_commands" in section:
                    forbidden += ast.literal_eval(section.disable_commands).get("interbot", [])
            return {"interbot", group, *commands}.isdisjoint(forbidden)

        if self.session and self.session.is_open:
            self.session.handle_command(self._message(trigger, command), is_permitted)
        elif trigger.owner and (command or trigger).startswith("interbot"):
            self.sopel.notice(f"interbot is not running: {self.program.problem}.", trigger.nick)

    def _message(self, trigger, command=None):
        channel = None if trigger.is_privmsg else self.sopel.channels.get(trigger.sender)
        is_trusted = trigger.admin or (channel and channel.is_op(trigger.nick))
        return ChatMessage(
            channel=None if trigger.is_privmsg else str(trigger.sender),
            nick=str(trigger.nick),
            host=trigger.host,
            account=trigger.account,
            role="owner" if trigger.owner else "trusted" if is_trusted else "visitor",
            text=str(trigger),
            command=command,
            serial=trigger.tags.get(SERIAL),
        )

    def _open_session(self):
        self._send = self._wrappers.wrap(self.sopel.backend, "send_command", self._on_send)
        self.session = Session(self.program, self.sopel)

    def _answers_once(self, channel):
        names = map(self.sopel.make_identifier, self.settings.answer_once)
        return self.sopel.make_identifier(channel) in names

    def _on_dispatch(self, line):
        session, is_own = self.session, line.nick == self.sopel.nick
        if session:
            session.report_server_message(line.event, line.args, is_own)
            is_chat = line.event in ("PRIVMSG", "NOTICE") and line.ctcp in (None, "ACTION")
            if is_chat and not is_own and line.sender and self._answers_once(line.sender):
                user = self.sopel.users.get(line.nick)
                trigger = Trigger(self.sopel.settings, line, None, user and user.account)
                # Sopel removes `ACTION` from a trigger's text, which the other bots do not.
                line.tags[SERIAL] = session.observe(replace(self._message(trigger), text=line.text))
        self._dispatch(line)
        if line.event == "005":
            # `bot.isupport` misses the name if a server words this line differently, like ngIRCd.
            for name, _, value in (argument.partition("=") for argument in line.args):
                if name == "NETWORK":
                    self.sopel.memory["interbot_network"] = value
        elif line.event in ("376", "422") and not session:
            self._open_session()
        elif session and (
            line.event == "KICK" or is_own and line.event in ("JOIN", "PART", "NICK")
        ):
            session.synchronise()

    def _on_call_rule(self, rule, sopel, trigger):
        cause = self._cause
        outer, cause.rule, cause.trigger = (cause.rule, cause.trigger), rule, trigger
        try:
            self._call_rule(rule, sopel, trigger)
        finally:
            (cause.rule, cause.trigger), cause.is_error = outer, False

    def _on_error(self, *arguments, **options):
        self._cause.is_error = self._cause.trigger is not None
        self._error(*arguments, **options)

    def _on_say(self, text, recipient, *arguments, **options):
        """Comes before flood control, which thus charges only for the lines that are sent."""
        say = partial(self._say, text, recipient, *arguments, **options)
        if not self._intercept(say, recipient, text if isinstance(text, str) else text.decode()):
            say()

    def _on_send(self, *arguments, text=None):
        """Sees every command, also the notices and the messages that bypass `say`."""
        is_text = text and len(arguments) == 2 and arguments[0] in ("PRIVMSG", "NOTICE")
        send_later = partial(self.sopel.write, arguments, text)
        if is_text and self._intercept(send_later, arguments[1], text):
            return
        self._send(*arguments, text=text)
        if self.session:
            self.session.note_command()

    def _intercept(self, send, target, text):
        """Returns `True` if the session takes a line. It calls `send` if this bot wins."""
        session, trigger = self.session, self._cause.trigger
        if not session or session.outgoing.is_released:
            return False
        if session.capture(str(target), text):
            return True

        # A reply to the operators of a channel goes to `@#tea`.
        status_prefixes = "".join(self.sopel.isupport.get("STATUSMSG") or ())
        if target[:1] in status_prefixes and target[1:] in self.sopel.channels:
            target = target[1:]
        target = self.sopel.make_identifier(target)

        serial = None if trigger is None else trigger.tags.get(SERIAL)
        is_reaction = serial and (not target.is_nick() or trigger.nick == target)
        if not (is_reaction or self._answers_once(target)):
            return False
        if not serial:
            return session.hold(send, str(target), text)

        rule = self._cause.rule
        if (rule.get_plugin_name(), rule.get_rule_label()) == ("tell", "message"):
            # No other answer may replace a note, so it is matched by its text. That starts with the
            # time at which this bot has stored it, and goes on with `<sender>`.
            return session.hold(send, str(target), text[max(text.find("<"), 0) :])

        is_error = self._cause.is_error or self._is_fallback(rule, trigger)
        return session.hold(send, str(target), text, cause=serial, is_error=is_error)

    def _is_fallback(self, rule, trigger):
        """Returns `True` if `trigger` is a command, and `rule` would react to any such."""
        prefix = re.match(self.sopel.settings.core.prefix, trigger, re.IGNORECASE)
        return bool(prefix and any(rule.parse(f"{prefix.group()}nosuchcommand")))


class FloodBudget:
    """Applies Sopel's `flood_burst_lines` and `flood_refill_rate` to the whole connection.

    A server counts all commands together. Sopel counts only `say`, for each recipient apart, and
    goes on at more than that rate when the burst is used up.
    """

    def __init__(self, core):
        self.interval = 1 / max(core.flood_refill_rate, 1)
        self._burst = max(core.flood_burst_lines, 1) * self.interval
        self._lock = threading.Lock()
        # The time at which a whole burst is allowed again.
        self._rested_at = 0

    def charge(self):
        with self._lock:
            now = time.monotonic()
            # Other plugins do not wait for this budget, so their debt could grow without end.
            self._rested_at = min(max(self._rested_at, now) + self.interval, now + 2 * self._burst)

    def delay(self):
        """Returns the seconds until there is room for another command."""
        return max(self._rested_at - time.monotonic() - self._burst + self.interval, 0)


class Session(base.Session):
    def __init__(self, program, sopel):
        self._sopel, self._channels = sopel, set()
        self.outgoing = Outgoing()
        self._budget = FloodBudget(sopel.settings.core)
        self._own_lines = self._start_sender(self._await_room)
        self._released_lines = self._start_sender(self._await_interval)

        announced = sopel.memory.get("interbot_network") or sopel.isupport.get("NETWORK")
        self.network = announced or base.DEFAULT_NETWORK
        super().__init__(program, self._config())

    def close(self):
        super().close()
        self._own_lines.put(None)
        self._released_lines.put(None)

    def synchronise(self):
        self.configure(self._config())
        earlier, self._channels = self._channels, set(map(str, list(self._sopel.channels)))
        for name in earlier - self._channels:
            self.request("leave_channel", channel=name)
        for name in self._channels:
            self.request("update_channel", channel=ChatChannel(name=name))

    def send(self, line, receipt):
        self._released_lines.put((line, receipt))

    def note_command(self):
        """Must be called on the thread that has just written a command to the server."""
        self._budget.charge()
        self.report_sent(self.outgoing.receipt)
        self.outgoing.receipt = None

    def handle_event(self, event):
        sopel = self._sopel
        match event.type:
            case "opened":
                self.synchronise()
            case "ping":
                # The bot ignores the channel until the answer, so this must not come last.
                self.send(partial(sopel.write, ["PING", event.token]), None)
            case "say" if event.action:
                self._queue_own(partial(sopel.action, event.text, event.target), event.receipt)
            case "say":
                address = f"{event.addressee}: " if event.addressee else ""
                send = sopel.notice if event.private else sopel.say
                self._queue_own(partial(send, address + event.text, event.target), event.receipt)
            case "notify_owners":
                LOGGER.info("%s", event.text)
                owner = sopel.settings.core.owner.split("@")[0]
                self._queue_own(partial(sopel.notice, event.text, owner))
            case "run":
                threading.Thread(target=self._run, args=[event], daemon=True).start()

    def _queue_own(self, send, receipt=None):
        if self._own_lines.qsize() < MAX_OWN_LINES:
            self._own_lines.put((send, receipt))

    def _await_room(self):
        """The bot would not send the session's lines without this plugin, so they come last."""
        while delay := self._budget.delay():
            time.sleep(delay)

    def _await_interval(self):
        """Another plugin's lines must not leave in a burst, but are not held up by other output."""
        time.sleep(min(self._budget.delay(), self._budget.interval))

    def _start_sender(self, wait):
        """Returns a queue for functions that send a line, each with its receipt."""
        lines = queue.SimpleQueue()
        threading.Thread(target=self._send_lines, args=[lines, wait], daemon=True).start()
        return lines

    def _send_lines(self, lines, wait):
        self.outgoing.is_released = True
        for send, receipt in iter(lines.get, None):
            wait()
            self.outgoing.receipt = receipt
            try:
                send()
            except Exception:
                LOGGER.exception("cannot send a line")
            else:
                # The receipt is left if Sopel has dropped the line as a repetition.
                self.report_sent(self.outgoing.receipt)

    def _config(self):
        settings = self._sopel.settings.interbot
        return ChatConfig(
            network=self.network,
            nick=str(self._sopel.nick),
            # Sopel's prefix is a regular expression.
            prefix="",
            require_command_word=True,
            ping=True,
            call_offers=True,
            offers=[ChatOffer(name=name, refusal=self._refusal(name)) for name in settings.offer],
            factoids=settings.factoids,
            karma=settings.karma,
            bans=settings.bans,
            disabled_commands=settings.disabled_commands,
            separate_channels=settings.separate_channels,
        )

    def _rules(self, name):
        return [
            rule
            for _, rules in list(self._sopel.rules.get_all_commands())
            for rule in rules.values()
            if name.lower() in map(str.lower, [rule.name, *rule.aliases])
        ]

    def _refusal(self, name):
        match self._rules(name):
            case []:
                return "no plugin has such a command"
            case [rule] if rule.get_plugin_name() in ADMINISTRATIVE_PLUGINS:
                return "it administers the bot"
            case [rule] if _needs_privilege(rule):
                return "it needs a privilege that strangers do not have"
            case [_, _, *_]:
                return "several plugins have such a command"

    def _run(self, call):
        """Calls only the offered rule, whereas `dispatch` would call all that match the text."""
        sopel = self._sopel
        if refusal := self._refusal(call.command):
            self.capture(call.nick, f"Error: {refusal}")
            self.request("returned", nick=call.nick)
            return

        [rule], prefix = self._rules(call.command), sopel.settings.core.help_prefix
        text = f"{prefix}{call.command} {call.text}".strip()
        line = f":{call.nick}!interbot@{base.CALLER_HOST} PRIVMSG {sopel.nick} :{text}"
        parsed = PreTrigger(sopel.nick, line, identifier_factory=sopel.make_identifier)
        for match in Command(call.command, prefix=re.escape(prefix)).parse(text):
            trigger = Trigger(sopel.settings, parsed, match)
            sopel.call_rule(rule, SopelWrapper(sopel, trigger, rule.get_output_prefix()), trigger)
        self.request("returned", nick=call.nick)

        # Sopel never forgets the rate limits of a nickname.
        for name in "_metrics_nick", "_metrics_sender":
            getattr(rule, name, {}).pop(parsed.nick, None)


def _needs_privilege(rule):
    """Finds guards such as `require_admin`, for the owner's message. They apply in any case."""
    handler = getattr(rule, "_handler", None)
    while code := getattr(handler, "__code__", None):
        if code.co_filename == plugin.__file__ and PRIVILEGES & set(code.co_names):
            return True
        handler = getattr(handler, "__wrapped__", None)
    return False


def setup(bot):
    bot.settings.define_section("interbot", Settings)
    bot.memory["interbot"] = Interbot(bot)


def shutdown(bot):
    if instance := bot.memory.pop("interbot", None):
        instance.close()


@plugin.interval(30)
def synchronise(bot):
    """Sopel has no event for changes of its settings and plugins."""
    if session := bot.memory["interbot"].session:
        session.synchronise()


@plugin.command("interbot")
@plugin.thread(False)
def on_command_word(bot, trigger):
    """Runs a command of the community of bots. `interbot help` lists them."""
    bot.memory["interbot"].handle_command(trigger, f"interbot {trigger.group(2) or ''}")


@plugin.rule(r".*\S")
@plugin.thread(False)
def on_message(bot, trigger):
    # The bot's own commands win.
    parsed = PreTrigger(bot.nick, trigger.raw, identifier_factory=bot.make_identifier)
    plugins = [*bot.rules.get_all_commands(), *bot.rules.get_all_nick_commands()]
    if trigger.ctcp or any(any(r.match(bot, parsed)) for _, rs in plugins for r in rs.values()):
        return
    prefix = re.match(bot.settings.core.prefix, trigger, re.IGNORECASE)
    bot.memory["interbot"].handle_command(trigger, prefix and trigger[prefix.end() :])
