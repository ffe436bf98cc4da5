"""Behaviour that only the eggdrop script has."""

import os
import signal
import time
from pathlib import Path

import pytest

from interbot.types import ChatConfig
from testbed import is_listening, until

from .deployment import QUIET_PERIOD
from .existing import await_links, link, start, start_twins
from .irc import CHANNEL, InspIrcd, PartyLine
from .test_bans import Voters, start_as_operator

pytestmark = pytest.mark.integrations


def test_long_bans_in_own_list_are_shared_with_their_expiry_and_public_comment(testbed, server):
    bans = """
        utimer 1 {
            newban *!*@forever.example ann spam 0
            newban *!*@week.example ann {@lives in Elm Street} 10080
            newban *!*@flood.example egg flood 60
        }
        bind msg n pardon pardon
        proc pardon {args} { killban *!*@week.example }
    """
    server.eggdrop("egg", more=bans)
    server.await_bots("egg")
    bot = testbed.connect("egg")

    def is_permanent_by_mask():
        return {ban.mask: ban.expires_at is None for ban in bot.api.chat_bans(network="other")}

    with bot.api.chat_open(config=ChatConfig(network="other", nick="test")):
        expected = {"*!*@forever.example": True, "*!*@week.example": False}
        until(lambda: is_permanent_by_mask() == expected)
        # Eggdrop keeps a comment that starts with `@` secret.
        bans = str(bot.api.chat_bans(network="other"))
        assert "spam" in bans and "Elm" not in bans

        server.ann.say("egg", "pardon")
        until(lambda: is_permanent_by_mask() == {"*!*@forever.example": True})


def test_operators_stored_ban_outlasts_a_shared_ban_of_the_same_mask(testbed, server):
    ann, voters, mask = server.ann, Voters(testbed), "*!*@spam.example"
    stored = f"""
        utimer 1 {{ newchanban {CHANNEL} {mask} ann spam 0 }}
        bind msg n records records
        proc records {{nick args}} {{
            foreach ban [banlist {CHANNEL}] {{
                lappend records "by [lindex $ban 5] until [lindex $ban 2]"
            }}
            putserv "NOTICE $nick :[join [lsort $records] {{, }}]"
        }}
    """
    start_as_operator(server, "eggdrop", more=stored)
    voters.ban(mask)
    until(lambda: ann.bans() == {mask})
    ann.expect(contains="New shared ban")
    voters.unban(mask)
    ann.expect(contains="has ended")

    # Only the session ends a shared ban, so its record has no expiry.
    voters.ban("*!*@month.example", days=30)
    until(lambda: ann.bans() == {mask, "*!*@month.example"})
    assert ann.ask("bot", "records", "by ann") == "by ann until 0, by interbot until 0"


def test_shared_ban_stays_when_the_operators_record_expires(testbed, server):
    ann, voters = server.ann, Voters(testbed)
    mask, own = "*!*@spam.example", "*!*@own.example"
    stored = f"""
        utimer 1 {{ newchanban {CHANNEL} {mask} ann spam 0 }}
        bind msg n expire expire
        proc expire {{args}} {{
            foreach mask {{{mask} {own}}} {{ newchanban {CHANNEL} $mask ann spam 1 }}
        }}
    """
    start_as_operator(server, "eggdrop", more=stored)
    voters.ban(mask)
    until(lambda: ann.bans() == {mask})
    time.sleep(3)

    # Both records expire after a minute, which eggdrop notices within another.
    since = ann.say("bot", "expire")
    ann.run(f"MODE {CHANNEL} +b {own}")
    until(lambda: ann.find(since, "-b", command="MODE"), 3 * 60)
    time.sleep(QUIET_PERIOD)
    assert [line.text for line in ann.find(since, "-b", command="MODE")] == [f"-b {own}"]


def test_rehash_loads_the_script_and_then_keeps_the_program(testbed, server):
    ann = server.ann
    load_on_rehash = "if {[info exists is_rehash]} { source interbot.tcl }; set is_rehash 1"
    server.eggdrop("egg", source=load_on_rehash)
    ann.expect(nick="egg", command="JOIN")
    until((testbed.root / "egg/users").exists)
    testbed.processes["egg"].send_signal(signal.SIGHUP)
    server.await_bots("egg")
    bot = testbed.connect("egg")
    until(lambda: bot.per_author("chat-nicks").get(bot.id, "teanet"))

    pid = testbed.program_pid("egg")
    testbed.processes["egg"].send_signal(signal.SIGHUP)
    until(lambda: testbed.log("egg").count("Userfile loaded") == 2)
    # Eggdrop reads Latin-1 from old clients.
    ann.send(b"PRIVMSG egg :!learn k\xe4se = gut")
    ann.ask("egg", "!what KÄSE", "käse = gut")
    assert testbed.program_pid("egg") == pid


