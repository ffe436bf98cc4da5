"""Logs, sets and rankings."""

import asyncio
import socket
import unittest

from support import BotTest, temporary_directory, until

import interbot


class Collections(BotTest):
    async def test_two_bots_append_to_one_log_at_once(self) -> None:
        ann, bob = [bot.log("my_quotes", "#tea") for bot in await self.pair()]
        appends = [log.append({"n": n}) for n, log in enumerate([ann, bob] * 20)]
        ids = await asyncio.gather(*appends)
        self.assertEqual(len(set(ids)), 40)

        async def are_complete() -> bool:
            return await ann.len() == await bob.len() == 40

        await until(are_complete)
        order = [record.id async for record in ann.scan()]
        self.assertEqual([record.id async for record in bob.scan(newest_first=True)], order[::-1])
        self.assertEqual([id for id in order if id in ids[::2]], ids[::2])
        record = await ann.get(ids[1])
        self.assertEqual(record and (record.value, record.author.name), ({"n": 1}, "bob"))
        self.assertEqual([await ann.remove(ids[1]), await ann.remove(ids[1])], [True, False])
        self.assertIsNone(await ann.get(ids[1]))

    async def test_writes_during_a_partition_are_merged(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as free:
            address = f"127.0.0.1:{free.getsockname()[1]}"
        ann = await self.open("ann", listen=address)
        bob = await self.open("bob", invitation=await ann.invite())
        await ann.close()
        await bob.map("notes").put("tea", "bob's")

        async def write_and_stop(bot: interbot.Bot, name: str) -> str:
            await bot.set("names").add(name)
            await bot.counter("karma").add("tea")
            id = await bot.log("quotes").append(name)
            await bot.close()
            return id

        records = [(await write_and_stop(bob, "bob"), "bob")]
        ann = await self.open("ann", listen=address)
        old = {"tea": "from an old database", "milk": "white"}
        self.assertEqual((await ann.map("notes").put_many(old, mode="skip_existing")).written, 2)
        records.append((await write_and_stop(ann, "ann"), "ann"))
        ann, bob = await self.open("ann", listen=address), await self.open("bob")

        async def have_same_data() -> bool:
            return (await ann.status()).data.root == (await bob.status()).data.root

        await until(have_same_data)
        for bot in ann, bob:
            self.assertEqual([(r.id, r.value) async for r in bot.log("quotes").scan()], records)
            self.assertEqual([name async for name in bot.set("names").scan()], ["ann", "bob"])
            self.assertEqual(await bot.counter("karma").get("tea"), 2)
            self.assertEqual([e.value async for e in bot.map("notes").scan()], ["white", "bob's"])


class BlockingCollections(unittest.TestCase):
    def setUp(self) -> None:
        self.bot = interbot.blocking.open(temporary_directory(self) / "state", name="ann")
        self.addCleanup(self.bot.close)

    def test_set_and_log_refuse_wrong_types(self) -> None:
        ignored, log = self.bot.set("ignored"), self.bot.log("quotes")
        for element in ("eve", "dan", "茶" * 170):
            ignored.add(element)
        self.assertEqual([ignored.remove("dan"), ignored.remove("dan")], [True, False])
        self.assertEqual([ignored.contains("eve"), ignored.contains("dan")], [True, False])
        self.assertEqual((list(ignored.scan("e")), ignored.len()), (["eve"], 2))
        self.assertEqual(self.bot.map("ignored").len("e"), 1)
        self.assertRaises(interbot.InvalidArgumentError, ignored.add, 7)
        self.assertRaises(interbot.InvalidArgumentError, log.get, 7)
        self.assertRaises(interbot.InvalidArgumentError, log.append, {7})
        self.assertIsNone(log.random())

    def test_counters_are_ranked_and_deleted(self) -> None:
        karma = self.bot.counter("karma")
        for key, amount in {"tea": 3, "insult": 9, "milk": -1}.items():
            karma.add(key, amount)
        self.assertEqual([karma.delete("insult"), karma.delete("insult")], [True, False])
        self.assertEqual([(c.key, c.total) for c in karma.top()], [("tea", 3), ("milk", -1)])
        self.assertEqual([counter.key for counter in karma.bottom(1)], ["milk"])
        self.assertEqual((karma.len(), karma.add("insult")), (2, 1))
