"""The dashboard's data browser, when values change meanwhile or replies go missing."""

import json
import re
import signal
import socket
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from bots import Bot, admit
from testbed import until

from .page import SlowLine, check_layouts, open_dashboard, select_namespace, submit
from .relay import Relay


def open_editor(browser, key):
    browser.press("#entries", key)
    browser.press("dialog", "Edit")
    browser.wait_for("#dialog-title", "Edit")


def open_increment(browser, key):
    browser.press("#entries", key)
    browser.press("dialog", "Add to it")


def test_edit_asks_before_it_undoes_a_newer_change(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    bob = admit([ann], "eggbot", role="learner")
    ann.run("put facts tea hot")
    open_dashboard(browser, ann)

    def change_at_bob(command, expected):
        bob.run(command)
        until(lambda: expected in ann.run("list facts"))

    open_editor(browser, "tea")
    change_at_bob("put facts tea iced", "iced")
    submit(browser, text="warm")
    browser.wait_for("#dialog-warnings", '"iced"')
    assert "eggbot" in browser.text("#dialog-warnings")
    check_layouts(browser, "newer-value")

    # The owner has agreed to replace that value, and no other.
    change_at_bob("put facts tea green", "green")
    browser.press("dialog", "Save anyway")
    browser.wait_for("#dialog-warnings", '"green"')
    assert ann.run("get facts tea").strip() == "green"
    browser.press("dialog", "Save anyway")
    browser.wait_for("#entries", "warm")

    open_editor(browser, "tea")
    until(lambda: "warm" in bob.run("list facts"))
    change_at_bob("delete facts tea", "No keys")
    submit(browser, text="cold")
    browser.wait_for("#dialog-warnings", "has been deleted")
    assert "cold" not in ann.run("list facts")
    browser.press("dialog", "Save anyway")
    browser.wait_for("#entries", "cold")
    assert not browser.errors, browser.errors


@pytest.mark.parametrize(
    ("verb", "shown"), [("put", ["26", "1000", "7"]), ("increment", ["26", "1026", "1033"])]
)
def test_delete_removes_only_what_the_owner_has_seen(program, testbed, browser, verb, shown):
    ann = Bot(testbed, "teabot", "create")
    bob = admit([ann], "eggbot", role="learner")
    ann.run(f"{verb} scores tea 26")
    open_dashboard(browser, ann)
    browser.wait_for("#entries", shown[0])

    def change_at_bob(number, expected):
        bob.run(f"{verb} scores tea {number}")
        until(lambda: ann.run("get scores tea").strip() == expected)

    # The list is out of date, and the dialog is not.
    until(lambda: "tea" in bob.run("list scores"))
    change_at_bob(1000, shown[1])
    browser.press("#entries", "tea")
    browser.press("dialog", "Delete")
    browser.wait_for("#present", shown[1])
    check_layouts(browser, f"delete-{verb}")

    change_at_bob(7, shown[2])
    submit(browser)
    browser.wait_for("#dialog-warnings", shown[2])
    assert shown[1] not in browser.text("dialog")
    assert ann.run("get scores tea").strip() == shown[2]
    check_layouts(browser, f"delete-changed-{verb}")
    browser.press("dialog", "Delete anyway")
    browser.wait_for("#receipt", "Deleted tea")
    assert "tea" not in ann.run("list scores")
    assert not browser.errors, browser.errors


def test_log_is_listed_in_its_order(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    lines = [f"line {number}" for number in range(105)]

    def append(scope, line):
        ann.run(
            f"rpc append '{json.dumps({'namespace': 'quotes', 'scope': scope, 'value': line})}'"
        )

    def values():
        cells = "document.querySelectorAll('#entries [data-title=Value]')"
        return browser.evaluate(f"[...{cells}].map((cell) => cell.innerText)")

    for line in lines:
        append("#tea", line)
    open_dashboard(browser, ann)
    until(lambda: values() == lines[:100])
    browser.press("#browser", "Next page")
    until(lambda: values() == lines[100:])
    check_layouts(browser, "log")
    browser.click("#entries button")
    browser.wait_for("#history", "line 100")
    browser.click("#close")

    # No key is hidden because the first page has only the records of one log.
    append("tea", "last")
    browser.press("#browser", "Show")
    browser.wait_for("#logs", "#tea/")
    browser.press("#browser", "Next page")
    browser.wait_for("#entries", "last")
    check_layouts(browser, "logs")
    browser.press("#logs", "#tea/")
    until(lambda: values() == lines[:100])
    assert not browser.errors, browser.errors


def test_map_of_dates_is_not_taken_for_a_log(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    for day in "20270108", "20270101":
        ann.run(f"put topics {day} tea")
    open_dashboard(browser, ann)
    browser.wait_for("#entries", "tea")
    assert browser.text("#entries button") == "20270101"


def test_long_value_is_folded(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    ann.run(f"put facts essay '{'tea ' * 12_000}end'")
    ann.run("put facts tea hot")
    open_dashboard(browser, ann)
    browser.wait_for("#entries", "characters")
    assert len(browser.text("#entries")) < 500
    check_layouts(browser, "folded")
    browser.click("#entries summary")
    assert "tea end" in browser.text("#entries")
    assert not browser.errors, browser.errors


def test_edit_keeps_the_expiry_of_the_value_that_it_replaces(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    ann.run("put facts tea hot")
    open_dashboard(browser, ann)

    def entry():
        return ann.json("""rpc get '{"namespace": "facts", "key": "tea"}'""")

    def save_anyway(text):
        submit(browser, text=text)
        browser.press("dialog", "Save anyway")
        until(lambda: not browser.text("dialog[open]"))
        assert entry()["value"] == text
        return entry()["expires_at"]

    for options in "", "--ttl 5h":
        ann.run("put facts tea hot --ttl 1h")
        open_editor(browser, "tea")
        ann.run(f"put facts tea iced {options}")
        expiry = entry()["expires_at"]
        assert save_anyway("warm") == expiry

    ann.run("put facts tea hot --ttl 4s")
    open_editor(browser, "tea")
    until(lambda: entry() is None)
    assert save_anyway("cold") is None
    assert not browser.errors, browser.errors


def test_lost_reply_does_not_double_an_increment(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    ann.run("increment karma rust 41")
    tunnel = None

    def through_tunnel(url):
        nonlocal tunnel
        port = urlsplit(url).port
        listener = socket.create_server(("127.0.0.1", 0))
        tunnel = Relay(testbed, listener, lambda: socket.create_connection(("127.0.0.1", port)))
        return url.replace(f":{port}/", f":{listener.getsockname()[1]}/")

    open_dashboard(browser, ann, route=through_tunnel)
    open_increment(browser, "rust")
    tunnel.lose_reply_to = b'"increment"'
    submit(browser, amount="10")
    until(lambda: browser.text("#dialog-error") or browser.text("#receipt"))
    assert ann.run("get karma rust").strip() == "51"
    assert "may have been made" in browser.text("#dialog-error")
    assert browser.text("#confirm") == "Show the total"
    check_layouts(browser, "lost-reply")

    # The doubt outlasts the dialog.
    browser.click("#close")
    open_increment(browser, "rust")
    submit(browser, amount="10")
    browser.wait_for("#dialog-warnings", "rust is now 51")
    assert ann.run("get karma rust").strip() == "51"
    check_layouts(browser, "repeat")
    browser.press("dialog", "Add anyway")
    browser.wait_for("#entries", "61")

    open_increment(browser, "rust")
    submit(browser)
    browser.wait_for("#entries", "62")
    assert not browser.errors, browser.errors


def test_frozen_bot_leaves_no_dialog_hanging(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    ann.run("increment karma rust 41")
    open_dashboard(browser, ann)
    open_increment(browser, "rust")

    ann.process.send_signal(signal.SIGSTOP)
    submit(browser, amount="10")
    assert "Waiting for the bot" in browser.text("dialog")
    browser.wait_for("#dialog-error", "may have been made")
    browser.wait_for("#problem", "the bot has not responded")
    check_layouts(browser, "frozen")

    ann.process.send_signal(signal.SIGCONT)
    until(lambda: "Out of date" not in browser.text("#problem"))
    total = ann.run("get karma rust").strip()
    browser.press("dialog", "Show the total")
    browser.wait_for("#dialog-warnings", f"rust is now {total}")
    assert ann.run("get karma rust").strip() == total

    # The owner has seen the total, so a later increment is no repetition.
    browser.click("#close")
    open_increment(browser, "rust")
    submit(browser, amount="3")
    browser.wait_for("#receipt", f"rust is now {int(total) + 3}")
    assert not browser.errors, browser.errors


def test_amount_is_exact_or_refused(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    ann.run("increment karma rust 2")
    open_dashboard(browser, ann)
    for amount in "", "1e20", "1.5", str(2**63):
        open_increment(browser, "rust")
        submit(browser, amount=amount)
        browser.wait_for("#dialog-error", "must be a whole number")
    check_layouts(browser, "amount")
    submit(browser, amount="9007199254740993")
    browser.wait_for("#entries", "9007199254740995")
    assert not browser.errors, browser.errors


def test_pages_open_at_their_top_and_a_new_value_is_shown(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    Path("many.json").write_text(json.dumps({f"key {n:03}": n for n in range(250)}))
    ann.run("import facts many.json")
    open_dashboard(browser, ann)
    browser.wait_for("#entries", "key 000")
    entries = "document.querySelector('#entries')"

    def press_from_the_end(text, first_key):
        assert browser.evaluate(f"{entries}.scrollTop = 1e6, {entries}.scrollTop") > 0
        browser.press("#browser", text)
        browser.wait_for("#entries tbody tr", first_key)
        assert browser.evaluate(f"{entries}.scrollTop") == 0

    press_from_the_end("Next page", "key 100")
    check_layouts(browser, "page")
    press_from_the_end("Next page", "key 200")
    press_from_the_end("Previous page", "key 100")
    press_from_the_end("Previous page", "key 000")
    assert browser.text("#pages :disabled") == "Previous page"
    browser.fill("#prefix", "key 1")
    press_from_the_end("Show", "key 100")

    # The first key does not match the prefix, and the second is on a later page.
    for prefix, key in ("key 1", "coffee"), ("", "tea"):
        browser.fill("#prefix", prefix)
        browser.click("#add")
        submit(browser, key=key, text=f"hot {key}")
        browser.wait_for("#entries", f"hot {key}")
        assert browser.value("#prefix") == prefix
        assert "start with the added one" in browser.text("#read-at")

    ann.run("put notes milk fresh --ttl 2h")
    select_namespace(browser, "notes")
    browser.wait_for("#entries", "fresh")
    assert re.search(r"\d:\d\d", browser.text("#entries [data-title=Expires]"))
    check_layouts(browser, "expiry")
    assert not browser.errors, browser.errors


def test_late_reply_to_edit_leaves_another_dialog_open(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    ann.run("put facts tea hot")
    open_dashboard(browser, ann)
    browser.wait_for("#entries", "hot")
    line = SlowLine(browser, "action")

    browser.press("#entries", "tea")
    browser.press("dialog", "Edit")
    browser.click("#close")
    browser.click("#add")
    browser.fill("dialog [name=text]", "half a thought")
    line.deliver(1)
    assert browser.text("#dialog-title") == "Add a value"
    assert browser.value("dialog [name=text]") == "half a thought"
    browser.click("#close")

    # A failure is shown in the dialog, which opens at its top.
    browser.press("#entries", "tea")
    ann.stop()
    browser.press("dialog", "Edit")
    line.deliver(3)
    assert "no bot is running" in browser.text("#dialog-error")
    browser.click("#close")
    browser.emulate(360, 500, "light")
    browser.click("#amend")
    assert browser.evaluate("document.querySelector('dialog').scrollTop") == 0
    assert not browser.errors, browser.errors
