"""Finds the cause of each line that a plugin sends, and holds the line back until its verdict.

A line passes Limnoria's queue twice. It is held back when its turn comes, which keeps it in order
with the lines for other places, and costs nothing. If this bot wins, it returns to the front of the
queue, and flood control charges for it when it leaves.
"""

import threading
import traceback
from functools import partial
from typing import NamedTuple

from supybot import ircmsgs, ircutils, world

from interbot.types import ChatSender

from .. import base
from . import offers
from .main_thread import call_on_main_thread

# The tags of a received message: what the plugin has observed, whether all plugins that can have an
# answer for its command have passed, and whether another bot has sent the reply to it.
OBSERVED, IS_UNKNOWN, IS_LOST = "interbotObserved", "interbotIsUnknown", "interbotIsLost"
# The tags of a line to send: its origin, whether it needs no further verdict, and its receipt.
ORIGIN, IS_RELEASED, RECEIPT = "interbotOrigin", "interbotIsReleased", "interbotReceipt"


class Observed(NamedTuple):
    """A message in a channel where one bot answers."""

    session: base.Session
    serial: int
    is_from_owner: bool
    # The start of each note that the message makes the plugin Later deliver.
    notes: list[str]


class Origin(NamedTuple):
    """The circumstances in which a line was queued."""

    cause: ircmsgs.IrcMsg | None = None
    is_error: bool = False
    is_unknown_command: bool = False


class Current(threading.local):
    """The message that the plugins are handling on this thread."""

    message = None


current = Current()


def note_command(plugin, command, irc, msg, *arguments, **options):
    """Precedes every command, on the thread that runs it. Returns `False` to let it run."""
    if not world.isMainThread():
        current.message = msg
    return False


class Output:
    """The output of one network.

    Limnoria records the cause only of `irc.reply`, so this wraps three methods of `irc`.
    """

    def __init__(self, plugin, session, irc):
        self._plugin = plugin
        self._session = session
        self._irc = irc
        # The time from which flood control counts, as of the last line that has really left.
        self._last_take = irc.lastTake

        self._wrappers = base.Wrappers()
        self._feed = self._wrappers.wrap(irc, "feedMsg", self._on_feed)
        for name in "queueMsg", "sendMsg":
            self._wrappers.wrap(irc, name, partial(self._on_queue, getattr(irc, name)))

    def close(self):
        self._wrappers.close()

    def release(self, msg, receipt):
        """Queues a line ahead of all other messages and notices, but behind modes and kicks."""
        if not self._irc.afterConnect:
            self._session.request("disconnection")
            return
        msg.tag(IS_RELEASED)
        msg.tag(RECEIPT, receipt)
        self._irc.queue.normal.enqueue(msg)

    def discard(self, msg):
        if question := msg.tagged("inReplyTo"):
            question.tag(IS_LOST)

    def filter(self, msg):
        """Returns a line that flood control has let through, or `None` if it is held back."""
        if msg.tagged(IS_RELEASED):
            self._session.report_sent(msg.tagged(RECEIPT))
        elif self._hold(msg):
            self._irc.lastTake = self._last_take
            return None
        self._last_take = self._irc.lastTake
        return msg

    def _on_feed(self, *arguments, **options):
        outer = current.message
        try:
            return self._feed(*arguments, **options)
        finally:
            current.message = outer

    def _on_queue(self, queue, msg):
        if not _is_text(msg):
            return queue(msg)
        if self._session.capture(*msg.args):
            # Limnoria stores the rest of a long reply after it has queued the start.
            call_on_main_thread(offers.forget_caller, msg.args[0])
            return True
        msg.tag(ORIGIN, _find_origin(msg))
        return queue(msg)

    def _hold(self, msg):
        # The lines of a batch must follow its start at once.
        if not _is_text(msg) or "batch" in msg.server_tags:
            return False

        target = msg.channel or msg.args[0]
        origin = msg.tagged(ORIGIN) or Origin()
        observed = origin.cause and origin.cause.tagged(OBSERVED)
        is_reaction = observed and (msg.channel or ircutils.strEqual(target, origin.cause.nick))
        if not (is_reaction or self._plugin.answers_once(self._irc, msg.channel)):
            return False

        self._plugin.poll_often()
        text = msg.args[1]
        return self._session.hold(msg, target, text, **self._describe_cause(origin, observed, text))

    def _describe_cause(self, origin, observed, text):
        """Returns the fields of a `ChatOutput`. Without any, the line is matched by its text."""
        # No other answer may replace a note.
        if not observed or any(note in text for note in observed.notes):
            return {}
        if observed.session is self._session:
            return {
                "cause": observed.serial,
                "is_error": origin.is_error,
                "is_unknown_command": origin.is_unknown_command,
            }
        if observed.is_from_owner:
            return {}
        return {
            "relayed_from": ChatSender(network=observed.session.network, nick=origin.cause.nick)
        }


def _is_text(msg):
    return msg.command in ("PRIVMSG", "NOTICE") and len(msg.args) == 2


def _find_origin(msg):
    """Must be called on the thread that queues `msg`."""
    question = msg.tagged("inReplyTo")
    cause = current.message or question
    if not cause:
        return Origin()

    # Plugins such as Factoids and Dunno say "I don't know" as an ordinary reply.
    frames = traceback.walk_stack(None)
    is_fallback = any(frame.f_code.co_name == "invalidCommand" for frame, _ in frames)
    # `more` continues the reply to an earlier question. Each bot cuts that at other places, so the
    # bot that has begun it should go on.
    continues_lost_reply = question is not cause and question and question.tagged(IS_LOST)

    return Origin(
        cause,
        is_error=bool(cause.tagged("isError") or is_fallback or continues_lost_reply),
        is_unknown_command=bool(is_fallback and cause.tagged(IS_UNKNOWN)),
    )
