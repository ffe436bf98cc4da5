"""Measures what each feature costs at three sizes. `../README.md` describes the method."""

import argparse
import contextlib
import csv
import itertools
import json
import os
import re
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from interfaces import HERE, PACKAGES, RUST_RUNNER, Cost, Interface, connect, run_bot, supports
from operations import COLLECTIONS, NUMBER, Collection, Operation, Stage

INTERFACES = ["rust", "command", "python", "node", "sqlite"]
# An operation is repeated in batches of these lengths, until one has taken `ENOUGH_SECONDS` of CPU
# time. The last one counts, and the others warm up. The writes must not run out of the 1,000 keys.
BATCHES = [1, 4, 16, 64]
ENOUGH_SECONDS = 0.05


@dataclass
class Measurement:
    """The measurement of one collection at one size, in the working directory."""

    collection: Collection
    size: int
    program: Path
    rows: Sequence[tuple[Operation, str]]
    costs: dict[tuple[str, str], Cost] = field(default_factory=dict)
    # Each write of an operation gets another key, whichever interface makes it.
    writes: dict[str, Iterator[int]] = field(default_factory=lambda: defaultdict(itertools.count))

    def run(self) -> None:
        write_files(self.collection.rows(self.size))

        for stage in Stage:
            wanted = {name for operation, name in self.rows if operation.stage == stage}
            clients = set() if stage == Stage.START else wanted - {"rust", "sqlite"}
            if clients:
                with run_bot(self.program) as bot:
                    for name in sorted(clients):
                        self._run_stage(stage, name, bot)
            for name in sorted(wanted - clients):
                self._run_stage(stage, name, None)

    def _run_stage(self, stage: Stage, name: str, bot: "subprocess.Popen[str] | None") -> None:
        with connect(name, self.program, bot) as interface:
            for operation, row_interface in self.rows:
                if operation.stage == stage and row_interface == name:
                    try:
                        self.costs[operation.name, name] = self._measure(operation, interface)
                    except WrongResult as error:
                        row = label(self.collection, operation, name)
                        raise SystemExit(f"{row}, with {self.size} entries: {error}") from error

    def _measure(self, operation: Operation, interface: Interface) -> Cost:
        is_write = operation.stage == Stage.WRITE
        repetitions = self.writes[operation.name] if is_write else itertools.count()
        entries = self._count_entries(interface) if operation.adds else 0

        for length in [1] if operation.stage == Stage.LOAD else BATCHES:
            batch = [self._operation(operation.name, next(repetitions)) for _ in range(length)]
            cost, results = interface.perform(batch)
            for repetition, result in zip(batch, results, strict=True):
                check(repetition, result)
            entries += operation.adds * length
            if cost.cpu > ENOUGH_SECONDS:
                break

        if operation.adds and (found := self._count_entries(interface)) != entries:
            raise WrongResult(f"there are {found} entries instead of {entries}")
        return Cost(cost.client / length, cost.bot / length, cost.elapsed / length)

    def _operation(self, name: str, repetition: int) -> Operation:
        operations = self.collection.operations(self.size, repetition)
        return next(operation for operation in operations if operation.name == name)

    def _count_entries(self, interface: Interface) -> int:
        _, [result] = interface.perform([self._operation("len", 0)])
        [entries] = re.findall(NUMBER, result)
        return int(entries)


class WrongResult(Exception):
    pass


def check(operation: Operation, result: str) -> None:
    if operation.finds:
        pattern, matches = operation.finds
        expected = [str(match) for match in matches]
        if re.findall(pattern, result) != expected:
            raise WrongResult(f"expected {' '.join(expected):.200} in {result:.500}")


