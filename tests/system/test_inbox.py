"""The command `inbox`, with a mock of the bot."""

import json
import socket
import subprocess

import pytest

from bots import command_line
from testbed import TIMEOUT

BOT = {"id": "bot13md34k09g87qvnnnkl5fq64jcgjaea72jmvq0ytnzfpppm8kzndq69negw", "name": "bob"}


@pytest.mark.parametrize("options", [[], ["-n", "3"]])
def test_reader_that_stops_after_one_message_loses_no_other(testbed, program, options):
    server = testbed.enter_context(socket.create_server("control.sock", family=socket.AF_UNIX))
    server.settimeout(TIMEOUT)
    command = command_line(".", "inbox", "--acknowledge", *options)
    inbox = testbed.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
    testbed.callback(inbox.kill)
    connection = testbed.enter_context(server.accept()[0])
    connection.settimeout(TIMEOUT)
    lines = testbed.enter_context(connection.makefile())
    requests = (it for it in map(json.loads, lines) if it["method"] != "cancel")

    def send(**message):
        connection.sendall(json.dumps({"jsonrpc": "2.0", **message}).encode() + b"\n")

    subscription = next(requests)["id"]
    send(id=subscription, result=None)
    for name in "abc":
        event = {"type": "message", "id": name, "from": BOT, "body": "hi", "sent_at": 0}
        send(method="event", params={"subscription": subscription, "event": event})

    first = next(requests)
    assert inbox.stdout.readline()
    inbox.stdout.close()
    send(id=first["id"], result=None)
    assert list(requests) == []
    assert inbox.wait(TIMEOUT) == 0
