//! Exactly one bot answers a message in a channel.

use std::cell::RefCell;
use std::rc::Rc;

use interbot::sim::Sim;
use interbot_chat::{Chat, Event, Facts, Karma, Message, Role};

use crate::support::{
    CHANNEL, ChatBot, PASTE_TIME, broadcast, community, config, millis, paste, say, seconds,
};

async fn bots_that_know_tea<const N: usize>(sim: &Sim, names: [&str; N]) -> [ChatBot; N] {
    let bots = community(sim, names).await;
    Facts::new(&bots[0].bot)
        .learn(&"tea".parse().unwrap(), "hot", "ann")
        .await
        .unwrap();
    sim.settle().await;
    bots
}

/// Asks 50 questions of three bots that each take 20 s to answer. If `kill` is `true`, a bot that
/// is working on questions is killed halfway.
async fn ask_slow_bots(sim: &Sim, kill: bool) {
    let bots = community(sim, ["teabot", "mugbot", "potbot"]).await;
    let latest_holder = Rc::new(RefCell::new(None));
    for number in 0..50 {
        if kill && number == 25 {
            sim.crash(&latest_holder.take().unwrap());
        }
        let message = Message::in_channel(
            CHANNEL,
            format!("user{}", number % 7),
            format!("question {number}"),
        );
        for ChatBot { bot, chat, .. } in bots.iter().filter(|it| sim.is_running(&it.bot)) {
            let (bot, chat) = (bot.clone(), chat.clone());
            let (message, latest_holder) = (message.clone(), latest_holder.clone());
            sim.spawn(&bot.clone(), async move {
                if let Some(responder) = chat.claim(message).await.unwrap() {
                    latest_holder.replace(Some(bot.clone()));
                    bot.sleep(seconds(20)).await.unwrap();
                    responder.reply(&format!("answer {number:02}"));
                }
            });
        }
        sim.sleep(seconds(2)).await;
    }
    sim.sleep(seconds(120)).await;
    let mut answers: Vec<_> = bots.iter().flat_map(ChatBot::texts).collect();
    answers.sort();
    assert_eq!(
        answers,
        (0..50)
            .map(|number| format!("answer {number:02}"))
            .collect::<Vec<_>>()
    );
}

#[test]
fn three_slow_bots_answer_fifty_questions_once_each() {
    Sim::run(1, async |sim| ask_slow_bots(&sim, false).await);
}

#[test]
fn slow_bots_answer_once_each_when_the_answering_bot_is_killed() {
    for seed in 1..=3 {
        Sim::run(seed, async |sim| ask_slow_bots(&sim, true).await);
    }
}

#[test]
fn question_gets_one_answer_whatever_the_nicknames_and_prefixes() {
    Sim::run(1, async |sim| {
        let bots = bots_that_know_tea(&sim, ["teabot", "mugbot"]).await;
        bots[0].reconfigure(|config| {
            (config.nick, config.network) = (
                "@teabot:matrix.tea-drinkers.example".into(),
                "TestNet".into(),
            )
        });
        bots[1].reconfigure(|config| config.nick = "mugbot_".into());
        let mut stripped = Message::in_channel("#TEA", "ann", "!what tea");
        stripped.command = Some("what tea".into());
        bots[0].reconfigure(|config| config.prefix.clear());
        bots[0].chat.handle_message(stripped);
        bots[1]
            .chat
            .handle_message(Message::in_channel(CHANNEL, "ann", "!\x02what\x02  tea"));
        sim.sleep(seconds(30)).await;
        assert_eq!([bots[0].texts(), bots[1].texts()].concat(), ["tea = hot"]);
    });
}

#[test]
fn question_in_each_of_forty_channels_gets_one_answer() {
    Sim::run(1, async |sim| {
        let bots = bots_that_know_tea(&sim, ["teabot", "mugbot"]).await;
        let channels: Vec<_> = (10..50).map(|number| format!("#room{number}")).collect();
        for channel in &channels {
            broadcast(
                &sim,
                &bots,
                Message::in_channel(channel, "ann", "!what tea").with_role(Role::Trusted),
                seconds(0),
            )
            .await;
        }
        sim.sleep(seconds(100)).await;
        let mut targets: Vec<_> = bots
            .iter()
            .flat_map(ChatBot::lines)
            .map(|line| line.target)
            .collect();
        targets.sort();
        assert_eq!(targets, channels);
    });
}

