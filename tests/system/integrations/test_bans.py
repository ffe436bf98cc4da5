"""Shared bans in a real channel."""

import signal
import time

import pytest

from interbot.types import ChatBanRequest, ChatConfig
from testbed import until

from .deployment import QUIET_PERIOD
from .irc import CHANNEL, KINDS, PASSWORD, InspIrcd, PartyLine
from .test_notices import start_bouncer, with_password

pytestmark = pytest.mark.integrations

DAY_MS = 86_400_000
# The capacity of a ban list in ngIRCd.
MAX_BANS = 50
# The seconds in which eggdrop has fetched the bans and the users of a channel that it has joined.
CHANNEL_LOADING_TIME = 20


class Voters:
    """Two voters that know no owners, and so endorse bans that the bot under test must refuse."""

    def __init__(self, testbed):
        *self._bots, subject = testbed.community("bob", "cleo", "bot")
        subject.close()
        config = ChatConfig(network="other", nick="voter")
        self._sessions = [bot.api.chat_open(config=config) for bot in self._bots]

    def ban(self, mask, days=None):
        expires_at = days and int(time.time() * 1000) + days * DAY_MS
        for bot in self._bots:
            ban = ChatBanRequest(mask=mask, reason="spam", expires_at=expires_at)
            bot.api.chat_ban(network="other", ban=ban)

    def unban(self, mask):
        self._bots[0].api.chat_unban(network="other", mask=mask)


def start_as_operator(server, kind, **options):
    since = len(server.ann.lines)
    getattr(server, kind)("bot", bans="apply", **options)
    server.await_bots("bot", since=since)
    server.ann.send(f"MODE {CHANNEL} +o bot")


@pytest.mark.parametrize("kind", KINDS)
def test_channel_follows_the_safe_shared_bans(testbed, server, kind):
    ann, voters = server.ann, Voters(testbed)
    forever, decades, month, manual, gone = [f"*!*@{host}.example" for host in "aBcde"]
    voters.ban(forever, days=999_999_999)
    voters.ban(decades, days=80 * 365)
    voters.ban(month, days=30)
    voters.ban(gone)
    voters.ban("*!*ann@*")
    voters.ban("bot!~bot@127.0.0.0/24")
    voters.ban(manual)
    ann.send(f"MODE {CHANNEL} +b {manual}")
    start_as_operator(server, kind)
    until(lambda: ann.bans() == {forever, decades, month, manual, gone})

    # An operator overrules the community, and the operator's own ban outlasts the shared one.
    time.sleep(3)
    ann.send(f"MODE {CHANNEL} -b {decades}")
    voters.unban(manual)
    voters.unban(forever)
    until(lambda: ann.bans() == {month, manual, gone})
    ann.expect(contains="ended", nick="bot", target=CHANNEL)
    time.sleep(QUIET_PERIOD)
    assert ann.bans() == {month, manual, gone}

    # The bot removes a ban that has ended while it was down, and remembers the lifted one. It
    # does not restore an ended ban that somebody else has removed, not even for a moment.
    testbed.processes["bot"].send_signal(signal.SIGTERM)
    testbed.processes["bot"].wait()
    voters.unban(month)
    voters.unban(gone)
    since = len(ann.lines)
    ann.send(f"MODE {CHANNEL} -b {gone}")
    start_as_operator(server, kind)
    until(lambda: month not in ann.bans())
    time.sleep(QUIET_PERIOD)
    assert ann.bans() == {manual}
    assert not ann.find(since, gone, nick="bot", command="MODE")
    assert not ann.find(command="KICK")


@pytest.mark.parametrize("join_delay", [0, 10])
@pytest.mark.parametrize("kind", ["eggdrop", "limnoria"])
def test_bans_are_followed_after_a_bouncers_reconnection(testbed, server, kind, join_delay):
    ann, voters = server.ann, Voters(testbed)
    lost, ended = "*!*@lost.example", "*!*@ended.example"
    voters.ban(lost)
    voters.ban(ended)
    start_bouncer(server, join_delay)
    start_as_operator(server, kind, **with_password(server, kind, {}))
    until(lambda: ann.bans() == {lost, ended})
    time.sleep(QUIET_PERIOD)

    # To the bot, a removal in its absence looks like a restart of the server.
    since = len(ann.lines)
    ann.run(f"OPER oper {PASSWORD}")
    ann.run(f"KILL bot :bye\r\nMODE {CHANNEL} -b {lost}")
    ann.expect(since, nick="bot", command="JOIN")
    ann.send(f"MODE {CHANNEL} +o bot")
    until(lambda: ann.bans() == {lost, ended})
    voters.unban(ended)
    until(lambda: ann.bans() == {lost})


