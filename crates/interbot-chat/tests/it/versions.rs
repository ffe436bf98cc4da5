//! `history`, `undo` and `revert` among bots that have received different versions of a factoid.

use std::time::Duration;

use interbot::api::{self, InvitedRole};
use interbot::sim::Sim;
use interbot_chat::{Facts, Message, Role};

use crate::support::{
    CHANNEL, ChatBot, assert_contains, community, millis, paste, seconds, visible,
};

async fn admit(sim: &Sim, voter: &ChatBot, name: &str, role: InvitedRole) -> ChatBot {
    let invite = api::Invite::new().with_role(role);
    let invitation = voter.bot.request(invite).await.unwrap();
    let bot = ChatBot::open(sim, &sim.join(name, invitation).await, name);
    sim.sleep(seconds(30)).await;
    bot
}

/// Lets cleo teach `key` through `bot`, and eve overwrite it.
async fn vandalise(bot: &ChatBot, key: &str) {
    bot.ask("cleo", &format!("learn {key} = good")).await;
    bot.ask("eve", &format!("learn {key} = spam")).await;
}

/// Returns a bot that has the good text of `tea`, and one that has joined after the vandalism.
async fn old_and_new_bot(sim: &Sim) -> [ChatBot; 2] {
    let [old] = community(sim, ["old"]).await;
    vandalise(&old, "tea").await;
    let new = admit(sim, &old, "new", InvitedRole::Learner).await;
    [old, new]
}

/// Passes a trusted user's message to `bots` in turn, and returns all their answers.
async fn say_in_turn(sim: &Sim, bots: &[&ChatBot], nick: &str, text: &str) -> Vec<String> {
    let known: Vec<_> = bots.iter().map(|bot| bot.lines().len()).collect();
    for bot in bots {
        let message = Message::in_channel(CHANNEL, nick, text).with_role(Role::Trusted);
        bot.chat.handle_message(message);
        sim.sleep(Duration::from_millis(200)).await;
    }
    sim.sleep(seconds(15)).await;

    let answers = bots.iter().zip(known);
    let lines = answers.flat_map(|(bot, known)| bot.lines().split_off(known));
    lines.map(visible).collect()
}

/// Returns the text of a factoid, which is empty if there is none.
pub(crate) async fn text(bot: &ChatBot, key: &str) -> String {
    let fact = Facts::new(&bot.bot).get(&key.parse().unwrap()).await;
    fact.unwrap().map(|fact| fact.text).unwrap_or_default()
}

#[test]
fn new_bot_leaves_a_command_to_one_that_has_the_earlier_version() {
    for (command, expected) in [
        ("!undo tea", "Restored `tea` to \"good\" by cleo."),
        ("!undo tea #2", "Restored `tea` to \"good\" by cleo."),
        ("!revert eve", "Reverted 1 factoid that eve had changed."),
    ] {
        Sim::run(1, async |sim| {
            let [old, new] = old_and_new_bot(&sim).await;
            let answers = say_in_turn(&sim, &[&new, &old], "dan", command).await;
            assert_eq!(answers, [expected]);
            assert_eq!(text(&new, "tea").await, "good");
        });
    }
}

#[test]
fn bot_that_was_offline_does_not_restore_an_outdated_version() {
    for command in ["!undo tea", "!undo tea #2", "!revert eve"] {
        Sim::run(1, async |sim| {
            let [online, offline] = community(&sim, ["online", "offline"]).await;
            online.ask("ann", "learn tea = ancient").await;
            online.ask("ann", "learn tea = outdated").await;
            sim.stop(&offline.bot).await;
            vandalise(&online, "tea").await;
            sim.sleep(seconds(600)).await;
            let offline = ChatBot::open(&sim, &sim.restart(&offline.bot).await, "offline");
            sim.sleep(seconds(60)).await;
            assert_contains(offline.command("history tea").await, "#2: \"outdated\"");

            let answers = say_in_turn(&sim, &[&offline, &online], "dan", command).await;
            assert_eq!(answers.len(), 1, "{answers:?}");
            assert_eq!(text(&offline, "tea").await, "good", "{command}");
        });
    }
}

