# Makes this eggdrop a member of a community of bots, which share facts, commands and bans, and vote on who joins.
#
# Copy this file into the folder `scripts`, and write at the end of eggdrop.conf:
#     source scripts/interbot.tcl
# Settings that are to differ from those below stand before that line, such as:
#     set interbot(bans) apply

namespace eval interbot {
    proc setting {name value} {
        if {![info exists ::interbot($name)]} { set ::interbot($name) $value }
    }
    # What stands in front of a command.
    setting prefix !
    # Where the program `interbot` is.
    setting program interbot
    # The bot's key and records; no two bots share them.
    setting folder interbot
    # Where this bot takes links, as IP:PORT; if others have to dial another address, that one as HOST:PORT.
    setting listen 0.0.0.0:7700
    setting address ""
    # Users with this flag may invite, join, vote, remove and ban.
    setting owners n
    # What is done with a ban that the community agreed on: apply, notify or ignore.
    setting bans notify
    # Whether the community hears of bans that stand in this bot's own list for a day or longer: 1 or 0.
    setting share-bans 1
    # Procedures that everybody may call who can talk to one of the bots, as `call eggbot weather Rome` does. Each takes the text, and returns its
    # answer.
    setting offers {}
    # Channels that hear of the community's bans; empty: all.
    setting channels ""

    # `rehash` reads this file again, and the program goes on meanwhile.
    if {![info exists pipe]} {
        variable pipe "" command "" began 0 wait 1 last 0 shared {}
        # Why nothing can be asked now; empty when it can.
        variable problem "the bot's part in its community is starting: ask again in a few seconds"
        # Who is called with the answer to a request, by its number.
        variable waiting
        array set waiting {}
        # The channels where this bot has its turn.
        variable attended {}
        # Whether somebody was told that it is too much.
        variable is_flooded 0
    }
}

# ---- JSON ----

# Text as a JSON string of ASCII letters.
proc interbot::quoted {text} {
    set json ""
    binary scan [encoding convertto unicode $text] tu* codes
    foreach code $codes {
        if {$code < 32 || $code > 126 || $code == 34 || $code == 92} { set code [format {\u%04x} $code] } else { set code [format %c $code] }
        append json $code
    }
    return "\"$json\""
}

# What a line of JSON says: objects are dictionaries, arrays are lists.
proc interbot::unquoted {json} {
    set at 0
    return [value [regexp -all -inline {"(?:[^"\\]|\\.)*"|[][{}]|[^][{}:,\s"]+} $json] at]
}

proc interbot::value {tokens position} {
    upvar 1 $position at
    set token [lindex $tokens $at]
    incr at
    switch -- [string index $token 0] {
        "\"" { return [subst -nocommands -novariables [string range $token 1 end-1]] }
        "\{" - "\[" {
            set all {}
            while {$at < [llength $tokens] && [lindex $tokens $at] ni {"\}" "\]"}} { lappend all [value $tokens at] }
            incr at
            return $all
        }
        default { return $token }
    }
}

# ---- the program ----

proc interbot::start {} {
    variable pipe; variable command; variable began; variable problem
    if {$pipe ne ""} return
    set began [clock seconds]
    if {[catch {open "|$command 2>@1" r+} opened]} {
        set problem "`$::interbot(program)` cannot be started: install it, or set interbot(program) to where it is"
        putlog "interbot: $problem ($opened)"
        start_again
        return
    }
    set pipe $opened
    fconfigure $pipe -blocking 0 -buffering line -encoding utf-8 -translation lf
    fileevent $pipe readable interbot::read_lines
}

proc interbot::start_again {} {
    variable wait; variable began
    set wait [expr {[clock seconds] - $began > 10 ? 1 : min(2 * $wait, 60)}]
    after [expr {$wait * 1000}] interbot::start
}

proc interbot::read_lines {} {
    variable pipe; variable problem
    while {[gets $pipe line] >= 0} {
        if {![string match "\{*" $line]} {
            # It cannot run with its options, and says why.
            putlog "interbot: $line"
            if {[string match "error: *" $line]} { set problem [string range $line 7 end] }
        } elseif {[catch {understand [unquoted $line]} error]} {
            putlog "interbot: $error"
        }
    }
    if {[eof $pipe]} {
        end
        start_again
    }
}

# Lets go of the program, which stops when nothing can come any more.
proc interbot::end {} {
    variable pipe; variable problem; variable waiting
    catch {close $pipe}
    set pipe ""
    if {$problem eq ""} { set problem "`interbot` has ended, and starts again: ask again in a few seconds" }
    set unanswered [array get waiting]
    array unset waiting
    foreach {number done} $unanswered { {*}$done "" $problem }
}

proc interbot::understand {said} {
    variable waiting
    if {[dict exists $said event]} {
        happened [dict get $said event] $said
        return
    }
    set number [dict get $said id]
    if {![info exists waiting($number)]} return
    set done $waiting($number)
    unset waiting($number)
    if {[dict exists $said result]} {
        {*}$done [dict get $said result] ""
    } else {
        set why [dict get $said error message]
        if {[string match "*unknown variant*" $why]} { set why "this `interbot` is too old for that: install the newest" }
        {*}$done "" $why
    }
}

