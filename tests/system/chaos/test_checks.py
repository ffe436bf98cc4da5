"""Plants each violation in a valid history, and expects the checks to find only that.

It also plants what the manual's limits allow, and expects them to find nothing.
"""

import re
from pathlib import Path

import pytest

from .checks import violations
from .history import History

HOUR, DAY = 3600, 86400
MEMBERS = {"A": "voter", "B": "voter", "R": "reader"}
QUOTA = {"entries": 10, "max_entries": 100, "bytes": 0, "max_bytes": 1000, "warning": None}


def value(number):
    return [str(number), 10, True]


def event(kind, time, bot="a", **fields):
    return {"kind": kind, "time": time, "bot": bot, **fields}


def request(kind, time, bot="a", **fields):
    return event(kind, time, bot, end=time + 0.1, outcome="ok", result=None) | fields


def refused(kind, time, error, bot="a", **fields):
    return request(kind, time, bot, outcome="failed", error=f"{error}: no", **fields)


def fault(kind, time, end, bot=None):
    return {"kind": "fault", "time": time, "end": end, "fault": kind} | (
        {"bots": [bot]} if bot else {}
    )


def warning(kind, time, bot="a"):
    return event("warning", time, bot, warning=kind, about=None, message="")


def equivocation(time, height):
    message = f"b has signed two conflicting blocks at height {height}."
    return added(warning("misbehaviour", time) | {"about": "B", "message": message})


def post(number):
    """Returns a post of `a`, whose number is also its time."""
    return request("publish", number, body=value(number))


def delivered(number, time=None):
    return event("delivered", time or number + 1, "b", body=value(number), author="A")


def received(time, number=30):
    return event("received", time, "b", body=value(number), author="A")


def claim(time, bot, winner):
    result = {"is_won": bot == winner, "winner": {"id": winner.upper()}}
    return request("claim", time, bot, task=time, result=result)


def state(values=None, total=2):
    """Returns the records with which `a` and `b` end in one state, which their watches report."""
    values = {"k": value(2), "lasting": value(4)} | (values or {})
    scanned = {key: content for key, content in values.items() if content}
    records = {}
    for bot in "ab":
        status = {"data": {"entries": 10}}
        fields = {"values": values, "scanned": scanned, "total": total, "status": status}
        records[f"final_{bot}"] = event("final", 900, bot, **fields)
        records[f"snapshot_{bot}"] = event("snapshot", 800, bot, scanned=scanned, total=total)
    return records


def operations(phase, start, total):
    """Returns a confirmed operation of each kind."""
    key, tag = f"{phase}-key", start + 5
    return {
        f"{phase}_put": request("put", start, key=key, value=value(start)),
        f"{phase}_get": request("get", start + 1, key=key, result=value(start)),
        f"{phase}_delete": request("delete", start + 2, key=key, result=True),
        f"{phase}_increment": request("increment", start + 3, result=total),
        f"{phase}_post": post(start + 4),
        f"{phase}_delivered": delivered(start + 4),
        f"{phase}_call": request("call", tag, tag=tag, callee="b", result={"result": ["b", tag]}),
        f"{phase}_ran": event("ran", tag, "b", tag=tag),
        f"{phase}_won": claim(start + 6, "a", "a"),
        f"{phase}_lost": claim(start + 6, "b", "a"),
        f"{phase}_send": request("send", start + 10, to="b", body=value(start + 10), lifetime=DAY),
        f"{phase}_received": received(start + 11, start + 10),
        f"{phase}_acknowledge": request("acknowledge", start + 12, "b", body=value(start + 10)),
    }


