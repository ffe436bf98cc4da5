"""Real bots that are controlled through the command line. They need the fixture `program`."""

import json
import os
import shlex
import subprocess

from testbed import TIMEOUT, matches, until


def command_line(name, *arguments):
    """Returns the words that run the program with the data directory `name`."""
    return [os.environ["INTERBOT_PROGRAM"], "-d", name, *arguments]


def execute(name, line, status=0):
    """Runs a subcommand for the bot `name`, and checks its exit status unless that is None."""
    result = subprocess.run(command_line(name, *shlex.split(line)), capture_output=True, text=True)
    assert status in (None, result.returncode), (
        f"{name}: {line}: {result.returncode}, {result.stderr}"
    )
    return result


def printed_command(output):
    """Returns the arguments of the command with which `output` ends."""
    return output.splitlines()[-1].strip().removeprefix("interbot ")


class Bot:
    """A running bot, whose data directory has its name, and the events in its log."""

    def __init__(self, testbed, name, *arguments, address="127.0.0.1:0", prefix=()):
        """`address` is the value of --listen, or None. `prefix` precedes the program's name."""
        self.testbed, self.name = testbed, name
        listen = ["--listen", address] if address else []
        command = command_line(name, "--json", *arguments, "--name", name, *listen)
        self.process = testbed.spawn(*prefix, *command)
        self.events = self.process.events
        status = self.expect("started")["status"]
        self.id, self.address = status["bot"]["id"], next(iter(status["addresses"]), None)

    def spawn(self, line):
        """Runs a subcommand in the background."""
        return self.testbed.spawn(*command_line(self.name, *shlex.split(line)))

    def run(self, line):
        """Returns what a subcommand prints for people."""
        return execute(self.name, line).stdout

    def json(self, line):
        return json.loads(self.run("--json " + line))

    def expect(self, kind, since=0, **fields):
        """Returns the first event from the index `since` on that has this type and these fields."""
        return self.process.expect({"type": kind, **fields}, since)

    def expect_join_phase(self, phase):
        """Waits until the log shows the bot's application in `phase`, and returns that progress.
        The phase must last until the test acts. The bot may reach it before it logs its start."""
        at_start = self.expect("started")["status"]["joining"]
        if matches(at_start, {"phase": phase}):
            return at_start
        return self.expect("join_progress", phase=phase)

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
        return Bot(self.testbed, self.name, "run", address=self.address)

    def stop(self):
        self.run("stop")
        assert self.process.wait() == 0

    def kill(self):
        self.process.end()


def invite(inviter, name, role="voter"):
    """Starts a bot with an invitation from `inviter`."""
    return Bot(inviter.testbed, name, "join", inviter.json("invite --role " + role)["invitation"])


def vote(bots, number, choice="yes"):
    """Has each bot vote as soon as it knows the proposal, unless that has been closed."""
    for bot in bots:
        until(lambda bot=bot: execute(bot.name, f"explain {number}", None).returncode == 0)
        result = execute(bot.name, f"vote {number} {choice}", None)
        assert result.returncode == 0 or bot.json(f"explain {number}")["outcome"], result.stderr


def admit(voters, name, role="voter"):
    """Returns a bot that the first of `voters` has invited, and that all have approved."""
    bot = invite(voters[0], name, role)
    if len(voters) > 1:
        proposed = voters[0].expect("proposed", proposal={"change": {"bot": {"id": bot.id}}})
        vote(voters[1:], proposed["proposal"]["number"])
    bot.run(f"ready --timeout {TIMEOUT}s")
    return bot


def grow(bots, count):
    """Admits voters until there are `count`. They are named b2, b3 and so on."""
    while len(bots) < count:
        bots.append(admit(bots, f"b{len(bots) + 1}"))
        for bot in bots:
            bot.expect_status(bots[-1], "voter")
        until(lambda: bots[0].health()["can_decide"])
    return bots


def community(testbed, count):
    """Returns the voters b1 to b`count` of a new community with the default rules."""
    return grow([Bot(testbed, "b1", "create")], count)
