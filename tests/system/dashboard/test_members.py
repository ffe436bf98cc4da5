"""The dashboard's proposals, applicants and invitations."""

import time

import pytest

from bots import Bot, admit, execute
from testbed import until

from .page import check_layouts, open_dashboard, submit

NO_CUTOFF = 2**64 - 1
WEEK = 7 * 86_400


def admit_key(voter, name, role):
    """Makes a bot that never runs a member."""
    voter.propose(f"admit {execute(name, 'keygen').stdout} --role {role} --name {name}")


def open_change(browser, name, action):
    browser.press("#members", name)
    browser.press("dialog", action)
    if action == "Change role":
        browser.fill("dialog [name=role]", "reader")


def propose_cutoff(browser, bot, text):
    """Proposes the open dialog's change with the option `text`, and returns the cutoff."""
    options = "[...document.querySelector('dialog [name=cutoff]').options]"
    [value] = browser.evaluate(f"{options}.filter((o) => o.text == {text!r}).map((o) => o.value)")
    count = len(bot.json("proposals --all"))
    submit(browser, cutoff=value)
    until(lambda: not browser.text("dialog[open]"))
    [proposal] = until(lambda: bot.json("proposals --all")[count:])
    return proposal["change"]["cutoff_at"]


def from_now(seconds):
    return pytest.approx((time.time() + seconds) * 1000, abs=600_000)


def test_cutoffs_describe_the_proposals_that_they_make(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    for name in "one", "two", "three":
        admit_key(ann, name, "learner")
    admit_key(ann, "watcher", "reader")
    open_dashboard(browser, ann)

    def default():
        return browser.text("dialog [name=cutoff] :checked")

    open_change(browser, "one", "Remove")
    assert "decides at once" in browser.text("dialog")
    assert default() == "What it has written until now"
    check_layouts(browser, "cutoff-at-once")
    assert propose_cutoff(browser, ann, default()) == from_now(0)

    bob = admit([ann], "eggbot")
    browser.wait_for("#checks", "2 of 2 voters")

    open_change(browser, "two", "Remove")
    assert "If you expect vandalism" in browser.text("dialog")
    assert default() == "All, whenever it is written"
    check_layouts(browser, "cutoff-removal")
    assert propose_cutoff(browser, ann, default()) == NO_CUTOFF

    open_change(browser, "three", "Change role")
    assert "If you expect vandalism" in browser.text("dialog")
    assert default() == "All until the voting period ends"
    check_layouts(browser, "cutoff-demotion")
    assert propose_cutoff(browser, ann, default()) == from_now(WEEK)

    open_change(browser, "watcher", "Remove")
    assert "always been a reader, nothing is valid" in browser.text("dialog")
    assert default() == "Only what is valid now"
    check_layouts(browser, "cutoff-reader")
    assert propose_cutoff(browser, ann, default()) == 0

    open_change(browser, bob.name, "Remove")
    assert propose_cutoff(browser, ann, "What it has written until now") == from_now(0)
    assert not browser.errors, browser.errors
