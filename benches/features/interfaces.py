"""The ways to perform an operation, and the clocks of the processes that take part."""

import contextlib
import json
import os
import resource
import shlex
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from operations import Operation, Step

HERE = Path(__file__).resolve().parent
PACKAGES = HERE.parent.parent / "crates" / "interbot-cli"
RUST_RUNNER = "interbot-bench-runner"
# The data directory. Like all files of the benchmark, it is in the working directory.
DATA = "data"
CHAT_CONFIG = {
    "network": "bench",
    "nick": "ann",
    "hostmask": "ann!~ann@bots.example",
    # No answer waits for its turn, and a lone bot's bans are active.
    "limits": {"line_burst": 1_000, "line_interval_ms": 1, "ban_threshold": 1},
}


@dataclass(frozen=True)
class Cost:
    """Seconds of the client's CPU time, of that of a separate bot, and of elapsed time."""

    client: float
    bot: float
    elapsed: float

    @property
    def cpu(self) -> float:
        return self.client + self.bot


def cpu_time(process: "subprocess.Popen[str] | None") -> float:
    """Returns the CPU time of all threads of a running process, or 0 for `None`."""
    # This is the id that `clock_getcpuclockid` returns on Linux. Python lacks that function.
    return time.clock_gettime(~process.pid << 3 | 2) if process else 0


def wait_until_idle(process: "subprocess.Popen[str]") -> None:
    """Waits for the work that a bot does in the background, so that no operation pays for it."""
    while True:
        before = cpu_time(process)
        time.sleep(0.05)
        if cpu_time(process) - before < 0.001:
            return


@contextlib.contextmanager
def spawn(*command: str | Path) -> Iterator["subprocess.Popen[str]"]:
    """Starts a process that stops when its input ends, and waits for its first line."""
    pipe = subprocess.PIPE
    environment = os.environ | {"PYTHONPATH": str(PACKAGES / "python")}
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=environment) as process:
        read_line(process)
        yield process
        process.communicate()
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)


def read_line(process: "subprocess.Popen[str]") -> str:
    assert process.stdout
    if line := process.stdout.readline():
        return str(line)
    raise EOFError(f"{process.args!r} has exited")


class Stopwatch:
    def __init__(self, client: Callable[[], float], bot: "subprocess.Popen[str] | None") -> None:
        self._clocks = (client, lambda: cpu_time(bot), time.perf_counter)
        self._starts = [clock() for clock in self._clocks]

    def read(self) -> Cost:
        ends = [clock() for clock in self._clocks]
        return Cost(*(end - start for start, end in zip(self._starts, ends, strict=True)))


class Interface(Protocol):
    def perform(self, batch: Sequence[Operation]) -> tuple[Cost, list[str]]:
        """Performs operations in turn. Returns their cost, and the text of each result."""


@dataclass
class CommandLine:
    program: Path
    bot: "subprocess.Popen[str] | None"

    def run(self, arguments: str) -> str:
        command = [str(self.program), "--data-dir", DATA, *shlex.split(arguments)]
        return subprocess.check_output(command, stdin=subprocess.DEVNULL, text=True)

    def perform(self, batch: Sequence[Operation]) -> tuple[Cost, list[str]]:
        def ended_children() -> float:
            usage = resource.getrusage(resource.RUSAGE_CHILDREN)
            return usage.ru_utime + usage.ru_stime

        stopwatch = Stopwatch(ended_children, self.bot)
        results = [self.run(operation.cli) for operation in batch if operation.cli]
        return stopwatch.read(), results


