"""Bots with their own plugins, and with the shared factoids, karma and bans left off."""

import http.server
import threading
import time

from testbed import until

from .irc import CHANNEL

FRAMEWORKS = ["limnoria", "sopel", "eggdrop"]
# Eggdrop's only stock public command is `seen`, so it also gets a script of the usual kind.
EGGDROP_SCRIPT = r"""
    loadmodule seen
    bind pub - !seen *pub:seen
    bind pub - !calc calc
    proc calc {nick uhost handle channel text} {
        if {[regexp {^[0-9+*]+$} $text]} { puthelp "PRIVMSG $channel :$nick: [expr $text]" }
    }
"""


def start(server, kind, name, *, channel=CHANNEL, once=False, offer=(), plugins=(), more=None):
    """Starts a bot that has `calc`, and does not ignore users who ask often."""
    options = {"channel": channel, "shared_data": False}
    if kind == "limnoria":
        settings = {
            "abuse.flood.command": False,
            f"plugins.Interbot.answerOnce.{channel}": once,
            "plugins.Interbot.offer": " ".join(offer),
        }
        server.limnoria(name, more=settings | (more or {}), plugins=["Math", *plugins], **options)
    elif kind == "sopel":
        settings = f'answer_once = "{channel}"\n' * once + f"offer = {','.join(offer)}\n"
        server.sopel(name, more=settings + (more or ""), plugins=["calc", *plugins], **options)
    else:
        settings = f"""
            set interbot(answer-once) {{{channel * once}}}
            set interbot(offer) {{{" ".join(offer)}}}
            channel set {channel} +seen
        """
        server.eggdrop(name, more=EGGDROP_SCRIPT + settings + (more or ""), **options)


def link(testbed, *names):
    """Prepares the data directories of one community."""
    for bot in testbed.community(*names):
        bot.close()


def await_links(server, *names):
    server.await_bots(*names)
    for bot in map(server.testbed.connect, names):
        until(lambda bot=bot: bot.status().links >= len(names) - 1)
        until(lambda bot=bot: bot.per_author("chat-nicks").len() == len(names))


def serve_site(testbed, items=()):
    """Returns the URL of a site that has a page at `/page`, and a feed of `items` at `/feed`."""

    class Site(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            feed = "".join(f"<item><title>{it}</title><guid>{it}</guid></item>" for it in items)
            feed = f'<rss version="2.0"><channel>{feed}</channel></rss>'
            page = "<html><head><title>All about tea</title></head></html>"
            self.send_response(200)
            self.send_header("Content-Type", "text/xml" if "feed" in self.path else "text/html")
            self.end_headers()
            self.wfile.write((feed if "feed" in self.path else page).encode())

    site = testbed.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Site))
    threading.Thread(target=site.serve_forever, daemon=True).start()
    testbed.callback(site.shutdown)
    return f"http://127.0.0.1:{site.server_port}"


def calculate(user, numbers, interval, quiet_period, begin=lambda: None, end=lambda: None):
    """Asks for each number, and returns for each the senders and delays of its answers.

    A fault can `begin` halfway, and `end` when all have an answer.
    """
    since, asked_at = len(user.lines), {}
    for index, number in enumerate(numbers):
        asked_at[str(number)] = time.monotonic()
        user.say(CHANNEL, f"!calc {number}+0")
        if index == len(numbers) // 2:
            begin()
        time.sleep(interval)

    def answers():
        lines = user.find(since, command="PRIVMSG", target=CHANNEL)
        return [
            [(line.nick, line.time - at) for line in lines if line.text.split()[-1] == number]
            for number, at in asked_at.items()
        ]

    until(lambda: all(answers()))
    end()
    time.sleep(quiet_period)
    return answers()
