"""Each recipe of the guide for bot owners (src/manual/owners.md), with two and with three bots."""

import json
import re
import shutil
import subprocess
from datetime import datetime, timezone
from pathlib import Path

import pytest

from bots import Bot, admit, community, execute, grow, invite, printed_command, vote
from chaos.clock import Clock, find_libfaketime
from testbed import ROOT, TIMEOUT, until

pytestmark = pytest.mark.usefixtures("program")
COVERED = set()


def recipe(*titles):
    """Records that a test follows these rows or sections of the guide."""
    COVERED.update(titles)
    return lambda test: test


@pytest.fixture(params=[2, pytest.param(3, marks=pytest.mark.guide)], ids=["two", "three"])
def size(request):
    return request.param


@pytest.fixture
def bots(testbed, size):
    """Voters that all have the value `hot` for the key `tea`."""
    bots = community(testbed, size)
    bots[0].run("put facts tea hot")
    expect_value(bots, "tea", "hot")
    return bots


def expect_value(bots, key, value):
    """Waits until `key` has `value` at each bot. None stands for no value."""
    expected = f"{value}\n" if value else ""
    for bot in bots:
        until(lambda bot=bot: execute(bot.name, f"get facts {key}", None).stdout == expected)


def decide(bots, change):
    """The first bot proposes `change`, and all vote for it."""
    number = bots[0].propose(change)
    vote(bots[1:], number)
    bots[0].expect_outcome(number)
    return number


def expect_working(bots):
    """Checks that `bots`, which must be voters, share new data and can decide."""
    bots[-1].run("put facts probe written")
    expect_value(bots, "probe", "written")
    # A restored sole voter has the data from the first member that dials, but waits for the last.
    until(lambda: not bots[0].json("status")["paused"])
    decide(bots, "amend voting-period=3d")


def recover(owners, options=""):
    """Makes `owners` the only voters, by the commands that their bots print."""
    first, *others = owners
    preview = first.run(f"recover {' '.join(bot.name for bot in owners)} {options}")
    follow = printed_command(first.run(printed_command(preview)))
    for bot in others:
        bot.run(printed_command(bot.run(follow)))
    until(lambda: first.health()["can_decide"])
    return follow


def checks(bot):
    return json.loads(execute(bot.name, "--json doctor", None).stdout)


def diagnosis(bot, check):
    """Waits until `check` is the first problem that `doctor` lists. Returns the whole report."""
    until(lambda: (first := checks(bot)[0])["check"] == check and first["outcome"] != "ok")
    return execute(bot.name, "doctor", None).stdout


def keep_only_key(bot):
    bot.kill()
    key = Path(bot.name, "key").read_bytes()
    shutil.rmtree(bot.name)
    Path(bot.name).mkdir(0o700)
    Path(bot.name, "key").touch(0o600)
    Path(bot.name, "key").write_bytes(key)


def wait_for_same_data(bots):
    until(lambda: len({bot.json("status")["data"]["root"] for bot in bots}) == 1)


def present_time():
    return datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def teach(bot, key, text):
    """Stores a factoid as the chat commands do."""
    bot.run(f"put chat-facts {key} --parse '{json.dumps({'key': key, 'text': text, 'by': 'ann'})}'")


def lore(bot):
    """Returns the factoids, the karma, a log and a set."""

    def values(namespace):
        rows = map(json.loads, bot.run(f"export {namespace}").splitlines())
        return {row["key"]: row["value"] for row in rows}

    records = bot.json("""rpc scan_records '{"namespace": "quotes"}'""")["items"]
    return {
        "chat-facts": values("chat-facts"),
        "chat-karma": values("chat-karma"),
        "quotes": [(record["id"], record["value"]) for record in records],
        "regulars": sorted(values("regulars")),
    }


def gather_lore(first, second):
    """Writes through two bots in turn, partly to the same keys. Returns what both then have."""
    for number, bot in enumerate([first, second, first, second]):
        teach(bot, "tea", f"version {number}")
        teach(bot, f"fact{number}", "true")
        bot.run("increment chat-karma tea 2")
        bot.run(f"increment chat-karma {bot.name} 1")
        bot.run(f"log append quotes 'quote {number}'")
        bot.run(f"set add regulars user{number}")
        wait_for_same_data([first, second])
    return lore(first)


