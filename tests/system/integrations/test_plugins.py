"""Plugins that do more than reply to a command, on a bot and its standby."""

import time

import pytest

from testbed import until

from .deployment import QUIET_PERIOD
from .existing import FRAMEWORKS, TWINS, await_links, link, start, start_twins
from .irc import CHANNEL, InspIrcd, IrcServer

pytestmark = pytest.mark.integrations

OTHER_CHANNEL = "#milk"

RELAY = {
    "limnoria": """
        def doPrivmsg(self, irc, msg):
            if msg.channel:
                other = "#milk" if msg.channel == "#tea" else "#tea"
                irc.queueMsg(ircmsgs.privmsg(other, f"<{msg.nick}> {msg.args[1]}"))
    """,
    "sopel": """
        @plugin.rule(".+")
        @plugin.require_chanmsg
        def relay(bot, trigger):
            bot.say(f"<{trigger.nick}> {trigger}", "#milk" if trigger.sender == "#tea" else "#tea")
    """,
    "eggdrop": """
        bind pubm - * relay
        proc relay {nick uhost handle channel text} {
            putserv "PRIVMSG [expr {$channel eq "#tea" ? "#milk" : "#tea"}] :<$nick> $text"
        }
    """,
}
NOTICE_ECHO = {
    "limnoria": """
        def doNotice(self, irc, msg):
            if msg.channel:
                irc.queueMsg(ircmsgs.notice(msg.channel, f"<{msg.nick}> {msg.args[1]}"))
    """,
    "sopel": """
        @plugin.event("NOTICE")
        @plugin.require_chanmsg
        def echo(bot, trigger):
            bot.notice(f"<{trigger.nick}> {trigger}", trigger.sender)
    """,
    "eggdrop": """
        bind notc - * echo_notice
        proc echo_notice {nick uhost handle text target} {
            if {[validchan $target]} { putserv "NOTICE $target :<$nick> $text" }
        }
    """,
}
SLOW_COMMAND = """
    @plugin.command("bug")
    def bug(bot, trigger):
        time.sleep(0.5)
        bot.say("3 are open")
"""
CATCH_ALL = {
    "sopel": """
        @plugin.rule(r"!(\\w+)")
        def unknown(bot, trigger):
            bot.say("no idea")
    """,
    "eggdrop": """
        bind pubm - "% !*" catch_all
        proc catch_all {nick uhost handle channel text} { putserv "PRIVMSG $channel :no idea" }
    """,
}


def heard(user, since):
    """Returns the target and text of each message, after the bots have had time to go on."""
    user.expect(since, command="PRIVMSG")
    time.sleep(2 * QUIET_PERIOD)
    return [(line.target, line.text) for line in user.find(since, command="PRIVMSG")]


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_relay_and_its_standby_pass_a_line_on_once(testbed, kind):
    server = InspIrcd(testbed)
    ann = server.ann
    ann.send(f"JOIN {OTHER_CHANNEL}")
    both_channels = {
        "limnoria": {"networks.test.channels": "#tea #milk", "plugins.Interbot.answerOnce": True},
        "eggdrop": "channel add #milk; set interbot(answer-once) {#tea #milk}",
    }
    # Sopel's lists have one item on each line.
    channel = '#tea"\n              "#milk' if kind == "sopel" else CHANNEL
    start_twins(server, kind, code=RELAY[kind], channel=channel, more=both_channels.get(kind))
    until(lambda: len(ann.find(command="JOIN", target=OTHER_CHANNEL)) == 3)
    time.sleep(QUIET_PERIOD)

    assert heard(ann, ann.say(CHANNEL, "hello")) == [(OTHER_CHANNEL, "<ann> hello")]


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_bots_do_not_react_to_each_others_notices(testbed, kind):
    server = InspIrcd(testbed)
    ann = server.ann
    start_twins(server, kind, code=NOTICE_ECHO[kind])
    ann.send(f"NOTICE {CHANNEL} :hello")
    ann.expect(command="NOTICE", target=CHANNEL)
    time.sleep(2 * QUIET_PERIOD)
    assert [line.text for line in ann.find(command="NOTICE", target=CHANNEL)] == ["<ann> hello"]


def test_relay_between_networks_and_its_standby_pass_a_line_on_once(testbed):
    here, there = InspIrcd(testbed), IrcServer(testbed, network="MilkNet")
    relay = """
        def doPrivmsg(self, irc, msg):
            if msg.channel:
                other = world.getIrc("other" if irc.network == "test" else "test")
                other.queueMsg(ircmsgs.privmsg(msg.channel, f"<{msg.nick}> {msg.args[1]}"))
    """
    settings = {
        "networks": "test other",
        "networks.other.servers": f"127.0.0.1:{there.port}",
        "networks.other.ssl": False,
        "networks.other.channels": CHANNEL,
    }
    link(testbed, *TWINS)
    for name in TWINS:
        start(here, "limnoria", name, once=True, code=relay, more=settings)
    for server in here, there:
        server.await_bots(*TWINS)
    for bot in map(testbed.connect, TWINS):
        until(lambda bot=bot: bot.per_author("chat-nicks").len() == 4)

    since_there = len(there.ann.lines)
    since_here = here.ann.say(CHANNEL, "hello")
    assert heard(there.ann, since_there) == [(CHANNEL, "<ann> hello")]
    assert not here.ann.find(since_here, command="PRIVMSG")