def test_owner_is_told_why_the_program_is_not_running(testbed, server):
    server.eggdrop("egg", more="set interbot(program) /no/such/program")
    server.eggdrop("mug", more=f"set interbot(listen) {testbed.address(server.network)}")
    for nick, problem in [("egg", "set interbot(program) to its path"), ("mug", "cannot listen")]:
        server.ann.expect(nick=nick, command="JOIN")
        server.ann.ask(nick, "!interbot status", problem)


def test_bot_opens_no_port_unless_it_is_told_to(testbed, server):
    start(server, "eggdrop", "egg", more='set interbot(listen) ""')
    server.ann.expect(nick="egg", command="JOIN")
    PartyLine(testbed, "egg").ask(".interbot invite", "Set `listen`")
    assert not is_listening(7700)


def test_bot_answers_although_the_program_refuses_its_settings(server):
    # A script that is newer than the program could send such settings.
    source = "source interbot.tcl; proc interbot::config {} { json_object unknown true }"
    start(server, "eggdrop", "egg", once=True, source=source)
    server.ann.expect(nick="egg", command="JOIN")
    server.ann.ask("egg", "interbot status", "refused the settings")
    assert server.ann.answers("!calc 1+1") == ["ann: 2"]


def test_line_with_half_a_surrogate_pair_is_answered_once(server):
    ann = server.ann
    start_twins(server, "eggdrop")
    since = len(ann.lines)
    for nick in [b"a\xed\xa0\x80", b"\xed\xb0\x80\xed\xa0\x80b"]:
        ann.send(b"PRIVMSG #tea :!seen " + nick)
    until(lambda: len(ann.find(since, target=CHANNEL)) >= 2)
    time.sleep(QUIET_PERIOD)
    assert len(ann.find(since, target=CHANNEL)) == 2


def test_answering_once_skips_waiting_duplicates_and_keeps_priorities(server):
    ann = server.ann
    script = """
        set double-help 0
        bind pub - !help help
        proc help {nick uhost handle channel text} {
            for {set n 0} {$n < 70} {incr n} { puthelp "PRIVMSG $channel :help [expr {$n % 7}]" }
            putquick "PRIVMSG $channel :quick"
        }
    """
    start(server, "eggdrop", "egg", once=True, more=script)
    server.await_bots("egg")
    since = ann.say(CHANNEL, "!help")
    ann.expect(since, "help 6")
    time.sleep(QUIET_PERIOD)
    lines = [line.text for line in ann.find(since, target=CHANNEL)]
    # The first line can leave before the others are released.
    assert lines.index("quick") <= 1
    assert [line for line in lines if line != "quick"] == [f"help {number}" for number in range(7)]


def test_answer_overtakes_a_long_help_text(testbed):
    server = InspIrcd(testbed)
    ann, joe = server.ann, server.user("joe")
    script = """
        bind pub - !help help
        proc help {nick args} {
            for {set n 0} {$n < 25} {incr n} { puthelp "NOTICE $nick :help $n" }
        }
        bind pub - !ping ping
        proc ping {nick uhost handle channel text} { putserv "PRIVMSG $channel :pong" }
    """
    start(server, "eggdrop", "egg", once=True, code=script)
    server.await_bots("egg")
    joe.expect(joe.say(CHANNEL, "!help"), "help 1")

    asked_at = time.monotonic()
    answer = ann.expect(ann.say(CHANNEL, "!ping"), "pong")
    print(f"figure: an answer behind 25 lines of help: {answer.time - asked_at:.1f} s")
    assert not joe.find(contains="help 6")


def test_owners_hostmask_is_not_enough_for_the_owners_commands(testbed, server):
    server.eggdrop("egg")
    server.await_bots("egg")
    party_line = PartyLine(testbed, "egg")
    mallory = server.user("mallory", user="ann")
    mallory.say(CHANNEL, "!interbot invite voter")
    for command in "invite voter", "join ibot1", "leave":
        mallory.ask("egg", f"interbot {command}", "on the party line")
    assert not mallory.find(contains="ibot1")
    party_line.ask(".interbot invite", "ibot1")
    party_line.ask(".chattr ann -n", "Global flags")
    party_line.ask(".interbot invite", "needs the flag n")


