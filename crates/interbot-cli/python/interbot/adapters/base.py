"""Connects a threaded IRC framework to the chat layer, without making it wait for the program."""

import abc
import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import interbot
from interbot.types import ChatOutput

# The name of a network whose server does not announce one. All integrations use the same.
DEFAULT_NETWORK = "irc"
# A shared command runs for a user with such a nickname, at this host.
CALLER_PREFIX, CALLER_HOST = "interbot-call-", "interbot.invalid"
# The numerics with which servers refuse a line to a channel.
REFUSALS = ("403", "404", "442", "477", "489")
# The program counts as hung if it has no event for this many seconds while output is held back.
MAX_SILENCE = 10

# Shared by all sessions, because a plugin can answer a message on another network.
_numbers = itertools.count(1)


class Wrappers(contextlib.ExitStack):
    """Replaces methods of a framework that has no hook for them, until it is closed."""

    def wrap(self, target, name, wrapper):
        """Returns the original method."""
        original = getattr(target, name)
        setattr(target, name, wrapper)
        self.callback(setattr, target, name, original)
        return original


class Program:
    """Runs the `interbot` program. Requests go through one thread, which keeps their order.

    Attributes:
        bot: An `interbot.blocking.Bot`, or `None` unless the program has started.
        problem: What to tell the owner while no session is open.
    """

    def __init__(self, log, data_dir, **options):
        self.log, self.bot, self.problem = log, None, "it is still starting"
        self._worker = ThreadPoolExecutor(1, "interbot")
        self.submit(self._start, data_dir, options)

    def _start(self, data_dir, options):
        try:
            self.bot = interbot.blocking.open(data_dir, wait=False, **options)
            self.problem = "it is restarting, or does not respond"
        except interbot.Error as error:
            self.fail(error)

    def fail(self, error):
        self.problem = f"{error}. Correct that, and restart the bot"
        self.log.error("interbot is not running: %s", self.problem)

    def submit(self, function, *arguments):
        """Returns a future of the result, which is `None` after a failure. That is logged."""

        def run():
            try:
                return function(*arguments)
            except interbot.Error as error:
                self.log.warning("interbot: %s", error)
            except Exception:
                self.log.exception("interbot: a request has failed")

        return self._worker.submit(run)

    def close(self):
        if self.bot:
            # The worker may be waiting for a program that hangs, which this kills.
            threading.Thread(target=self.bot.close).start()
        else:
            self.submit(lambda: self.bot and self.bot.close())


class Session(abc.ABC):
    """A chat session. While it is not open, the bot works as it would without the plugin.

    All methods may be called on any thread, and the abstract ones are.
    """

    def __init__(self, program, config):
        self.program, self.network, self.is_open = program, config.network, False
        self._is_closed = False
        # The framework's form of each line that awaits its verdict, by id.
        self._held = {}
        self._events = program.submit(
            lambda: program.bot and program.bot.api.chat_open(config=config)
        )
        threading.Thread(target=self._read_events, name="interbot events", daemon=True).start()

    @abc.abstractmethod
    def send(self, line, receipt):
        """Passes a line that was held back to flood control, and reports when it has left."""

    @abc.abstractmethod
    def handle_event(self, event):
        """Carries out any other event of the session."""

    def discard(self, line):  # noqa: B027
        """Notes that a line that was held back is not sent."""

    def close(self):
        self._is_closed = True
        self._send_held()
        self.program.submit(lambda: self._events.result() and self._events.result().close())

    def configure(self, config):
        if self.is_open:
            self.program.submit(lambda: self.program.bot.api.chat_configure(config=config))

    def call(self, method, **params):
        """Calls `chat.METHOD`, and waits for the result."""
        return getattr(self.program.bot.api, f"chat_{method}")(network=self.network, **params)

    def request(self, method, **params):
        """Calls `chat.METHOD` in the background, if the session is open."""
        if self.is_open:
            self.program.submit(lambda: self.call(method, **params))

    def report_sent(self, receipt):
        """Reports that a line has passed flood control, if it has a receipt."""
        if receipt is not None:
            self.request("sent", receipt=receipt)

    def report_server_message(self, command, arguments, is_own):
        """Reports a join, a `PONG`, a refused line or the end of the connection."""
        if command == "JOIN" and is_own:
            self.request("join", channel=arguments[0])
        elif command == "PONG":
            self.request("pong", token=arguments[-1])
        elif command in REFUSALS and len(arguments) > 1:
            self.request("refusal", channel=arguments[1])
        elif command == "ERROR":
            self.request("disconnection")

    def observe(self, message):
        """Reports a possible cause of output, and returns its serial number."""
        serial = next(_numbers)
        self.request("observe", message=replace(message, serial=serial))
        return serial

    def handle_command(self, message, is_permitted, quoted_command=None):
        """Passes a message on if `is_permitted(group, commands)`. Returns a future of whether.

        If the framework has removed quotes from the command, another bot gets `quoted_command`.
        """

        def handle():
            names = self.call("permissions", message=message)
            if not names or not is_permitted(names[0], names[1:]):
                return False
            if quoted_command and names[0] == "offers":
                self.call("message", message=replace(message, command=quoted_command))
            else:
                self.call("message", message=message)
            return True

        return self.program.submit(handle)

    def capture(self, target, text):
        """Takes a line that is the result of a shared command. Returns whether it is one."""
        if is_result := target.startswith(CALLER_PREFIX):
            self.request("result", nick=target, text=_encodable(text))
        return is_result

    def hold(self, line, target, text, **fields):
        """Holds `line` back until its verdict. Returns `False` if it must be sent now.

        `fields` are further fields of a `ChatOutput`.
        """
        if not self.is_open:
            return False
        output = ChatOutput(id=next(_numbers), target=target, text=_encodable(text), **fields)
        self._held[output.id] = line
        self.program.submit(self._ask, output)
        return True

    def _ask(self, output):
        try:
            self.call("output", output=output)
        except interbot.Error:
            self._decide(output.id, True)

    def _decide(self, output, send, receipt=None):
        line = self._held.pop(output, None)
        if line is None:
            # The program seemed to hang, so the line was sent without a verdict.
            self.report_sent(receipt)
        elif send:
            self.send(line, receipt)
        else:
            self.discard(line)

    def _send_held(self):
        self.is_open = False
        for output in list(self._held):
            self._decide(output, True)

    def _read_events(self):
        events, silence = self._events.result(), 0
        while events and not self._is_closed:
            try:
                event, silence = events.get(timeout=1), 0
                if event is None or self._is_closed:
                    break
                self._dispatch(event)
            except interbot.TimeoutError:
                # Unlike a clock, this does not count the time for which this process was stopped.
                silence = silence + 1 if self._held else 0
                if silence >= MAX_SILENCE:
                    self._send_held()
            except interbot.Error as error:
                self.program.fail(error)
                break
            except Exception:
                self.program.log.exception("interbot: cannot carry out an event")
        self._send_held()

    def _dispatch(self, event):
        self.is_open = True
        match event.type:
            case "lagged":
                # The program is restarting, and gives no verdict on earlier lines.
                self._send_held()
            case "verdict":
                self._decide(event.output, event.send, event.receipt)
            case "log":
                self.program.log.info("interbot: %s", event.text)
            case _:
                self.handle_event(event)


def _encodable(text):
    return text.encode(errors="replace").decode()
