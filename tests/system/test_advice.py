"""The commands that the program advises work as they are printed."""

import json
import os
import re
import subprocess
from pathlib import Path

from bots import Bot, admit, execute

# A shell would split, expand or run parts of this name.
DIRECTORY = 'ann\'s $HOME; "é" *'


def paste(command):
    """Runs `command` in a shell that has another directory and no settings."""
    path = f"{Path(os.environ['INTERBOT_PROGRAM']).parent}:{os.environ['PATH']}"
    Path("elsewhere").mkdir(exist_ok=True)
    environment = {"PATH": path, "HOME": str(Path("elsewhere").resolve())}
    return subprocess.check_output(command, shell=True, cwd="elsewhere", env=environment, text=True)


def advised(text, start):
    return re.search(f"`({start}[^`]*)`", text)[1]


def test_advised_commands_reach_the_bot(program, testbed):
    ann = Bot(testbed, DIRECTORY, "create")

    notes = execute(ann.name, "invite").stderr
    assert advised(notes, "interbot join") == "interbot join - --name NAME", "it is for another bot"
    assert "``" not in notes
    assert "revoked" in paste(advised(notes, "interbot revoke"))
    hint = execute("new", "join nonsense", status=None).stderr
    assert advised(hint, "interbot invite") == "interbot invite", "it is for another bot"

    Path(ann.name, "key").chmod(0o644)
    paste(advised(execute(ann.name, "doctor", status=1).stdout, "chmod"))
    ann.run("doctor")

    admit([ann], "bob", role="learner")
    confirmation = paste(ann.run("recover bob").splitlines()[-1])
    assert "This bot follows the checkpoint" in confirmation
    assert " -d " not in confirmation.splitlines()[-1], "that is for the other owners"
    assert "bob" in paste(advised(confirmation, "interbot members"))


def test_advice_keeps_the_configuration_file(program, testbed):
    Bot(testbed, "ann", "create").stop()
    Path("my bot.toml").write_text('data-dir = "ann"\nno-listen = true\n')
    command = [os.environ["INTERBOT_PROGRAM"], "--config", "my bot.toml", "status"]
    hint = subprocess.run(command, capture_output=True, text=True).stderr

    start = advised(hint, "interbot run")
    status = paste(
        f"{start} >log & {start.replace(' run', ' ready', 1)} --timeout 90s; "
        f"{start.replace(' run', ' --json status', 1)}; kill $!; wait"
    )
    assert json.loads(status)["bot"]["name"] == "ann"
    assert json.loads(status)["addresses"] == []


def test_commands_in_users_text_stay_as_they_are(program, testbed):
    ann = Bot(testbed, "ann", "create")
    text = "run `interbot leave`"
    ann.run(f"put facts help '{text}'")
    assert ann.run("get facts help").strip() == text

    assert f'"{text}"' in ann.run(f"rename '{text}'")
