"""The storage backend, in an errbot with errbot's own test backend."""

import datetime
import logging
import shelve

import pytest

import interbot
from testbed import TIMEOUT, until

from .deployment import INTEGRATIONS

pytestmark = pytest.mark.integrations

NOTES = """
from errbot import BotPlugin, botcmd

class Notes(BotPlugin):
    @botcmd
    def note(self, message, text):
        with self.mutable("notes", []) as notes:
            notes.append(text)
        return f"{len(notes)} notes"
"""


@pytest.fixture
def friend(testbed):
    bot = testbed.open("friend")
    bot.map("errbot").put("Notes/known", "the community's")
    return bot


@pytest.fixture
def errbot(testbed, friend):
    backend = pytest.importorskip("errbot.backends.test")
    testbed.write("err", "plugins/notes.py", NOTES)
    testbed.write("err", "plugins/notes.plug", "[Core]\nName = Notes\nModule = notes\n")
    directory = testbed.root / "err"
    with shelve.open(str(directory / "Notes.db")) as shelf:
        shelf.update({"notes": ["from the shelf"], "known": "local"})
    storage = {"shared": ["Notes", "core"], "name": "err", "invitation": friend.invite("learner")}
    config = {
        "BOT_DATA_DIR": str(directory),
        "BOT_EXTRA_STORAGE_PLUGINS_DIR": str(INTEGRATIONS / "errbot"),
        "STORAGE": "Interbot",
        "STORAGE_CONFIG": storage,
    }
    errbot = backend.TestBot(str(directory / "plugins"), logging.WARNING, config)
    errbot.start()
    yield errbot
    errbot.stop()
    errbot.bot.storage_plugin.bot.close()


def test_unchanged_plugin_shares_its_data_and_errbot_keeps_its_own(errbot, friend):
    assert errbot.exec_command("!note milk first", TIMEOUT) == "2 notes"
    shared = friend.map("errbot")
    until(lambda: shared.get("Notes/notes") == ["from the shelf", "milk first"])
    assert [entry.key for entry in shared.scan()] == ["Notes/known", "Notes/notes"]

    notes = errbot.bot.plugin_manager.get_plugin_obj_by_name("Notes")
    assert (len(notes), list(notes), notes["known"]) == (2, ["known", "notes"], "the community's")
    shared.delete("Notes/notes")
    until(lambda: "notes" not in notes)
    assert errbot.exec_command("!plugin deactivate Notes", TIMEOUT).endswith("deactivated.")
    assert errbot.exec_command("!plugin activate Notes", TIMEOUT).endswith("activated.")
    assert errbot.exec_command("!note again", TIMEOUT) == "1 notes"


def test_copied_shelf_is_older_than_every_write_of_the_community(errbot):
    assert errbot.bot.storage_plugin.bot.map("errbot").entry("Notes/notes").written_at == 0


def test_values_come_back_equal_or_are_refused(errbot, friend):
    notes = errbot.bot.plugin_manager.get_plugin_obj_by_name("Notes")
    now = datetime.datetime.now(datetime.timezone.utc)
    for value in [
        None,
        1.5,
        {1: (2, b"\xff"), (3,): {frozenset("a")}},
        {"$set": [now, now.date()]},
    ]:
        notes["value"] = value
        assert repr(notes["value"]) == repr(value)
    with pytest.raises(interbot.InvalidArgumentError):
        notes["value"] = object()
    del notes["value"]
    with pytest.raises(KeyError):
        del notes["value"]

    friend.map("errbot").put("Notes/forged", {"$set": [[]]})
    until(lambda: "forged" in notes.keys())
    with pytest.raises(interbot.InvalidValueError, match="by friend"):
        notes["forged"]
