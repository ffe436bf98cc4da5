"""The interface for threads."""

import os
import signal
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

from support import DEADLINE, temporary_directory

import interbot


class Blocking(unittest.TestCase):
    def setUp(self) -> None:
        self.bot = interbot.blocking.open(temporary_directory(self) / "state", name="ann")
        self.addCleanup(self.bot.close)

    def test_threads_and_handlers_share_one_bot(self) -> None:
        karma = self.bot.counter("karma")
        self.bot.register("thank", lambda _, key: karma.add(key))
        with ThreadPoolExecutor(8) as pool:
            totals = pool.map(lambda _: self.bot.call("thank", "tea"), range(16))
        self.assertEqual(sorted(totals), list(range(1, 17)))
        self.assertEqual([entry.total for entry in karma.scan()], [16])

    def test_subscription_survives_a_timeout_and_ends_when_closed(self) -> None:
        facts = self.bot.map("facts")
        with ThreadPoolExecutor(1) as pool, facts.watch() as changes:
            self.assertRaises(interbot.TimeoutError, changes.get, 0.01)
            facts.put("tea", "hot")
            change = changes.get(timedelta(seconds=DEADLINE))
            self.assertEqual(change and change.key, "tea")
            rest = pool.submit(lambda: list(changes))
        self.assertEqual(rest.result(), [])

    def test_on_gap_can_use_the_bot(self) -> None:
        facts = self.bot.map("facts")
        facts.put("tea", "hot")
        changes = facts.watch(on_gap=lambda _: facts.put("keys", [e.key for e in facts.scan()]))
        assert self.bot.pid
        with self.assertLogs("interbot"):
            os.kill(self.bot.pid, signal.SIGKILL)
            change = changes.get(DEADLINE)
        self.assertEqual(change and change.entry and change.entry.value, ["tea"])

    def test_claim_is_completed_only_without_an_exception(self) -> None:
        with self.assertRaises(KeyError), self.bot.claim("#tea", "1"):
            raise KeyError
        for expected in (True, False):
            with self.bot.claim("#tea", "1") as claim:
                self.assertEqual(bool(claim), expected)
                self.assertEqual(claim.winner and claim.winner.id, self.bot.id)

    def test_claim_with_a_refused_retention_is_not_repeated(self) -> None:
        with self.assertRaises(interbot.InvalidArgumentError), self.bot.claim("#tea", "1") as claim:
            claim.done(retention=timedelta(days=7))
        with self.bot.claim("#tea", "1") as claim:
            self.assertFalse(claim)


class Parity(unittest.TestCase):
    def test_each_class_has_the_methods_of_its_asyncio_form(self) -> None:
        for name in set(interbot.blocking.__all__) - {"open", "connect"}:
            public = {m for m in dir(getattr(interbot, name)) if not m.startswith("_")}
            self.assertLessEqual(public, set(dir(getattr(interbot.blocking, name))), name)