def start_eggdrop_behind_a_bouncer(server, script=""):
    start_bouncer(server)
    login = with_password(server, "eggdrop", {})["more"]
    start_as_operator(server, "eggdrop", more=f"{login}\n{script}")


def test_operators_ban_outlasts_a_shared_one_after_a_bouncers_reconnection(testbed, server):
    ann, voters = server.ann, Voters(testbed)
    manual, shared = "*!*@manual.example", "*!*@shared.example"
    ann.send(f"MODE {CHANNEL} +b {manual}")
    voters.ban(manual)
    voters.ban(shared)
    start_eggdrop_behind_a_bouncer(server)
    until(lambda: ann.bans() == {manual, shared})
    time.sleep(QUIET_PERIOD)

    # The bot is an operator again before it has the ban list, as with ChanServ.
    since = len(ann.lines)
    server.operator().run("KILL bot :bye")
    ann.expect(since, nick="bot", command="JOIN")
    ann.send(f"MODE {CHANNEL} +o bot")
    time.sleep(CHANNEL_LOADING_TIME)

    voters.unban(manual)
    voters.unban(shared)
    until(lambda: shared not in ann.bans())
    time.sleep(QUIET_PERIOD)
    assert ann.bans() == {manual}


def test_ended_ban_is_not_set_again_after_a_bouncers_reconnection(testbed):
    server, voters = InspIrcd(testbed), Voters(testbed)
    ann, mask = server.ann, "*!*@127.0.0.2"
    voters.ban(mask)
    start_eggdrop_behind_a_bouncer(server, f"channel set {CHANNEL} +enforcebans")
    until(lambda: ann.bans() == {mask})
    time.sleep(QUIET_PERIOD)

    since = len(ann.lines)
    server.operator().run("KILL bot :bye")
    ann.run(f"MODE {CHANNEL} -b {mask}")
    ann.expect(since, nick="bot", command="JOIN")
    time.sleep(CHANNEL_LOADING_TIME)

    # The ban ends before the bot is an operator again.
    voters.unban(mask)
    ann.expect(since, "has ended")
    server.user("joe", host="127.0.0.2")
    ann.send(f"MODE {CHANNEL} +o bot")
    time.sleep(2 * QUIET_PERIOD)
    assert not ann.find(since, nick="bot", command="MODE")
    assert not ann.find(command="KICK")


def test_ban_that_ends_while_a_bouncer_has_no_server_is_removed(testbed, server):
    ann, voters, mask = server.ann, Voters(testbed), "*!*@spam.example"
    script = """
        bind msg n outage outage
        proc outage {args} {
            putnow "PRIVMSG *status :disconnect"
            utimer 15 { putnow "PRIVMSG *status :connect" }
        }
    """
    voters.ban(mask)
    start_eggdrop_behind_a_bouncer(server, script)
    until(lambda: ann.bans() == {mask})
    time.sleep(QUIET_PERIOD)

    since = ann.say("bot", "outage")
    ann.expect(since, nick="bot", command="QUIT")
    voters.unban(mask)
    ann.expect(since, nick="bot", command="JOIN")
    ann.send(f"MODE {CHANNEL} +o bot")
    until(lambda: not ann.bans())


@pytest.mark.parametrize("kind", KINDS)
def test_full_ban_list_is_reported_and_filled_when_there_is_room(testbed, server, kind):
    ann, voters = server.ann, Voters(testbed)
    for number in range(MAX_BANS):
        ann.send(f"MODE {CHANNEL} +b *!*@{number}.example")
    until(lambda: len(ann.bans()) == MAX_BANS)
    start_as_operator(server, kind)
    voters.ban("*!*@spam.example")
    ann.expect(contains=f"The ban list of {CHANNEL} is full", nick="bot", target="ann")
    ann.send(f"MODE {CHANNEL} -b *!*@0.example")
    until(lambda: "*!*@spam.example" in ann.bans())


