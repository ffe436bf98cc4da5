"""Uses the web dashboard in Chromium, as an owner would.

With `--keep`, the test's directory has screenshots. crates/interbot-cli/dashboard.png is
`overview.png`.
"""

import json
import os
import signal
import time
from pathlib import Path

from bots import Bot, admit, community, execute, invite, printed_command
from testbed import until

from .page import SlowLine, check_layouts, open_dashboard, select_namespace, submit

MARKUP = "<img src=x onerror=alert(1)>"


def test_owner_browses_invites_and_votes(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create", "--description", "The bots of #tea on Libera.Chat")
    cleo = admit([ann], "newsbot", role="learner")
    ann.propose(f"admit {execute('oldbot', 'keygen').stdout} --role learner --name oldbot")
    bob = admit([ann], "eggbot")
    bob.expect_status(bob, "voter")
    until(lambda: ann.health()["can_decide"] and cleo.health()["can_decide"])
    ann.run("put facts tea 'Steep green tea for two minutes at 80 °C.'")
    bob.run("put facts rules 'Be kind, and stay on topic.'")
    cleo.spawn("--json reply headlines none")
    promotion = ann.propose("promote newsbot --reason 'It has been online for a year.'")
    bob.expect("proposed", proposal={"number": promotion})
    until(lambda: "headlines" in bob.run("--json members"))

    web = open_dashboard(browser, bob)
    assert "#tea" in browser.text("#description")
    assert f"Proposal {promotion} by teabot" in browser.text("#events"), "earlier events are shown"
    browser.wait_for("#due", "waits for your vote")
    browser.wait_for("#proposals", 'make "newsbot" (bot1')
    browser.wait_for("#peers", "kB")
    browser.wait_for("#entries", "Be kind")
    assert browser.text("#read-at").startswith("As of"), "the keys are not refreshed"
    browser.wait_for("#checks", "this bot answers there")
    browser.wait_for("#problem", "All checks pass")
    routes = "[...document.querySelectorAll('#picture g')].map((g) => g.classList[0])"
    until(lambda: browser.evaluate(routes) == ["local", "direct", "absent", "direct"])
    check_layouts(browser, "calm")
    browser.emulate(1200, 1040, "light")
    browser.screenshot(Path("overview.png"))
    browser.press("#members", "newsbot")
    assert "headlines" in browser.text("dialog")
    browser.click("#close")

    # The data browser pages, filters, shows history, and does not interpret markup.
    Path("many.json").write_text(json.dumps({f"key {n:03}": n for n in range(150)}))
    bob.run("import facts many.json")
    bob.run(f"put facts zzz '{MARKUP}'")
    bob.run(f"put facts zzz '{'long' * 100}'")
    browser.press("#browser", "Show")
    browser.wait_for("#entries", "key 099")
    browser.click("#next")
    browser.wait_for("#entries", "key 149")
    browser.fill("#prefix", "z")
    browser.press("#browser", "Show")
    until(lambda: "key 149" not in browser.text("#entries"))
    browser.press("#entries", "zzz")
    browser.wait_for("dialog", MARKUP)
    check_layouts(browser, "history")
    browser.click("#close")

    # The dashboard's invitation works, and a learner's applicant can be proposed.
    browser.click("#invite button")
    Bot(testbed, "guest", "join", until(lambda: browser.text("#invitation .id")))
    browser.wait_for("#proposals", "guest")
    until(lambda: "Vote yes" not in browser.text("#proposals article"))  # Inviting is a yes.
    invite(cleo, "applicant")
    browser.wait_for("#requests tbody", "applicant")
    check_layouts(browser, "busy")
    browser.press("#requests", "applicant")
    submit(browser)
    ann.expect("proposed", proposal={"change": {"bot": {"name": "applicant"}}})

    # A vote is cast only after a confirmation that repeats the proposal.
    browser.wait_for("#proposals article", "applicant")
    browser.press("#proposals article:last-child", "Vote yes")
    assert "Vote yes?" in browser.text("dialog") and cleo.id in browser.text("dialog")
    check_layouts(browser, "vote")
    assert bob.json(f"explain {promotion}")["own_vote"] is None
    submit(browser)
    ann.expect_outcome(promotion)
    browser.wait_for("#receipt", "votes yes")
    browser.wait_for("#decisions", 'make "newsbot"')
    browser.wait_for("#events", f"Proposal {promotion} passed")

    # The cause of a lost quorum leads the page, with the next step.
    bob.expect_status(cleo, "voter")
    ann.kill()
    cleo.kill()
    browser.wait_for("#problem", "No member is reachable")
    assert "Next step" in browser.text("#problem")
    browser.wait_for("#problem", "nothing can be decided")
    check_layouts(browser, "problem")

    bob.kill()
    browser.wait_for("#problem", "Out of date")
    web.end()
    browser.wait_for("#problem", "not reachable")
    assert not browser.errors, browser.errors


def test_owner_edits_data_and_proposes(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    bob = admit([ann], "eggbot", role="learner")
    open_dashboard(browser, ann)

    def entry(key):
        return ann.json(f"""rpc get '{{"namespace": "facts", "key": "{key}"}}'""")

    # A mistake keeps the dialog open, and a long number keeps its digits.
    browser.click("#add")
    submit(browser, namespace="facts", key="big", text="{", format="json")
    until(lambda: browser.text("#dialog-error"))
    check_layouts(browser, "mistake")
    submit(browser, text="[123456789012345678901234567890]")
    browser.wait_for("#entries", "123456789012345678901234567890")

    # Saving an unchanged value changes neither its type, its hidden characters nor its expiry.
    ann.run("put facts tea '42' --ttl 2h")
    ann.run("put facts odd 'a\rb\u202e'")
    browser.press("#browser", "Show")
    for key in "big", "tea", "odd":
        before = entry(key)
        browser.press("#entries", key)
        browser.press("dialog", "Edit")
        browser.wait_for("#dialog-title", "Edit")
        submit(browser)
        browser.wait_for("#receipt", f"Saved {key}")
        assert all(entry(key)[name] == before[name] for name in ("value", "expires_at"))
    browser.press("#entries", "tea")
    browser.press("dialog", "Edit")
    browser.wait_for("#dialog-title", "Edit")
    check_layouts(browser, "edit")
    submit(browser, text="hot")
    browser.wait_for("#entries", "hot")
    browser.press("#entries", "tea")
    browser.press("dialog", "Delete")
    browser.wait_for("#present", "hot")
    submit(browser)
    browser.wait_for("#receipt", "Deleted tea")
    assert entry("tea") is None

    ann.run("increment karma rust 41")
    select_namespace(browser, "karma", "counter")
    browser.press("#entries", "rust")
    browser.press("dialog", "Add to it")
    submit(browser)
    browser.wait_for("#entries", "42")

    # The sole voter's proposals pass at once.
    browser.press("#members", "eggbot")
    browser.press("dialog", "Rename")
    submit(browser, name="<b>egg</b>", reason="shorter")
    browser.press("#members", "<b>egg</b>")
    browser.press("dialog", "Remove")
    submit(browser, cutoff="none")
    browser.wait_for("#receipt", "remove")
    [removal] = ann.json("proposals --all")[-1:]
    assert removal["change"]["cutoff_at"] >= 2**53 - 1
    until(lambda: not browser.text("dialog[open]"))
    browser.click("#amend")
    check_layouts(browser, "rules")
    assert "how long a proposal stays open" in browser.text("dialog")
    submit(browser, threshold="half")
    browser.wait_for("#dialog-error", "from 51 to 100")
    submit(browser, **{"voting-period": "3d", "threshold": "66%"})
    browser.wait_for("#receipt", "voting-period 7d -> 3d")
    browser.wait_for("#decisions", "amend the rules: voting-period 7d -> 3d")
    assert "threshold" not in browser.text("#decisions")
    browser.click("#admit")
    submit(browser, bot=bob.id, name="eggbot")
    browser.wait_for("#dialog-warnings", "has been a member before")
    check_layouts(browser, "warning")
    assert bob.id not in ann.members()
    browser.press("dialog", "Propose anyway")
    browser.press("#members", "eggbot")
    browser.press("dialog", "Change role")
    assert "Its data" not in browser.text("dialog")
    assert browser.value("dialog [name=role]") == "", "no change is preselected"
    browser.fill("dialog [name=role]", "reader")
    browser.wait_for("dialog", "Its data")
    check_layouts(browser, "role")
    submit(browser, cutoff="all")
    ann.expect_status(bob, "reader")
    browser.wait_for("#members", "reader")
    browser.press("#members", "eggbot")
    browser.press("dialog", "Change role")
    submit(browser, role="voter")
    browser.wait_for("#dialog-warnings", "two voters")
    browser.click("#close")
    assert ann.members()[bob.id] == "reader"

    browser.click("#invite button")
    [invitation] = until(lambda: ann.json("invitations"))
    browser.wait_for("#invitations", invitation["id"])
    check_layouts(browser, "invitation")
    browser.press("#invitations", invitation["id"])
    submit(browser)
    browser.wait_for("#invitations", "no open invitations")
    assert not browser.text("#invitation .id")

    open_dashboard(browser, ann, "--read-only")
    check_layouts(browser, "read-only")
    browser.press("#entries", "big")
    assert "This dashboard is read-only" in browser.text("header")
    assert "voting-period\t3d" in browser.text("#rules")
    for word in "Add a value", "Edit", "Delete", "Admit a key", "Create invitation":
        assert word not in browser.text("body")
    assert not browser.errors, browser.errors


def test_adding_a_value_shows_its_kind_and_asks_before_replacing(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    ann.run("increment karma rust 41")
    ann.run("put notes tea hot")
    open_dashboard(browser, ann)
    select_namespace(browser, "karma", "counter")

    # The kind follows the namespace until the owner chooses one.
    browser.click("#add")
    check_layouts(browser, "add-counter")
    for namespace, kind in [("new", "last_writer_wins"), ("karma", "counter")]:
        browser.fill("dialog [name=namespace]", namespace)
        assert browser.value("dialog [name=kind]") == kind
        assert ("Amount" in browser.text("dialog")) == (kind == "counter")
        assert browser.text("#confirm") == ("Add" if kind == "counter" else "Save")
    submit(browser, kind="per_author", namespace="votes", key="tea", text="yes")
    browser.wait_for("#entries", "yes")
    assert json.loads(browser.value("#namespace")) == {"namespace": "votes", "kind": "per_author"}

    # Enter, even twice, does not replace a value.
    line = SlowLine(browser, "action")
    browser.click("#add")
    browser.fill("dialog [name=namespace]", "notes")
    browser.fill("dialog [name=key]", "tea")
    browser.fill("dialog [name=text]", "cold")
    browser.evaluate("document.querySelector('dialog [name=key]').focus()")
    browser.press_enter()
    line.deliver(0)
    assert "tea already has a value" in browser.text("#dialog-warnings")
    browser.press_enter()
    assert line.requests() == 1
    assert ann.run("get notes tea").strip() == "hot"
    check_layouts(browser, "replace")

    # After a correction, one click saves.
    browser.evaluate("document.querySelector('dialog [name=key]').focus()")
    browser.send("Input.insertText", text="pot")
    browser.click_with_mouse("#confirm", 1)
    line.deliver(1)
    assert ann.run("get notes teapot").strip() == "cold"

    browser.click("#add")
    sent = line.requests()
    submit(browser, namespace="notes", key="tea", text="green")
    line.deliver(sent)
    submit(browser)
    line.deliver(sent + 1)
    assert ann.run("get notes tea").strip() == "green"
    assert not browser.errors, browser.errors


def test_only_the_own_value_of_a_per_author_key_can_be_changed(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    bob = admit([ann], "eggbot", role="learner")
    ann.run("put votes tea yes --kind per-author")
    bob.run("put votes tea never --kind per-author")
    until(lambda: "never" in ann.run("list votes"))
    open_dashboard(browser, ann)
    browser.wait_for("#entries", "never")

    def open_row(author):
        rows = browser.text("#entries tbody").split("tea\t")[1:]
        [number] = [number for number, row in enumerate(rows, 1) if author in row]
        browser.click(f"#entries tr:nth-child({number}) button")
        browser.wait_for("#history", author)

    browser.emulate(1280, 900, "light")
    open_row("eggbot")
    assert "another member's value" in browser.text("dialog")
    assert "Delete" not in browser.text("dialog") and "Edit" not in browser.text("dialog")
    check_layouts(browser, "foreign-value")
    browser.click("#close")

    open_row("teabot")
    browser.press("dialog", "Delete")
    browser.wait_for("dialog", "Only this bot's own value")
    assert "yes" in browser.text("#present") and "never" not in browser.text("#present")
    check_layouts(browser, "own-value")
    submit(browser)
    until(lambda: "yes" not in browser.text("#entries"))
    assert "never" in browser.text("#entries")
    assert not browser.errors, browser.errors


def test_double_click_submits_a_form_at_most_once(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    open_dashboard(browser, ann)
    line = SlowLine(browser, "action")

    # The first click opens a form, whose button may then be under the pointer.
    browser.press("#members", "teabot")
    browser.press("dialog", "Remove")
    browser.click_with_mouse("#confirm", count=2)
    assert line.requests() == 0
    browser.click("#close")

    # The owner clicks again before the response, and then just after it.
    browser.click_with_mouse("#invite button", count=1)
    browser.click_with_mouse("#invite button", count=1)
    line.deliver(0)
    browser.click_with_mouse("#invite button", count=2)
    assert line.requests() == 1

    browser.click_with_mouse("#invite button", count=1)
    assert line.requests() == 2
    assert not browser.errors, browser.errors


def test_late_response_does_not_displace_what_the_owner_has_opened(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    for namespace in "alpha", "beta", "gamma":
        ann.run(f"put {namespace} tea 'in {namespace}'")
    open_dashboard(browser, ann)
    browser.wait_for("#entries", "in alpha")
    line = SlowLine(browser, "action")

    select_namespace(browser, "beta")
    assert "in alpha" not in browser.text("#entries")
    check_layouts(browser, "loading")
    select_namespace(browser, "gamma")
    line.deliver(1)
    line.deliver(0)
    assert "in gamma" in browser.text("#entries")

    # A value is saved after the owner has moved on to another dialog.
    browser.click("#add")
    submit(browser, key="milk", text="cold")
    browser.click("#close")
    browser.click("#amend")
    line.deliver(2)
    assert "Saved milk" in browser.text("#receipt")
    assert "Change the rules" in browser.text("dialog[open]")
    assert not browser.errors, browser.errors


def test_stalled_connection_leads_the_page(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    open_dashboard(browser, ann)
    line = SlowLine(browser, "snapshot")
    browser.wait_for("#problem", "does not respond")
    check_layouts(browser, "stalled")
    line.deliver(0)
    assert "does not respond" not in browser.text("#problem")
    assert not browser.errors, browser.errors


def run_advised_command(testbed, browser):
    """Runs the banner's command in a shell that has another directory and no settings."""
    command = browser.text("#problem code")
    path = f"{Path(os.environ['INTERBOT_PROGRAM']).parent}:{os.environ['PATH']}"
    Path("home").mkdir()
    environment = {"PATH": path, "HOME": str(Path("home").resolve())}
    return testbed.spawn("sh", "-c", f"exec {command}", cwd="home", env=environment)


def test_advised_command_replaces_a_dashboard_that_has_ended(program, testbed, browser):
    ann = Bot(testbed, "ann's $bot", "create")
    open_dashboard(browser, ann, "--read-only").end()
    browser.wait_for("#problem", "open the new link")
    check_layouts(browser, "ended")

    url = run_advised_command(testbed, browser).read_line()
    browser.wait_for("#problem", "Open the link")
    browser.send("Page.navigate", url=url)
    browser.wait_for("body:not(.stale) #access", "This dashboard is read-only")
    assert not browser.errors, browser.errors


def test_stopped_bot_looks_old_until_the_advised_command_starts_it(program, testbed, browser):
    ann = Bot(testbed, "ann's $bot", "create")
    ann.run("put facts tea hot")
    open_dashboard(browser, ann)
    colours = "['.good', '.muted'].map((s) => getComputedStyle($(`main ${s}`)).color)"
    looks_current = f"(($) => new Set({colours}).size == 2)((s) => document.querySelector(s))"
    assert browser.evaluate(looks_current)

    ann.stop()
    browser.send("Page.reload")
    browser.wait_for("#problem", "no bot is running")
    browser.wait_for("#entries", "no bot is running")
    assert "What follows is as of" in browser.text("header")
    assert not browser.evaluate(looks_current)
    check_layouts(browser, "stopped")

    # A bot that is started by hand would lock out a plugin, so that advice comes last.
    assert "Next step: Start the application or service" in browser.text("#problem")
    run_advised_command(testbed, browser)
    browser.wait_for("#entries", "hot")
    assert browser.evaluate(looks_current)
    assert "as of" not in browser.text("header")
    assert "no bot is running" not in browser.text("body")
    assert not browser.errors, browser.errors


def test_page_shows_what_preceded_an_unwatched_stop(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    ann.propose("amend voting-period=3d")
    web = ann.spawn("--json web --listen 127.0.0.1:0")
    url = json.loads(web.read_line())["url"]
    bob = admit([ann], "eggbot")
    ann.expect_status(bob, "voter")

    # The server sees this proposal while it is open.
    number = ann.propose("amend voting-period=5d")
    time.sleep(4)
    bob.run(f"vote {number} yes")
    ann.expect_outcome(number)
    time.sleep(4)  # Two of the intervals at which the server reads the bot by itself.
    ann.kill()

    browser.send("Page.navigate", url=url)
    browser.wait_for("#problem", "no bot is running")
    assert "eggbot" in browser.text("#members")
    assert "eggbot" in browser.text("#events")
    decisions = browser.text("#decisions")
    assert [decisions.count(change) for change in ("> 3d", '"eggbot"', "> 5d")] == [1, 1, 1]
    check_layouts(browser, "unwatched")
    assert not browser.errors, browser.errors


def test_page_lacks_the_decisions_that_an_unwatched_restore_discarded(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    ann.run("backup ann.backup")
    for days in 3, 4:
        ann.expect_outcome(ann.propose(f"amend voting-period={days}d"))
    web = ann.spawn("--json web --listen 127.0.0.1:0")
    url = json.loads(web.read_line())["url"]

    ann.stop()
    ann.run("restore ann.backup --replace")
    ann = ann.restart()
    ann.run("resume")
    ann.expect_outcome(ann.propose("amend voting-period=5d"))
    time.sleep(4)  # Two of the intervals at which the server reads the bot by itself.
    ann.kill()

    browser.send("Page.navigate", url=url)
    browser.wait_for("#problem", "no bot is running")
    decisions = browser.text("#decisions")
    assert [decisions.count(change) for change in ("> 3d", "> 4d", "7d -> 5d")] == [0, 0, 1]


def test_unwatched_restart_is_no_problem(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    web = ann.spawn("--json web --listen 127.0.0.1:0")
    url = json.loads(web.read_line())["url"]
    time.sleep(1)  # The server has connected, and waits.
    ann.stop()
    ann.restart()

    browser.send("Page.navigate", url=url)
    browser.wait_for("#title", ann.name)
    assert "Out of date" not in browser.text("#problem")
    assert not browser.errors, browser.errors


def test_page_of_a_frozen_bot_is_never_blank(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    open_dashboard(browser, ann)
    ann.process.send_signal(signal.SIGSTOP)
    browser.send("Page.reload")
    browser.wait_for("#problem", "Loading…")
    browser.wait_for("#problem", "the bot has not responded")

    # The server knows of the problem now, and does not wait for its timeout of 10 s again.
    browser.evaluate("document.querySelector('#title').id = 'previous-title'")
    reloaded_at = time.monotonic()
    browser.send("Page.reload")
    browser.wait_for("#title", ann.name)
    assert time.monotonic() - reloaded_at < 6
    assert "the bot has not responded" in browser.text("#problem")
    assert "is suspended" in browser.text("#problem") and not browser.text("#problem code")
    check_layouts(browser, "suspended")
    ann.process.send_signal(signal.SIGCONT)


def test_lost_quorum_leads_the_page(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    admit([ann], "newsbot", role="learner")
    bob = admit([ann], "eggbot")
    ann.expect_status(bob, "voter")
    open_dashboard(browser, ann)
    bob.kill()
    browser.wait_for("#problem", "Nothing can be decided")
    assert "missing: eggbot" in browser.text("#problem")
    assert "Next step: Wait" in browser.text("#problem")
    check_layouts(browser, "quorum")


def test_banner_heading_is_a_whole_statement(program, testbed, browser):
    first, *_, last = community(testbed, 4)
    open_dashboard(browser, first)
    last.kill()
    browser.wait_for("#problem", last.name)
    browser.wait_for("#problem", "3 of 4")
    assert browser.text("#problem .lead") == "3 of 4 voters are reachable, and a decision needs 3"
    assert f"missing: {last.name}" in browser.text("#problem")
    check_layouts(browser, "missing")

    # The banner also shows the server's errors, which lets the test choose the message.
    headings = [
        "tcp://192.0.2.1:7700: connection refused",
        "5m ago: the disk is full",
        "No member is reachable: ann (closed (code 1); try later)",
        'Proposal 4 is to admit "Dr. Tea :)"',
        "Run `cd bot; interbot run`",
    ]
    for number, heading in enumerate(headings):
        body = json.dumps({"message": f"{heading}. Detail {number}."})
        browser.evaluate(f"fetch = async () => Response.json({body}, {{status: 500}})")
        browser.wait_for("#problem", f"Detail {number}.")
        assert browser.text("#problem .lead") == heading.replace("`", "")
    assert not browser.errors, browser.errors


def test_another_branch_leads_the_page(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    bob = admit([ann], "eggbot", role="reader")
    mallory = admit([ann], "newsbot", role="learner")
    ann.run("put facts tea hot")
    open_dashboard(browser, bob)
    browser.wait_for("#entries", "hot")
    assert "Add a value" not in browser.text("body"), "a reader cannot write"
    assert "read-only" in browser.text("header")
    assert "because it is a reader" in browser.text("#invite")

    ann.run(printed_command(ann.run("recover teabot")))
    browser.wait_for("#problem", "It was signed by")
    assert "interbot follow" not in browser.text("body")
    status = bob.json("status")
    assert status["community"] in browser.text("#status")
    assert status["branch"]["id"] in browser.text("#status")
    check_layouts(browser, "branch")

    open_dashboard(browser, ann)
    for bot in bob, mallory:
        browser.wait_for("#problem", bot.name)
    assert "interbot follow" in browser.text("#problem")
    assert browser.text("#members").count("other branch") == 2
    check_layouts(browser, "behind")
    assert not browser.errors, browser.errors
