"""A bot's notices reach its owner. A stranger who has the owner's nickname gets nothing."""

import socket
import subprocess
import time

import pytest

from interbot.types import RenameProposedChange
from testbed import TIMEOUT, is_listening, until

from .deployment import QUIET_PERIOD
from .existing import FRAMEWORKS, start
from .irc import CHANNEL, NOBODY, PASSWORD, InspIrcd

pytestmark = pytest.mark.integrations


class ServerWithAccounts(InspIrcd):
    def __init__(self, testbed):
        self._link_port = testbed.port("services")
        settings = f"""
            <module name="cap"> <module name="ircv3"> <module name="spanningtree">
            <bind address="127.0.0.1" port="{self._link_port}" type="servers">
            <link name="services.example.org" ipaddr="127.0.0.1" port="1" sendpass="x" recvpass="x">
        """
        super().__init__(testbed, more=settings)

    def link(self):
        """Returns the connection of a second server. Closing it causes a netsplit."""
        link = socket.create_connection(("127.0.0.1", self._link_port), TIMEOUT)
        link.sendall(b"CAPAB START 1205\nCAPAB END\n")
        link.sendall(b"SERVER services.example.org x 0 00A :services\n")
        link.sendall(b":00A BURST\n:00A ENDBURST\n")
        return link

    def log_in(self, user, account):
        """Links to the server as its services, and sets the account of a user, or clears it."""
        with self.link() as link, link.makefile() as lines:
            messages = map(str.split, lines)
            uid = next(it[2] for it in messages if it[1] == "UID" and it[4] == user.nick)
            link.sendall(f":00A METADATA {uid} accountname :{account}\n".encode())
            user.expect(command="900" if account else "901")


def start_bouncer(server, join_delay=0):
    """Starts ZNC, through which the bots then connect."""
    testbed = server.testbed
    testbed.write(
        "znc",
        "configs/znc.conf",
        f"""
        Version = 1.8
        ConnectDelay = 1
        ServerThrottle = 1
        <Listener bots>
        Port = {testbed.port("znc")}
        IPv6 = false
        </Listener>
        <User bot>
        Pass = plain#{PASSWORD}
        Nick = bot
        <Network tea>
        JoinDelay = {join_delay}
        Server = 127.0.0.1 {server.port}
        </Network>
        </User>
        """,
    )
    subprocess.run(["chown", "-R", f"{NOBODY}:{NOBODY}", "znc"], check=True)
    testbed.start("znc", "znc", "--foreground", "--datadir=.", user=NOBODY, group=NOBODY)
    server.port = testbed.port("znc")
    until(lambda: is_listening(server.port))


def start_beside_a_voter(server, kind, **options):
    """Returns a function that has another voter propose a new name, which causes a notice."""
    voter, bot = server.testbed.community("voter", "bot")
    bot.close()
    start(server, kind, "bot", **options)
    server.await_bots("bot")

    def propose(name):
        voter.propose(RenameProposedChange(member="bot", name=name))
        until(lambda: name in server.testbed.log("bot"))

    return propose


def await_bot(witness):
    """Waits until the bot is connected, and has handled the earlier lines."""
    witness.ask("bot", "interbot members", "voter")


# The settings with which each bot has Ann as its owner, and reconnects soon.
BOTS = {
    "limnoria": ("limnoria", {}),
    "sopel": ("sopel", {}),
    "sopel with account": ("sopel", {"core": "owner_account = annie"}),
    "eggdrop": ("eggdrop", {"more": "set server-cycle-wait 3"}),
}
# An operator's command that removes the bot from the channel, and what the channel then sees.
ABSENCES = {
    "kick": (f"SAKICK {CHANNEL} bot", "KICK"),
    "own part": (f"SAPART bot {CHANNEL}", "PART"),
    "reconnection": ("KILL bot :bye", "QUIT"),
    "bouncer's reconnection": ("KILL bot :bye", "QUIT"),
}
# The reply to a bot's `WHO ann` names one of her channels, which should not be the bot's.
ANNS_CHANNELS = [*(f"#a{it}" for it in range(6)), CHANNEL, *(f"#b{it}" for it in range(6))]