#[test]
fn any_bot_with_the_earlier_version_stands_in_for_the_one_that_stored_the_change() {
    for command in ["!undo tea", "!revert eve"] {
        Sim::run(1, async |sim| {
            let [author] = community(&sim, ["author"]).await;
            let old = admit(&sim, &author, "old", InvitedRole::Learner).await;
            vandalise(&author, "tea").await;
            let new = admit(&sim, &author, "new", InvitedRole::Learner).await;

            let answers = say_in_turn(&sim, &[&new, &old], "dan", command).await;
            assert_eq!(answers.len(), 1, "{answers:?}");
            assert_eq!(text(&new, "tea").await, "good", "{command}");
        });
    }
}

#[test]
fn undo_that_waits_does_not_reverse_a_correction() {
    for command in ["!undo tea", "!undo tea #2"] {
        // The correction arrives during the wait for better versions, the claim, or after both.
        for delay_ms in (100..=2_000).step_by(100) {
            Sim::run(1, async |sim| {
                let [absent, present] = community(&sim, ["absent", "present"]).await;
                vandalise(&absent, "tea").await;
                let correct = async {
                    sim.sleep(Duration::from_millis(delay_ms)).await;
                    let key = "tea".parse().unwrap();
                    let facts = Facts::new(&present.bot);
                    facts.learn(&key, "better", "ann").await.unwrap();
                };
                let bots = [&present];
                let undo = say_in_turn(&sim, &bots, "dan", command);
                let (answers, ()) = futures_util::future::join(undo, correct).await;

                assert_eq!(answers.len(), 1, "{answers:?}");
                assert_eq!(text(&absent, "tea").await, "better", "{delay_ms} ms");
            });
        }
    }
}

#[test]
fn pasted_undos_each_go_to_the_bot_with_the_version_and_precede_a_lock() {
    Sim::run(1, async |sim| {
        // Only `old` has the good text of `tea`, and only `new` that of `milk`.
        let [old, new] = old_and_new_bot(&sim).await;
        old.ask("ann", "learn milk = stale").await;
        sim.stop(&old.bot).await;
        vandalise(&new, "milk").await;
        let mut old = ChatBot::open(&sim, &sim.restart(&old.bot).await, "old");
        old.lag = millis(200);
        sim.sleep(seconds(60)).await;

        let bots = [old, new];
        let lines = ["!undo tea", "!lock tea", "!undo milk"];
        let answers = paste(&sim, &bots, "dan", Role::Trusted, &lines).await;
        assert_eq!(answers.len(), 3, "{answers:?}");
        for key in ["tea", "milk"] {
            assert_eq!(text(&bots[0], key).await, "good", "{answers:?}");
        }
        assert_contains(bots[0].ask("eve", "forget tea").await, "is locked");
    });
}

#[test]
fn history_comes_from_the_bot_with_more_versions() {
    Sim::run(1, async |sim| {
        let [old, new] = old_and_new_bot(&sim).await;
        let lines = say_in_turn(&sim, &[&new, &old], "dan", "!history tea").await;
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert_contains(&lines[1], "#2: \"good\"");

        new.ask("eve", "forget tea").await;
        let lines = say_in_turn(&sim, &[&new, &old], "dan", "!history tea").await;
        assert_eq!(lines.len(), 3, "{lines:?}");
        assert_contains(&lines[2], "#3: \"good\"");
    });
}

#[test]
fn reader_with_more_versions_causes_no_second_answer() {
    Sim::run(1, async |sim| {
        let [author] = community(&sim, ["author"]).await;
        let reader = admit(&sim, &author, "reader", InvitedRole::Reader).await;
        author.ask("ann", "learn tea = ancient").await;
        vandalise(&author, "tea").await;
        let new = admit(&sim, &author, "new", InvitedRole::Learner).await;

        let lines = say_in_turn(&sim, &[&reader, &new], "dan", "!history tea").await;
        assert_eq!(lines.len(), 1, "{lines:?}");
    });
}

#[test]
fn revert_combines_the_versions_of_several_bots() {
    Sim::run(1, async |sim| {
        let [old, new] = old_and_new_bot(&sim).await;
        sim.crash(&old.bot);
        vandalise(&new, "milk").await;
        new.ask("eve", "learn pills = spam").await;
        sim.sleep(seconds(600)).await;
        let old = ChatBot::open(&sim, &sim.restart(&old.bot).await, "old");
        sim.sleep(seconds(60)).await;

        assert_eq!(
            say_in_turn(&sim, &[&new, &old], "dan", "!revert eve").await,
            ["Reverted 3 factoids that eve had changed. \
              Forgotten, as no earlier text was found: `pills`."]
        );
        for (key, expected) in [("tea", "good"), ("milk", "good"), ("pills", "")] {
            assert_eq!(text(&old, key).await, expected);
        }
    });
}

