"""With seven voters and the default rules, reports the time from the deciding vote to the decision
on all running bots: normally, with the leader killed or frozen, and after a needed voter's restart.

The scenario fails only if a decision does not occur. The goals are 2 s, 15 s and 15 s."""
from bots import *

bots = community(7)
periods = iter(range(200, 300))


def four_votes(voters):
    """Returns the number of a new proposal that lacks one yes vote."""
    since = len(voters[0].events)
    number = voters[0].propose(f"amend voting-period={next(periods)}h")
    vote(voters[1:4], number)
    for bot in voters[:4]:
        voters[0].expect("voted", proposal=number, voter={"id": bot.id}, since=since)
    return number


def decide(number, voter, witnesses):
    start = time.time()
    voter.run(f"vote {number} yes")
    decided = [bot.expect_outcome(number) for bot in witnesses]
    return max(event["received_at"] for event in decided) - start


def after_four_votes(voters):
    number = four_votes(voters)
    for bot in bots:
        bot.expect("proposed", proposal={"number": number})
    return number


normal = max(decide(after_four_votes(bots), bots[4], bots) for _ in range(3))

# The leader of round 0 at height h is the validator with index h mod n in key order (M-24).
ALPHABET = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
in_key_order = sorted(bots, key=lambda bot: [ALPHABET.index(letter) for letter in bot.id[4:]])
dead_leader = []
while len(dead_leader) < 2:
    number = after_four_votes(bots)
    leader = in_key_order[(bots[0].json("status")["height"] + 1) % 7]
    others = [bot for bot in bots if bot is not leader]
    voter = next(bot for bot in bots[4:] if bot is not leader)
    leader.process.send_signal(signal.SIGSTOP if dead_leader else signal.SIGKILL)
    dead_leader.append(decide(number, voter, others))
    leader.kill()
    returned = bots[bots.index(leader)] = leader.restart()
    in_key_order[in_key_order.index(leader)] = returned
    returned.expect_outcome(number)
    until(lambda: "Decisions are possible." in returned.run("status"))

number = after_four_votes(bots)
for bot in bots[4:]:
    bot.kill()
start = time.time()
needed = bots[4].restart()
decide(number, needed, [*bots[:4], needed])
restarted = time.time() - start
print(f"normal {normal:.2f} s, leader killed {dead_leader[0]:.2f} s, leader frozen {dead_leader[1]:.2f} s, restart {restarted:.2f} s")
