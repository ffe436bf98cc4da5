"""Forks, signals and restarts of a whole application."""

import contextlib
import os
import select
import signal
import subprocess
import sys
import textwrap
import time
import unittest
from pathlib import Path

from support import DEADLINE, temporary_directory

import interbot

PRELUDE = """
import asyncio, atexit, concurrent.futures, ctypes, multiprocessing, os, signal, sys, time
import interbot
fork = multiprocessing.get_context("fork")
"""


@unittest.skipIf(sys.platform == "win32", "Windows has neither fork nor signals")
class Application(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = temporary_directory(self)

    def start(self, source: str) -> "subprocess.Popen[str]":
        """Starts a program in a process group, which is killed at the end of the test."""
        process = subprocess.Popen(
            [sys.executable, "-uc", PRELUDE + textwrap.dedent(source)],
            cwd=self.directory,
            env=os.environ
            | {
                "PYTHONPATH": str(Path(interbot.__file__).parent.parent),
                "INTERBOT_PROGRAM": str(interbot.program().absolute()),
            },
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )

        def kill() -> None:
            with process, contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

        self.addCleanup(kill)
        return process

    def read(self, process: "subprocess.Popen[str]") -> str:
        assert process.stdout
        self.assertTrue(select.select([process.stdout], [], [], DEADLINE)[0], "no output")
        return str(process.stdout.readline()).strip()

    def open(self) -> interbot.blocking.Bot:
        bot = interbot.blocking.open(self.directory / "state", name="ann")
        self.addCleanup(bot.close)
        return bot

    def test_program_in_the_working_directory_can_be_named(self) -> None:
        (self.directory / "own-interbot").symlink_to(interbot.program())
        application = self.start("""
            os.environ["INTERBOT_PROGRAM"] = "./own-interbot"
            with interbot.blocking.open("state") as bot:
                print(bot.counter("karma").add("tea"))
        """)
        self.assertEqual(self.read(application), "1")

    def test_bot_runs_in_an_application_with_a_default_socket_timeout(self) -> None:
        application = self.start("""
            import socket
            socket.setdefaulttimeout(10)
            with interbot.blocking.open("state") as bot:
                time.sleep(0.5)
                print(bot.counter("karma").add("tea"))
        """)
        self.assertEqual(self.read(application), "1")

    def test_asyncio_bot_closes_beside_a_process_pool(self) -> None:
        application = self.start("""
            def use_bot():
                asyncio.run(bot.status())

            async def main():
                global bot
                with concurrent.futures.ProcessPoolExecutor(1, fork) as pool:
                    async with interbot.open("state") as bot:
                        error = pool.submit(use_bot).exception()
                        await bot.status()
                    print(type(error).__name__)

            asyncio.run(main())
        """)
        self.assertEqual(self.read(application), "InvalidStateError")

    def test_worker_cannot_use_or_close_the_bot_of_its_parent_but_can_connect(self) -> None:
        application = self.start("""
            def work(_):
                for use in (bot.status, bot.events, bot.wait_closed, changes.get):
                    try:
                        return f"{use} returned {use()}"
                    except interbot.InvalidStateError:
                        pass
                changes.close()
                bot.close()
                with interbot.blocking.connect("state") as own:
                    own.counter("karma").add("tea")

            with interbot.blocking.open("state") as bot:
                changes = bot.counter("karma").watch()
                with fork.Pool(2) as pool:
                    problems = set(pool.map(work, range(4)))
                print(problems, bot.counter("karma").get("tea"), changes.get().key)
        """)
        self.assertEqual(self.read(application), "{None} 4 tea")

    def test_bot_ends_with_its_application_while_a_fork_has_its_input(self) -> None:
        for ending in ("bot.close()", "os.kill(os.getpid(), signal.SIGKILL)"):
            application = self.start(f"""
                bot = interbot.blocking.open("state")
                # Unlike `os.fork`, this runs none of the package's code in the child.
                if ctypes.PyDLL(None).fork() == 0:
                    ctypes.PyDLL(None).pause()
                {ending}
            """)
            self.assertEqual(application.wait(DEADLINE), 0 if "close" in ending else -9)
            self.open().close()

    def test_commands_of_a_killed_client_end_while_its_worker_lives(self) -> None:
        bot = self.open()
        application = self.start("""
            bot = interbot.blocking.connect("state")
            bot.register("echo", lambda _, text: text)
            fork.Process(target=signal.pause).start()
            print("started")
            signal.pause()
        """)
        self.assertEqual(self.read(application), "started")
        self.assertTrue(bot.members()[0].commands)
        application.kill()
        deadline = time.monotonic() + DEADLINE
        while bot.members()[0].commands:
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.05)

    def test_application_writes_its_last_state_after_a_signal_to_all_processes(self) -> None:
        application = self.start("""
            bot = interbot.blocking.open("state")

            @atexit.register
            def save():
                for _ in range(20):
                    bot.counter("saved").add("times")
                bot.close()

            signal.signal(signal.SIGTERM, lambda *_: sys.exit())
            print(bot.pid)
            # If a signal arrives just before a blocking call, Python runs the handler only after
            # that call has returned. One endless call could therefore miss the signal.
            while True:
                time.sleep(0.05)
        """)
        child = int(self.read(application))
        for number in (signal.SIGINT, signal.SIGHUP, signal.SIGTERM):
            os.kill(child, number)
        os.killpg(application.pid, signal.SIGTERM)
        self.assertEqual(application.wait(DEADLINE), 0)
        self.assertEqual(self.open().counter("saved").get("times"), 20)

    def test_signal_handler_can_make_a_request_at_any_point_of_another(self) -> None:
        application = self.start("""
            bot = interbot.blocking.open("state")
            # The handler's request outlasts the one that it interrupts.
            signal.signal(signal.SIGUSR1, lambda *_: bot.api.sleep(duration_ms=20))

            def is_interrupted_at(step):
                steps = []

                def trace(*_):
                    steps.append(None)
                    if len(steps) == step:
                        signal.raise_signal(signal.SIGUSR1)
                    return trace

                sys.settrace(trace)
                bot.api.sleep(duration_ms=10)
                sys.settrace(None)
                return len(steps) >= step

            step = 1
            while is_interrupted_at(step):
                step += 1
            print(step)
        """)
        self.assertGreater(int(self.read(application)), 10)

    def test_restarted_application_waits_for_the_bot_of_its_previous_run(self) -> None:
        application = self.start("""
            async def main():
                bot = await interbot.open("state")
                # A stopping bot waits for open requests.
                pending = asyncio.create_task(bot.api.sleep(duration_ms=3_600_000))
                await asyncio.sleep(0)
                await bot.map("facts").put("tea", "hot")
                os.kill(os.getpid(), signal.SIGKILL)

            asyncio.run(main())
        """)
        application.wait(DEADLINE)
        self.assertEqual(self.open().map("facts").get("tea"), "hot")
