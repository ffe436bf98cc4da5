"""Chat sessions, the plugins in `examples/plugins`, and the recipes of `examples/PORTING.md`."""

import asyncio
import os
import re
import runpy
import signal
import unittest
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, call

from support import DEADLINE, BotTest, first, temporary_directory, until

import interbot
from interbot.types import (
    ChatBanRequest,
    ChatChannel,
    ChatLimits,
    ChatMessage,
    PingChatEvent,
    SayChatEvent,
)

PLUGINS = Path(__file__).resolve().parents[4] / "examples/plugins"
PORTING = (PLUGINS.parent / "PORTING.md").read_text(encoding="utf-8")
FEED, FEED_VARIANTS, TAKE_ONCE, RATE_LIMIT = re.findall("```python\n(.*?)```", PORTING, re.DOTALL)
NOTES = runpy.run_path(str(PLUGINS / "notes.py"))
LIMITS = ChatLimits(line_interval_ms=0, ban_threshold=1)


def recipe(code: str, name: str) -> Any:
    names: dict[str, Any] = {"Bot": interbot.Bot, "Chat": interbot.Chat, "asyncio": asyncio}
    names |= {"Any": Any, "Awaitable": Awaitable, "Callable": Callable}
    exec(code, names)
    return names[name]


class TwoBots(BotTest):
    async def asyncSetUp(self) -> None:
        self.bots = await self.pair()
        self.lines: asyncio.Queue[str] = asyncio.Queue()
        self.chats = []
        self.muted: list[interbot.Chat] = []
        for bot, nick in zip(self.bots, ["teabot", "mugbot"], strict=True):
            chat = await bot.chat("test", nick, limits=LIMITS, separate_channels=["#rust"])
            self.addCleanup(asyncio.create_task(self.collect(chat)).cancel)
            self.chats.append(chat)

        async def know_each_other() -> bool:
            return [await bot.per_author("chat-nicks").len() for bot in self.bots] == [2, 2]

        await until(know_each_other)

    async def collect(self, chat: interbot.Chat) -> None:
        async for event in chat:
            if isinstance(event, SayChatEvent):
                await chat.handle_sent(event.receipt)
                if chat in self.muted:
                    await chat.handle_refusal(event.target)
                else:
                    self.lines.put_nowait(event.text.removeprefix("\u200b"))
            elif isinstance(event, PingChatEvent):
                await chat.handle_pong(event.token)

    async def join(self) -> None:
        for chat in self.chats:
            await chat.configure(ping=True)
            await chat.update_channel(ChatChannel(name="#tea"))

    async def next_lines(self, count: int) -> list[str]:
        return [await asyncio.wait_for(self.lines.get(), DEADLINE) for _ in range(count)]

    async def ask(self, text: str, channel: str = "#tea", **fields: Any) -> str:
        """Returns the next line. A second answer would be the result of the next question."""

        async def have_same_data() -> bool:
            return len({(await bot.status()).data.root for bot in self.bots}) == 1

        await until(have_same_data)
        for chat in self.chats:
            await chat.receive(ChatMessage(channel=channel, nick="eve", text=text, **fields))
        return await asyncio.wait_for(self.lines.get(), DEADLINE)

    def install(self, name: str) -> None:
        self.assertLess(len((PLUGINS / name).read_text().splitlines()), 40)
        for bot, chat in zip(self.bots, self.chats, strict=True):
            runpy.run_path(str(PLUGINS / name))["install"](bot, chat)

    async def test_quote_plugin(self) -> None:
        self.install("quotes.py")
        id = (await self.ask("!addquote milk first")).split()[-1].rstrip(".")
        shown = f"Quote {id}: milk first"
        self.assertEqual(await self.ask(f"!quote {id}"), shown)
        self.assertEqual(await self.ask("!quote", "#TEA"), shown)
        self.assertEqual(await self.ask("!quotes"), f"1 in all. {shown}")
        self.assertEqual(await self.ask("!quotes", "#rust"), "There are no quotes.")
        self.assertIn("Only operators", await self.ask(f"!delquote {id}"))
        self.assertEqual(await self.ask(f"!delquote {id}", role="trusted"), "Removed.")
        self.assertEqual(await self.ask(f"!quote {id}"), "There is no such quote.")

    async def test_karma_plugin_counts_each_repeated_line_once(self) -> None:
        self.install("karma.py")
        for total in (1, 2, 3):
            self.assertEqual(await self.ask("oolong++"), f"oolong now has karma {total}.")
        await self.ask("milk--")
        self.assertEqual(await self.ask("!karma"), "Top of 2: oolong (3), milk (-1).")
        self.assertEqual(await self.ask("!karma oolong", "#rust"), "oolong has karma 0.")
        self.assertEqual(await self.ask("!clearkarma milk", role="trusted"), "Cleared.")
        self.assertEqual(await self.ask("!karma"), "Top of 1: oolong (3).")

    async def test_notes_plugin_delivers_each_note_once_although_a_bot_is_muted(self) -> None:
        async def all_are_delivered() -> bool:
            for plugin in plugins:
                await plugin.hear(ChatMessage(channel="#TEA", nick="BOB", text="hello"))
            return not any([await plugin.log.len() for plugin in plugins])

        await self.join()
        plugins = [NOTES["Notes"](*it) for it in zip(self.bots, self.chats, strict=True)]
        for line in ["!tell Bob milk", "!tell Bob milk", "!remind 1 tea"]:
            self.assertEqual(await self.ask(line), "Noted.")
        # The answers count as given after a second.
        await asyncio.sleep(3)

        self.muted.append(self.chats[0])
        for plugin in plugins:
            self.addCleanup(asyncio.create_task(plugin.run()).cancel)
        await until(all_are_delivered)
        texts = ["Note for Bob from eve: milk"] * 2 + ["Reminder for eve: tea"]
        self.assertCountEqual(await self.next_lines(self.lines.qsize()), texts)

    async def test_feed_recipe_announces_each_item_once_and_in_order(self) -> None:
        await self.join()
        items = [("1", "tea"), ("2", "milk")]
        for chat in self.chats:
            announcing = recipe(FEED, "announce")(chat, AsyncMock(return_value=items))
            self.addCleanup(asyncio.create_task(announcing).cancel)
        self.assertEqual(await self.next_lines(2), ["tea", "milk"])
        items.append(("3", "toast"))
        self.assertEqual(await self.next_lines(1), ["toast"])

    async def test_feed_recipe_skips_old_items_and_speaks_under_a_hold(self) -> None:
        items = [("1", "tea")]
        await self.chats[0].configure(ping=True)
        await recipe(FEED_VARIANTS, "skip_old_items")(self.chats[0], items)

        await self.join()
        items.append(("2", "milk"))
        fetches = [AsyncMock(return_value=items) for _ in self.bots]
        announce = recipe(FEED + FEED_VARIANTS, "announce_with_one_voice")
        for arguments in zip(self.bots, self.chats, fetches, strict=True):
            self.addCleanup(asyncio.create_task(announce(*arguments)).cancel)
        self.assertEqual(await self.next_lines(1), ["milk"])
        self.assertEqual(sum(fetch.called for fetch in fetches), 1)

    async def test_feed_recipe_outlasts_a_failed_fetch_and_an_item_that_is_not_said(self) -> None:
        chat = AsyncMock(**{"say_once.return_value": False})
        fetch = AsyncMock(side_effect=[OSError(), [("1", "darn"), ("2", "tea")]])
        self.addCleanup(asyncio.create_task(recipe(FEED, "announce")(chat, fetch)).cancel)

        async def has_offered_both() -> bool:
            return call("#tea", "feed 2", "tea") in chat.say_once.await_args_list

        await until(has_offered_both)

    async def test_record_recipe_acts_once_and_not_on_a_bot_that_starts_alone(self) -> None:
        take, act = recipe(TAKE_ONCE, "take"), AsyncMock()
        first_id, second_id = [await self.bots[1].log("jobs").append(job) for job in "ab"]
        await until(lambda: self.bots[0].log("jobs").get(first_id))
        pairs = zip(self.bots, self.chats, strict=True)
        await asyncio.gather(*(take(bot, chat, first_id, act) for bot, chat in pairs))
        await asyncio.gather(*(bot.close() for bot in self.bots))

        bob = await self.open("bob")
        with self.assertRaises(asyncio.TimeoutError):
            await asyncio.wait_for(take(bob, await bob.chat("test", "mugbot"), second_id, act), 5)
        self.assertEqual(act.await_args_list, [call("a")])

    async def test_rate_limit_recipe_allows_five_of_twenty_concurrent_requests(self) -> None:
        is_allowed = recipe(RATE_LIMIT, "is_allowed")
        requests = [is_allowed(bot, "weather") for bot in self.bots * 10]
        self.assertEqual(sum(await asyncio.gather(*requests)), 5)

    async def test_plugin_alone_answers_if_the_other_bot_disables_the_command(self) -> None:
        runpy.run_path(str(PLUGINS / "karma.py"))["install"](self.bots[0], self.chats[0])
        await self.chats[1].configure(disabled_commands=["karma"])
        for total in (1, 2):
            self.assertEqual(await self.ask("oolong++"), f"oolong now has karma {total}.")
        self.assertEqual(await self.chats[1].karma("oolong"), 0)

    async def test_built_in_commands_share_data_with_the_methods(self) -> None:
        chat = self.chats[0]
        await chat.learn("crate", "a box")
        await chat.learn("crate", "a library", channel="#rust")
        await chat.karma("serde", 2, channel="#rust")
        self.assertEqual(await self.ask("!what crate"), "crate = a box")
        self.assertEqual(await self.ask("!what crate", "#rust"), "crate = a library")
        self.assertEqual(await self.ask("serde++", "#rust"), "`serde` now has karma 3.")
        self.assertEqual((await chat.forget("crate")).text, "a box")
        self.assertIsNone(await chat.fact("crate"))

    async def test_search_has_a_greatest_limit(self) -> None:
        await self.chats[0].learn("crate", "a box")
        search = self.bots[0].api.chat_search_facts
        self.assertEqual([fact.key for fact in await search(query="", limit=1000)], ["crate"])
        with self.assertRaisesRegex(interbot.InvalidArgumentError, "at most 1000"):
            await search(query="", limit=1001)

    async def test_failed_handler_passes_the_message_on_and_bots_are_not_answered(self) -> None:
        outcomes = iter([KeyError(), 7])

        def handler(_: ChatMessage) -> object:
            if isinstance(outcome := next(outcomes), Exception):
                raise outcome
            return outcome

        message = ChatMessage(channel="#tea", nick="eve", text="hello")
        answers = [chat.answer(message, handler) for chat in self.chats]
        results = await asyncio.gather(*answers, return_exceptions=True)
        self.assertEqual(set(map(type, results)), {KeyError, interbot.InvalidArgumentError})

        message = ChatMessage(channel="#tea", nick="mugbot", text="hello")
        self.assertFalse(await self.chats[0].answer(message, handler))


