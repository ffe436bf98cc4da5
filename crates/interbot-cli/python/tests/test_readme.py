"""Runs each example in the package's README beside a second bot."""

import asyncio
import contextlib
import os
import re
import sys
from collections.abc import AsyncIterator
from pathlib import Path

from support import BotTest, first, until

import interbot

PACKAGE = Path(__file__).resolve().parents[1]
README = (PACKAGE / "README.md").read_text(encoding="utf-8")
CHAT, ONCE, DATA, JOINING, THREADS = re.findall("```python\n(.*?)```", README, re.DOTALL)


class ReadmeTest(BotTest):
    async def start(self, example: str, *arguments: str, **variables: str) -> AsyncIterator[str]:
        """Returns the lines that an example prints."""
        code = example.replace("0.0.0.0:7700", "127.0.0.1:0")
        process = await asyncio.create_subprocess_exec(
            *[sys.executable, "-X", "utf8", "-Buc", code, *arguments],
            cwd=self.directory,
            env={**os.environ, **variables, "PYTHONPATH": str(PACKAGE)},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )

        async def stop() -> None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            # The example's bot shares the pipe, so this also waits for that.
            await process.communicate()

        self.addAsyncCleanup(stop)
        assert process.stdout
        return (line.decode().rstrip() async for line in process.stdout)

    async def open_fellow_member(self) -> interbot.Bot:
        """Returns a bot whose community an example finds in its data directory."""
        eggbot = await self.open("eggbot")
        await (await self.open("state", invitation=await eggbot.invite())).close()
        return eggbot

    async def test_chat_example_answers_and_shares_its_quote(self) -> None:
        eggbot = await self.open_fellow_member()
        lines = await self.start(CHAT)
        answers = await first(lines) + await first(lines)
        self.assertIn("tea = hot", answers)
        self.assertIn("Added quote", answers)
        await until(eggbot.log("quotes", scope="#tea").len)

    async def test_once_example_tries_again_after_a_failed_send_and_records_its_line(self) -> None:
        eggbot = await self.open_fellow_member()
        said = eggbot.map("chat-said")
        # The example's own `send` fails once.
        failing = "    if not hasattr(send, 'failed'):\n        send.failed = print('failed')\n"
        lines = await self.start(
            ONCE.replace("    print(", f"{failing}        raise OSError\n    print(")
        )
        self.assertEqual(await first(lines), "failed")
        self.assertEqual(await first(lines), "PRIVMSG #tea :\u200bVersion 1.0 is out.")
        await until(said.len)

    async def test_data_example_joins_and_shares_data(self) -> None:
        eggbot = await self.open("eggbot")
        await eggbot.map("facts").put("tea", "hot")
        await eggbot.counter("karma").add("rust", 1)
        lines = await self.start(DATA, INVITATION=await eggbot.invite())
        self.assertEqual([await first(lines), await first(lines)], ["tea: hot", "karma: 2"])

    async def test_joining_example_serves_the_bot_that_it_invites(self) -> None:
        lines = await self.start(JOINING)
        eggbot = await self.open("eggbot", invitation=await first(lines))
        await self.check_joining_example(lines, eggbot)

    async def test_joining_example_serves_the_bot_that_has_invited_it(self) -> None:
        eggbot = await self.open("eggbot")
        lines = await self.start(JOINING, await eggbot.invite())
        self.assertRegex(await first(lines), "^ibot1")
        await self.check_joining_example(lines, eggbot)

    async def check_joining_example(self, lines: AsyncIterator[str], eggbot: interbot.Bot) -> None:
        self.assertEqual(await first(lines), "no member has that command")
        self.assertRegex(await first(lines), "^teabot tea .*hot")
        self.assertEqual(await eggbot.call("weather", "Rome", on="teabot"), "rain in Rome")

        await eggbot.map("facts").put("toast", "warm")
        self.assertEqual(await first(lines), "eggbot toast warm")

    async def test_threads_example_does_not_repeat_the_task_of_a_running_bot(self) -> None:
        eggbot = await self.open_fellow_member()
        async with eggbot.claim("chores", "praise tea") as claim:
            self.assertTrue(claim)
        self.assertEqual(await first(await self.start(THREADS)), "eggbot has answered")
