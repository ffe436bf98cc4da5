"""The fixtures that all system tests share. See README.md."""

import functools
import json
import os
import shutil
import subprocess
import tempfile

import filelock
import pytest

pytest.register_assert_rewrite("bots", "testbed")

from testbed import ROOT, Testbed  # noqa: E402

# Debian installs servers and network tools here.
os.environ["PATH"] += os.pathsep + "/usr/sbin"


def pytest_addoption(parser):
    parser.addoption("--keep", action="store_true", help="keep the directory of each test")
    parser.addoption("--chaos", default="", help="more arguments for chaos/scenario.py")


@pytest.fixture
def testbed(pytestconfig):
    with Testbed(keep=pytestconfig.getoption("keep")) as testbed:
        yield testbed


@pytest.fixture(scope="session")
def build_lock():
    """Keeps other workers from replacing a program between its build and its use."""
    target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
    target.mkdir(parents=True, exist_ok=True)
    return filelock.FileLock(target / "system-tests.lock")


@pytest.fixture(scope="session")
def build(build_lock):
    """A function that runs `cargo build ARGUMENTS`, and returns a copy of the program `name`.

    Cargo unifies the features of all that it builds together, and `cargo test` leaves such a
    program in the same place. The copy is what the arguments alone produce. The variable
    NAME_PROGRAM, such as INTERBOT_PROGRAM, replaces the build.
    """
    environment = dict(os.environ)

    def locate(name, arguments):
        if path := environment.get(name.upper().replace("-", "_") + "_PROGRAM"):
            return ROOT / path
        command = ["cargo", "build", "--locked", "--message-format=json-render-diagnostics"]
        output = subprocess.check_output([*command, *arguments.split()], cwd=ROOT, env=environment)
        artifacts = [
            item for item in map(json.loads, output.splitlines()) if item.get("executable")
        ]
        [path] = [item["executable"] for item in artifacts if item["target"]["name"] == name]
        return path

    @functools.cache
    def build(name, arguments):
        directory = tempfile.mkdtemp(dir=copies)
        # Eggdrop refuses to run as root, and must still find the program.
        for path in copies, directory:
            os.chmod(path, 0o755)
        with build_lock:
            return shutil.copy(locate(name, arguments), directory)

    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as copies:
        yield build


@pytest.fixture
def program(build, monkeypatch):
    """Points INTERBOT_PROGRAM at the program as `cargo install` would configure it."""
    monkeypatch.setenv("INTERBOT_PROGRAM", build("interbot", "-p interbot-cli"))
