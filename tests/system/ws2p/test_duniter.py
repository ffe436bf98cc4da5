"""Tests `interbot-ws2p` against the WS2P module of Duniter 1.8.6, and its Python client duniterpy.

`.ci/install system` installs both. NODE_PATH must lead to the module `duniter`.
"""

import ctypes.util
import importlib.util
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from testbed import ROOT, TIMEOUT, require, until

pytestmark = pytest.mark.duniter

HERE = Path(__file__).resolve().parent
VECTORS = ROOT / "crates/interbot-ws2p/tests/vectors"
KEYS = {key["name"]: key for key in json.loads((VECTORS / "signatures.json").read_text())["keys"]}
CURRENCY = "duniter_unit_test_currency"


@pytest.fixture
def program(build, monkeypatch):
    monkeypatch.setenv("INTERBOT_WS2P_PROGRAM", build("interbot-ws2p", "-p interbot-ws2p"))


@pytest.fixture
def duniter():
    require("node")
    probe = ["node", "--eval", "require.resolve('duniter/package.json')"]
    if subprocess.run(probe, capture_output=True).returncode:
        pytest.skip("not installed: the Node.js module duniter")


@pytest.fixture
def duniterpy():
    if not importlib.util.find_spec("duniterpy"):
        pytest.skip("not installed: the Python package duniterpy")
    if not ctypes.util.find_library("sodium"):
        pytest.skip("not installed: libsodium")


class Peer:
    """A node whose `process` prints its events as JSON lines."""

    def events(self, event, **fields):
        return self.process.find({"event": event, **fields})

    def wait(self, event, times=1, **fields):
        return self.process.expect({"event": event, **fields}, times=times)


class Interbot(Peer):
    """A running `interbot-ws2p`."""

    def __init__(self, testbed, name, *arguments):
        key = KEYS[name]
        path = testbed.root / name
        path.write_text(f"Type: PubSec\nVersion: 1\npub: {key['public']}\nsec: {key['secret']}\n")
        command = [
            os.environ["INTERBOT_WS2P_PROGRAM"],
            "--key",
            path,
            "--currency",
            CURRENCY,
            "--listen",
            "127.0.0.1:0",
            "--json",
            *arguments,
        ]
        self.process = testbed.spawn(*command)
        self.key = key["public"]
        self.port = int(self.wait("listening", pubkey=self.key)["address"].split(":")[1])
        self.url = f"ws://127.0.0.1:{self.port}"


class Duniter(Peer):
    """A running Duniter node, which is controlled by commands on its standard input."""

    def __init__(self, testbed, name):
        self.key, self.port, self.last_id = KEYS[name]["public"], testbed.port(name), 0
        self.url = f"ws://127.0.0.1:{self.port}"
        settings = {
            "seed": KEYS[name]["seed"],
            "currency": CURRENCY,
            "uuid": f"{self.port:08x}",
            "port": self.port,
            "members": [key["public"] for key in KEYS.values()],
            "dials": [KEYS["toc"]["public"]],
        }
        command = ["node", "--no-warnings", HERE / "duniter.js", json.dumps(settings)]
        environment = {**os.environ, "HOME": str(testbed.root)}
        self.process = testbed.spawn(*command, stdin=subprocess.PIPE, env=environment)
        self.wait("listening")

    def do(self, command, **fields):
        self.last_id += 1
        self.process.stdin.write(json.dumps({"do": command, "id": self.last_id, **fields}) + "\n")
        self.process.stdin.flush()
        return self.wait("done", id=self.last_id)

    def sign(self, *lines):
        return self.do("sign", text="".join(f"{line}\n" for line in lines))["signature"]

    def wait_for_head(self, key, stamp):
        wanted = f":{key}:{stamp}"
        until(lambda: any(wanted in head["message"] for head in self.do("heads")["heads"]))


def documents(node):
    """Yields an identity, certification, membership and transaction signed by `node`."""
    key, other = node.key, KEYS["toc"]["public"]
    stamp = node.do("newest")["blockstamp"]

    def head(kind):
        return ["Version: 10", f"Type: {kind}", f"Currency: {CURRENCY}"]

    sig = node.sign(*head("Identity"), f"Issuer: {key}", "UniqueID: cat", f"Timestamp: {stamp}")
    yield "IDENTITY", {"currency": CURRENCY, "pubkey": key, "uid": "cat", "buid": stamp, "sig": sig}
    idty = [
        f"IdtyIssuer: {other}",
        "IdtyUniqueID: toc",
        f"IdtyTimestamp: {stamp}",
        f"IdtySignature: {sig}",
    ]
    signed = node.sign(*head("Certification"), f"Issuer: {key}", *idty, f"CertTimestamp: {stamp}")
    yield (
        "CERTIFICATION",
        {
            "currency": CURRENCY,
            "pubkey": key,
            "buid": stamp,
            "sig": signed,
            "idty_issuer": other,
            "idty_uid": "toc",
            "idty_buid": stamp,
            "idty_sig": sig,
        },
    )
    lines = [
        f"Issuer: {key}",
        f"Block: {stamp}",
        "Membership: IN",
        "UserID: cat",
        f"CertTS: {stamp}",
    ]
    yield (
        "MEMBERSHIP",
        {
            "currency": CURRENCY,
            "issuer": key,
            "type": "IN",
            "blockstamp": stamp,
            "userid": "cat",
            "certts": stamp,
            "signature": node.sign(*head("Membership"), *lines),
        },
    )
    lists = {
        "issuers": [key],
        "inputs": [f"100:0:D:{key}:1"],
        "unlocks": ["0:SIG(0)"],
        "outputs": [f"100:0:SIG({other})"],
    }
    lines = [line for name, items in lists.items() for line in (f"{name.capitalize()}:", *items)]
    signed = node.sign(
        *head("Transaction"), f"Blockstamp: {stamp}", "Locktime: 0", *lines, "Comment: thanks"
    )
    yield (
        "TRANSACTION",
        {
            "version": 10,
            "currency": CURRENCY,
            "locktime": 0,
            "blockstamp": stamp,
            **lists,
            "signatures": [signed],
            "comment": "thanks",
        },
    )


