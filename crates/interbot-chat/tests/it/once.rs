//! One bot sends what the plugins of several want to say.

use interbot::api::InvitedRole;
use interbot::client::ClaimOutcome;
use interbot::sim::Sim;
use interbot_chat::{Event, Karma, Message, Sender};

use crate::plugin::{Connection, IrcBot, irc_bots, said};
use crate::support::{CHANNEL, DAY, seconds};

#[test]
fn each_line_gets_the_whole_answer_of_one_bot_whatever_their_clocks() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot", "potbot"]).await;
        for number in 0..200 {
            if number == 100 {
                sim.set_clock_offset(&bots[1].bot, -3_600_000);
            }
            for (index, bot) in bots.iter().enumerate() {
                let cause = bot.hear("ann", &format!("!dice {}", number % 7));
                if index != number % 4 {
                    bot.output(cause, &format!("{index} first"));
                    bot.output(cause, &format!("{index} second"));
                }
            }
            let lines = said(&bots, 1).await;
            let is_whole = |index| lines == [format!("{index} first"), format!("{index} second")];
            assert!((0..3).any(is_whole), "{number}: {lines:?}");
        }
    });
}

#[test]
fn standby_answers_within_five_seconds_if_the_winner_fails() {
    for (connection, crashes) in [
        (Connection::Muted, false),
        (Connection::Stalled, false),
        (Connection::Stalled, true),
    ] {
        for (question, answer) in [("!dice", "4"), ("!karma tea", "`tea` has karma 0.")] {
            Sim::run(1, async |sim| {
                let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
                bots[0].connection.set(connection);
                for bot in &bots {
                    let cause = bot.hear("ann", question);
                    if question == "!dice" {
                        bot.output(cause, answer);
                    }
                    sim.sleep(seconds(1) / 2).await;
                }
                assert!(matches!(
                    bots[0].events.borrow().last(),
                    Some(Event::Say(_) | Event::Verdict { send: true, .. })
                ));
                if crashes {
                    sim.crash(&bots[0].bot);
                }
                assert_eq!(said(&bots, 4).await, [answer], "{connection:?}");
                assert_eq!(said(&bots, 20).await, [""; 0]);
            });
        }
    }
}

#[test]
fn muted_bot_leaves_changes_to_the_others_after_its_first_refusal() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        bots[0].connection.set(Connection::Muted);
        for _ in 0..3 {
            for bot in &bots {
                bot.hear("ann", "tea++");
                sim.sleep(seconds(1) / 2).await;
            }
            sim.sleep(seconds(5)).await;
        }
        assert_eq!(
            said(&bots, 5).await,
            [2, 3].map(|score| format!("`tea` now has karma {score}."))
        );
    });
}

#[test]
fn error_yields_to_an_answer_and_does_not_swallow_a_slow_one() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot", "potbot"]).await;
        for (delay, expected) in [(1, &["rain"][..]), (10, &["Error: unknown", "rain"])] {
            bots[0].answer("!weather", "Error: unknown");
            bots[1].answer("!weather", "Error: unknown");
            let cause = bots[2].hear("ann", "!weather");
            sim.sleep(seconds(delay)).await;
            bots[2].output(cause, "rain");
            assert_eq!(said(&bots, 10).await, expected);
        }
    });
}

#[test]
fn unknown_command_yields_to_another_bots_error() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        let cause = bots[0].hear("ann", "!weather");
        bots[0].output_with("Error: not a valid command", |output| {
            output.cause = cause;
            output.is_unknown_command = true;
        });
        sim.sleep(seconds(1) / 2).await;
        bots[1].answer("!weather", "Error: name a city");
        assert_eq!(said(&bots, 10).await, ["Error: name a city"]);
    });
}

#[test]
fn plugins_answer_replaces_the_reply_of_a_built_in_command_but_not_its_effect() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        bots[0].reconfigure(|config| config.karma = false);
        bots[0].answer("tea++", "local karma");
        sim.sleep(seconds(1)).await;
        bots[1].hear("ann", "tea++");
        assert_eq!(said(&bots, 10).await, ["local karma"]);
        assert_eq!(
            Karma::new(&bots[0].bot).get(&"tea".parse().unwrap()).await,
            Ok(1)
        );
    });
}

#[test]
fn feed_item_is_announced_once_although_the_bots_poll_half_an_hour_apart() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        bots[0].output(None, "news 1");
        assert_eq!(said(&bots, 1_800).await, ["news 1"]);
        for text in ["news 1", "news 2", "news 3"] {
            bots[1].output(None, text);
        }
        assert_eq!(said(&bots, 10).await, ["news 2", "news 3"]);
    });
}

#[test]
fn timer_is_announced_once_in_each_period_although_one_bot_starts_later() {
    for minutes in [10, 30, 60] {
        Sim::run(1, async |sim| {
            let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
            for period in 0..9 {
                for bot in bots.iter().take(period + 1) {
                    bot.output(None, "tea time");
                }
                assert_eq!(
                    said(&bots, 60 * minutes).await,
                    ["tea time"],
                    "{minutes} {period}"
                );
            }
        });
    }
}

