"""Mallory shows a harmless proposal, then withdraws it and proposes to remove Dan. Two owners type
what their bots told them to. Their votes must not count for the removal."""
from bots import *

ann, bob, dan, mallory = community(4)
bait = propose(mallory, "amend voting-period=6d a week is a little long")
typed = [bot.expect("proposed", proposal=bait)["says"].split("`")[1] for bot in (ann, bob)]
mallory.ask(f"withdraw {bait}", "submitted")
switch = propose(mallory, "remove " + dan.id)
for bot, line in zip((ann, bob), typed):
    bot.expect("voted", proposal=switch, voter=mallory.id)
    bot.expect("decided", proposal=bait, outcome="withdrawn")
    assert f"proposal {bait} is not open" in bot.ask(line, "error")["message"]
confirmation = ann.ask(f"vote {switch} no", "submitted")["says"]
assert f"remove {dan.id[:20]}" in confirmation, confirmation
verdict(switch != bait and dan.id in members(ann), f"`{typed[0]}` was refused after the switch")
