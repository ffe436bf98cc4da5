"""What happened to the bots in a history. The limits of the guarantees depend on it."""

import math
from collections.abc import Iterable, Iterator
from typing import Any

from ..history import History, Record

Violations = Iterator[tuple[str, Any]]
# The seconds after a fault in which its victim may still be reconnecting.
RECONNECTION_TIME = 15
# The seconds for which a write, post or message may be on its way between two connected bots.
TRANSIT_TIME = 5


def overlapping(records: Iterable[Record], since: float, until: float) -> list[Record]:
    return [r for r in records if r["time"] <= until and since <= r.get("end", r["time"])]


def of(bot: str, records: Iterable[Record]) -> list[Record]:
    return [record for record in records if record["bot"] == bot]


def confirmed(records: Iterable[Record]) -> list[Record]:
    return [record for record in records if record["outcome"] == "ok"]


def attempted(records: Iterable[Record]) -> list[Record]:
    """Returns the requests that may have had an effect."""
    return [record for record in records if record["outcome"] != "failed"]


def names(history: History) -> dict[str, str]:
    return {member["id"]: member["bot"] for member in history["member"]}


def readers(history: History) -> set[str]:
    return {member["bot"] for member in history["member"] if member["role"] == "reader"}


def author_count(history: History) -> int:
    return len(history["member"]) - len(readers(history))


def faults(history: History, bot: str, since: float, until: float, *kinds: str) -> list[Record]:
    """Returns the faults of a bot's process, disk or clock, of the given kinds or of all."""
    found = [f for f in overlapping(history["fault"], since, until) if bot in f.get("bots", [])]
    return [fault for fault in found if not kinds or fault["fault"] in kinds]


def crashes(history: History, bot: str, since: float, until: float) -> list[Record]:
    return [down for down in overlapping(of(bot, history["down"]), since, until) if down["status"]]


def clock_offsets(history: History, bot: str, since: float, until: float) -> list[float]:
    """Returns the seconds by which a bot's clock may have been ahead."""
    return [0, *(r["offset"] for r in overlapping(of(bot, history["clock"]), since, until))]


def has_lost_state(history: History, bot: str, since: float = 0, until: float = math.inf) -> bool:
    return bool(overlapping(of(bot, history["state_lost"]), since, until))


def has_forgotten(history: History, record: Record, until: float = math.inf) -> bool:
    """Returns whether the record's bot has gone back to a state from before the record."""
    losses = overlapping(of(record["bot"], history["state_lost"]), record["time"], until)
    return any(loss["since"] <= record.get("end", record["time"]) for loss in losses)


def is_kept(history: History, record: Record) -> bool:
    """Returns whether the record's bot is a member at the end, with what it had stored then."""
    return bool(of(record["bot"], history["final"])) and not has_forgotten(history, record)


def is_overloaded(history: History, since: float, until: float) -> bool:
    """Returns whether the computer kept the switch or some bot waiting around that time.

    The manual counts a delay of 0.3 s as a partition for claims.
    """
    reads = confirmed(overlapping(history["get"], since - 5, until + 5))
    is_slow = any(read["end"] - read["time"] > 0.3 for read in reads)
    return is_slow or bool(overlapping(history["stall"], since, until))


def is_calm(history: History, bots: Iterable[str], since: float, until: float) -> bool:
    """Returns whether the network worked, and `bots` were members that no fault had hit."""
    return any(
        calm["time"] <= since <= calm["end"]
        and all(bot in calm["bots"] for bot in bots)
        and not any(faults(history, bot, since - RECONNECTION_TIME, until) for bot in bots)
        for calm in history["calm"]
    )