@pytest.mark.parametrize("way", ["part and quit", "netsplit", *ABSENCES])
@pytest.mark.parametrize("bot", BOTS)
def test_stranger_with_the_owners_nickname_is_no_owner(testbed, bot, way):
    server = ServerWithAccounts(testbed)
    kind, options = BOTS[bot]
    if way == "bouncer's reconnection":
        start_bouncer(server)
        options = with_password(server, kind, options)
    propose = start_beside_a_voter(server, kind, **options)
    ann, oper = server.ann, server.operator()
    oper.run(f"JOIN {CHANNEL}")
    ann.run(f"MODE {CHANNEL} +o oper")
    ann.quit()

    if way == "netsplit":
        with server.link() as link, link.makefile() as lines:
            link.sendall(b":00A UID 00AAAAAAA 1 ann 127.0.0.1 127.0.0.1 ~ann 127.0.0.1 1 + :ann\n")
            link.sendall(b":00A METADATA 00AAAAAAA accountname :annie\n")
            for channel in ANNS_CHANNELS:
                link.sendall(f":00A FJOIN {channel} {int(time.time())} + :,00AAAAAAA\n".encode())
            oper.expect(nick="ann", command="JOIN")
            await_bot(oper)
            propose("assam")
            assert any("assam" in line for line in lines)
        oper.expect(contains="services.example.org", nick="ann", command="QUIT")
    else:
        ann = server.user("ann", channel=None)
        server.log_in(ann, "annie")
        ann.run(f"JOIN {','.join(ANNS_CHANNELS)}")
        await_bot(oper)
        propose("assam")
        ann.expect(contains="assam", command="NOTICE")
        if way in ABSENCES:
            oper.run(f"MODE {CHANNEL} +i")
            command, effect = ABSENCES[way]
            since = len(oper.lines)
            oper.run(command)
            oper.expect(since, command=effect)
        else:
            ann.run(f"PART {CHANNEL}")
        ann.quit()

    stranger = server.user("ann", host="127.0.0.2", channel=None)
    await_bot(oper)
    check_is_no_owner(stranger, propose, "ceylon")

    oper.run(f"SAJOIN ann {CHANNEL}")
    if way in ABSENCES:
        oper.run(f"SAJOIN bot {CHANNEL}")
        oper.expect(nick="bot", command="JOIN")
    await_bot(oper)
    check_is_no_owner(stranger, propose, "sencha")

    # The real owner returns, and gets notices again.
    stranger.quit()
    ann = server.user("ann", channel=None)
    server.log_in(ann, "annie")
    oper.run(f"SAJOIN ann {CHANNEL}")
    await_bot(oper)
    testbed.connect("bot").vote(2, "yes")
    ann.expect(contains="assam", command="NOTICE")


def with_password(server, kind, options):
    """Returns the options of a bot that logs in to the bouncer."""
    password = f"bot:{PASSWORD}"
    if kind == "limnoria":
        return {"more": {"networks.test.password": password}}
    if kind == "sopel":
        login = f"server_auth_method = server\nserver_auth_password = {password}"
        return {"core": f"{options.get('core', '')}\n{login}"}
    return {"more": f"set servers 127.0.0.1:{server.port}:{password}"}


def check_is_no_owner(user, propose, name):
    """Checks that a user can neither invite nor vote, and gets no notice of a proposal."""
    # The proposal comes first, because a message would tell the bot the user's host.
    propose(name)
    # These answers are queued behind the notices.
    user.ask("bot", "interbot invite", "only for this bot's owners")
    user.ask("bot", "interbot vote 2 yes", "only for this bot's owners")
    assert not user.find(contains=name) and not user.find(contains="ibot1")


@pytest.mark.parametrize("kind", ["limnoria", "sopel"])
def test_owner_who_has_logged_out_is_no_owner(testbed, kind):
    server = ServerWithAccounts(testbed)
    dora = "user 2\n  name dora\n  password secret\n  capability owner\n\n"
    options = {"limnoria": {"more_users": dora}, "sopel": {"core": "owner_account = dora"}}
    propose = start_beside_a_voter(server, kind, **options[kind])
    user = server.user("dora", host="127.0.0.2")
    if kind == "limnoria":
        user.ask("bot", "identify dora secret", "succeeded")
    else:
        server.log_in(user, "dora")
    propose("assam")
    user.expect(contains="assam", command="NOTICE")

    if kind == "limnoria":
        user.ask("bot", "unidentify", "succeeded")
    else:
        server.log_in(user, "")
    check_is_no_owner(user, propose, "ceylon")


