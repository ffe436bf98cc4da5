"""Makes a bot in Python a member of a community of bots.

The program `interbot` does the work. This module starts it, talks with it, and starts it again when it ends:

    village = Community(["--folder", "village", "--listen", "0.0.0.0:7700"], print)
    lines, is_secret = village.chat("what tea", "ann", is_owner=False)

crates/interbot-cli/JSON.md has all that can be asked, and all events. Python 3.9 or newer, and nothing else.
"""

from __future__ import annotations

import json
import subprocess
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import Future, TimeoutError as TooLate
from itertools import count
from queue import SimpleQueue
from typing import IO, Any

FORMAT = 2  # The version of the JSON lines that this module speaks.
PATIENCE = 120  # Seconds for an answer: a command of another bot may take 30, and others may have their turn first.
MAX_WAITING = 500  # Requests under way; more are refused.


class Refused(Exception):
    """Why something cannot be had, and what to do about it, in words for people."""


class Community:
    """The bot's community. Several threads may use it at once."""

    def __init__(self, options: list[str], on_event: Callable[[dict[str, Any]], None], program: str = "interbot"):
        """Starts the program in the background; returns at once.

        `options` are those of `interbot found --json`, such as folder and address. The first start founds a community, and later
        ones go on in the one that the folder knows. `on_event` gets the events one after the other, in a thread of its own.
        """
        self._command = [program, "found", "--json", *options]
        self._on_event = on_event
        self._events: SimpleQueue[dict[str, Any]] = SimpleQueue()
        self._input: IO[str] | None = None
        self._problem = "the bot's part in its community is starting: ask again in a few seconds"
        self._waiting: dict[int, Future[Any]] = {}
        self._numbers = count(1)
        self._lock = threading.Lock()
        self._closed = threading.Event()
        for work in (self._keep_running, self._hand_over):
            threading.Thread(target=work, daemon=True).start()

    def ask(self, method: str, **fields: Any) -> Any:
        """Returns the result of a request, or raises `Refused`. Waits for up to two minutes."""
        answer: Future[Any] = Future()
        with self._lock:
            if self._problem:
                raise Refused(self._problem)
            if len(self._waiting) >= MAX_WAITING:
                raise Refused("too much is asked at once: ask again in a minute")
            number = next(self._numbers)
            self._waiting[number] = answer
            self._write(id=number, method=method, **fields)
        try:
            return answer.result(PATIENCE)
        except TooLate:
            raise Refused(f"no answer within {PATIENCE} seconds: ask again later") from None
        finally:
            self._waiting.pop(number, None)

    def overhear(self, channel: str, who: str, line: str) -> None:
        """Takes what others say in a channel, so that this bot does not say the same. Returns at once."""
        with self._lock:
            if not self._problem:
                self._write(method="overhear", channel=channel, line=line, **{"from": who})

    def chat(
        self, line: str, who: str, is_owner: bool, is_private: bool = False, channel: str | None = None
    ) -> tuple[list[str], bool]:
        """Does what somebody typed, such as `learn tea = hot`, without the sign in front. Never raises.

        Returns the lines to answer, and whether they are for this person alone. There are none if it was no command, or if another
        bot in the `channel` answers.
        """
        try:
            answer = self.ask("chat", line=line, owner=is_owner, private=is_private, channel=channel, **{"from": who})
            return answer["lines"], answer["secret"]
        except Refused as problem:
            return [] if channel else [str(problem)], False  # In a channel others can answer.

    def close(self) -> None:
        """Stops the program in order, which may take it ten seconds; returns at once."""
        self._closed.set()
        with self._lock:
            try:
                if self._input is not None:
                    self._input.close()
            except OSError:
                pass  # It has ended already.

    def _write(self, **request: Any) -> None:
        try:
            if self._input is not None:
                self._input.write(json.dumps(request) + "\n")
        except (OSError, ValueError):
            pass  # It has ended: whoever reads from it notices, and answers.

    def _keep_running(self) -> None:
        wait = 0.5
        while not self._closed.is_set():
            began = time.monotonic()
            problem = self._run() or "`interbot` has ended, and starts again: ask again in a few seconds"
            with self._lock:
                self._problem, waiting, self._waiting = problem, self._waiting, {}
            for answer in waiting.values():
                answer.set_exception(Refused(problem))
            wait = 1 if time.monotonic() - began > 10 else min(2 * wait, 60)
            self._closed.wait(wait)

    def _run(self) -> str:
        """Runs the program until it ends, and returns why it did."""
        try:
            process = subprocess.Popen(
                self._command, 1, None, subprocess.PIPE, subprocess.PIPE, subprocess.STDOUT, encoding="utf-8", errors="replace"
            )
        except OSError as error:
            return f"`{self._command[0]}` cannot be started ({error.strerror}): install it, or say where it is"
        self._input, why = process.stdin, ""
        if self._closed.is_set():
            self.close()
        for line in process.stdout or ():
            if line[:1] + line[-2:] != "{}\n":  # Words for people say why it cannot run; half a line, that it was killed.
                why = why or ("" if line.startswith("{") else line.strip().removeprefix("error: "))
            elif "event" not in (said := json.loads(line)):
                self._answer(said)
            else:
                if said["event"] == "ready":
                    is_ours = said["format"] == FORMAT
                    self._problem = "" if is_ours else "`interbot` and interbot.py are of different versions: install both anew"
                elif said["event"] == "stopped":
                    why = said.get("error", {}).get("message", "")
                self._events.put(said)
        process.wait()
        return why

    def _answer(self, said: dict[str, Any]) -> None:
        answer, error = self._waiting.pop(said["id"], None), said.get("error", {}).get("message")
        if answer is None:
            return  # Nobody waits any more.
        if error is None:
            answer.set_result(said["result"])
        else:
            is_old = "unknown variant" in error
            answer.set_exception(Refused("this `interbot` is too old for that: install the newest" if is_old else error))

    def _hand_over(self) -> None:
        while True:
            try:
                self._on_event(self._events.get())
            except Exception:  # An event that the bot stumbles over must not be the last one.
                traceback.print_exc()
