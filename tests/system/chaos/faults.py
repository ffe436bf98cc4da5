"""Injects faults into the network, and into processes and their disks and clocks."""

import asyncio
import contextlib
import itertools
import random
import shutil
import signal
import subprocess
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from interbot import Error

from .bot import Bot
from .community import Community
from .disk import SyncMode, flip_bit
from .history import Record, make_value, wait_until

NETWORK_FAULTS = ["halves", "bridge", "one_way", "isolate", "loss", "flap"]
PROCESS_FAULTS = [
    "kill",
    "kill_all",
    "pause",
    "restart",
    "new_address",
    "disk_full",
    "slow_fsync",
    "fsync_error",
    "power_loss",
    "power_loss_all",
    "bit_flip",
    "old_backup",
    "older_backup",
    "copied_back",
    "machine_snapshot",
    "clock_jump",
    "wrong_clock",
    "copied_key",
    "full_quota_all",
    "churn",
]
ABSENCES = ["short_absence", "long_absence"]
# The others hit one member at a time. The protocol does not promise to survive them on many.
MULTIPLE_VICTIM_FAULTS = {
    "kill",
    "pause",
    "restart",
    "disk_full",
    "slow_fsync",
    "fsync_error",
    "power_loss",
}
# The faults that a bot with a working network must warn of.
REPORTED_FAULTS = ["older_backup", "wrong_clock", "copied_key"]

# In seconds. Posts are promised for 120 s and cached for up to 210 s. Entries are refused from
# 600 s ahead.
DOWNTIMES = {"short_absence": [100], "long_absence": [240]}
HOUR, DAY = 3600, 86400
LARGE_OFFSETS = [HOUR, -HOUR, 60 * DAY, -3650 * DAY]
SMALL_OFFSETS = [30, -30]
FLOOD_LIFETIME = 10
# `churn` overwrites one key with 36 MB in all.
CHURN_BATCHES, CHURN_BATCH_LENGTH, CHURN_VALUE_SIZE = 30, 20, 60_000