#[test]
fn reminder_outlives_the_bot_that_has_acknowledged_it() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        bots[0].answer("!remind", "ok");
        sim.sleep(seconds(1)).await;
        let cause = bots[1].hear("ann", "!remind");
        bots[1].output(cause, "ok");
        assert_eq!(said(&bots, 60).await, ["ok"]);
        sim.crash(&bots[0].bot);
        bots[1].output(cause, "tea time");
        assert_eq!(said(&bots, 5).await, ["tea time"]);
    });
}

#[test]
fn plugins_do_not_answer_another_member() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        bots[0].output(bots[0].hear("mugbot", "https://tea.example"), "Title: Tea");
        assert_eq!(said(&bots, 10).await, [""; 0]);
        assert!(bots[0].has_logged(&bots[1]));
    });
}

#[test]
fn members_line_causes_no_output_in_another_channel_or_later() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        for nick in ["mugbot", "ann"] {
            let cause = bots[0].hear(nick, "good morning");
            bots[0].output_with(&format!("<{nick}> relayed"), |output| {
                output.cause = cause;
                output.target = "#milk".into();
            });
            sim.sleep(seconds(60)).await;
            bots[0].output(cause, &format!("<{nick}> late"));
        }
        assert_eq!(said(&bots, 5).await, ["<ann> relayed", "<ann> late"]);
    });
}

#[test]
fn members_line_is_not_relayed_to_another_network() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        bots[0].reconfigure(|config| config.network = "othernet".into());
        for network in ["testnet", "thirdnet"] {
            let sender = Sender {
                network: network.into(),
                nick: "mugbot".into(),
            };
            bots[0].output_with(network, |output| output.relayed_from = Some(sender));
        }
        assert_eq!(said(&bots, 5).await, ["thirdnet"]);
    });
}

#[test]
fn reader_answers_unless_another_member_does() {
    Sim::run(1, async |sim| {
        let [voter] = irc_bots(&sim, ["teabot"]).await;
        let bots = [voter.admit("mugbot", InvitedRole::Reader).await, voter];
        bots[0].answer("!dice", "reader");
        bots[1].answer("!dice", "voter");
        assert_eq!(said(&bots, 10).await, ["voter"]);
        bots[0].answer("!dice", "reader");
        assert_eq!(said(&bots, 2).await, ["reader"]);
        bots[0].hear("ann", "!karma tea");
        assert_eq!(said(&bots, 2).await, ["`tea` has karma 0."]);
    });
}

#[test]
fn leaving_bot_answers_what_no_other_bot_answers() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        let [leaver, other] = &bots;
        // The departure waits for a minute, because the other bot stores nothing.
        sim.fill_disk(&other.bot, seconds(600));
        leaver.bot.map("facts").put("tea", &1).await.unwrap();
        let _departure = leaver.bot.leave();

        leaver.answer("!dice", "leaver");
        other.answer("!dice", "other");
        assert_eq!(said(&bots, 10).await, ["other"]);
        leaver.answer("!dice", "leaver");
        assert_eq!(said(&bots, 2).await, ["leaver"]);
        leaver.hear("ann", "!karma tea");
        assert_eq!(said(&bots, 2).await, ["`tea` has karma 0."]);
    });
}

#[test]
fn reader_answers_if_the_holder_fails() {
    for crashes in [false, true] {
        Sim::run(1, async |sim| {
            let [voter] = irc_bots(&sim, ["teabot"]).await;
            let bots = [voter.admit("mugbot", InvitedRole::Reader).await, voter];
            bots[1].connection.set(Connection::Stalled);
            bots[0].answer("!dice", "reader");
            bots[1].answer("!dice", "voter");
            assert_eq!(said(&bots, 1).await, [""; 0]);
            if crashes {
                sim.crash(&bots[1].bot);
            }
            assert_eq!(said(&bots, 4).await, ["reader"], "{crashes}");
        });
    }
}

#[test]
fn one_answer_is_given_over_slow_links_also_while_a_member_is_silent() {
    Sim::run(1, async |sim| {
        let [voter] = irc_bots(&sim, ["teabot"]).await;
        let silent = voter.admit("urnbot", InvitedRole::Learner).await;
        let learner = voter.admit("potbot", InvitedRole::Learner).await;
        let reader = voter.admit("mugbot", InvitedRole::Reader).await;
        let bots = [voter, learner, reader];
        sim.with_network(|net| net.set_latency(seconds(7) / 10));
        bots.iter().for_each(|one| sim.reset_connections(&one.bot));
        sim.sleep(seconds(60)).await;
        // Every claim now takes the whole window.
        sim.pause(&silent.bot, seconds(60));

        bots[0].answer("!dice", "4");
        bots[1].answer("!dice", "Error: unknown");
        bots[2].answer("!dice", "6");
        assert_eq!(said(&bots, 10).await, ["4"]);
        for bot in &bots[..2] {
            bot.answer("!coin", "Error: unknown");
        }
        assert_eq!(said(&bots, 20).await, ["Error: unknown"]);
    });
}

