"""One member of three is away when a fourth gets its vote. The next question is decided: three of four are there."""
from bots import *

bots = village(3)
bots.pop().quit()
new = invite(bots[0], "b4")
# The inviter's bot says yes by itself.
vote(bots[1:], bots[1].wait("proposed", who=new.id)["question"])
assert new.wait("height", this_bot_votes=True), "the newcomer gets no vote"
asked = propose(bots[0], "amend least=3")
vote([bots[1], new], asked)
end = bots[0].wait("decided", question=asked, t=40)
health = bots[0].ask("health", "health")
verdict(end and end["outcome"] == "passed", f"{end['outcome']}, {end['votes']}" if end else f"no decision: {health['says']}")
