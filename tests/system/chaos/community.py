"""The bots of a run, and the owners who admit members, remove them and vote."""

import asyncio
import contextlib
import itertools
import random
from typing import Any

from interbot import Error

from .bot import NAMESPACE, Bot, Environment
from .history import Record, digest, wait_until

MIN_MEMBERS, MAX_MEMBERS, MAX_BOTS = 5, 7, 20
# In seconds.
OBSERVATION_INTERVAL, DECISION_TIMEOUT, SETUP_TIMEOUT = 2, 60, 300


class SetupError(Exception):
    """The scenario could not be arranged, which says nothing about the properties."""


class Community:
    def __init__(self, environment: Environment) -> None:
        self.environment, self.history = environment, environment.history
        self.bots: list[Bot] = []
        # The bots that get work and faults. Removed ones keep running, and voting while they can.
        self.members: list[Bot] = []
        # The latest view of each bot that has been a member.
        self.views: dict[Bot, Record] = {}
        self._amendments = itertools.count(100_001)
        self._observers: list[asyncio.Task[None]] = []

    def running_members(self) -> list[Bot]:
        return [bot for bot in self.members if bot.is_up and not bot.has_failed_to_join]

    def ledger_members(self) -> list[Bot]:
        """Returns the bots that are members in the longest known ledger."""
        view = max(self.views.values(), key=lambda view: view["height"])
        return [bot for bot in self.bots if bot.id in view["members"]]

    async def create(self, size: int, rules: list[str]) -> None:
        """Starts `size` bots, and waits until all are validators."""

        def all_are_validators() -> bool:
            statuses = [list(view["members"].values()) for view in self.views.values()]
            return statuses == [["validator"] * len(self.bots)] * len(self.bots)

        founder = await self._start_bot("create", *(f"--rule={rule}" for rule in rules))
        for _ in range(size - 1):
            await self._start_bot("join", (await founder.request("invite", role="voter"))["invitation"])
            if not await wait_until(all_are_validators, SETUP_TIMEOUT):
                raise SetupError(f"member {len(self.bots)} did not become a validator")

    async def close(self) -> None:
        for observer in self._observers:
            observer.cancel()
        for bot in self.bots:
            bot.may_exit = True
        await asyncio.gather(*(bot.stop() for bot in self.bots))

    async def govern(self, rng: random.Random) -> None:
        """Changes the members and the rules at random, until it is cancelled."""
        while True:
            await asyncio.sleep(rng.uniform(2, 8))
            candidates = [b for b in self.running_members() if b in self.views and not b.may_exit]
            if len(candidates) < 2:
                continue
            proposer, subject = rng.sample(candidates, 2)
            action = rng.choice(["amend", "amend", "join", "remove", "leave"])
            with contextlib.suppress(Error):
                if action == "join" and len(self.members) < MAX_MEMBERS:
                    await self._admit(proposer)
                elif action in ("remove", "leave") and len(self.members) > MIN_MEMBERS:
                    await self._expel(proposer, subject, action)
                else:
                    await self.amend(proposer, DECISION_TIMEOUT)

    async def amend(self, proposer: Bot, timeout: float) -> str | None:
        """Proposes a harmless change of the rules. Returns its outcome, if there is one in time."""
        rules = await proposer.request("rules") | {"max_entries": next(self._amendments)}
        return await self._decide(proposer, {"type": "amend", "rules": rules}, timeout)

    async def has_converged(self) -> bool:
        try:
            statuses = await asyncio.gather(*(b.request("status") for b in self.ledger_members()))
        except Error:
            return False
        return len({(status["data"]["root"], status["height"]) for status in statuses}) == 1

    async def record_final_state(self, bot: Bot) -> None:
        keys = sorted({write["key"] for write in self.history["put"]})
        values = dict(zip(keys, await asyncio.gather(*map(bot.read, keys)), strict=True))
        scanned = {}
        page: dict[str, Any] = {"next": None}
        while True:
            page = await bot.request("scan", namespace=NAMESPACE, cursor=page["next"])
            scanned |= {entry["key"]: digest(entry["value"]) for entry in page["items"]}
            if page["next"] is None:
                break
        total = await bot.request("get_counter", namespace=NAMESPACE, key="total")
        status = await bot.request("status")
        self.history.add(
            "final", bot=bot.name, values=values, scanned=scanned, total=total, status=status
        )

    async def _start_bot(self, *verb: str) -> Bot:
        bot = Bot(self.environment, f"n{len(self.bots)}")
        self.bots.append(bot)
        await bot.start(*verb)
        self.members.append(bot)
        self._observers.append(asyncio.create_task(self._repeat(lambda: self._observe(bot))))
        self._observers.append(asyncio.create_task(self._repeat(bot.vote_for_open_proposals)))
        return bot

    async def _admit(self, sponsor: Bot) -> None:
        if len(self.bots) < MAX_BOTS:
            invitation, invited_at = await sponsor.request("invite", role="voter"), self.history.now()
            bot = await self._start_bot("join", invitation["invitation"])
            self.history.add("join", time=invited_at, bot=bot.name, sponsor=sponsor.name)
            await wait_until(lambda: bot in self.views, DECISION_TIMEOUT)

    async def _expel(self, proposer: Bot, subject: Bot, action: str) -> None:
        self.members.remove(subject)
        self.history.add("expel", bot=subject.name)
        if action == "leave":
            await subject.perform("leave", {})
        else:
            await self._decide(proposer, {"type": "remove", "member": subject.id}, DECISION_TIMEOUT)

    async def _decide(self, proposer: Bot, change: dict[str, Any], timeout: float) -> str | None:
        reason = f"at {self.history.now()}"
        record = await proposer.perform("propose", {"change": change, "reason": reason})

        def outcome() -> str | None:
            decisions = (d for view in self.views.values() for d in view["decisions"])
            return next((d["outcome"] for d in decisions if d["reason"] == reason), None)

        if record["outcome"] == "ok":
            await wait_until(outcome, timeout)
        return outcome()

    async def _observe(self, bot: Bot) -> None:
        """Records the members and decisions at the bot's height, if that has changed."""
        status = await bot.request("status")
        height = status["height"]
        if height is None or (bot in self.views and height == self.views[bot]["height"]):
            return
        members = {member["id"]: member["status"] for member in await bot.request("members")}
        proposals = await bot.request("proposals", include_closed=True)
        if status["is_member"] and (await bot.request("status"))["height"] == height:
            fields = ("number", "id", "height", "outcome", "reason")
            decisions = [{key: p[key] for key in fields} for p in proposals if p["outcome"]]
            self.views[bot] = self.history.add(
                "view", bot=bot.name, height=height, members=members, decisions=decisions
            )

    @staticmethod
    async def _repeat(action: Any) -> None:
        while True:
            with contextlib.suppress(Error):
                await action()
            await asyncio.sleep(OBSERVATION_INTERVAL)
