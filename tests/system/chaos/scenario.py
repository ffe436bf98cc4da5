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
from pathlib import Path

from . import linux
from .bot import Environment
from .community import MIN_MEMBERS, Community
from .disk import build_shim
from .faults import NETWORK_FAULTS, PROCESS_FAULTS, Nemesis
from .history import History, wait_until
from .network import Switch
from .workload import Workload

ALL_FAULTS = NETWORK_FAULTS + PROCESS_FAULTS


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("program", type=Path, help="the interbot program")
    add("seed", type=int, help="fixes the random choices, but not the scheduling of processes")
    add("output", type=Path, help="a directory for the history and the bots' logs")
    add("--seconds", type=float, default=300, help="the least duration of the faults")
    add("--faults", nargs="*", choices=ALL_FAULTS, default=ALL_FAULTS, metavar="FAULT")
    add("--rate", type=float, default=20, help="operations per second")
    add("--settle", type=float, default=300, help="seconds to converge, and to decide afterwards")
    add("--rule", action="append", default=[], help="as for `interbot create`")
    return parser.parse_args()


async def exercise(community: Community, arguments: argparse.Namespace) -> None:
    history, rng = community.history, random.Random(arguments.seed)
    await community.create(MIN_MEMBERS + arguments.seed % 3, arguments.rule)

    workload = Workload(community, random.Random(rng.random()))
    background = asyncio.gather(
        workload.run(arguments.rate), community.govern(random.Random(rng.random()))
    )
    await Nemesis(community, rng, arguments.seconds).run(arguments.faults)
    background.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await background
    history.add("healed")
    await asyncio.gather(*workload.operations)

    async def converge() -> bool:
        is_reached = await wait_until(community.has_converged, arguments.settle, step=1)
        return bool(history.add("convergence", is_reached=is_reached)["is_reached"])

    if await converge():
        # An earlier proposal may supersede the probe, or remove its author.
        for _ in range(3):
            proposer = rng.choice([b for b in community.ledger_members() if b in community.members])
            outcome = await community.amend(proposer, arguments.settle)
            if history.add("probe", outcome=outcome)["outcome"] == "passed":
                break
        await converge()
    for bot in community.ledger_members():
        if bot.is_up:
            await community.record_final_state(bot)


async def run(arguments: argparse.Namespace, directory: Path, history: History) -> None:
    program, shim = arguments.program.resolve(), build_shim(directory)
    switch, rng = Switch(arguments.seed), random.Random(arguments.seed)
    community = Community(Environment(program, directory, shim, switch, history, rng))
    try:
        await exercise(community, arguments)
    finally:
        await community.close()
        history.save(arguments.output / "history.jsonl")
        for bot in community.bots:
            shutil.copy(bot.log_path, arguments.output / f"{bot.name}.log")


def main() -> None:
    arguments = parse_arguments()
    linux.isolate()
    with tempfile.TemporaryDirectory(prefix="interbot-chaos-") as name:
        linux.mount_tmpfs(Path(name))
        try:
            asyncio.run(run(arguments, Path(name), History()))
        finally:
            linux.unmount(Path(name))


if __name__ == "__main__":
    main()
