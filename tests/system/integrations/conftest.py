import os

import pytest

from testbed import ROOT

from .deployment import Deployment
from .irc import IrcServer


@pytest.fixture
def testbed(pytestconfig, program, build):
    irc_bot = build("irc_bot", "-p irc_bot")
    with Deployment(keep=pytestconfig.getoption("keep")) as testbed:
        os.environ["IRC_BOT_PROGRAM"] = irc_bot
        paths = ROOT / "crates/interbot-cli/python", ROOT / "tests/system"
        os.environ["PYTHONPATH"] = os.pathsep.join(map(str, paths))
        yield testbed


@pytest.fixture
def server(testbed):
    return IrcServer(testbed)