# Asks the program something; the fields are names and JSON. `done` is called with the result, and why there is none.
proc interbot::ask {method fields {done interbot::log_refusal}} {
    variable problem; variable waiting; variable last
    if {$problem ne ""} {
        {*}$done "" $problem
    } elseif {[array size waiting] >= 500} {
        {*}$done "" "too much is asked at once: ask again in a minute"
    } else {
        set waiting([incr last]) $done
        tell_program $method [list id $last {*}$fields]
    }
}

# The same where nobody waits for the result.
proc interbot::tell_program {method fields} {
    variable pipe
    set line "\"method\":\"$method\""
    foreach {name json} $fields { append line ",\"$name\":$json" }
    # If the program has just ended, `end` answers.
    catch {puts $pipe "{$line}"}
}

proc interbot::log_refusal {result why} {
    if {$why ne ""} { putlog "interbot: $why" }
}

# ---- commands ----

proc interbot::in_query {nick uhost handle text} {
    carry_out $nick $handle $nick [typed $text]
}

proc interbot::in_channel {nick uhost handle channel text} { carry_out $nick $handle $channel [typed $text] }

proc interbot::typed {text} { string trim [string range "$::lastbind $text" [string length $::interbot(prefix)] end] }

proc interbot::duty {channel} { quoted "answer [string tolower $channel]" }

# Of several bots in a channel one speaks: the program hears what is said there, and knows whose turn it is.
proc interbot::overhear {nick uhost handle channel text} {
    tell_program overhear [list channel [quoted $channel] from [quoted $nick] line [quoted $text]]
    return 0
}

proc interbot::carry_out {nick handle to line} {
    variable is_flooded; variable waiting
    # Lines leave slowly, so that the server does not take them for a flood.
    set was_flooded $is_flooded
    set asked [llength [lsearch -all [array get waiting] "interbot::answer *"]]
    set is_flooded [expr {[queuesize help] + $asked >= 10}]
    # Strangers must not lock the owner out.
    if {$is_flooded && ![matchattr $handle $::interbot(owners)]} {
        set lines [list "that is too much at once: ask again in half a minute"]
        if {$was_flooded} return
        if {$to eq $nick} { tell $to $lines true "" } else { tell_once $to $lines }
        return
    }
    set is_owner [expr {[matchattr $handle $::interbot(owners)] ? "true" : "false"}]
    set where [expr {$to eq $nick ? [list private true] : [list channel [quoted $to]]}]
    ask chat [list line [quoted $line] from [quoted $nick] owner $is_owner {*}$where] [list interbot::answer $nick $to]
}

proc interbot::answer {nick to answer why} {
    # In a channel others can answer.
    if {$why ne "" && $to ne $nick} return
    if {$why ne ""} { set answer [list lines [list $why] secret false] }
    if {[dict get $answer secret]} { set to $nick }
    foreach line [dict get $answer lines] {
        if {$to ne $nick} { set line "$nick: $line" }
        say $to $line
    }
}

proc interbot::say {to line} {
    set line "PRIVMSG $to :$line"
    # Tcl 8 keeps an emoji as two halves, which eggdrop would send as they are.
    if {$::tcl_version < 9} { set line [encoding convertfrom identity [encoding convertto utf-8 $line]] }
    puthelp $line
}

# ---- news: the channels hear of bans and of what came together, and the owners of everything else ----

