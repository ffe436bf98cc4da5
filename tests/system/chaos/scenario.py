"""Runs real bots under a random workload and faults, and records the history.

It is a process of its own, which test_chaos.py starts, because only a process without threads can
enter new namespaces.
"""

import argparse
import asyncio
import contextlib
import random
import shutil
import tempfile
from collections.abc import Awaitable, Coroutine
from pathlib import Path
from typing import Any

from . import linux
from .bot import Environment
from .community import MIN_VOTERS, Community
from .disk import build_shim
from .faults import ABSENCES, NETWORK_FAULTS, PROCESS_FAULTS, Nemesis
from .history import History, wait_until
from .network import Switch
from .workload import SECRET, Workload

ALL_FAULTS = NETWORK_FAULTS + PROCESS_FAULTS + ABSENCES
# In seconds. A link that a fault has broken unnoticed is replaced within this time.
RECOVERY_TIME = 45
# The seconds in which the members must converge, and then decide a proposal.
SETTLE_TIME = 300
MAX_ENTRIES, MAX_BYTES = 300, 1 << 20


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("program", type=Path, help="the interbot program")
    add("seed", type=int, help="fixes the random choices, but not the scheduling of processes")
    add("output", type=Path, help="a directory for the history and the bots' logs")
    add("--seconds", type=float, default=300, help="the least duration of the faults")
    add("--faults", nargs="*", choices=ALL_FAULTS, default=ALL_FAULTS, metavar="FAULT")
    return parser.parse_args()


async def during(phase: Awaitable[None], *activities: Coroutine[Any, Any, None]) -> None:
    """Runs endless activities until `phase` has ended."""
    background = asyncio.gather(*activities)
    await phase
    background.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await background


async def record_stalls(history: History) -> None:
    """Records when this process is late. It forwards all packets, so those are late too."""
    while True:
        start = history.now()
        await asyncio.sleep(0.05)
        if history.now() - start > 0.2:
            history.add("stall", time=start, end=history.now())


async def probe(community: Community, rng: random.Random) -> None:
    """Has the community decide something, and verifies the proof."""
    # An earlier proposal may supersede the probe, or remove its author.
    for _ in range(3):
        members = [bot for bot in community.ledger_members() if bot in community.members]
        proposer = rng.choice([bot for bot in members if bot.role == "voter"])
        outcome = await community.amend(proposer, SETTLE_TIME)
        if community.history.add("probe", outcome=outcome)["outcome"] == "passed":
            return await community.verify_latest_decision(proposer)


async def exercise(community: Community, arguments: argparse.Namespace) -> None:
    history, rng = community.history, random.Random(arguments.seed)
    history.add("quota", entries=MAX_ENTRIES, bytes=MAX_BYTES)
    rules = [f"max-entries={MAX_ENTRIES}", f"max-bytes={MAX_BYTES}"]
    voters = ["voter"] * (MIN_VOTERS - 1 + arguments.seed % 2)
    await community.create([*voters, "learner", "reader"], rules)
    workload = Workload(community, random.Random(rng.random()))
    nemesis = Nemesis(community, random.Random(rng.random()), arguments.faults)

    async def converge() -> bool:
        await asyncio.gather(*workload.operations)
        is_reached = await wait_until(community.has_converged, SETTLE_TIME, step=1)
        return bool(history.add("convergence", is_reached=is_reached)["is_reached"])

    governance = community.govern(random.Random(rng.random()))
    await during(nemesis.storm(arguments.seconds), workload.run(), governance)
    healed = history.add("healed")
    if await converge():
        await probe(community, rng)
        await asyncio.sleep(healed["time"] + RECOVERY_TIME - history.now())
        community.members = [b for b in community.ledger_members() if b in community.members]
        calm = history.add("calm", bots=[bot.name for bot in community.members])
        await during(nemesis.calm(), workload.run(), record_stalls(history))
        calm["end"] = history.now()
        await converge()
    await inspect(community)
    if history["calm"]:
        await community.remove_any()


async def inspect(community: Community) -> None:
    """Records the final state of the members."""
    history, bots = community.history, [bot for bot in community.ledger_members() if bot.is_up]
    for bot in bots:
        await bot.reopen_inbox()
    # No value may expire while it is being read.
    expiries = [put["expires"] or 0 for put in history["put"]]
    await asyncio.sleep(max([t - history.now() for t in expiries if t < history.now() + 60]) + 1)
    await asyncio.sleep(3)
    for bot in bots:
        await community.record_final_state(bot)
    history.add(
        "plaintext",
        packets=community.environment.switch.plaintext_packets,
        disks=[bot.name for bot in community.bots if bot.disk.contains(SECRET)],
    )


async def run(arguments: argparse.Namespace, directory: Path, history: History) -> None:
    program, shim = arguments.program.resolve(), build_shim(directory)
    switch, rng = Switch(arguments.seed), random.Random(arguments.seed)
    community = Community(Environment(program, directory, shim, switch, history, rng))
    try:
        await exercise(community, arguments)
    finally:
        try:
            await community.close()
        finally:
            history.save(arguments.output / "history.jsonl")
            for log in directory.glob("*/stderr"):
                shutil.copy(log, arguments.output / f"{log.parent.name}.log")


def main() -> None:
    arguments = parse_arguments()
    linux.isolate()
    # libfaketime leaves files there when its process is killed.
    linux.mount_tmpfs(Path("/dev/shm"))
    with tempfile.TemporaryDirectory(prefix="interbot-chaos-") as name:
        linux.mount_tmpfs(Path(name))
        try:
            asyncio.run(run(arguments, Path(name), History()))
        finally:
            linux.unmount(Path(name))


if __name__ == "__main__":
    main()
