"""Tests of the integrations with real servers and bots: `bash .ci/integrations`.

They need ngircd, inspircd, eggdrop, the packages in requirements.txt, and `interbot` on PYTHONPATH.
INTERBOT_PROGRAM and IRC_BOT_PROGRAM name the programs to test.
"""

import os
import shutil
import tempfile
from pathlib import Path

import pytest
from irc import IrcServer
from testbed import Testbed


@pytest.fixture(scope="session", autouse=True)
def public_program():
    """Copies the program to where eggdrop can run it, which refuses to run as root."""
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o755)
        os.environ["INTERBOT_PROGRAM"] = shutil.copy(os.environ["INTERBOT_PROGRAM"], directory)
        yield


@pytest.fixture
def testbed():
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o755)
        testbed = Testbed(Path(directory))
        yield testbed
        testbed.close()


@pytest.fixture
def server(testbed):
    return IrcServer(testbed)
