"""Joining, voting and owners' mishaps: lost keys, restored backups and long absences."""

import os
import re
import shutil
import signal
import time

import pytest

from bots import Bot, admit, community, execute, grow, invite, printed_command, vote
from testbed import until

pytestmark = pytest.mark.usefixtures("program")


def back_up(bot):
    shutil.copytree(f"{bot.name}/state", f"{bot.name}.backup")


def restore(bot):
    """Like a snapshot of the whole machine, this leaves the bot no sign of the copy."""
    shutil.rmtree(f"{bot.name}/state")
    evidence = shutil.ignore_patterns("origin")
    shutil.copytree(f"{bot.name}.backup", f"{bot.name}/state", ignore=evidence)


def test_applicant_learns_of_admission_promptly(testbed):
    """The owners take 15 s to vote. The applicant learns the result, and then votes on a proposal
    that was opened before its admission."""
    bots = community(testbed, 3)
    earlier = bots[0].propose("amend voting-period=3d")
    new = invite(bots[0], "b4")
    number = new.expect_join_phase("voting")["proposal"]
    time.sleep(15)
    vote(bots[1:], number)
    decided = bots[0].expect_outcome(number)
    delay = new.expect("join_progress", phase="member")["received_at"] - decided["received_at"]
    new.expect_status(new, "voter")
    new.run(f"vote {earlier} no")
    bots[0].expect("voted", proposal=earlier, voter={"id": new.id}, choice="no")
    print(f"the applicant was a member {delay:.2f} s after the decision")


def test_decisions_survive_a_failed_leader_and_a_restart(testbed):
    """With seven voters and the default rules, reports the time from the deciding vote to the
    decision on all running bots: normally, with the leader killed or frozen, and after a needed
    voter's restart. The test fails only if a decision does not occur. The goals are 2 s, 15 s
    and 15 s."""
    bots = community(testbed, 7)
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

    # The leader of round 0 at height h is the voter with index h mod n in key order (M-24).
    alphabet = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
    in_key_order = sorted(bots, key=lambda bot: [alphabet.index(letter) for letter in bot.id[4:]])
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
        until(lambda bot=returned: "Decisions are possible." in bot.run("status"))

    number = after_four_votes(bots)
    for bot in bots[4:]:
        bot.kill()
    start = time.time()
    needed = bots[4].restart()
    decide(number, needed, [*bots[:4], needed])
    restarted = time.time() - start
    print(f"normal {normal:.2f} s, restart {restarted:.2f} s")
    print(f"leader killed {dead_leader[0]:.2f} s, leader frozen {dead_leader[1]:.2f} s")


def test_failed_disk_needs_no_vote(testbed):
    """A voter has only a copy of its key. It returns with a rejoin invitation while there is no
    quorum. A vote that it then casts without a quorum survives a kill."""
    ann, bob = community(testbed, 2)
    ann.run("put facts tea hot")
    bob.kill()
    shutil.rmtree("b2/state")
    bob = invite(ann, "b2", role="rejoin")
    bob.run("ready")
    assert bob.run("get facts tea") == "hot\n"
    number = ann.propose("amend voting-period=3d")
    assert number == 2, "the return took a proposal"
    bob.expect("voted", proposal=number)

    ann.process.send_signal(signal.SIGSTOP)
    assert bob.json(f"vote {number} yes")["pending"] is not None
    bob.kill()
    ann.process.send_signal(signal.SIGCONT)
    for bot in ann, bob.restart():
        bot.expect_outcome(number)


def test_learner_invites_and_key_is_admitted(testbed):
    """A learner's invitation reaches the voters as a request. A key in OpenSSL's format is admitted
    without an invitation. A voter is demoted, another resigns, and a learner leaves."""
    ann, bob = community(testbed, 2)
    learner = admit([ann, bob], "learner", role="learner")
    until(lambda: learner.health()["can_decide"])
    guest = invite(learner, "guest")
    for voter in ann, bob:
        voter.expect(
            "join_requested",
            applicant={"id": guest.id, "name": "guest"},
            sponsor={"id": learner.id},
        )
    assert guest.id in bob.run("requests")
    vote([ann], bob.propose(f"admit {guest.id} --role voter"))
    guest.run("ready")
    ann.expect_status(guest, "voter")

    # The key pair of RFC 8032, section 7.1, test 1.
    os.mkdir("bare")
    with open("bare/key", "w") as file:
        file.write(
            "-----BEGIN PRIVATE KEY-----\n"
            "MC4CAQAwBQYDK2VwBCIEIJ1hsZ3v/VpguoRK9JLsLMREScVpezJpGXA7rAMcrn9g\n"
            "-----END PRIVATE KEY-----\n"
        )
    with open("bare.pem", "w") as file:
        file.write(
            "-----BEGIN PUBLIC KEY-----\n"
            "MCowBQYDK2VwAyEA11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=\n"
            "-----END PUBLIC KEY-----\n"
        )
    number = ann.propose("admit bare.pem --role learner --name bare")
    vote([bob], number)
    ann.expect_outcome(number)
    bare = invite(bob, "bare", role="rejoin")
    bare.run("ready")

    vote([bob], ann.propose("demote guest"))
    ann.expect_status(guest, "learner")
    bob.run("resign --yes")
    ann.expect_status(bob, "learner")
    learner.run("leave --yes")
    for bot in learner, ann:
        bot.expect("member_removed", member={"id": learner.id})
    assert ann.members() == {
        ann.id: "voter",
        bob.id: "learner",
        guest.id: "learner",
        bare.id: "learner",
    }


