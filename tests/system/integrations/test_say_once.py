"""A feed and reminders on a real IRC server."""

import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from testbed import ROOT, until

from .deployment import QUIET_PERIOD
from .irc import CHANNEL

pytestmark = pytest.mark.integrations

# The seconds after a start in which a bot waits for a member that is off.
FIRST_MINUTE = 60


def test_each_line_arrives_once_with_one_member_off_and_one_bot_muted(testbed, server):
    ann, feed = server.ann, testbed.root / "feed"
    feed.write_text("")
    for bot in testbed.community("tea", "mute", "off"):
        bot.close()
    ann.run(f"MODE {CHANNEL} +m")
    for name in "tea", "mute":
        arguments = name, str(server.port), testbed.data_dir(name), testbed.address(name), feed
        testbed.start(name, sys.executable, Path(__file__).with_name("feed_bot.py"), *arguments)
    for name in "tea", "mute":
        ann.expect(nick=name, command="JOIN")
    time.sleep(FIRST_MINUTE)

    due = {}

    def publish(title):
        due[title] = time.monotonic()
        feed.write_text(f"{feed.read_text()}{title}\n")

    # While neither bot may speak, the item is refused and must not count as said.
    publish("item 0")
    until(lambda: "refused" in testbed.log("mute") and "refused" in testbed.log("tea"))
    ann.run(f"MODE {CHANNEL} +v tea")
    ann.expect(contains="item 0")
    del due["item 0"]

    # This outlasts the muted bot's pause after a refusal, so it bids again.
    for number in range(1, 7):
        publish(f"item {number}")
        due[f"Reminder for ann: tea {number}"] = time.monotonic() + 3
        ann.say(CHANNEL, f"!remind 3 tea {number}")
        ann.expect(contains=f"item {number}")
        ann.expect(contains=f"ann: tea {number}")

    [script] = re.findall(
        "```sh\n(jq .*?)```", (ROOT / "examples/PORTING.md").read_text(), re.DOTALL
    )
    script = script.replace("interbot -d state", f"$INTERBOT_PROGRAM -d {testbed.data_dir('mute')}")
    due["Build 17 has passed."] = time.monotonic()
    subprocess.run(script.replace("libera", "teanet"), shell=True, check=True)
    ann.expect(contains="Build 17")
    time.sleep(QUIET_PERIOD)

    lines = [line for line in ann.find(command="PRIVMSG") if "Noted" not in line.text]
    assert sorted(line.text for line in lines) == sorted(["item 0", *due])
    delays = {line.text: round(line.time - due[line.text], 1) for line in lines[1:]}
    print("seconds until each line arrived:", delays)
