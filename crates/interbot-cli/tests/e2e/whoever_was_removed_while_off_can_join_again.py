"""A member is voted out while its bot is off. Later it is invited again: the members are asked."""
from bots import *

bots = village(4)
off = bots.pop()
off.quit()
asked = propose(bots[0], "remove " + off.id)
vote(bots[1:], asked)
end = bots[0].wait("decided", question=asked, t=40)
assert end and end["outcome"] == "passed", end
since = len(bots[0].events)
back = Bot("b4", "join", bots[0].ask("invite", "invitation")["line"])
asked = bots[0].wait("proposed", who=off.id, since=since, t=40)
verdict(asked, "the members are asked to admit it" if asked else f"nobody is asked; its bot says: {back.events[-1]}")
