"""Users, an operator and three linked bots do ordinary things at random.

Whenever it is calm, each question must get exactly one answer. `DAY_SEEDS` lists the seeds, each of
which selects the server and the events.
"""

import contextlib
import itertools
import os
import random
import re
import time
from typing import NamedTuple

import pytest

from testbed import TIMEOUT, until

from .deployment import QUIET_PERIOD
from .existing import await_links, link, start
from .irc import CHANNEL, PASSWORD, InspIrcd, IrcServer

pytestmark = pytest.mark.integrations

SEEDS = [int(seed) for seed in os.environ.get("DAY_SEEDS", "1").split()]
ROUNDS = 3
EVENTS_PER_ROUND = 12
CHANNELS = [CHANNEL, "#milk", "#rust", "#void"]
USERS = ["joe", "kim", "lou", "max", "ned"]
# A visitor who asks more at once is beyond the documented rate limit.
QUESTIONS_PER_USER = 5
QUESTION = re.compile(r"^!(both|learn|only|whatis)|\+\+$|: karma q")


def modern_inspircd(testbed):
    names = "cap hostcycle ircv3 ircv3_chghost ircv3_servertime namesx uhnames".split()
    return InspIrcd(testbed, more="".join(f'<module name="{name}">' for name in names))


SERVERS = [IrcServer, InspIrcd, modern_inspircd]

# Each bot has `both`, and offers a command of its own. No bot may take `!bait` for a command.
PLUGINS = {
    "limnoria": """
        def both(self, irc, msg, args): irc.reply(f"!bait {args[0]}", prefixNick=False)
        def bait(self, irc, msg, args): irc.reply(f"bitten {args[0]}")
        def onlylimnoria(self, irc, msg, args): irc.reply(f"got {args[0]}")
    """,
    "sopel": """
        @plugin.commands("both", "bait", "onlysopel")
        def own(bot, trigger):
            word = {"both": "!bait", "bait": "bitten", "onlysopel": "got"}[trigger.group(1)]
            bot.say(f"{word} {trigger.group(2)}")
    """,
    "eggdrop": """
        proc own {word nick uhost handle channel text} { putserv "PRIVMSG $channel :$word $text" }
        bind pub - !both {own !bait}
        bind pub - !bait {own bitten}
        bind pub - !onlyeggdrop {own got}

        proc evaluate {nick uhost handle text} { catch {uplevel #0 $text} }
        bind msg n tcl evaluate
    """,
}
BOTS = list(PLUGINS)
# What an owner tells each bot. The first order makes it join.
ORDERS = {
    "limnoria": ["join {}", "part {}", "reload Interbot"],
    "sopel": ["!join {}", "!part {}", "!reload interbot"],
    "eggdrop": [
        "tcl channel add {} -inactive",
        "tcl channel remove {}",
        "tcl channel set {} +inactive",
        "tcl rehash",
    ],
}


def start_bots(server):
    """Starts bots that answer once in all channels, and share factoids and karma."""
    names = " ".join(CHANNELS)
    limnoria = {f"plugins.Interbot.{it}": True for it in ("answerOnce", "factoids", "karma")}
    sopel = "factoids = true\nkarma = true\nanswer_once ="
    sopel += "".join(f'\n "{channel}"' for channel in CHANNELS)
    # Eggdrop would otherwise punish the operator, and stay away for a minute after a KILL.
    eggdrop = f"""
        array set interbot {{answer-once {{{names}}} factoids 1 karma 1}}
        foreach kind {{chan join nick kick deop}} {{
            set global-flood-$kind 0:0
            channel set {CHANNEL} flood-$kind 0:0
        }}
        set server-cycle-wait 3
    """
    options = {
        "limnoria": {"more": limnoria, "once": True},
        "sopel": {"more": sopel, "plugins": ["admin"]},
        "eggdrop": {"more": eggdrop},
    }

    link(server.testbed, *BOTS)
    for bot in BOTS:
        start(server, bot, bot, offer=[f"only{bot}"], code=PLUGINS[bot], **options[bot])
    await_links(server, *BOTS)


class Question(NamedTuple):
    channel: str
    text: str
    # The word that identifies the answers, and a text that one of them must contain.
    key: str
    expected: str


