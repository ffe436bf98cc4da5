"""Real bots behind NATs, relays and proxies, in network namespaces.

Times are reported next to their goals. A test fails only if an event does not occur at all,
because a busy computer can delay any process.
"""

import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

import bots
from bots import execute
from testbed import ROOT, TIMEOUT, matches, require, until

from .network import Network

pytestmark = [pytest.mark.nat, pytest.mark.usefixtures("program")]

NGINX_CONFIG = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    server {{
        listen 443 ssl;
        ssl_certificate cert.pem;
        ssl_certificate_key key.pem;
        {location}
    }}
}}
"""


@pytest.fixture
def network(testbed):
    """A network from which no packet may stray."""
    require("ip", "nft", "sysctl", "unshare")
    if subprocess.run("unshare --net nft add table ip probe", shell=True).returncode:
        pytest.skip("needs root, and a kernel with nftables")
    network = Network(testbed)
    yield network
    assert not network.strays()


@pytest.fixture
def program(network, build, monkeypatch):
    """The program with iroh. Without a network, the test is skipped before the long build."""
    monkeypatch.setenv("INTERBOT_PROGRAM", build("interbot", "-p interbot-cli --features iroh"))


@pytest.fixture
def standalone_relay(network, build):
    # These are the packages and features with which .ci/long tests interbot-iroh.
    packages = "-p interbot-iroh -p interbot-cli --features interbot-cli/iroh"
    return build("standalone_relay", f"{packages} --example standalone_relay")


class Bot(bots.Bot):
    """A bot on `host`, which responds to the command `name` with its name."""

    def __init__(self, name, host, *arguments):
        self.host = host
        super().__init__(host.testbed, name, *arguments, address=None, prefix=host.prefix)

    def serve(self):
        self.run(f"ready --timeout {TIMEOUT}s")
        self.spawn(f"reply name {self.name}")
        return self

    def link(self, peer):
        """Returns the open link with `peer`, or None."""
        is_wanted = {"bot": {"id": peer.id}, "state": "open"}
        return next((link for link in self.json("peers") if matches(link, is_wanted)), None)

    def is_direct(self, peer):
        return matches(self.link(peer), {"transport": "iroh", "is_relayed": False})

    def calls(self, peer):
        """Returns whether a call to `peer` succeeds."""
        result = execute(self.name, f"call name --on {peer.name} --timeout 2s", None)
        return result.returncode == 0 and peer.name in result.stdout

    def addresses(self):
        return self.json("status")["addresses"]


def create(name, host, *options):
    return Bot(name, host, "create", *options).serve()


def join(members, name, host, *options):
    """Admits a bot that the last of `members` invites and all vote for, and appends it."""
    inviter = members[-1]
    bot = Bot(name, host, "join", inviter.json("invite --role voter")["invitation"], *options)
    if len(members) > 1:
        proposed = inviter.expect("proposed", proposal={"change": {"bot": {"id": bot.id}}})
        bots.vote(members[:-1], proposed["proposal"]["number"])
    members.append(bot.serve())
    for member in members:
        member.expect_status(bot, "voter")
    return bot


def relay_options(host):
    return "--serve-relay", f"{host.ip}:7701"


def server_and_two_homes(network, kind):
    """Returns a public member with a relay, and two members behind routers of this kind.

    The second home is invited by the first, and neither is given any network option.
    """
    host = network.public_host("server")
    members = [create("server", host, *relay_options(host))]
    alice = join(members, "alice", network.home("alice", kind))
    until(lambda: any(address.startswith("iroh://") for address in alice.addresses()))
    join(members, "bob", network.home("bob", kind))
    return members


def exchange(members):
    """Checks that each of `members` receives the data of each other, and can call it."""
    key = str(time.time())
    for bot in members:
        bot.run(f"put {bot.name} {key} hello")
    for bot in members:
        for peer in members:
            if peer is not bot:
                until(lambda b=bot, p=peer: execute(b.name, f"get {p.name} {key}", None).stdout)
                until(lambda b=bot, p=peer: b.calls(p))


def decide(members):
    """Checks that `members` pass a proposal."""
    number = members[-1].propose("amend voting-period=3d")
    bots.vote(members[:-1], number)
    for bot in members:
        bot.expect_outcome(number)


def seconds_until(condition):
    start = time.time()
    until(condition)
    return time.time() - start


@pytest.mark.parametrize("kind", ["home", "cgnat"])
def test_hole_is_punched(network, kind):
    members = server, alice, bob = server_and_two_homes(network, kind)
    decide(members)
    exchange(members)
    # A new process has learnt nothing about paths yet.
    bob.stop()
    bob = Bot("bob", bob.host, "run")
    until(lambda: bob.link(alice))
    until(lambda: bob.is_direct(alice))
    print(f"direct {bob.link(alice)['open_ms'] / 1000:.1f} s after the link opened (goal: 5 s)")
    exchange([server, alice, bob.serve()])


@pytest.mark.parametrize("kind", ["symmetric", "no_udp"])
def test_link_is_relayed(network, kind):
    members = _, alice, bob = server_and_two_homes(network, kind)
    decide(members)
    exchange(members)
    link = until(lambda: alice.link(bob))
    assert link["transport"] == "iroh" and link["is_relayed"], link
    assert "relayed" in alice.run("peers")
    report = execute("alice", "doctor", None).stdout
    assert ("UDP to the relay's port 7701" in report) == (kind == "no_udp"), report


def test_founder_behind_a_nat(network, standalone_relay):
    """No member has a public address, so both use a third party's relay."""
    host, name = network.public_host("relay"), "relay.example.org"
    create_certificate(host, f"DNS:{name}")
    host.spawn(standalone_relay, f"{host.ip}:8443", "cert.pem", "key.pem").read_line()
    homes = network.home("alice"), network.home("bob")
    for home in homes:
        home.set_etc_file("hosts", f"{host.ip} {name}\n")

    options = "--relay", f"iroh://{name}:8443"
    members = [alice := create("alice", homes[0], *options)]
    bob = join(members, "bob", homes[1], *options)
    decide(members)
    exchange(members)
    until(lambda: alice.is_direct(bob) and bob.is_direct(alice))
    for bot in members:
        bot.stop()
    exchange([Bot(bot.name, bot.host, "run").serve() for bot in members])