#[test]
fn second_revert_restores_what_a_new_bot_has_forgotten() {
    Sim::run(1, async |sim| {
        let [old, new] = old_and_new_bot(&sim).await;
        assert_contains(new.command("revert eve").await, "found: `tea`.");
        assert_eq!(text(&old, "tea").await, "");

        assert_eq!(
            say_in_turn(&sim, &[&new, &old], "dan", "!revert eve").await,
            ["Reverted 1 factoid that eve had changed."]
        );
        assert_eq!(text(&new, "tea").await, "good");
    });
}

#[test]
fn revert_keeps_a_text_that_the_vandal_has_only_repeated() {
    for commands in [
        &["learn tea = good"][..],
        &["undo tea #1"],
        &["learn tea = spam", "undo tea"],
    ] {
        Sim::run(1, async |sim| {
            let [old] = community(&sim, ["old"]).await;
            old.ask("cleo", "learn tea = good").await;
            for command in commands {
                old.ask("eve", command).await;
            }
            let new = admit(&sim, &old, "new", InvitedRole::Learner).await;

            let answers = say_in_turn(&sim, &[&new, &old], "dan", "!revert eve").await;
            assert_eq!(answers, ["Reverted 0 factoids that eve had changed."]);
            assert_eq!(text(&old, "tea").await, "good", "{commands:?}");
        });
    }
}

#[test]
fn revert_does_not_bring_back_a_text_that_was_forgotten_before_the_vandal_came() {
    for is_forgotten_again in [false, true] {
        Sim::run(1, async |sim| {
            let [online, offline] = community(&sim, ["online", "offline"]).await;
            online.ask("mallory", "learn cleo = her address").await;
            sim.stop(&offline.bot).await;
            online.ask("cleo", "forget cleo").await;
            online.ask("eve", "learn cleo = spam").await;
            if is_forgotten_again {
                online.ask("eve", "forget cleo").await;
            }
            sim.sleep(seconds(600)).await;
            let offline = ChatBot::open(&sim, &sim.restart(&offline.bot).await, "offline");
            sim.sleep(seconds(60)).await;

            for moderator in ["ann", "dan"] {
                say_in_turn(&sim, &[&offline, &online], moderator, "!revert eve").await;
                assert_eq!(text(&online, "cleo").await, "");
            }
        });
    }
}

#[test]
fn revert_does_not_take_a_new_text_for_a_restored_one() {
    for (user, expected, ending) in [
        ("eve", "", "no earlier text was found: `pills`."),
        ("cleo", "new", "changed by another user since: `pills`."),
    ] {
        Sim::run(1, async |sim| {
            let [bot] = community(&sim, ["teabot"]).await;
            bot.ask("eve", "learn pills = spam").await;
            let rewrite = async {
                sim.sleep(seconds(1)).await;
                let key = "pills".parse().unwrap();
                Facts::new(&bot.bot).learn(&key, "new", user).await.unwrap();
            };
            let bots = [&bot];
            let revert = say_in_turn(&sim, &bots, "dan", "!revert eve");
            let (answers, ()) = futures_util::future::join(revert, rewrite).await;

            assert_contains(&answers[0], ending);
            assert_eq!(text(&bot, "pills").await, expected);
        });
    }
}

#[test]
fn revert_is_finished_by_another_bot_if_the_first_dies() {
    Sim::run(1, async |sim| {
        let [old, new] = old_and_new_bot(&sim).await;
        old.ask("eve", "learn pills = spam").await;
        let crash = async {
            sim.sleep(Duration::from_millis(700)).await;
            sim.crash(&new.bot);
        };
        let bots = [&new, &old];
        let revert = say_in_turn(&sim, &bots, "dan", "!revert eve");
        let (answers, ()) = futures_util::future::join(revert, crash).await;

        assert_eq!(answers.len(), 1, "{answers:?}");
        assert_contains(&answers[0], "Reverted 2 factoids");
        assert_eq!(text(&old, "tea").await, "good");
    });
}

