"""Chat sessions, the plugins in `examples/plugins`, and the recipes of `examples/PORTING.md`."""

import asyncio
import os
import re
import runpy
import signal
import unittest
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, call

from support import DEADLINE, BotTest, first, temporary_directory, until

import interbot
from interbot.types import ChatBanRequest, ChatChannel, ChatLimits, ChatMessage, SayChatEvent

PLUGINS = Path(__file__).resolve().parents[4] / "examples/plugins"
PORTING = (PLUGINS.parent / "PORTING.md").read_text(encoding="utf-8")
TAKE_ONCE, RATE_LIMIT = re.findall("```python\n(.*?)```", PORTING, re.DOTALL)
NOTES = runpy.run_path(str(PLUGINS / "notes.py"))
LIMITS = ChatLimits(line_interval_ms=0, ban_threshold=1)


class TwoBots(BotTest):
    async def asyncSetUp(self) -> None:
        self.bots = await self.pair()
        self.lines: asyncio.Queue[str] = asyncio.Queue()
        self.chats = []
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
                self.lines.put_nowait(event.text.removeprefix("\u200b"))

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

    async def test_notes_plugin_delivers_each_note_once_although_a_send_fails(self) -> None:
        async def all_are_delivered() -> bool:
            for plugin in plugins:
                await plugin.hear(ChatMessage(channel="#TEA", nick="BOB", text="hello"))
            return not any([await plugin.log.len() for plugin in plugins])

        send = AsyncMock(side_effect=[ConnectionError(), None, None, None])
        plugins = [NOTES["Notes"](*it, send) for it in zip(self.bots, self.chats, strict=True)]
        for plugin in plugins:
            self.addCleanup(asyncio.create_task(plugin.run()).cancel)
        with self.assertLogs(level="ERROR"):
            for line in ["!tell Bob milk", "!tell Bob milk", "!remind 1 tea"]:
                self.assertEqual(await self.ask(line), "Noted.")
            await until(all_are_delivered)
        texts = ["Note for Bob from eve: milk"] * 2 + ["Reminder for eve: tea"]
        self.assertCountEqual(send.await_args_list[1:], [call("#tea", text) for text in texts])

    async def test_notes_plugin_holds_back_its_old_notes_if_it_starts_alone(self) -> None:
        self.assertIn(TAKE_ONCE, (PLUGINS / "notes.py").read_text())
        note = {"channel": "#tea", "to": "eve", "text": "tea", "due": 1}
        await self.bots[1].log("notes", scope="test").append(note)
        await asyncio.gather(*(bot.close() for bot in self.bots))

        bob = await self.open("bob")
        send = AsyncMock()
        plugin = NOTES["Notes"](bob, await bob.chat("test", "mugbot"), send)
        with self.assertRaises(asyncio.TimeoutError):
            await asyncio.wait_for(plugin.run(), 3)
        send.assert_not_awaited()

    async def test_notes_plugin_holds_back_a_due_note_if_it_has_lost_its_link(self) -> None:
        """A bot is in this state when its host wakes from a suspension."""
        await self.bots[0].close()
        await until(self.bots[1].api.compare_data)
        send = AsyncMock()
        plugin = NOTES["Notes"](self.bots[1], self.chats[1], send)
        plugin.has_caught_up = True
        await plugin.log.append({"channel": "#tea", "to": "eve", "text": "tea", "due": None})
        with self.assertRaises(asyncio.TimeoutError):
            await asyncio.wait_for(
                plugin.hear(ChatMessage(channel="#tea", nick="eve", text="hi")), 5
            )
        send.assert_not_awaited()

    async def test_rate_limit_recipe_allows_five_of_twenty_concurrent_requests(self) -> None:
        recipe: dict[str, Any] = {"Bot": interbot.Bot}
        exec(RATE_LIMIT, recipe)
        requests = [recipe["is_allowed"](bot, "weather") for bot in self.bots * 10]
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
