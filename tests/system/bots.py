"""Runs real bots for the scenarios in this directory, as processes on loopback.

The variable BOT names the program (default: target/debug/interbot). Each scenario runs in a
temporary directory, which KEEP=1 preserves.
"""

import atexit
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time

PROGRAM = os.path.abspath(os.environ.get("BOT", "target/debug/interbot"))
SCENARIO_TIMEOUT = 300
WAIT_TIMEOUT = 60

_processes = []


def execute(name, line, status=0):
    """Runs a subcommand for the bot `name`, and checks its exit status unless that is None."""
    result = subprocess.run([PROGRAM, "-d", name, *shlex.split(line)], capture_output=True, text=True)
    assert status in (None, result.returncode), f"{name}: {line}: {result.returncode}, {result.stderr}"
    return result


def background(command):
    """Runs a command in the background, until the scenario ends."""
    _processes.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE))
    return _processes[-1]


def spawn(*arguments):
    """Runs the program in the background, until the scenario ends."""
    return background([PROGRAM, *arguments])


def until(probe):
    """Polls until `probe` returns a true value, and returns that."""
    deadline = time.time() + WAIT_TIMEOUT
    while not (value := probe()):
        assert time.time() < deadline, f"the condition is still false after {WAIT_TIMEOUT} s"
        time.sleep(0.05)
    return value


def matches(value, pattern):
    """Returns whether `value` has all fields of `pattern`, recursively."""
    if isinstance(pattern, dict) and isinstance(value, dict):
        return all(matches(value.get(key), part) for key, part in pattern.items())
    return value == pattern


class Bot:
    """A running bot, whose data directory has its name, and the events in its log."""

    def __init__(self, name, *arguments, address="127.0.0.1:0", prefix=()):
        """`address` is the value of --listen, or None. `prefix` precedes the program's name."""
        self.name, self.events = name, []
        listen = ["--listen", address] if address else []
        self.process = background([*prefix, PROGRAM, "--json", "-d", name, *arguments, "--name", name, *listen])
        threading.Thread(target=self._read_events, daemon=True).start()
        status = self.expect("started")["status"]
        self.id, self.address = status["bot"]["id"], next(iter(status["addresses"]), None)

    def _read_events(self):
        for line in self.process.stdout:
            self.events.append({**json.loads(line), "received_at": time.time()})

    def run(self, line):
        """Returns what a subcommand prints for people."""
        return execute(self.name, line).stdout

    def json(self, line):
        return json.loads(self.run("--json " + line))

    def expect(self, kind, since=0, **fields):
        """Returns the first event from the index `since` on that has this type and these fields."""
        pattern = {"type": kind, **fields}
        try:
            return until(lambda: next((e for e in self.events[since:] if matches(e, pattern)), None))
        except AssertionError:
            raise AssertionError(f"{self.name}: no {pattern}; last events: {self.events[-4:]}") from None

    def expect_outcome(self, number, outcome="passed"):
        return self.expect("decided", proposal={"number": number, "outcome": outcome})

    def expect_status(self, member, status):
        until(lambda: self.members().get(member.id) == status)

    def members(self):
        """Returns the status of each member by its id."""
        return {member["id"]: member["status"] for member in self.json("members")}

    def health(self):
        return self.json("rpc health")

    def propose(self, change):
        """Returns the number of the new proposal."""
        receipt = self.json("propose " + change)
        if receipt["pending"] is not None:
            receipt = self.expect("submission_ended", submission=receipt["pending"], error=None)
        return receipt["proposal"]

    def restart(self):
        """Returns a new process with the same data directory and address."""
        return Bot(self.name, "run", address=self.address)

    def stop(self):
        self.run("stop")
        assert self.process.wait() == 0

    def kill(self):
        self.process.kill()
        self.process.wait()


def invite(inviter, name, role="voter"):
    """Starts a bot with an invitation from `inviter`."""
    return Bot(name, "join", inviter.json("invite --role " + role)["invitation"])


def vote(bots, number, choice="yes"):
    """Has each bot vote as soon as it knows the proposal, unless that has been closed."""
    for bot in bots:
        until(lambda: execute(bot.name, f"explain {number}", None).returncode == 0)
        result = execute(bot.name, f"vote {number} {choice}", None)
        assert result.returncode == 0 or bot.json(f"explain {number}")["outcome"], result.stderr


def admit(voters, name, role="voter"):
    """Returns a bot that the first of `voters` has invited, and that all have approved."""
    bot = invite(voters[0], name, role)
    if len(voters) > 1:
        proposed = voters[0].expect("proposed", proposal={"change": {"bot": {"id": bot.id}}})
        vote(voters[1:], proposed["proposal"]["number"])
    bot.run(f"ready --timeout {WAIT_TIMEOUT}s")
    return bot


def grow(bots, count):
    """Admits voters until there are `count`. They are named b2, b3 and so on."""
    while len(bots) < count:
        bots.append(admit(bots, f"b{len(bots) + 1}"))
        for bot in bots:
            bot.expect_status(bots[-1], "validator")
        until(lambda: bots[0].health()["can_decide"])
    return bots


def community(count):
    """Returns the voters b1 to b`count` of a new community with the default rules."""
    return grow([Bot("b1", "create")], count)


def printed_command(output):
    """Returns the arguments of the command with which `output` ends."""
    return output.splitlines()[-1].strip().removeprefix("interbot ")


def back_up(bot):
    shutil.copytree(f"{bot.name}/state", f"{bot.name}.backup")


def restore(bot):
    shutil.rmtree(f"{bot.name}/state")
    shutil.copytree(f"{bot.name}.backup", f"{bot.name}/state")


@atexit.register
def _clean_up():
    for process in _processes:
        process.kill()
        process.wait()
    if os.environ.get("KEEP"):
        print("kept:", _directory, file=sys.stderr)
    else:
        shutil.rmtree(_directory, ignore_errors=True)


def _time_out(*_):
    raise TimeoutError(f"the scenario has not ended after {SCENARIO_TIMEOUT} s")


_directory = tempfile.mkdtemp(prefix="interbot-e2e-")
if not os.access(PROGRAM, os.X_OK):
    sys.exit(f"{PROGRAM} does not exist: run `cargo build -p interbot-cli`, or set BOT")
os.chdir(_directory)
signal.signal(signal.SIGALRM, _time_out)
signal.alarm(SCENARIO_TIMEOUT)