#[test]
fn repeated_question_is_answered_each_time() {
    Sim::run(1, async |sim| {
        let mut bots = bots_that_know_tea(&sim, ["teabot", "mugbot", "potbot"]).await;
        for pause in [0, 0, 30, 100, 0, 200, 0] {
            assert_eq!(say(&sim, &bots, "ann", "!what tea").await, ["tea = hot"]);
            sim.sleep(seconds(pause)).await;
        }
        // A bot that restarts has not seen the earlier occurrences.
        bots[2] = ChatBot::open(&sim, &sim.restart(&bots[2].bot).await, "potbot");
        sim.settle().await;
        for _ in 0..4 {
            assert_eq!(say(&sim, &bots, "ann", "!what tea").await, ["tea = hot"]);
        }
    });
}

#[test]
fn vote_that_is_repeated_while_the_bots_forget_it_counts_once() {
    Sim::run(1, async |sim| {
        let mut bots = community(&sim, ["teabot", "mugbot"]).await;
        bots[1].lag = millis(300);

        for (count, interval_ms) in (1..).zip((129_990..130_200).step_by(20)) {
            let answers = paste(&sim, &bots, "ann", Role::Trusted, &["bob++"]).await;
            assert_eq!(answers, [format!("`bob` now has karma {count}.")]);
            sim.sleep(millis(interval_ms) - PASTE_TIME).await;
        }
    });
}

#[test]
fn same_question_to_each_bot_by_name_is_answered_by_each() {
    Sim::run(1, async |sim| {
        let bots = bots_that_know_tea(&sim, ["teabot", "mugbot"]).await;
        for text in ["teabot: what tea", "mugbot: what tea", "!what tea"] {
            assert_eq!(say(&sim, &bots, "ann", text).await, ["tea = hot"]);
        }
    });
}

#[test]
fn bot_that_receives_a_message_late_stays_silent() {
    Sim::run(1, async |sim| {
        let bots = bots_that_know_tea(&sim, ["teabot", "mugbot"]).await;
        let mut message = Message::in_channel("!room:tea.example", "@ann:tea.example", "!what tea");
        message.id = Some("$event".into());
        let answers = broadcast(&sim, &bots[..1], message.clone(), seconds(60)).await;
        assert_eq!(
            answers
                .iter()
                .map(|line| line.in_reply_to.as_deref())
                .collect::<Vec<_>>(),
            [Some("$event")]
        );
        assert_eq!(broadcast(&sim, &bots[1..], message, seconds(60)).await, []);
    });
}

#[test]
fn stopped_bot_delays_no_answer() {
    Sim::run(1, async |sim| {
        let bots = bots_that_know_tea(&sim, ["teabot", "mugbot"]).await;
        let message = Message::in_channel(CHANNEL, "ann", "a hard question");
        let _responder = bots[0].chat.claim(message.clone()).await.unwrap().unwrap();
        let next = bots[1].chat.claim(message);
        let (_, taken_over) =
            futures_util::future::join(sim.stop(&bots[0].bot), sim.timeout(seconds(2), next)).await;
        assert!(matches!(taken_over, Some(Ok(Some(_)))), "{taken_over:?}");
        let answers = broadcast(
            &sim,
            &bots[1..],
            Message::in_channel(CHANNEL, "ann", "!what tea"),
            seconds(2),
        )
        .await;
        assert_eq!(answers.len(), 1);
    });
}

#[test]
fn handler_that_has_replied_is_not_repeated_even_if_its_answer_is_never_sent() {
    Sim::run(1, async |sim| {
        let [teabot, mugbot] = bots_that_know_tea(&sim, ["teabot", "mugbot"]).await;
        let (chat, events) = Chat::open(&teabot.bot, config("teabot")).unwrap();
        let message = Message::in_channel(CHANNEL, "ann", "a hard question");
        chat.claim(message.clone())
            .await
            .unwrap()
            .unwrap()
            .reply("never sent");
        drop(events);
        let repeated = sim.timeout(seconds(2), mugbot.chat.claim(message)).await;
        assert!(matches!(repeated, Some(Ok(None))), "{repeated:?}");
    });
}

#[test]
fn each_side_of_a_partition_answers() {
    Sim::run(1, async |sim| {
        let bots = bots_that_know_tea(&sim, ["teabot", "mugbot", "potbot"]).await;
        sim.partition([&bots[0].bot, &bots[1].bot], [&bots[2].bot]);
        sim.sleep(seconds(300)).await;
        assert_eq!(say(&sim, &bots, "ann", "!what tea").await, ["tea = hot"; 2]);
    });
}

