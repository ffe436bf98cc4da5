"""Processes and communities that last for one test."""

import contextlib
import os
import signal
import socket
import subprocess
import time
from pathlib import Path

import interbot

EXAMPLES = Path(__file__).resolve().parent.parent
# The longest wait for any condition, in seconds. It allows for a slow and busy computer.
TIMEOUT = 90
# The seconds in which an unwanted second answer would appear. They exceed a claim's lease.
QUIET_PERIOD = 7


def until(probe, timeout=TIMEOUT):
    """Polls until `probe` returns a true value, and returns that."""
    deadline = time.monotonic() + timeout
    while not (result := probe()):
        assert time.monotonic() < deadline, f"the condition is still false after {timeout} s"
        time.sleep(0.1)
    return result


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Testbed:
    """Gives each name a directory, a port and at most one process."""

    __test__ = False

    def __init__(self, root):
        self.root, self.processes = root, {}
        self._ports, self._cleanup = {}, contextlib.ExitStack()

    def port(self, name):
        if name not in self._ports:
            # The socket reserves the port. Servers can still bind it, since it does not listen.
            holder = self._cleanup.enter_context(socket.socket())
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            holder.bind(("127.0.0.1", 0))
            self._ports[name] = holder.getsockname()[1]
        return self._ports[name]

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
        directory = self.root / name
        directory.mkdir(exist_ok=True)
        with open(directory / "log", "ab") as log:
            self.processes[name] = subprocess.Popen(
                command,
                cwd=directory,
                env={**os.environ, "HOME": str(directory), **(env or {})},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                **options,
            )

    def kill(self, name):
        """Kills a process. Its `interbot` program stops at the end of its input."""
        process = self.processes.pop(name)
        process.kill()
        process.wait()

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
        return self._cleanup.enter_context(bot)

    def connect(self, name):
        """Connects to the bot of a running integration."""

        def attempt():
            with contextlib.suppress(interbot.Error):
                return interbot.blocking.connect(self.data_dir(name))

        return self._cleanup.enter_context(until(attempt))

    def community(self, *names):
        """Returns running bots that are the voters of one community."""
        bots = [self.open(names[0])]
        for name in names[1:]:
            applicant = self.open(name, bots[0].invite())
            for voter in bots[1:]:
                voter.vote(until(voter.proposals)[0], "yes")
            applicant.ready(TIMEOUT)
            bots.append(applicant)
            until(lambda: all(count_voters(bot) == len(bots) for bot in bots))
        return bots

    def close(self):
        children = []
        for name in list(self.processes):
            with contextlib.suppress(OSError, ValueError):
                children.append(self.program_pid(name))
            self.kill(name)
        for pid in children:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self._cleanup.close()
        # pytest shows this if the test has failed.
        for log in sorted(self.root.glob("*/log")):
            print(
                f"---- {log.parent.name}", *self.log(log.parent.name).splitlines()[-25:], sep="\n"
            )


def count_voters(bot):
    return sum(member.status == "validator" for member in bot.members())