def test_relay_is_reached_despite_a_dead_name_server(network):
    host, home = network.public_host("server"), network.home("alice")
    for each in host, home:
        each.set_etc_file("hosts", f"{host.ip} relay.example.org\n")
    home.add_dead_name_server()

    options = "--advertise", "relay.example.org:7700", "--serve-relay", "0.0.0.0:7701"
    members = [create("server", host, *options)]
    alice = join(members, "alice", home, "--transports", "iroh")
    exchange(members)
    report = execute(alice.name, "doctor", None).stdout
    assert "relay.example.org" in report and "UDP to the relay" not in report, report


def test_stop_while_dialling_logs_no_error(network, testbed):
    """iroh cannot close its endpoint in time then. A plugin would show that to the bot's owner."""
    members = server, *_ = server_and_two_homes(network, "home")
    exchange(members)
    for bot in members:
        bot.stop()

    command = *server.host.prefix, *bots.command_line("server", "run", "--rpc")
    process = testbed.spawn(*command, stdin=subprocess.PIPE, stderr=subprocess.PIPE)
    until(lambda: execute("server", "status", None).returncode == 0)
    # It needs a moment to connect to its relay, and to dial the others through that.
    time.sleep(3)
    process.stdin.close()

    assert "ERROR" not in process.stderr.read()
    assert process.wait() == 0


def test_direct_link_outlives_the_relay(network):
    server, alice, bob = server_and_two_homes(network, "home")
    exchange([alice, bob])
    until(lambda: alice.is_direct(bob) and bob.is_direct(alice))
    challenge = alice.link(bob)["challenge"]
    server.kill()
    # Longer than the idle timeouts of QUIC and of the link.
    end = time.time() + 70
    while time.time() < end:
        exchange([alice, bob])
        time.sleep(5)
    assert alice.link(bob)["challenge"] == challenge, "the link was replaced"


def test_relayed_link_moves_to_another_relay(network):
    members = server, alice, bob = server_and_two_homes(network, "symmetric")
    members, host = [alice, bob, server], network.public_host("spare")
    spare = join(members, "spare", host, *relay_options(host))
    exchange(members)
    for relay in server, spare:
        relay.kill()
        seconds = seconds_until(lambda: hears_from(alice, bob))
        print(f"linked {seconds:.0f} s after {relay.name} was killed")
        exchange([alice, bob])
        restarted = Bot(relay.name, relay.host, "run").serve()
        exchange([restarted, alice, bob])


def hears_from(bot, peer):
    """Returns whether a call succeeds over the link between the two, and not through others."""
    before = bot.link(peer)
    after = before and bot.calls(peer) and bot.link(peer)
    return after and after["received_bytes"] != before["received_bytes"]


@pytest.mark.parametrize("options", [[], ["--no-listen"]], ids=["tcp", "only_iroh"])
def test_only_public_member_rejoins_through_a_home(network, options):
    """It runs the only relay, and has lost everything but its key."""
    host = network.public_host("server")
    members = [server := create("server", host, *relay_options(host), *options)]
    alice = join(members, "alice", network.home("alice", "symmetric"), *options)
    until(lambda: any(address.startswith("iroh://") for address in alice.addresses()))
    bob = join(members, "bob", network.home("bob", "symmetric"), *options)

    server.kill()
    shutil.rmtree("server/state")
    until(lambda: not any(address.startswith("iroh://") for address in alice.addresses()))
    invitation = alice.json("invite --role rejoin")["invitation"]
    server = Bot("server", host, "join", invitation, *relay_options(host), *options).serve()
    exchange([server, alice, bob])
    decide([server, alice, bob])


def test_address_of_a_home_changes(network):
    members = server, alice, bob = server_and_two_homes(network, "home")
    exchange(members)
    until(lambda: alice.is_direct(bob))
    network.renumber(alice.host.router)
    seconds = seconds_until(lambda: hears_from(bob, alice) and hears_from(server, alice))
    print(f"linked after {seconds:.0f} s (goal: 30 s)")
    exchange(members)
    until(lambda: alice.is_direct(bob))