def test_duniter_nodes_sync_and_gossip_through_interbot(duniter, program, testbed):
    # interbot dials Duniter and downloads its 120 blocks.
    left, right = Duniter(testbed, "cat"), Duniter(testbed, "tac")
    newest = left.do("generate", count=120)["blockstamp"]
    members = ["--member", left.key, "--member", right.key]
    interbot = Interbot(testbed, "toc", "--dial", left.url, *members)
    interbot.wait("connected", pubkey=left.key, role="client")
    interbot.wait("document", type="BLOCK", issuer=left.key, blockstamp=newest)

    # interbot serves all of Duniter's requests, also on a sync link.
    right.do("dial", port=interbot.port, pubkey=interbot.key)
    interbot.wait("connected", pubkey=right.key, role="server")
    assert right.do("fetch", pubkey=interbot.key)["blockstamp"] == newest

    def request(method, *params):
        return right.do("request", pubkey=interbot.key, method=method, params=params)["response"]

    assert request("getCurrent")["number"] == 119 and request("getBlock", 7)["number"] == 7
    assert [block["number"] for block in request("getBlocks", 50, 100)] == list(range(100, 120))
    assert request("getPeer")["pubkey"] == interbot.key and interbot.key in [
        peer["pubkey"] for peer in request("getPeers")
    ]
    assert request("getMilestonesPage") == {
        "totalPages": 0,
        "chunkSize": 250,
        "milestonesPerPage": 50,
    }
    assert request("getRequirementsPending", 1) == {"identities": []}
    for name in ["CURRENT", "BLOCK_BY_NUMBER", "BLOCKS_CHUNK", "PEER_DOCUMENT", "KNOWN_PEERS"]:
        interbot.wait("request", pubkey=right.key, name=name)
    synced = right.do("sync", port=interbot.port)
    assert (synced["currency"], synced["count"]) == (CURRENCY, 120)

    # Blocks and HEADs are relayed in both directions and to a second interbot node.
    third = Interbot(testbed, "dunitrust", "--dial", interbot.url, *members)
    third.wait("document", type="BLOCK", blockstamp=newest)
    for author, reader in [(left, right), (right, left)]:
        stamp = author.do("block")["blockstamp"]
        reader.wait("document", type="BLOCK", blockstamp=stamp)
        interbot.wait("head", pubkey=author.key, blockstamp=stamp, step=1)
        third.wait("head", pubkey=author.key, blockstamp=stamp, step=2)
        third.wait("head", pubkey=interbot.key, blockstamp=stamp, step=1)
        reader.wait_for_head(author.key, stamp)
        reader.wait_for_head(interbot.key, stamp)

    # Documents of every kind are relayed, and forged ones are dropped.
    for kind, document in documents(left):
        field = "signature" if "signature" in document else "sig"
        if field in document:
            forged = {**document, field: left.sign("something else")}
            right.do("push", document=forged)
        left.do("push", document=document)
        right.wait("document", type=kind, issuer=left.key)
        third.wait("document", type=kind, issuer=left.key)
    left.do("peer")
    right.wait("document", type="PEER", issuer=left.key)
    assert not left.events("forged") and not right.events("forged")
    found = request("getRequirementsPending", 0)["identities"]
    assert [(item["uid"], len(item["pendingMemberships"])) for item in found] == [("cat", 1)], found

    # A restarted peer is redialled.
    left.process.end()
    interbot.wait("closed", pubkey=left.key)
    left = Duniter(testbed, "cat")
    interbot.wait("connected", times=2, pubkey=left.key, role="client")
    assert not right.events("closed") and not right.events("error")


def test_duniterpy_accepts_the_handshake_and_the_responses(duniterpy, program, testbed):
    # The client serves a block that `cat` has issued.
    interbot = Interbot(testbed, "toc", "--member", KEYS["cat"]["public"])
    client = [sys.executable, HERE / "duniterpy_client.py"]
    arguments = [interbot.url, CURRENCY, VECTORS / "transcript.json"]
    subprocess.run([*client, *arguments], timeout=4 * TIMEOUT, check=True)
