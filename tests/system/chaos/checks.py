"""Checks a history. Each check yields the violated property with the records that show it.

A write is *binding* if it was acknowledged by a bot that kept its state and its membership. Any
other write may have lost its only copy, unless a surviving member had received it.
"""

import collections
import json
import math
from collections.abc import Iterator
from typing import Any

from .history import History, Record

Violations = Iterator[tuple[str, Any]]
# In seconds. The versions of entries have a resolution of one millisecond.
CLOCK_TOLERANCE = 0.005


def violations(history: History) -> dict[str, list[Any]]:
    found = collections.defaultdict(list)
    for check in (processes, final_values, reads, counter, posts, calls, ledger, joins, warnings):
        for name, evidence in check(history):
            found[name].append(evidence)
    return found


def has_lost_state(history: History, bot: str, since: float = 0, until: float = math.inf) -> bool:
    return any(r["bot"] == bot and since <= r["time"] <= until for r in history["state_lost"])


def survives(history: History, bot: str, since: float) -> bool:
    """Returns whether a bot is a member at the end, with all that it had stored at `since`."""
    is_final = any(record["bot"] == bot for record in history["final"])
    return is_final and not has_lost_state(history, bot, since)


def writes_by_key(history: History) -> dict[str, list[Record]]:
    """Returns the writes that may have had an effect."""
    writes = collections.defaultdict(list)
    for write in history["put"] + history["delete"]:
        if write["outcome"] != "failed":
            writes[write["key"]].append(write)
    return writes


def is_effective(write: Record) -> bool:
    """Returns whether a write certainly had an effect. Deleting an absent key need not."""
    return write["outcome"] == "ok" and write["result"] is not False


def processes(history: History) -> Violations:
    for record in history["down"]:
        # A panic exits with 101, and an abort or a crash with a signal other than SIGKILL.
        if not record["is_expected"] or not (0 <= record["status"] < 100 or record["status"] == -9):
            yield "no_unprovoked_exit", record
    for record in history["failed_start"]:
        yield "restarts_after_fault", record
    for record in history["convergence"]:
        if not record["is_reached"]:
            yield "converges_after_healing", {r["bot"]: r["status"] for r in history["final"]}


def final_values(history: History) -> Violations:
    for final in history["final"]:
        if final["scanned"] != {key: value for key, value in final["values"].items() if value}:
            yield "scan_matches_get", final["bot"]
    replicated = {r["key"] for r in history["changed"] if survives(history, r["bot"], r["time"])}
    for key, writes in writes_by_key(history).items():
        values = {json.dumps(final["values"].get(key)) for final in history["final"]}
        if len(values) != 1:
            yield "replicas_agree", {key: sorted(values)}
            continue
        value = json.loads(values.pop())
        is_replicated = len(writes) == 1 and key in replicated
        binding = [
            write
            for write in filter(is_effective, writes)
            if is_replicated or survives(history, write["bot"], write["time"])
        ]
        # All bots share one clock, so last writer wins must agree with real time.
        last = max(binding, key=lambda write: write["time"], default=None)
        possible = [
            write.get("value")
            for write in writes
            if not last
            or write["outcome"] == "unknown"
            or write["end"] + CLOCK_TOLERANCE >= last["time"]
        ]
        if value not in possible and (value or last):
            is_deleted = last and last["kind"] == "delete"
            name = "deleted_stays_deleted" if is_deleted else "last_write_wins"
            yield name if value else "acknowledged_put_survives", {"final": value, "last": last}


def reads(history: History) -> Violations:
    """Checks the reads, which are all of keys that are written once."""
    writes_of = writes_by_key(history)
    for read in (read for read in history["get"] if read["outcome"] == "ok"):
        writes = writes_of[read["key"]]
        own = {
            write["kind"]
            for write in filter(is_effective, writes)
            if write["bot"] == read["bot"] and write["end"] < read["time"]
            if not has_lost_state(history, read["bot"], write["time"], read["end"])
        }
        may_be_deleted = any(w["kind"] == "delete" and w["time"] < read["end"] for w in writes)
        if read["result"] and "delete" in own:
            yield "deleted_stays_deleted", read
        if not read["result"] and own and not may_be_deleted:
            yield "read_your_writes", read
        if read["result"] and read["result"] not in [write.get("value") for write in writes]:
            yield "reads_return_written_values", read


