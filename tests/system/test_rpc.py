"""The control socket, with JSON that Rust's own client cannot produce."""

import json
import socket

import pytest

from bots import community
from testbed import TIMEOUT

pytestmark = pytest.mark.usefixtures("program")


@pytest.mark.parametrize("id", [2**128 - 1, 1 - 2**70, "tête"])
def test_responses_and_events_have_exactly_the_id_of_the_request(testbed, id):
    [bot] = community(testbed, 1)
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(TIMEOUT)
        client.connect(f"{bot.name}/control.sock")
        lines = client.makefile("rb")
        assert json.loads(lines.readline())["method"] == "started"

        def exchange(line):
            client.sendall(f"{line}\n".encode())
            return json.loads(lines.readline())

        watch = {"jsonrpc": "2.0", "id": id, "method": "watch", "params": {"namespace": "n"}}
        assert exchange(json.dumps(watch)) == {"jsonrpc": "2.0", "id": id, "result": None}

        # A string is the same id with and without escapes.
        cancel = {"jsonrpc": "2.0", "method": "cancel", "params": {"request": id}}
        ended = exchange(json.dumps(cancel, ensure_ascii=False))
        assert ended["params"] == {"subscription": id, "event": {"type": "ended"}}

        truncated = exchange(json.dumps(watch)[:-1])
        assert (truncated["id"], truncated["error"]["code"]) == (id, -32700)