#[test]
fn revert_names_the_keys_that_it_skips() {
    Sim::run(1, async |sim| {
        let [old] = community(&sim, ["old"]).await;
        old.ask("cleo", "learn sugar = good").await;
        old.ask("eve", "forget sugar").await;
        let new = admit(&sim, &old, "new", InvitedRole::Learner).await;
        for key in ["tea", "milk", "repaired"] {
            vandalise(&new, key).await;
        }
        new.command("lock tea").await;
        new.ask("mallory", "learn milk = more spam").await;
        new.ask("cleo", "undo repaired").await;

        assert_eq!(
            new.command("revert eve").await,
            "Reverted 0 factoids that eve had changed. Skipped, as locked: `tea`. \
             Skipped, as changed by another user since: `milk`. \
             Still forgotten, as no earlier text was found: `sugar`."
        );
    });
}

#[test]
fn second_undo_does_not_bring_the_vandalism_back() {
    Sim::run(1, async |sim| {
        let [old, new] = old_and_new_bot(&sim).await;
        old.ask("ann", "learn pills = bitter").await;
        old.ask("ann", "forget pills").await;
        old.ask("eve", "learn pills = spam").await;
        old.command("lock tea").await;
        old.command("unlock tea").await;

        for (key, expected) in [("tea", "good"), ("pills", "")] {
            let command = format!("!undo {key}");
            say_in_turn(&sim, &[&old, &new], "cleo", &command).await;
            let answers = say_in_turn(&sim, &[&new, &old], "dan", &command).await;
            assert_eq!(answers.len(), 1, "{answers:?}");
            assert_contains(&answers[0], "has already been undone by cleo");
            assert_eq!(text(&old, key).await, expected);
        }
        assert_contains(old.ask("dan", "undo tea #2").await, "to \"spam\"");
    });
}

#[test]
fn many_long_keys_do_not_push_a_skipped_one_out_of_the_answer() {
    Sim::run(1, async |sim| {
        let [bot] = community(&sim, ["teabot"]).await;
        for number in 0..25 {
            let key = format!("{number}{}", "x".repeat(400));
            bot.ask("eve", &format!("learn {key} = spam")).await;
        }
        vandalise(&bot, "tea").await;
        bot.command("lock tea").await;

        let lines = say_in_turn(&sim, &[&bot], "dan", "!revert eve").await;
        assert_contains(lines.join(" "), "and 20 more. Skipped, as locked: `tea`.");
    });
}

fn post(bots: &[ChatBot], nick: &str, lines: &[&str]) {
    for &line in lines {
        let message = Message::in_channel(CHANNEL, nick, line);
        for bot in bots {
            bot.chat.handle_message(message.clone());
        }
    }
}

#[test]
fn repair_waits_for_pasted_vandalism_but_not_for_long() {
    for (line, repair, expected) in [
        ("!learn tea = spam", "!revert eve", ""),
        ("!learn tea = spam", "!learn tea = good", "good"),
        ("!undo tea #9", "!learn tea = good", "good"),
    ] {
        Sim::run(1, async |sim| {
            let bots = community(&sim, ["teabot", "mugbot"]).await;
            sim.with_network(|net| net.set_latency(millis(50)));
            post(&bots, "eve", &[line; 9]);
            paste(&sim, &bots, "dan", Role::Trusted, &[repair]).await;
            assert_eq!(text(&bots[0], "tea").await, expected, "{line}, {repair}");
        });
    }
}

#[test]
fn queued_undo_reverses_a_later_change_only_if_it_is_the_senders() {
    for line in ["!what tea", "!learn tea = oops"] {
        Sim::run(1, async |sim| {
            let bots = old_and_new_bot(&sim).await;
            post(&bots, "dan", &["!undo x", "!what x", line, "!undo tea"]);
            sim.sleep(seconds(1)).await;
            bots[0].ask("bob", "learn tea = better").await;
            assert_eq!(text(&bots[0], "tea").await, "better", "{line}");
        });
    }
}

