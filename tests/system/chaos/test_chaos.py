"""Records a history under random faults, and checks it. See README.md."""

import contextlib
import copy
import json
import os
import shlex
import signal
import subprocess
import sys

import pytest

from testbed import ROOT, require

from .checks import violations
from .checks.health import OPERATIONS
from .clock import find_libfaketime
from .history import History

pytestmark = [pytest.mark.chaos, pytest.mark.timeout(3600)]

SEEDS = [int(seed) for seed in os.environ.get("CHAOS_SEEDS", "1").split()]
# Each real history must fail a check once the records of one of these kinds are erased.
EVIDENCE = ["delivered", "gap", "ran", "acknowledge", "changed", "counter_changed", "warning"]


@pytest.fixture
def program(build):
    """An optimised program, so that several runs can share a computer."""
    require("cc", "unshare")
    if not find_libfaketime():
        pytest.skip("not installed: libfaketime")
    probe = ["unshare", "--map-root-user", "--mount", "--net", "test", "-w", "/dev/net/tun"]
    if subprocess.run(probe).returncode:
        pytest.skip("needs /dev/net/tun, and root or unprivileged user namespaces")
    return build("interbot", "-p interbot-cli --release")


@pytest.mark.parametrize("seed", SEEDS, ids="seed{}".format)
def test_history_under_faults_has_no_violation(program, testbed, pytestconfig, seed):
    paths = ROOT / "crates/interbot-cli/python", ROOT / "tests/system"
    os.environ["PYTHONPATH"] = os.pathsep.join(map(str, paths))
    arguments = [program, str(seed), testbed.root, *shlex.split(pytestconfig.getoption("chaos"))]
    try:
        record_history(testbed, arguments)
        check_history(testbed.root / "history.jsonl", pytestconfig)
    except BaseException:
        testbed.keep = True
        print(f"the history and the logs of seed {seed} are kept in {testbed.root}")
        raise


def record_history(testbed, arguments):
    scenario = testbed.spawn(sys.executable, "-m", "chaos.scenario", *arguments)
    try:
        assert scenario.wait() == 0, "the run has not completed"
    finally:
        # After a timeout, this makes the scenario save what it has recorded.
        scenario.send_signal(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            scenario.wait(60)


def check_history(path, pytestconfig):
    history = History.load(path)
    print_summary(history)
    found = violations(history)
    for name, cases in found.items():
        print(f"violated {len(cases)} times: {name}, first: {json.dumps(cases[0])[:1000]}")
    assert list(found) == [], f"see {path}"

    # With fewer faults there may be no gap or warning.
    for kind in EVIDENCE if not pytestconfig.getoption("chaos") else []:
        erased = copy.deepcopy(history)
        erased[kind].clear()
        assert violations(erased), f"the history also passes without its records `{kind}`"


def print_summary(history):
    for kind in [*OPERATIONS, "propose"]:
        succeeded = sum(record["outcome"] == "ok" for record in history[kind])
        print(f"{kind}: {succeeded} of {len(history[kind])} acknowledged")
    missed = sum(gap["count"] for gap in history["gap"])
    print(f"posts: {len(history['delivered'])} deliveries, {missed} reported as missed")
    print(f"members: {len(history['join'])} invited, {len(history['expel'])} expelled")
    for resource in "memory", "files":
        print(f"{resource}: at most {max(u[resource] or 0 for u in history['usage']) >> 20} MiB")
    print(f"faults: {len(history['fault'])}")
