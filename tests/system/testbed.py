"""A directory and processes that last for one test, and ways to wait for them."""

import contextlib
import json
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from pathlib import Path
from unittest import mock

import pytest

ROOT = Path(__file__).resolve().parents[2]
# The longest wait for any condition, in seconds. It allows for a slow and busy computer.
TIMEOUT = 90


def until(probe, timeout=TIMEOUT):
    """Polls until `probe` returns a true value, and returns that."""
    deadline = time.monotonic() + timeout
    while not (result := probe()):
        assert time.monotonic() < deadline, f"the condition is still false after {timeout} s"
        time.sleep(0.1)
    return result


def matches(value, pattern):
    """Returns whether `value` has all fields of `pattern`, recursively."""
    if isinstance(pattern, dict) and isinstance(value, dict):
        return all(matches(value.get(key), part) for key, part in pattern.items())
    return value == pattern


def require(*commands):
    """Skips the test unless all `commands` are installed."""
    if missing := [command for command in commands if not shutil.which(command)]:
        pytest.skip(f"not installed: {', '.join(missing)}")


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Process(subprocess.Popen):
    """A child process. Unless `stdout` is given, it collects the output in `lines`.

    Lines that are JSON objects are also in `events`, with the additional field `received_at`.
    """

    def __init__(self, command, **options):
        defaults = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "encoding": "utf-8"}
        super().__init__(command, **defaults | options)
        self.lines, self.events, self._lines_read = [], [], 0
        self._reader = threading.Thread(target=self._collect, daemon=True)
        self._reader.start()

    def _collect(self):
        for line in self.stdout or ():
            self.lines.append(line.strip())
            if line.startswith("{"):
                self.events.append({**json.loads(line), "received_at": time.time()})

    def _wait_for(self, probe, description):
        with contextlib.suppress(AssertionError):
            until(lambda: not self._reader.is_alive() or probe())
        last = "\n".join(line[:300] for line in self.lines[-12:])
        assert probe(), f"no {description} from {self.args}, whose last lines are:\n{last}"

    def read_line(self):
        """Returns the first line that this method has not yet returned."""
        self._wait_for(lambda: len(self.lines) > self._lines_read, "further line")
        self._lines_read += 1
        return self.lines[self._lines_read - 1]

    def find(self, pattern, since=0):
        """Returns the events so far that match, from the index `since` on."""
        return [event for event in self.events[since:] if matches(event, pattern)]

    def expect(self, pattern, since=0, times=1):
        """Waits until `times` events from the index `since` on match, and returns the last."""
        self._wait_for(lambda: len(self.find(pattern, since)) >= times, f"event {pattern}")
        return self.find(pattern, since)[times - 1]

    def end(self):
        self.kill()
        self.wait()


class Testbed(contextlib.ExitStack):
    """A temporary working directory, `root`. Leaving the context ends all processes, and undoes
    changes of the environment. It also deletes the directory, unless `keep` is true by then."""

    __test__ = False

    def __init__(self, keep=False):
        super().__init__()
        # pytest's own directories are private, and too long for the path of a Unix socket.
        self.root, self._ports = Path(tempfile.mkdtemp(prefix="interbot-")), {}
        self.root.chmod(0o755)
        self.keep = keep
        if keep:
            print("the test's directory is", self.root)
        self.callback(lambda: self.keep or shutil.rmtree(self.root, ignore_errors=True))
        self.callback(os.chdir, os.getcwd())
        os.chdir(self.root)
        self.enter_context(mock.patch.dict(os.environ))

    def spawn(self, *command, **options):
        """Starts a `Process`. The options are those of `subprocess.Popen`."""
        process = Process(command, **options)
        self.callback(process.end)
        return process

    def port(self, name):
        """Returns a loopback port that is reserved for `name`."""
        if name not in self._ports:
            # The socket reserves the port. Servers can still bind it, since it does not listen.
            holder = self.enter_context(socket.socket())
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            holder.bind(("127.0.0.1", 0))
            self._ports[name] = holder.getsockname()[1]
        return self._ports[name]
