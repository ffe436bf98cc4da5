"""Real bots for the cases in this folder: each a process, all on loopback, in a temporary folder of their own.

BOT is the program (default: target/debug/interbot in the working directory); with KEEP=1 the folder stays."""

import atexit, json, os, shutil, signal, subprocess, sys, tempfile, threading, time

BOT = os.path.abspath(os.environ.get("BOT", "target/debug/interbot"))
LIMIT = 170  # seconds that one case may take at most, on a busy machine
ALL = []


class Bot:
    """A running bot."""

    def __init__(self, name, *args):
        self.name, self.events, self.errors = name, [], []
        self.news = threading.Condition()
        args = [*args, "--key", name + ".key", "--listen", "127.0.0.1:0"]
        pipe = subprocess.PIPE
        self.process = subprocess.Popen([BOT, *args], stdin=pipe, stdout=pipe, stderr=pipe)
        ALL.append(self)
        threading.Thread(target=self._read, daemon=True).start()
        threading.Thread(target=self._read_errors, daemon=True).start()
        assert self.wait("listening"), f"{name} does not start: {self.errors}"

    def _read(self):
        for line in self.process.stdout:
            with self.news:
                self.events.append(json.loads(line))
                self.news.notify_all()

    def _read_errors(self):
        for line in self.process.stderr:
            self.errors.append(line.decode(errors="replace").strip())

    def say(self, line):
        self.process.stdin.write(line.encode() + b"\n")
        self.process.stdin.flush()

    def wait(self, event, when=lambda e: True, t=60, since=0, **fields):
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
        return self.wait(event, since=since, **fields)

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


def invite(sponsor, name):
    """Starts a new bot with an invitation of this member."""
    id, line = key(name), sponsor.ask("invite", "invitation")["line"]
    bot = Bot(name, "join", line, "--words", name)
    bot.id = id
    return bot


def village(count, window="5s"):
    """A community of b1 to b`count`, all linked with b1; all have their vote."""
    id = key("b1")
    bots = [Bot("b1", "found", "--window", window)]
    bots[0].id = id
    bots += [invite(bots[0], f"b{at}") for at in range(2, count + 1)]
    for bot in bots:
        assert bot.wait("height", voters=count, this_bot_votes=True), f"{bot.name} has no vote: {bot.events[-2:]}"
    return bots


def propose(bot, what):
    """The question that came of it."""
    asked = bot.ask("propose " + what, "proposed", vouched_by=bot.id)
    assert asked, f"{bot.name} cannot ask: {bot.events[-2:]}"
    return asked["question"]


def vote(bots, question, what="yes"):
    """All these answer, as soon as they were asked."""
    for bot in bots:
        assert bot.wait("proposed", question=question), f"{bot.name} was not asked"
        bot.say(f"vote {what} {question}")


def members(bot):
    """Ids of all whom this bot counts as members, with how they stand."""
    since = len(bot.events)
    bot.say("members\nrules")
    bot.wait("rules", since=since)
    return {e["who"]: e["standing"] for e in bot.events[since:] if e["event"] == "member"}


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
