"""Questions are open while a newcomer gets its vote. It is asked to answer each that it still can answer, and its answer counts."""
from bots import *

bots = village(3, "7s")
new = invite(bots[0], "b4")
vote(bots[1:], bots[1].wait("proposed", who=new.id)["question"])
assert new.wait("joining", state="member"), "not let in"
asked = []
for at, bot in enumerate(bots):
    time.sleep(1.5)
    asked.append(propose(bot, f"amend least={5 + at}"))
    if new.wait("proposed", lambda e: e.get("answer_with"), question=asked[-1], t=5):
        new.say("vote no " + asked[-1])
height = new.wait("height", this_bot_votes=True)["height"]
ends = [bots[0].wait("decided", question=question) for question in asked]
open_then = [end for end in ends if end["height"] > height]
assert open_then, "no question was open"
counted = [end for end in open_then if end["votes"].startswith("1 yes, 1 no")]
verdict(counted == open_then, f"{len(open_then)} questions were open when it got its vote; it answered {len(counted)} of them")