def star(testbed, size, role):
    """Returns one voter that listens, and members with this role that only dial."""
    hub = Bot(testbed, "hub", "create", address=f"127.0.0.1:{testbed.port('hub')}")
    hub.run("put facts tea hot")
    options = "--no-listen", "--transports", "tcp,ws"
    spokes = [
        Bot(
            testbed,
            f"home{n}",
            "join",
            hub.json(f"invite --role {role}")["invitation"],
            *options,
            address=None,
        )
        for n in range(1, size)
    ]
    expect_value(spokes, "tea", "hot")
    return hub, spokes


def test_every_recipe_has_a_test():
    guide = (ROOT / "src/manual/owners.md").read_text()
    table = guide.split("| to | do this |")[1].split("\n\n")[0]
    titles = re.findall(r"^\| (\w.*?) \|", table, re.M) + re.findall(r"^### (.*)", guide, re.M)
    assert set(titles) == COVERED


@recipe("create a community", "invite a bot", "join", "restart", "vote", "see what is wrong")
def test_community_is_founded_and_restarted(testbed, size):
    bots = [Bot(testbed, "ann", "create", "--description", "Bots of #tea")]
    for name in ["bob", "cleo"][: size - 1]:
        bots.append(admit(bots, name))
        bots[0].expect_status(bots[-1], "voter")
    for bot in bots:
        bot.stop()
    bots = [bot.restart() for bot in bots]
    expect_working(bots)
    for bot in bots:
        assert "Bots of #tea" in bot.run("status")
        until(lambda bot=bot: all(check["outcome"] == "ok" for check in checks(bot)))


@recipe("take an invitation back")
def test_revoked_invitation_admits_nobody(bots):
    inviter = bots[-1]
    kept, revoked = inviter.json("invite --role reader"), inviter.json("invite")
    assert revoked["id"] in inviter.run("invitations")
    assert "2 unused" in inviter.run("doctor")
    inviter.run(f"revoke {revoked['id']}")
    assert [one["id"] for one in inviter.json("invitations")] == [kept["id"]]
    refusal = execute("guest", f"join {revoked['invitation']} --no-listen", status=5)
    assert "revoked" in refusal.stderr
    assert inviter.json("proposals") == []


@recipe("change a role")
def test_reader_is_promoted_and_demoted(testbed, size):
    voters = community(testbed, size - 1)
    guest = admit(voters, "guest", role="reader")
    assert "is a reader" in execute(guest.name, "put facts coffee black", status=5).stderr
    assert "cannot write" in guest.run("doctor")

    decide(voters, "promote guest")
    guest.expect_status(guest, "learner")
    guest.run("put facts coffee black")
    expect_value(voters, "coffee", "black")
    decide(voters, "promote guest")
    voters[0].expect_status(guest, "voter")
    decide([*voters, guest], "demote guest")
    voters[0].expect_status(guest, "learner")

    decide(voters, "demote guest --role reader --cutoff all")
    expect_value([*voters, guest], "coffee", None)
    decide(voters, "promote guest")
    expect_value([*voters, guest], "coffee", "black")


@recipe("Which data a removal keeps")
def test_cutoff_is_changed_after_a_removal(testbed, size):
    voters = community(testbed, size - 1)
    guest = admit(voters, "guest", role="learner")
    guest.run("put facts coffee black")
    expect_value(voters, "coffee", "black")
    for cutoff, value in ("3d", None), ("now", "black"), ("all", None), ("none", "black"):
        decide(voters, f"remove {guest.id} --cutoff {cutoff}")
        expect_value(voters, "coffee", value)


@recipe("rename a bot")
def test_bot_is_renamed(bots):
    *others, bot = bots
    vote(others, bot.json("rename teabot")["proposal"])
    until(lambda: others[0].json(f"""rpc member '{{"member": "{bot.id}"}}'""")["name"] == "teabot")
    until(lambda: bot.json("status")["bot"]["name"] == "teabot")
    assert bot.json("status")["status"] == "voter"


