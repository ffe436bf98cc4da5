"""The dashboard's proposals, applicants and invitations."""

import re
import shlex
import time

import pytest

from bots import Bot, admit, command_line, community, execute, invite
from testbed import until

from .page import SlowLine, check_layouts, open_dashboard, submit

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
    assert default() == "All, whenever it is written"
    check_layouts(browser, "cutoff-at-once")
    assert propose_cutoff(browser, ann, default()) == NO_CUTOFF

    # An invitation that is made before the removal passes is no yes vote (M-61.2).
    ann.expect("member_removed", member={"name": "one"})
    bob = admit([ann], "eggbot")
    browser.wait_for("#checks", "2 of 2 voters")

    open_change(browser, "two", "Remove")
    assert "If you expect vandalism" in browser.text("dialog")
    assert default() == "All, whenever it is written"
    check_layouts(browser, "cutoff-removal")
    assert "rewrote" not in browser.text("dialog")
    browser.fill("dialog [name=cutoff]", "1d")
    assert "rewrote" in browser.text("dialog")
    check_layouts(browser, "cutoff-dated")
    browser.fill("dialog [name=cutoff]", "")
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


def test_actions_are_listed_until_they_are_committed(program, testbed, browser):
    ann, *others = community(testbed, 3)
    own = ann.propose("amend voting-period=3d")
    foreign = others[0].propose("amend voting-period=4d")
    until(lambda: not any(bot.health()["pending_submissions"] for bot in (ann, *others)))
    open_dashboard(browser, ann)
    browser.wait_for("#proposals", "4d")
    for bot in others:
        bot.stop()
    browser.wait_for("#problem", "othing can be decided")
    assert "while nothing can be decided" in browser.text("#invite")
    assert "Create invitation" not in browser.text("#invite")

    def act(article, text):
        browser.press(f"#proposals article:{article}-child", text)
        submit(browser)
        until(lambda: not browser.text("dialog[open]"))

    act("first", "Vote no")
    act("last", "Withdraw")
    ann.run("rename annie")

    # The list is the bot's, so a new dashboard has it too.
    open_dashboard(browser, ann)
    assert browser.text("#pending li:nth-child(1)") == f"vote no on proposal {foreign}"
    assert browser.text("#pending li:nth-child(2)") == f"withdraw proposal {own}"
    assert browser.text("#pending li:nth-child(3)").startswith('propose to rename "b1"')
    assert "3 pending actions" in browser.text("#checks")
    check_layouts(browser, "pending")

    for bot in others:
        bot.restart()
    browser.wait_for("#proposals", "annie")
    until(lambda: not browser.text("#pending"))
    assert "Create invitation" in browser.text("#invite")
    assert not browser.errors, browser.errors


