"""Unmodified plugins answer once, and fail over. `pytest -rP` shows the figures."""

import os
import signal
import subprocess
import time

import pytest

from testbed import until

from .deployment import QUIET_PERIOD
from .existing import (
    FRAMEWORKS,
    await_links,
    calculate,
    link,
    report,
    serve_site,
    start,
    start_twins,
)
from .irc import CHANNEL, InspIrcd, IrcServer

pytestmark = pytest.mark.integrations


def test_three_frameworks_answer_each_of_200_lines_once(testbed):
    server = InspIrcd(testbed)
    ann = server.ann
    link(testbed, *FRAMEWORKS)
    start(server, "limnoria", "limnoria", once=True, plugins=["Seen", "Utilities"])
    start(server, "sopel", "sopel", once=True, plugins=["seen", "choose"])
    start(server, "eggdrop", "eggdrop", once=True)
    await_links(server, *FRAMEWORKS)
    for text in ["!seen nobody", "!seen süß🍵"]:
        assert len(ann.answers(text)) == 1
    assert ann.answers("!echo only one has this") == ["only one has this"]
    assert ann.answers("limnoria: calc 1+1") == ["ann: 2"]
    [choice] = ann.answers("!choose tea")
    assert "tea" in choice
    [error] = ann.answers("!nonsense")
    assert "not a valid command" in error
    assert report("200 lines", calculate(ann, range(200), 1, QUIET_PERIOD)) == 0
    # Flood control makes each bot lag at its own rate.
    assert report("burst of 30", calculate(ann, range(200, 230), 0, 2 * QUIET_PERIOD)) == 0


@pytest.mark.parametrize("fakelag", [True, False])
@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_standby_loses_only_what_is_written_into_a_dying_connection(testbed, kind, fakelag):
    check_takeovers(testbed, kind, fakelag)


def check_takeovers(testbed, kind, fakelag=True, only_faults=None):
    server = InspIrcd(testbed, fakelag)
    ann = server.ann
    start_twins(server, kind)
    process = testbed.processes["one"]

    def send_signal(number):
        os.kill(testbed.program_pid("one"), number)
        process.send_signal(number)

    def irc_socket():
        """Returns the bot's port, and the number of bytes that the server has not acknowledged."""
        sockets = subprocess.check_output(["ss", "-Htnp", "dport", str(server.port)], text=True)
        [row] = [row for row in sockets.splitlines() if f"pid={process.pid}," in row]
        _, _, unacknowledged, address, *_ = row.split()
        return address.rpartition(":")[2], int(unacknowledged)

    def count_answers_in_connection():
        """Their number depends on how long TCP still delivers questions. All have one length."""
        answer = ann.find(command="PRIVMSG", target=CHANNEL)[-1]
        _, unacknowledged = irc_socket()
        return unacknowledged // len(f"PRIVMSG {CHANNEL} :{answer.text}\r\n")

    def drop_irc_packets(*port_fields):
        port, _ = irc_socket()
        drops = "".join(f"tcp {field} {port} drop; " for field in port_fields)
        rule = f"type filter hook input priority 0; {drops}"
        subprocess.run(["nft", f"table inet fault {{ chain input {{ {rule} }}; }}"], check=True)

    def restore_irc_packets():
        subprocess.run(["nft", "delete table inet fault"], check=True)

    faults = {
        "muted": (
            lambda: ann.send(f"MODE {CHANNEL} +vm two"),
            lambda: ann.send(f"MODE {CHANNEL} -m"),
        ),
        "frozen": (
            lambda: process.send_signal(signal.SIGSTOP),
            lambda: process.send_signal(signal.SIGCONT),
        ),
        "frozen with its program": (
            lambda: send_signal(signal.SIGSTOP),
            lambda: send_signal(signal.SIGCONT),
        ),
        "disconnected": (lambda: drop_irc_packets("sport", "dport"), restore_irc_packets),
        "unable to send": (lambda: drop_irc_packets("sport"), restore_irc_packets),
        "killed": (lambda: send_signal(signal.SIGKILL), lambda: None),
    }
    for index, name in enumerate(only_faults or faults):
        begin, end = faults[name]
        # An answer of its own shows that the bot has recovered, and makes it bid at once again.
        ann.send(f"MODE {CHANNEL} -v+vm two one")
        calculate(ann, [1000 + index], 0, 1)
        ann.send(f"MODE {CHANNEL} -vm one")
        numbers = range(10 * index, 10 * index + 10)
        # One eggdrop alone may send a line every two seconds.
        interval = 2.1 if kind == "eggdrop" else 1.5
        may_lose = count_answers_in_connection if end is restore_irc_packets else lambda: 0
        answers = calculate(ann, numbers, interval, QUIET_PERIOD, begin, end, may_lose)
        report(f"{kind} {name}, {fakelag=}", answers)