@recipe("remove a member")
def test_member_is_removed_and_its_data_is_kept(testbed, size):
    voters = community(testbed, size - 1)
    guest = admit(voters, "guest", role="learner")
    guest.run("put facts coffee black")
    expect_value(voters, "coffee", "black")
    decide(voters, "remove guest --reason 'too loud'")
    guest.expect("member_removed", member={"id": guest.id})
    expect_value(voters, "coffee", "black")
    assert "recover" not in diagnosis(guest, "membership")


@recipe("get back the disk space of a flood")
def test_flood_is_purged(testbed, size):
    voters = community(testbed, size - 1)
    mallory = admit(voters, "mallory", role="learner")
    mallory.run("put facts spam buy")
    expect_value(voters, "spam", "buy")
    decide(voters, "remove mallory --cutoff all")
    expect_value(voters, "spam", None)
    for bot in voters:
        assert bot.json("purge-history mallory")["entries"] > 0
        assert bot.json("purge-history mallory")["entries"] == 0


@recipe("stop voting, or leave")
def test_voter_resigns_and_leaves(bots):
    *others, bot = bots
    bot.run("resign --yes")
    others[0].expect_status(bot, "learner")
    assert "ask a voter" in execute(bot.name, "rename other", status=5).stderr
    bot.run("leave --yes")
    others[0].expect_status(bot, None)
    expect_working(others)


@recipe("move to another community", "Which data a move takes along")
def test_only_a_sole_member_migrates_with_the_data(testbed, bots):
    other, lone = Bot(testbed, "other", "create"), Bot(testbed, "lone", "create")
    lone.run("put facts milk cold")
    for bot in [lone, bots[-1]]:
        bot.run("migrate " + other.json("invite --role learner")["invitation"])
        expect_value([other, bot], "milk", "cold")
    expect_value([other, bots[-1]], "tea", None)
    bots[0].expect_status(bots[-1], None)


@recipe("Which data a move takes along")
def test_unrelated_scores_are_added_by_importing_their_sums(testbed):
    old, new = Bot(testbed, "old", "create"), Bot(testbed, "new", "create")
    for bot, amount in [(old, 3), (new, 4)]:
        bot.run(f"increment chat-karma rust {amount}")
        bot.run(f"export chat-karma {bot.name}.jsonl")
    old.run("migrate " + new.json("invite --role learner")["invitation"])
    until(lambda: "has moved" in execute(old.name, "migrate", None).stdout)
    assert new.run("get chat-karma rust").strip() == "4"

    guide = (ROOT / "src/manual/owners.md").read_text()
    subprocess.run(re.search("^jq .*", guide, re.MULTILINE)[0], shell=True, check=True)
    new.run("import chat-karma sums.jsonl --overwrite")
    assert new.run("get chat-karma rust").strip() == "7"


@recipe("return after leaving or a removal")
def test_former_member_returns(testbed):
    ann, bob = community(testbed, 2)
    bob.run("leave --yes")
    ann.expect_status(bob, None)
    bob.run("migrate " + ann.json("invite --role learner")["invitation"])
    vote([ann], until(lambda: ann.json("proposals"))[0]["number"])
    ann.expect_status(bob, "learner")


@recipe("found a community after leaving, or after a failed application")
def test_former_member_founds_only_in_a_new_directory(testbed):
    _ann, bob = community(testbed, 2)
    bob.run("leave --yes")
    until(lambda: not bob.json("status")["is_member"])
    bob.stop()
    assert not Bot(testbed, bob.name, "create").json("status")["is_member"]
    assert Bot(testbed, "new", "create").json("status")["is_member"]


