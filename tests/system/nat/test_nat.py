"""Runs one scenario, whose name is the argument, with real bots in network namespaces.

Times are reported next to their goals. A scenario fails only if an event does not occur at all,
because a busy computer can delay any process.
"""

import os
import re
import sys
import time
from pathlib import Path

from network import Network

sys.path.append(str(Path(__file__).resolve().parent.parent / "e2e"))
import bots
from bots import execute, until

ROOT = Path(__file__).resolve().parents[4]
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

network = Network()


class Bot(bots.Bot):
    """A bot on `host`, which responds to the command `name` with its name."""

    def __init__(self, name, host, *arguments):
        self.host = host
        super().__init__(name, *arguments, address=None, prefix=host.prefix)

    def serve(self):
        self.run(f"ready --timeout {bots.WAIT_TIMEOUT}s")
        bots.spawn("-d", self.name, "reply", "name", self.name)
        return self

    def link(self, peer):
        """Returns the open link with `peer`, or None."""
        is_wanted = {"bot": {"id": peer.id}, "state": "open"}
        return next((link for link in self.json("peers") if bots.matches(link, is_wanted)), None)

    def is_direct(self, peer):
        return bots.matches(self.link(peer), {"transport": "iroh", "is_relayed": False})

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
    bot = Bot(name, host, "join", inviter.json("invite")["invitation"], *options)
    if len(members) > 1:
        proposed = inviter.expect("proposed", proposal={"change": {"bot": {"id": bot.id}}})
        bots.vote(members[:-1], proposed["proposal"]["number"])
    members.append(bot.serve())
    for member in members:
        member.expect_status(bot, "validator")
    return bot


def relay_options(host):
    return "--serve-relay", f"{host.ip}:7701"


def server_and_two_homes(kind):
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


def two_homes():
    hole_punching("home")


def carrier_grade_nat():
    hole_punching("cgnat")


def symmetric_nat():
    relaying("symmetric")


def blocked_udp():
    relaying("no_udp")


def hole_punching(kind):
    members = server, alice, bob = server_and_two_homes(kind)
    decide(members)
    exchange(members)
    # A new process has learnt nothing about paths yet.
    bob.stop()
    bob = Bot("bob", bob.host, "run")
    until(lambda: bob.link(alice))
    until(lambda: bob.is_direct(alice))
    print(f"direct {bob.link(alice)['open_ms'] / 1000:.1f} s after the link opened (goal: 5 s)")
    exchange([server, alice, bob.serve()])


def relaying(kind):
    members = _, alice, bob = server_and_two_homes(kind)
    decide(members)
    exchange(members)
    link = until(lambda: alice.link(bob))
    assert link["transport"] == "iroh" and link["is_relayed"], link
    assert "relayed" in alice.run("peers")
    report = execute("alice", "doctor", None).stdout
    assert ("UDP to the relay's port 7701" in report) == (kind == "no_udp"), report


def founder_behind_a_nat():
    """No member has a public address, so both use a third party's relay."""
    host, name = network.public_host("relay"), "relay.example.org"
    create_certificate(host, f"DNS:{name}")
    program = Path(bots.PROGRAM).parent / "examples/standalone_relay"
    relay = bots.background([*host.prefix, program, f"{host.ip}:8443", "cert.pem", "key.pem"])
    assert relay.stdout.readline(), "the relay did not start"
    Path("hosts").write_text(f"{host.ip} {name}\n")
    homes = network.home("alice"), network.home("bob")
    for home in homes:
        home.set_hosts_file(os.path.abspath("hosts"))

    options = "--relay", f"iroh://{name}:8443"
    members = [alice := create("alice", homes[0], *options)]
    bob = join(members, "bob", homes[1], *options)
    decide(members)
    exchange(members)
    until(lambda: alice.is_direct(bob) and bob.is_direct(alice))
    for bot in members:
        bot.stop()
    exchange([Bot(bot.name, bot.host, "run").serve() for bot in members])


def direct_link_outlives_the_relay():
    server, alice, bob = server_and_two_homes("home")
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


def relayed_link_moves_to_another_relay():
    members = server, alice, bob = server_and_two_homes("symmetric")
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


