"""A simulated IP network between real processes.

Each host is a network namespace with one TUN device. The switch copies packets between the
devices, so it can drop or delay any of them while the kernel's own TCP reacts. All namespaces are
anonymous and disappear with this process.
"""

import asyncio
import contextlib
import fcntl
import ipaddress
import os
import random
import socket
import struct
from collections.abc import Iterable

from . import linux
from .history import PADDING

SUBNET = ipaddress.IPv4Network("10.77.0.0/16")
DEVICE = b"tun0"
# Limits the time for which one busy host occupies the event loop.
MAX_PACKETS_PER_WAKEUP = 128
# In seconds, each way. Without a delay, a peer has reacted before a bot can stop.
DEFAULT_LATENCY = 0.02
PLAINTEXT = PADDING.encode() * 32

# From <linux/if_tun.h>, <linux/sockios.h> and <net/if.h>.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
SIOCSIFFLAGS, SIOCSIFADDR, SIOCSIFNETMASK = 0x8914, 0x8916, 0x891C
IFF_UP, IFF_RUNNING = 0x01, 0x40


class Host:
    """A network namespace that is attached to a `Switch`."""

    def __init__(self) -> None:
        with linux.new_network_namespace() as self.namespace:
            self.tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
            fcntl.ioctl(self.tun, TUNSETIFF, struct.pack("16sH22x", DEVICE, IFF_TUN | IFF_NO_PI))
            # A socket configures the namespace in which it was created.
            self._configuration = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        for device in (b"lo", DEVICE):
            flags = struct.pack("16sH22x", device, IFF_UP | IFF_RUNNING)
            fcntl.ioctl(self._configuration, SIOCSIFFLAGS, flags)
        self.address = SUBNET.network_address

    def configure(self, address: ipaddress.IPv4Address) -> None:
        self.address = address
        for request, value in ((SIOCSIFADDR, address), (SIOCSIFNETMASK, SUBNET.netmask)):
            argument = struct.pack("16sH2x4s16x", DEVICE, socket.AF_INET, value.packed)
            fcntl.ioctl(self._configuration, request, argument)

    def deliver(self, packet: bytes) -> None:
        with contextlib.suppress(OSError):
            os.write(self.tun, packet)


class Switch:
    """Forwards IPv4 packets between hosts, subject to partitions, loss and latency."""

    def __init__(self, seed: int) -> None:
        self.loss = 0.0  # The probability that a packet is dropped.
        self.latency = DEFAULT_LATENCY
        self.plaintext_packets = 0  # The number of packets with a part of a value.
        self.unplugged: set[Host] = set()  # The hosts that neither send nor receive.
        self._blocked: set[tuple[Host, Host]] = set()
        self._routes: dict[bytes, Host] = {}
        self._unused_addresses = SUBNET.hosts()
        self._rng = random.Random(seed)
        self._loop = asyncio.get_running_loop()

    def add_host(self) -> Host:
        host = Host()
        self.renumber(host)
        self._loop.add_reader(host.tun, self._forward, host)
        return host

    def renumber(self, host: Host) -> None:
        """Gives `host` an unused address. Packets for its previous address are dropped."""
        self._routes.pop(host.address.packed, None)
        host.configure(next(self._unused_addresses))
        self._routes[host.address.packed] = host

    def block(self, senders: Iterable[Host], receivers: list[Host]) -> None:
        """Drops packets in one direction."""
        self._blocked |= {(sender, receiver) for sender in senders for receiver in receivers}

    def partition(self, left: list[Host], right: list[Host]) -> None:
        self.block(left, right)
        self.block(right, left)

    def heal(self) -> None:
        self._blocked.clear()
        self.loss = 0.0
        self.latency = DEFAULT_LATENCY

    def _forward(self, sender: Host) -> None:
        for _ in range(MAX_PACKETS_PER_WAKEUP):
            try:
                packet = os.read(sender.tun, 2048)
            except BlockingIOError:
                return
            self.plaintext_packets += PLAINTEXT in packet
            is_ipv4 = packet[0] >> 4 == 4
            receiver = self._routes.get(packet[16:20]) if is_ipv4 else None
            if not receiver or (sender, receiver) in self._blocked:
                continue
            if sender in self.unplugged or receiver in self.unplugged:
                continue
            if self._rng.random() < self.loss:
                continue
            self._loop.call_later(self.latency, receiver.deliver, packet)