@recipe("A recovery has omitted a member")
def test_omitted_member_returns_with_its_data(testbed):
    ann = Bot(testbed, "ann", "create")
    # cleo keeps the old branch running.
    bob, _cleo = (admit([ann], name, "learner") for name in ["bob", "cleo"])
    recover([ann], "--height 0")
    bob.run("put facts tea hot")
    assert "interbot migrate -" in diagnosis(bob, "branch")

    bob.run("migrate " + ann.json("invite --role learner")["invitation"])
    pattern = re.compile(r"confirm ibotcp1\w+")
    for verb in ["status", "migrate", "doctor"]:
        command = until(lambda verb=verb: pattern.search(execute(bob.name, verb, None).stdout))
    bob.run(command[0])
    expect_value([ann, bob], "tea", "hot")
    until(lambda: "has admitted this bot" in bob.run("migrate"))


@recipe("The quorum is lost, or too few owners vote")
def test_lost_quorum_is_recovered(bots):
    ann, *lost = bots
    for bot in lost:
        bot.kill()
    until(lambda: "`interbot recover b1 -d " in diagnosis(ann, "links"))
    follow = recover([ann])
    expect_working([ann])

    # An owner who returns has missed a recovery, and must not be sent to make another.
    back = lost[0].restart()
    report = diagnosis(back, "branch") + back.run("status")
    assert not re.search("interbot recover|start them|no member is reachable", report), report
    back.run(printed_command(back.run(follow)))
    ann.expect_status(back, "learner")
    expect_value([back], "probe", "written")


@recipe("Members are on another branch")
def test_members_that_missed_a_recovery_are_named_first(testbed, size):
    ann = Bot(testbed, "ann", "create")
    learners = [admit([ann], name, role="learner") for name in ["bob", "cleo"][: size - 1]]
    recover([ann])
    for bot in learners:
        bot.run(f"put facts {bot.name} meanwhile")
        until(lambda bot=bot: bot.name in diagnosis(ann, "branch").splitlines()[0])
        assert "have not followed" in ann.run("status").splitlines()[0]

        # The other side is told who has signed the recovery, and is not told to follow it.
        until(lambda bot=bot: re.search('signed by .*"ann".*voter', diagnosis(bot, "branch")))
        report = diagnosis(bot, "branch") + bot.run("status")
        assert not re.search("interbot (follow|confirm|recover)", report), report
        assert bot.json("status")["branch"] != ann.json("status")["branch"]

    follow = re.search("`interbot (follow .*)`", diagnosis(ann, "branch"))[1]
    for bot in learners:
        bot.run(printed_command(bot.run(follow)))
        expect_value([ann], bot.name, "meanwhile")
        assert ann.json("status")["branch"]["id"] in bot.run("status")
    for bot in ann, *learners:
        until(lambda bot=bot: all(check["outcome"] == "ok" for check in checks(bot)))


def test_newcomer_can_tell_the_branch_of_a_removed_member(testbed, size):
    voters = community(testbed, size - 1)
    mallory = admit(voters, "mallory", role="learner")
    height = voters[0].json("status")["height"]
    decide(voters, "remove mallory --cutoff all")
    mallory.expect("member_removed", member={"id": mallory.id})
    recover([mallory], f"--height {height}")
    until(lambda: "Decisions are possible." in mallory.run("status"))
    newcomer = admit([mallory], "newcomer", role="learner")
    assert re.search("Branch .* recovered at height .* by mallory", newcomer.run("status"))
    assert re.search("Branch .* never recovered", voters[0].run("status"))


def test_owners_that_have_recovered_differently_agree_on_one_branch(bots):
    first, *others = bots
    follow = recover([first])
    for bot in others:
        recover([bot])
    diagnosis(first, "branch")
    for bot in others:
        bot.run(printed_command(bot.run(follow)))
    expect_working([first])
    expect_value(others, "probe", "written")


def test_owners_that_do_not_vote_are_replaced(bots):
    ann = bots[0]
    decide(bots, "amend voting-period=3s")
    ann.expect_outcome(ann.propose("amend voting-period=7d"), "rejected")
    assert "`interbot recover b1 -d " in diagnosis(ann, "votes")
    recover([ann])
    decide([ann], "amend voting-period=7d")