#[test]
fn reader_answers_soon_after_the_senders_change() {
    Sim::run(1, async |sim| {
        let [voter] = community(&sim, ["voter"]).await;
        let reader = admit(&sim, &voter, "reader", InvitedRole::Reader).await;
        let bots = [voter, reader];
        post(&bots, "dan", &["!learn tea = hot", "reader: what tea"]);
        sim.sleep(seconds(1)).await;
        assert_eq!(bots[1].texts(), ["tea = hot"]);
    });
}

#[test]
fn failed_undo_delays_nothing_on_a_lone_bot() {
    Sim::run(1, async |sim| {
        let bots = community(&sim, ["teabot"]).await;
        post(&bots, "dan", &["!undo tea", "!learn tea = hot"]);
        sim.sleep(millis(500)).await;
        assert_eq!(text(&bots[0], "tea").await, "hot");
    });
}

#[test]
fn text_that_its_author_has_forgotten_is_only_for_trusted_users() {
    Sim::run(1, async |sim| {
        let [ann, bob] = community(&sim, ["ann", "bob"]).await;
        ann.ask("cleo", "learn wiki = good").await;
        ann.ask("dan", "learn wiki = hunter2 typo").await;
        ann.ask("dan", "learn wiki = hunter2").await;
        let reply = bob.ask("Dan", "forget wiki").await;
        assert!(!reply.contains("hunter2"), "{reply}");

        // The `forget` has expired by then, but the text that another bot has stored has not.
        for days in [0, 31] {
            sim.fast_forward(Duration::from_hours(24 * days)).await;
            for bot in [&ann, &bob] {
                for command in ["history wiki", "undo wiki #2", "undo wiki #3"] {
                    let reply = bot.ask("eve", command).await;
                    assert!(!reply.contains("hunter2"), "{command}: {reply}");
                }
                let history = bot.ask_as("olga", Role::Trusted, "history wiki").await;
                assert_contains(history, "hunter2");
                assert_eq!(text(bot, "wiki").await, "");
                if days == 0 {
                    assert_contains(bot.ask("eve", "history wiki").await, "good");
                }
            }
        }

        // What a trusted user has restored, and somebody else has forgotten, is no secret.
        bob.ask_as("olga", Role::Trusted, "undo wiki").await;
        bob.ask("eve", "forget wiki").await;
        bob.ask("joe", "undo wiki").await;
        assert_eq!(text(&bob, "wiki").await, "hunter2");
    });
}

#[test]
fn bot_that_has_missed_a_forget_hides_the_text_too() {
    Sim::run(1, async |sim| {
        let [ann, bob] = community(&sim, ["ann", "bob"]).await;
        ann.ask("dan", "learn wiki = hunter2").await;
        ann.ask("joe", "learn tea = ancient").await;
        ann.ask("dan", "learn tea = hot").await;
        sim.stop(&bob.bot).await;
        for command in ["forget wiki", "learn wiki = public", "learn tea = cold"] {
            ann.ask("dan", command).await;
        }
        let bob = ChatBot::open(&sim, &sim.restart(&bob.bot).await, "bob");
        sim.settle().await;

        for bot in [&ann, &bob] {
            assert_eq!(text(bot, "wiki").await, "public");
            for command in ["history wiki", "undo wiki #3"] {
                let reply = bot.ask("eve", command).await;
                assert!(!reply.contains("hunter2"), "{command}: {reply}");
            }
        }
        assert_contains(bob.ask("eve", "undo wiki").await, "Only a trusted user");
        assert_contains(bob.ask("dan", "undo tea").await, "hot");
    });
}

#[test]
fn undo_skips_a_text_that_a_vandal_has_forgotten() {
    Sim::run(1, async |sim| {
        let [bot] = community(&sim, ["teabot"]).await;
        vandalise(&bot, "tea").await;
        bot.ask("eve", "forget tea").await;
        bot.ask("joe", "undo tea").await;
        assert_eq!(text(&bot, "tea").await, "good");
    });
}

#[test]
fn author_who_forgets_a_vandals_text_retracts_none_of_their_own() {
    Sim::run(1, async |sim| {
        let [bot] = community(&sim, ["teabot"]).await;
        vandalise(&bot, "tea").await;
        assert_contains(bot.ask("cleo", "forget tea").await, "spam");
        bot.ask("joe", "undo tea #3").await;
        assert_eq!(text(&bot, "tea").await, "good");
    });
}
