"""Runs the offered commands for the users of other bots."""

import inspect
import re
import threading

from supybot import callbacks, ircmsgs, utils

from interbot.types import ChatOffer

from ..base import CALLER_HOST, CALLER_PREFIX

ADMINISTRATIVE_PLUGINS = (
    "Admin Channel Config Debug GPG Interbot Network NickAuth Owner PluginDownloader Services User"
).split()
# The converters with which `wrap` makes a command require a privilege.
PRIVILEGES = ("owner", "admin", "op", "halfop", "checkCapabilityButIgnoreOwner")


class Refusal(Exception):
    """The reason why a command is not offered."""


def describe(irc, item):
    """Returns the offer for an item of the setting, which is `COMMAND` or `PLUGIN.COMMAND`."""
    try:
        _resolve(irc, item)
    except Refusal as refusal:
        return ChatOffer(name=item, refusal=str(refusal))
    return ChatOffer(name=item.rpartition(".")[2])


def quote(irc, msg, tokens):
    """Returns a command for another bot. `tokens` have lost their quotes."""
    typed = callbacks.addressed(irc, msg)
    if _split(typed) == tokens:
        return typed
    # The tokens result from nested commands, or from an alias.
    return " ".join(it if re.fullmatch(r'[^\s"]+', it) else utils.str.dqrepr(it) for it in tokens)


def run(irc, items, call, report_return):
    """Runs a call as a private message from a stranger."""
    earlier_threads = set(threading.enumerate())
    for item in items:
        offer = describe(irc, item)
        if not offer.refusal and offer.name.lower() == call.command:
            plugin, command = _resolve(irc, item)
            msg = _message(irc, call.nick, f"{command} {call.text}".strip())
            FixedCommand(plugin, irc, msg, [command, *_split(call.text)])
            break

    # A threaded command is still running. Only this thread starts such, so new ones are ours.
    new_threads = set(threading.enumerate()) - earlier_threads

    def await_return():
        for thread in new_threads:
            if isinstance(thread, callbacks.CommandThread):
                thread.join()
        report_return()

    threading.Thread(target=await_return, name="interbot call", daemon=True).start()


def _split(text):
    """Splits at blanks outside of quotes. Brackets and pipes stay literal, so nothing is nested."""
    try:
        return callbacks.Tokenizer().tokenize(text)
    except ValueError:
        # Other frameworks accept a single quotation mark.
        return text.split()


def refuse_administration(plugin, command, irc, msg, *arguments, **options):
    """Precedes every command, because an offered one such as an alias can run others."""
    if msg.host == CALLER_HOST and plugin.name() in ADMINISTRATIVE_PLUGINS:
        irc.error("Other bots may not run administrative commands.")
        return True
    return False


def forget_caller(nick):
    """Discards the rest of a long reply, which Limnoria would keep for `more`."""
    for key in nick, f"interbot@{CALLER_HOST}":
        callbacks.ReplyIrcProxy._mores.pop(key, None)


class FixedCommand(callbacks.NestedCommandsIrcProxy):
    """Runs one plugin's command, even if its arguments would extend it to the name of another."""

    def __init__(self, plugin, irc, msg, words):
        self._plugin = plugin
        super().__init__(irc, msg, words)

    def findCallbacksForArgs(self, args):
        if args is not self.args:
            return super().findCallbacksForArgs(args)
        return args[:1], [self._plugin]


def _message(irc, nick, text):
    msg = ircmsgs.privmsg(irc.nick, text, prefix=f"{nick}!interbot@{CALLER_HOST}")
    irc._tagMsg(msg)
    return msg


def _resolve(irc, item):
    plugin_name, _, command = map(callbacks.canonicalName, item.rpartition("."))
    plugins = [
        plugin
        for plugin in irc.callbacks
        if isinstance(plugin, callbacks.Commands)
        and plugin_name in ("", plugin.canonicalName())
        and plugin.isCommandMethod(command)
    ]
    if not plugins:
        raise Refusal("no plugin has such a command, or it is disabled")
    if all(plugin.name() in ADMINISTRATIVE_PLUGINS for plugin in plugins):
        raise Refusal("it administers the bot")
    if len(plugins) > 1:
        choices = " or ".join(sorted(f"{plugin.name()}.{command}" for plugin in plugins))
        raise Refusal(f"several plugins have it, so write {choices}")
    [plugin], stranger = plugins, _message(irc, CALLER_PREFIX, command)
    names = command, plugin.canonicalName(), f"{plugin.canonicalName()}.{command}"
    if _needs_privilege(plugin.getCommandMethod([command])) or any(
        callbacks.checkCommandCapability(stranger, plugin, name) for name in names
    ):
        raise Refusal("it needs a capability that strangers do not have")
    return plugin, command


def _needs_privilege(method):
    """Only improves the owner's message: Limnoria would refuse each call anyway."""
    while inspect.isfunction(method) or inspect.ismethod(method):
        variables = inspect.getclosurevars(method).nonlocals
        if any(getattr(it, "spec", None) in PRIVILEGES for it in variables.get("specList", ())):
            return True
        method = variables.get("f")
    return False
