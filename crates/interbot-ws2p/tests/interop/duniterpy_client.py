"""Duniter's Python client against one of our nodes: its handshake, its checks of signatures, its requests with the form that it
expects of the answers. It plays a node with one block, which it was once sent by Duniter itself.
"""
import json
import sys
from unittest.mock import MagicMock

import jsonschema

# What duniterpy imports for transactions and for encrypted keys, and has to be built.
sys.modules["pyaes"] = sys.modules["pypeg2"] = MagicMock()

from duniterpy.api.client import WSConnection
from duniterpy.api.ws2p import requests
from duniterpy.documents.peer import Peer
from duniterpy.documents.ws2p.heads import HeadV1, HeadV2
from duniterpy.documents.ws2p.messages import Ack, Connect, Ok
from duniterpy.helpers.ws2p import handshake
from duniterpy.key import SigningKey
from websocket import create_connection

url, currency, transcript = sys.argv[1:]
frames = [json.loads(frame["text"]) for frame in json.load(open(transcript, encoding="utf-8"))["frames"]]
pushed = {frame["body"]["name"]: frame for frame in frames if "body" in frame}
block = pushed["BLOCK"]["body"]["block"]


def connect():
    return WSConnection(create_connection(url, timeout=20))


def check_handshake(key):
    """The helper looks at no signature, so each is checked by hand here."""
    link, mine = connect(), Connect(key.pubkey, currency=currency)
    link.send_str(mine.get_signed_json(key))
    theirs, words = None, set()
    while words != {"CONNECT", "ACK", "OK"}:
        said = link.receive_json()
        words.add(said["auth"])
        if said["auth"] == "CONNECT":
            theirs = Connect(said["pub"], said["challenge"], said["sig"], currency)
            message = theirs
            link.send_str(Ack(key.pubkey, theirs.challenge, currency=currency).get_signed_json(key))
        elif said["auth"] == "ACK":
            message = Ack(said["pub"], mine.challenge, said["sig"], currency)
            link.send_str(Ok(key.pubkey, mine.challenge, currency=currency).get_signed_json(key))
        else:
            message = Ok(theirs.pubkey, theirs.challenge, said["sig"], currency)
        assert message.check_signature(message.pubkey), said
    link.close()
    print("duniterpy finds the signatures of CONNECT, ACK and OK right")


class Node:
    """A link on which duniterpy answers what it is asked, and asks itself."""

    def __init__(self, key):
        self.link, self.heads = connect(), []
        handshake(self.link, key, currency)

    def next(self):
        """The next answer to this side."""
        while True:
            said = self.link.receive_json()
            if "reqId" in said:
                body = block if said["body"]["name"] == "CURRENT" else [block]
                self.link.send_str(json.dumps({"resId": said["reqId"], "body": body}))
            elif "resId" in said:
                return said
            elif "heads" in said["body"]:
                self.heads += said["body"]["heads"]

    def ask(self, request, schema=None):
        self.link.send_str(request)
        answer = self.next()
        assert answer["resId"] == json.loads(request)["reqId"], answer
        if schema:
            jsonschema.validate(answer, schema)
        return answer["body"]


def main():
    check_handshake(SigningKey(bytes([7] * 32)))
    node = Node(SigningKey(bytes([8] * 32)))
    # Our node fetches the block meanwhile, and says so in a HEAD.
    while not node.heads:
        node.ask(requests.get_current("current0"))
    head = node.heads[0]
    for kind, line, signature in [(HeadV1, "message", "sig"), (HeadV2, "messageV2", "sigV2")]:
        said, _ = kind.from_inline(head[line], head[signature])
        assert said.check_signature(said.pubkey) and said.block_id.number == block["number"], head
    print("duniterpy finds both signatures of our node's HEAD right")

    assert node.ask(requests.get_current("current1"), requests.BLOCK_RESPONSE_SCHEMA)["hash"] == block["hash"]
    assert node.ask(requests.get_block("block001", 3), requests.BLOCK_RESPONSE_SCHEMA)["number"] == 3
    assert len(node.ask(requests.get_blocks("blocks01", 3, 50), requests.BLOCKS_RESPONSE_SCHEMA)) == 1
    for name in ["IDENTITY", "CERTIFICATION", "MEMBERSHIP"]:
        node.link.send_str(json.dumps(pushed[name]))
    pending = requests.get_requirements_pending("pending1", 1)
    [identity] = node.ask(pending, requests.REQUIREMENTS_RESPONSE_SCHEMA)["identities"]
    assert (identity["uid"], len(identity["pendingCerts"]), len(identity["pendingMemberships"])) == ("toc", 1, 1)
    peer = node.ask(json.dumps({"reqId": "peer0001", "body": {"name": "PEER_DOCUMENT", "params": {}}}))
    endpoints = "".join(f"{line}\n" for line in peer["endpoints"])
    raw = (
        f"Version: 10\nType: Peer\nCurrency: {currency}\nPublicKey: {peer['pubkey']}\nBlock: {peer['blockstamp']}\n"
        f"Endpoints:\n{endpoints}{peer['signature']}\n"
    )
    assert Peer.from_signed_raw(raw).check_signature(peer["pubkey"])
    print("our node's answers have the form that duniterpy expects")


main()
