"""A build for another platform, in a community with a native bot.

FOREIGN_COMMAND is the command that runs that build, with absolute paths.
"""

import os
import shlex
import shutil

import pytest

import bots
from bots import Bot, admit, execute, vote
from testbed import until

pytestmark = [pytest.mark.foreign, pytest.mark.usefixtures("program", "foreign_program")]


@pytest.fixture
def foreign_program(monkeypatch):
    """Lets the foreign build run all commands for the bot with the name `foreign`."""
    command = shlex.split(os.environ.get("FOREIGN_COMMAND", ""))
    if not command:
        pytest.skip("FOREIGN_COMMAND is not set")
    native = bots.command_line

    def command_line(name, *arguments):
        program, *rest = native(name, *arguments)
        return [*command, *rest] if name == "foreign" else [program, *rest]

    monkeypatch.setattr(bots, "command_line", command_line)


def pair(testbed, founder="native", joiner="foreign"):
    """Returns the two voters of a new community."""
    first = Bot(testbed, founder, "create")
    second = admit([first], joiner)
    for bot in first, second:
        bot.expect_status(second, "voter")
    return first, second


def expect_value(bot, key, value):
    until(lambda: execute(bot.name, f"get facts {key}", None).stdout.strip() == value)


def expect_working(one, other, word):
    """Checks that writes arrive in both directions, and that the two voters decide."""
    for writer, reader in (one, other), (other, one):
        writer.run(f"put facts {writer.name} {word}")
        expect_value(reader, writer.name, word)
    until(lambda: one.health()["can_decide"])
    number = one.propose("amend voting-period=3d")
    vote([other], number)
    for bot in one, other:
        bot.expect_outcome(number)


@pytest.mark.parametrize("names", [("native", "foreign"), ("foreign", "native")], ids="-".join)
def test_bots_join_share_data_and_decide(testbed, names):
    founder, joiner = pair(testbed, *names)
    expect_working(founder, joiner, "joined")
    for bot in founder, joiner:
        assert bot.members() == {founder.id: "voter", joiner.id: "voter"}
        bot.run("doctor")


@pytest.mark.parametrize("end", [Bot.stop, Bot.kill], ids=["stop", "kill"])
def test_bot_keeps_its_data_and_catches_up_after_a_restart(testbed, end):
    native, foreign = pair(testbed)
    foreign.run("put facts tea hot")
    end(foreign)
    execute("foreign", "status", 3)
    native.run("put facts coffee cold")

    foreign = foreign.restart()
    assert foreign.run("get facts tea").strip() == "hot"
    expect_value(foreign, "coffee", "cold")
    expect_working(foreign, native, "restarted")


def test_backups_are_restored_on_the_other_platform(testbed):
    native, foreign = pair(testbed)
    foreign.run("put facts tea hot")
    expect_value(native, "tea", "hot")
    for bot in native, foreign:
        bot.run(f"backup {bot.name}.backup")
    for bot in native, foreign:
        bot.stop()
        shutil.rmtree(bot.name)

    restored = []
    for name, old in ("foreign", native), ("native", foreign):
        execute(name, f"restore {old.name}.backup")
        bot = Bot(testbed, name, "run", address=old.address)
        assert bot.id == old.id
        assert bot.run("get facts tea").strip() == "hot"
        restored.append(bot)
    expect_working(*restored, "restored")


def test_backup_of_a_stopped_bot_replaces_its_state(testbed):
    bot = Bot(testbed, "foreign", "create")
    bot.run("put facts tea hot")
    bot.stop()
    bot.run("backup foreign.backup")
    bot = bot.restart()
    bot.run("put facts tea cold")
    bot.stop()

    bot.run("restore --replace foreign.backup")
    assert bot.restart().run("get facts tea").strip() == "hot"