def test_program_does_not_inherit_eggdrops_sockets(testbed, server):
    def sockets(pid):
        files = map(os.readlink, Path(f"/proc/{pid}/fd").iterdir())
        return {file for file in files if file.startswith("socket:")}

    server.eggdrop("egg")
    server.await_bots("egg")
    eggdrops = sockets(testbed.processes["egg"].pid)
    assert eggdrops and eggdrops.isdisjoint(sockets(testbed.program_pid("egg")))


def test_bot_that_has_just_sent_modes_doubles_no_answer(server):
    script = """
        bind pub - !busy busy
        proc busy {nick uhost handle channel text} {
            for {set n 0} {$n < 6} {incr n} { putquick "WHO $n" }
            putserv "PRIVMSG $channel :done"
        }
    """
    start_twins(server, "eggdrop", code=script)
    assert server.ann.answers("!busy") == ["done"]


def test_progress_note_before_a_long_wait_in_the_event_loop_is_given_once(server):
    """The wait is longer than those for a hung program and for another bot's queue."""
    script = """
        bind pub - !fetch fetch
        proc fetch {nick uhost handle channel text} {
            putserv "PRIVMSG $channel :one moment"
            after 25000 {set has_timed_out 1}
            vwait has_timed_out
            putserv "PRIVMSG $channel :no response"
        }
    """
    start_twins(server, "eggdrop", code=script)
    assert server.ann.answers("!fetch") == ["one moment", "no response"]


def test_greeting_and_tcl_timer_during_a_wait_are_no_part_of_the_reply(server):
    ann = server.ann
    script = """
        bind pub - !fetch fetch
        proc fetch {nick uhost handle channel text} {
            after 1000 [list putserv "PRIVMSG $channel :$::botnick reminds"]
            after 3000 {set has_fetched 1}
            vwait has_fetched
            putserv "PRIVMSG $channel :fetched by $::botnick"
        }
        bind join - "% joe!*" greet
        proc greet {nick uhost handle channel} { putserv "PRIVMSG $channel :$::botnick greets" }
    """
    start_twins(server, "eggdrop", code=script)
    joe = server.user("joe", channel=None)
    assert len(ann.answers("!calc 1+1")) == 1

    since = ann.say(CHANNEL, "!fetch")
    time.sleep(1)
    joe.send(f"JOIN {CHANNEL}")
    until(lambda: len(ann.find(since, command="PRIVMSG")) >= 5)
    time.sleep(QUIET_PERIOD)
    reply, *others = sorted(line.text for line in ann.find(since, command="PRIVMSG"))
    assert reply.startswith("fetched")
    assert others == ["one greets", "one reminds", "two greets", "two reminds"]


def test_script_finds_its_command_in_lastbind_after_output_and_when_offered(testbed, server):
    script = """
        bind pub - !name name
        proc name {nick uhost handle channel text} {
            putserv "PRIVMSG $channel :first $::lastbind"
            putnow "PRIVMSG $channel :queued $::lastbind"
            putserv "PRIVMSG $channel :sent $::lastbind"
        }
    """
    link(testbed, "egg", "mug")
    joe = server.user("joe", channel="#milk")
    server.ann.send("JOIN #milk")
    start(server, "eggdrop", "egg", offer=["name"], code=script)
    start(server, "eggdrop", "mug", channel="#milk")
    await_links(server, "egg", "mug")
    server.ann.ask("mug", "!interbot offers", "name")

    for user, channel in (server.ann, CHANNEL), (joe, "#milk"):
        since = user.say(channel, "!name")
        for step in "first", "queued", "sent":
            assert f"{step} !name" in user.expect(since, step, target=channel).text