def test_doctor_does_not_advise_recovery_while_a_quorum_remains(testbed):
    ann, _, cleo = community(testbed, 3)
    cleo.kill()
    report = diagnosis(ann, "quorum")
    assert "missing: b3" in report and "recover" not in report, report


@recipe("The community was taken over, or has forked")
def test_takeover_is_undone(bots):
    *owners, attacker = bots
    attacker.run("put facts spam buy")
    expect_value(owners, "spam", "buy")
    number = decide([attacker, *owners], "demote b1")
    for bot in owners:
        bot.expect_outcome(number)
    recover(owners, f"--height {owners[0].json(f'explain {number}')['height'] - 1}")
    decide(owners, f"remove {attacker.name} --cutoff all")
    expect_value(owners, "spam", None)
    expect_value(owners, "tea", "hot")


@recipe("A member has vandalised the data")
@pytest.mark.parametrize("is_late", [False, True], ids=["at_once", "after_the_removal"])
def test_vandalism_is_undone_and_what_users_taught_survives(testbed, size, is_late):
    voters = community(testbed, size - 1)
    ann, mallory = voters[0], admit(voters, "mallory", role="learner")
    good = gather_lore(ann, mallory)
    assert good["chat-karma"] == {"tea": 8, "b1": 2, "mallory": 2}
    dates = [row["written_at"] for row in ann.json("list quotes")]
    before = present_time()

    for key in "tea", "fact0", "fact1", "spam":
        teach(mallory, key, "defaced")
    mallory.run("delete chat-facts fact3")
    mallory.run("increment chat-karma tea -1000")
    mallory.run("delete chat-karma b1 --kind counter")
    for record, _ in good["quotes"][:2]:
        mallory.run(f"log remove quotes {record}")
    mallory.run("set remove regulars user1")
    Path("backdated.jsonl").write_text('{"key": "spammer", "value": true, "written_at": 1}')
    mallory.run("import regulars backdated.jsonl")
    wait_for_same_data([*voters, mallory])

    def export():
        for name in good:
            ann.run(f"export {name} {name}.jsonl --at {before}")

    if not is_late:
        export()
    decide(voters, "remove mallory --cutoff all")
    until(lambda: lore(ann)["regulars"] == ["user0", "user2"])
    if is_late:
        export()
    for name in good:
        assert ann.json(f"import {name} {name}.jsonl --overwrite")["written"] > 0
        assert ann.json(f"import {name} {name}.jsonl --overwrite")["written"] == 0
    for bot in voters:
        until(lambda bot=bot: lore(bot) == good)
        assert [row["written_at"] for row in bot.json("list quotes")] == dates


@recipe("Data was deleted by mistake")
def test_mistaken_deletion_is_undone(bots):
    ann, bob = bots[0], bots[-1]
    good = gather_lore(ann, bob)
    before = present_time()
    for key in good["chat-facts"]:
        bob.run(f"delete chat-facts {key}")
    bob.run("delete chat-karma tea --kind counter")
    for record, _ in good["quotes"][2:0:-1]:
        bob.run(f"log remove quotes {record}")
    bob.run("set remove regulars user0")
    # A change after the mistake stays.
    bob.run(f"increment chat-karma {bob.name} 1")
    good["chat-karma"][bob.name] += 1
    wait_for_same_data(bots)

    for name in good:
        ann.run(f"export {name} {name}.jsonl --at {before}")
        ann.run(f"import {name} {name}.jsonl --restore-deleted")
    good["quotes"] = [good["quotes"][number] for number in (0, 3, 1, 2)]
    for bot in bots:
        until(lambda bot=bot: lore(bot) == good)


@recipe("A secret was stored by mistake")
def test_value_that_another_bot_has_deleted_survives_a_purge(bots):
    ann, bob = bots[0], bots[-1]
    bob.run("delete facts tea")
    expect_value(bots, "tea", None)
    for bot in bots:
        bot.run(f"purge-history {ann.name}")
        assert "hot" in bot.run("history facts tea")