@dataclass
class Runner:
    """A process that takes steps through the API of one language: `runner.rs`, `.py` or `.mjs`.

    Its arguments are the data directory and the settings of a chat session. It asks for each line
    of input with an empty line of output, and repeats this cycle until its input ends:

    1. It reads a line with a JSON array of steps, and parses it.
    2. It reads an empty line, and takes the steps. Only this is measured.
    3. It reads an empty line, and prints a line with the result of each step, in any notation.

    A step is a `request`, a chat `message`, or the state of a `channel`. The result of a request
    without a `limit` has all pages, and that of a message is the first line of the answer.
    """

    process: "subprocess.Popen[str]"
    bot: "subprocess.Popen[str] | None"

    def perform(self, batch: Sequence[Operation]) -> tuple[Cost, list[str]]:
        if setup := [step for operation in batch for step in operation.setup]:
            self._take(setup)
            wait_until_idle(self.bot or self.process)
        return self._take([operation.step for operation in batch if operation.step])

    def _take(self, steps: list[Step]) -> tuple[Cost, list[str]]:
        self._exchange(json.dumps(steps))
        stopwatch = Stopwatch(lambda: cpu_time(self.process), self.bot)
        self._exchange("")
        cost = stopwatch.read()
        return cost, self._exchange("")

    def _exchange(self, line: str) -> list[str]:
        """Sends a line, and returns what the runner prints before it asks for the next."""
        print(line, file=self.process.stdin, flush=True)
        return list(iter(lambda: read_line(self.process), "\n"))


@dataclass
class Sqlite:
    database: sqlite3.Connection

    def perform(self, batch: Sequence[Operation]) -> tuple[Cost, list[str]]:
        statements = [(str(operation.sql[0]), operation.sql[1:]) for operation in batch]
        changes = self.database.total_changes

        stopwatch = Stopwatch(time.process_time, None)
        results = [self.database.execute(*statement).fetchall() for statement in statements]
        cost = stopwatch.read()

        # An import returns no rows, and so reports like that of the program.
        report = f"{self.database.total_changes - changes} written"
        return cost, [repr(rows) if rows else report for rows in results]


def supports(interface: str, operation: Operation) -> bool:
    ways = {"sqlite": operation.sql, "command": operation.cli}
    return bool(ways.get(interface, operation.step))


@contextlib.contextmanager
def connect(name: str, program: Path, bot: "subprocess.Popen[str] | None") -> Iterator[Interface]:
    """Opens an interface. Rust needs the data directory to itself, and the packages a `bot`."""
    if name == "command":
        yield CommandLine(program, bot)
    elif name == "sqlite":
        with contextlib.closing(open_sqlite()) as database:
            yield Sqlite(database)
    else:
        runners: dict[str, list[str | Path]] = {
            "rust": [program.with_name(RUST_RUNNER)],
            "python": [sys.executable, HERE / "runner.py"],
            "node": ["node", HERE / "runner.mjs"],
        }
        with spawn(*runners[name], DATA, json.dumps(CHAT_CONFIG)) as process:
            wait_until_idle(bot or process)
            yield Runner(process, bot)


def open_sqlite() -> sqlite3.Connection:
    # Each statement is a transaction, which is durable when it returns, like a bot's write.
    database = sqlite3.connect("entries.sqlite", isolation_level=None)
    database.executescript(
        """
        PRAGMA journal_mode = WAL;
        PRAGMA synchronous = FULL;
        PRAGMA cache_size = -65536;
        CREATE TABLE IF NOT EXISTS entries (key TEXT PRIMARY KEY, value);
        """
    )
    database.create_function("readfile", 1, lambda name: Path(name).read_text())
    return database


@contextlib.contextmanager
def run_bot(program: Path) -> Iterator["subprocess.Popen[str]"]:
    """Runs a lone bot as the packages do, and creates it if there is none."""
    is_new = not Path(DATA).exists()
    verb = ["create", "--name", "ann"] if is_new else ["run"]
    options = ["--rpc", "--embedded", "--transports", "tcp"]
    with spawn(program, "--data-dir", DATA, *verb, *options) as bot:
        command_line = CommandLine(program, bot)
        command_line.run("ready")
        if is_new:
            # The largest size would fill the default quota, and leave no room for writes.
            command_line.run("propose amend max-entries=200000 --yes")
        wait_until_idle(bot)
        yield bot