@pytest.mark.parametrize("kind", ["eggdrop", "limnoria"])
def test_extbans_and_short_masks_are_set_and_removed(testbed, kind):
    server, voters = InspIrcd(testbed), Voters(testbed)
    settings = {
        "eggdrop": "set interbot(protected) ann=R:ann",
        "limnoria": {"plugins.Interbot.protected": "ann=R:ann"},
    }
    ann, masks = server.ann, ["R:Troll", "m:loud.example", "eve@spam.example"]
    for mask in [*masks, "R:ann"]:
        voters.ban(mask)
    start_as_operator(server, kind, more=settings[kind])
    until(lambda: ann.bans() == {"R:Troll", "m:*!*@loud.example", "*!eve@spam.example"})
    for mask in masks:
        voters.unban(mask)
    until(lambda: not ann.bans())


@pytest.mark.parametrize("setting", ["ignore", "apply"])
def test_eggdrop_expires_only_the_operators_bans(testbed, setting):
    server, voters = InspIrcd(testbed), Voters(testbed)
    # The default of 120 minutes is shortened.
    script = f"""
        set interbot(protected) ann=R:ann
        channel set {CHANNEL} ban-time 1
        bind msg n record record
        proc record {{args}} {{ newchanban {CHANNEL} *!*@recorded.example ann spam 1 }}
    """
    server.eggdrop("bot", bans=setting, more=script)
    server.await_bots("bot")
    voters.ban("*!*@ended.example")
    voters.unban("*!*@ended.example")

    # Ann stands in for another member. These are more bans than fit into one line of eggdrop's.
    ann = server.ann
    shared = {"*!*@recorded.example", "*!*@Short.example", "m:*!*@loud.example"}
    for mask in "*!*@ended.example", *shared, "*!*@own.example":
        ann.run(f"MODE {CHANNEL} +b {mask}")
    for mask in "*!*@recorded.example", "short.example", "m:loud.example", "R:Troll":
        voters.ban(mask)
    if setting == "apply":
        shared.add("R:Troll")
    since = ann.say("bot", "record")
    ann.run(f"MODE {CHANNEL} +o bot")

    until(lambda: ann.bans() == shared, 3 * 60)
    time.sleep(60 + QUIET_PERIOD)
    changes = " ".join(line.text for line in ann.find(since, "-b", command="MODE"))
    assert ann.bans() == shared
    assert not [mask for mask in shared if mask in changes]

    # The owner can still lift them.
    party_line = PartyLine(testbed, "bot")
    for mask in shared:
        party_line.ask(f".-ban {mask} {CHANNEL}", "Removed")
    until(lambda: not ann.bans())
    time.sleep(QUIET_PERIOD)
    assert not ann.bans()


@pytest.mark.parametrize("setting", ["ignore", "apply"])
def test_eggdrop_and_its_scripts_remove_no_shared_ban(testbed, setting):
    server, voters = InspIrcd(testbed), Voters(testbed)
    timed, raw, own = [f"*!*@{host}.example" for host in ("timed", "raw", "own")]
    friend, itself = "kim!*@127.0.0.2", "bot!*@127.0.0.1"
    script = f"""
        utimer 1 {{
            adduser kim {friend}; chattr kim +f
            newchanban {CHANNEL} {timed} script flood 0 sticky
        }}
        bind msg n clean clean
        proc clean {{args}} {{
            utimer 1 {{ killchanban {CHANNEL} {timed} }}
            putquick "MODE {CHANNEL} -bb {raw} {own}"
            putquick "MODE {CHANNEL} +b {own}"
            putquick "KICK {CHANNEL} lee :after the ban"
        }}
    """
    ann = server.ann
    server.eggdrop("bot", bans=setting, more=script)
    server.await_bots("bot")
    server.user("kim", host="127.0.0.2")
    server.user("lee", host="127.0.0.4")
    # Joe stands in for another member. Eggdrop would accept any ban from its owner.
    joe = server.user("joe", host="127.0.0.3")
    ann.run(f"MODE {CHANNEL} +oobb bot joe {raw} {own}")
    until(lambda: ann.bans() == {timed, raw, own})
    time.sleep(QUIET_PERIOD)
    for mask in timed, raw, itself:
        voters.ban(mask)
    time.sleep(QUIET_PERIOD)

    since = ann.say("bot", "clean")
    ann.expect(since, "after the ban", command="KICK")
    assert ann.find(since, f"+b :{own}", command="MODE")
    voters.ban(friend)
    time.sleep(QUIET_PERIOD)
    joe.run(f"MODE {CHANNEL} +bb {friend} {itself}")
    ann.expect(since, itself, nick="bot", command="MODE")
    time.sleep(QUIET_PERIOD)
    assert ann.bans() == {timed, raw, own, friend}
    removals = [line.text for line in ann.find(since, "-b", command="MODE")]
    assert removals == [f"-b :{own}", f"-b :{itself}"]
    assert not ann.find(since, "removed")

    if setting == "apply":
        voters.unban(timed)
        until(lambda: timed not in ann.bans())


