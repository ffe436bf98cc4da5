"""Feeds of the three frameworks, and what their plugins can call."""

import re
import time

import pytest

from testbed import TIMEOUT, until

from .deployment import INTEGRATIONS, QUIET_PERIOD
from .existing import FRAMEWORKS, TWINS, await_links, link, serve_site, start
from .irc import CHANNEL

pytestmark = pytest.mark.integrations

# `!count` notes each run in the file `runs`. `!whisper` offers a line to a nickname.
PLUGINS = {
    "limnoria": """
        threaded = True
        def count(self, irc, msg, args):
            "takes no arguments"
            def run():
                print("run", file=open("runs", "a"))
                return 1 / 0 if args == [irc.nick] else "counted"
            irc.getCallback("Interbot").answer(irc, msg, run)
        def whisper(self, irc, msg, args):
            "takes no arguments"
            try:
                irc.getCallback("Interbot").sayOnce(irc, msg.nick, "key", "text")
            except ValueError as error:
                irc.reply(str(error))
    """,
    "sopel": """
        @plugin.command("count")
        def count(bot, trigger):
            def run():
                print("run", file=open("runs", "a"))
                return 1 / 0 if trigger.group(2) == bot.nick else "counted"
            bot.memory["interbot"].answer(trigger, run)
        @plugin.command("whisper")
        def whisper(bot, trigger):
            try:
                bot.memory["interbot"].say_once(trigger.nick, "key", "text")
            except ValueError as error:
                bot.reply(str(error))
    """,
    "eggdrop": """
        proc run {text} {
            exec echo run >>runs
            if {[isbotnick $text]} { error failed }
            return counted
        }
        proc count {nick uhost handle channel text} { interbot::answer [list run $text] }
        bind pub - !count count
        proc whisper {nick args} {
            catch {interbot::say_once $nick key text} error
            puthelp "NOTICE $nick :$error"
        }
        bind msg - !whisper whisper
    """,
}


def start_announcer(server, kind, name, items, more=None, **options):
    """Starts a bot with the example of its page, which polls a feed of `items` every 2 s."""
    testbed = server.testbed
    page = (INTEGRATIONS / kind / "README.md").read_text()
    code = re.findall("```(?:python|tcl)\n(.*?)```", page, re.DOTALL)[-1]
    code = code.replace("http://tea.example", serve_site(testbed, items))
    code = re.sub(r"\b300\b", "2", code).replace("libera", "test")

    if kind == "limnoria":
        testbed.write(name, "plugins/News/__init__.py", code)
        # This plugin would take the token of a `NAMES` for a channel.
        options["plugins"] = ["News", "ChannelStats"]
    elif kind == "sopel":
        testbed.write(name, "plugins/news.py", code)
        # This plugin follows an invitation.
        options["plugins"] = ["admin"]
    else:
        options["code"] = code + "proc tick {} { utimer 2 tick; poll_news }; utimer 2 tick\n"
    start(server, kind, name, more=more, **options)


def count_items(user, items):
    """Waits for all items, and returns how often each has been said."""
    for item in items:
        user.expect(contains=f"/{item}")
    time.sleep(QUIET_PERIOD)
    return [len(user.find(contains=f"/{item}")) for item in items]


def test_examples_of_the_three_pages_say_each_item_once(testbed, server):
    ann, items = server.ann, []
    link(testbed, *FRAMEWORKS)
    ann.run(f"MODE {CHANNEL} +m")
    for kind in FRAMEWORKS:
        start_announcer(server, kind, kind, items)
    await_links(server, *FRAMEWORKS)

    # Each bot in turn is the only one that may speak. A muted bot pauses until it joins again.
    for kind in FRAMEWORKS:
        since = len(ann.lines)
        ann.run(f"KICK {CHANNEL} {kind}\r\nINVITE {kind} {CHANNEL}")
        ann.expect(since, nick=kind, command="JOIN")
        ann.run(f"MODE {CHANNEL} +v {kind}")
        items.insert(0, f"by-{kind}")
        assert ann.expect(contains=items[0]).nick == kind
        until(lambda kind=kind: testbed.connect(kind).map("chat-said").len() == len(items))
        ann.run(f"MODE {CHANNEL} -v {kind}")

    ann.run(f"MODE {CHANNEL} -m")
    assert count_items(ann, items) == [1, 1, 1]
    assert "Uncaught exception" not in testbed.log("limnoria")


def test_one_of_three_frameworks_runs_a_handler(testbed, server):
    ann = server.ann
    link(testbed, *FRAMEWORKS)
    for kind in FRAMEWORKS:
        start(server, kind, kind, code=PLUGINS[kind])
    await_links(server, *FRAMEWORKS)

    assert ann.answers("!count") == ["ann: counted"]
    assert [file.read_text() for file in testbed.root.glob("*/runs")] == ["run\n"]
    for kind in FRAMEWORKS:
        # The handler fails at that bot.
        assert ann.answers(f"!count {kind}").count("ann: counted") == 1
        ann.ask(kind, "!whisper", "is not a channel")


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_handler_answers_in_a_channel_and_a_call(server, kind):
    ann = server.ann
    link(server.testbed, "bot", "caller")
    ann.run("JOIN #far")
    start(server, kind, "bot", channel="#far", code=PLUGINS[kind], offer=["count"])
    start(server, "sopel", "caller")
    await_links(server, "bot", "caller")
    ann.ask("caller", "!interbot offers", "count")

    assert ann.answers("!count", "#far") == ["ann: counted"]
    assert ann.answers("!count") == ["ann: counted (via bot)"]


def test_returning_limnoria_repeats_no_item_of_its_stock_feed(testbed, server):
    ann, items = server.ann, ["first"]
    settings = {
        "plugins.RSS.feeds": "news",
        "plugins.RSS.feeds.news": f"{serve_site(testbed, items)}/feed",
        "plugins.RSS.announce": "news",
        "plugins.RSS.waitPeriod": 1,
    }

    def start_bots():
        since = len(ann.lines)
        for name in TWINS:
            start(server, "limnoria", name, once=True, plugins=["RSS"], more=settings)
        server.await_bots(*TWINS, since=since)

    def stop(name):
        ann.say(name, "quit")
        testbed.processes[name].wait(TIMEOUT)

    def announce(item):
        """The plugin looks at its feeds only when a message arrives."""
        if item not in items:
            items.insert(0, item)

        def has_arrived():
            ann.say(CHANNEL, "hello")
            time.sleep(2)
            return ann.find(contains=f"/{item}")

        until(has_arrived)
        time.sleep(QUIET_PERIOD)

    link(testbed, *TWINS)
    start_bots()
    announce("first")
    stop("two")
    announce("second")
    stop("one")

    start_bots()
    announce("third")
    assert count_items(ann, items) == [1, 1, 1]