# The storm lasts until 100 s, and the calm from 200 s to 700 s.
VALID = {
    "quota": {"kind": "quota", "time": 0, "entries": 100, "bytes": 1 << 20},
    "member_a": event("member", 0, "a", id="A", role="voter"),
    "member_b": event("member", 0, "b", id="B", role="voter"),
    "member_r": event("member", 0, "r", id="R", role="reader"),
    "up_a": event("up", 0, "a"),
    "up_b": event("up", 0, "b"),
    "view": event("view", 0, height=1, members=MEMBERS, decisions=[{"number": 1, "outcome": "x"}]),
    "put_1": request("put", 1, key="k", value=value(1)),
    "put_2": request("put", 3, "b", key="k", value=value(2)),
    "put_brief": request("put", 5, key="brief", value=value(3), expires=10),
    "put_lasting": request("put", 5, key="lasting", value=value(4), expires=DAY),
    **operations("storm", 20, total=1),
    "flood": request("put_batch", 40, written=90, errors=["quota_exceeded"]),
    "usage": event("usage", 50, memory=10 << 20, files=1 << 20, quota=QUOTA),
    "propose": request("propose", 60),
    "healed": {"kind": "healed", "time": 100},
    "probe": {"kind": "probe", "time": 110, "outcome": "passed"},
    "proof": {"kind": "proof", "time": 111, "status": 0},
    "calm": {"kind": "calm", "time": 200, "end": 700, "bots": ["a", "b"]},
    **operations("calm", 220, total=2),
    "later_won": claim(250, "a", "a"),
    "later_lost": claim(250, "b", "a"),
    "plaintext": {"kind": "plaintext", "time": 900, "packets": 0, "disks": []},
    "restart_a": event("up", 799, "a"),
    "restart_b": event("up", 799, "b"),
    **state(),
}


def changed(name, /, **fields):
    return {name: VALID[name] | fields}


def added(*records):
    return {id(record): record for record in records}


def removed(*names):
    return dict.fromkeys(names)


def clock(offset, time, end, bot="a"):
    return added(event("clock", time, bot, end=end, offset=offset))


def restored(bot, since=0, time=60):
    return added(event("state_lost", time, bot, since=since))


def gap(count):
    return added(event("gap", 90, "b", author="A", count=count))


def exited(bot, time, status):
    down = event("down", time, bot, is_expected=True, status=status)
    return added(down, event("up", time + 1, bot))


def absent(until):
    """Returns an absence of `b`, which misses a post at 310 s and is told so."""
    report = event("gap", until + 1, "b", author="A", count=1)
    return added(fault("long_absence", 300, until, "b"), post(310), report)


def leaves_without_post(time):
    """Returns a long absence of `b` from `time`, before which it misses the post at 224 s."""
    return removed("calm_delivered") | added(fault("long_absence", time, 500, "b"))


OLD_VALUE = state({"k": value(1)})
REPLICATED = added(event("changed", 4, key="k", value=value(2)))
DELETED = added(request("delete", 10, key="k", result=True))
LOST_BEFORE_DELETION = DELETED | REPLICATED | exited("a", 5, -9)
# The put of `b` is binding because `a` has it, but its deletion is not.
OWN_PUT_DELETED = (
    OLD_VALUE | restored("b") | REPLICATED | added(request("delete", 10, "b", key="k", result=True))
)
# `a` deletes the key before `b` puts it, but while the clock of `a` may be fast.
EARLY_DELETION = OLD_VALUE | added(request("delete", 2, key="k", result=True))
MISSING_AT_START = (
    added(request("put", 50, key="new", value=value(50)), event("snapshot", 71, scanned={}))
    | exited("a", 69, -9)
    | state({"new": value(50)})
)
CALM_PUT = added(
    request("put", 300, key="new", value=value(300), expires=320),
    event("changed", 300, key="new", value=value(300)),
)
CALM_CHANGE = added(event("changed", 301, "b", key="new", value=value(300)))
LOST_POST = added(post(50))
# `a` forgets its post at 24 s, so the lost one has the same sequence number.
REPEATED_NUMBER = LOST_POST | restored("a", since=20, time=45)
LOST_BEFORE_RESTART = LOST_POST | exited("a", 60, 0) | added(post(70), delivered(70))
# `b` increments, `a` sees that, and `b` is restored from a backup.
SEEN_INCREMENT = (
    added(request("increment", 55, "b", result=2), request("increment", 56, result=3))
    | restored("b", since=50)
    | changed("calm_increment", result=3)
    | state(total=3)
)
CUTOFF = {"cutoff": 1, "written": [1, 2]}
JOIN = added(event("join", 8, "c", sponsor="a"))
JOIN_FAILED = added(event("application_failed", 50, "c"))
REFUSED_RUN = added(
    refused("call", 50, "unknown_command", tag=50, callee="b"), event("ran", 50, "b", tag=50)
)
TWO_WINNERS = {"calm_lost": claim(226, "b", "b")}