def test_limnoria_notifies_no_stranger_in_a_channel_that_it_has_just_joined(server):
    # The moment is too short for a real notice, so a plugin makes one up.
    code = """
        def do366(self, irc, msg):
            from interbot.types import NotifyOwnersChatEvent
            for session in irc.getCallback("Interbot")._sessions.values():
                session._handle_event(NotifyOwnersChatEvent(text=f"news of {msg.args[1]}"))
    """
    ann = server.ann
    start(server, "limnoria", "bot", code=code)
    server.await_bots("bot")
    ann.say("bot", "join #milk")
    ann.expect(contains="news of #milk")

    joe = server.user("joe")
    ann.run(f"MODE {CHANNEL} +io joe")
    ann.run(f"KICK {CHANNEL} bot")
    joe.expect(command="KICK")
    ann.quit()
    joe.run(f"MODE {CHANNEL} -i")
    stranger = server.user("ann", host="127.0.0.2")
    since = len(stranger.lines)
    logged = len(server.testbed.log("bot"))
    server.user("ann_", user="ann", channel=None).say("bot", f"join {CHANNEL}")
    stranger.expect(since, nick="bot", command="JOIN")
    stranger.ask("bot", "interbot invite", "only for this bot's owners")
    assert f"news of {CHANNEL}" in server.testbed.log("bot")[logged:]
    assert not stranger.find(contains="news")


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_owner_who_changes_the_case_of_the_nickname_gets_notices(testbed, kind):
    server = InspIrcd(testbed)
    propose = start_beside_a_voter(server, kind)
    server.ann.run("NICK Ann")
    # A message from Ann would tell the bot her host again.
    await_bot(server.user("joe"))
    propose("assam")
    server.ann.expect(contains="assam", command="NOTICE")


def test_sopel_with_a_new_nickname_notifies_its_owner_and_not_its_old_nickname(testbed):
    code = """
        @plugin.command("rename")
        def rename(bot, trigger):
            # This also matches the bot itself.
            bot.settings.core.owner = "*@127.0.0.1"
            # Unlike `change_current_nick`, this surprises Sopel as a change by the server does.
            bot.write(["NICK", "guest"])
    """
    server = InspIrcd(testbed)
    ann = server.ann
    propose = start_beside_a_voter(server, "sopel", code=code)
    ann.expect(ann.say("bot", "!rename"), command="NICK", target="guest")

    stranger = server.user("bot", host="127.0.0.2", channel=None)
    propose("assam")
    ann.expect(contains="assam", command="NOTICE")
    time.sleep(QUIET_PERIOD)
    assert not stranger.find(nick="guest")


def test_sopel_keeps_its_notices_for_the_owners_account(testbed):
    server = ServerWithAccounts(testbed)
    stranger = server.ann
    propose = start_beside_a_voter(server, "sopel", core="owner_account = annie")
    propose("assam")
    time.sleep(QUIET_PERIOD)
    assert not stranger.find(contains="assam")

    owner = server.user("ann_", channel="#milk")
    server.log_in(owner, "annie")
    owner.send(f"JOIN {CHANNEL}")
    owner.expect(contains="assam", command="NOTICE")

    # Sopel may have heard of the owner's other channel, but does not see what happens there.
    owner.send(f"PART {CHANNEL}")
    owner.run("NICK away")
    successor = server.user("ann_", channel=None)
    propose("ceylon")
    time.sleep(QUIET_PERIOD)
    assert not successor.find(nick="bot")

    owner.send(f"JOIN {CHANNEL}")
    owner.expect(contains="ceylon", command="NOTICE")
    assert len(owner.find(contains="assam")) == 1
    assert not stranger.find(contains="ceylon")


def test_sopel_keeps_only_the_last_twenty_notices(testbed):
    # The session limits the rate of real notices, so a plugin makes them up.
    code = """
        from interbot.types import NotifyOwnersChatEvent

        @plugin.command("flood")
        def flood(bot, trigger):
            for number in range(30):
                event = NotifyOwnersChatEvent(text=f"news {number}")
                bot.memory["interbot"].session.handle_event(event)
            bot.say("flooded")
    """
    server = ServerWithAccounts(testbed)
    start_beside_a_voter(server, "sopel", core="owner_account = annie", code=code)
    server.ann.ask("bot", "!flood", "flooded")
    # This answer is queued behind the notices.
    server.ann.ask("bot", "interbot members", "voter")

    owner = server.user("ann_", channel="#milk")
    server.log_in(owner, "annie")
    owner.send(f"JOIN {CHANNEL}")
    for number in range(10, 30):
        owner.expect(contains=f"news {number}", command="NOTICE")
    assert len(owner.find(contains="news")) == 20
