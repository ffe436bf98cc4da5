"""A bot's notices reach its owner, and no stranger who has the owner's nickname."""

import socket
import time

import pytest

from interbot.types import RenameProposedChange
from testbed import TIMEOUT, until

from .deployment import QUIET_PERIOD
from .existing import FRAMEWORKS, start
from .irc import CHANNEL, InspIrcd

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

    def log_in(self, user, account):
        """Links to the server as its services, and sets the account of a user."""
        with socket.create_connection(("127.0.0.1", self._link_port), TIMEOUT) as link:
            link.sendall(b"CAPAB START 1205\nCAPAB END\n")
            link.sendall(b"SERVER services.example.org x 0 00A :services\n")
            link.sendall(b":00A BURST\n:00A ENDBURST\n")

            messages = map(str.split, link.makefile())
            uid = next(it[2] for it in messages if it[1] == "UID" and it[4] == user.nick)
            link.sendall(f":00A METADATA {uid} accountname :{account}\n".encode())
            user.expect(command="900")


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


def rename(user, nick):
    since = len(user.lines)
    user.send(f"NICK {nick}")
    user.expect(since, command="NICK", target=nick)


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_stranger_with_the_owners_nickname_at_another_host_gets_no_notice(testbed, kind):
    server = InspIrcd(testbed)
    ann = server.ann
    propose = start_beside_a_voter(server, kind)
    propose("assam")
    ann.expect(contains="assam", command="NOTICE")

    # The bot does not see the nickname change hands.
    ann.send(f"PART {CHANNEL}")
    rename(ann, "away")
    stranger = server.user("ann", host="127.0.0.2", channel=None)
    propose("ceylon")
    time.sleep(QUIET_PERIOD)

    stranger.send(f"JOIN {CHANNEL}")
    stranger.expect(command="366")
    propose("sencha")
    time.sleep(QUIET_PERIOD)
    assert not stranger.find(nick="bot")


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
    rename(owner, "away")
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
