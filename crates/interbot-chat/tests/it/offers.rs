//! A user at one bot runs a command that another offers.

use interbot::api::{Error, InvitedRole};
use interbot::client::Command;
use interbot::sim::Sim;
use interbot_chat::{CALLER_PREFIX, Channel, Event, MAX_LINE_LEN, Message, Offer};
use serde_json::{Value, json};

use crate::plugin::{Connection, IrcBot, irc_bots, said};
use crate::support::{CHANNEL, assert_contains, seconds};

async fn offer(sim: &Sim, bot: &IrcBot, names: &[&str]) {
    let offer = |&name: &&str| Offer {
        name: name.into(),
        refusal: (name == "quit").then(|| "it is dangerous".into()),
    };
    bot.reconfigure(|config| config.offers = names.iter().map(offer).collect());
    sim.sleep(seconds(15)).await;
}

/// Returns the nickname and the text of each call that `bot` has run.
fn runs(bot: &IrcBot) -> Vec<(String, String)> {
    let run = |event| match event {
        Event::Run { nick, text, .. } => Some((nick, text)),
        _ => None,
    };
    bot.events.take().into_iter().filter_map(run).collect()
}

/// Calls as a modified client could.
async fn call(caller: &IrcBot, callee: &IrcBot, command: &str, text: &str) -> Result<Value, Error> {
    let endpoint = caller
        .bot
        .member(callee.bot.id())
        .await?
        .commands
        .remove(0)
        .name;
    let arguments = json!({ "command": command, "text": text, "network": "", "user": "olga" });
    caller
        .bot
        .call(Command::named(endpoint), arguments)
        .on(callee.bot.id())
        .await
}

#[test]
fn command_runs_once_for_a_channel_with_two_bots_and_ends_with_its_offer() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot", "potbot"]).await;
        offer(&sim, &bots[2], &["Echo", "silent"]).await;
        for (text, expected, count) in [
            ("!ECHO hello $nick", "hello ann (via potbot)", 1),
            (
                "!silent",
                "The command has given no answer. (via potbot)",
                1,
            ),
            (
                "!interbot offers",
                "On offer: echo, silent (via potbot).",
                0,
            ),
        ] {
            bots[0].hear("ann", text);
            bots[1].hear("ann", text);
            assert_eq!(said(&bots, 15).await, [expected]);
            assert_eq!(runs(&bots[2]).len(), count);
        }
        offer(&sim, &bots[2], &[]).await;
        bots[0].hear("ann", "!echo hello");
        assert_eq!(said(&bots, 15).await, [""; 0]);
    });
}

#[test]
fn call_lasts_until_its_command_has_returned_and_has_a_line() {
    // The command takes one of these steps each second.
    for (steps, expected) in [
        (&["wait", "tea", "return", "late"][..], &["wait", "tea"][..]),
        (&["return", "tea", "late"], &["tea"]),
        (&["wait"], &["wait"]),
    ] {
        Sim::run(1, async |sim| {
            let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
            offer(&sim, &bots[1], &["lookup"]).await;
            bots[0].hear("ann", "!lookup");
            sim.sleep(seconds(1)).await;

            let (nick, _) = runs(&bots[1]).remove(0);
            for &step in steps {
                match step {
                    "return" => bots[1].chat.handle_return(&nick),
                    line => bots[1].chat.handle_result(&nick, line),
                }
                sim.sleep(seconds(1)).await;
            }

            let expected = expected.iter().map(|line| format!("{line} (via mugbot)"));
            assert_eq!(said(&bots, 10).await, Vec::from_iter(expected));
        });
    }
}

#[test]
fn callee_that_is_in_the_channel_declines() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        offer(&sim, &bots[1], &["echo"]).await;
        bots[1].chat.update_channel(Channel::new(CHANNEL));
        bots[0].hear("ann", "!echo hello");
        sim.sleep(seconds(2)).await;
        bots[1].answer("!echo hello", "hello");
        assert_eq!(said(&bots, 15).await, ["hello"]);
        bots[0].hear("ann", "!echo");
        bots[1].answer("!echo", "Error: no text");
        assert_eq!(said(&bots, 15).await, ["Error: no text"]);
        assert_eq!(runs(&bots[1]), []);
        bots[0].hear("ann", "teabot: echo hello");
        assert_eq!(said(&bots, 15).await, ["hello (via mugbot)"]);
    });
}

#[test]
fn failed_call_yields_to_another_bots_own_answer() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot", "potbot"]).await;
        offer(&sim, &bots[2], &["echo"]).await;
        let too_long = format!("!echo {}", "x".repeat(451));
        bots[0].hear("ann", &too_long);
        sim.sleep(seconds(1)).await;
        bots[1].answer(&too_long, "fine");
        assert_eq!(said(&bots, 15).await, ["fine"]);
    });
}

#[test]
fn muted_caller_passes_the_call_on() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot", "potbot"]).await;
        offer(&sim, &bots[2], &["echo"]).await;
        bots[0].connection.set(Connection::Muted);
        bots[0].hear("ann", "!echo hello");
        sim.sleep(seconds(1) / 5).await;
        bots[1].hear("ann", "!echo hello");
        assert_eq!(said(&bots, 5).await, ["hello (via potbot)"]);
    });
}