def counter(history: History) -> Violations:
    increments = [record for record in history["increment"] if record["outcome"] != "failed"]
    # A bot that has lost state continues from an older total of its own.
    least = sum(r["outcome"] == "ok" and survives(history, r["bot"], 0) for r in increments)
    for final in history["final"]:
        if not least <= final["total"] <= len(increments):
            yield "increments_count_once", [final["bot"], least, final["total"], len(increments)]


def posts(history: History) -> Violations:
    published = {post["tag"]: post for post in history["publish"] if post["outcome"] != "failed"}
    ids = {record["bot"]: record["id"] for record in history["up"]}
    delivered, latest = set(), collections.defaultdict(int)
    for delivery in history["delivered"]:
        name, tag, author = delivery["bot"], delivery["tag"], delivery["author"]
        # A bot that has lost stored state can receive posts again, so it counts as a new one.
        losses = [r for r in history["state_lost"] if r["bot"] == name]
        bot = name, sum(loss["time"] <= delivery["time"] for loss in losses)
        if tag not in published or ids[published[tag]["bot"]] != author:
            yield "only_published_posts", delivery
        elif (bot, tag) in delivered:
            yield "post_at_most_once", delivery
        elif int(tag) < latest[bot, author]:
            yield "posts_in_author_order", delivery
        else:
            latest[bot, author] = int(tag)
        delivered.add((bot, tag))


def calls(history: History) -> Violations:
    runs_of = collections.defaultdict(list)
    for run in history["ran"]:
        runs_of[run["tag"]].append(run)
    for call in history["call"]:
        runs = runs_of[call["tag"]]
        if len(runs) > 1:
            first, last = runs[0], runs[-1]
            has_forgotten = has_lost_state(history, first["bot"], first["time"], last["time"])
            if len(runs) > 2 or first["bot"] != last["bot"] or not has_forgotten:
                yield "call_at_most_once", runs
        if runs and (call["outcome"] == "failed" or call["callee"] not in (None, runs[0]["bot"])):
            yield "call_runs_only_where_asked", call
        results = [[run["bot"], call["tag"]] for run in runs]
        if call["outcome"] == "ok" and call["result"]["result"] not in results:
            yield "call_result_is_its_own", call


def ledger(history: History) -> Violations:
    members: dict[int, dict[str, str]] = {}
    decisions: dict[int, Record] = {}
    for view in history["view"]:
        if members.setdefault(view["height"], view["members"]) != view["members"]:
            yield "same_members_at_each_height", view
        for decision in view["decisions"]:
            if decisions.setdefault(decision["number"], decision) != decision:
                yield "same_decisions", decision
    for event in history["decided"]:
        if decisions.setdefault(event["number"], event)["outcome"] != event["outcome"]:
            yield "same_decisions", event
    names = {record["id"]: record["bot"] for record in history["up"]}
    expelled, seen = {record["bot"] for record in history["expel"]}, set()
    for height in sorted(members):
        for name in {names[id] for id in seen - members[height].keys()} - expelled:
            yield "no_removal_without_request", [name, height]
        seen |= members[height].keys()
    if not any(probe["outcome"] == "passed" for probe in history["probe"]):
        yield "decides_after_healing", history["probe"]


def joins(history: History) -> Violations:
    """Checks that an invitation works, unless its sponsor has forgotten it or was expelled."""
    expelled = {record["bot"] for record in history["expel"]}
    for join in history["join"]:
        sponsor = join["sponsor"]
        if sponsor not in expelled and not has_lost_state(history, sponsor, join["time"]):
            for failure in history["application_failed"]:
                if failure["bot"] == join["bot"]:
                    yield "invitation_survives_faults", [join, failure]


def warnings(history: History) -> Violations:
    for record in history["warning"]:
        is_explained = has_lost_state(history, record["bot"], 0, record["time"])
        if record["warning"] in ("misbehaviour", "duplicate_identity") or (
            record["warning"] in ("rollback", "storage_corrupted") and not is_explained
        ):
            yield f"no_{record['warning']}_warning", record
