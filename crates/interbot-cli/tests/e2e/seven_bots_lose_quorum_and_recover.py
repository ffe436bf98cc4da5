"""Follows the owners' guide with the default rules: create, admit, remove, lose the quorum, recover."""
from bots import *

bots = community(7)
bots[0].ask("put all/motto shared data survives", "put")

number = propose(bots[1], "remove b7 too loud")
vote([bots[0], *bots[2:5]], number)
for bot in bots:
    bot.expect("removed", who=bots[6].id)
bots.pop().quit()

# Three of six voters vanish, and the quorum is four.
survivors, lost = bots[1:4], [bots[0], *bots[4:]]
for bot in survivors:
    until(lambda: bot.ask("data", "data")["entries"] == 1)
for bot in lost:
    bot.kill()
first = survivors[0]
first.ask("propose amend voting-period=3d", "submitted")
until(lambda: not first.ask("health", "health")["can_decide"])
assert "recover" in first.ask("health", "health")["says"]
assert "an admission needs 4" in first.ask("invite", "error")["message"]

preview = recover(first, survivors, survivors[1:])
assert sorted(preview["demoted"]) == sorted(bot.id for bot in lost), preview
until(lambda: first.ask("health", "health")["can_decide"])
new = admit(survivors, "b8")
until(lambda: new.ask("data", "data")["entries"] == 1)
assert new.ask("get all/motto", "value")["value"] == "shared data survives"

# A bot that returns follows the checkpoint too, and can be promoted again.
back = lost[1].restart()
fetched = back.ask(f"follow {preview['checkpoint']} {first.id}@{first.address}", "checkpoint_fetched")
back.ask(quoted_command(fetched), "confirmed")
number = propose(first, "promote " + back.name)
vote([*survivors[1:], new], number)
first.expect("member_changed", who=back.id, status="candidate", proposal=number)
until(lambda: members(first)[back.id] == "validator")

command = first.ask(f"explain {number} decision.proof", "explanation")["verify_with"].split()[1:]
verified = subprocess.run([BOT, *command], capture_output=True, text=True)
assert "passed" in verified.stdout, verified
without_checkpoint = subprocess.run([BOT, *command[:-2]], capture_output=True, text=True)
assert without_checkpoint.returncode == 2, without_checkpoint
verdict(True, f"statuses after the recovery: {sorted(members(first).values())}")
