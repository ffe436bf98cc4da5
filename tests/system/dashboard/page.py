"""Operates and inspects the dashboard's page."""

import json
from pathlib import Path

from testbed import until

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

# Lists the elements that reach beyond the side of the window, or that scroll sideways.
CUT_OFF = """[...document.querySelectorAll("html, body *")].filter((node) => {
  if (!node.checkVisibility() || node.matches("input, option")) return false;
  const scrolls = node.clientWidth > 0 && node.scrollWidth > node.clientWidth + 1;
  return (scrolls && !node.closest("svg")) || node.getBoundingClientRect().right > innerWidth + 1;
}).map((node) => node.outerHTML.slice(0, 80))"""

# Holds back the responses to requests for one path. Each element of `held` delivers one, and
# resolves when the page has handled it.
HOLD_RESPONSES = """((heldPath) => {
  const realFetch = fetch;
  globalThis.held = [];
  globalThis.fetch = (path, options) => {
    const response = realFetch(path, options);
    if (path !== heldPath) return response;
    return new Promise((resolve) => held.push(async () => {
      const { ok } = await response;
      const body = await (await response).json();
      resolve({ ok, json: async () => body });
      await new Promise(setTimeout);
    }));
  };
})"""


class SlowLine:
    """Lets the test decide when the page gets the responses to its requests for `path`."""

    def __init__(self, browser, path):
        self._browser = browser
        browser.evaluate(f"{HOLD_RESPONSES}({json.dumps(path)})")

    def requests(self):
        """Returns the number of requests so far."""
        return self._browser.evaluate("held.length")

    def deliver(self, index):
        until(lambda: self.requests() > index)
        self._browser.send("Runtime.evaluate", expression=f"held[{index}]()", awaitPromise=True)


def check_layouts(browser, name):
    """Checks the page on a phone and on a desktop, in both colour schemes."""
    for width, height in (360, 780), (1280, 900):
        for scheme in "dark", "light":
            browser.emulate(width, height, scheme)
            assert browser.evaluate(CUT_OFF) == []
            assert browser.evaluate(LOW_CONTRAST) == []
        browser.screenshot(Path(f"{name}-{width}.png"), whole_page=not browser.text("dialog[open]"))


def open_dashboard(browser, bot, options="", route=lambda url: url):
    """Returns the process of `interbot web`. `route` turns its link into the one to open."""
    web = bot.spawn("--json web --listen 127.0.0.1:0 " + options)
    url = route(json.loads(web.read_line())["url"])
    browser.send("Page.navigate", url=url.split("#")[0])
    browser.wait_for("#problem", "Open the link")
    assert bot.name not in browser.text("body")
    browser.send("Page.navigate", url=url)
    browser.wait_for("#title", bot.name)
    assert browser.evaluate("location.hash") == ""
    return web


def submit(browser, **fields):
    """Fills in the dialog, and confirms it."""
    for name, value in fields.items():
        browser.fill(f"dialog [name='{name}']", value)
    browser.click("#confirm")


def select_namespace(browser, namespace, kind="last_writer_wins"):
    browser.wait_for("#namespace", namespace)
    browser.fill("#namespace", f'{{"namespace":"{namespace}","kind":"{kind}"}}')
