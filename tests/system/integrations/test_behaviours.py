"""The common kinds of plugin answer once on each framework, under the server's flood limit."""

import re
import time
from typing import NamedTuple

import pytest

from testbed import until

from .deployment import QUIET_PERIOD
from .existing import FRAMEWORKS, TWINS, serve_site, start_twins
from .irc import CHANNEL, InspIrcd

pytestmark = pytest.mark.integrations


class Behaviour(NamedTuple):
    """What Ann says, what she must get, and the plugin for each framework.

    `URL` stands for a slow page. `N` is a number that differs between the bots, so that they cannot
    match their answers by the text.
    """

    questions: list[str]
    answers: list[str]
    limnoria: str
    sopel: str
    eggdrop: str
    sent_as: str = f"PRIVMSG {CHANNEL}"


HELPERS = {
    "limnoria": """
            def _fetch(self):
                return urllib.request.urlopen("URL").read().decode()
    """,
    "sopel": """
            def fetch():
                return urllib.request.urlopen("URL").read().decode()
    """,
    "eggdrop": """
            package require http
            proc fetch {} { http::data [http::geturl URL] }
    """,
}
BEHAVIOURS = {
    "quick, and bypassing the usual way to reply": Behaviour(
        questions=["!dice"],
        answers=["rolled N"],
        limnoria="""
            @commands.thread
            def dice(self, irc, msg, args):
                irc.sendMsg(ircmsgs.privmsg(msg.channel, f"rolled {time.time_ns()}"))
        """,
        sopel="""
            @plugin.command("dice")
            def dice(bot, trigger):
                bot.write(["PRIVMSG", trigger.sender], f"rolled {time.time_ns()}")
        """,
        eggdrop="""
            bind pub - !dice dice
            proc dice {nick uhost handle channel text} {
                putquick "PRIVMSG $channel :rolled [clock microseconds]"
            }
        """,
    ),
    # The timer is due during a guess. Each bot has a line of its own, and one that both have.
    "a timer beside a conversation": Behaviour(
        questions=["!quiz", "!guess tea", "!guess milk"],
        answers=["tea scores N", "milk scores N", "one hints", "two hints", "time is up"],
        limnoria="""
            def quiz(self, irc, msg, args):
                def announce():
                    for text in f"{irc.nick} hints", "time is up":
                        irc.queueMsg(ircmsgs.privmsg(msg.channel, text))
                schedule.addEvent(announce, time.time() + 2)
            def guess(self, irc, msg, args):
                time.sleep(1)
                irc.reply(f"{args[0]} scores {time.time_ns()}", prefixNick=False)
        """,
        sopel="""
            @plugin.command("quiz")
            def quiz(bot, trigger):
                def announce():
                    for text in f"{bot.nick} hints", "time is up":
                        bot.say(text)
                threading.Timer(1.5, announce).start()
            @plugin.command("guess")
            def guess(bot, trigger):
                time.sleep(1)
                bot.say(f"{trigger.group(2)} scores {time.time_ns()}")
        """,
        eggdrop="""
            bind pub - !quiz quiz
            proc quiz {nick uhost handle channel text} {
                foreach text [list "$::botnick hints" "time is up"] {
                    utimer 2 [list putserv "PRIVMSG $channel :$text"]
                }
            }
            bind pub - !guess guess
            proc guess {nick uhost handle channel text} {
                after 1000
                putserv "PRIVMSG $channel :$text scores [clock microseconds]"
            }
        """,
    ),
    # This precedes the overlapping commands, after which Limnoria threads the whole plugin.
    "blocking after a progress note": Behaviour(
        questions=["!route"],
        answers=["one moment", "N hops"],
        limnoria="""
            def route(self, irc, msg, args):
                irc.reply("one moment", prefixNick=False)
                time.sleep(6)
                irc.reply(f"{time.time_ns()} hops", prefixNick=False)
        """,
        sopel="""
            @plugin.command("route")
            @plugin.thread(False)
            def route(bot, trigger):
                bot.say("one moment")
                time.sleep(6)
                bot.say(f"{time.time_ns()} hops")
        """,
        eggdrop="""
            bind pub - !route route
            proc route {nick uhost handle channel text} {
                putserv "PRIVMSG $channel :one moment"
                after 6000
                putserv "PRIVMSG $channel :[clock microseconds] hops"
            }
        """,
    ),
    "fetching, while further lines arrive": Behaviour(
        questions=["!price tea", "!price milk", "that takes long"],
        answers=["tea costs N", "milk costs N"],
        limnoria="""
            @commands.thread
            def price(self, irc, msg, args):
                irc.reply(f"{args[0]} costs {self._fetch()}", prefixNick=False)
        """,
        sopel="""
            @plugin.command("price")
            def price(bot, trigger):
                bot.say(f"{trigger.group(2)} costs {fetch()}")
        """,
        eggdrop="""
            bind pub - !price price
            proc price {nick uhost handle channel text} {
                putserv "PRIVMSG $channel :$text costs [fetch]"
            }
        """,
    ),
    # With three questions, one answer must wait for the flood control of a bot.
    "many lines": Behaviour(
        questions=["!top teas", "!top mugs", "!top pots"],
        answers=[f"{name}-{item}-N" for name in ("teas", "mugs", "pots") for item in "abcdef"],
        limnoria="""
            def top(self, irc, msg, args):
                for item in "abcdef":
                    irc.reply(f"{args[0]}-{item}-{time.time_ns()}", prefixNick=False)
        """,
        sopel="""
            @plugin.command("top")
            def top(bot, trigger):
                words = [f"{trigger.group(2)}-{item}-{time.time_ns():0300}" for item in "abcdef"]
                bot.say(" ".join(words), max_messages=6)
        """,
        eggdrop="""
            bind pub - !top top
            proc top {nick uhost handle channel text} {
                foreach item {a b c d e f} {
                    puthelp "PRIVMSG $channel :$text-$item-[clock microseconds]"
                }
            }
        """,
    ),
    "a notice to the asker": Behaviour(
        questions=["!balance"],
        answers=["you have N"],
        sent_as="NOTICE ann",
        limnoria="""
            def balance(self, irc, msg, args):
                irc.reply(f"you have {self._fetch()}", private=True, notice=True)
        """,
        sopel="""
            @plugin.command("balance")
            def balance(bot, trigger):
                bot.notice(f"you have {fetch()}", trigger.nick)
        """,
        eggdrop="""
            bind pub - !balance balance
            proc balance {nick args} { puthelp "NOTICE $nick :you have [fetch]" }
        """,
    ),
    "a varying reply that contains its own trigger": Behaviour(
        questions=["look at tea.example"],
        answers=["tea.example has N views"],
        limnoria="""
            def doPrivmsg(self, irc, msg):
                if "tea.example" in msg.args[1]:
                    text = f"tea.example has {self._fetch()} views"
                    irc.queueMsg(ircmsgs.privmsg(msg.channel, text))
        """,
        sopel="""
            @plugin.search("tea.example")
            def views(bot, trigger):
                bot.say(f"tea.example has {fetch()} views")
        """,
        eggdrop="""
            bind pubm - "% *tea.example*" views
            proc views {nick uhost handle channel text} {
                putserv "PRIVMSG $channel :tea.example has [fetch] views"
            }
        """,
    ),
}


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_each_kind_of_plugin_answers_once(testbed, kind):
    """One pair of bots has all plugins, because starting it takes longer than most answers."""
    server = InspIrcd(testbed)
    code = HELPERS[kind] + "".join(getattr(behaviour, kind) for behaviour in BEHAVIOURS.values())
    start_twins(server, kind, code=code.replace("URL", f"{serve_site(testbed)}/slow"))
    # This also waits for the bots' last lines about their start.
    assert len(server.ann.answers("!calc 1+1")) == 1

    expected = {
        name: sorted(f"{behaviour.sent_as} {answer}" for answer in behaviour.answers)
        for name, behaviour in BEHAVIOURS.items()
    }
    assert {name: ask(server.ann, behaviour) for name, behaviour in BEHAVIOURS.items()} == expected


def ask(user, behaviour):
    """Returns all that the bots say to the questions, sorted."""
    since = len(user.lines)
    for question in behaviour.questions:
        user.say(CHANNEL, question)
        time.sleep(0.5)

    def heard():
        lines = [line for line in user.lines[since:] if line.nick in TWINS]
        return [re.sub(r"\d+", "N", f"{it.command} {it.target} {it.text}") for it in lines]

    until(lambda: len(heard()) >= len(behaviour.answers))
    time.sleep(QUIET_PERIOD)
    return sorted(heard())