#[test]
fn reader_can_call_and_its_owner_learns_that_it_cannot_offer() {
    Sim::run(1, async |sim| {
        let [voter] = irc_bots(&sim, ["teabot"]).await;
        let bots = [voter.admit("mugbot", InvitedRole::Reader).await, voter];
        offer(&sim, &bots[0], &["dice"]).await;
        assert_contains(
            format!("{:?}", bots[0].events),
            "offers no commands: this bot is a reader",
        );
        offer(&sim, &bots[1], &["echo"]).await;
        bots[0].hear("ann", "!echo hello");
        assert_eq!(said(&bots, 5).await, ["hello (via teabot)"]);
    });
}

#[test]
fn disabled_command_and_private_line_stay_at_this_bot() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        offer(&sim, &bots[1], &["identfy", "dice", "echo"]).await;
        bots[0].reconfigure(|config| config.disabled_commands = vec!["Dice".into()]);
        for text in [
            "identfy ann secret",
            "!identfy ann secret",
            "teabot: identfy ann secret",
        ] {
            bots[0].chat.handle_message(Message::private("ann", text));
        }
        bots[0].hear("ann", "!dice");
        bots[0].hear("ann", "!echo hello");
        assert_eq!(said(&bots, 15).await, ["hello (via mugbot)"]);
        bots[0].reconfigure(|config| config.disabled_commands = vec!["Offers".into()]);
        bots[0].hear("ann", "!echo hello");
        assert_eq!(said(&bots, 15).await, [""; 0]);
        assert_eq!(runs(&bots[1]).len(), 1);
    });
}

#[test]
fn refused_offer_is_explained_and_cannot_be_called() {
    Sim::run(1, async |sim| {
        let [caller, callee] = irc_bots(&sim, ["teabot", "mugbot"]).await;
        let long: Vec<_> = (0..8).map(|number| format!("{number:032}")).collect();
        let mut names = vec!["echo", "quit", "*", "interbot"];
        names.extend(long.iter().map(String::as_str));
        offer(&sim, &callee, &names).await;
        let notices = format!("{:?}", callee.events);
        for (name, reason) in [
            ("quit", "it is dangerous"),
            ("*", "a name has"),
            ("interbot", "it administers"),
            (&long[7], "all names"),
        ] {
            assert_contains(&notices, &format!("{name}\\\": {reason}"));
            assert_contains(
                call(&caller, &callee, name, "").await.unwrap_err().message,
                "not on offer",
            );
        }
        assert_eq!(runs(&callee), []);
        offer(&sim, &callee, &["quit"]).await;
        assert_eq!(callee.events.take(), [], "a refusal is reported once");
    });
}

#[test]
fn hostile_caller_chooses_no_identity_and_exhausts_only_its_own_limit() {
    Sim::run(1, async |sim| {
        let [hostile, honest, callee] = irc_bots(&sim, ["teabot", "mugbot", "potbot"]).await;
        offer(&sim, &callee, &["echo"]).await;
        assert!(
            call(&hostile, &callee, "echo", &"x".repeat(451))
                .await
                .is_err()
        );
        for _ in 0..4 {
            let calls = (0..10).map(|_| call(&hostile, &callee, "echo", "a\r\nQUIT\x01"));
            futures_util::future::join_all(calls).await;
        }
        let runs: std::collections::BTreeMap<_, _> = runs(&callee).into_iter().collect();
        assert_eq!(runs.len(), 20);
        for (nick, text) in runs {
            assert!(nick.starts_with(CALLER_PREFIX) && nick.len() == 40);
            assert_eq!(text, "a  QUIT");
        }
        assert_eq!(
            call(&honest, &callee, "echo", "1 / 2 / 3 / 4").await,
            Ok(json!(["1", "2", "3"]))
        );
    });
}

#[test]
fn one_user_cannot_use_up_the_calls_of_a_bot() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        offer(&sim, &bots[1], &["echo"]).await;
        bots[0].reconfigure(|config| config.limits.line_interval_ms = 100);
        for second in 0..120 {
            let flood = Message::in_channel(CHANNEL, "eve", "!echo flood");
            bots[0].chat.handle_message(flood);
            sim.sleep(seconds(1)).await;
            if second % 10 == 9 {
                bots[0].hear("ann", &format!("!echo tea {second}"));
            }
        }
        let lines = said(&bots, 15).await;
        let answers = lines.iter().filter(|line| line.starts_with("tea"));
        assert_eq!(answers.count(), 12, "{lines:?}");
    });
}

#[test]
fn hostile_result_is_no_command_and_has_at_most_three_lines() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        let long = "x".repeat(9_000);
        for (result, is_error) in [
            ("a\r\nQUIT :b", false),
            ("\x01DCC SEND x\x01", false),
            ("!quit\npotbot: quit\nquit, potbot\ntea++", false),
            (&long, false),
            ("quit, potbot", true),
        ] {
            let result = result.to_owned();
            let handler = move |_, _: Value| {
                let result = result.clone();
                async move {
                    if is_error {
                        Err(result.into())
                    } else {
                        Ok([result])
                    }
                }
            };
            let endpoint = Command::new("chat.run.0").help("evil !quit");
            bots[1].bot.register(endpoint, handler).await.unwrap();
            sim.sleep(seconds(15)).await;
            bots[0].hear("ann", "!evil");
            let lines = said(&bots, 15).await;
            assert!((1..=3).contains(&lines.len()), "{lines:?}");
            for line in lines {
                assert!(line.ends_with(" (via mugbot)"));
                assert!(line.len() <= MAX_LINE_LEN && !line.contains(char::is_control));
            }
        }
        bots[0].hear("ann", "!interbot offers");
        assert_eq!(said(&bots, 5).await, ["On offer: evil (via mugbot)."]);
    });
}
