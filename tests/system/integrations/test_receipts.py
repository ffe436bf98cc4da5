"""A line counts as said only if the server has it."""

import contextlib
import re
import socket
import threading
import time

import pytest

from interbot.types import ChatConfig, ChatMessage
from testbed import ROOT, until

from .deployment import QUIET_PERIOD
from .existing import FRAMEWORKS, link
from .irc import CHANNEL, InspIrcd
from .test_feeds import count_items, start_announcer
from .test_notices import start_bouncer, with_password

pytestmark = pytest.mark.integrations

REFUSALS = [401, 403, 404, 415, 439, 442, 477, 486, 489, 494, 531, 707, 716]
# This error also names the channel, but refuses a mode.
ERR_CHANOPRIVSNEEDED = 482


class Way:
    """Stands between the bots and the server.

    If `intercept(line)` returns a text, that goes back to the bot, and the server gets nothing.
    """

    def __init__(self, server):
        self.intercept = lambda line: None
        self.intercepted = []
        self._sockets = []
        self._upstream = "127.0.0.1", server.port
        self._listener = server.testbed.enter_context(socket.create_server(("127.0.0.1", 0)))
        server.port = self._listener.getsockname()[1]
        self._spawn(self._accept)

    def cut(self):
        while self._sockets:
            with contextlib.suppress(OSError):
                self._sockets.pop().shutdown(socket.SHUT_RDWR)

    def _spawn(self, function, *arguments):
        def run():
            with contextlib.suppress(OSError):
                function(*arguments)

        threading.Thread(target=run, daemon=True).start()

    def _accept(self):
        while True:
            bot, _ = self._listener.accept()
            server = socket.create_connection(self._upstream)
            self._sockets += [bot, server]
            self._spawn(self._pass, bot, server, lambda line: self.intercept(line))
            self._spawn(self._pass, server, bot, lambda line: None)

    def _pass(self, source, target, intercept):
        for line in source.makefile("rb"):
            text = line.decode(errors="replace")
            if (reply := intercept(text)) is None:
                target.sendall(line)
            else:
                source.sendall(reply.encode())
                self.intercepted.append(text)


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_item_is_not_lost_while_a_bouncers_server_is_dead(testbed, server, kind):
    ann, items = server.ann, ["first"]
    way = Way(server)
    start_bouncer(server)
    start_announcer(server, kind, "bot", items, **with_password(server, kind, {}))
    ann.expect(contains="first")
    until(testbed.connect("bot").map("chat-said").len)

    way.intercept = lambda line: ""
    items.insert(0, "second")
    until(lambda: any("second" in line for line in way.intercepted))
    # The bouncer would answer a `PING` by then.
    time.sleep(QUIET_PERIOD)
    way.cut()
    way.intercept = lambda line: None

    assert count_items(ann, items) == [1, 1]


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_server_without_names_confirms_an_item_with_a_pong(testbed, server, kind):
    items = ["second", "first"]
    way = Way(server)
    unknown = ":irc.example.org 421 bot NAMES :Unknown command\r\n"
    way.intercept = lambda line: unknown if line.startswith("NAMES") else None
    start_announcer(server, kind, "bot", items)

    assert count_items(server.ann, items) == [1, 1]
    until(lambda: testbed.connect("bot").map("chat-said").len() == 2)


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_item_that_is_dropped_with_a_kick_comes_again(testbed, kind):
    server = InspIrcd(testbed, more='<module name="messageflood">')
    ann, items = server.ann, ["third", "second", "first"]
    ann.run(f"MODE {CHANNEL} +f 3:60")
    start_announcer(server, kind, "bot", items)

    ann.expect(command="KICK")
    ann.run(f"MODE {CHANNEL} -f\r\nINVITE bot {CHANNEL}")
    assert count_items(ann, items) == [1, 1, 1]


@pytest.mark.parametrize("kind", [*FRAMEWORKS, "irc_bot"])
def test_standby_answers_after_each_refusal_and_after_no_other_error(testbed, server, kind):
    way = Way(server)
    link(testbed, "bot", "standby")
    standby = testbed.open("standby").api
    events = standby.chat_open(config=ChatConfig(network=server.network, nick="standby"))
    getattr(server, kind)("bot")
    server.await_bots("bot")
    until(lambda: testbed.connect("bot").status().links)
    server.ann.answers("!karma tea")

    def is_answered_by_standby(numeric):
        error = f":irc.example.org {numeric} bot {CHANNEL} :No\r\n"
        way.intercept = lambda line: error if line.startswith("PRIVMSG") else None
        text = f"!karma tea{numeric}"
        server.ann.say(CHANNEL, text)
        until(lambda: any(f"tea{numeric}" in line for line in way.intercepted))

        message = ChatMessage(channel=CHANNEL, nick="ann", text=text, role="trusted")
        standby.chat_message(network=server.network, message=message)
        while (event := events.get(timeout=QUIET_PERIOD * 3)).type not in ("say", "log"):
            pass
        return event.type == "say"

    assert list(filter(is_answered_by_standby, [*REFUSALS, ERR_CHANOPRIVSNEEDED])) == REFUSALS


def test_page_lists_the_refusals():
    page = (ROOT / "crates/interbot-chat/README.md").read_text()
    numerics = re.search(r"in the numerics ([^;]+);", page)[1]
    assert list(map(int, re.findall(r"\d+", numerics))) == REFUSALS
