#!/usr/bin/env python3
"""Runs real bots under a random workload and faults, and checks the history. See README.md."""

import argparse
import asyncio
import contextlib
import json
import random
import shutil
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "crates/interbot-cli/python"))

import checks
import linux
from bot import Environment
from community import MIN_MEMBERS, Community, SetupError
from disk import build_shim
from faults import NETWORK_FAULTS, PROCESS_FAULTS, Nemesis
from history import History, wait_until
from network import Switch
from workload import Workload

from interbot import Error

ALL_FAULTS = NETWORK_FAULTS + PROCESS_FAULTS
OPERATIONS = ["put", "delete", "get", "increment", "publish", "call", "propose"]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("program", type=Path, help="the interbot program")
    add("seed", type=int, help="fixes the random choices, but not the scheduling of processes")
    add("--seconds", type=float, default=300, help="the least duration of the faults")
    add("--faults", nargs="*", choices=ALL_FAULTS, default=ALL_FAULTS, metavar="FAULT")
    add("--rate", type=float, default=20, help="operations per second")
    add("--settle", type=float, default=300, help="seconds to converge, and to decide afterwards")
    add("--rule", action="append", default=[], help="as for `interbot create`")
    add("--output", type=Path, help="a directory for the history and the bots' logs")
    add("--recheck", action="store_true", help="only check the history in --output again")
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
        if arguments.output:
            arguments.output.mkdir(parents=True, exist_ok=True)
            history.save(arguments.output / "history.jsonl")
            for bot in community.bots:
                shutil.copy(bot.log_path, arguments.output / f"{bot.name}.log")


def report(history: History, seed: int) -> bool:
    found = checks.violations(history)
    for name, cases in found.items():
        print(f"violated {len(cases)} times: {name}, first: {json.dumps(cases[0])[:1000]}")
    for kind in OPERATIONS:
        succeeded = sum(record["outcome"] == "ok" for record in history[kind])
        print(f"{kind}: {succeeded} of {len(history[kind])} acknowledged")
    missed = sum(gap["count"] for gap in history["gap"])
    print(f"posts: {len(history['delivered'])} deliveries, {missed} reported as missed")
    print(f"members: {len(history['join'])} invited, {len(history['expel'])} expelled")
    operations = sum(len(history[kind]) for kind in OPERATIONS)
    verdict = f"FAIL ({', '.join(found)})" if found else "PASS"
    print(f"{verdict}: seed {seed}, {operations} operations, {len(history['fault'])} faults")
    return not found


def main() -> int:
    arguments = parse_arguments()
    if arguments.recheck:
        return 0 if report(History.load(arguments.output / "history.jsonl"), arguments.seed) else 1
    history = History()
    try:
        linux.isolate()
        with tempfile.TemporaryDirectory(prefix="interbot-chaos-") as name:
            linux.mount_tmpfs(Path(name))
            try:
                asyncio.run(run(arguments, Path(name), history))
            finally:
                linux.unmount(Path(name))
    except (PermissionError, SetupError) as error:
        print(f"ERROR: seed {arguments.seed}: {error}")
        return 2
    except Error as error:
        print(f"FAIL: seed {arguments.seed}: a request to a healthy bot failed: {error}")
        return 1
    return 0 if report(history, arguments.seed) else 1


if __name__ == "__main__":
    sys.exit(main())
