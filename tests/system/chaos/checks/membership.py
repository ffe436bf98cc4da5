"""Decisions, their proofs, and invitations."""

import math

from ..history import History, Record
from .facts import Violations, faults, has_lost_state, names, of, overlapping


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
    expelled, seen = {record["bot"] for record in history["expel"]}, set()
    for height in sorted(members):
        for name in {names(history)[id] for id in seen - members[height].keys()} - expelled:
            yield "no_removal_without_request", [name, height]
        seen |= members[height].keys()
    remaining = {names(history)[id] for id in members[max(members)]}
    for record in history["expel"]:
        if (record["is_committed"] or record.get("must_pass")) and record["bot"] in remaining:
            yield "removal_takes_effect", record
    for record in history["cutoff"]:
        if record["kept"] != [date for date in record["written"] if date <= record["cutoff"]]:
            yield "cutoff_voids_only_later_writes", record
    if not any(probe["outcome"] == "passed" for probe in history["probe"]):
        yield "decides_after_healing", history["probe"]
    elif [proof["status"] for proof in history["proof"]] != [0]:
        yield "proof_verifies_offline", history["proof"]


def joins(history: History) -> Violations:
    """Checks that an invitation works, unless it is forgotten, looks expired or leads nowhere.

    An amendment also ends an application, because it supersedes all open proposals (M-19).
    """
    for join in history["join"]:
        bot, sponsor, since = join["bot"], join["sponsor"], join["time"]
        failures = of(bot, history["application_failed"])
        until = failures[0]["time"] if failures else math.inf
        # The members may learn of a decision a little later than the applicant.
        decisions = overlapping(history["decided"], since, until + 10) if failures else []
        is_excused = (
            any(decision["outcome"] == "superseded" for decision in decisions)
            or of(sponsor, history["expel"])
            or has_lost_state(history, sponsor, since, until)
            or any(
                faults(history, name, since, until, "clock_jump", "wrong_clock", "new_address")
                for name in (bot, sponsor)
            )
        )
        if (failures or not of(bot, history["view"])) and not is_excused:
            yield "invitation_survives_faults", [join, *failures]


CHECKS = [ledger, joins]
