"""The asyncio interface."""

import asyncio
import dataclasses
from typing import Any

from support import DEADLINE, BotTest, first

import interbot
from interbot import types


@dataclasses.dataclass
class Fact:
    text: str
    by: str | None = None


class Data(BotTest):
    async def test_map_round_trips_values_and_reports_changes(self) -> None:
        bot = await self.open("ann")
        facts = bot.map("facts")
        changes = facts.watch("t")
        await facts.put("coffee", "\u2028\U0001f375" * 9_000)
        await facts.put("tea", Fact("hot"), ttl=3600)
        self.assertEqual(await facts.get("coffee"), "\u2028\U0001f375" * 9_000)
        change = await first(changes)
        assert change.entry and change.entry.expires_at
        self.assertEqual(change.author, types.NamedBot(id=bot.id, name="ann"))
        self.assertEqual(change.entry.value, {"text": "hot", "by": None})

        self.assertTrue(await facts.delete("tea"))
        self.assertIsNone((await first(changes)).entry)
        self.assertEqual(await facts.get("tea", "absent"), "absent")
        self.assertEqual([bool(r.entry) for r in await facts.history("tea")], [False, True])

    async def test_bulk_write_and_scan_span_several_requests(self) -> None:
        numbers = (await self.open("ann")).map("numbers")
        entries = {f"{n:04}": n for n in range(1_001)}
        report = await numbers.put_many(entries | {"": 0})
        self.assertEqual((report.written, [r.key for r in report.rejected]), (1_001, [""]))
        self.assertEqual({entry.key: entry.value async for entry in numbers.scan()}, entries)

    async def test_counters_and_endorsements_read_what_was_written(self) -> None:
        bot = await self.open("ann")
        karma, bans = bot.counter("karma"), bot.endorsements("bans", 1)
        totals, endorsed = karma.watch(), bans.watch()
        self.assertEqual(await asyncio.gather(karma.add("tea", 5), karma.add("tea", -2)), [5, 3])
        self.assertEqual((await first(totals)).key, "tea")
        self.assertEqual([(c.key, c.total) async for c in karma.scan()], [("tea", 3)])

        await bans.put("troll", "spam")
        await bans.put("trolls", "spam")
        self.assertEqual((await first(endorsed)).entry, await bans.get("troll"))
        self.assertEqual([e.key for e in await bot.per_author("bans").get_all("troll")], ["troll"])

    async def test_failure_raises_the_class_of_its_kind(self) -> None:
        bot = await self.open("ann")
        facts = bot.map("facts")
        for error, request in [
            (interbot.TooLargeError, facts.put("k", "x" * 10_000_000)),
            (interbot.InvalidArgumentError, facts.put("k", "cut here \ud83d")),
            (interbot.InvalidArgumentError, facts.put("k", float("nan"))),
            (interbot.InvalidArgumentError, first(bot.map("Not Valid").watch())),
            (interbot.NotFoundError, bot.send("bob", "hello")),
            (interbot.UnknownCommandError, bot.call("uptime")),
            (interbot.InUseError, self.open("ann")),
            (interbot.NoCommunityError, self.open("bob", create=False)),
        ]:
            with self.subTest(error.kind), self.assertRaises(error):
                await request

    async def test_unread_subscription_reports_a_gap(self) -> None:
        values, gaps = (await self.open("ann")).map("values"), asyncio.Queue[Any]()
        changes = values.watch(on_gap=gaps.put_nowait)
        for number in range(280):
            await values.put(str(number), "x" * 65_000)
        reader = asyncio.create_task(anext(c async for c in changes if c.key == "none"))
        self.assertGreater((await asyncio.wait_for(gaps.get(), DEADLINE)).count, 0)
        reader.cancel()

    async def test_more_requests_than_the_bot_accepts_wait_and_can_be_cancelled(self) -> None:
        bot = await self.open("ann")
        karma = bot.counter("karma")
        sleeps = asyncio.gather(*(bot.api.sleep(duration_ms=1_000) for _ in range(17_000)))
        cancelled = asyncio.create_task(karma.add("tea", 100))
        totals = asyncio.gather(karma.add("tea", 1), karma.add("tea", 2))
        await asyncio.sleep(0)
        cancelled.cancel()
        await asyncio.wait_for(sleeps, DEADLINE)
        self.assertEqual(await totals, [1, 3])


class Messaging(BotTest):
    async def test_handler_is_cancelled_at_the_timeout_and_when_the_bot_closes(self) -> None:
        bot, cancelled = await self.open("ann"), asyncio.Queue[str]()

        async def think(_: types.NamedBot, name: str) -> None:
            try:
                await asyncio.Event().wait()
            finally:
                cancelled.put_nowait(name)

        await bot.register("think", think)
        long = asyncio.create_task(bot.call("think", "long", timeout=3_600))
        with self.assertRaises(interbot.TimeoutError):
            await bot.call("think", "short", timeout=0.5)
        self.assertEqual(await asyncio.wait_for(cancelled.get(), DEADLINE), "short")
        await asyncio.gather(bot.close(), long, return_exceptions=True)
        self.assertEqual(await asyncio.wait_for(cancelled.get(), DEADLINE), "long")

    async def test_posts_and_messages_reach_the_other_member(self) -> None:
        ann, bob = await self.pair()
        posts = await bob.topic("news.*").subscribe()
        await ann.topic("news.tea").publish([1, 2])
        post = await first(posts)
        self.assertEqual((post.from_.name, post.topic, post.body), ("ann", "news.tea", [1, 2]))

        await bob.send("ann", "secret")
        message = await first(ann.inbox())
        self.assertEqual((message.from_.id, message.body), (bob.id, "secret"))
        await ann.acknowledge(message)

    async def test_handler_outcome_reaches_the_caller(self) -> None:
        ann, bob = await self.pair()
        await ann.register("divide", lambda caller, n: [caller.name, 6 // n])
        await ann.register("opaque", lambda *_: object())
        await ann.register("private", lambda *_: None, allow="voters")

        self.assertEqual(await bob.call("divide", 2, on="ann"), ["bob", 3])
        self.assertEqual([r.result async for r in bob.call_all("divide", 3)], [["bob", 2]])
        with self.assertLogs("interbot"), self.assertRaisesRegex(interbot.Error, "ZeroDivision"):
            await bob.call("divide", 0, on="ann")
        with self.assertRaisesRegex(interbot.CommandFailedError, "invalid result"):
            await bob.call("opaque", on="ann")
        with self.assertRaises(interbot.PermissionDeniedError):
            await bob.call("private", on="ann")

    async def test_claim_passes_on_after_an_exception_but_not_after_completion(self) -> None:
        bot = await self.open("ann")
        with self.assertRaises(KeyError):
            async with bot.claim("#tea", "1") as claim:
                self.assertTrue(claim)
                raise KeyError
        for expected in (True, False):
            async with bot.claim("#tea", "1") as claim:
                self.assertEqual(bool(claim), expected)
            self.assertEqual(claim.winner and claim.winner.id, bot.id)

    async def test_proposal_is_encoded_and_its_decision_decoded(self) -> None:
        bot = await self.open("ann")
        decisions = (e async for e in bot.events() if isinstance(e, types.DecidedEvent))
        rules = dataclasses.replace(await bot.api.rules(), max_entries=1234)
        await bot.propose(types.AmendProposedChange(rules=rules))
        proposal = (await first(decisions)).proposal
        self.assertEqual(proposal.change, types.AmendProposalSubject(rules=rules))
        self.assertEqual(proposal.outcome, "passed")