class Restart(BotTest):
    async def test_settings_and_channels_survive_a_restart(self) -> None:
        bot = await self.open("ann")
        chat = await bot.chat("test", "teabot", limits=LIMITS)
        await chat.configure(hostmask="teabot!tea@bots.example")

        async def refuse(name: str) -> None:
            with self.assertRaises(interbot.InvalidArgumentError):
                await chat.update_channel(ChatChannel(name=name, max_bans=-1))

        # Neither a refused channel nor a refused change of a channel displaces what was accepted.
        await asyncio.gather(refuse("#bad"), refuse("#bad"))
        await chat.update_channel(ChatChannel(name="#tea", apply_bans=True))
        await refuse("#tea")
        with self.assertRaises(interbot.InvalidArgumentError):
            await chat.configure(limits=ChatLimits(line_burst=0))
        await chat.ban(ChatBanRequest(mask="*!*@spam.example", reason="spam"))
        self.assertIsInstance(await first(chat), interbot.types.BanChatEvent)
        assert bot.pid
        with self.assertLogs("interbot"):
            os.kill(bot.pid, signal.SIGKILL)
            # The new session sets the ban only if it knows the channel and the bot's hostmask.
            while not isinstance(await first(chat), interbot.types.BanChatEvent):
                pass
        self.assertEqual(len(await chat.bans()), 1)
        self.assertEqual(await chat.unban("*!*@spam.example"), [])

    async def test_line_is_said_after_a_restart_in_the_middle(self) -> None:
        bot = await self.open("ann")
        chat = await bot.chat("test", "teabot")
        await chat.configure(ping=True)
        lines = []

        async def serve() -> None:
            async for event in chat:
                if isinstance(event, SayChatEvent):
                    lines.append(event.text)
                    if len(lines) == 1 and bot.pid:
                        os.kill(bot.pid, signal.SIGKILL)
                    await chat.handle_sent(event.receipt)
                elif isinstance(event, PingChatEvent):
                    await chat.handle_pong(event.token)

        self.addCleanup(asyncio.create_task(serve()).cancel)
        await chat.handle_join("#tea")
        with self.assertLogs("interbot"):
            await until(lambda: chat.say_once("#tea", "key", "tea"))
        self.assertEqual(len(lines), 2)
        await chat.handle_disconnection()
        self.assertFalse(await chat.say_once("#tea", "other", "milk"))


class Blocking(unittest.TestCase):
    def test_handler_may_block_and_use_the_bot(self) -> None:
        directory = temporary_directory(self) / "state"
        with interbot.blocking.open(directory, name="ann") as bot, bot.chat("n", "ann") as chat:
            chat.on(r"thanks (\w+)")(lambda _, name: str(bot.counter("thanks").add(name)))
            self.assertTrue(chat.receive(ChatMessage(nick="eve", text="thanks bob")))
            self.assertFalse(chat.receive(ChatMessage(channel="#tea", nick="eve", text="thanks")))
            line = chat.get(DEADLINE)
            assert isinstance(line, SayChatEvent)
            self.assertEqual((line.target, line.text), ("eve", "1"))
