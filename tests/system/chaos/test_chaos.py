"""Records a history under random faults, and checks it. See README.md."""

import json
import os
import shlex
import subprocess
import sys

import pytest

from testbed import ROOT, require

from .checks import violations
from .history import History

pytestmark = [pytest.mark.chaos, pytest.mark.timeout(3600)]

OPERATIONS = ["put", "delete", "get", "increment", "publish", "call", "propose"]


@pytest.fixture
def program(build):
    """An optimised program, so that several runs can share a computer."""
    require("cc", "unshare")
    probe = ["unshare", "--map-root-user", "--mount", "--net", "test", "-w", "/dev/net/tun"]
    if subprocess.run(probe).returncode:
        pytest.skip("needs /dev/net/tun, and root or unprivileged user namespaces")
    return build("interbot", "-p interbot-cli --release")


@pytest.mark.parametrize("seed", range(1, 11), ids="seed{}".format)
def test_history_under_faults_has_no_violation(program, testbed, pytestconfig, seed):
    paths = ROOT / "crates/interbot-cli/python", ROOT / "tests/system"
    os.environ["PYTHONPATH"] = os.pathsep.join(map(str, paths))
    arguments = [program, str(seed), testbed.root, *shlex.split(pytestconfig.getoption("chaos"))]
    scenario = testbed.spawn(sys.executable, "-m", "chaos.scenario", *arguments)
    assert scenario.wait() == 0, "the run has not completed"

    history = History.load(testbed.root / "history.jsonl")
    print_summary(history)
    found = violations(history)
    for name, cases in found.items():
        print(f"violated {len(cases)} times: {name}, first: {json.dumps(cases[0])[:1000]}")
    assert list(found) == []
    assert any(record["outcome"] == "ok" for record in history["put"])


def print_summary(history):
    for kind in OPERATIONS:
        succeeded = sum(record["outcome"] == "ok" for record in history[kind])
        print(f"{kind}: {succeeded} of {len(history[kind])} acknowledged")
    missed = sum(gap["count"] for gap in history["gap"])
    print(f"posts: {len(history['delivered'])} deliveries, {missed} reported as missed")
    print(f"members: {len(history['join'])} invited, {len(history['expel'])} expelled")
    print(f"faults: {len(history['fault'])}")
