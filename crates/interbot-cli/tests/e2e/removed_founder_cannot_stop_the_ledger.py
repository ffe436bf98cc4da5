"""A founder keeps a copy of its state from when it was the only voter. After its removal, it
certifies conflicting blocks with that copy and connects to the members. They go on deciding."""
from bots import *

key("b1")
founder = Bot("b1", "found", "--name", "b1")
founder.quit()
shutil.copy("b1.key.records", "copy")
bots = [founder.restart()]
while len(bots) < 5:
    bots.append(admit(bots, f"b{len(bots) + 1}"))
    for bot in bots:
        bot.expect("member_changed", who=bots[-1].id, status="validator")
founder, *rest = bots
vote(rest[1:], propose(rest[0], "remove b1"))
for bot in rest:
    bot.expect("removed", who=founder.id)
founder.kill()

# In the conflicting history, the same bots are members, so the copy can dial them.
shutil.copy("copy", "b1.key.records")
copy = founder.restart()
for bot in rest:
    copy.expect("decided", proposal=propose(copy, f"admit {bot.id} role=learner"), outcome="passed")
for bot in rest:
    since = len(bot.events)
    copy.say(f"dial {bot.id}@{bot.address}")
    bot.expect("link_up", peer=copy.id, since=since)

number = propose(rest[0], "amend voting-period=3d")
vote(rest[1:], number)
for bot in rest:
    bot.expect("decided", proposal=number, outcome="passed")
verdict(all(copy.id not in members(bot) for bot in rest), "all four members decided after the founder's visit")
