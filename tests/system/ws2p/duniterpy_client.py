"""Runs duniterpy, Duniter's Python client, against `interbot-ws2p`.

Checks the handshake, the signatures, and the responses against duniterpy's schemas. The client acts
as a node whose only block comes from the recorded Duniter transcript.
"""

import json
import sys
from unittest.mock import MagicMock

import jsonschema

# duniterpy imports these for transactions and encrypted keys. They are unused and need building.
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
frames = [
    json.loads(frame["text"]) for frame in json.load(open(transcript, encoding="utf-8"))["frames"]
]
pushed = {frame["body"]["name"]: frame for frame in frames if "body" in frame}
block = pushed["BLOCK"]["body"]["block"]


def connect():
    return WSConnection(create_connection(url, timeout=20))


def check_handshake(key):
    """Verifies each signature of the handshake, which duniterpy's own helper does not."""
    link, local = connect(), Connect(key.pubkey, currency=currency)
    link.send_str(local.get_signed_json(key))
    remote, received = None, set()
    while received != {"CONNECT", "ACK", "OK"}:
        frame = link.receive_json()
        received.add(frame["auth"])
        if frame["auth"] == "CONNECT":
            remote = Connect(frame["pub"], frame["challenge"], frame["sig"], currency)
            message = remote
            link.send_str(Ack(key.pubkey, remote.challenge, currency=currency).get_signed_json(key))
        elif frame["auth"] == "ACK":
            message = Ack(frame["pub"], local.challenge, frame["sig"], currency)
            link.send_str(Ok(key.pubkey, local.challenge, currency=currency).get_signed_json(key))
        else:
            message = Ok(remote.pubkey, remote.challenge, frame["sig"], currency)
        assert message.check_signature(message.pubkey), frame
    link.close()
    print("ok: duniterpy verifies the signatures of CONNECT, ACK and OK")


class Node:
    """A link on which duniterpy sends requests and serves those of the peer."""

    def __init__(self, key):
        self.link, self.heads = connect(), []
        handshake(self.link, key, currency)

    def next_response(self):
        """Returns the next response, and handles requests and HEADs that arrive before it."""
        while True:
            frame = self.link.receive_json()
            if "reqId" in frame:
                body = block if frame["body"]["name"] == "CURRENT" else [block]
                self.link.send_str(json.dumps({"resId": frame["reqId"], "body": body}))
            elif "resId" in frame:
                return frame
            elif "heads" in frame["body"]:
                self.heads += frame["body"]["heads"]

    def request(self, request, schema=None):
        self.link.send_str(request)
        response = self.next_response()
        assert response["resId"] == json.loads(request)["reqId"], response
        if schema:
            jsonschema.validate(response, schema)
        return response["body"]


def main():
    check_handshake(SigningKey(bytes([7] * 32)))
    node = Node(SigningKey(bytes([8] * 32)))
    # Meanwhile the peer downloads the block and announces it in a HEAD.
    while not node.heads:
        node.request(requests.get_current("current0"))
    head = node.heads[0]
    for kind, line, signature in [(HeadV1, "message", "sig"), (HeadV2, "messageV2", "sigV2")]:
        parsed, _ = kind.from_inline(head[line], head[signature])
        assert (
            parsed.check_signature(parsed.pubkey) and parsed.block_id.number == block["number"]
        ), head
    print("ok: duniterpy verifies both signatures of the HEAD")

    assert (
        node.request(requests.get_current("current1"), requests.BLOCK_RESPONSE_SCHEMA)["hash"]
        == block["hash"]
    )
    assert (
        node.request(requests.get_block("block001", 3), requests.BLOCK_RESPONSE_SCHEMA)["number"]
        == 3
    )
    assert (
        len(node.request(requests.get_blocks("blocks01", 3, 50), requests.BLOCKS_RESPONSE_SCHEMA))
        == 1
    )
    for name in ["IDENTITY", "CERTIFICATION", "MEMBERSHIP"]:
        node.link.send_str(json.dumps(pushed[name]))
    pending = requests.get_requirements_pending("pending1", 1)
    [identity] = node.request(pending, requests.REQUIREMENTS_RESPONSE_SCHEMA)["identities"]
    assert (
        identity["uid"],
        len(identity["pendingCerts"]),
        len(identity["pendingMemberships"]),
    ) == ("toc", 1, 1)
    peer = node.request(
        json.dumps({"reqId": "peer0001", "body": {"name": "PEER_DOCUMENT", "params": {}}})
    )
    endpoints = "".join(f"{line}\n" for line in peer["endpoints"])
    raw = (
        f"Version: 10\nType: Peer\nCurrency: {currency}\nPublicKey: {peer['pubkey']}\n"
        f"Block: {peer['blockstamp']}\n"
        f"Endpoints:\n{endpoints}{peer['signature']}\n"
    )
    assert Peer.from_signed_raw(raw).check_signature(peer["pubkey"])
    print("ok: the responses match duniterpy's schemas")


main()
