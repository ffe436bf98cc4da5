"""A minimal client of Chromium's DevTools protocol, over a pipe."""

import base64
import json
import os
import subprocess

from testbed import until

# Chromium does not start as root unless its sandbox is off.
SANDBOX = "--no-sandbox" if os.geteuid() == 0 else ""
COMMAND = (
    f"exec chromium --headless=new {SANDBOX} --disable-gpu --disable-dev-shm-usage "
    "--disable-background-networking --disable-component-update --disable-sync --disable-quic "
    "--no-first-run --hide-scrollbars --remote-debugging-pipe "
    "--user-data-dir=profile 3<&0 4>&1 >/dev/null 2>&1 </dev/null"
)


class PageReplacedError(Exception):
    """The tab loaded another page before it could answer a command."""


class Browser:
    """One tab. `errors` collects the page's uncaught exceptions and security violations."""

    def __init__(self):
        self.errors, self._session, self._last_id, self._input = [], {}, 0, b""
        self._process = subprocess.Popen(
            COMMAND, shell=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
        )
        tab = self.send("Target.createTarget", url="about:blank")["targetId"]
        self._session = self.send("Target.attachToTarget", targetId=tab, flatten=True)
        for domain in "Page", "Log", "Runtime":
            self.send(domain + ".enable")

    def close(self):
        # Chromium exits when its pipe is closed.
        self._process.stdin.close()
        self._process.wait()

    def _receive(self):
        while b"\0" not in self._input:
            chunk = self._process.stdout.read(1 << 20)
            assert chunk, "the browser has exited"
            self._input += chunk
        message, self._input = self._input.split(b"\0", 1)
        return json.loads(message)

    def send(self, method, **params):
        self._last_id += 1
        request = {"id": self._last_id, "method": method, "params": params, **self._session}
        self._process.stdin.write(json.dumps(request).encode() + b"\0")
        while (message := self._receive()).get("id") != self._last_id:
            source = message.get("params", {}).get("entry", {}).get("source")
            if message.get("method") == "Runtime.exceptionThrown" or source == "security":
                self.errors.append(message)
        error = message.get("error", {}).get("message")
        if error == "Inspected target navigated or closed":
            raise PageReplacedError(method)
        assert error is None, f"{method}: {error}"
        return message["result"]

    def evaluate(self, expression):
        return self.send("Runtime.evaluate", expression=expression, returnByValue=True)[
            "result"
        ].get("value")

    def text(self, selector):
        """Returns the visible text of the first element that matches, or an empty string."""
        return self.evaluate(f"document.querySelector({json.dumps(selector)})?.innerText") or ""

    def wait_for(self, selector, text):
        """Waits until `selector` shows `text`, on this page or on one that replaces it."""

        def is_shown():
            try:
                return text in self.text(selector)
            except PageReplacedError:
                return False

        until(is_shown)

    def click(self, selector):
        assert self.evaluate(f"document.querySelector({json.dumps(selector)}).click() ?? true"), (
            selector
        )

    def press(self, selector, text):
        """Waits for a visible button with this text below `selector`, and clicks it."""
        buttons = f"[...document.querySelectorAll({json.dumps(selector + ' button')})]"
        test = f"(one) => one.checkVisibility() && one.innerText === {json.dumps(text)}"
        until(lambda: self.evaluate(f"{buttons}.find({test}).click() ?? true"))

    def click_with_mouse(self, selector, count):
        """Clicks the middle of an element. `count` is 2 for the second click of a double click."""
        target = f"document.querySelector({json.dumps(selector)})"
        self.evaluate(f"{target}.scrollIntoView()")
        box = self.evaluate(f"{target}.getBoundingClientRect().toJSON()")
        point = {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}
        for kind in "mousePressed", "mouseReleased":
            self.send(
                "Input.dispatchMouseEvent", type=kind, button="left", clickCount=count, **point
            )

    def press_enter(self):
        key = {"key": "Enter", "windowsVirtualKeyCode": 13}
        self.send("Input.dispatchKeyEvent", type="keyDown", text="\r", **key)
        self.send("Input.dispatchKeyEvent", type="keyUp", **key)

    def value(self, selector):
        return self.evaluate(f"document.querySelector({json.dumps(selector)}).value")

    def fill(self, selector, value):
        control = f"document.querySelector({json.dumps(selector)})"
        change = f"Object.assign({control}, {json.dumps({'value': value})})"
        for kind in "input", "change":
            event = f"new Event('{kind}', {{bubbles: true}})"
            assert self.evaluate(f"{change}.dispatchEvent({event})"), selector

    def emulate(self, width, height, scheme):
        self.send(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=width < 1000,
        )
        self.send(
            "Emulation.setEmulatedMedia",
            features=[{"name": "prefers-color-scheme", "value": scheme}],
        )

    def screenshot(self, path, whole_page=False):
        image = self.send("Page.captureScreenshot", captureBeyondViewport=whole_page)
        path.write_bytes(base64.b64decode(image["data"]))