# Plugins for `!rules`. The bot `one` replies in private, and `two` later and in the channel.
RULES_PLUGINS = {
    "limnoria": """
        def rules(self, irc, msg, args):
            time.sleep(0.7 * (irc.nick == "two"))
            irc.reply("no spam", private=irc.nick == "one")
    """,
    "sopel": """
        @plugin.command("rules")
        def rules(bot, trigger):
            time.sleep(0.7 * (bot.nick == "two"))
            bot.say("no spam", trigger.nick if bot.nick == "one" else trigger.sender)
    """,
    "eggdrop": """
        bind pub - !rules rules
        proc rules {nick uhost handle channel text} {
            if {[isbotnick two]} { after 700; set nick $channel }
            putserv "PRIVMSG $nick :no spam"
        }
    """,
}


# Sopel polls with `WHO`, for which ngIRCd delays it by seconds. A refusal then comes too late.
@pytest.mark.parametrize(
    ("kind", "mode"),
    [(kind, mode) for kind in FRAMEWORKS for mode in "gRb" if (kind, mode) != ("sopel", "b")],
)
def test_standby_answers_if_a_private_reply_is_refused(testbed, kind, mode):
    if mode == "b":
        server = IrcServer(testbed)
    else:
        server = InspIrcd(testbed, more='<module name="callerid">')
    # ngIRCd reports no refusal of a notice.
    more = {"reply.withNoticeWhenPrivate": False} if (kind, mode) == ("limnoria", "b") else None
    start_twins(server, kind, code=RULES_PLUGINS[kind], more=more)
    # Claims take longer in a bot's first 15 seconds.
    time.sleep(15)

    for nick, modes, expected in [("joe", "+i", "one"), ("eve", f"+{mode}", "two")]:
        user = server.user(nick)
        user.send(f"MODE {nick} {modes}")
        since = user.say(CHANNEL, "!rules")
        user.expect(since, "no spam")
        time.sleep(QUIET_PERIOD)
        assert [line.nick for line in user.find(since, "no spam")] == [expected]


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_answering_once_is_limited_to_its_channels(testbed, kind):
    """Also measures the delay that it adds: `plain` has the same plugins, and always answers."""
    server = InspIrcd(testbed)
    names = ["one", "two", "plain"]
    link(testbed, *names)
    for name in names:
        start(server, kind, name, once=name != "plain")
    await_links(server, *names)
    # Claims take longer in a bot's first 15 seconds.
    time.sleep(15)
    answers = calculate(server.ann, range(10), 2.5, QUIET_PERIOD)
    for title, nicks in [("with", names[:2]), ("without", names[2:])]:
        selected = [[answer for answer in found if answer[0] in nicks] for found in answers]
        assert all(selected) and report(f"{kind} {title} answering once", selected) == 0


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_bot_answers_while_its_program_hangs_or_cannot_start(testbed, server, kind):
    start(server, kind, "bot", once=True)
    server.await_bots("bot")
    os.kill(testbed.program_pid("bot"), signal.SIGSTOP)
    assert report(f"{kind} with a hung program", calculate(server.ann, range(2), 1, 0)) == 0
    (testbed.data_dir("bot") / "config.toml").write_text("nonsense")
    testbed.kill_program("bot")
    assert report(f"{kind} without a program", calculate(server.ann, range(2, 5), 2, 3)) == 0