def test_limnorias_that_do_not_know_a_command_yield_to_a_bot_that_does(testbed):
    server = InspIrcd(testbed)
    ann, names = server.ann, ["facts", "dunno", "sop"]
    link(testbed, *names)
    start(server, "limnoria", "facts", once=True, plugins=["Factoids"])
    start(server, "limnoria", "dunno", once=True, plugins=["Dunno"])
    start(server, "sopel", "sop", once=True, code=SLOW_COMMAND)
    await_links(server, *names)
    ann.ask("facts", f"learn {CHANNEL} bugs is a nuisance", "succeeded")
    ann.ask("dunno", f"dunno add {CHANNEL} no idea", "succeeded")

    assert ann.answers("!bug") == ["3 are open"]
    [factoid] = ann.answers("!bugs")
    assert "a nuisance" in factoid
    [fallback] = ann.answers("!zebra")
    assert "no idea" in fallback or "not a valid command" in fallback


def test_limnoria_without_a_factoid_yields_to_one_that_has_it(testbed):
    server = InspIrcd(testbed)
    link(testbed, "facts", "plain")
    start(server, "limnoria", "facts", once=True, plugins=["Factoids"])
    start(server, "limnoria", "plain", once=True)
    await_links(server, "facts", "plain")
    server.ann.ask("facts", f"learn {CHANNEL} tea is hot", "succeeded")
    for _ in range(4):
        [answer] = server.ann.answers("!tea")
        assert "hot" in answer


def test_limnorias_exception_waits_for_another_bots_answer(testbed):
    server = InspIrcd(testbed)
    ann = server.ann
    # The arguments name the bots that fail. Failing is quicker than answering.
    code = """
        def weather(self, irc, msg, args):
            if irc.nick in args:
                raise OSError("the site is unreachable")
            time.sleep(1)
            irc.reply("sunny")
        @commands.thread
        def forecast(self, irc, msg, args):
            self.weather(irc, msg, args)
    """
    start_twins(server, "limnoria", code=code)
    # This waits for the bots' last lines about their start.
    assert ann.answers("!weather") == ["ann: sunny"]

    assert ann.answers("!weather one") == ["ann: sunny"]
    assert ann.answers("!forecast two") == ["ann: sunny"]

    [error] = ann.answers("!weather one two")
    assert "An error has occurred" in error

    testbed.kill("two")
    [error] = ann.answers("!weather one")
    assert "An error has occurred" in error


@pytest.mark.parametrize("kind", CATCH_ALL)
def test_plugin_that_replies_to_any_command_yields_to_a_bot_that_has_it(testbed, kind):
    server = InspIrcd(testbed)
    link(testbed, "any", "sop")
    start(server, kind, "any", once=True, code=CATCH_ALL[kind])
    start(server, "sopel", "sop", once=True, code=SLOW_COMMAND)
    await_links(server, "any", "sop")
    assert server.ann.answers("!bug") == ["3 are open"]
    assert server.ann.answers("!zebra") == ["no idea"]


def test_more_is_answered_once_after_a_pause_by_the_bot_that_has_begun(testbed):
    server = InspIrcd(testbed)
    ann = server.ann
    start_twins(server, "limnoria")
    since = len(ann.lines)
    assert len(ann.answers("!config search e")) == 1
    time.sleep(45)
    for _ in range(3):
        assert len(ann.answers("!more")) == 1
    assert len({line.nick for line in ann.find(since, target=CHANNEL)}) == 1


def test_note_of_tell_is_delivered_once_although_the_bots_stored_it_at_different_times(testbed):
    server = InspIrcd(testbed)
    start_twins(server, "sopel", plugins=["tell"])
    for name in TWINS:
        server.ann.ask(name, "!tell joe bring milk", "pass that on")
        time.sleep(1.5)
    [note] = server.user("joe").answers("hello")
    assert note.endswith("bring milk")


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_command_to_the_operators_of_a_channel_is_answered_once(testbed, kind):
    server = InspIrcd(testbed)
    ann = server.ann
    start_twins(server, kind)
    ann.send(f"MODE {CHANNEL} +oo one two")
    [(_, answer)] = heard(ann, ann.say(f"@{CHANNEL}", "!calc 2+2"))
    assert answer.endswith("4")