@recipe("back up", "The disk failed")
def test_only_reachable_bot_is_restored_from_its_backup(testbed, size):
    hub, spokes = star(testbed, size, "learner")
    hub.run("backup hub.backup")
    hub.run("put facts later kept")
    expect_value(spokes, "later", "kept")
    hub.kill()
    shutil.rmtree("hub")

    execute("hub", "restore hub.backup")
    # The address comes from the configuration in the backup.
    restored = Bot(testbed, "hub", "run", address=None)
    assert (restored.id, restored.address) == (hub.id, hub.address)
    expect_value([restored], "later", "kept")
    expect_working([restored])
    expect_value(spokes, "probe", "written")


# The commands that save the directory `hub`, and those that put it back.
COPIES = {
    "cp": ("cp -a hub copy", "rm -r hub && cp -a copy hub"),
    "cp_in_place": ("cp -a hub copy", "cp -a copy/. hub"),
    "tar": ("tar cf copy.tar hub", "tar xf copy.tar"),
    # The bot finds no sign of this copy.
    "snapshot": ("cp -a hub copy && rm copy/state/origin", "rm -r hub && mv copy hub"),
}


@recipe("The directory was copied back")
@pytest.mark.parametrize("tool", COPIES)
def test_sole_voter_that_was_copied_back_waits_for_its_later_decisions(testbed, tool):
    save, put_back = COPIES[tool]
    hub, (spoke,) = star(testbed, 2, "learner")
    hub.stop()
    subprocess.run(save, shell=True, check=True)
    hub = Bot(testbed, "hub", "run", address=None)
    decide([hub], "amend voting-period=3d")
    checkpoint = hub.health()["checkpoint"]
    until(lambda: spoke.health()["checkpoint"] == checkpoint)
    spoke.stop()
    hub.stop()

    subprocess.run(put_back, shell=True, check=True)
    if tool == "snapshot":
        execute("hub", "backup hub.backup")
        execute("hub", "restore hub.backup --replace")
    hub = Bot(testbed, "hub", "run", address=None)
    hub.run("put facts probe written")
    assert "resume" in execute("hub", "propose amend voting-period=4d", None).stderr

    spoke = Bot(testbed, spoke.name, "run", address=None)
    until(lambda: hub.health()["checkpoint"] == checkpoint and not hub.json("status")["paused"])
    expect_value([spoke], "probe", "written")


def test_restored_sole_voter_waits_for_an_absent_member_until_it_is_resumed(testbed, size):
    hub, (*others, absent) = star(testbed, size, "learner")
    hub.run("backup hub.backup")
    absent.stop()
    hub.kill()
    execute("hub", "restore hub.backup --replace")
    hub = Bot(testbed, "hub", "run", address=None)
    hub.run("put facts probe written")
    expect_value(others, "probe", "written")
    refusal = execute("hub", f"propose remove {absent.name}", None)
    assert refusal.returncode != 0
    for text in refusal.stderr, diagnosis(hub, "paused"):
        assert text.index(absent.name) < text.index("resume") and "recover" not in text, text
    assert "no longer waits" in hub.run("resume")
    decide([hub], f"remove {absent.name}")


@pytest.mark.parametrize("role", ["learner", "reader"])
def test_only_reachable_bot_is_restored_from_its_key(testbed, size, role):
    hub, spokes = star(testbed, size, role)
    keep_only_key(hub)
    invitation = spokes[-1].json("invite --role rejoin")["invitation"]
    restored = Bot(testbed, "hub", "join", invitation, address=hub.address)
    expect_value([restored], "tea", "hot")
    expect_working([restored])
    expect_value(spokes, "probe", "written")


def test_voter_rejoins_with_its_key(bots):
    *others, bot = bots
    keep_only_key(bot)
    back = invite(others[0], bot.name, role="rejoin")
    expect_value([back], "tea", "hot")
    expect_working([*others, back])


def test_voter_that_rejoins_after_a_recovery_confirms_the_branch(bots):
    *others, bot = bots
    recover(bots)
    keep_only_key(bot)
    back = invite(others[0], bot.name, role="rejoin")
    back.expect_join_phase("confirmation_required")
    report = diagnosis(back, "membership")
    assert others[0].json("status")["branch"]["id"] in report
    back.run(re.search("`interbot (confirm .*)`", report)[1])
    expect_value([back], "tea", "hot")
    expect_working([*others, back])