def test_no_default_raises_a_role(testbed):
    """`propose admit` gives an applicant the role of its invitation, but never a vote. `promote`
    and `demote` each go one way."""
    ann = Bot(testbed, "ann", "create")
    sponsor = admit([ann], "sponsor", role="learner")
    until(lambda: sponsor.health()["can_decide"])
    for name, invited, admitted in ("rita", "reader", "reader"), ("vic", "voter", "learner"):
        guest = invite(sponsor, name, invited)
        ann.expect("join_requested", applicant={"id": guest.id})
        ann.expect_outcome(ann.propose(f"admit {guest.id}"))
        assert ann.members()[guest.id] == admitted
    assert "use `promote`" in execute("ann", "propose demote rita", status=2).stderr
    assert "use `demote`" in execute("ann", "propose promote vic --role reader", status=2).stderr
    assert len(ann.json("proposals --all")) == 3


def test_member_removed_while_offline_rejoins(testbed):
    """A member is removed while its bot is offline. It joins again with its old stored state."""
    *voters, offline = community(testbed, 4)
    offline.stop()
    vote(voters[1:], voters[0].propose("remove b4"))
    voters[0].expect("member_removed", member={"id": offline.id})
    back = invite(voters[0], "b4")
    vote(voters[1:], back.expect_join_phase("voting")["proposal"])
    back.expect("join_progress", phase="member")
    voters[0].expect_status(back, "voter")


def test_removed_founder_cannot_stop_the_ledger(testbed):
    """A founder keeps a copy of its state from when it was the only voter. After its removal, it
    certifies conflicting blocks with that copy and connects to the members. They go on deciding."""
    founder = Bot(testbed, "b1", "create")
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


def test_restored_backup_causes_no_evidence(testbed):
    """A voter's stored state is replaced by a backup. It catches up, and signs nothing that
    conflicts."""
    *others, owner = community(testbed, 4)
    owner.stop()
    back_up(owner)
    owner = owner.restart()
    first = owner.propose("remove b2 --reason first")
    owner.kill()
    restore(owner)
    owner = owner.restart()
    owner.run("propose remove b2 --cutoff now --reason second")
    second = others[0].expect("proposed", proposal={"reason": "second"})["proposal"]["number"]
    vote([others[0], others[2]], second)
    others[0].expect_outcome(second)
    others[0].expect_outcome(first, "superseded")
    evidence = [
        event for bot in others for event in bot.events if event.get("kind") == "misbehaviour"
    ]
    assert not evidence, evidence
    assert others[0].members()[owner.id] == "voter"


def test_seven_bots_lose_quorum_and_recover(testbed):
    """Follows the owners' guide with the default rules: create, admit, remove, lose the quorum,
    recover. The owners run the commands that their bots print."""
    bots = community(testbed, 7)
    bots[0].run("put facts motto 'shared data survives'")

    number = bots[1].propose("remove b7 --reason 'too loud'")
    vote([bots[0], *bots[2:5]], number)
    for bot in bots:
        bot.expect("member_removed", member={"id": bots[6].id})
    bots.pop().stop()

    # Three of six voters vanish, and the quorum is four.
    survivors, lost = bots[1:4], [bots[0], *bots[4:]]
    for bot in survivors:
        until(lambda bot=bot: bot.json("list facts"))
    for bot in lost:
        bot.kill()
    first = survivors[0]
    first.run("propose amend voting-period=3d")
    until(lambda: not first.health()["can_decide"])
    until(lambda: "interbot recover" in execute(first.name, "doctor", None).stdout)
    execute(first.name, "invite", status=6)

    def confirm(bot, preview):
        """Checks the voters and the demoted members in a preview, and confirms it."""
        voters, demoted = (re.search(f"{words}: .*", preview)[0] for words in ("community", "vote"))
        assert all(member.name in voters for member in survivors), preview
        assert all(member.name in demoted for member in lost), preview
        return bot.run(printed_command(preview))

    follow = printed_command(confirm(first, first.run("recover b2 b3 b4")))
    for bot in survivors[1:]:
        confirm(bot, bot.run(follow))
    until(lambda: first.health()["can_decide"])
    new = admit(survivors, "b8")
    assert new.run("get facts motto") == "shared data survives\n"
    new.expect_status(new, "voter")

    # A bot that returns follows the checkpoint too, and can be promoted again.
    back = lost[1].restart()
    confirm(back, back.run(follow))
    number = first.propose("promote " + back.name)
    vote([*survivors[1:], new], number)
    first.expect_status(back, "voter")

    verify = printed_command(first.run(f"explain {number} --proof decision.proof"))
    assert "passed" in execute("nowhere", verify).stdout
    execute("nowhere", verify.split(" --checkpoint")[0], status=2)


