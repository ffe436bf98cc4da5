"""Posts, direct messages, calls and claims."""

import collections
import itertools
import math

from ..history import History, Record
from .facts import (
    RECONNECTION_TIME,
    TRANSIT_TIME,
    Violations,
    attempted,
    confirmed,
    crashes,
    faults,
    has_forgotten,
    has_lost_state,
    is_calm,
    is_kept,
    is_overloaded,
    names,
    of,
    overlapping,
    readers,
)

# In seconds: the two minutes for which posts are kept, less the time to reconnect and fetch them.
CATCH_UP_TIME = 110
# The seconds for which a post waits for a missing predecessor (P-7.1).
REORDER_TIME = 10
# The seconds within which an author stores the sequence number of a post (P-3.3).
STORAGE_TIME = 30
# In seconds. Without agreement, a claim takes the whole bidding window. A link that has opened
# during a fault keeps that window at up to 3 s.
MIN_BIDDING_WINDOW, MAX_CLAIM_TIME = 0.6, 4.4


def number(record: Record) -> int:
    """Returns the position of a post in the workload."""
    return int(record["body"][0])


def feeds(history: History) -> dict[tuple[str, int, str], list[Record]]:
    """Returns the deliveries and gaps in their order, by receiver, epoch and author.

    A bot that has lost stored state can receive posts again, so each loss starts a new epoch.
    """
    found, authors = collections.defaultdict(list), names(history)
    for event in sorted(history["gap"] + history["delivered"], key=lambda event: event["time"]):
        epoch = len(overlapping(of(event["bot"], history["state_lost"]), 0, event["time"]))
        found[event["bot"], epoch, authors[event["author"]]].append(event)
    return found


def posts(history: History) -> Violations:
    """Checks each feed, and that its gaps account for the posts between two deliveries."""
    for (_, _, author), events in feeds(history).items():
        published = {number(post): post for post in attempted(of(author, history["publish"]))}
        delivered, previous, reported = set(), None, 0
        for event in events:
            if event["kind"] == "gap":
                reported += event["count"]
                continue
            if event["body"] != published.get(number(event), {}).get("body"):
                yield "only_published_posts", event
            elif number(event) in delivered:
                yield "post_at_most_once", event
            elif previous and number(event) < number(previous):
                yield "posts_in_author_order", event
            else:
                after = number(previous) if previous else -1
                skipped = [post for n, post in published.items() if after < n < number(event)]
                if reported > len(skipped):
                    yield "no_false_gap", [event, reported, len(skipped)]
                elif previous:
                    span = published[after], published[number(event)]
                    if reported < least_gap(history, skipped, span, (previous, event)):
                        yield "gap_is_reported", [event, reported, len(skipped)]
                previous, reported = event, 0
            delivered.add(number(event))
        if reported > sum(n > max(delivered, default=-1) for n in published):
            yield "no_false_gap", [events[-1], reported]


def least_gap(
    history: History,
    skipped: list[Record],
    span: tuple[Record, Record],
    deliveries: tuple[Record, Record],
) -> int:
    """Returns how many of the posts between two delivered ones must have been reported."""
    if not skipped:
        return 0
    author, since, until = span[0]["bot"], span[0]["time"], span[1]["end"]
    if faults(history, author, since, until, "copied_key"):
        return 0
    # A receiver can crash between storing its cursor and delivering.
    lapses = crashes(history, deliveries[0]["bot"], deliveries[0]["time"], deliveries[1]["time"])
    # An author repeats the sequence numbers that it had not stored, or that its backup lacks.
    countable = [
        post
        for post in confirmed(skipped)
        if not overlapping(lapses, post["time"], math.inf)
        and not crashes(history, author, post["time"], min(until, stored_at(history, post)))
        and not has_forgotten(history, post, until)
    ]

    # The backup can also lack numbers that the receiver's cursor has passed. Each of them hides one
    # post, except in the author's latest run, whose posts have an index as well (P-7.1).
    repeated = sum(
        has_forgotten(history, post, until) and not has_forgotten(history, post, since)
        for post in attempted(of(author, history["publish"]))
        if post["time"] <= since
    )
    exits = of(author, history["down"])
    indexed = sum(not overlapping(exits, post["time"], until) for post in countable)
    return max(len(countable) - repeated, indexed)


