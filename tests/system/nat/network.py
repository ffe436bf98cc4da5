"""Builds a small internet from Linux network namespaces, with NAT routers made with nftables.

    public host 198.51.100.x --+
                               +-- bridge (the internet; no route to the real network)
    home host 192.168.x.2 -- router 198.51.100.x

Every host that runs a bot records the destinations of its packets, so a test can check that no
third party was contacted. Needs root, iproute2 and nftables.
"""

import ipaddress
import itertools
import json
import os
import subprocess
from pathlib import Path

INTERNET = ipaddress.ip_network("198.51.100.0/24")
GATEWAY = INTERNET[1]
DNS_PORT = 53

# Routers drop unsolicited packets, as real ones do. Otherwise such a packet would leave a
# connection tracking entry that changes the source port of the router's own traffic.
ROUTER_RULES = """
table ip router {{
    chain postrouting {{
        type nat hook postrouting priority srcnat
        oifname wan masquerade {masquerade}
    }}
    chain input {{
        type filter hook input priority filter
        iifname wan ct state new drop
    }}
    chain forward {{
        type filter hook forward priority filter
        iifname wan ct state new drop
        {forward}
    }}
}}
"""

# Loopback is ignored, except for DNS, because the system's resolver may be listening there.
RECORDER_RULES = f"""
table ip recorder {{
    set destinations {{ type ipv4_addr . inet_service; flags dynamic; }}
    chain output {{
        type filter hook output priority filter
        oifname lo th dport != {DNS_PORT} return
        meta l4proto {{ tcp, udp }} add @destinations {{ ip daddr . th dport }}
    }}
}}
"""

# The queries are not recorded, and get no response.
DEAD_NAME_SERVER_RULES = """
insert rule ip recorder output ip daddr 127.0.0.53 return
add chain ip recorder input { type filter hook input priority filter; }
add rule ip recorder input ip daddr 127.0.0.53 drop
"""


class Namespace:
    """A network namespace, which is deleted when the test ends."""

    def __init__(self, testbed, name):
        self.testbed = testbed
        self.name = f"interbot-{os.getpid()}-{name}"
        self.ip = None
        subprocess.run(["ip", "netns", "add", self.name], check=True)
        testbed.callback(subprocess.run, ["ip", "netns", "delete", self.name])
        # The words that run a command in this namespace.
        self.prefix = ["ip", "netns", "exec", self.name]
        self.run("sysctl -qew net.ipv6.conf.default.disable_ipv6=1; ip link set lo up")

    def run(self, script, stdin=None):
        command = [*self.prefix, "sh", "-ec", script]
        return subprocess.check_output(command, input=stdin, text=True)

    def spawn(self, *command):
        return self.testbed.spawn(*self.prefix, *command)

    def set_address(self, ip, gateway):
        """Replaces the address of the uplink. On a router, this also ends all NAT mappings."""
        self.ip = str(ip)
        self.run(f"ip address flush dev wan; ip address add {ip}/24 dev wan; ip link set wan up")
        self.run(f"ip route replace default via {gateway}")

    def set_etc_file(self, name, text):
        """Makes later commands on this host see `text` in the file /etc/`name`."""
        path = Path(f"{self.name}-{name}").absolute()
        path.write_text(text)
        # `ip netns exec` gives each command a mount namespace of its own.
        self.prefix += ["sh", "-c", f'mount --bind "$0" /etc/{name} && exec "$@"', str(path)]

    def add_dead_name_server(self):
        """Makes every lookup wait for a silent name server, for 10 s with glibc's defaults."""
        self.set_etc_file("resolv.conf", "nameserver 127.0.0.53\n")
        self.set_etc_file("nsswitch.conf", "hosts: dns files\n")
        self.run("nft -f -", DEAD_NAME_SERVER_RULES)

    def destinations(self):
        """Returns the IP address and port of every TCP and UDP packet that this host has sent."""
        listing = json.loads(self.run("nft --json list set ip recorder destinations"))
        elements = listing["nftables"][-1]["set"].get("elem", [])
        return {tuple(element["concat"]) for element in elements}


class Network:
    """The internet, and the hosts that are connected to it."""

    def __init__(self, testbed):
        self._testbed = testbed
        self._core = Namespace(testbed, "internet")
        self._core.run(f"ip link add br0 type bridge; ip address add {GATEWAY}/24 dev br0")
        self._core.run("ip link set br0 up")
        self._numbers = itertools.count(10)
        self._subnets = [INTERNET]
        self._hosts = []

    def public_host(self, name, is_online=True):
        """Returns a host with a public address. If it is offline, `renumber` connects it."""
        host = self._host(name)
        self._plug_in(host)
        if is_online:
            self.renumber(host)
        return host

    def home(self, name, kind="home"):
        """Returns a host behind a router of this kind. `host.router` has the public address.

        home       keeps source ports where it can
        cgnat      two such routers in a row (carrier-grade NAT)
        symmetric  uses a random source port for each destination
        no_udp     forwards no UDP
        """
        masquerade, forward = {
            "home": ("", ""),
            "cgnat": ("", ""),
            "symmetric": ("fully-random", ""),
            "no_udp": ("", "meta l4proto udp drop"),
        }[kind]
        rules = ROUTER_RULES.format(masquerade=masquerade, forward=forward)
        host = self._host(name)
        host.router = router = Namespace(self._testbed, f"{name}-router")
        self._plug_in(router)
        self.renumber(router)
        if kind == "cgnat":
            router = Namespace(self._testbed, f"{name}-inner")
            self._route(host.router, router, "100.64", rules)
        self._route(router, host, "192.168", rules)
        return host

    def renumber(self, namespace):
        """Gives a public host or a router a new public address."""
        namespace.set_address(INTERNET[next(self._numbers)], GATEWAY)

    def strays(self):
        """Returns the DNS queries, and the packets to addresses outside this network."""
        return [
            f"{host.name} -> {ip}:{port}"
            for host in self._hosts
            for ip, port in host.destinations()
            if port == DNS_PORT or not any(ipaddress.ip_address(ip) in s for s in self._subnets)
        ]

    def _host(self, name):
        self._hosts.append(Namespace(self._testbed, name))
        self._hosts[-1].run("nft -f -", RECORDER_RULES)
        return self._hosts[-1]

    def _plug_in(self, namespace):
        port = f"port{next(self._numbers)}"
        self._core.run(f"ip link add {port} type veth peer name wan netns {namespace.name}")
        self._core.run(f"ip link set {port} master br0 up")

    def _route(self, router, host, prefix, rules):
        subnet = ipaddress.ip_network(f"{prefix}.{next(self._numbers)}.0/24")
        self._subnets.append(subnet)
        router.run(f"ip link add lan type veth peer name wan netns {host.name}")
        router.run(f"ip address add {subnet[1]}/24 dev lan; ip link set lan up")
        router.run("sysctl -qw net.ipv4.ip_forward=1; nft -f -", rules)
        host.set_address(subnet[2], subnet[1])
