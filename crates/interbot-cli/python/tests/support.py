"""Helpers for tests with real bots."""

import asyncio
import contextlib
import shutil
import tempfile
import unittest
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any, TypeVar

import interbot

T = TypeVar("T")
# The longest wait for anything, in seconds. It is many times what a busy computer needs.
DEADLINE = 90


def temporary_directory(test: unittest.TestCase) -> Path:
    directory = tempfile.mkdtemp()
    test.addCleanup(shutil.rmtree, directory)
    return Path(directory)


async def first(events: AsyncIterator[T]) -> T:
    return await asyncio.wait_for(anext(events), DEADLINE)


async def until(condition: Callable[[], Awaitable[object]]) -> None:
    async def poll() -> None:
        while not await condition():
            await asyncio.sleep(0.05)

    await asyncio.wait_for(poll(), DEADLINE)


class BotTest(unittest.IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        self.directory = temporary_directory(self)
        asyncio.get_event_loop().set_debug(False)

    async def open(self, name: str, **options: Any) -> interbot.Bot:
        options.setdefault("listen", "127.0.0.1:0")
        opening = interbot.open(self.directory / name, name=name, **options)
        stack = contextlib.AsyncExitStack()
        self.addAsyncCleanup(stack.aclose)
        return await asyncio.wait_for(stack.enter_async_context(opening), DEADLINE)

    async def pair(self) -> tuple[interbot.Bot, interbot.Bot]:
        ann = await self.open("ann")
        return ann, await self.open("bob", invitation=await ann.invite("learner"))
