"""All kinds of bot read long lines, and the modes that only the server knows."""

import time

import pytest

from testbed import until

from .deployment import QUIET_PERIOD
from .existing import FRAMEWORKS
from .irc import CHANNEL, KINDS, InspIrcd
from .test_bans import Voters, start_as_operator

pytestmark = pytest.mark.integrations

# This adds the mode `j`, which has an argument when it is set.
JOIN_FLOOD = '<module name="joinflood">'
# This adds the ranks `a` and `q` above `o`, and lets an operator give them.
RANKS = (
    '<module name="customprefix">'
    '<customprefix name="admin" letter="a" prefix="&amp;" rank="40000" ranktoset="30000">'
    '<customprefix name="founder" letter="q" prefix="~" rank="50000" ranktoset="30000">'
)
# Without this, the server's lists show only the highest rank of a user.
MULTI_PREFIX = '<module name="cap"><module name="namesx">'

FOURTEEN_MASKS = " ".join(f"*!*@{number}.example" for number in range(14))
# Successive changes, and whether bob then has one of `q`, `a` and `o`. He starts with all three.
RANK_CHANGES = [
    ("-q bob", True),
    ("-a bob", True),
    ("-o bob", False),
    ("+a bob", True),
    ("-a bob", False),
    ("+qo bob bob", True),
    ("-o bob", True),
    ("-q bob", False),
    ("+avo al bob al", False),
    ("+lo 50 bob", True),
    ("-avo al bob al", True),
    ("-lo bob", False),
    ("+jo 9:1 bob", True),
    ("+j-o+a 8:1 bob bob", True),
    ("-a bob", False),
    (f"+{14 * 'b'}o {FOURTEEN_MASKS} bob", True),
    ("+j-v+v-o 7:1 ann ann bob", False),
    ("+aoo al al bob", True),
    ("-aoo al al bob", False),
]


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_network_name_at_the_end_of_a_full_line_is_the_same_for_all(testbed, kind):
    modules = "banexception botmode callerid cap inviteexception monitor namesx silence".split()
    server = InspIrcd(testbed, more="".join(f'<module name="{name}">' for name in modules))
    tokens = server.ann.expect(contains="NETWORK=", command="005").text.split(" :")[0].split()
    assert tokens[12:] == ["NETWORK=TeaNet"]

    for bot in testbed.community("one", "two"):
        bot.close()
    server.irc_bot("one")
    getattr(server, kind)("two")
    server.await_bots("one", "two")
    one = testbed.connect("one")
    until(lambda: one.status().links)
    assert len(server.ann.answers("!karma tea")) == 1


@pytest.mark.parametrize("multi_prefix", ["", MULTI_PREFIX], ids=["highest", "multi-prefix"])
@pytest.mark.parametrize("kind", [*FRAMEWORKS, "irc_bot"])
def test_trust_follows_the_servers_ranks(testbed, kind, multi_prefix):
    server = InspIrcd(testbed, more=JOIN_FLOOD + RANKS + multi_prefix)
    ann, bob = server.ann, server.user("bob")
    server.user("al")
    ann.run(f"MODE {CHANNEL} +vqao ann bob bob bob")
    options = {"more": {"abuse.flood.command": False}} if kind == "limnoria" else {}
    getattr(server, kind)("bot", **options)
    server.await_bots("bot")

    wrong = []
    for number, (modes, is_trusted) in enumerate(RANK_CHANGES):
        ann.ask("bot", f"!learn tea{number} = hot", f"tea{number}")
        since = len(bob.lines)
        ann.run(f"MODE {CHANNEL} {modes}")
        bob.expect(since, command="MODE")
        time.sleep(QUIET_PERIOD)
        bob.say(CHANNEL, f"!lock tea{number}")
        bob.say(CHANNEL, f"!what tea{number}")
        bob.expect(since, "hot", nick="bot")
        if bool(bob.find(since, "Locked", nick="bot")) != is_trusted:
            wrong.append(modes)
    assert not wrong


@pytest.mark.parametrize("kind", KINDS)
def test_bot_that_is_made_admin_and_operator_sets_bans(testbed, kind):
    server, voters = InspIrcd(testbed, more=RANKS), Voters(testbed)
    getattr(server, kind)("bot", bans="apply")
    server.await_bots("bot")
    server.ann.run(f"MODE {CHANNEL} +ao bot bot")
    time.sleep(QUIET_PERIOD)
    voters.ban("*!*@spam.example")
    server.ann.expect(contains="*!*@spam.example", nick="bot", command="MODE")


@pytest.mark.parametrize("kind", KINDS)
def test_bans_are_followed_in_long_lines_and_among_other_modes(testbed, kind):
    server = InspIrcd(testbed, more=JOIN_FLOOD)
    ann, voters = server.ann, Voters(testbed)
    lifted, *masks = [f"*!*@{number}.example" for number in range(16)]
    for mask in lifted, *masks:
        voters.ban(mask)
    start_as_operator(server, kind)
    until(lambda: ann.bans() == {lifted, *masks})
    time.sleep(QUIET_PERIOD)

    since = len(ann.lines)
    ann.run(f"MODE {CHANNEL} +j-b 9:1 {lifted}")
    ann.expect(since, f"{lifted} has been removed", nick="bot")
    for mask in masks:
        voters.unban(mask)

    def listed():
        since = len(ann.lines)
        ann.run(f"MODE {CHANNEL} b")
        return ann.find(since, command="367")

    until(lambda: not listed())
    assert not ann.find(since, lifted, nick="bot", command="MODE")