def damage(bot):
    """Stops the bot, and changes the value `lukewarm` in its database."""
    bot.stop()
    [file] = Path(bot.name).glob("state/items.*.redb")
    assert b"lukewarm" in file.read_bytes()
    file.write_bytes(file.read_bytes().replace(b"lukewarm", b"mukewarm"))


@recipe("The database is damaged")
def test_damaged_bot_is_restored_while_alone_and_later_repairs_itself(testbed):
    [bot] = community(testbed, 1)
    bot.run("put facts tea lukewarm")
    bot.run("backup good.backup")
    damage(bot)
    assert "is damaged" in execute(bot.name, "backup bad.backup", 1).stderr
    assert "restore FILE --replace" in execute(bot.name, "run", 1).stderr
    execute(bot.name, "restore good.backup --replace")
    bot = bot.restart()
    assert "resume" in execute(bot.name, "invite", None).stderr
    bot.run("resume")
    expect_value([bot, admit([bot], "b2", "learner")], "tea", "lukewarm")

    damage(bot)
    bot = bot.restart()
    expect_value([bot], "tea", "lukewarm")
    assert "was damaged" in execute(bot.name, "doctor", None).stdout


def make_unreadable(bot, database):
    """Stops the bot, and returns a database's path and the place to which its content has moved."""
    bot.stop()
    [file] = Path(bot.name).glob(f"state/{database}.*.redb")
    content = file.rename(f"{bot.name}-{database}")
    # A directory can be renamed but not read, like a file with a bad sector.
    file.mkdir()
    return file, content


@recipe("The database is damaged")
def test_unreadable_second_copy_is_rebuilt_and_the_first_is_kept(testbed):
    [bot] = community(testbed, 1)
    other = admit([bot], "b2", "learner")
    other.stop()
    bot.run("put facts tea hot")
    make_unreadable(bot, "backup")
    bot = bot.restart()
    assert "second copy" in execute(bot.name, "doctor", None).stdout

    # The error passes, and only this bot has the value.
    file, content = make_unreadable(bot, "items")
    assert str(file) in execute(bot.name, "run", 1).stderr
    file.rmdir()
    content.rename(file)
    bot = bot.restart()
    other = other.restart()
    expect_value([bot, other], "tea", "hot")

    # The error stays.
    file, _ = make_unreadable(bot, "items")
    error = execute(bot.name, "run", 1).stderr
    file.rename(re.search(r"rename the file to (\S+)", error)[1])
    expect_value([bot.restart()], "tea", "hot")


@recipe("The database is damaged")
def test_lone_bot_starts_after_its_unreadable_database_is_renamed(testbed):
    [bot] = community(testbed, 1)
    file, _ = make_unreadable(bot, "items")
    file.rename(file.with_suffix(".unreadable"))
    bot.restart().run("put facts tea hot")


@recipe("The clock was wrong")
def test_entries_from_a_fast_clock_are_dated_anew(testbed, size):
    if not (libfaketime := find_libfaketime()):
        pytest.skip("needs libfaketime")
    clock = Clock(Path.cwd())
    variables = {"LD_PRELOAD": libfaketime, **clock.environment}
    prefix = "env", *(f"{name}={value}" for name, value in variables.items())
    clock.set_offset(86_400)
    ann = Bot(testbed, "ann", "create", prefix=prefix)
    ann.run("put facts tea hot")
    clock.set_offset(0)
    assert "interbot resume" in " ".join(diagnosis(ann, "paused").split())
    assert ann.run("resume") == "Dated 1 entry to the present.\n"

    others = grow([ann], size)[1:]
    expect_value(others, "tea", "hot")
    clock.set_offset(86_400)
    ann.run("put facts tea cold")
    assert "reach none of them" in " ".join(diagnosis(ann, "clock").split())
    assert "reach none of them" in " ".join(ann.run("status").split())
    clock.set_offset(0)
    ann.run("status")
    expect_value(others, "tea", "cold")