def stored_at(history: History, post: Record) -> float:
    """Returns when the author has stored the sequence number at the latest. A fault delays that."""
    due = post["end"] + STORAGE_TIME
    return max([due, *(fault["end"] for fault in faults(history, post["bot"], post["time"], due))])


def lacks_predecessor(history: History, bot: str, post: Record) -> bool:
    """Returns whether `bot` has missed or forgotten the post that the same author made before."""
    numbers = map(number, confirmed(of(post["bot"], history["publish"])))
    previous = max((n for n in numbers if n < number(post)), default=None)
    deliveries = [d for d in of(bot, history["delivered"]) if number(d) == previous]
    return previous is not None and all(has_forgotten(history, d, post["end"]) for d in deliveries)


def post_delivery(history: History) -> Violations:
    """Checks that connected members get every post, and that a bot catches up after an absence."""
    delivered = {(delivery["bot"], number(delivery)) for delivery in history["delivered"]}
    for post, calm in itertools.product(confirmed(history["publish"]), history["calm"]):
        author, since, until = post["bot"], post["time"], post["end"] + TRANSIT_TIME
        if not is_calm(history, [author], since, until):
            continue
        for bot in calm["bots"]:
            if bot == author or (bot, number(post)) in delivered:
                continue
            wait = REORDER_TIME if lacks_predecessor(history, bot, post) else 0
            if is_calm(history, [bot], since, until + wait):
                yield "post_is_delivered", [bot, post]
            for absence in faults(history, bot, since, since, "short_absence", "long_absence"):
                back = absence["end"] + RECONNECTION_TIME
                if (
                    absence["time"] + 1 < since > absence["end"] - CATCH_UP_TIME
                    and not crashes(history, author, since, back)
                    and not faults(history, author, since, back, "copied_key")
                    and faults(history, bot, since, back) == [absence]
                ):
                    yield "absent_bot_catches_up", [bot, post]


def messages(history: History) -> Violations:
    sent = {message["body"][0]: message for message in attempted(history["send"])}
    senders, acknowledgements = names(history), collections.defaultdict(list)
    for acknowledgement in history["acknowledge"]:
        acknowledgements[acknowledgement["body"][0]].append(acknowledgement)
    for receipt in history["received"]:
        bot, time, message = receipt["bot"], receipt["time"], sent.get(receipt["body"][0])
        expected = message and (message["bot"], message["to"], message["body"])
        if not message or expected != (senders[receipt["author"]], bot, receipt["body"]):
            yield "only_sent_messages", receipt
            continue
        # A sender also follows the clocks of other members.
        has_wrong_clock = overlapping(history["clock"], message["time"] - TRANSIT_TIME, time)
        is_late = time > message["end"] + message["lifetime"] + TRANSIT_TIME
        if is_late and not has_wrong_clock and not faults(history, bot, time - TRANSIT_TIME, time):
            yield "expired_message_is_gone", receipt
        earlier = overlapping(acknowledgements[receipt["body"][0]], 0, time)
        for done in confirmed(earlier)[-1:]:
            if (
                done["end"] < time
                and not has_lost_state(history, bot, done["time"], time)
                and not overlapping(of(bot, history["clock"]), done["time"], time)
            ):
                yield "acknowledged_message_is_gone", receipt
    # The recipients leave some messages unacknowledged at first, which must then come again.
    for message in confirmed(history["send"]):
        for final in of(message["to"], history["final"]):
            is_due = message["time"] + message["lifetime"] > final["time"]
            if is_due and is_kept(history, message) and not acknowledgements[message["body"][0]]:
                yield "message_at_least_once", message


