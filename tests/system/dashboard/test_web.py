"""Uses the web dashboard in Chromium, as an owner would.

With `--keep`, the test's directory has screenshots. crates/interbot-cli/dashboard.png is
`overview.png`.
"""

import json
from pathlib import Path

import pytest

from bots import Bot, admit, invite
from testbed import require, until

from .chromium import Browser

MARKUP = "<img src=x onerror=alert(1)>"

# Lists the texts whose contrast is below the 4.5:1 of WCAG 2.2, criterion 1.4.3.
LOW_CONTRAST = r"""(() => {
  const channels = (colour) => colour.match(/[\d.]+/g).map(Number);
  const luminance = (colour) => {
    const [r, g, b] = channels(colour).map((c) => c / 255)
      .map((c) => c <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4);
    return 0.2126 * r + 0.7152 * g + 0.0722 * b + 0.05;
  };
  const background = (node) => {
    const colour = getComputedStyle(node).backgroundColor;
    return channels(colour)[3] === 0 ? background(node.parentElement) : colour;
  };
  const hasText = (node) => [...node.childNodes].some((child) => child.data?.trim());
  return [...document.querySelectorAll("body *")].filter((node) => {
    if (!hasText(node) || !node.checkVisibility()) return false;
    const pair = [getComputedStyle(node).color, background(node)].map(luminance);
    return Math.max(...pair) / Math.min(...pair) < 4.5;
  }).map((node) => node.textContent);
})()"""


@pytest.fixture
def browser(testbed):
    require("chromium")
    browser = Browser()
    yield browser
    browser.close()


def check_layouts(browser, name):
    """Checks the page on a phone and on a desktop, in both colour schemes."""
    for width, height in (390, 2400), (1280, 2300):
        for scheme in "dark", "light":
            browser.emulate(width, height, scheme)
            assert browser.evaluate("document.documentElement.scrollWidth") == width, (
                "the page is too wide"
            )
            assert browser.evaluate(LOW_CONTRAST) == [], browser.evaluate(LOW_CONTRAST)
            browser.screenshot(Path(f"{name}-{width}-{scheme}.png"))


def test_owner_browses_invites_and_votes(program, testbed, browser):
    ann = Bot(testbed, "teabot", "create")
    cleo = admit([ann], "newsbot", role="learner")
    bob = admit([ann], "eggbot")
    bob.expect_status(bob, "validator")
    until(lambda: ann.health()["can_decide"] and cleo.health()["can_decide"])
    ann.run("put facts tea 'Steep green tea for two minutes at 80 °C.'")
    bob.run("put facts rules 'Be kind, and stay on topic.'")
    cleo.spawn("--json reply headlines none")
    ann.propose("promote newsbot --reason 'It has been online for a year.'")

    web = bob.spawn("--json web --listen 127.0.0.1:0")
    url = json.loads(web.read_line())["url"]
    browser.send("Page.navigate", url=url.split("#")[0])
    browser.wait_for("#problem", "Open the link")
    assert "eggbot" not in browser.text("body")

    browser.send("Page.navigate", url=url)
    browser.wait_for("#proposals", "online for a year")
    browser.wait_for("#members", "headlines")
    browser.wait_for("#peers", "kB")
    browser.wait_for("#entries", "Be kind")
    assert browser.evaluate("location.hash") == ""
    browser.emulate(1200, 1075, "light")
    browser.screenshot(Path("overview.png"))

    # The data browser pages, filters, shows history, and does not interpret markup.
    Path("many.json").write_text(json.dumps({f"key {n:03}": n for n in range(150)}))
    bob.run("import facts many.json")
    bob.run(f"put facts zzz '{MARKUP}'")
    bob.run(f"put facts zzz '{'long' * 100}'")
    browser.click("#browser button")
    browser.wait_for("#entries", "key 099")
    browser.click("#next")
    browser.wait_for("#entries", "key 149")
    browser.evaluate("document.getElementById('prefix').value = 'z'")
    browser.click("#browser button")
    until(lambda: "key 149" not in browser.text("#entries"))
    browser.click("#entries button")
    browser.wait_for("dialog", MARKUP)
    check_layouts(browser, "history")
    browser.click("dialog [autofocus]")

    # The dashboard's invitation works, and a learner's applicant can be proposed.
    browser.click("#invite button")
    Bot(testbed, "guest", "join", until(lambda: browser.text("#invitation code")))
    browser.wait_for("#proposals", "guest")
    invite(cleo, "applicant")
    browser.wait_for("#requests tbody", "applicant")
    check_layouts(browser, "busy")
    browser.click("#requests button")
    browser.click("#confirm")
    ann.expect("proposed", proposal={"change": {"bot": {"name": "applicant"}}})

    # A vote is cast only after a confirmation that repeats the proposal.
    browser.wait_for("#proposals article", "applicant")
    browser.click("#proposals article:last-child button")
    assert "Vote yes?" in browser.text("dialog") and "newsbot" in browser.text("dialog")
    check_layouts(browser, "vote")
    assert bob.json("explain 3")["own_vote"] is None
    browser.click("#confirm")
    ann.expect_outcome(3)
    browser.wait_for("#receipt", "votes yes")
    until(lambda: len(browser.text("#decisions tbody").splitlines()) == 3)
    browser.wait_for("#events", "Proposal 3 passed")

    bob.kill()
    browser.wait_for("#problem", "Out of date")
    web.end()
    browser.wait_for("#problem", "not reachable")
    assert not browser.errors, browser.errors
