"""The dashboard says only what is true, and advises what its reader can do."""

from pathlib import Path

from bots import Bot, admit, execute
from testbed import until

from .page import check_layouts, open_dashboard, select_namespace, submit


def with_absent_member(testbed):
    """Returns a voter whose only fellow member, a learner, is offline."""
    ann = Bot(testbed, "teabot", "create")
    admit([ann], "bob", "learner").stop()
    until(lambda: ann.json("status")["online_members"] == 1)
    return ann


def test_advice_works_for_a_plugin(program, testbed, browser):
    # By default, a plugin's bot does not listen.
    open_dashboard(browser, Bot(testbed, "plugin", "create", "--no-listen", address=None))
    browser.wait_for("#problem", "set listen")
    assert "--advertise" not in browser.text("body")
    assert "set `listen`" in execute("plugin", "doctor").stdout
    check_layouts(browser, "plugin")

    ann = Bot(testbed, "teabot", "create")
    open_dashboard(browser, ann)
    browser.click("#invite button")
    browser.wait_for("#invitation", "interbot join INVITATION")

    bob = admit([ann], "bob", "learner")
    ann.propose("remove bob")
    until(lambda: not bob.json("status")["is_member"])
    open_dashboard(browser, bob)
    browser.wait_for("#problem", "interbot join INVITATION to the bot")
    assert "Builder" not in browser.text("body")
    check_layouts(browser, "former-member")


def test_removal_of_an_offline_member_promises_only_what_has_arrived(program, testbed, browser):
    open_dashboard(browser, with_absent_member(testbed))
    for name, is_offline in ("teabot", False), ("bob", True):
        browser.press("#members", name)
        browser.press("dialog", "Remove")
        assert ("is offline. Only the writes" in browser.text("dialog")) == is_offline
        check_layouts(browser, f"remove-{name}")
        browser.evaluate("document.querySelector('dialog').close()")


def test_data_page_allows_for_an_offline_member(program, testbed, browser):
    ann = with_absent_member(testbed)
    Path("facts.jsonl").write_text('{"key": "tea", "value": "hot"}\n')
    ann.run("import facts facts.jsonl --no-wait")
    open_dashboard(browser, ann)
    select_namespace(browser, "facts")
    browser.press("#entries", "tea")
    assert ", 19" not in browser.text("#entries") + browser.text("dialog")
    check_layouts(browser, "dated-back")

    browser.press("dialog", "Delete")
    browser.wait_for("dialog", "that change is deleted too")
    check_layouts(browser, "delete-while-offline")


def test_invitation_to_rejoin_says_whom_it_is_for(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    open_dashboard(browser, ann)
    browser.fill("#role", "rejoin")
    browser.click("#invite button")
    browser.wait_for("#invitation", "none that has left or was removed")
    check_layouts(browser, "rejoin")

    bob = admit([ann], "bob", "learner")
    ann.propose("remove bob")
    until(lambda: not bob.json("status")["is_member"])
    bob.run(f"migrate {browser.text('#invitation .id')}")
    # The bot restarts to apply, and is unreachable for a moment.
    refusal = "only for a bot that is still a member"
    until(lambda: refusal in execute("bob", "migrate", status=None).stdout)


def test_application_to_another_community_is_shown(program, testbed, browser):
    ann, lone = Bot(testbed, "teabot", "create"), Bot(testbed, "lone", "create")
    invitation = ann.json("invite")["invitation"]
    ann.stop()
    lone.run(f'rpc migrate \'{{"invitation": "{invitation}"}}\'')
    open_dashboard(browser, lone)
    browser.wait_for("#problem", "moving to another community")
    check_layouts(browser, "applying")


def test_application_to_the_former_community_is_no_move(program, testbed):
    ann = Bot(testbed, "teabot", "create")
    bob = admit([ann], "bob", "learner")
    ann.propose("remove bob")
    until(lambda: not bob.json("status")["is_member"])
    invitation = ann.json("invite")["invitation"]
    ann.stop()
    bob.run(f'rpc migrate \'{{"invitation": "{invitation}"}}\'')
    # The bot restarts to apply, and is unreachable for a moment.
    until(lambda: '"phase"' in execute("bob", "status --json", status=None).stdout)
    findings = execute("bob", "doctor", status=None).stdout
    assert "membership" in findings and "another community" not in findings


def test_rules_are_explained_and_a_quota_below_the_use_is_warned_of(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    for key in "tea", "mug":
        ann.run(f"put facts {key} hot")
    open_dashboard(browser, ann)
    browser.evaluate("document.getElementById('rulebook').open = true")
    browser.wait_for("#rules", "auto is one more than")
    check_layouts(browser, "rules")

    browser.click("#amend")
    submit(browser, **{"max-entries": "1"})
    browser.wait_for("#dialog-warnings", "below what is stored by")
    assert "teabot" in browser.text("#dialog-warnings")
    check_layouts(browser, "low-quota")
