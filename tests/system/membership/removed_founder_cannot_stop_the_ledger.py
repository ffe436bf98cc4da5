"""A founder keeps a copy of its state from when it was the only voter. After its removal, it
certifies conflicting blocks with that copy and connects to the members. They go on deciding."""
from bots import *

founder = Bot("b1", "create")
founder.stop()
back_up(founder)
founder, *rest = grow([founder.restart()], 5)
vote(rest[1:], rest[0].propose("remove b1"))
for bot in rest:
    bot.expect("member_removed", member={"id": founder.id})
founder.kill()

# In the conflicting history, the same bots are members, so the copy can dial them.
restore(founder)
copy = founder.restart()
for bot in rest:
    copy.expect_outcome(copy.propose(f"admit {bot.id} --role learner"))
for bot in rest:
    execute(copy.name, f"connect {bot.id} {bot.address}", None)
    copy.expect("link_up", peer={"id": bot.id})

number = rest[0].propose("amend voting-period=3d")
vote(rest[1:], number)
for bot in rest:
    bot.expect_outcome(number)
    assert copy.id not in bot.members()