class Day:
    """Knows each user and bot by its user name, which never changes."""

    def __init__(self, server, seed):
        self._server = server
        self._random = random.Random(seed)
        self._numbers = itertools.count(1000)
        self._users = {}
        self._ann = server.ann
        # After a `WHO`, ngIRCd ignores its sender for seconds, so several users take turns.
        self._observers = itertools.cycle([server.operator(f"oper{it}") for it in range(8)])

        self._ann.run(f"OPER oper {PASSWORD}")
        self._ann.run(f"JOIN {','.join(CHANNELS)}")
        start_bots(server)
        for bot, channel in zip(BOTS, CHANNELS[1:], strict=True):
            self._ann.say(bot, ORDERS[bot][0].format(channel))
        for user in USERS:
            self._connect(user, self._random.choice(CHANNELS))

    def _who(self, mask="*"):
        """Asks the server for the nicknames in a channel or on the network, by user name."""
        observer = next(self._observers)
        since = len(observer.lines)
        observer.send(f"WHO {mask}")
        observer.expect(since, command="315")
        replies = [line.text.split() for line in observer.find(since, command="352")]
        return {words[1].lstrip("~"): words[4] for words in replies}

    def _places(self):
        return {channel: self._who(channel) for channel in CHANNELS}

    def _connect(self, user, channels):
        if user in self._users:
            self._users[user].quit()

        # The user gets another nickname if the usual one is taken.
        is_taken = user in map(str.lower, self._who().values())
        nick = f"guest{next(self._numbers)}" if is_taken else user
        host = f"127.0.1.{1 + USERS.index(user)}"
        self._users[user] = self._server.user(nick, user=user, host=host, channel=None)
        self._users[user].run(f"JOIN {channels}")

    def draw_event(self):
        """Returns a list of actors and lines, where `<NAME>` stands for the nickname at that time.

        Some events fail, as they do in life.
        """
        choice = self._random.choice
        user = choice(USERS)
        bot = choice(BOTS)
        anyone = choice(USERS + BOTS)
        channel = choice([str, str, str.upper])(choice(CHANNELS))
        several = ",".join(self._random.sample(CHANNELS, choice([2, 3])))
        nick = choice([anyone, bot, f"guest{choice('123')}", f"[{user}]", user.upper()])
        order = "ann", f"PRIVMSG <{bot}> :{choice(ORDERS[bot]).format(channel)}"
        kill = "ann", f"KILL <{bot}> :bye"

        events = [
            [(user, f"JOIN {channel}")],
            [(user, f"JOIN {several}")],
            [(user, f"PART {channel}")],
            [(user, "JOIN 0")],
            [(user, f"NICK {nick}")],
            [(user, f"AWAY :{choice(['', 'tea'])}")],
            [(user, f"reconnect {several}")],
            [("ann", f"TOPIC {channel} :day {next(self._numbers)}")],
            [("ann", f"MODE {channel} {choice('+-')}{choice('ov')} <{anyone}>")],
            [("ann", f"KICK {channel} <{user}>")],
            [("ann", f"KICK {channel} <{bot}>")],
            [("ann", f"SANICK <{bot}> {choice([nick, bot, bot.upper(), f'{bot}2'])}")],
            [("ann", f"CHGHOST <{anyone}> cloak{next(self._numbers)}.example")],
            # The bot returns to find its nickname taken, until its holder quits.
            [kill, (user, f"NICK {bot}"), ("ann", "wait"), (user, f"reconnect {several}")],
            *[[order]] * 4,
        ]
        return choice([*events, *events, [kill]])

    def carry_out(self, actor, line):
        print("event:", actor, line)
        if line == "wait":
            self._await_calm()
        elif line.startswith("reconnect"):
            self._connect(actor, line.split()[1])
        else:
            line = re.sub(r"<(\w+)>", lambda match: self._who().get(match[1], "nobody"), line)
            self._users.get(actor, self._ann).run(line)

    def _await_calm(self):
        """Waits until all bots answer their owner and nobody moves. Returns who is where."""

        def calm_places():
            until(lambda: set(BOTS) <= set(self._who()))
            places = self._places()
            time.sleep(QUIET_PERIOD)
            # A bot's answer follows the lines that it has queued after a join.
            return all(map(self._is_linked, BOTS)) and places == self._places() and places

        return until(calm_places, 3 * TIMEOUT)

    def _is_linked(self, bot):
        nick = self._who().get(bot, "nobody")
        since = self._ann.say(nick, "!interbot members")
        answers = wait_for(lambda: self._ann.find(since, "online", nick=nick), 2 * QUIET_PERIOD)
        return answers and "offline" not in answers[0].text

    def check_answers(self):
        """Asks in each channel that has a bot. Returns the number of questions, and the misses."""
        before = self._await_calm()
        since = len(self._ann.lines)
        questions = self._ask_all(before, since)
        after = self._places()

        misses = []
        for question in questions:
            answers = self._answers(question, since)
            count = sum(other.key == question.key for other in questions)
            if len(answers) == count and sum(question.expected in it for it in answers) == 1:
                continue

            miss = f"{question} gets {answers} among {before[question.channel]}"
            # A bot may rejoin or regain its nickname by itself, and miss a question meanwhile.
            if before[question.channel] != after[question.channel] and len(answers) < count:
                print(f"excused: {miss}, and then {after[question.channel]}")
            else:
                misses.append(miss)
        return len(questions), misses

    def _ask_all(self, places, since):
        turns = dict.fromkeys(USERS, QUESTIONS_PER_USER)
        waves = [self._questions(channel, places[channel]) for channel in CHANNELS]
        asked = []

        for wave in zip(*waves, strict=True):
            for question in itertools.chain(*wave):
                self._next_asker(turns, places[question.channel]).say(
                    question.channel, question.text
                )
                asked.append(question)
            wait_for(lambda: self._have_answers(asked, since), TIMEOUT)

        time.sleep(QUIET_PERIOD)
        return asked

    def _next_asker(self, turns, present):
        """Returns the present user who has the most turns left, or else the owner."""
        candidates = [user for user in USERS if user in present and turns[user]]
        if not candidates:
            return self._ann
        user = max(candidates, key=turns.get)
        turns[user] -= 1
        return self._users[user]

    def _questions(self, channel, nicks):
        """Returns two waves of questions. The second reads what the first has written."""
        bots = [nicks[bot] for bot in BOTS if bot in nicks]
        if not bots:
            return [], []

        both, fact, name, *calls = (f"q{next(self._numbers)}" for _ in range(3 + len(BOTS)))
        writes = [
            Question(channel, f"!both {both}", both, "!bait"),
            Question(channel, f"!learn {fact} = hot", fact, "Learned"),
            Question(channel, f"{name}++", name, "now has karma 1"),
        ]
        for bot, key in zip(BOTS, calls, strict=True):
            writes.append(Question(channel, f"!only{bot} {key}", key, "got"))
        reads = [
            Question(channel, f"!whatis {fact}", fact, "= hot"),
            Question(channel, f"{bots[-1]}: karma {name}", name, "` has karma 1"),
        ]
        return writes, reads

    def _answers(self, question, since):
        """Returns the lines in the question's channel that have its key, and are no questions."""
        lines = self._ann.find(since, question.key)
        lines = [line.text for line in lines if line.target.lower() == question.channel]
        return [text for text in lines if not QUESTION.search(text)]

    def _have_answers(self, questions, since):
        return all(
            any(question.expected in text for text in self._answers(question, since))
            for question in questions
        )


def wait_for(probe, timeout):
    """Like `until`, but returns `None` after the timeout."""
    with contextlib.suppress(AssertionError):
        return until(probe, timeout)


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("seed", SEEDS)
def test_each_question_gets_one_answer_on_a_lively_network(testbed, seed):
    day = Day(SERVERS[seed % len(SERVERS)](testbed), seed)
    events = [day.draw_event() for _ in range(ROUNDS * EVENTS_PER_ROUND)]

    total = 0
    for first in range(0, len(events), EVENTS_PER_ROUND):
        for actor, line in itertools.chain(*events[first : first + EVENTS_PER_ROUND]):
            day.carry_out(actor, line)
        count, misses = day.check_answers()
        assert not misses, "\n".join(misses)
        total += count

    print(f"figure: seed {seed}: {len(events)} events, {total} questions")
    assert total
    for bot in BOTS:
        assert not re.findall("Traceback|Tcl error|Uncaught|Unexpected \\w+Error", testbed.log(bot))