def test_limnoria_keeps_its_bans_while_its_owner_has_not_identified(testbed, server):
    # Limnoria's wizard creates such an owner.
    dora = "user 2\n  name dora\n  hashed False\n  password oolong\n  capability owner\n\n"
    ann, voters = server.ann, Voters(testbed)
    kept, ended = "*!*@kept.example", "*!*@ended.example"
    voters.ban(kept)
    voters.ban(ended)
    start_as_operator(server, "limnoria", more_users=dora)
    server.user("dora").ask("bot", "identify dora oolong", "succeeded")
    until(lambda: ann.bans() == {kept, ended})

    testbed.kill("bot")
    start_as_operator(server, "limnoria", more_users=dora)
    time.sleep(QUIET_PERIOD)
    voters.unban(ended)
    until(lambda: ended not in ann.bans())
    assert ann.bans() == {kept}


@pytest.mark.parametrize("kind", ["eggdrop", "limnoria"])
def test_ban_is_refused_while_an_owner_has_no_hostmask(testbed, server, kind):
    dora = {
        "eggdrop": {"more": "adduser dora; chattr dora +n"},
        "limnoria": {"more_users": "user 2\n  name dora\n  password x\n  capability owner\n\n"},
    }
    voters = Voters(testbed)
    start_as_operator(server, kind, **dora[kind])
    time.sleep(QUIET_PERIOD)
    voters.ban("*!*@dora.example")
    server.ann.expect(contains="does not set the ban of *!*@dora.example", target="ann")
    assert not server.ann.bans()
    if kind == "limnoria":
        assert "Add dora=NICK!USER@HOST" in testbed.log("bot")


@pytest.mark.parametrize("kind", ["eggdrop", "limnoria"])
def test_unusable_mask_of_an_owner_stops_bans_but_not_the_session(testbed, server, kind):
    mask = "*!*@192.0.2.*/24"
    dora = f"name dora\n  password x\n  capability owner\n  hostmask {mask}"
    options = {
        "eggdrop": {"more": f"adduser dora {mask}; chattr dora +n"},
        "limnoria": {"more_users": f"user 2\n  {dora}\n  hostmask *!*@dora.example\n\n"},
    }
    voters = Voters(testbed)
    start_as_operator(server, kind, **options[kind])
    voters.ban("*!*@spam.example")
    server.ann.expect(contains="does not set the ban of *!*@spam.example", target="ann")
    assert not server.ann.bans()
    assert mask in testbed.log("bot")
    server.ann.ask("bot", "karma tea", "has karma 0")


def test_eggdrop_without_strict_host_bans_neither_its_owner_nor_itself(testbed, server):
    # The server calls them `~ann` and `~bot`.
    settings = (
        "set strict-host 0; utimer 1 { setuser ann HOSTS; setuser ann HOSTS *!ann@127.0.0.1 }"
    )
    voters = Voters(testbed)
    start_as_operator(server, "eggdrop", more=settings)
    for mask, reason in [("*!~ann@127.0.0.1", "owner"), ("*!~bot@127.0.0.1", "matches this bot")]:
        voters.ban(mask)
        assert reason in server.ann.expect(contains=f"does not set the ban of {mask}: it").text
    voters.ban("*!*@spam.example")
    until(lambda: server.ann.bans() == {"*!*@spam.example"})
