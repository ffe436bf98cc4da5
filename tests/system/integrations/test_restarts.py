"""The plugins for Limnoria and Sopel start a failed program again."""

import itertools
import logging
import os
import time

import pytest

from interbot.adapters.base import Program
from testbed import until

from .existing import TWINS, await_links, link, start

pytestmark = pytest.mark.integrations


@pytest.mark.parametrize("kind", ["limnoria", "sopel"])
@pytest.mark.parametrize("has_run", [False, True])
def test_bot_tells_its_owner_and_answers_once_when_the_fault_ends(testbed, server, kind, has_run):
    ann = server.ann
    link(testbed, *TWINS)
    config = testbed.data_dir("two") / "config.toml"
    if not has_run:
        config.write_text("nonsense")
    for name in TWINS:
        start(server, kind, name, once=True)
    server.await_bots("one")
    if has_run:
        await_links(server, *TWINS)
        config.write_text("nonsense")
        testbed.kill_program("two")

    notice = ann.expect(contains="can be doubled", nick="two", command="NOTICE")
    assert "config.toml" in notice.text
    assert len(ann.answers("!calc 1+1")) == 2

    config.unlink()
    await_links(server, *TWINS)
    assert len(ann.answers("!calc 1+2")) == 1
    assert ann.find(contains="can be doubled") == [notice]


def test_attempts_back_off_are_reported_once_and_end_at_unloading(testbed, caplog):
    script, attempts = testbed.root / "failing", testbed.root / "attempts"
    script.write_text(f"#!/bin/sh\ndate +%s.%N >>{attempts}\nexit 1\n")
    script.chmod(0o755)
    attempts.touch()
    os.environ["INTERBOT_PROGRAM"] = str(script)

    def start_times():
        return [float(line) for line in attempts.read_text().split()]

    program = Program(logging.getLogger("plugin"), testbed.root / "state")
    try:
        assert "status 1" in until(program.take_notice)
        until(lambda: len(start_times()) == 3)
        assert program.take_notice() is None
    finally:
        program.close()

    # The next attempt would come after 4 seconds.
    time.sleep(6)
    first, second = (later - earlier for earlier, later in itertools.pairwise(start_times()))
    assert first >= 1 and second >= 2
    assert [record.name for record in caplog.records].count("plugin") == 1


def test_program_that_its_owner_has_stopped_is_not_restarted(testbed):
    program = Program(logging.getLogger("plugin"), testbed.root / "state", name="bot")
    testbed.callback(program.close)
    bot = until(lambda: program.bot)
    testbed.spawn(os.environ["INTERBOT_PROGRAM"], "-d", "state", "stop").wait()

    until(lambda: "was stopped" in program.problem)
    assert program.await_new_bot(bot, timeout=3) is None
