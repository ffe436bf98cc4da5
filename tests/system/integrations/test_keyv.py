"""The Keyv store of the npm package, with Keyv's own test suite."""

import subprocess
from pathlib import Path

import pytest

from testbed import ROOT, TIMEOUT, require

pytestmark = pytest.mark.integrations

SUITE = Path(__file__).resolve().parent / "keyv"


def test_store_passes_the_test_suite_of_keyv(program):
    require("npm")
    if not (SUITE / "node_modules").exists():
        pytest.skip("not installed: @keyv/test-suite")
    subprocess.run(["npm", "run", "build"], cwd=ROOT / "crates/interbot-cli/npm", check=True)
    timeouts = [f"--{name}Timeout={TIMEOUT * 1000}" for name in ("test", "hook")]
    subprocess.run(["npm", "exec", "--no", "--", "vitest", "run", *timeouts], cwd=SUITE, check=True)
