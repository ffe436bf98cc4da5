"""A linked bot stays within a server's flood limit. `pytest -rP` shows the figures.

The control is the same bot without interbot, in a channel of its own.
"""

import os
import signal
import time

import pytest

from testbed import until

from .deployment import QUIET_PERIOD
from .existing import FRAMEWORKS, Questions, calculate, report, start, start_twins
from .irc import CHANNEL, InspIrcd

pytestmark = pytest.mark.integrations

CONTROL = "#control"
# The seconds in which the server forgets the commands of a bot's registration.
REST_PERIOD = 15
with_and_without_fakelag = pytest.mark.parametrize("fakelag", [True, False])


def start_control(server, kind):
    server.ann.send(f"JOIN {CONTROL}")
    start(server, kind, "control", channel=CONTROL, has_interbot=False)
    server.ann.expect(nick="control", command="JOIN")


@with_and_without_fakelag
@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_two_bots_answer_100_quick_questions_once_and_sooner_than_one(testbed, kind, fakelag):
    server = InspIrcd(testbed, fakelag)
    ann = server.ann
    start_control(server, kind)
    start_twins(server, kind)
    time.sleep(REST_PERIOD)

    linked, control = Questions(ann), Questions(ann, CONTROL)
    for number in range(100):
        linked.ask(number)
        control.ask(number)
        time.sleep(0.6)
    until(lambda: not linked.unanswered())
    until(lambda: not control.unanswered() or ann.find(nick="control", command="QUIT"), 240)
    time.sleep(QUIET_PERIOD)

    report(f"{kind} control, {fakelag=}", control.answers())
    assert report(f"{kind} linked, {fakelag=}", linked.answers()) == 0
    assert linked.longest_wait() <= control.longest_wait()
    assert {line.nick for line in ann.find(command="QUIT")} <= {"control"}


@with_and_without_fakelag
@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_load_that_the_control_bears_disconnects_no_linked_bot(testbed, kind, fakelag):
    """The bot's own command nearly uses up the limit, and interbot's come on top of that."""
    server = InspIrcd(testbed, fakelag)
    ann = server.ann
    start_control(server, kind)
    start(server, kind, "bot", once=True)
    server.await_bots("bot")
    time.sleep(REST_PERIOD)

    linked, control = Questions(ann), Questions(ann, CONTROL)
    for number in range(60):
        linked.ask(number)
        control.ask(number)
        # A user has no limit of its own as a channel operator or an owner.
        ann.say(CHANNEL if number % 2 else "bot", f"!interbot nonsense{number}")
        time.sleep(1.05)

    # Eggdrop sends a line every two seconds, and has 120 to send.
    until(lambda: not control.unanswered() and not linked.unanswered(), 300)
    assert ann.find(contains="nonsense", nick="bot")
    assert not ann.find(command="QUIT")


def test_irc_bot_charges_notices_and_answers_to_one_budget(testbed):
    server = InspIrcd(testbed, fakelag=False)
    ann = server.ann
    # Each notice goes to all of the owner's nicknames.
    clones = [server.user(f"ann{number}", user="ann") for number in range(9)]
    voter, subject = testbed.community("bob", "bot")
    subject.close()
    server.irc_bot("bot")
    server.await_bots("bot")
    for clone in clones:
        clone.say(CHANNEL, "!karma tea")

    for name in "one", "two", "three":
        testbed.open(name, voter.invite("voter"))
    until(lambda: len(ann.find(contains="has karma")) == len(clones))
    until(lambda: all(len(clone.find(command="NOTICE", nick="bot")) >= 3 for clone in clones))
    assert not ann.find(command="QUIT")


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_held_lines_do_not_leave_in_a_burst(testbed, kind):
    server = InspIrcd(testbed, fakelag=False)
    start(server, kind, "bot", once=True)
    server.await_bots("bot")
    time.sleep(REST_PERIOD)

    since = len(server.ann.lines)
    os.kill(testbed.program_pid("bot"), signal.SIGSTOP)
    calculate(server.ann, range(25), 0.3, 0)
    times = [line.time for line in server.ann.find(since, nick="bot", target=CHANNEL)]
    assert min(later - first for first, later in zip(times, times[8:], strict=False)) > 2
    assert not server.ann.find(command="QUIT")


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_busy_channel_does_not_keep_a_private_answer_back(testbed, kind):
    server = InspIrcd(testbed)
    ann = server.ann
    private_command = {
        "eggdrop": """
            bind msg - !calc calc_in_private
            proc calc_in_private {nick uhost handle text} { puthelp "NOTICE $nick :[expr $text]" }
        """
    }
    start(server, kind, "bot", once=True, code=private_command.get(kind, ""))
    server.await_bots("bot")

    # The bot falls further behind with each question, so only the order can get the answer out.
    questions = Questions(ann)
    for number in range(60):
        questions.ask(number)
        if number == 4:
            ann.say("bot", "!calc 111*9")
        time.sleep(0.5)
    assert ann.find(contains="999", target="ann")


@pytest.mark.parametrize("kind", ["limnoria", "eggdrop"])
def test_bot_with_a_long_queue_repeats_no_answer(testbed, kind):
    server = InspIrcd(testbed)
    ann = server.ann
    long_reply = {
        "limnoria": """
            def manual(self, irc, msg, args):
                for number in range(52):
                    irc.reply(f"page {number}")
        """,
        "eggdrop": """
            bind msg - manual manual
            proc manual {nick args} {
                for {set n 26} {$n < 52} {incr n} { puthelp "NOTICE $nick :page $n" }
            }
        """,
    }
    start_twins(server, kind, code=long_reply[kind])
    ann.expect(ann.say("one", "manual"), "page")

    def await_end_of_reply():
        ann.expect(contains="page 51")

    answers = calculate(ann, range(3), 3, QUIET_PERIOD, end=await_end_of_reply)
    assert [[nick for nick, _ in found] for found in answers] == [["two"]] * 3
