"""The bots of a run, and the owners who admit members, remove them and vote."""

import asyncio
import contextlib
import itertools
import random
import subprocess
from typing import Any

from interbot import Error
from interbot.errors import QuotaExceededError

from .bot import Bot, Environment
from .history import OBSERVATION_INTERVAL, Record, wait_until

MIN_VOTERS, MIN_MEMBERS, MAX_MEMBERS, MAX_BOTS = 4, 6, 8, 20
# The status that a member with each role ends up with.
ROLES = ["voter", "learner", "reader"]
# In seconds.
DECISION_TIMEOUT, SETUP_TIMEOUT = 60, 300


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
        self._amendments = itertools.count(1)
        self._observers: list[asyncio.Task[None]] = []

    def running_members(self) -> list[Bot]:
        return [bot for bot in self.members if bot.is_up and not bot.has_failed_to_join]

    def ledger_members(self) -> list[Bot]:
        """Returns the bots that are members in the longest known ledger."""
        view = max(self.views.values(), key=lambda view: view["height"])
        return [bot for bot in self.bots if bot.id in view["members"]]

    async def create(self, roles: list[str], rules: list[str]) -> None:
        """Starts a founder and a bot for each of `roles`, and waits until all have their role."""

        def is_complete() -> bool:
            members = {bot.id: bot.role for bot in self.bots}
            return [view["members"] for view in self.views.values()] == [members] * len(members)

        founder = await self._start_bot("voter", "create", *(f"--rule={rule}" for rule in rules))
        for role in roles:
            await self._admit(founder, role)
            if not await wait_until(is_complete, SETUP_TIMEOUT):
                raise SetupError(f"member {len(self.bots)} did not become a {role}")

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
            candidates = [b for b in self.running_members() if b in self.views and not b.is_victim]
            voters = [bot for bot in candidates if bot.role == "voter"]
            if len(voters) < 2:
                continue
            proposer = rng.choice(voters)
            subject = rng.choice([bot for bot in candidates if bot is not proposer])
            action = rng.choice(["amend", "amend", "join", "remove", "leave"])
            with contextlib.suppress(Error):
                if action == "join" and len(self.members) < MAX_MEMBERS:
                    # A cancellation must not leave a process that the history does not know.
                    await asyncio.shield(self._admit(proposer, rng.choice(["voter", *ROLES])))
                elif action in ("remove", "leave") and self._is_dispensable(subject):
                    await self._expel(proposer, subject, action)
                else:
                    await self.amend(proposer, DECISION_TIMEOUT)

    async def amend(self, proposer: Bot, timeout: float) -> str | None:
        """Proposes a harmless change of the rules. Returns its outcome, if there is one in time."""
        rules = await proposer.request("rules")
        rules["voting_period_ms"] += next(self._amendments)
        return await self._decide(proposer, {"type": "amend", "rules": rules}, timeout)

    async def remove_any(self) -> None:
        """Removes a writer, if possible a learner, with a cutoff between two of its writes.

        Records whether that has passed, and which of the writes are left.
        """
        writers = [bot for bot in self.members if bot.role != "reader"]
        proposer, *_, subject = sorted(writers, key=lambda bot: bot.role != "voter")

        async def dates() -> list[int]:
            entries = [await proposer.request("get", namespace="cutoff", key=key) for key in "ab"]
            return [entry["written_at"] for entry in entries if entry]

        async def has_both() -> bool:
            return len(await dates()) == 2

        # The subject's quota may be full.
        with contextlib.suppress(QuotaExceededError):
            for key in "ab":
                await subject.request("put", namespace="cutoff", key=key, value=True)
                await asyncio.sleep(0.1)
            await wait_until(has_both, DECISION_TIMEOUT)

        written = await dates()
        cutoff = min(written, default=self.history.unix_millis(self.history.now()))
        await self._expel(proposer, subject, "remove", cutoff_at=cutoff)
        self.history["expel"][-1]["must_pass"] = True
        self.history.add("cutoff", cutoff=cutoff, written=written, kept=await dates())

    async def has_converged(self) -> bool:
        try:
            statuses = await asyncio.gather(*(b.request("status") for b in self.ledger_members()))
        except Error:
            return False
        return len({(status["data"]["root"], status["height"]) for status in statuses}) == 1

    async def record_final_state(self, bot: Bot) -> None:
        keys = sorted({write["key"] for write in self.history["put"]})
        values = dict(zip(keys, await asyncio.gather(*map(bot.read, keys)), strict=True))
        status = await bot.request("status")
        self.history.add("final", bot=bot.name, values=values, status=status, **await bot.scan())

    async def verify_latest_decision(self, bot: Bot) -> None:
        """Verifies a proof from `bot` in a process that has no network and no data directory."""
        decision = self.views[bot]["decisions"][-1]
        proof = await bot.request("proof", proposal=decision["id"])
        path = self.environment.directory / "proof"
        path.write_bytes(bytes.fromhex(proof["hex"]))
        command = [self.environment.program, "verify", "--community", proof["community"], path]
        result = subprocess.run(command, capture_output=True, text=True)
        self.history.add("proof", status=result.returncode, output=result.stdout + result.stderr)

    def _is_dispensable(self, subject: Bot) -> bool:
        others = [bot for bot in self.members if bot is not subject and bot in self.views]
        voters = sum(bot.role == "voter" for bot in others)
        return len(others) >= MIN_MEMBERS and voters >= MIN_VOTERS

    async def _start_bot(self, role: str, *verb: str) -> Bot:
        bot = Bot(self.environment, f"n{len(self.bots)}", role)
        self.bots.append(bot)
        await bot.start(*verb)
        self.members.append(bot)
        self.history.add("member", bot=bot.name, id=bot.id, role=role)
        actions = [lambda: self._observe(bot), bot.record_usage]
        actions += [bot.vote_for_open_proposals] if role == "voter" else []
        self._observers += [asyncio.create_task(self._repeat(action)) for action in actions]
        return bot

    async def _admit(self, sponsor: Bot, role: str) -> None:
        if len(self.bots) < MAX_BOTS:
            invited_at = self.history.now()
            invitation = await sponsor.request("invite", role=role)
            bot = await self._start_bot(role, "join", invitation["invitation"])
            self.history.add("join", time=invited_at, bot=bot.name, sponsor=sponsor.name)
            await wait_until(lambda: bot in self.views, DECISION_TIMEOUT)

    async def _expel(self, proposer: Bot, subject: Bot, action: str, **options: int) -> None:
        self.members.remove(subject)
        record = self.history.add("expel", bot=subject.name, is_committed=False)
        if action == "leave":
            receipt = (await subject.perform("leave", {})).get("result")
            record["is_committed"] = receipt is not None and receipt["pending"] is None
        else:
            change = {"type": "remove", "member": subject.id, **options}
            outcome = await self._decide(proposer, change, DECISION_TIMEOUT)
            record["is_committed"] = outcome == "passed"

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