def test_banner_names_the_applicants_that_wait(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    cleo = admit([ann], "newsbot", role="learner")
    bob = admit([ann], "eggbot")
    ann.expect_status(bob, "voter")
    until(lambda: ann.health()["can_decide"])
    for days in 3, 4, 5:
        ann.propose(f"amend voting-period={days}d")
    open_dashboard(browser, ann)

    browser.press("#proposals", "Withdraw")
    assert "slot stays used" in browser.text("dialog")
    check_layouts(browser, "withdraw")
    submit(browser)
    browser.wait_for("#decisions", "withdrawn")

    guest = invite(ann, "a guest", role="reader")
    browser.wait_for("#due", "slots for proposals are used")
    assert '"a guest"' in browser.text("#due")
    for_bob = browser.text("#due code")
    invite(cleo, "friend", role="learner")
    browser.wait_for("#due", "It was invited by newsbot")
    assert "ask another voter to run it" in browser.text("#due")
    assert "All checks pass" not in browser.text("body")
    check_layouts(browser, "applicants")

    bob.run(shlex.join(shlex.split(for_bob)[1:]))
    ann.expect("proposed", proposal={"change": {"bot": {"id": guest.id, "name": guest.name}}})
    until(lambda: "a guest" not in browser.text("#due"))

    open_dashboard(browser, cleo)
    browser.wait_for("#due", "Ask a voter")
    assert "has no vote" in browser.text("#access")
    assert guest.id in browser.text("#proposals")
    check_layouts(browser, "learner")
    assert not browser.errors, browser.errors


def test_text_of_an_invitation_follows_that_invitation(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    older = ann.json("invite")["id"]
    open_dashboard(browser, ann)

    # A snapshot from before the invitation arrives after it.
    line = SlowLine(browser, "snapshot")
    until(line.requests)
    browser.click("#invite button")
    text = until(lambda: browser.text("#invitation .id"))
    assert "interbot join - --name NAME" in browser.text("#invitation")
    line.deliver(0)
    assert browser.text("#invitation .id") == text

    browser.press("#invitations", older)
    submit(browser)
    browser.wait_for("#receipt", "revoked")
    line.deliver(1)
    assert browser.text("#invitation .id") == text

    Bot(testbed, "guest", "join", text).run("ready")
    for index in 2, 3:
        line.deliver(index)
    assert "has been used" in browser.text("#invitation")
    assert text not in browser.text("body")
    check_layouts(browser, "used-invitation")
    assert not browser.errors, browser.errors


def test_invitations_can_be_told_apart_in_local_time(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    admit_key(ann, "gone", "learner")
    ann.propose("remove gone --cutoff 1d")
    ann.run("invite --role learner")
    browser.send("Emulation.setTimezoneOverride", timezoneId="Asia/Kathmandu")
    open_dashboard(browser, ann)
    browser.wait_for("#decisions", "keeping the data")

    browser.click("#invite button")
    until(lambda: browser.text("#invitations tbody").count("learner") == 2)
    newest = browser.text("#invitations button")
    assert f"Invitation {newest}, for a learner" in browser.text("#invitation")
    assert f"until {browser.text('#invitations time')}" in browser.text("#invitation")
    assert not re.search(r"\d:\d\dZ", browser.text("body"))
    check_layouts(browser, "two-invitations")
    assert not browser.errors, browser.errors


def test_bot_without_a_name_shows_its_short_id(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    cleo = admit([ann], "newsbot", role="learner")
    open_dashboard(browser, ann)

    def join(directory, inviter):
        invitation = inviter.json("invite --role learner")["invitation"]
        command = command_line(directory, "--json", "join", invitation, "--no-listen")
        return testbed.spawn(*command).expect({"type": "started"})["status"]["bot"]["id"][:12]

    member, applicant = join("member", ann), join("applicant", cleo)
    browser.wait_for("#members", member)
    browser.wait_for("#requests", applicant)
    browser.wait_for("#due", f"{applicant} waits")
    assert member in ann.run("members").splitlines()[1].split()[0]
    check_layouts(browser, "unnamed")
    browser.press("#members", member)
    browser.press("dialog", "Remove")
    assert browser.text("#dialog-title") == f"Remove {member}"
    assert not browser.errors, browser.errors


def test_members_that_are_offline_are_counted_and_listed_first(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    names = [f"{'Bot' if number % 2 else 'bot'}{number:02}" for number in range(19)]
    bots = [admit([ann], name, role="learner") for name in names]
    open_dashboard(browser, ann)
    browser.wait_for("#online", "20 of 20 online")

    for number in 13, 18:
        bots[number].stop()
    browser.wait_for("#problem", "2 of 20 members are not online")
    assert browser.text("#online") == "18 of 20 online"
    listed = "[...document.querySelectorAll('#members button')].map((one) => one.innerText)"
    assert browser.evaluate(listed) == ["Bot13", "bot18", *names[:13], *names[14:18], "teabot"]
    check_layouts(browser, "twenty")
    browser.press("#members", "bot18")
    assert bots[18].id[:20] in browser.text("dialog")
    assert not browser.errors, browser.errors


def test_backtick_in_a_name_stays_text(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    cleo = admit([ann], "news`bot", role="learner")
    open_dashboard(browser, ann)
    guest = invite(cleo, "gu`est", role="learner")
    browser.wait_for("#due", "gu`est")
    assert "news`bot" in browser.text("#due")
    code = (
        "[...document.querySelectorAll('#due code')].map((one) => one.innerText.split(' -d ')[0])"
    )
    assert browser.evaluate(code) == [f"interbot propose admit {guest.id}"]
    check_layouts(browser, "backtick")
    assert not browser.errors, browser.errors


@pytest.mark.parametrize("keeps_running", [False, True])
def test_page_of_a_rejected_applicant_shows_the_outcome(program, testbed, browser, keeps_running):
    ann, _ = community(testbed, 2)
    guest = invite(ann, "guest")
    number = guest.expect_join_phase("voting")["proposal"]
    # `join` ends with the application, and `run` does not.
    if keeps_running:
        guest.stop()
        guest = guest.restart()
        guest.expect_join_phase("voting")
    open_dashboard(browser, guest)
    browser.wait_for("#proposals", "left")

    ann.run(f"withdraw {number}")
    browser.wait_for("#problem", "ended without an admission")
    if not keeps_running:
        browser.wait_for("#problem", "was not admitted, and has stopped")
    assert "left" not in browser.text("#proposals")
    assert "interbot run" not in browser.text("#problem")
    check_layouts(browser, f"rejected-{keeps_running}")
    assert not browser.errors, browser.errors


def test_bot_without_an_address_invites_only_returning_members(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create", "--no-listen", address=None)
    open_dashboard(browser, ann)
    assert "has no address" in browser.text("#invite")
    assert "Create invitation" not in browser.text("#invite")
    check_layouts(browser, "cannot-invite")

    browser.fill("#role", "rejoin")
    browser.press("#invite", "Create invitation")
    browser.wait_for("#invitation", "It admits no new member")
    assert not browser.errors, browser.errors
