"""Plants each kind of violation in a valid history, and expects the checks to find only that."""

import copy

import pytest

from .checks import violations
from .history import History

A, B = ["1", 10, True], ["2", 10, True]
MEMBERS = {"A": "validator", "B": "validator"}
DECISION = {"number": 1, "outcome": "passed"}


def record(kind, time, bot="a", **fields):
    return {"kind": kind, "time": time, "end": time + 0.5, "bot": bot, "outcome": "ok", **fields}


def final(bot, values, total=1):
    return record("final", 99, bot, values=values, scanned=dict(values), total=total, status={})


VALID = {
    "up_a": record("up", 0, "a", id="A"),
    "up_b": record("up", 0, "b", id="B"),
    "view": record("view", 0, height=1, members=MEMBERS, decisions=[DECISION]),
    "put_1": record("put", 1, key="k", value=A, result=None),
    "get": record("get", 2, key="k", result=A),
    "put_2": record("put", 3, "b", key="k", value=B, result=None),
    "increment": record("increment", 3),
    "post_1": record("publish", 4, tag="1"),
    "post_2": record("publish", 5, tag="2"),
    "delivered": record("delivered", 6, "b", tag="2", author="A"),
    "call": record("call", 7, tag="3", callee="b", result={"result": ["b", "3"]}),
    "ran": record("ran", 7, "b", tag="3"),
    "join": record("join", 8, "c", sponsor="a"),
    "probe": record("probe", 90, outcome="passed"),
    "final_a": final("a", {"k": B}),
    "final_b": final("b", {"k": B}),
}


def changed(name, **fields):
    return {name: VALID[name] | fields}


def added(kind, bot="a", **fields):
    return {"added": record(kind, 50, bot, **fields)}


def finals(values):
    return {"final_a": final("a", values), "final_b": final("b", values)}


PLANTED = {
    "no_unprovoked_exit": added("down", is_expected=True, status=101),
    "restarts_after_fault": added("failed_start"),
    "converges_after_healing": added("convergence", is_reached=False),
    "scan_matches_get": changed("final_a", scanned={}),
    "replicas_agree": {"final_a": final("a", {"k": A})},
    "last_write_wins": finals({"k": A}),
    "acknowledged_put_survives": finals({}),
    "deleted_stays_deleted": added("delete", key="k", result=True),
    "read_your_writes": changed("get", result=None),
    "reads_return_written_values": changed("get", result=["1", 10, False]),
    "increments_count_once": changed("final_a", total=2),
    "only_published_posts": changed("delivered", author="B"),
    "post_at_most_once": added("delivered", "b", tag="2", author="A"),
    "posts_in_author_order": added("delivered", "b", tag="1", author="A"),
    "call_at_most_once": added("ran", "b", tag="3"),
    "call_runs_only_where_asked": changed("call", outcome="failed"),
    "call_result_is_its_own": changed("call", result={"result": ["b", "4"]}),
    "same_members_at_each_height": added("view", height=1, members={}, decisions=[]),
    "same_decisions": added("decided", number=1, outcome="rejected"),
    "no_removal_without_request": added("view", height=2, members={"A": "voter"}, decisions=[]),
    "decides_after_healing": changed("probe", outcome=None),
    "invitation_survives_faults": added("application_failed", "c"),
    "no_misbehaviour_warning": added("warning", warning="misbehaviour"),
    "no_rollback_warning": added("warning", warning="rollback"),
}


def violated(records):
    history = History()
    for entry in copy.deepcopy(records).values():
        history.add(**entry)
    return list(violations(history))


def test_valid_history_has_no_violation():
    assert violated(VALID) == []


@pytest.mark.parametrize("name", PLANTED)
def test_planted_violation_is_found(name):
    assert violated(VALID | PLANTED[name]) == [name]


def test_write_that_lost_its_only_copy_is_not_binding():
    assert violated(VALID | finals({"k": A}) | added("state_lost", "b")) == []


def test_post_may_be_repeated_once_after_a_loss_of_state():
    lost = VALID | {"lost": record("state_lost", 40, "b")}
    lost |= finals({"k": A}) | added("delivered", "b", tag="2", author="A")
    assert violated(lost) == []
    again = record("delivered", 60, "b", tag="2", author="A")
    assert violated(lost | {"again": again}) == ["post_at_most_once"]