# The violated property, and the changes that violate it.
PLANTED = [
    # Values and expiry.
    ("scan_matches_get", changed("final_a", scanned={}) | changed("snapshot_a", scanned={})),
    ("replicas_agree", {name: OLD_VALUE[name] for name in ("final_a", "snapshot_a")}),
    ("last_write_wins", OLD_VALUE),
    ("last_write_wins", OLD_VALUE | restored("b", since=50)),
    ("last_write_wins", OLD_VALUE | restored("b") | REPLICATED),
    ("last_write_wins", OLD_VALUE | restored("b") | REPLICATED | exited("a", 15, 0)),
    ("last_write_wins", OLD_VALUE | restored("b") | REPLICATED | exited("a", 45, -9)),
    ("last_write_wins", OWN_PUT_DELETED),
    ("last_write_wins", OLD_VALUE | clock(HOUR, 0, 2)),
    ("last_write_wins", EARLY_DELETION | clock(HOUR, 1.5, 2.5)),
    ("last_write_wins", EARLY_DELETION | clock(HOUR, 1.5, 10) | removed("flood")),
    ("confirmed_put_survives", state({"k": None})),
    ("confirmed_put_survives", state({"lasting": None}) | clock(60 * DAY, 50, 70)),
    ("deleted_stays_deleted", DELETED | REPLICATED),
    ("deleted_stays_deleted", DELETED | REPLICATED | exited("a", 5, 0)),
    ("deleted_stays_deleted", DELETED | REPLICATED | exited("a", 15, -9)),
    (
        "deleted_stays_deleted",
        LOST_BEFORE_DELETION | added(event("snapshot", 8, scanned={"k": value(2)})),
    ),
    ("deleted_stays_deleted", DELETED | removed("flood")),
    ("deleted_stays_deleted", added(request("get", 50, key="storm-key", result=value(20)))),
    ("read_your_writes", changed("storm_get", result=None)),
    ("read_your_writes", added(request("get", 7, key="brief"))),
    ("reads_return_written_values", changed("storm_get", result=["20", 10, False])),
    ("reads_return_written_values", state({"k": value(99)})),
    ("expired_value_is_gone", state({"brief": value(3)})),
    ("expired_value_is_gone", added(request("get", 11, key="brief", result=value(3)))),
    ("write_survives_restart", MISSING_AT_START),
    ("write_is_replicated", CALM_PUT),
    ("write_is_replicated", CALM_PUT | CALM_CHANGE | added(request("get", 310, "b", key="new"))),
    # Counters and watches.
    ("confirmed_increments_count", changed("calm_increment", result=1)),
    ("increments_count_once", added(event("counter_changed", 50, total=2))),
    ("counters_agree", changed("final_a", total=1) | changed("snapshot_a", total=1)),
    ("confirmed_increments_count", state(total=1)),
    ("confirmed_increments_count", state(total=1) | restored("a", since=50)),
    ("confirmed_increments_count", SEEN_INCREMENT),
    ("increments_count_once", state(total=3)),
    ("watch_reports_every_change", changed("snapshot_b", scanned={})),
    ("watch_reports_every_change", added(event("changed", 850, key="k", value=value(1)))),
    ("watch_reports_written_values", added(event("changed", 50, "r", key="k", value=value(99)))),
    ("watch_reports_counter", changed("snapshot_b", total=0)),
    # The quota, roles and resources.
    ("quota_is_enforced", changed("flood", written=101, errors=[])),
    ("garbage_uses_no_quota", changed("flood", written=0)),
    ("garbage_is_collected", changed("final_a", status={"data": {"entries": 200}})),
    ("full_quota_is_reported", changed("usage", quota=QUOTA | {"entries": 80})),
    ("local_request_succeeds", added(refused("increment", 50, "quota_exceeded"))),
    ("local_request_succeeds", added(refused("increment", 50, "busy"), fault("halves", 40, 60))),
    ("local_request_succeeds", added(refused("increment", 50, "permission_denied"))),
    ("local_request_succeeds", added(refused("increment", 50, "not_a_member"))),
    (
        "local_request_succeeds",
        added(refused("increment", 50, "busy"), fault("clock_jump", 40, 60, "a")),
    ),
    (
        "local_request_succeeds",
        added(refused("increment", 65, "quota_exceeded"), fault("full_quota_all", 40, 50, "a")),
    ),
    ("local_request_succeeds", added(refused("increment", 65, "clock_skew")) | clock(-30, 60, 70)),
    ("local_request_succeeds", added(refused("publish", 50, "busy", body=value(50)))),
    ("local_request_succeeds", added(refused("send", 300, "not_found", to="b", body=value(300)))),
    ("reader_changes_nothing", added(request("increment", 50, "r", result=1))),
    ("memory_is_bounded", changed("usage", memory=100 << 20)),
    ("files_are_bounded", changed("usage", files=40 << 20)),
    # Posts.
    ("only_published_posts", added(delivered(99))),
    ("only_published_posts", added(delivered(24, 50) | {"author": "R"})),
    ("post_at_most_once", added(delivered(24, 50))),
    ("post_at_most_once", added(delivered(24, 50)) | exited("b", 40, -9)),
    ("post_at_most_once", added(delivered(24, 70), delivered(24, 71)) | restored("b")),
    ("posts_in_author_order", added(post(10), delivered(10, 50))),
    ("gap_is_reported", LOST_POST),
    ("gap_is_reported", LOST_POST | exited("b", 40, -9)),
    ("gap_is_reported", LOST_POST | exited("a", 40, -9)),
    ("gap_is_reported", LOST_POST | exited("a", 60, 0)),
    ("gap_is_reported", LOST_POST | exited("a", 90, -9)),
    ("gap_is_reported", REPEATED_NUMBER),
    ("gap_is_reported", LOST_BEFORE_RESTART | REPEATED_NUMBER | added(post(51))),
    ("gap_is_reported", LOST_BEFORE_RESTART | added(post(35)) | restored("a", since=30, time=45)),
    ("gap_is_reported", LOST_BEFORE_RESTART | added(post(15)) | restored("a", since=14, time=16)),
    ("no_false_gap", LOST_POST | gap(2)),
    ("no_false_gap", added(event("gap", 600, "b", author="A", count=1))),
    ("post_is_delivered", removed("calm_delivered")),
    ("post_is_delivered", leaves_without_post(235)),
    ("post_is_delivered", LOST_POST | leaves_without_post(245)),
    ("post_is_delivered", restored("b") | leaves_without_post(245)),
    ("post_is_delivered", restored("b", since=50) | leaves_without_post(235)),
    ("run_is_not_vacuous", removed("storm_delivered")),
    ("absent_bot_catches_up", absent(until=400)),
    # Direct messages and encryption.
    ("only_sent_messages", added(received(31) | {"bot": "r"})),
    ("message_at_least_once", removed("storm_received", "storm_acknowledge")),
    ("message_at_least_once", removed("storm_acknowledge")),
    (
        "message_is_delivered",
        changed("calm_received", time=899) | changed("calm_acknowledge", time=899, end=900),
    ),
    ("message_can_be_acknowledged", changed("calm_acknowledge", outcome="failed")),
    ("acknowledged_message_is_gone", added(received(50))),
    (
        "acknowledged_message_is_gone",
        added(received(50), request("acknowledge", 51, "b", body=value(30))),
    ),
    ("acknowledged_message_is_gone", added(received(60), fault("full_quota_all", 40, 50, "a"))),
    (
        "expired_message_is_gone",
        changed("storm_send", lifetime=5) | added(received(50)) | removed("storm_acknowledge"),
    ),
    ("messages_are_encrypted", changed("plaintext", disks=["r"])),
    ("traffic_is_encrypted", changed("plaintext", packets=1)),
    # Calls and claims.
    ("call_at_most_once", added(event("ran", 50, "b", tag=25))),
    ("call_at_most_once", added(event("ran", 70, "b", tag=25)) | restored("b", since=50)),
    ("call_runs_only_where_asked", changed("storm_call", callee="r")),
    ("call_runs_only_where_asked", REFUSED_RUN),
    ("call_result_is_its_own", changed("storm_call", result={"result": ["b", 26]})),
    ("call_succeeds", added(refused("call", 300, "timeout", tag=300, callee="b"))),
    ("call_succeeds", added(refused("call", 300, "unknown_command", tag=300, callee=None))),
    ("one_winner", TWO_WINNERS),
    ("local_request_succeeds", changed("calm_lost", outcome="unknown", error="timeout")),
    ("local_request_succeeds", changed("storm_lost", outcome="unknown", error="timeout")),
    ("losers_learn_the_winner", {"storm_lost": claim(26, "b", "r")}),
    ("claim_is_decided", changed("calm_lost", end=231)),
    ("claim_can_be_completed", added(refused("complete_claim", 227, "not_found"))),
    (
        "claim_takes_one_round_trip",
        changed("calm_won", end=227) | changed("later_won", end=251),
    ),
    # Membership.
    ("same_members_at_each_height", added(event("view", 50, height=1, members={}, decisions=[]))),
    ("same_decisions", added(event("decided", 50, number=1, outcome="rejected"))),
    ("no_removal_without_request", added(event("view", 50, height=2, members={}, decisions=[]))),
    ("removal_takes_effect", added(event("expel", 50, "r", is_committed=True))),
    ("removal_takes_effect", added(event("expel", 950, "r", is_committed=False, must_pass=True))),
    ("cutoff_voids_only_later_writes", added(event("cutoff", 960, kept=[], **CUTOFF))),
    ("cutoff_voids_only_later_writes", added(event("cutoff", 960, kept=[1, 2], **CUTOFF))),
    ("decides_after_healing", changed("probe", outcome=None)),
    ("proof_verifies_offline", changed("proof", status=1)),
    ("invitation_survives_faults", JOIN),
    ("invitation_survives_faults", JOIN | JOIN_FAILED),
    # Processes and warnings.
    ("no_unprovoked_exit", exited("a", 50, 101)),
    ("no_unprovoked_exit", added(event("down", 50, is_expected=False, status=1))),
    ("restarts_after_fault", added(event("failed_start", 50))),
    ("converges_after_healing", added(event("convergence", 150, is_reached=False))),
    *(
        ("no_false_warning", added(warning(kind, 50)))
        for kind in (
            "clock_skew",
            "data_diverged",
            "duplicate_identity",
            "misbehaviour",
            "rollback",
            "storage_corrupted",
        )
    ),
    ("no_false_warning", restored("a", since=59) | added(warning("misbehaviour", 70))),
    ("no_false_warning", restored("a", since=59) | equivocation(70, 2)),
    ("no_false_warning", restored("b", since=59) | equivocation(50, 2)),
    ("no_false_warning", restored("b", since=59) | equivocation(70, 1) | equivocation(80, 2)),
    ("no_false_warning", restored("b", since=59) | equivocation(70, 3)),
    ("no_false_warning", restored("b", since=299, time=300) | equivocation(310, 2)),
    ("no_false_warning", added(warning("clock_skew", 600)) | clock(30, 50, 70)),
    *(
        ("fault_is_reported", added(fault(kind, 300, 320, "a")))
        for kind in ("older_backup", "wrong_clock", "copied_key")
    ),
    ("run_is_not_vacuous", changed("storm_call", outcome="unknown")),
    ("run_is_not_vacuous", added(event("stall", 200, end=700))),
    ("run_is_not_vacuous", added(event("sectors_lost", 50, count=0))),
    ("run_is_not_vacuous", added(fault("kill", 50, 51) | {"bots": []})),
    ("run_is_not_vacuous", removed("propose")),
    ("run_is_not_vacuous", removed("calm")),
    ("run_is_not_vacuous", removed("final_a", "final_b")),
]

