"""`hold`, with asyncio and with threads."""

import asyncio
import itertools
import os
import signal
import threading
import time
import unittest

from support import DEADLINE, BotTest, temporary_directory

import interbot
from interbot._hold import Backoff

LEASE = 3


class HoldTest(BotTest):
    async def asyncSetUp(self) -> None:
        self.events = asyncio.Queue[str]()

    def hold(self, bot: interbot.Bot, name: str) -> asyncio.Task[None]:
        async def task() -> None:
            self.events.put_nowait(f"{name} starts")
            try:
                await asyncio.Future()
            finally:
                await asyncio.sleep(0.1)
                self.events.put_nowait(f"{name} ends")

        hold = asyncio.create_task(bot.hold("chat", task, lease=LEASE))
        self.addCleanup(hold.cancel)
        return hold

    async def expect(self, *expected: str) -> None:
        for event in expected:
            self.assertEqual(await asyncio.wait_for(self.events.get(), DEADLINE), event)

    async def test_hold_outlasts_its_lease_and_moves_after_the_cancelled_task_ends(self) -> None:
        ann = await self.open("ann")
        first = self.hold(ann, "first")
        await self.expect("first starts")
        second, third = self.hold(ann, "second"), self.hold(ann, "third")
        await asyncio.sleep(LEASE + 1)
        self.assertTrue(self.events.empty())
        first.cancel()
        await self.expect("first ends", "second starts")
        with self.assertNoLogs("interbot"):
            await ann.close()
            for hold in second, third:
                with self.assertRaises(interbot.StoppedError):
                    await hold
        await self.expect("second ends")

    async def test_blocked_event_loop_loses_the_hold(self) -> None:
        ann, _ = await self.pair()
        self.hold(ann, "ann")
        await self.expect("ann starts")
        with interbot.blocking.connect(self.directory / "bob") as bob, self.assertLogs("interbot"):
            watchdog = threading.Timer(DEADLINE, bob.close)
            watchdog.start()
            self.addCleanup(watchdog.cancel)
            # This blocks ann's event loop until bob has taken over.
            self.assertEqual(bob.hold("chat", lambda _: "bob"), "bob")
            await self.expect("ann ends", "ann starts")

    @unittest.skipUnless(os.name == "posix", "needs SIGSTOP")
    async def test_task_ends_if_the_program_freezes_and_resumes_after_its_restart(self) -> None:
        ann = await self.open("ann")
        assert ann.pid
        first = self.hold(ann, "first")
        await self.expect("first starts")
        self.hold(ann, "second")
        with self.assertLogs("interbot"):
            os.kill(ann.pid, signal.SIGSTOP)
            await self.expect("first ends")
            first.cancel()
            os.kill(ann.pid, signal.SIGKILL)
            await self.expect("second starts")
            os.kill(ann.pid, signal.SIGKILL)
            await self.expect("second ends", "second starts")

    async def test_completed_claim_and_failed_task_are_logged_and_tried_again(self) -> None:
        ann, divisors = await self.open("ann"), [2, 0]

        async def task() -> float:
            return 1 / divisors.pop()

        await ann.api.complete_claim(group="hold", key="chat", retention_ms=2_000)
        with self.assertLogs("interbot") as logs:
            self.assertEqual(await ann.hold("chat", task), 0.5)
        self.assertIn("ann blocks the hold", logs.output[0])
        self.assertIn("ZeroDivisionError", logs.output[-1])

    async def test_task_with_a_cancelled_step_runs_again_after_growing_pauses(self) -> None:
        ann = await self.open("ann")
        starts: list[float] = []

        async def task() -> str:
            starts.append(time.monotonic())
            if len(starts) < 3:
                step = asyncio.Future[None]()
                step.cancel()
                await step
            return "done"

        with self.assertLogs("interbot") as logs:
            self.assertEqual(await ann.hold("chat", task), "done")
        self.assertIn("was cancelled", logs.output[0])
        self.assertIn("in 4 s", logs.output[-1])
        self.assertGreater(starts[2] - starts[1], 3.9)

    async def test_reader_gets_an_error(self) -> None:
        ann = await self.open("ann")
        bob = await self.open("bob", invitation=await ann.invite("reader"))
        with self.assertRaises(interbot.PermissionDeniedError):
            await self.hold(bob, "bob")
        self.assertTrue(self.events.empty())


class BackoffTest(unittest.TestCase):
    def test_pause_doubles_and_is_short_again_after_a_quiet_time(self) -> None:
        backoff = Backoff()
        self.assertEqual([backoff.pause_after_run(now) for now in (0, 2, 6, 14)], [2, 4, 8, 16])
        self.assertEqual(backoff.pause_after_run(3600), 2)

    def test_no_pattern_of_failures_starts_a_task_over_155_times_a_day(self) -> None:
        for durations in [0], [5], [61], [601], [601, 0, 0, 0, 0, 0], [3600] + [0] * 20:
            backoff = Backoff()
            now = 0.0
            for starts, duration in enumerate(itertools.cycle(durations), 1):
                self.assertLessEqual(starts, 155, durations)
                pause = backoff.pause_after_run(now + duration)
                self.assertLessEqual(pause, 600)
                now += duration + pause
                if now > 86_400:
                    break


class BlockingHoldTest(unittest.TestCase):
    def test_task_runs_again_after_a_failure_or_a_loss_and_an_exit_releases(self) -> None:
        losses: list[bool] = []

        def task(lost: threading.Event) -> None:
            if not losses:
                time.sleep(LEASE + 1)
                losses.append(lost.is_set())
                raise ConnectionError
            if len(losses) == 2:
                raise SystemExit
            bot.api.complete_claim(group="hold", key="chat", retention_ms=0)
            losses.append(lost.wait(DEADLINE))

        with interbot.blocking.open(temporary_directory(self), name="ann") as bot:
            with self.assertLogs("interbot"), self.assertRaises(SystemExit):
                bot.hold("chat", task, lease=LEASE)
            self.assertEqual(losses, [False, True])
            self.assertIsNone(bot.api.claim_winner(group="hold", key="chat"))

    def test_task_with_a_cancelled_step_runs_again_after_growing_pauses(self) -> None:
        starts: list[float] = []

        def task(lost: threading.Event) -> str:
            starts.append(time.monotonic())
            if len(starts) < 3:
                raise asyncio.CancelledError
            return "done"

        with interbot.blocking.open(temporary_directory(self), name="ann") as bot:
            with self.assertLogs("interbot"):
                self.assertEqual(bot.hold("chat", task), "done")
            self.assertGreater(starts[2] - starts[1], 3.9)
