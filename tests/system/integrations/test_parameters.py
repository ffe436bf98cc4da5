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
# This adds the prefix `a`, whose argument is a nickname.
ADMIN = (
    '<module name="customprefix"><customprefix name="admin" letter="a" prefix="&amp;"'
    ' rank="40000" ranktoset="30000" ranktounset="30000">'
)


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


@pytest.mark.parametrize("kind", [*FRAMEWORKS, "irc_bot"])
def test_trust_follows_the_operator_mode_among_others(testbed, kind):
    server = InspIrcd(testbed, more=JOIN_FLOOD + ADMIN)
    ann = server.ann
    options = {"more": {"abuse.flood.command": False}} if kind == "limnoria" else {}
    getattr(server, kind)("bot", **options)
    server.await_bots("bot")
    masks = " ".join(f"*!*@{number}.example" for number in range(14))

    changes = [("+lo 50", True), ("-lo", False), ("+jo 9:1", True), ("+j-o 8:1", False)]
    changes += [(f"+{14 * 'b'}o {masks}", True), ("+j-v+v-o 7:1 ann ann", False)]
    changes += [("+aoo al al", True), ("-aoo al al", False)]
    bob = server.user("bob")
    server.user("al")
    ann.run(f"MODE {CHANNEL} +v ann")
    for number, (modes, is_trusted) in enumerate(changes):
        ann.ask("bot", f"!learn tea{number} = hot", f"tea{number}")
        ann.run(f"MODE {CHANNEL} {modes} bob")
        time.sleep(QUIET_PERIOD)
        since = bob.say(CHANNEL, f"!lock tea{number}")
        bob.say(CHANNEL, f"!what tea{number}")
        bob.expect(since, "hot", nick="bot")
        assert bool(bob.find(since, "Locked", nick="bot")) == is_trusted, modes


@pytest.mark.parametrize("modes", ["+a bob", "+ao bob bob"])
def test_former_admin_is_trusted_only_as_an_operator(testbed, modes):
    server = InspIrcd(testbed, more=ADMIN)
    ann, bob = server.ann, server.user("bob")
    ann.run(f"MODE {CHANNEL} {modes}")
    server.irc_bot("bot")
    server.await_bots("bot")
    ann.ask("bot", "!learn tea = hot", "tea")

    ann.run(f"MODE {CHANNEL} -a bob")
    time.sleep(QUIET_PERIOD)
    since = bob.say(CHANNEL, "!lock tea")
    bob.say(CHANNEL, "!what tea")
    bob.expect(since, "hot", nick="bot")
    assert bool(bob.find(since, "Locked", nick="bot")) == ("o" in modes.split()[0])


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
    ann.expect(since, f"removed the shared ban of {lifted}", nick="bot")
    for mask in masks:
        voters.unban(mask)

    def listed():
        since = len(ann.lines)
        ann.run(f"MODE {CHANNEL} b")
        return ann.find(since, command="367")

    until(lambda: not listed())
    assert not ann.find(since, lifted, nick="bot", command="MODE")
