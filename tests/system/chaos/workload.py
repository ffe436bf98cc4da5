"""Random reads, writes, posts, messages, calls and claims on random members."""

import asyncio
import itertools
import random

from .bot import COMMAND, COUNTER, NAMESPACE, TOPIC, Bot
from .community import Community
from .history import digest, make_value

# A register is a key that is overwritten for this many operations, and then keeps its value. Every
# other key is written once, and may be deleted once.
REGISTER_LIFETIME = 150
# The lifetimes of expiring values and of messages, in seconds.
LIFETIMES = [3, 10, 20, 20, 20, 20, 86_400]
MESSAGE_LIFETIMES = [5, 86_400, 86_400]
# No disk may hold this text, which is in every direct message.
SECRET = "confidential"
# Sizes in bytes, and their weights. The largest fills a value together with its quotes.
VALUE_SIZES = {10: 60, 200: 35, 2_000: 3, 20_000: 1.5, 65_022: 0.5}
OPERATIONS_PER_SECOND, MAX_OPEN_OPERATIONS = 15, 500


class Workload:
    def __init__(self, community: Community, rng: random.Random) -> None:
        self._community, self._history, self._rng = community, community.history, rng
        self._numbers = itertools.count()
        self._written: list[str] = []
        self._deletable: list[str] = []
        self.operations: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Starts operations at random times, until it is cancelled.

        A reader attempts the same operations as the other members.
        """
        weights = {
            self._add: 7,
            self._add_expiring: 10,
            self._overwrite: 12,
            self._delete: 5,
            self._read: 16,
            self._increment: 6,
            self._publish: 25,
            self._send: 5,
            self._call: 9,
            self._claim: 5,
        }
        for number in self._numbers:
            await asyncio.sleep(self._rng.expovariate(OPERATIONS_PER_SECOND))
            bots = self._community.running_members()
            if bots and len(self.operations) < MAX_OPEN_OPERATIONS:
                (operation,) = self._rng.choices(list(weights), list(weights.values()))
                task = asyncio.create_task(operation(self._rng.choice(bots), number))
                self.operations.add(task)
                task.add_done_callback(self.operations.discard)

    def _value(self, number: int) -> str:
        (size,) = self._rng.choices(list(VALUE_SIZES), list(VALUE_SIZES.values()))
        return make_value(str(number), size)

    def _register(self, number: int) -> str:
        return f"register/{number // REGISTER_LIFETIME}/{self._rng.randrange(3)}"

    async def _put(self, bot: Bot, key: str, number: int, expires: float | None = None) -> bool:
        value, expires_at = self._value(number), expires and self._history.unix_millis(expires)
        params = {"namespace": NAMESPACE, "key": key, "value": value, "expires_at": expires_at}
        record = await bot.perform("put", params, key=key, value=digest(value), expires=expires)
        return bool(record["outcome"] == "ok")

    async def _add(self, bot: Bot, number: int) -> None:
        key = f"once/{number}"
        if await self._put(bot, key, number):
            self._written.append(key)
            self._deletable.append(key)

    async def _add_expiring(self, bot: Bot, number: int) -> None:
        key = f"expiring/{number}"
        if await self._put(bot, key, number, self._history.now() + self._rng.choice(LIFETIMES)):
            self._written.append(key)

    async def _overwrite(self, bot: Bot, number: int) -> None:
        await self._put(bot, self._register(number), number)

    async def _delete(self, bot: Bot, number: int) -> None:
        if not self._deletable or self._rng.random() < 0.3:
            key = self._register(number)
        else:
            key = self._rng.choice(self._deletable[-80:])
            self._deletable.remove(key)
        await bot.perform("delete", {"namespace": NAMESPACE, "key": key}, key=key)

    async def _read(self, bot: Bot, _: int) -> None:
        if self._written:
            key = self._rng.choice(self._written[-80:])
            record = await bot.perform("get", {"namespace": NAMESPACE, "key": key}, key=key)
            if record.get("result"):
                record["result"] = digest(record["result"]["value"])

    async def _increment(self, bot: Bot, _: int) -> None:
        await bot.perform("increment", COUNTER | {"amount": 1})

    async def _publish(self, bot: Bot, number: int) -> None:
        body = self._value(number)[:2_000]
        await bot.perform("publish", {"topic": TOPIC, "body": body}, body=digest(body))

    async def _send(self, bot: Bot, number: int) -> None:
        recipient = self._rng.choice([b for b in self._community.members if b is not bot])
        body = make_value(f"{SECRET}-{number}", self._rng.choice([50, 50, 2_000]))
        lifetime = self._rng.choice(MESSAGE_LIFETIMES)
        params = {"to": recipient.id, "body": body, "ttl_ms": lifetime * 1000}
        await bot.perform("send", params, to=recipient.name, body=digest(body), lifetime=lifetime)

    async def _call(self, bot: Bot, number: int) -> None:
        callees = [b for b in self._community.members if b is not bot and b.role != "reader"]
        callee = self._rng.choice([None, *callees])
        params = {"command": COMMAND, "arguments": str(number), "member": callee and callee.id}
        await bot.perform("call", params, tag=str(number), callee=callee and callee.name)

    async def _claim(self, _: Bot, number: int) -> None:
        """Has several bots claim one task at nearly the same time. A winner completes it."""
        task = {"group": NAMESPACE, "key": str(number)}

        async def claim(bot: Bot) -> None:
            await asyncio.sleep(self._rng.choice([0, 0, 0.005, 0.3]))
            record = await bot.perform("claim", task | {"lease_ms": 5_000}, task=number)
            if record["outcome"] == "ok" and record["result"]["is_won"]:
                await asyncio.sleep(self._rng.choice([0, 0.2]))
                await bot.perform("complete_claim", task, task=number)

        bots = self._community.running_members()
        await asyncio.gather(*map(claim, self._rng.sample(bots, min(len(bots), 3))))