ALLOWED = {
    "nothing": {},
    "write loses its only copy": OLD_VALUE | restored("b"),
    "only replica crashes before it has stored a write": (
        OLD_VALUE | restored("b") | REPLICATED | exited("a", 15, -9)
    ),
    "restored bot meets nobody that has its write": (
        OLD_VALUE | restored("b") | REPLICATED | added(fault("halves", 2, 70))
    ),
    "restored bot meets nobody that has its increment": (
        SEEN_INCREMENT | added(fault("halves", 50, 70))
    ),
    "restored bot starts without its write": MISSING_AT_START | restored("a"),
    "write is on its way": CALM_PUT | CALM_CHANGE | added(request("get", 300.5, "b", key="new")),
    "slow clock loses": OLD_VALUE | clock(-HOUR, 2, 10, "b"),
    "slightly fast clock wins": OLD_VALUE | clock(30, 0, 2),
    "write is dated anew after a fast clock": OLD_VALUE | clock(HOUR, 0, 10),
    "late write outlasts a dropped deletion": DELETED,
    "write that a crash has lost outlasts a dropped deletion": LOST_BEFORE_DELETION,
    "late write outlasts a put whose author has dropped its deletion": (
        OWN_PUT_DELETED | changed("flood", bot="b")
    ),
    "late write outlasts a put that a redated and dropped deletion has replaced": (
        EARLY_DELETION | clock(HOUR, 1.5, 10)
    ),
    "value looks expired to a fast clock": (
        added(request("get", 60, key="lasting")) | clock(60 * DAY, 50, 70)
    ),
    "write is refused while the quota is full": added(
        refused("increment", 45, "quota_exceeded"), fault("full_quota_all", 40, 50, "a")
    ),
    "expired values use the quota while the clock is behind": (
        added(refused("increment", 65, "quota_exceeded"), fault("full_quota_all", 40, 50, "a"))
        | clock(-30, 60, 70)
    ),
    "slow clock cannot overwrite": (
        added(refused("increment", 65, "clock_skew")) | clock(-HOUR, 60, 70)
    ),
    "reader is refused": added(refused("increment", 50, "permission_denied", "r")),
    "leaving bot is refused": added(
        request("leave", 50), refused("increment", 50, "permission_denied")
    ),
    "lost post is reported": LOST_POST | gap(1),
    "author crashes just after posting": LOST_POST | exited("a", 51, -9),
    "restored author repeats a number and restarts": REPEATED_NUMBER | exited("a", 60, 0),
    "receiver crashes before delivering": LOST_POST | exited("b", 51, -9),
    "bot leaves while a post waits for a lost one": LOST_POST | leaves_without_post(235),
    "bot leaves while a post waits for a forgotten one": restored("b") | leaves_without_post(235),
    "bot is away for more than two minutes": absent(until=450),
    "restored bot receives a post again": added(delivered(24, 70)) | restored("b"),
    "restored bot receives a message again": added(received(70)) | restored("b"),
    "restored bot runs a call again": added(event("ran", 70, "b", tag=25)) | restored("b"),
    "message expires unread": (
        changed("storm_send", lifetime=5) | removed("storm_received", "storm_acknowledge")
    ),
    "copy refuses a call that the original runs": (
        REFUSED_RUN | added(fault("copied_key", 40, 60, "b"))
    ),
    "call fails in the storm": added(refused("call", 50, "timeout", tag=50, callee="b")),
    "each side of a partition has a winner": {"storm_lost": claim(26, "b", "b")},
    "stalled network has two winners": TWO_WINNERS | added(event("stall", 226, end=227)),
    "overloaded bots have two winners": (
        TWO_WINNERS | added(request("get", 225, key="none", end=227))
    ),
    "amendment supersedes an admission": (
        JOIN | JOIN_FAILED | added(event("decided", 49, number=2, outcome="superseded"))
    ),
    "removal does not pass": added(event("expel", 50, "r", is_committed=False)),
    "cutoff voids a later write": added(event("cutoff", 960, kept=[1], **CUTOFF)),
    "sponsor forgets its invitation": JOIN | restored("a", since=50),
    "restored voter equivocates at one height": restored("b", since=59) | equivocation(70, 2),
    "copy warns": added(
        fault("copied_key", 300, 320, "a"), warning("duplicate_identity", 305, "a-copy1")
    ),
}


def violated(changes):
    history = History()
    for record in sorted(filter(None, (VALID | changes).values()), key=lambda r: r["time"]):
        history.add(**record)
    return list(violations(history))


@pytest.mark.parametrize(("name", "changes"), PLANTED, ids=[name for name, _ in PLANTED])
def test_planted_violation_is_found(name, changes):
    assert violated(changes) == [name]


@pytest.mark.parametrize("name", ALLOWED)
def test_stated_limit_is_no_violation(name):
    assert violated(ALLOWED[name]) == []


def test_every_property_has_a_planted_violation():
    sources = (path.read_text() for path in Path(__file__).with_name("checks").glob("*.py"))
    properties = {name for source in sources for name in re.findall(r'yield "(\w+)"', source)}
    assert properties == {name for name, _ in PLANTED}
