"""Starting, restarting and stopping the program."""

import asyncio
import os
import signal
from typing import Any
from unittest import mock

from support import DEADLINE, BotTest, first

import interbot


def kill(bot: interbot.Bot) -> None:
    assert bot.pid
    os.kill(bot.pid, signal.SIGKILL)


class Lifecycle(BotTest):
    async def test_killed_child_is_restarted_with_its_registrations(self) -> None:
        bot, gaps = await self.open("ann"), list[Any]()
        facts = bot.map("facts")
        await facts.put("kept", 1)
        changes = await facts.watch(on_gap=gaps.append)
        await bot.register("echo", lambda _, text: text)
        pending = asyncio.create_task(bot.api.sleep(duration_ms=3_600_000))

        async with bot.claim("#tea", "1") as claim:
            kill(bot)
            with self.assertRaises(interbot.StoppedError):
                await pending
            self.assertEqual(await facts.get("kept"), 1)
            self.assertFalse(claim)
        self.assertEqual(await bot.call("echo", "again"), "again")
        await facts.put("new", 2)
        self.assertEqual((await first(changes)).key, "new")
        self.assertEqual(gaps, [interbot.types.LaggedEvent(count=0)])

    async def test_bot_with_a_parent_dials_no_other_member(self) -> None:
        ann = await self.open("ann")
        parent = (await ann.status()).bot.id
        bob = await self.open("bob", parent=parent, invitation=await ann.invite("learner"))
        await self.open("cat", parent=parent, invitation=await ann.invite("learner"))
        # Dan has no parent and starts last. By the time he has all links, Cat would have too.
        dan = await self.open("dan", invitation=await ann.invite("learner"))
        for _ in range(10 * DEADLINE):
            if (await dan.status()).links == 3:
                break
            await asyncio.sleep(0.1)
        self.assertEqual({peer.bot.name for peer in await bob.api.peers()}, {"ann", "dan"})

    async def test_proxy_outlasts_a_restart(self) -> None:
        config = self.directory / "other.toml"  # Only the option takes precedence over this file.
        config.write_text('proxy = "socks5://127.0.0.1:2"')
        bot = await self.open("ann", proxy="socks5://ann:secret@127.0.0.1:1", config=config)
        pending = asyncio.create_task(bot.api.sleep(duration_ms=3_600_000))
        self.assertEqual((await bot.api.check_reachability()).proxy, "socks5://127.0.0.1:1")
        with self.assertLogs("interbot"):
            kill(bot)
            with self.assertRaises(interbot.StoppedError):
                await pending
            self.assertEqual((await bot.api.check_reachability()).proxy, "socks5://127.0.0.1:1")

    async def test_empty_proxy_and_relays_beside_a_proxy_are_refused(self) -> None:
        with self.assertRaises(interbot.InvalidArgumentError):
            await self.open("ann", proxy="")
        for option, value in [
            ("relay", ["iroh://a.example"]),
            ("serve_relay", "127.0.0.1:0"),
            ("public_relays", True),
        ]:
            expected = f"--{option.replace('_', '-')} needs iroh"
            with self.assertRaisesRegex(interbot.InvalidArgumentError, expected):
                await self.open("ann", proxy="socks5://127.0.0.1:1", **{option: value})

    async def test_child_that_cannot_restart_fails_everything_with_the_cause(self) -> None:
        with mock.patch("interbot._client.RETRY_DELAYS", (0, 0)), self.assertLogs("interbot"):
            bot = await self.open("ann")
            changes = bot.map("facts").watch(on_gap=lambda _: None)
            (self.directory / "ann").rename(self.directory / "unmounted")
            kill(bot)
            for waiting in (bot.wait_closed(), bot.status(), first(changes)):
                with self.assertRaises(interbot.NoCommunityError):
                    await waiting

    async def test_child_that_was_told_to_stop_stays_stopped(self) -> None:
        bot = await self.open("ann")
        changes = await bot.map("facts").watch()
        await bot.api.stop()
        await asyncio.wait_for(bot.wait_closed(), DEADLINE)
        self.assertEqual([change async for change in changes], [])
        with self.assertRaises(interbot.StoppedError):
            await bot.status()

    async def test_socket_client_outlasts_a_restart_and_leaves_the_bot_running(self) -> None:
        with self.assertRaises(interbot.StoppedError):
            await interbot.connect(self.directory)
        self.directory /= "long" * 30
        bot = await self.open("ann")
        async with interbot.connect(self.directory / "ann") as client:
            await client.register("echo", lambda _, text: text)
            await bot.close()
            bot = await self.open("ann")
            self.assertEqual(await client.call("echo", 1), 1)
        self.assertEqual((await bot.status()).bot.id, client.id)

    async def test_socket_client_outlasts_many_restarts_and_fails_after_a_long_outage(self) -> None:
        bot = await self.open("ann")
        async with interbot.connect(self.directory / "ann") as client:
            await client.register("echo", lambda _, text: text)
            changes = client.map("facts").watch(on_gap=lambda _: None)
            with self.assertLogs("interbot"):
                for restart in range(10):
                    await bot.close()
                    bot = await self.open("ann")
                    self.assertEqual(await client.call("echo", restart), restart)

            with mock.patch("interbot._client.REDIAL_DELAYS", (1,)), self.assertLogs("interbot"):
                await bot.close()
                for waiting in (client.wait_closed(), client.status(), first(changes)):
                    with self.assertRaisesRegex(interbot.StoppedError, "no bot is running"):
                        await waiting

    async def test_child_that_asks_for_a_restart_after_the_last_attempt_is_a_failure(self) -> None:
        ann = await self.open("ann")
        with mock.patch("interbot._client.RETRY_DELAYS", ()), self.assertLogs("interbot"):
            bob = await self.open("bob")
            await bob.api.migrate(invitation=await ann.invite("learner"))
            with self.assertRaisesRegex(interbot.StoppedError, "keeps restarting"):
                await asyncio.wait_for(bob.wait_closed(), DEADLINE)

    async def test_migration_restarts_the_child_in_the_new_community(self) -> None:
        ann, bob = await self.open("ann"), await self.open("bob")
        await bob.map("facts").put("tea", "hot")
        changes = bob.map("facts").watch("new", on_gap=lambda _: None)
        old_process = bob.pid
        with self.assertLogs("interbot"):
            await bob.api.migrate(invitation=await ann.invite("learner"))
            while bob.pid == old_process:
                await asyncio.sleep(0.1)
        await bob.ready(DEADLINE)
        await ann.map("facts").put("new", 1)
        self.assertEqual((await first(changes)).author.name, "ann")
        self.assertEqual(await bob.map("facts").get("tea"), "hot")

    async def test_open_listens_only_where_an_option_or_the_configuration_file_says(self) -> None:
        async def is_listening(listen: str | None) -> bool:
            bot = await self.open("ann", listen=listen)
            addresses = (await bot.status()).addresses
            await bot.close()
            return any(address.startswith("tcp://") for address in addresses)

        self.assertFalse(await is_listening(None))
        (self.directory / "ann/config.toml").write_text('listen = "127.0.0.1:0"')
        self.assertEqual([await is_listening(None), await is_listening("")], [True, False])

    async def test_open_returns_only_in_the_community_of_its_invitation(self) -> None:
        ann = await self.open("ann")
        await (await self.open("bob")).close()
        with self.assertRaises(interbot.WrongCommunityError) as raised:
            await self.open("bob", invitation=await ann.invite("learner"))
        self.assertIn("migrate", raised.exception.hint or "")

    async def test_open_returns_although_all_peers_are_offline(self) -> None:
        for bot in await self.pair():
            await bot.close()
        self.assertTrue((await (await self.open("bob")).status()).is_ready)

    async def test_on_gap_can_scan_and_outlasts_a_cancelled_read(self) -> None:
        bot, scanned = await self.open("ann"), list[str]()
        facts, has_begun, may_scan = bot.map("facts"), asyncio.Event(), asyncio.Event()

        async def scan(_: object) -> None:
            has_begun.set()
            await may_scan.wait()
            scanned.extend([entry.key async for entry in facts.scan("kept")])

        await facts.put("kept", 1)
        changes = await facts.watch(on_gap=scan)
        reader = asyncio.create_task(first(changes))
        with self.assertLogs("interbot"):
            kill(bot)
            await asyncio.wait_for(has_begun.wait(), DEADLINE)
        reader.cancel()
        await facts.put("new", 2)
        may_scan.set()
        self.assertEqual(((await first(changes)).key, scanned), ("new", ["kept"]))

    async def test_use_from_another_event_loop_is_refused_and_changes_nothing(self) -> None:
        bot = await self.open("ann")
        karma = bot.counter("karma")
        changes = await karma.watch()
        chat = await bot.chat("libera", "ann")
        chat.on("!ping")(lambda _: "pong")
        ping = interbot.types.ChatMessage(nick="joe", text="!ping")

        uses = karma.add("tea"), first(changes), chat.receive(ping), bot.wait_closed(), bot.close()
        for use in uses:
            with self.assertRaisesRegex(interbot.InvalidStateError, "event loop"):
                await asyncio.to_thread(asyncio.run, asyncio.wait_for(use, DEADLINE))
        self.assertEqual(await karma.add("tea"), 1)
