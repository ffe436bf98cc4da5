"""The record of a run: every operation, fault and observation, with its time."""

import asyncio
import collections
import inspect
import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

Record = dict[str, Any]
PADDING = "x"
# The seconds between two looks at a bot's state.
OBSERVATION_INTERVAL = 2


class History:
    """Records by kind. Times are in seconds since the start of the run."""

    def __init__(self) -> None:
        self._start, self._unix_start = time.monotonic(), time.time()
        self._records: dict[str, list[Record]] = collections.defaultdict(list)

    def now(self) -> float:
        # The resolution keeps the records of two consecutive events in their order.
        return round(time.monotonic() - self._start, 7)

    def unix_millis(self, seconds: float) -> int:
        """Returns what a correct wall clock shows at a time of the run."""
        return round((self._unix_start + seconds) * 1000)

    def add(self, kind: str, **fields: Any) -> Record:
        record = {"time": self.now(), "kind": kind, **fields}
        self._records[kind].append(record)
        return record

    def __getitem__(self, kind: str) -> list[Record]:
        return self._records[kind]

    def save(self, path: Path) -> None:
        records = sorted((r for rs in self._records.values() for r in rs), key=lambda r: r["time"])
        path.write_text("".join(json.dumps(record) + "\n" for record in records))

    @classmethod
    def load(cls, path: Path) -> "History":
        history = cls()
        for line in path.read_text().splitlines():
            history.add(**json.loads(line))
        return history


def make_value(tag: str, size: int) -> str:
    return f"{tag}|".ljust(size, PADDING)


def digest(value: str | None) -> list[Any] | None:
    """Shortens a value to its tag, its length and whether its padding is intact."""
    if value is None:
        return None
    tag, _, padding = value.partition("|")
    return [tag, len(value), not padding.strip(PADDING)]


async def wait_until(condition: Callable[[], Any], timeout: float, step: float = 0.25) -> bool:
    """Polls a function or coroutine function. Returns `False` after `timeout` seconds."""
    deadline = time.monotonic() + timeout
    while True:
        result = condition()
        if await result if inspect.isawaitable(result) else result:
            return True
        if time.monotonic() > deadline:
            return False
        await asyncio.sleep(step)