#[test]
fn flooding_visitor_is_ignored_and_delays_no_owner() {
    Sim::run(1, async |sim| {
        let [bot] = bots_that_know_tea(&sim, ["teabot"]).await;
        for _ in 0..1_000 {
            bot.chat
                .handle_message(Message::in_channel(CHANNEL, "eve", "!what tea"));
        }
        sim.sleep(seconds(3)).await;
        let known = bot.lines().len();
        bot.chat
            .handle_message(Message::private("olga", "karma").with_role(Role::Owner));
        sim.sleep(seconds(60)).await;
        let targets: Vec<_> = bot.lines().into_iter().map(|line| line.target).collect();
        assert_eq!((targets.len(), &*targets[known]), (11, "olga"));
        let times: Vec<_> = bot
            .events()
            .into_iter()
            .filter(|(_, event)| matches!(event, Event::Say(_)))
            .map(|(time, _)| time)
            .collect();
        assert!(
            times[10].since(times[0]) >= seconds(14),
            "four lines at once, then one every two seconds"
        );
    });
}

#[test]
fn visitor_who_asks_for_long_answers_delays_no_other_user_or_notice() {
    Sim::run(1, async |sim| {
        let [bot] = bots_that_know_tea(&sim, ["teabot"]).await;
        for version in 0..12 {
            let facts = Facts::new(&bot.bot);
            facts
                .learn(&"x".parse().unwrap(), &version.to_string(), "eve")
                .await
                .unwrap();
        }
        for _ in 0..100 {
            bot.chat
                .handle_message(Message::private("eve", "history x"));
            sim.sleep(seconds(3)).await;
        }
        bot.chat.handle_message(Message::private("ann", "what tea"));
        bot.chat.notify_owners("vote");
        sim.sleep(seconds(8)).await;
        assert!(bot.texts().contains(&"tea = hot".to_owned()));
        assert_eq!(bot.notices(), ["vote"]);
    });
}

/// Returns a message from a user without limits.
fn from_operator(text: &str) -> Message {
    Message::in_channel(CHANNEL, "ann", text).with_role(Role::Trusted)
}

#[test]
fn karma_votes_in_any_script_count_once_after_a_bot_has_missed_one() {
    for words in [["чай", "кот"], ["茶", "猫"], ["bär", "bör"], ["a🍵", "a☕"]] {
        Sim::run(1, async |sim| {
            let bots = community(&sim, ["teabot", "mugbot"]).await;
            let [one, other] = words.map(|word| from_operator(&format!("{word}++")));
            broadcast(&sim, &bots[..1], one.clone(), seconds(3)).await;
            // The bot that missed the vote bids first for the others, and so wins them.
            for bot in bots.iter().rev() {
                for _ in 0..10 {
                    bot.chat.handle_message(other.clone());
                    bot.chat.handle_message(one.clone());
                }
                sim.sleep(seconds(1) / 5).await;
            }
            sim.sleep(seconds(60)).await;
            for (word, score) in words.into_iter().zip([11, 10]) {
                let karma = Karma::new(&bots[0].bot);
                assert_eq!(karma.get(&word.parse().unwrap()).await.unwrap(), score);
            }
        });
    }
}

#[test]
fn different_questions_to_different_bots_are_both_answered() {
    for questions in [["你好吗", "什么是茶"], ["où", "oé"], ["🍵", "☕"]] {
        Sim::run(1, async |sim| {
            let bots = community(&sim, ["teabot", "mugbot"]).await;
            for (bot, question) in bots.iter().zip(questions) {
                let responder = bot.chat.claim(from_operator(question)).await.unwrap();
                responder.expect(question).reply("fine");
                sim.sleep(seconds(2)).await;
            }
        });
    }
}

