"""Injects faults into the network, and into processes and their disks."""

import asyncio
import contextlib
import random
import shutil
import signal
from collections.abc import Awaitable, Callable

from interbot import Error

from .bot import Bot
from .community import Community
from .disk import SyncMode, flip_bit
from .history import Record, wait_until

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
]
# These hit one member at a time. The protocol does not promise to survive them on many at once.
SINGLE_VICTIM_FAULTS = {"new_address", "bit_flip", "old_backup"}


class Nemesis:
    """Injects one network fault and one process fault at a time, each kind in turn.

    It runs until `duration` seconds have passed and every kind has had its turn.
    """

    def __init__(self, community: Community, rng: random.Random, duration: float) -> None:
        self._community, self._history, self._rng = community, community.history, rng
        self._switch = community.environment.switch
        self._deadline = self._history.now() + duration

    async def run(self, kinds: list[str]) -> None:
        network = [kind for kind in NETWORK_FAULTS if kind in kinds]
        process = [kind for kind in PROCESS_FAULTS if kind in kinds]
        await asyncio.gather(
            asyncio.sleep(self._deadline - self._history.now()),
            self._repeat(network, self._disturb_network, pause=(10, 30)),
            self._repeat(process, self._disturb_processes, pause=(2, 10)),
        )

    def _repeat(
        self,
        kinds: list[str],
        inject: Callable[[Record, random.Random], Awaitable[None]],
        pause: tuple[float, float],
    ) -> Awaitable[None]:
        # Each sequence has its own generator, so that scheduling does not change its choices.
        rng = random.Random(self._rng.random())

        async def repeat() -> None:
            remaining = rng.sample(kinds, len(kinds))
            while remaining or (kinds and self._history.now() < self._deadline):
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
        kind, victims = record["fault"], self._community.running_members()
        if kind in SINGLE_VICTIM_FAULTS:
            victims = [bot for bot in victims if bot in self._community.views]
        if not kind.endswith("_all"):
            count = 1 if kind in SINGLE_VICTIM_FAULTS else rng.choice([1, 1, 2])
            victims = rng.sample(victims, min(len(victims), count))
        record["bots"] = [bot.name for bot in victims]
        kind = kind.removesuffix("_all")
        await asyncio.gather(*(self._hit(b, kind, random.Random(rng.random())) for b in victims))

    async def _hit(self, bot: Bot, kind: str, rng: random.Random) -> None:
        if kind == "pause":
            bot.send_signal(signal.SIGSTOP)
            await asyncio.sleep(rng.choice([2, 12, 45]))
            bot.send_signal(signal.SIGCONT)
        elif kind == "slow_fsync":
            bot.disk.set_sync_delay(rng.choice([0.2, 3]))
            await asyncio.sleep(15)
            bot.disk.set_sync_delay(bot.usual_sync_delay)
        else:
            bot.may_exit = True
            await self._bring_down(bot, kind, rng)
            await asyncio.sleep(rng.choice([0, 1, 5, 15]))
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
            case "old_backup":
                await self._restore_old_backup(bot)
            case _:
                await bot.stop()
        if kind == "new_address":
            self._switch.renumber(bot.host)
        elif kind == "bit_flip":
            flip_bit(rng.choice(sorted(bot.state_dir.glob("*.redb"))), rng)
            self._history.add("state_lost", bot=bot.name)

    async def _restore_old_backup(self, bot: Bot) -> None:
        backup = bot.log_path.with_name("backup")
        # The backup is a snapshot of a running bot.
        bot.send_signal(signal.SIGSTOP)
        await asyncio.sleep(0.5)
        shutil.copytree(bot.state_dir, backup)
        bot.send_signal(signal.SIGCONT)
        await asyncio.sleep(8)
        await bot.stop()
        shutil.rmtree(bot.state_dir)
        shutil.move(backup, bot.state_dir)
        self._history.add("state_lost", bot=bot.name)