def test_vote_applies_to_the_proposal_shown(testbed):
    """Mallory shows a harmless proposal, then withdraws it and proposes to remove Dan. Two owners
    vote on the proposal that they have read. Their votes must not count for the removal."""
    ann, bob, dan, mallory = community(testbed, 4)
    bait = mallory.propose("amend voting-period=6d --reason 'a week is a little long'")
    for bot in ann, bob:
        bot.expect("proposed", proposal={"number": bait})
    mallory.run(f"withdraw {bait}")
    switch = mallory.propose("remove " + dan.id)
    assert switch != bait
    for bot in ann, bob:
        bot.expect("voted", proposal=switch, voter={"id": mallory.id})
        bot.expect_outcome(bait, "withdrawn")
        assert (
            f"proposal {bait} is closed" in execute(bot.name, f"vote {bait} yes", status=1).stderr
        )
    confirmation = ann.run(f"vote {switch} no")
    assert "remove" in confirmation and dan.id[:20] in confirmation, confirmation
    assert dan.id in ann.members()


def test_last_listener_is_warned_before_it_leaves(testbed):
    (ann,) = community(testbed, 1)
    invitation = ann.json("invite --role voter")["invitation"]
    bob = Bot(testbed, "bob", "join", invitation, "--no-listen", address=None)
    ann.expect_status(bob, "voter")

    # Without a terminal, the command fails where it would ask for confirmation.
    warning = "No other member is known to listen"
    assert warning in execute(ann.name, "leave", 2).stderr
    assert warning not in execute(bob.name, "leave", 2).stderr

    elsewhere = Bot(testbed, "cleo", "create").json("invite")["invitation"]
    assert warning in execute(ann.name, f"migrate {elsewhere}").stderr


def test_leave_refuses_to_abandon_data_without_force(testbed):
    ann, bob = community(testbed, 2)
    bob.stop()
    ann.run("put facts tea cold")
    refusal = execute(ann.name, "leave --yes", 6).stderr
    assert "waits with its departure" in refusal and "has not left" in refusal
    assert not ann.health()["pending_submissions"]
    assert ann.json("leave --yes --force")["may_have_left_data"]


def test_move_refuses_to_abandon_data_without_force(testbed):
    ann, bob = community(testbed, 2)
    invitation = Bot(testbed, "cleo", "create").json("invite")["invitation"]
    bob.stop()
    for option, outcome in ("", "has not moved"), ("--force", "may be only in the previous data"):
        ann.run(f"migrate {option} {invitation}")
        until(lambda outcome=outcome: outcome in execute(ann.name, "migrate", None).stdout)
        until(lambda: execute(ann.name, "status", None).returncode == 0)


def test_signal_reports_lost_posts_without_failing(testbed):
    ann, bob = community(testbed, 2)
    bob.stop()
    ann.run("publish news tea")
    since = len(ann.events)
    ann.process.terminate()
    assert ann.process.wait() == 0
    assert "reached no member" in ann.expect("notice", since)["message"]


def test_stop_cancels_a_move_that_waits_for_its_departure(testbed):
    ann, bob, third, _ = community(testbed, 4)
    elsewhere = Bot(testbed, "cleo", "create").json("invite")["invitation"]
    bob.stop()
    third.stop()
    until(lambda: not ann.health()["can_decide"])
    assert "Too few voters" in execute(ann.name, f"migrate {elsewhere}").stderr

    until(lambda: ann.health()["pending_submissions"])
    ann.stop()
    assert bob.id in ann.restart().members()


def test_stop_cancels_a_move_that_waits_for_a_link(testbed):
    ann, bob = community(testbed, 2)
    cleo = Bot(testbed, "cleo", "create")
    bob.stop()
    ann.run("migrate " + cleo.json("invite")["invitation"])
    until(lambda: ann.id in cleo.members())

    # A departure would be committed as soon as bob returns, before he has ann's data.
    time.sleep(5)
    assert not ann.health()["pending_submissions"]
    ann.stop()
    assert bob.id in ann.restart().members()