#[test]
fn message_that_the_bots_decode_differently_gets_one_answer() {
    Sim::run(1, async |sim| {
        let bots = community(&sim, ["teabot", "mugbot"]).await;
        let as_latin1: String = "!karma чай".bytes().map(char::from).collect();
        for (texts, expected) in [
            (["!karma k\u{fffd}se", "!karma käse"], "käse"),
            (["!karma süd", "!karma s\u{fffd}d"], "süd"),
            (
                ["!karma b\u{fffd}r", "!karma b\u{fffd}r"],
                "not valid UTF-8",
            ),
            (["!karma чай", &as_latin1], "чай"),
        ] {
            let known = bots.each_ref().map(|bot| bot.texts().len());
            for (bot, text) in bots.iter().zip(texts) {
                assert!(bot.chat.handle_message(from_operator(text)));
                sim.sleep(seconds(1)).await;
            }
            sim.sleep(seconds(15)).await;
            let answers = [0, 1].map(|index| bots[index].texts().split_off(known[index]));
            assert!(
                matches!(&answers.concat()[..], [answer] if answer.contains(expected)),
                "{texts:?}: {answers:?}"
            );
        }
    });
}

/// Passes a line to `bots`, whose plugins answer every line, and returns their answers.
async fn echo(sim: &Sim, bots: &[ChatBot], nick: &str, text: &str) -> Vec<String> {
    let known: Vec<_> = bots.iter().map(|bot| bot.texts().len()).collect();
    for ChatBot { bot, chat, .. } in bots {
        let (chat, message) = (chat.clone(), Message::in_channel(CHANNEL, nick, text));
        sim.spawn(bot, async move {
            if let Some(responder) = chat.claim(message).await.unwrap() {
                responder.reply("hello");
            }
        });
    }
    sim.sleep(seconds(3)).await;
    let answers = bots.iter().zip(known);
    answers
        .flat_map(|(bot, known)| bot.texts().split_off(known))
        .collect()
}

#[test]
fn each_repetition_of_a_claimed_line_gets_one_answer() {
    Sim::run(1, async |sim| {
        let bots = community(&sim, ["teabot", "mugbot"]).await;
        for _ in 0..3 {
            assert_eq!(echo(&sim, &bots, "ann", "hello").await, ["hello"]);
        }
    });
}

#[test]
fn flooding_visitor_does_not_reach_a_handler() {
    Sim::run(1, async |sim| {
        let [teabot] = community(&sim, ["teabot"]).await;
        let mut handled = 0;
        for number in 0..50 {
            let message = Message::in_channel(CHANNEL, "eve", format!("!addquote {number}"));
            if let Some(responder) = teabot.chat.claim(message).await.unwrap() {
                responder.reply("");
                handled += 1;
            }
        }
        assert!((1..20).contains(&handled), "{handled}");
    });
}

#[test]
fn bots_do_not_answer_each_other() {
    Sim::run(1, async |sim| {
        let bots = bots_that_know_tea(&sim, ["teabot", "mugbot", "potbot"]).await;
        assert_eq!(echo(&sim, &bots, "MugBot", "hello").await, [""; 0]);
        assert_eq!(say(&sim, &bots, "mugbot", "!what tea").await, [""; 0]);

        bots[1].reconfigure(|config| config.nick = "mugbot_".into());
        sim.settle().await;
        assert_eq!(echo(&sim, &bots, "mugbot_", "hello").await, [""; 0]);
        assert_eq!(echo(&sim, &bots, "mugbot", "hello").await, ["hello"]);

        bots[1]
            .bot
            .request(interbot::api::Leave::new())
            .await
            .unwrap();
        sim.sleep(seconds(10)).await;
        assert_eq!(echo(&sim, &bots[..1], "mugbot_", "hello").await, ["hello"]);
    });
}

#[test]
fn member_that_records_an_owners_nickname_does_not_block_the_owners_commands() {
    Sim::run(1, async |sim| {
        let [teabot, mugbot] = community(&sim, ["teabot", "mugbot"]).await;
        mugbot.reconfigure(|config| config.nick = "olga".into());
        sim.settle().await;
        crate::support::assert_contains(teabot.command("remove mugbot").await, "mugbot");
        crate::support::assert_contains(teabot.command("members").await, "teabot");
    });
}

#[test]
fn flooding_visitor_is_logged_once() {
    Sim::run(1, async |sim| {
        let [ann] = community(&sim, ["ann"]).await;
        sim.sleep(seconds(20)).await;
        let mut claimed = 0;
        for number in 0..30 {
            let text = format!("!tell bob {number}");
            let message = Message::in_channel(CHANNEL, "eve", &text);
            claimed += usize::from(ann.chat.claim(message).await.unwrap().is_some());
        }
        assert_eq!(claimed, 10);

        sim.sleep(seconds(1)).await;
        let mut events = ann.events();
        events.retain(|(_, it)| matches!(it, Event::Log { text } if text.contains("eve, who")));
        assert_eq!(events.len(), 1);
    });
}