def message_delivery(history: History) -> Violations:
    """Checks that a message between connected members arrives at once, and can be acknowledged."""
    arrivals = {receipt["body"][0]: receipt["time"] for receipt in reversed(history["received"])}
    for message in confirmed(history["send"]):
        bots, due = [message["bot"], message["to"]], message["end"] + TRANSIT_TIME
        is_late = arrivals.get(message["body"][0], math.inf) > due
        if is_late and is_calm(history, bots, message["time"], due):
            yield "message_is_delivered", message
    for done in history["acknowledge"]:
        if done["outcome"] != "ok" and is_calm(history, [done["bot"]], done["time"], done["end"]):
            yield "message_can_be_acknowledged", done


def calls(history: History) -> Violations:
    runs_of = collections.defaultdict(list)
    for run in history["ran"]:
        runs_of[run["tag"]].append(run)
    everybody = [bot for calm in history["calm"] for bot in calm["bots"]]
    for call in history["call"]:
        runs, since, until = runs_of[call["tag"]], call["time"], call["end"]
        if len(runs) > 1:
            first, last = runs[0], runs[-1]
            is_forgotten = has_forgotten(history, first, last["time"])
            if len(runs) > 2 or first["bot"] != last["bot"] or not is_forgotten:
                yield "call_at_most_once", runs
        for run in runs[:1]:
            # A copy has no commands, and may refuse a call that the original runs.
            is_copied = faults(history, run["bot"], since, until, "copied_key")
            is_refused = call["outcome"] == "failed" and not is_copied
            if is_refused or call["callee"] not in (None, run["bot"]):
                yield "call_runs_only_where_asked", call
        results = [[run["bot"], call["tag"]] for run in runs]
        if call["outcome"] == "ok" and call["result"]["result"] not in results:
            yield "call_result_is_its_own", call
        bots = [call["bot"], call["callee"]] if call["callee"] else everybody
        if call["outcome"] != "ok" and is_calm(history, bots, since, until):
            yield "call_succeeds", call


def claims(history: History) -> Violations:
    claims_of, owners = collections.defaultdict(list), names(history)
    for claim in history["claim"]:
        if claim["bot"] not in readers(history):
            claims_of[claim["task"]].append(claim)
    judged = excused = 0
    for rivals in claims_of.values():
        winners = [claim["bot"] for claim in confirmed(rivals) if claim["result"]["is_won"]]
        if any(owners[c["result"]["winner"]["id"]] not in winners for c in confirmed(rivals)):
            yield "losers_learn_the_winner", rivals
        since, until = min(c["time"] for c in rivals), max(c["end"] for c in rivals)
        if not is_calm(history, [claim["bot"] for claim in rivals], since, until):
            continue
        if is_overloaded(history, since, until):
            excused += 1
        else:
            judged += 1
            if len(winners) > 1:
                yield "one_winner", rivals
            if until - since > MAX_CLAIM_TIME:
                yield "claim_is_decided", rivals
    if excused > judged:
        yield "run_is_not_vacuous", f"the computer was overloaded during {excused} claims"
    for done in history["complete_claim"]:
        if done["outcome"] != "ok" and is_calm(history, [done["bot"]], done["time"], done["end"]):
            yield "claim_can_be_completed", done
    won = [claim for claim in confirmed(history["claim"]) if claim["result"]["is_won"]]
    times = [c["end"] - c["time"] for c in won if is_calm(history, [c["bot"]], c["time"], c["end"])]
    # The rest may wait for a crashed bot that is still listed as online.
    if sum(time < MIN_BIDDING_WINDOW for time in times) < len(times) / 4:
        yield "claim_takes_one_round_trip", times


def encryption(history: History) -> Violations:
    for record in history["plaintext"]:
        if record["packets"]:
            yield "traffic_is_encrypted", record
        if record["disks"]:
            yield "messages_are_encrypted", record


CHECKS = [posts, post_delivery, messages, message_delivery, calls, claims, encryption]
