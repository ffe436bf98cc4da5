"""Random reads, writes, posts and calls on random members."""

import asyncio
import itertools
import random

from .bot import COMMAND, NAMESPACE, TOPIC, Bot
from .community import Community
from .history import digest, make_value

# Keys that are overwritten all the time. Every other key is written once, and may be deleted once.
REGISTERS = [f"register/{number}" for number in range(6)]
# Sizes in bytes, and their weights. The largest fills a value together with its quotes.
VALUE_SIZES = {10: 60, 200: 35, 2_000: 3, 20_000: 1.5, 65_022: 0.5}
MAX_OPEN_OPERATIONS = 500


class Workload:
    def __init__(self, community: Community, rng: random.Random) -> None:
        self._community, self._rng = community, rng
        self._written: list[str] = []
        self._deletable: list[str] = []
        self.operations: set[asyncio.Task[None]] = set()

    async def run(self, rate: float) -> None:
        """Starts `rate` operations per second on average, until it is cancelled."""
        weights = {
            self._add: 22,
            self._overwrite: 13,
            self._delete: 10,
            self._read: 15,
            self._increment: 5,
            self._publish: 25,
            self._call: 10,
        }
        for number in itertools.count():
            await asyncio.sleep(self._rng.expovariate(rate))
            bots = self._community.running_members()
            if bots and len(self.operations) < MAX_OPEN_OPERATIONS:
                (operation,) = self._rng.choices(list(weights), list(weights.values()))
                task = asyncio.create_task(operation(self._rng.choice(bots), number))
                self.operations.add(task)
                task.add_done_callback(self.operations.discard)

    def _value(self, number: int) -> str:
        (size,) = self._rng.choices(list(VALUE_SIZES), list(VALUE_SIZES.values()))
        return make_value(str(number), size)

    async def _put(self, bot: Bot, key: str, number: int) -> bool:
        value = self._value(number)
        params = {"namespace": NAMESPACE, "key": key, "value": value}
        record = await bot.perform("put", params, key=key, value=digest(value))
        return bool(record["outcome"] == "ok")

    async def _add(self, bot: Bot, number: int) -> None:
        key = f"once/{number}"
        if await self._put(bot, key, number):
            self._written.append(key)
            self._deletable.append(key)

    async def _overwrite(self, bot: Bot, number: int) -> None:
        await self._put(bot, self._rng.choice(REGISTERS), number)

    async def _delete(self, bot: Bot, _: int) -> None:
        if not self._deletable or self._rng.random() < 0.15:
            key = self._rng.choice(REGISTERS)
        else:
            key = self._rng.choice(self._deletable[-80:])
            self._deletable.remove(key)
        await bot.perform("delete", {"namespace": NAMESPACE, "key": key}, key=key)

    async def _read(self, bot: Bot, _: int) -> None:
        if self._written:
            key = self._rng.choice(self._written[-200:])
            record = await bot.perform("get", {"namespace": NAMESPACE, "key": key}, key=key)
            if record.get("result"):
                record["result"] = digest(record["result"]["value"])

    async def _increment(self, bot: Bot, _: int) -> None:
        await bot.perform("increment", {"namespace": NAMESPACE, "key": "total", "amount": 1})

    async def _publish(self, bot: Bot, number: int) -> None:
        params = {"topic": TOPIC, "body": self._value(number)[:2_000]}
        await bot.perform("publish", params, tag=str(number))

    async def _call(self, bot: Bot, number: int) -> None:
        callee = self._rng.choice([None, *(b for b in self._community.members if b is not bot)])
        params = {"command": COMMAND, "arguments": str(number), "member": callee and callee.id}
        await bot.perform("call", params, tag=str(number), callee=callee and callee.name)