@recipe("The bot moves to another computer")
def test_bot_moves_while_the_old_one_still_runs(testbed, bots):
    *others, old = bots
    old.run("backup moving.backup")
    execute("new", "restore moving.backup")
    new = Bot(testbed, "new", "run")
    report = diagnosis(new, "key")
    assert "same key" in report and "recover" not in report, report
    old.stop()
    expect_working([*others, new])


@recipe("The key is lost")
def test_lost_key_is_replaced(bots):
    *others, lost = bots
    lost.kill()
    if len(others) == 1:
        recover(others)
    shutil.rmtree(lost.name)
    new = admit(others, lost.name)
    voters = [*others, new]
    for bot in voters:
        bot.expect_status(new, "voter")

    def names():
        return {member["id"]: member["name"] for member in voters[0].json("members")}

    assert not names()[new.id]
    decide(voters, f"remove {lost.id}")
    vote(voters[1:], voters[0].json(f"rename {lost.name} --member {new.id}")["proposal"])
    until(lambda: names() == {bot.id: bot.name for bot in voters})
    expect_value([new], "tea", "hot")


@recipe("The key was stolen")
def test_stolen_key_is_removed_with_its_writes(bots):
    *others, thief = bots
    thief.run("put facts tea poisoned")
    expect_value(others, "tea", "poisoned")
    if len(others) == 1:
        recover(others)
    decide(others, f"remove {thief.id} --cutoff all")
    expect_value(others, "tea", "hot")
    expect_value([admit(others, "new")], "tea", "hot")


@recipe("A bot has been offline for a long time")
def test_absent_bot_catches_up(testbed, size):
    voters = community(testbed, size - 1)
    absent = admit(voters, "absent", role="learner")
    absent.stop()
    expect_working(voters)
    absent = absent.restart()
    expect_value([absent], "probe", "written")
    until(lambda: "3d" in absent.run("rules"))

    # If it was removed meanwhile, it needs an invitation.
    absent.stop()
    decide(voters, "remove absent")
    since = len(voters[0].events)
    back = invite(voters[0], "absent", role="learner")
    subject = {"type": "set_role", "bot": {"id": back.id}}
    proposed = voters[0].expect("proposed", since, proposal={"change": subject})
    assert "has been a member before" in diagnosis(voters[0], "proposal")
    vote(voters, proposed["proposal"]["number"])
    voters[0].expect_status(back, "learner")


@recipe("An invitation does not work")
def test_applicant_waits_for_its_inviter_and_for_a_voter(testbed, size):
    voters = community(testbed, size - 1)
    sponsor = admit(voters, "sponsor", role="learner")
    until(lambda: sponsor.health()["can_decide"])
    invitation = sponsor.json("invite --role learner")["invitation"]
    sponsor.stop()
    guest = Bot(testbed, "guest", "join", invitation)
    until(lambda: "inviter cannot be reached" in diagnosis(guest, "membership"))
    sponsor.restart()
    until(lambda: guest.id in voters[0].run("requests"))
    decide(voters, f"admit {guest.id} --role learner")
    guest.run(f"ready --timeout {TIMEOUT}s")
    second = execute("second", f"join {invitation} --no-listen", status=5)
    assert "already used" in second.stderr


@recipe("A member's address has changed")
def test_bots_find_each_other_after_all_have_moved(testbed, bots):
    for bot in bots:
        bot.stop()
    first, *others = [Bot(testbed, bot.name, "run") for bot in bots]
    until(lambda: "interbot connect" in diagnosis(first, "links"))
    for bot in others:
        bot.run(f"connect b1 {first.address}")
    expect_working([first, *others])


@recipe("Someone doubts a decision")
def test_decision_is_verified_offline(bots):
    number = decide(bots, "amend voting-period=3d")
    verify = printed_command(bots[0].run(f"explain {number} --proof decision.proof"))
    for bot in bots:
        bot.stop()
    assert "passed" in execute("nowhere", verify).stdout