def write_files(rows: list[dict[str, object]]) -> None:
    """Writes the files that the imports read."""
    Path("rows.json").write_text(json.dumps(rows))
    Path("rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    with open("rows.csv", "w", newline="") as file:
        writer = csv.DictWriter(file, ["key", "value"])
        writer.writeheader()
        writer.writerows(rows)


def label(collection: Collection, operation: Operation, interface: str) -> str:
    return f"{collection.name} {operation.name} {interface}"


def select_rows(
    collection: Collection, pattern: str, interfaces: list[str]
) -> list[tuple[Operation, str]]:
    """Returns the rows that match, with their baselines and the import that they need."""
    operations = collection.operations(collection.sizes[0], 0)
    rows = [row for row in itertools.product(operations, interfaces) if supports(row[1], row[0])]
    matches = [row for row in rows if re.search(pattern, label(collection, *row))]
    if not matches:
        return []

    baselines = [(operation, "sqlite") for operation, _ in matches]
    return [row for row in rows if row in matches + baselines or row[0].stage == Stage.LOAD]


def table(measurements: list[Measurement]) -> Iterator[list[str]]:
    largest = measurements[-1]
    sizes = [f"{measurement.size:,}" for measurement in measurements]
    yield [largest.collection.name, "through", *sizes, "growth", "bot", "elapsed", "/ SQLite"]

    for operation, interface in largest.rows:
        costs = [measurement.costs[operation.name, interface] for measurement in measurements]
        last = costs[-1]
        baseline = largest.costs.get((operation.name, "sqlite"))
        yield [
            operation.name,
            interface,
            *(rounded(cost.cpu * 1e3) for cost in costs),
            f"{last.cpu / costs[-2].cpu:.1f}" if len(costs) > 1 else "",
            rounded(last.bot * 1e3) if last.bot else "",
            rounded(last.elapsed * 1e3),
            rounded(last.cpu / baseline.cpu) if baseline and interface != "sqlite" else "",
        ]


def rounded(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"


def print_markdown(rows: list[list[str]]) -> None:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    rule = ["-" * width for width in widths]
    for row in [rows[0], rule, *rows[1:]]:
        print("|", " | ".join(map(str.ljust, row, widths)), "|")
    print(flush=True)


def build_program() -> Path:
    command = ["cargo", "build", "--release", "-p", "interbot-cli", "-p", RUST_RUNNER]
    subprocess.run(command, cwd=HERE.parent.parent, check=True)
    return HERE.parent.parent / os.environ.get("CARGO_TARGET_DIR", "target") / "release/interbot"


def build_npm_package() -> None:
    if not (PACKAGES / "npm/node_modules").exists():
        subprocess.run(["npm", "ci", "--silent"], cwd=PACKAGES / "npm", check=True)
    subprocess.run(["npm", "run", "--silent", "build"], cwd=PACKAGES / "npm", check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "filter",
        nargs="?",
        default="",
        help="a regular expression for `COLLECTION OPERATION INTERFACE`, such as 'log .* rust'",
    )
    parser.add_argument(
        "--program",
        type=Path,
        help=f"measure this build instead, and Rust only if {RUST_RUNNER} is beside it",
    )
    parser.add_argument(
        "--sizes", type=int, choices=[1, 2, 3], default=3, help="measure only the smallest sizes"
    )
    options = parser.parse_args()

    program = (options.program or build_program()).absolute()
    has_rust = program.with_name(RUST_RUNNER).exists()
    interfaces = [name for name in INTERFACES if has_rust or name != "rust"]
    selected = [(each, select_rows(each, options.filter, interfaces)) for each in COLLECTIONS]
    if not any(rows for _, rows in selected):
        parser.error("the filter matches no operation")
    build_npm_package()

    print("Milliseconds of CPU time for one operation. `growth` is that of the last tenfold step.")
    print("The bot's part, the elapsed time and the ratio are for the largest size.\n", flush=True)
    for collection, rows in selected:
        if rows:
            sizes = collection.sizes[: options.sizes]
            measurements = [Measurement(collection, size, program, rows) for size in sizes]
            for measurement in measurements:
                with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
                    measurement.run()
            print_markdown(list(table(measurements)))


if __name__ == "__main__":
    main()