#[test]
fn session_is_not_silent_while_a_verdict_takes_long() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        sim.with_network(|net| net.set_latency(seconds(7) / 10));
        sim.reset_connections(&bots[0].bot);
        sim.sleep(seconds(60)).await;
        bots[0].events.take();
        // The error waits for a bot that could decode the line, and then for one with an answer.
        bots[0].answer("!caf\u{fffd}", "Error: unknown");
        for _ in 0..2 {
            assert_eq!(said(&bots, 5).await, [""; 0]);
            assert!(matches!(bots[0].events.take()[..], [Event::Log { .. }]));
        }
        assert_eq!(said(&bots, 10).await, ["Error: unknown"]);
    });
}

#[test]
fn former_member_answers() {
    Sim::run(1, async |sim| {
        let [voter] = irc_bots(&sim, ["teabot"]).await;
        let bots = [voter.admit("mugbot", InvitedRole::Learner).await];
        bots[0].bot.leave().await.unwrap();
        sim.sleep(seconds(30)).await;
        assert!(!bots[0].bot.status().await.unwrap().is_member);
        bots[0].answer("!dice", "4");
        assert_eq!(said(&bots, 1).await, ["4"]);
        bots[0].hear("ann", "!karma tea");
        assert_eq!(said(&bots, 1).await, ["`tea` has karma 0."]);
    });
}

#[test]
fn repeated_line_is_answered_in_a_new_session_and_after_a_restore() {
    Sim::run(1, async |sim| {
        let mut bots = irc_bots(&sim, ["teabot"]).await;
        let backup = sim.back_up(&bots[0].bot);
        for is_restored in [false, false, true, false] {
            bots[0].session.abort();
            let mut bot = bots[0].bot.clone();
            if is_restored {
                bot = sim.restore(&bot, &backup).await;
            }
            bots[0] = IrcBot::open(&sim, &bot, "teabot");
            bots[0].answer("!dice", "4");
            bots[0].hear("ann", "!karma tea");
            assert_eq!(said(&bots, 3).await.len(), 2);
        }
    });
}

#[test]
fn bot_with_a_new_session_does_not_double_a_repeated_line() {
    Sim::run(1, async |sim| {
        let mut bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        for _ in 0..3 {
            for bot in &bots {
                bot.answer("!dice", "4");
                sim.sleep(seconds(1)).await;
            }
            assert_eq!(said(&bots, 5).await, ["4"]);
            bots[0].session.abort();
            bots[0] = IrcBot::open(&sim, &bots[0].bot, "teabot");
        }
    });
}

/// Lets `member` hold a stage of the first occurrence of a line, as a modified client could.
async fn hold(member: &IrcBot, stage: &str, kind_nick_and_text: &str) -> ClaimOutcome {
    let group = format!("chat testnet {CHANNEL}");
    let hash = blake3::hash(format!("{group}\n{kind_nick_and_text}").as_bytes());
    let key = format!("{stage} {hash} 0");
    member.bot.claim(&group, &key, DAY).await.unwrap()
}

#[test]
fn member_that_never_releases_a_line_delays_its_answer_by_twenty_seconds() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        let _held = hold(&bots[1], "answer", "line ann !dice").await;
        bots[0].answer("!dice", "4");
        assert_eq!(said(&bots, 19).await, [""; 0]);
        assert_eq!(said(&bots, 2).await, ["4"]);
        assert!(bots[0].has_logged(&bots[1]));
    });
}

#[test]
fn commands_that_a_member_never_releases_do_not_block_later_ones() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        let mut held = Vec::new();
        for number in 0..70 {
            let text = format!("tea{number}++");
            held.push(hold(&bots[1], "run", &format!("line ann {text}")).await);
            bots[0].hear("ann", &text);
        }
        assert_eq!(said(&bots, 21).await, [""; 0]);
        assert!(bots[0].has_logged(&bots[1]));

        bots[0].hear("ann", "!karma tea0");
        assert_eq!(said(&bots, 2).await, ["`tea0` has karma 0."]);
    });
}

#[test]
fn custom_claim_waits_for_a_holder_for_two_minutes() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        let _held = hold(&bots[1], "run", "custom ann why?").await;
        let start = sim.now();
        let question = Message::in_channel(CHANNEL, "ann", "why?");
        assert!(bots[0].chat.claim(question).await.unwrap().is_none());
        assert_eq!(sim.now().since(start).as_secs(), 120);

        sim.sleep(seconds(1)).await;
        assert!(bots[0].has_logged(&bots[1]));
    });
}

#[test]
fn flood_of_causes_and_output_loses_no_line() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot"]).await;
        let forgotten = bots[0].hear("ann", "first");
        for number in 0..1_100 {
            bots[0].hear("ann", &number.to_string());
        }
        for number in 0..300 {
            bots[0].output(forgotten, &number.to_string());
        }
        assert_eq!(said(&bots, 10).await.len(), 300);
    });
}
