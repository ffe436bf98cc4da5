"""Mallory shows a harmless proposal, then withdraws it and proposes to remove Dan. Two owners vote
on the proposal that they have read. Their votes must not count for the removal."""
from bots import *

ann, bob, dan, mallory = community(4)
bait = mallory.propose("amend voting-period=6d --reason 'a week is a little long'")
for bot in ann, bob:
    bot.expect("proposed", proposal={"number": bait})
mallory.run(f"withdraw {bait}")
switch = mallory.propose("remove " + dan.id)
assert switch != bait
for bot in ann, bob:
    bot.expect("voted", proposal=switch, voter={"id": mallory.id})
    bot.expect_outcome(bait, "withdrawn")
    assert f"proposal {bait} is closed" in execute(bot.name, f"vote {bait} yes", status=1).stderr
confirmation = ann.run(f"vote {switch} no")
assert "remove" in confirmation and dan.id[:20] in confirmation, confirmation
assert dan.id in ann.members()