def test_feeds_titles_timers_and_data_of_two_limnorias(testbed, server):
    ann, names, items = server.ann, ["one", "two"], ["old"]
    url = serve_site(testbed, items)
    link(testbed, *names)
    settings = {"plugins.Web.titleSnarfer": True, "plugins.RSS.waitPeriod": 1}
    plugins = ["Dunno", "Factoids", "Filter", "Karma", "RSS", "Scheduler", "Utilities", "Web"]
    for name in names:
        start(server, "limnoria", name, once=True, plugins=plugins, more=settings)
    await_links(server, *names)

    [title] = ann.answers(f"see {url}/page")
    assert "All about tea" in title
    assert ann.answers("!scheduler add 3 echo tea time")[1:] == ["tea time"]
    ann.answers(f"!rss announce add {url}/feed")
    items.insert(0, "fresh leaves")
    [news] = ann.answers("any line makes the plugin poll")
    assert "fresh leaves" in news
    ann.say(CHANNEL, "oolong++")
    assert ann.answers("!learn faq is see the wiki") == ["ann: The operation succeeded."]
    for name in names:
        ann.ask(name, f"karma {CHANNEL} oolong", "total karma of 1")
        ann.ask(name, f"whatis {CHANNEL} faq", "see the wiki")
    # A line that is held back passes the other filters only once.
    ann.answers("!outfilter reverse")
    assert ann.answers("!echo tea") == ["aet"]


@pytest.mark.parametrize("kind", ["limnoria", "sopel"])
def test_repeated_line_is_answered_after_a_reload(server, kind):
    start(server, kind, "bot", once=True)
    for _ in range(2):
        server.await_bots("bot")
        assert len(server.ann.answers("!calc 1+1")) == 1
        server.ann.ask("bot", "!reload interbot", "succeeded" if kind == "limnoria" else "done")


@pytest.mark.parametrize("kind", [*FRAMEWORKS, "irc_bot"])
def test_replayed_history_is_not_executed(testbed, kind):
    check_history_is_ignored(testbed, kind, **({"plugins": ["admin"]} if kind == "sopel" else {}))


def test_end_of_history_does_not_overtake_eggdrops_permission_check(testbed):
    script = r"""#!/bin/sh
        "$INTERBOT_PROGRAM" "$@" | while read -r line; do
            case $line in
                *'"result":["karma"'*) (sleep 2; printf '%s\n' "$line") & ;;
                *) printf '%s\n' "$line" ;;
            esac
        done
    """
    testbed.write("bot", "slow-checks", script)
    (testbed.root / "bot/slow-checks").chmod(0o755)
    check_history_is_ignored(testbed, "eggdrop", more="set interbot(program) ./slow-checks")


def check_history_is_ignored(testbed, kind, **options):
    server = InspIrcd(testbed)
    ann = server.ann
    ann.send(f"MODE {CHANNEL} +H 20:1d")
    getattr(server, kind)("bot", **options)
    server.await_bots("bot")
    assert ann.answers("tea++") == ["ann: `tea` now has karma 1."]
    since = len(ann.lines)
    ann.send(f"KICK {CHANNEL} bot\r\nINVITE bot {CHANNEL}")
    ann.expect(since, nick="bot", command="JOIN")
    witness = server.user("witness")
    until(lambda: witness.find(contains="tea++"))
    time.sleep(QUIET_PERIOD)
    assert ann.answers("tea++") == ["ann: `tea` now has karma 2."]


def test_notes_at_two_bots_and_an_answer_all_arrive(testbed, server):
    link(testbed, "lim", "sop")
    start(server, "limnoria", "lim", once=True, plugins=["Later"])
    start(server, "sopel", "sop", once=True, plugins=["tell"])
    await_links(server, "lim", "sop")
    server.ann.ask("lim", "later tell joe bring cake", "succeeded")
    server.ann.ask("sop", "!tell joe bring milk", "pass that on")
    answers = server.user("joe").answers("!calc 1+1")
    assert sorted(line.split()[-1] for line in answers) == ["2", "cake", "milk"]


def test_limnoria_does_not_punish_the_use_of_another_bots_commands(server):
    start(server, "limnoria", "lim", once=True)
    server.await_bots("lim")
    joe = server.user("joe")
    for number in range(7):
        joe.say(CHANNEL, f"!choose {number}")
    joe.ask("lim", "calc 6*7", "42")
