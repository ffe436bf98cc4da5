//! Bots that exist already in one community: a real eggdrop, a real Limnoria and two `irc_bot`s on
//! a real IRC server, and their owner, who types.
//!
//! `bash .ci/run irc` installs what it needs. All of it runs on this machine, and nothing outside
//! is asked.
#![cfg(target_os = "linux")]
#![allow(
    clippy::unwrap_used,
    reason = "a test that panics has failed; its helpers are no tests to clippy"
)]

mod person;
mod stage;
mod wires;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use person::{Heard, Person};
use stage::Stage;

/// Longest wait for anything: many times what a slow, busy machine takes.
const DEADLINE: Duration = Duration::from_secs(90);
const CHANNEL: &str = "#bots";
/// Who owns all bots, and how they know it.
const OWNER: &str = "ann";
const OWNER_MASK: &str = "*!~ann@127.0.0.1";
const BOTS: [&str; 5] = ["egg", "lim", "tea", "mug", "bit"];

#[test]
#[ignore = "needs ngircd, eggdrop and limnoria: `bash .ci/run irc`"]
fn bots_of_all_kinds_live_in_one_community() {
    let mut stage = Stage::open();
    let began = Instant::now();
    let told = |what: &str| eprintln!("{:5.1} s  {what}", began.elapsed().as_secs_f32());
    let mut ann = Person::join(stage.port, OWNER, "ann", CHANNEL);
    stage.add_eggdrop("egg");
    stage.add_limnoria("lim");
    stage.add_irc_bot("tea", "apply");
    stage.add_irc_bot("mug", "notify");
    stage.add_small_bot("bit");
    BOTS.iter().for_each(|bot| stage.start(bot));
    for bot in BOTS {
        ann.wait_for(bot, 0, |heard| heard.from == bot && heard.command == "JOIN");
        ann.write(format!("MODE {CHANNEL} +o {bot}"));
    }
    told("all bots are in the channel");

    for (index, bot) in BOTS.iter().enumerate().skip(1) {
        let line = ann.ask("egg", "invite", "ibot1");
        ann.ask(bot, &format!("join \x02{line}\x02"), "goes over");
        // Two thirds of the voters must agree, and the inviter has.
        for voter in &BOTS[1..(2 * index).div_ceil(3)] {
            ann.ask(voter, &format!("vote {index} yes"), "votes yes");
        }
        ann.ask("egg", "community", &format!("of {}, quorum", index + 1));
    }
    BOTS.iter()
        .for_each(|bot| drop(ann.ask(bot, "community", "5 members")));
    told("five founders are one community");

    // Whose bot it is hears at once from each what speaks for it, and nobody else hears anything.
    let mut eve = Person::join(stage.port, "ann_", "eve", CHANNEL);
    for who in [&mut eve, &mut ann] {
        who.say(CHANNEL, "!vote 7 yes");
    }
    for bot in &BOTS[..4] {
        let is_answer = |heard: &Heard| {
            heard.from == *bot && heard.text.starts_with("ann: proposal 7 is not open")
        };
        ann.wait_for("an answer to its owner", 0, |heard| {
            heard.is_said_in(CHANNEL) && is_answer(heard)
        });
    }
    assert!(
        !ann.heard
            .iter()
            .any(|heard| heard.text.starts_with("ann_: ")),
        "{:#?}",
        ann.heard
    );
    let together = ann.heard.len();

    // What one learns, all know.
    ann.ask("egg", "learn tea = hot 🍵, süß", "all bots know it now");
    BOTS.iter()
        .for_each(|bot| drop(ann.ask(bot, "what tea", "tea = hot 🍵, süß")));
    for bot in &BOTS[1..] {
        ann.ask(bot, "call egg weather Köln", "rain in Köln");
    }
    // Old clients write Latin-1: eggdrop reads it, and `irc_bot` says what to do.
    ann.write(b"PRIVMSG egg :!learn k\xe4se = gut");
    ann.ask("lim", "what käse", "gut");
    let since = ann.heard.len();
    ann.write(b"PRIVMSG tea :!learn k\xe4se = gut");
    ann.wait_for("advice", since, |heard| {
        heard.from == "tea" && heard.text.contains("set your chat program to UTF-8")
    });
    told("they share facts and commands");

    // Whoever looks like the owner is none; but `bit` goes by the host alone, which all have here.
    BOTS[..4]
        .iter()
        .for_each(|bot| drop(eve.ask(bot, "invite", "owner")));

    // One of them answers.
    let since = ann.heard.len();
    ann.say(CHANNEL, "!what tea");
    ann.wait_for("an answer", since, |heard| {
        heard.is_said_in(CHANNEL) && heard.text == "ann: tea = hot 🍵, süß"
    });

    // Two have to want a ban.
    let since = ann.heard.len();
    let mask = "*!*@spam.example";
    ann.ask("egg", &format!("ban add {mask} spam"), "holds once 1 more");
    ann.ask("mug", &format!("ban add {mask} floods"), "holds for");
    let is_set = |heard: &Heard| heard.command == "MODE" && heard.text == format!("+b {mask}");
    let ban = ann.wait_for("a ban", since, is_set);
    assert!(
        ["egg", "tea"].contains(&ban.from.as_str()),
        "{} only tells of bans",
        ban.from
    );
    told("two ask for a ban, and it is set");

    // Whatever dies comes back with all that it had, and hears what it missed.
    stage.kill("mug");
    stage.kill_program("egg");
    stage.kill_program("lim");
    ann.ask("tea", "learn milk = cold", "all bots know it now");
    stage.start("mug");
    BOTS.iter()
        .for_each(|bot| drop(ann.ask(bot, "what milk", "milk = cold")));
    told("a bot and two programs died, and are back");

    // Two halves that do not hear each other go on, and are one again.
    stage.wires.cut_off(&["egg", "lim"]);
    ann.ask("egg", "learn east = sunrise", "all bots know it now");
    ann.ask("tea", "learn west = sunset", "all bots know it now");
    ann.ask("lim", "what east", "sunrise");
    ann.ask("lim", "what west", "nobody has said");
    ann.ask("mug", "what east", "nobody has said");
    told("the community is in two");
    // A moment apart is nothing to talk about.
    ann.listen(Duration::from_secs(32));
    let since = ann.heard.len();
    stage.wires.cut_off(&[]);
    ann.ask("lim", "what west", "sunset");
    ann.ask("mug", "what east", "sunrise");
    let is_merge = |heard: &Heard| {
        heard.is_said_in(CHANNEL) && heard.text.starts_with("The community is together again: ")
    };
    let merge = ann.wait_for("what came together", since, is_merge);
    assert!(merge.text.contains(": 1 fact of the last "), "{merge:?}");
    told("it is one again, and says so");

    // The members put a bot out, and its owner is told.
    let since = ann.heard.len();
    ann.ask(
        "egg",
        "remove mug nobody looks after it",
        "proposes to remove",
    );
    let is_asked = |heard: &Heard| heard.from == "lim" && heard.text.contains("`vote 5 yes`");
    ann.wait_for("a proposal", since, is_asked);
    for bot in ["lim", "tea", "bit"] {
        ann.ask(bot, "vote 5 yes", "votes yes");
    }
    let is_reason =
        |heard: &Heard| heard.from == "mug" && heard.text.contains("\"nobody looks after it\"");
    ann.wait_for("a reason", since, |heard| {
        heard.text.starts_with("This bot was removed by proposal 5") && is_reason(heard)
    });
    told("a bot is out, and says why");
    check_news(&mut ann, together);
}

/// What stands before a command.
fn sign(bot: &str) -> &'static str {
    match bot {
        // Limnoria has an `invite`, a `join` and a `ban` of its own.
        "lim" => "!interbot ",
        "bit" => ".",
        _ => "!",
    }
}

/// Nobody is answered twice in the channel, and nothing that all bots hear is told twice, though
/// each may tell it in words of its own.
fn check_news(ann: &mut Person, since: usize) {
    ann.catch_up();
    let mut said = BTreeMap::<_, Vec<&Heard>>::new();
    for heard in ann.heard[since..]
        .iter()
        .filter(|heard| heard.is_said_in(CHANNEL) && heard.from != ann.nick)
    {
        said.entry(heard.text.split(' ').take(5).collect::<Vec<_>>())
            .or_default()
            .push(heard);
    }
    assert!(
        said.len() > 2 && said.values().all(|all| all.len() == 1),
        "{said:#?}"
    );
}
