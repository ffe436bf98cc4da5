"""Real bots for the cases in this folder: each a process, all on loopback, in a temporary folder of their own.

BOT is the program (default: target/debug/interbot in the working directory); with KEEP=1 the folder stays."""

import atexit, json, os, shutil, signal, subprocess, sys, tempfile, threading, time

BOT = os.path.abspath(os.environ.get("BOT", "target/debug/interbot"))
LIMIT = 170  # seconds that one case may take at most, on a busy machine
ALL = []


class Bot:
    """A running bot."""

    def __init__(self, name, *args, address="127.0.0.1:0"):
        self.name, self.events, self.errors = name, [], []
        self.news = threading.Condition()
        args = [*args, "--key", name + ".key", "--listen", address, "--find"]
        pipe = subprocess.PIPE
        self.process = subprocess.Popen([BOT, *args], stdin=pipe, stdout=pipe, stderr=pipe)
        ALL.append(self)
        threading.Thread(target=self._read, daemon=True).start()
        threading.Thread(target=self._read_errors, daemon=True).start()
        started = self.wait("community")
        assert started, f"{name} does not start: {self.errors}"
        self.id, self.address = started["this_bot"], self.wait("listening")["address"]

    def _read(self):
        for line in self.process.stdout:
            with self.news:
                self.events.append({**json.loads(line), "received_at": time.time()})
                self.news.notify_all()

    def _read_errors(self):
        for line in self.process.stderr:
            self.errors.append(line.decode(errors="replace").strip())

    def say(self, line):
        self.process.stdin.write(line.encode() + b"\n")
        self.process.stdin.flush()

    def wait(self, event, when=lambda e: True, t=40, since=0, **fields):
        """The first such event, also one that came before; None after `t` seconds, or when the bot has ended."""
        end, at = time.time() + t, since
        with self.news:
            while True:
                for e in self.events[at:]:
                    if e["event"] == event and all(e.get(k) == v for k, v in fields.items()) and when(e):
                        return e
                at = len(self.events)
                left = end - time.time()
                if left <= 0 or (self.process.poll() is not None and not self.news.wait(0.3)):
                    return None
                self.news.wait(min(left, 0.5))

    def ask(self, line, event, **fields):
        """Types a line, and returns the next such event."""
        since = len(self.events)
        self.say(line)
        return self.expect(event, since=since, **fields)

    def expect(self, event, **fields):
        """Works like `wait`, but fails the case if the event does not occur."""
        found = self.wait(event, **fields)
        assert found, f"{self.name}: no `{event}` with {fields}; last events: {self.events[-4:]}"
        return found

    def restart(self):
        """Returns a new process with the same key, stored state and address."""
        return Bot(self.name, "run", address=self.address)

    def quit(self):
        self.say("quit")
        self.process.wait(20)

    def kill(self):
        self.process.kill()
        self.process.wait()


def key(name):
    """A new key NAME.key; returns its id."""
    made = subprocess.run([BOT, "keygen", name + ".key"], capture_output=True, text=True, timeout=60)
    assert made.returncode == 0, made.stderr
    return made.stdout.strip()


def invite(inviter, name, role=""):
    """Starts a bot with a new key and an invitation from `inviter`."""
    key(name)
    return Bot(name, "join", inviter.ask("invite " + role, "invitation")["line"], "--name", name)


def admit(voters, name, role=""):
    """Returns a bot that the first of `voters` has invited, and that all have approved."""
    bot = invite(voters[0], name, role)
    if len(voters) > 1:
        vote(voters[1:], voters[0].expect("proposed", who=bot.id)["proposal"])
    bot.expect("joining", state="member")
    return bot


def community(count):
    """Returns the voters b1 to b`count` of a new community with the default rules."""
    key("b1")
    bots = [Bot("b1", "found", "--name", "b1")]
    while len(bots) < count:
        bots.append(admit(bots, f"b{len(bots) + 1}"))
        for bot in bots:
            bot.expect("member_changed", who=bots[-1].id, status="validator")
    return bots


def propose(bot, change):
    """Returns the number of the new proposal."""
    submission = bot.ask("propose " + change, "submitted")["submission"]
    return bot.expect("submission_committed", submission=submission)["proposal"]


def vote(bots, number, choice="yes"):
    """Has each bot vote as soon as it has shown the proposal, or has seen it closed."""
    for bot in bots:
        until(lambda: any(e.get("proposal") == number for e in bot.events if e["event"] in ("proposed", "decided")))
        bot.say(f"vote {number} {choice}")


def members(bot):
    """Returns the status of each member by its id, according to `bot`."""
    since = len(bot.events)
    bot.say("members\nrules")
    bot.expect("rules", since=since)
    return {e["who"]: e["status"] for e in bot.events[since:] if e["event"] == "member"}


def until(condition, seconds=40):
    """Polls `condition`, and fails the case if it stays false."""
    deadline = time.time() + seconds
    while not condition():
        assert time.time() < deadline, f"condition still false after {seconds} s"
        time.sleep(0.05)


def recover(initiator, voters, followers):
    """Performs the recovery recipe of the owners' guide, typing the commands that the bots print."""
    preview = initiator.ask("recover " + " ".join(bot.name for bot in voters), "preview")
    follow = quoted_command(initiator.ask(quoted_command(preview), "confirmed"))
    for bot in followers:
        fetched = bot.ask(follow, "checkpoint_fetched")
        assert sorted(fetched["voters"]) == sorted(voter.id for voter in voters), fetched
        bot.ask(quoted_command(fetched), "confirmed")
    return preview


def quoted_command(event):
    """Returns the last command that the event's text tells the owner to type."""
    return event["says"].split("`")[-2]


def verdict(holds, saw):
    print(saw, flush=True)
    sys.exit(0 if holds else 1)


def _end():
    for bot in ALL:
        if bot.process.poll() is None:
            bot.kill()
    os.chdir("/")
    if os.environ.get("KEEP"):
        print("kept:", FOLDER, file=sys.stderr)
    else:
        shutil.rmtree(FOLDER, ignore_errors=True)


def _late(*_):
    print(f"no end after {LIMIT} s", flush=True)
    sys.exit(1)


def _crash(kind, what, trace):
    sys.__excepthook__(kind, what, trace)
    print(f"{kind.__name__}: {what}", flush=True)
    _end()
    os._exit(2)


if not os.access(BOT, os.X_OK):
    sys.exit(f"{BOT} is not there: run `cargo build -p interbot-cli` first, or set BOT")
FOLDER = tempfile.mkdtemp(prefix="case-")
os.chdir(FOLDER)
atexit.register(_end)
sys.excepthook = _crash
signal.signal(signal.SIGALRM, _late)
signal.alarm(LIMIT)
