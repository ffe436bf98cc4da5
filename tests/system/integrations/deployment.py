"""The directories, ports and processes of the integrations in one test."""

import contextlib
import os
import signal
import sys
from pathlib import Path

import pytest

import interbot
from testbed import ROOT, TIMEOUT, Testbed, require, until

INTEGRATIONS = ROOT / "examples/integrations"
# The seconds in which an unwanted second answer would appear. They exceed a claim's lease.
QUIET_PERIOD = 7


class Deployment(Testbed):
    """Gives each name a directory, a log and at most one process."""

    def __init__(self, **options):
        super().__init__(**options)
        self.processes = {}
        # The directory that has the frameworks' commands in `bin`.
        self.python_prefix = Path(sys.prefix)
        self.eggdrop_has_console = False

    def use_release(self, package, version):
        """Makes the bots use an old release, which `.ci/install` has put beside the current one."""
        self.python_prefix = Path(sys.prefix, "releases", f"{package}-{version}")
        if not self.python_prefix.exists():
            pytest.skip(f"not installed: {package} {version}")
        os.environ["PYTHONPATH"] += f"{os.pathsep}{self.python_prefix}"

    def address(self, name):
        return f"127.0.0.1:{self.port(name)}"

    def data_dir(self, name):
        """Returns the path that Limnoria uses, which the other integrations can be told."""
        return self.root / name / "data" / "Interbot"

    def write(self, name, file, text):
        path = self.root / name / file
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def log(self, name):
        return (self.root / name / "log").read_text(errors="replace")

    def start(self, name, *command, env=None, **options):
        require(command[0])
        directory = self.root / name
        directory.mkdir(exist_ok=True)
        with open(directory / "log", "ab") as log:
            self.processes[name] = self.spawn(
                *command,
                cwd=directory,
                env={**os.environ, "HOME": str(directory), **(env or {})},
                stdout=log,
                stderr=log,
                **options,
            )

    def kill(self, name):
        """Kills a process. Its `interbot` program stops at the end of its input."""
        self.processes.pop(name).end()

    def program_pid(self, name):
        """Returns the process id of the `interbot` program that an integration has started."""
        tasks = Path(f"/proc/{self.processes[name].pid}/task").glob("*/children")
        [pid] = [pid for task in tasks for pid in task.read_text().split()]
        return int(pid)

    def kill_program(self, name):
        os.kill(self.program_pid(name), signal.SIGKILL)

    def open(self, name, invitation=None):
        """Runs a bot that has no integration."""
        self.data_dir(name).parent.mkdir(parents=True, exist_ok=True)
        options = {"name": name, "listen": self.address(name), "invitation": invitation}
        bot = interbot.blocking.open(self.data_dir(name), wait=False, **options)
        return self.enter_context(bot)

    def connect(self, name):
        """Connects to the bot of a running integration."""

        def attempt():
            with contextlib.suppress(interbot.Error):
                return interbot.blocking.connect(self.data_dir(name))

        return self.enter_context(until(attempt))

    def community(self, *names):
        """Returns running bots that are the voters of one community."""
        bots = [self.open(names[0])]
        for name in names[1:]:
            applicant = self.open(name, bots[0].invite("voter"))
            for voter in bots[1:]:
                voter.vote(until(voter.proposals)[0], "yes")
            applicant.ready(TIMEOUT)
            bots.append(applicant)
            until(lambda: all(count_voters(bot) == len(bots) for bot in bots))
        return bots

    def __exit__(self, *exception):
        children = []
        for name in list(self.processes):
            with contextlib.suppress(OSError, ValueError):
                children.append(self.program_pid(name))
            self.kill(name)
        for pid in children:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        # pytest shows this if the test has failed.
        for log in sorted(self.root.glob("*/log")):
            print(
                f"---- {log.parent.name}", *self.log(log.parent.name).splitlines()[-25:], sep="\n"
            )
        return super().__exit__(*exception)


def count_voters(bot):
    return sum(member.status == "voter" for member in bot.members())