proc interbot::happened {event said} {
    variable problem
    switch -- $event {
        ready {
            if {[dict get $said format] != 2} {
                set problem "`interbot` and interbot.tcl are of different versions: install both anew"
                return
            }
            set problem ""
            variable bot [dict get $said bot]
            introduce
        }
        joining {
            # Only members have a name.
            if {[dict get $said state] eq "member"} introduce
        }
        stopped {
            if {[dict exists $said error]} { set problem [dict get $said error message] }
        }
        called {
            set text [dict get $said arguments]
            if {$text eq "null"} { set text "" }
            set outcome [expr {[catch {uplevel #0 [list [dict get $said command] $text]} answer] ? "error" : "result"}]
            ask answer [list call [dict get $said call] $outcome [quoted $answer]]
        }
        ban - ban_over {
            if {$::interbot(bans) eq "ignore"} return
            if {$::interbot(bans) eq "apply"} { $event $said }
        }
        missed { ask bans {} interbot::apply }
        merged { if {$::interbot(bans) eq "ignore" && ![dict get $said facts]} return }
    }
    if {![dict exists $said lines]} return
    set lines [dict get $said lines]
    if {$event ni {ban ban_over merged}} {
        foreach handle [userlist $::interbot(owners)] {
            set nick [hand2nick $handle]
            if {$nick ne ""} { foreach line $lines { say $nick $line } }
        }
        return
    }
    # Several bots may be in the channel: one of them tells it.
    foreach channel [channels] {
        if {[botonchan $channel] && ($::interbot(channels) eq "" || $channel in $::interbot(channels))} {
            tell_once $channel $lines
        }
    }
}

proc interbot::tell_once {channel lines} {
    ask turn [list channel [quoted $channel] line [quoted [lindex $lines 0]]] [list interbot::tell $channel $lines]
}

proc interbot::tell {to lines is_turn why} {
    if {$is_turn eq "true"} { foreach line $lines { say $to $line } }
}

# Tells the program what it does not keep.
proc interbot::introduce {} {
    variable attended {}
    ask put [list namespace {"own"} key {"name"} text [quoted $::nick]]
    foreach name $::interbot(offers) { ask offer [list command [quoted $name]] }
    attend
    ask bans {} interbot::catch_up
}

# Tells the program who owns this bot, and where it is: both change.
proc interbot::attend {args} {
    variable attended; variable problem
    if {$problem ne ""} return
    set masks {}
    foreach handle [userlist $::interbot(owners)] {
        foreach mask [getuser $handle HOSTS] {
            if {[string match "*!*@*" $mask]} { lappend masks [quoted $mask] }
        }
    }
    ask owners [list masks "\[[join $masks ,]\]"]
    set present [lmap channel [channels] { if {![botonchan $channel]} continue; set channel }]
    foreach channel $attended { if {$channel ni $present} { ask off_duty [list duty [duty $channel]] } }
    foreach channel $present { if {$channel ni $attended} { ask on_duty [list duty [duty $channel]] } }
    set attended $present
}

# ---- bans ----

proc interbot::ban {ban} {
    set mask [dict get $ban mask]
    if {[isban $mask]} return
    set until [clock scan [dict get $ban until] -format %Y-%m-%dT%H:%M:%SZ -gmt 1]
    # eggdrop writes the reason into its file of users as it is: a second line there would be a user.
    set reason [regsub -all {[[:cntrl:]]+} [dict get $ban reason] " "]
    newban $mask interbot $reason [expr {max(1, ($until - [clock seconds]) / 60)}]
}

proc interbot::ban_over {ban} {
    foreach known [banlist] {
        if {[lindex $known 0] eq [dict get $ban mask] && [lindex $known 5] eq "interbot"} { killban [lindex $known 0] }
    }
}

# Sets what holds, and takes back what is over: the bot may have missed both.
proc interbot::apply {bans why} {
    if {$why ne "" || $::interbot(bans) ne "apply"} return
    set holding {}
    foreach ban $bans {
        if {![dict get $ban holds] || [dict get $ban ignored_here]} continue
        ban $ban
        lappend holding [dict get $ban mask]
    }
    foreach known [banlist] {
        if {[lindex $known 5] eq "interbot" && [lindex $known 0] ni $holding} { killban [lindex $known 0] }
    }
}

# What stands in the bot's own list for a day or longer: masks, each with when it expires, and the fields that tell the community of it.
proc interbot::own_bans {} {
    set own {}
    foreach ban [banlist] {
        lassign $ban mask reason expires added active creator
        if {$creator eq "interbot" || ($expires && $expires - $added < 86400)} continue
        set days [expr {$expires ? ($expires - [clock seconds]) / 86400 + 1 : 90}]
        dict set own [string tolower $mask] [list $expires [list reason [quoted $reason] days $days]]
    }
    return $own
}

# Applies what holds already, and finds out what this bot has said before.
proc interbot::catch_up {bans why} {
    variable bot
    variable shared {}
    apply $bans $why
    set own [own_bans]
    foreach ban $bans {
        set mask [dict get $ban mask]
        foreach voice [dict get $ban said_by] {
            if {[dict get $voice bot] eq $bot && [dict exists $own $mask]} { dict set shared $mask [lindex [dict get $own $mask] 0] }
        }
    }
    share
}

# Tells the community what came into the bot's list, and what somebody took out of it.
proc interbot::share {args} {
    variable shared; variable problem; variable waiting
    if {$problem ne "" || !$::interbot(share-bans)} return
    set own [own_bans]
    foreach {mask expires} $shared {
        if {[dict exists $own $mask]} continue
        dict unset shared $mask
        # What has expired ends in the community by itself.
        if {!$expires || $expires > [clock seconds]} { ask unban [list mask [quoted $mask]] }
    }
    foreach {mask ban} $own {
        # The rest of a long list has its turn a minute later.
        if {[array size waiting] >= 40} break
        lassign $ban expires fields
        if {![dict exists $shared $mask]} { ask ban [list mask [quoted $mask] {*}$fields] }
        dict set shared $mask $expires
    }
}

# ---- start ----

foreach word {
    community invite join proposals rules vote propose remove withdraw resign leave recover follow confirm
    why who learn what forget call ban bans help
} {
    bind pub - $interbot(prefix)$word interbot::in_channel
    bind msg - $interbot(prefix)$word interbot::in_query
}
bind pubm - "*" interbot::overhear
bind time - "*" interbot::attend
bind time - "*" interbot::share

namespace eval interbot {
    set wanted [list $::interbot(program) found --json --folder $::interbot(folder) --listen $::interbot(listen)]
    if {$::interbot(address) ne ""} { lappend wanted --address $::interbot(address) }
    if {$wanted ne $command} {
        if {$pipe ne ""} end
        set command $wanted
        start
    }
}
