"""What the dashboard's server asks of the bot."""

import json
import socket
import time
from pathlib import Path
from urllib.request import Request, urlopen

from bots import Bot, command_line

from .relay import Relay

ALL_DECISIONS = b'"include_closed":true'


def test_ledger_is_read_only_for_a_browser(program, testbed):
    ann = Bot(testbed, "teabot", "create")
    [control] = [path for path in Path(ann.name).iterdir() if path.is_socket()]

    def connect():
        bot = socket.socket(socket.AF_UNIX)
        bot.connect(str(control))
        return bot

    Path("relayed").mkdir(0o700)
    listener = socket.create_server(f"relayed/{control.name}", family=socket.AF_UNIX)
    relay = Relay(testbed, listener, connect)
    web = testbed.spawn(*command_line("relayed", "--json", "web", "--listen", "127.0.0.1:0"))
    url, token = json.loads(web.read_line())["url"].split("#")
    assert relay.requests.count(ALL_DECISIONS) == 1

    # The pause gives a server that polls the bot the opportunity to do so.
    ann.run("rename coffeebot")
    time.sleep(3)
    assert relay.requests.count(ALL_DECISIONS) == 1

    request = Request(url + "snapshot", headers={"authorization": f"Bearer {token}"})
    with urlopen(request) as response:
        assert json.load(response)["title"].startswith("coffeebot")
    assert relay.requests.count(ALL_DECISIONS) == 2
