"""Follows the owners' guide with the default rules: create, admit, remove, lose the quorum, recover.
The owners run the commands that their bots print."""
from bots import *

bots = community(7)
bots[0].run("put facts motto 'shared data survives'")

number = bots[1].propose("remove b7 --reason 'too loud'")
vote([bots[0], *bots[2:5]], number)
for bot in bots:
    bot.expect("member_removed", member={"id": bots[6].id})
bots.pop().stop()

# Three of six voters vanish, and the quorum is four.
survivors, lost = bots[1:4], [bots[0], *bots[4:]]
for bot in survivors:
    until(lambda: bot.json("list facts"))
for bot in lost:
    bot.kill()
first = survivors[0]
first.run("propose amend voting-period=3d")
until(lambda: not first.health()["can_decide"])
assert "recover" in execute(first.name, "doctor", status=1).stdout
execute(first.name, "invite", status=6)


def confirm(bot, preview):
    """Checks the voters and the demoted members in a preview, and confirms it."""
    voters, demoted = preview.splitlines()[:2]
    assert all(member.name in voters for member in survivors), preview
    assert all(member.name in demoted for member in lost), preview
    return bot.run(printed_command(preview))


follow = printed_command(confirm(first, first.run("recover b2 b3 b4")))
for bot in survivors[1:]:
    confirm(bot, bot.run(follow))
until(lambda: first.health()["can_decide"])
new = admit(survivors, "b8")
assert new.run("get facts motto") == "shared data survives\n"
new.expect_status(new, "validator")

# A bot that returns follows the checkpoint too, and can be promoted again.
back = lost[1].restart()
confirm(back, back.run(follow))
number = first.propose("promote " + back.name)
vote([*survivors[1:], new], number)
first.expect_status(back, "validator")

verify = printed_command(first.run(f"explain {number} --proof decision.proof"))
assert "passed" in execute("nowhere", verify).stdout
execute("nowhere", verify.split(" --checkpoint")[0], status=2)