class Nemesis:
    def __init__(self, community: Community, rng: random.Random, kinds: list[str]) -> None:
        self._community, self._history, self._rng = community, community.history, rng
        self._switch, self._kinds = community.environment.switch, kinds
        self._copies = itertools.count(1)

    async def storm(self, duration: float) -> None:
        """Injects a network fault, a process fault and an absence at a time, each kind in turn.

        It runs until `duration` seconds have passed and every kind has had its turn.
        """
        deadline = self._history.now() + duration
        await asyncio.gather(
            asyncio.sleep(duration),
            self._repeat(NETWORK_FAULTS, self._disturb_network, (10, 30), deadline),
            self._repeat(PROCESS_FAULTS, self._disturb_processes, (2, 8), deadline),
            self._repeat(["long_absence"], self._disturb_processes, (20, 150)),
        )

    async def calm(self) -> None:
        """Leaves the network alone, and injects the faults after which something must happen."""
        await asyncio.gather(
            self._repeat(REPORTED_FAULTS, self._disturb_processes, (10, 15)),
            *(self._repeat([kind], self._disturb_processes, (5, 10)) for kind in ABSENCES),
        )
        await asyncio.sleep(30)

    def _repeat(
        self,
        kinds: list[str],
        inject: Callable[[Record, random.Random], Awaitable[None]],
        pause: tuple[float, float],
        deadline: float = 0,
    ) -> Awaitable[None]:
        kinds = [kind for kind in kinds if kind in self._kinds]
        # Each sequence has its own generator, so that scheduling does not change its choices.
        rng = random.Random(self._rng.random())

        async def repeat() -> None:
            remaining = rng.sample(kinds, len(kinds))
            while remaining or (kinds and self._history.now() < deadline):
                await asyncio.sleep(rng.uniform(*pause))
                kind = remaining.pop() if remaining else rng.choice(kinds)
                record = self._history.add("fault", fault=kind)
                await inject(record, random.Random(rng.random()))
                record["end"] = self._history.now()

        return repeat()

    async def _disturb_network(self, record: Record, rng: random.Random) -> None:
        members = self._community.members
        bots = rng.sample(members, len(members))
        bots += [bot for bot in self._community.bots if bot not in members]
        record["order"] = [bot.name for bot in bots]
        hosts, half = [bot.host for bot in bots], len(members) // 2
        seconds = rng.choice([5, 15, 45, 60])
        match record["fault"]:
            case "halves":
                self._switch.partition(hosts[:half], hosts[half:])
            case "bridge":
                self._switch.partition(hosts[:half], hosts[half + 1 :])
            case "one_way":
                cut = rng.choice([1, half])
                self._switch.block(*rng.sample([hosts[:cut], hosts[cut:]], 2))
            case "isolate":
                self._switch.partition(hosts[:1], hosts[1:])
            case "loss":
                self._switch.loss, self._switch.latency = rng.choice([0.05, 0.15, 0.3]), 0.03
            case "flap":
                for _ in range(seconds // 3):
                    rng.shuffle(hosts)
                    self._switch.partition(hosts[:half], hosts[half:])
                    await asyncio.sleep(3)
                    self._switch.heal()
                return
        await asyncio.sleep(seconds)
        self._switch.heal()

    async def _disturb_processes(self, record: Record, rng: random.Random) -> None:
        kind = record["fault"]
        victims = [bot for bot in self._community.running_members() if not bot.is_victim]
        if kind in ("churn", "full_quota_all"):
            victims = [b for b in victims if b in self._community.views and b.role != "reader"]
        if not kind.endswith("_all"):
            if kind not in MULTIPLE_VICTIM_FAULTS:
                victims = [bot for bot in victims if bot in self._community.views]
            count = rng.choice([1, 1, 2]) if kind in MULTIPLE_VICTIM_FAULTS else 1
            victims = rng.sample(victims, min(len(victims), count))
        record["bots"] = [bot.name for bot in victims]
        for bot in victims:
            bot.is_victim = True
        kind = kind.removesuffix("_all")
        await asyncio.gather(*(self._hit(b, kind, random.Random(rng.random())) for b in victims))
        for bot in victims:
            bot.is_victim = False

    async def _hit(self, bot: Bot, kind: str, rng: random.Random) -> None:
        match kind:
            case "pause":
                bot.send_signal(signal.SIGSTOP)
                await asyncio.sleep(rng.choice([2, 12, 45]))
                bot.send_signal(signal.SIGCONT)
            case "slow_fsync":
                bot.disk.set_sync_delay(rng.choice([0.2, 3]))
                await asyncio.sleep(15)
                bot.disk.set_sync_delay(bot.usual_sync_delay)
            case "clock_jump" | "wrong_clock":
                await self._falsify_clock(bot, kind, rng)
            case "copied_key":
                await self._run_copy(bot, rng)
            case "full_quota":
                await self._fill_quota(bot)
            case "churn":
                await self._churn(bot)
            case _:
                await self._restart(bot, kind, rng, DOWNTIMES.get(kind, [0, 1, 5, 15]))

    async def _restart(
        self, bot: Bot, kind: str, rng: random.Random, downtimes: Sequence[float] = (0,)
    ) -> None:
        bot.may_exit = True
        await self._bring_down(bot, kind, rng)
        await asyncio.sleep(rng.choice(downtimes))
        try:
            await bot.start()
        except Error as error:
            self._history.add("failed_start", bot=bot.name, fault=kind, error=str(error))
            with contextlib.suppress(ValueError):
                self._community.members.remove(bot)
        bot.may_exit = False

    async def _bring_down(self, bot: Bot, kind: str, rng: random.Random) -> None:
        match kind:
            case "restart":
                await bot.stop(signal.SIGTERM)
            case "disk_full":
                with bot.disk.full():
                    await wait_until(lambda: not bot.is_up, 15)
                    await bot.stop()
            case "power_loss" | "fsync_error":
                bot.disk.set_sync_mode(SyncMode.KILLS if kind == "power_loss" else SyncMode.FAILS)
                await wait_until(lambda: not bot.is_up, 3)
                await bot.stop()
                bot.disk.set_sync_mode(SyncMode.SUCCEEDS)
                sectors = bot.disk.lose_unsynced_writes(rng)
                self._history.add("sectors_lost", bot=bot.name, count=sectors)
            case "old_backup" | "older_backup" | "copied_back" | "machine_snapshot":
                await self._restore_backup(bot, kind, rng)
            case "short_absence" | "long_absence":
                await bot.stop(rng.choice([signal.SIGTERM, signal.SIGKILL]))
            case _:
                await bot.stop()
        if kind == "new_address":
            self._switch.renumber(bot.host)
        elif kind == "bit_flip":
            flip_bit(rng.choice(sorted(bot.state_dir.glob("*.redb"))), rng)
            self._history.add("state_lost", bot=bot.name, since=0)

    async def _restore_backup(self, bot: Bot, kind: str, rng: random.Random) -> None:
        """Puts back the state from the bot's last run or, if it is older, from the one before."""
        backup, since = bot.log_path.with_name("backup"), self._history.now()
        await snapshot(bot, bot.state_dir, backup)
        if kind == "older_backup":
            await self._restart(bot, "restart", rng)
            bot.may_exit = True
        await asyncio.sleep(8)
        await bot.stop()

        shutil.rmtree(bot.state_dir)
        shutil.move(backup, bot.state_dir)
        if kind == "machine_snapshot":
            # Such a snapshot keeps the times of creation, so the bot finds no sign of a copy.
            (bot.state_dir / "origin").unlink(missing_ok=True)
        elif kind != "copied_back":
            await self._run_restore(bot, backup.with_suffix(".file"))
        self._history.add("state_lost", bot=bot.name, since=since)

    async def _run_restore(self, bot: Bot, file: Path) -> None:
        """Replaces the state of a stopped bot by a backup of that state."""
        for words in ["backup", str(file)], ["restore", str(file), "--replace"]:
            program = self._community.environment.program
            command = [program, f"--data-dir={bot.data_dir}", *words]
            await asyncio.to_thread(subprocess.run, command, check=True, capture_output=True)
        file.unlink()
        for previous in bot.data_dir.glob("state.previous-*"):
            shutil.rmtree(previous)

    async def _falsify_clock(self, bot: Bot, kind: str, rng: random.Random) -> None:
        """Sets the clock of a running bot or starts it with a wrong one, and corrects it later."""
        offset = rng.choice(LARGE_OFFSETS + (SMALL_OFFSETS if kind == "clock_jump" else []))
        record = self._history.add("clock", bot=bot.name, offset=offset)
        if kind == "wrong_clock":
            bot.may_exit = True
            await bot.stop(signal.SIGTERM)
        bot.clock.set_offset(offset)
        if kind == "wrong_clock":
            await self._restart(bot, "restart", rng)
        await asyncio.sleep(20)
        bot.clock.set_offset(0)
        # The bot notices the correction at its next input.
        await asyncio.sleep(3)
        record["end"] = self._history.now()

    async def _run_copy(self, bot: Bot, rng: random.Random) -> None:
        """Runs the bot on a second computer too. Its owner then stops both, and starts one."""
        copy = Bot(self._community.environment, f"{bot.name}-copy{next(self._copies)}", "copy")
        copy.may_exit = True
        await snapshot(bot, bot.data_dir, copy.data_dir)
        try:
            await copy.start()
        except Error as error:
            self._history.add("failed_start", bot=copy.name, fault="copied_key", error=str(error))
        await asyncio.sleep(20)
        await copy.stop()
        await self._restart(bot, "restart", rng)

    async def _fill_quota(self, bot: Bot) -> None:
        """Writes more than a quota of expiring values, until the bot must collect garbage."""
        for _ in range(4):
            now, size = self._history.now(), (await bot.request("rules"))["max_entries"] + 1
            expires_at = self._history.unix_millis(now + FLOOD_LIFETIME)
            entries = [
                {"key": f"{now}/{number}", "value": 0, "expires_at": expires_at}
                for number in range(size)
            ]
            record = await bot.perform("put_batch", {"namespace": "flood", "entries": entries})
            if report := record.pop("result", None):
                record["written"] = report["written"]
                record["errors"] = sorted({entry["error"]["kind"] for entry in report["rejected"]})
            await bot.record_usage()
            await asyncio.sleep(now + FLOOD_LIFETIME + 1 - self._history.now())

    async def _churn(self, bot: Bot) -> None:
        """Writes many times the quota, which neither memory nor files may keep."""
        # Replicating it all would take more CPU time than the rest of the run.
        self._switch.unplugged.add(bot.host)
        for batch in range(CHURN_BATCHES):
            entries = [
                {"key": "key", "value": make_value(f"{batch}/{number}", CHURN_VALUE_SIZE)}
                for number in range(CHURN_BATCH_LENGTH)
            ]
            report = await bot.request("put_batch", namespace="churn", entries=entries)
            assert report["written"] == len(entries), report
        self._switch.unplugged.remove(bot.host)


async def snapshot(bot: Bot, source: Path, destination: Path) -> None:
    """Copies a directory of a running bot as a snapshot of the file system would."""
    bot.send_signal(signal.SIGSTOP)
    await asyncio.sleep(0.5)
    shutil.copytree(source, destination, ignore=shutil.ignore_patterns("*.sock"))
    bot.send_signal(signal.SIGCONT)
