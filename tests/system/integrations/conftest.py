import os
import subprocess

import pytest
import tomllib

from chaos.linux import enter_network_namespace, new_network_namespace
from interbot import _threads
from testbed import ROOT

from .deployment import Deployment
from .irc import IrcServer

PACKAGE = ROOT / "crates/interbot-cli/python"


@pytest.fixture
def testbed(pytestconfig, program, build):
    """Runs the test with only a loopback interface, because stock plugins contact web sites."""
    if os.geteuid() != 0:
        pytest.skip("needs root for a network namespace")
    irc_bot = build("irc_bot", "-p irc_bot")
    keep = pytestconfig.getoption("keep")
    with new_network_namespace() as namespace, Deployment(keep=keep) as testbed:
        testbed.callback(os.close, namespace)
        # The package starts its programs on a thread that outlasts the test.
        _threads.call(lambda: enter_network_namespace(namespace))
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        os.environ["IRC_BOT_PROGRAM"] = irc_bot
        paths = PACKAGE, ROOT / "tests/system", install_entry_points(testbed)
        os.environ["PYTHONPATH"] = os.pathsep.join(map(str, paths))
        yield testbed


@pytest.fixture
def server(testbed):
    return IrcServer(testbed)


def install_entry_points(testbed):
    """Writes the metadata that `pip` would, and returns its directory."""
    groups = tomllib.loads((PACKAGE / "pyproject.toml").read_text())["project"]["entry-points"]
    lines = []
    for group, entries in groups.items():
        lines += [f"[{group}]", *(f"{name} = {module}" for name, module in entries.items())]
    testbed.write("site", "interbot-0.dist-info/entry_points.txt", "\n".join(lines))
    testbed.write("site", "interbot-0.dist-info/METADATA", "Name: interbot\nVersion: 0\n")
    return testbed.root / "site"
