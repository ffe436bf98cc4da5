"""Bots with their own plugins, and with the shared factoids, karma and bans left off."""

import http.server
import random
import statistics
import textwrap
import threading
import time
import urllib.parse

from testbed import until

from .irc import CHANNEL

FRAMEWORKS = ["limnoria", "sopel", "eggdrop"]
TWINS = ["one", "two"]
# Eggdrop's only stock public command is `seen`, so it also gets a script of the usual kind.
EGGDROP_SCRIPT = r"""
    loadmodule seen
    bind pub - !seen *pub:seen
    bind pub - !calc calc
    proc calc {nick uhost handle channel text} {
        if {[regexp {^[0-9+*]+$} $text]} { puthelp "PRIVMSG $channel :$nick: [expr $text]" }
    }
"""
LIMNORIA_PLUGIN = """
import time, urllib.request
from supybot import callbacks, commands, ircmsgs, schedule, world
class Own(callbacks.Plugin):
{}
Class = Own
"""
SOPEL_IMPORTS = "import threading, time, urllib.request\nfrom sopel import plugin\n"


def start(
    server,
    kind,
    name,
    *,
    channel=CHANNEL,
    once=False,
    offer=(),
    plugins=(),
    more=None,
    code="",
    **options,
):
    """Starts a bot that has `calc`, and does not ignore users who ask often.

    `code` is a further plugin: a Tcl script, a module for Sopel, or a class body for Limnoria.
    """
    options |= {"channel": channel, "shared_data": False}
    code = textwrap.dedent(code)
    if kind == "limnoria":
        if code:
            module = LIMNORIA_PLUGIN.format(textwrap.indent(code, "    "))
            server.testbed.write(name, "plugins/Own/__init__.py", module)
            plugins = ["Own", *plugins]
        settings = {
            "abuse.flood.command": False,
            f"plugins.Interbot.answerOnce.{channel}": once,
            "plugins.Interbot.offer": " ".join(offer),
        }
        server.limnoria(name, more=settings | (more or {}), plugins=["Math", *plugins], **options)
    elif kind == "sopel":
        if code:
            server.testbed.write(name, "plugins/own.py", SOPEL_IMPORTS + code)
        settings = f'answer_once = "{channel}"\n' * once + f"offer = {','.join(offer)}\n"
        server.sopel(name, more=settings + (more or ""), plugins=["calc", *plugins], **options)
    else:
        settings = f"""
            set interbot(answer-once) {{{channel * once}}}
            set interbot(offer) {{{" ".join(offer)}}}
            channel set {channel} +seen
        """
        server.eggdrop(name, more=EGGDROP_SCRIPT + code + settings + (more or ""), **options)


def link(testbed, *names):
    """Prepares the data directories of one community."""
    for bot in testbed.community(*names):
        bot.close()


def await_links(server, *names):
    server.await_bots(*names)
    for bot in map(server.testbed.connect, names):
        until(lambda bot=bot: bot.status().links >= len(names) - 1)
        until(lambda bot=bot: bot.per_author("chat-nicks").len() == len(names))


def start_twins(server, kind, **options):
    """Starts a bot and its standby, which answer once."""
    link(server.testbed, *TWINS)
    for name in TWINS:
        start(server, kind, name, once=True, **options)
    await_links(server, *TWINS)


def serve_site(testbed, items=()):
    """Returns the URL of a site that has a page at `/page`, and a feed of `items` at `/feed`.

    `/slow` takes two seconds, and is a random number.
    """

    class Site(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            item = "<item><title>{}</title><link>http://tea.example/{}</link></item>"
            feed = "".join(item.format(it, urllib.parse.quote(it)) for it in items)
            feed = f'<rss version="2.0"><channel>{feed}</channel></rss>'
            page = "<html><head><title>All about tea</title></head></html>"
            if self.path == "/slow":
                time.sleep(2)
                page = str(random.randrange(10**9))
            self.send_response(200)
            self.send_header("Content-Type", "text/xml" if "feed" in self.path else "text/html")
            self.send_header("Connection", "close")
            self.end_headers()
            self.wfile.write((feed if "feed" in self.path else page).encode())

    site = testbed.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Site))
    threading.Thread(target=site.serve_forever, daemon=True).start()
    testbed.callback(site.shutdown)
    return f"http://127.0.0.1:{site.server_port}"


class Questions:
    """Asks the bots in a channel for numbers, and finds their answers."""

    def __init__(self, user, channel=CHANNEL):
        self._user = user
        self._channel = channel
        self._since = len(user.lines)
        self._asked_at = {}

    def ask(self, number):
        self._asked_at[str(number)] = time.monotonic()
        self._user.say(self._channel, f"!calc {number}+0")

    def answers(self):
        """Returns for each question the senders and delays of its answers."""
        lines = self._user.find(self._since, command="PRIVMSG", target=self._channel)
        return [
            [(line.nick, line.time - at) for line in lines if line.text.split()[-1] == number]
            for number, at in self._asked_at.items()
        ]

    def unanswered(self):
        return sum(not found for found in self.answers())

    def longest_wait(self):
        """Returns the longest delay so far, including those of the unanswered questions."""
        now = time.monotonic()
        pairs = zip(self.answers(), self._asked_at.values(), strict=True)
        return max(found[0][1] if found else now - at for found, at in pairs)


def calculate(user, numbers, interval, quiet_period, begin=None, end=None, may_lose=lambda: 0):
    """Asks for each number, and returns for each the senders and delays of its answers.

    A fault can `begin` halfway, and `end` when at most `may_lose()` questions have no answer.
    """
    questions = Questions(user)
    for index, number in enumerate(numbers):
        questions.ask(number)
        if begin and index == len(numbers) // 2:
            begin()
        time.sleep(interval)

    until(lambda: questions.unanswered() <= may_lose())
    if questions.unanswered():
        time.sleep(quiet_period)
    during_fault = questions.answers()

    if end:
        end()
    time.sleep(quiet_period)
    # An answer that arrives only because the fault has ended counts as lost.
    pairs = zip(during_fault, questions.answers(), strict=True)
    return [found if in_time else [] for in_time, found in pairs]


def report(title, answers):
    """Prints the figures, and returns the number of doubled answers."""
    delays = [found[0][1] for found in answers if found]
    doubles = sum(len(found) > 1 for found in answers)
    print(
        f"figure: {title}: {len(answers) - len(delays)} lost, {doubles} doubled,",
        f"median {1000 * statistics.median(delays):.0f} ms, slowest {max(delays):.1f} s",
    )
    return doubles