def test_address_of_a_server_changes(network):
    members = [create("one", network.public_host("one"), "--transports", "tcp")]
    join(members, "two", network.public_host("two"), "--transports", "tcp")
    for moving, other in members, reversed(members):
        exchange(members)
        network.renumber(moving.host)
        seconds = seconds_until(lambda a=other, b=moving: a.calls(b))
        print(f"{moving.name} is reachable after {seconds:.0f} s (goal: 30 s)")
        assert moving.addresses() == [f"tcp://{moving.host.ip}:7700"], moving.addresses()


def test_network_appears_after_the_start(network):
    host = network.public_host("early", is_online=False)
    members = [create("early", host)]
    assert not members[0].addresses()
    network.renumber(host)
    until(lambda: f"tcp://{host.ip}:7700" in members[0].addresses())
    join(members, "guest", network.home("guest"))
    exchange(members)


def create_certificate(host, name):
    """Writes cert.pem and key.pem for the alternative `name`. Bots that start later trust it."""
    require("openssl")
    host.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem "
        f"-out cert.pem -subj /CN=test -addext subjectAltName={name} "
        "-addext basicConstraints=critical,CA:FALSE 2>&1"
    )
    os.environ["SSL_CERT_FILE"] = os.path.abspath("cert.pem")


def behind_nginx(host):
    """Starts nginx as in the manual, and returns the options of the bot behind it."""
    require("nginx")
    create_certificate(host, f"IP:{host.ip}")
    manual = (ROOT / "src/manual/deployment.md").read_text()
    location = re.search("```nginx(.*?)```", manual, re.DOTALL)[1]
    Path("nginx.conf").write_text(NGINX_CONFIG.format(location=location))
    host.spawn("nginx", "-p", Path.cwd(), "-c", "nginx.conf", "-e", "stderr")
    return "--listen", "ws://127.0.0.1:7702", "--advertise", f"wss://{host.ip}/bot"


def test_join_through_nginx(network):
    host = network.public_host("web")
    members = [create("web", host, *behind_nginx(host))]
    guest = join(members, "guest", network.home("guest", "no_udp"))
    decide(members)
    exchange(members)
    assert guest.host.destinations() == {(host.ip, 443)}, guest.host.destinations()


def test_mixed_transports(network):
    hosts = [network.public_host(name) for name in ("hub", "spare", "tcp", "web")]
    hub_host, spare_host, tcp_host, web_host = hosts
    web_options = "--transports", "ws", *behind_nginx(web_host)
    # Only the hub listens for WebSocket. Without it, `web` has to be dialled through nginx.
    listeners = "--listen", "0.0.0.0:7700", "--listen", "ws://0.0.0.0:7702"
    members = [hub := create("hub", hub_host, *listeners, *relay_options(hub_host))]

    def admit(*arguments):
        members.sort(key=lambda bot: bot is hub)
        return join(members, *arguments)

    admit("spare", spare_host, *relay_options(spare_host))
    tcp = admit("tcp", tcp_host, "--transports", "tcp")
    quic = admit("quic", network.home("quic"), "--transports", "iroh")
    web = admit("web", web_host, *web_options)
    decide(members)
    exchange(members)
    hub.kill()
    exchange([tcp, quic, web])
    for bot, transport in (tcp, "tcp"), (quic, "iroh"), (web, "ws"):
        links = [link for link in bot.json("peers") if link["state"] == "open"]
        assert {link["transport"] for link in links} == {transport}, links


def test_proxied_bot_contacts_only_its_proxy(network):
    require("microsocks")
    host, proxy = network.public_host("server"), network.public_host("proxy")
    proxy.spawn("microsocks", "-i", proxy.ip, "-p", "1080")
    members = [create("server", host, *relay_options(host))]
    join(members, "other", network.public_host("other"))
    hidden = join(members, "hidden", network.home("hidden"), "--proxy", f"socks5://{proxy.ip}:1080")
    exchange(members)
    execute("hidden", "doctor", None)
    assert hidden.host.destinations() == {(proxy.ip, 1080)}, hidden.host.destinations()


def test_onion_name_is_not_sent_to_dns(network):
    members = [create("open", network.public_host("open"))]
    host = network.public_host("onion")
    onion = join(members, "onion", host, "--advertise", f"{'a' * 56}.onion:7700")
    onion.kill()
    assert execute("open", f"connect onion {'b' * 56}.ONION.:7700", None).returncode
    execute("open", "doctor", None)
    time.sleep(10)


def test_recorder_detects_stray_packets(network):
    host = network.home("host")
    send = "import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(b'', ('{}', {}))"
    for destination in ("203.0.113.9", 443), ("127.0.0.53", 53), (host.router.ip, 443):
        host.run(f'{sys.executable} -c "{send.format(*destination)}"')
    assert len(network.strays()) == 2, network.strays()
    host.run("nft flush set ip recorder destinations")