def test_commands_that_send_a_line_return_the_same_as_on_a_stock_bot(testbed, server):
    """Eggdrop takes a procedure that ends with a positive result to have handled the event."""
    ann = server.ann
    script = r"""
        # Without a name server, this would delay each login by 40 seconds.
        unloadmodule dns
        set files-path [pwd]/files; set text-path files/; set max-dloads 9
        loadmodule transfer; loadmodule filesys
        bind pub - !send send
        proc send {nick uhost handle channel text} {
            set idx [lindex [dcclist files] 0 0]
            set results [open results w]
            foreach command {
                {putserv "PRIVMSG $channel :server"}
                {puthelp "NOTICE $nick :help"}
                {putquick "PRIVMSG $channel :mode" -next}
                {putnow "PRIVMSG $channel :now\nPRIVMSG $channel :again"}
                {putserv "PRIVMSG joe :not held"}
                {putnow "WHO joe"}
                {putserv "PING joe"}
                {putserv}
                {putserv "WHO joe" -last}
                {dumpfile $nick menu}
                {dccsend files/menu $nick}
                {dccsend files/menu joe}
                {filesend $idx menu $nick}
                {fileresend $idx menu $nick}
                {*pub:seen $nick $uhost $handle $channel joe}
                {putkick $channel $::botnick}
                {pushmode $channel -b *!*@old.example; flushmode $channel}
                {putkick $channel $::botnick}
                {pushmode $channel +m; flushmode $channel}
                {resetchan $channel}
            } { puts $results [list $command [catch $command result] $result] }
            close $results
            putlog "has sent all"
        }
    """
    results = {}
    for name in "stock", "egg":
        testbed.write(name, "files/menu", "oolong\n")
        start(server, "eggdrop", name, once=True, code=script, has_interbot=name == "egg")
        ann.expect(nick=name, command="JOIN")
        PartyLine(testbed, name).ask(".files", "file system")
    server.await_bots("egg")
    ann.send(f"MODE {CHANNEL} +oob stock egg *!*@old.example")

    ann.say(CHANNEL, "!send")
    for name in "stock", "egg":
        until(lambda name=name: "has sent all" in testbed.log(name))
        results[name] = (testbed.root / name / "results").read_text().splitlines()
    assert results["egg"] == results["stock"]


@pytest.mark.parametrize("order", ["before", "after"])
def test_script_that_wraps_the_commands_works_across_a_rehash_and_a_restart(server, order):
    ann = server.ann
    # Scripts have several ways of surviving a rehash.
    wrappers = """
        proc tagged {command line} { $command "$line +tag" }

        catch {rename putserv old_serv}
        proc putserv {line} { tagged old_serv $line }

        if {[info procs puthelp] eq ""} { rename puthelp old_help }
        proc puthelp {line} { tagged old_help $line }

        catch {rename putnow old_now}
        interp alias {} putnow {} tagged old_now

        if {[info commands old_quick] ne ""} { rename putquick ""; rename old_quick putquick }
        rename putquick old_quick
        proc putquick {line args} { old_quick $line {*}$args; return 1 }
    """
    script = """
        bind pub - !send send
        proc send {nick uhost handle channel text} {
            set results [lmap command {putserv puthelp putnow putquick} {
                $command "PRIVMSG $channel :$text $command"
            }]
            putserv "NOTICE $nick :$text: $results"
        }
        bind msg n rehash {apply {args rehash}}
        bind msg n restart {apply {args restart}}
        bind evnt - rehash {apply {args { putserv "NOTICE ann :has rehashed" }}}
    """
    scripts = [wrappers, "source interbot.tcl"]
    source = "\n".join(scripts if order == "before" else reversed(scripts))
    # In the foreground, eggdrop refuses to restart.
    start(server, "eggdrop", "egg", once=True, code=script, source=source, background=True)

    def check(step):
        since = ann.say(CHANNEL, f"!send {step}")
        for command in "putserv", "puthelp", "putnow":
            line = ann.expect(since, f"{step} {command} +tag")
            # A held line passes twice through a script that was loaded earlier.
            assert order == "before" or line.text.count("+tag") == 1
        assert ann.expect(since, f"{step}:").text.startswith(f"{step}: {{}} {{}} {{}} 1 ")

    server.await_bots("egg")
    check("start")

    ann.expect(ann.say("egg", "rehash"), "has rehashed")
    check("rehash")

    server.await_bots("egg", since=ann.say("egg", "restart"))
    check("restart")


def test_flood_of_commands_delays_no_kick(server):
    ann = server.ann
    script = """
        bind pub - !kick kick
        proc kick {nick uhost handle channel text} { putserv "KICK $channel $text" }
    """
    start(server, "eggdrop", "egg", once=True, code=script)
    server.await_bots("egg")
    eve = server.user("eve")
    ann.send(f"MODE {CHANNEL} +o egg")
    time.sleep(2 * QUIET_PERIOD)

    since = len(ann.lines)
    for number in range(10):
        eve.say(CHANNEL, f"!calc {number}+0")
        eve.say(CHANNEL, f"!interbot nonsense{number}")
    ann.expect(since, "nonsense9", nick="eve")
    since = ann.say(CHANNEL, "!kick eve")
    kick = ann.expect(since, command="KICK")
    answers = ann.find(since, nick="egg", command="PRIVMSG")
    assert len([line for line in answers if line.time < kick.time]) <= 1
