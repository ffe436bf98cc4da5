"""Bots of all kinds in one channel."""

import signal
import sys
import time

import pytest

from testbed import until

from .deployment import QUIET_PERIOD, count_voters
from .irc import CHANNEL, PartyLine

pytestmark = pytest.mark.integrations


def test_new_bots_of_all_kinds_form_one_community(testbed, server):
    ann, bots = server.ann, ["egg", "lim", "tea"]
    weather = """
        set interbot(offer) weather
        bind pub - !weather weather
        proc weather {nick uhost handle channel text} { putserv "PRIVMSG $channel :rain in $text" }
    """
    server.eggdrop("egg", more=weather)
    server.limnoria("lim")
    server.irc_bot("tea")
    server.await_bots(*bots)
    for bot in bots:
        ann.ask(bot, f'!interbot learn {bot} = süß 🍵 [x] $y \\ "', "Learned")

    invitation = ann.ask("lim", "!interbot invite voter", "ibot1")
    party_line = PartyLine(testbed, "egg")
    party_line.ask(f".interbot join \x02{invitation}\x02", "interbot: The bot has moved")
    until(lambda: count_voters(testbed.connect("lim")) == 2)

    since = ann.say("tea", "!interbot join " + party_line.ask(".interbot invite voter", "ibot1"))
    ann.expect(since, "vote 2 yes", nick="lim", command="NOTICE")
    assert "tea" in ann.ask("lim", "!interbot vote 2 yes", "yes")
    ann.expect(since, "has moved", nick="tea", command="NOTICE")
    for bot, key in zip(bots, bots[1:] + bots, strict=False):
        ann.ask(bot, f"!what {key}", f'{key} = süß 🍵 [x] $y \\ "')
    for bot in ["lim", "tea"]:
        ann.ask(bot, "!interbot offers", "weather")
        ann.expect(ann.say(CHANNEL, f"{bot}: weather Köln"), "rain in Köln", nick=bot)

    impostor = server.user("ann_", user="eve")
    for bot in bots:
        impostor.ask(bot, "!interbot vote 1 yes", "only for this bot's owners")
    assert impostor.answers("rust++") == ["ann_: `rust` now has karma 1."]
    ann.ask("egg", "!learn wave = <action>waves at $who", "Learned")
    assert impostor.answers("!what wave") == ["\x01ACTION waves at ann_\x01"]

    testbed.kill_program("egg")
    testbed.kill_program("lim")
    ann.ask("tea", "!learn milk = cold", "Learned")
    for bot in bots:
        ann.ask(bot, "!what milk", "milk = cold")


def test_one_bot_answers_with_any_nickname_and_reply_format(testbed, server):
    names = ["egg", "lim", "tea"]
    bots = testbed.community(*names)
    bots[0].api.chat_learn(key="tea", text="hot")
    for name, bot in zip(names, bots, strict=True):
        until(lambda bot=bot: bot.api.chat_get_fact(key="tea"))
        server.user(name, channel=None)
    for bot in bots:
        bot.close()
    server.eggdrop("egg")
    server.limnoria("lim", more={"reply.withNickPrefix": False})
    server.irc_bot("tea")
    server.await_bots("egg_", "lim_", "tea_")
    await_two_links(testbed, ["egg", "lim"])

    # The same question twice is two questions.
    for _ in range(2):
        assert server.ann.answers("!what tea") in (["ann: tea = hot"], ["tea = hot"])
    for nick in ["egg_", "lim_"]:
        server.ann.expect(server.ann.say(CHANNEL, f"{nick}: what tea"), "tea = hot", nick=nick)
    # The remaining bot takes over from one that has stopped and one that has died.
    testbed.processes["tea"].send_signal(signal.SIGTERM)
    server.ann.expect(nick="tea_", command="QUIT")
    assert testbed.processes["tea"].wait() == 0
    testbed.kill("egg")
    assert server.ann.answers("!what tea") == ["tea = hot"]


def test_slow_bots_answer_each_question_once_although_one_is_killed(testbed, server):
    ann, names = server.ann, ["b1", "b2", "b3"]
    for bot in testbed.community(*names):
        bot.close()
    for name in names:
        arguments = [name, str(server.port), testbed.data_dir(name), testbed.address(name)]
        testbed.start(name, sys.executable, "-m", "integrations.slow_bot", *arguments)
        ann.expect(nick=name, command="JOIN")
    await_two_links(testbed, names)

    questions = [f"question {number}" for number in range(50)]
    for question in questions:
        ann.say(CHANNEL, question)
    until(lambda: sum(testbed.log(name).count("claimed") for name in names) == len(questions))
    busiest = max(names, key=lambda name: testbed.log(name).count("claimed"))
    testbed.kill_program(busiest)
    testbed.kill(busiest)

    until(lambda: len(ann.find(contains="answer to")) >= len(questions))
    # A second answer would take as long as the first.
    time.sleep(20 + QUIET_PERIOD)
    answers = ann.find(contains="answer to")
    assert sorted(line.text for line in answers) == sorted(f"answer to {q}" for q in questions)
    assert busiest not in {line.nick for line in answers}


def await_two_links(testbed, names):
    for bot in map(testbed.connect, names):
        until(lambda bot=bot: bot.status().links >= 2)
