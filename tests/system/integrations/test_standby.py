"""The standby examples with the real discord.py and grammY, and stand-ins for the services."""

import os
import signal
import time

import pytest

import interbot
from testbed import TIMEOUT, until

from .stand_ins import Discord, Telegram

pytestmark = pytest.mark.integrations

LEASE = 10
# In seconds. Pauses that double from two seconds would last until long after its end.
OUTAGE = 150
DISALLOWED_INTENTS = 4014


class Copies:
    """Two copies of an example, which are set up as its page describes."""

    def __init__(self, testbed, service):
        self.testbed, self.service = testbed, service
        self.holder, self.standby, self.answers = "first", "second", []
        self.start("first")
        until(lambda: service.connected)
        with self.connect("first") as bot:
            self.start("second", INVITATION=bot.invite())

    def start(self, name, **env):
        env |= {"INTERBOT_NAME": name, "INTERBOT_LISTEN": self.testbed.address(name)}
        self.service.start(name, env)

    def connect(self, name):
        return interbot.blocking.connect(self.testbed.root / name / "state")

    def karma_of_standby(self):
        try:
            with self.connect(self.standby) as bot:
                return bot.counter("karma").get("3 tea")
        except interbot.Error:
            return None

    def expect_one_answer(self):
        # A wrong takeover would happen within this time.
        time.sleep(LEASE + 2)
        assert list(self.service.connected) == [self.holder]
        self.service.praise("tea")
        total = len(self.answers) + 1
        self.answers.append((self.holder, f"The karma of tea is {total}."))
        until(lambda: len(self.service.answers) >= total and self.service.connected)
        assert self.service.answers == self.answers
        until(lambda: self.karma_of_standby() == total)

    def expect_move(self, signal, with_program=False):
        pids = [self.testbed.program_pid(self.holder)] if with_program else []
        start = time.monotonic()
        for pid in [*pids, self.testbed.processes[self.holder].pid]:
            os.kill(pid, signal)
        until(lambda: self.standby in self.service.connected)
        print(f"{signal.name}, {with_program=}: moved after {time.monotonic() - start:.1f} s")
        self.holder, self.standby = self.standby, self.holder


@pytest.mark.parametrize("stand_in", [Discord, Telegram])
def test_standby_takes_over_with_the_data(testbed, stand_in):
    service = stand_in(testbed)
    copies = Copies(testbed, service)
    copies.expect_one_answer()
    for fault in (signal.SIGINT, False), (signal.SIGKILL, False), (signal.SIGKILL, True):
        copies.expect_move(*fault)
        testbed.processes[copies.standby].wait(TIMEOUT)
        copies.start(copies.standby)
        copies.expect_one_answer()

    copies.expect_move(signal.SIGSTOP)
    testbed.processes[copies.standby].send_signal(signal.SIGCONT)
    # Telegram's error 409 can move the hold once more.
    time.sleep(LEASE)
    if copies.standby in service.connected and stand_in is Telegram:
        copies.holder, copies.standby = copies.standby, copies.holder
    copies.expect_one_answer()
    # A copy that has lost the hold can take it again.
    copies.expect_move(signal.SIGTERM)


@pytest.mark.parametrize("stand_in", [Discord, Telegram])
def test_copy_that_has_lost_its_service_gives_up_the_hold(testbed, stand_in):
    service = stand_in(testbed)
    copies = Copies(testbed, service)
    copies.expect_one_answer()
    service.cut_off("first")
    until(lambda: "second" in service.connected, 30)

    service.cut_off("first", "second")
    time.sleep(OUTAGE)
    service.cut_off("second")
    until(lambda: "first" in service.connected, 30)
    service.cut_off()
    copies.expect_one_answer()


def test_discord_bot_without_its_intent_exits(testbed):
    service = Discord(testbed)
    service.close_code = DISALLOWED_INTENTS
    service.start("first", {})
    assert testbed.processes["first"].wait(TIMEOUT) == 1
    assert "privileged intents" in testbed.log("first")


def test_discord_bot_with_a_wrong_token_exits(testbed):
    Discord(testbed).start("first", {"DISCORD_TOKEN": "wrong"})
    assert testbed.processes["first"].wait(TIMEOUT) == 1
    assert "Improper token" in testbed.log("first")