def address_of_a_home_changes():
    members = server, alice, bob = server_and_two_homes("home")
    exchange(members)
    until(lambda: alice.is_direct(bob))
    network.renumber(alice.host.router)
    seconds = seconds_until(lambda: hears_from(bob, alice) and hears_from(server, alice))
    print(f"linked after {seconds:.0f} s (goal: 30 s)")
    exchange(members)
    until(lambda: alice.is_direct(bob))


def address_of_a_server_changes():
    members = [create("one", network.public_host("one"), "--transports", "tcp")]
    join(members, "two", network.public_host("two"), "--transports", "tcp")
    for moving, other in members, reversed(members):
        exchange(members)
        network.renumber(moving.host)
        seconds = seconds_until(lambda a=other, b=moving: a.calls(b))
        print(f"{moving.name} is reachable after {seconds:.0f} s (goal: 30 s)")
        assert moving.addresses() == [f"tcp://{moving.host.ip}:7700"], moving.addresses()


def network_appears_after_the_start():
    host = network.public_host("early", is_online=False)
    members = [create("early", host)]
    assert not members[0].addresses()
    network.renumber(host)
    until(lambda: f"tcp://{host.ip}:7700" in members[0].addresses())
    join(members, "guest", network.home("guest"))
    exchange(members)


def create_certificate(host, name):
    """Writes cert.pem and key.pem for the alternative `name`. Bots that start later trust it."""
    host.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem "
        f"-out cert.pem -subj /CN=test -addext subjectAltName={name} "
        "-addext basicConstraints=critical,CA:FALSE 2>&1"
    )
    os.environ["SSL_CERT_FILE"] = os.path.abspath("cert.pem")


def behind_nginx(host):
    """Starts nginx as in the manual, and returns the options of the bot behind it."""
    create_certificate(host, f"IP:{host.ip}")
    manual = (ROOT / "src/manual/deployment.md").read_text()
    location = re.search("```nginx(.*?)```", manual, re.DOTALL)[1]
    Path("nginx.conf").write_text(NGINX_CONFIG.format(location=location))
    bots.background([*host.prefix, "nginx", "-p", Path.cwd(), "-c", "nginx.conf", "-e", "stderr"])
    return "--listen", "ws://127.0.0.1:7702", "--advertise", f"wss://{host.ip}/bot"


def join_through_nginx():
    host = network.public_host("web")
    members = [create("web", host, *behind_nginx(host))]
    guest = join(members, "guest", network.home("guest", "no_udp"))
    decide(members)
    exchange(members)
    assert guest.host.destinations() == {(host.ip, 443)}, guest.host.destinations()


def mixed_transports():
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


def proxied_bot_contacts_only_its_proxy():
    host, proxy = network.public_host("server"), network.public_host("proxy")
    bots.background([*proxy.prefix, "microsocks", "-i", proxy.ip, "-p", "1080"])
    members = [create("server", host, *relay_options(host))]
    join(members, "other", network.public_host("other"))
    hidden = join(members, "hidden", network.home("hidden"), "--proxy", f"socks5://{proxy.ip}:1080")
    exchange(members)
    execute("hidden", "doctor", None)
    assert hidden.host.destinations() == {(proxy.ip, 1080)}, hidden.host.destinations()


def onion_name_is_not_sent_to_dns():
    members = [create("open", network.public_host("open"))]
    host = network.public_host("onion")
    onion = join(members, "onion", host, "--advertise", f"{'a' * 56}.onion:7700")
    onion.kill()
    assert execute("open", f"connect onion {'b' * 56}.ONION.:7700", None).returncode
    execute("open", "doctor", None)
    time.sleep(10)


def recorder_detects_stray_packets():
    host = network.home("host")
    send = "import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(b'', ('{}', {}))"
    for destination in ("203.0.113.9", 443), ("127.0.0.53", 53), (host.router.ip, 443):
        host.run(f'{sys.executable} -c "{send.format(*destination)}"')
    assert len(network.strays()) == 2, network.strays()
    host.run("nft flush set ip recorder destinations")


globals()[sys.argv[1]]()
assert not network.strays(), network.strays()
