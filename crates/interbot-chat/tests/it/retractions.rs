//! Texts that were taken back, at bots that have received different versions.

use interbot::api;
use interbot::sim::Sim;
use interbot_chat::{Message, Role};

use crate::support::{CHANNEL, ChatBot, assert_contains, community, millis, seconds};
use crate::versions::text;

async fn assert_hidden(bot: &ChatBot, secret: &str) {
    let before = text(bot, "wiki").await;
    for command in ["history wiki", "undo wiki", "undo wiki #2", "undo wiki #3"] {
        let reply = bot.ask("eve", command).await;
        assert!(!reply.contains(secret), "{command}: {reply}");
        if text(bot, "wiki").await != before {
            break;
        }
    }
    assert_contains(bot.command("history wiki").await, secret);
}

#[test]
fn retracted_text_is_hidden_at_a_bot_that_was_off_or_joins_later() {
    for way in ["author", "trusted user", "deletion"] {
        Sim::run(1, async |sim| {
            let [ann, bob, cleo] = community(&sim, ["ann", "bob", "cleo"]).await;
            ann.ask("dan", "learn wiki = hunter2").await;
            sim.stop(&cleo.bot).await;

            let reply = match way {
                "author" => bob.ask("dan", "forget wiki").await,
                "trusted user" => bob.ask_as("olga", Role::Trusted, "forget wiki").await,
                _ => {
                    let request = api::Delete::new("chat-facts", "wiki");
                    assert_eq!(interbot_chat::delete(&bob.bot, request).await, Ok(true));
                    String::new()
                }
            };
            assert!(!reply.contains("hunter2"), "{reply}");
            sim.sleep(seconds(1)).await;
            assert_hidden(&ann, "hunter2").await;

            bob.ask("joe", "learn wiki = public").await;
            let cleo = ChatBot::open(&sim, &sim.restart(&cleo.bot).await, "cleo");
            let new = ChatBot::open(&sim, &sim.admit("new", &ann.bot).await, "new");
            sim.sleep(seconds(30)).await;
            assert_hidden(&new, "hunter2").await;
            assert_hidden(&cleo, "hunter2").await;

            // Neither does a revert bring it back where the `forget` is unknown.
            cleo.command("revert eve").await;
            cleo.command("revert joe").await;
            assert_eq!(text(&cleo, "wiki").await, "", "{way}");
        });
    }
}

#[test]
fn bot_that_trusts_the_sender_records_a_forget_that_another_executes() {
    Sim::run(1, async |sim| {
        let [ann, bob] = community(&sim, ["ann", "bob"]).await;
        ann.ask("dan", "learn wiki = hunter2").await;
        ann.forget_events();

        let message = Message::in_channel(CHANNEL, "olga", "!forget wiki");
        ann.chat.handle_message(message.clone());
        sim.sleep(millis(900)).await;
        bob.chat.handle_message(message.with_role(Role::Trusted));
        sim.sleep(seconds(3)).await;

        assert_eq!(ann.texts(), ["Forgot `wiki`. `undo wiki` restores it."]);
        assert_hidden(&ann, "hunter2").await;
    });
}

#[test]
fn restore_by_a_trusted_user_ends_a_retraction_at_all_bots() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = community(&sim, ["ann", "bob", "cleo"]).await;
        ann.ask("dan", "learn wiki = good").await;
        sim.stop(&cleo.bot).await;
        bob.ask("dan", "forget wiki").await;
        bob.ask_as("olga", Role::Trusted, "undo wiki").await;
        bob.ask("eve", "learn wiki = spam").await;
        assert!(!bob.ask("joe", "history wiki").await.contains("hidden"));

        let cleo = ChatBot::open(&sim, &sim.restart(&cleo.bot).await, "cleo");
        sim.settle().await;
        cleo.ask("joe", "undo wiki").await;
        assert_eq!(text(&cleo, "wiki").await, "good");
    });
}

#[test]
fn text_that_was_only_replaced_can_be_restored_at_any_bot() {
    Sim::run(1, async |sim| {
        let [ann, bob] = community(&sim, ["ann", "bob"]).await;
        ann.ask("joe", "learn tea = hot").await;
        ann.ask("joe", "learn tea = oops").await;
        bob.ask("joe", "learn tea = oops again").await;
        assert!(!ann.ask("eve", "history tea").await.contains("hidden"));
        bob.ask("joe", "undo tea #3").await;
        assert_eq!(text(&ann, "tea").await, "hot");
    });
}

#[test]
fn forget_of_an_author_hides_the_text_without_a_record() {
    Sim::run(1, async |sim| {
        let [bot] = community(&sim, ["teabot"]).await;
        bot.ask("dan", "learn wiki = hunter2").await;
        bot.ask("dan", "forget wiki").await;

        let records = bot.bot.map::<String>("chat-retractions");
        let [record] = &records.scan("").collect_valid().await.unwrap()[..] else {
            panic!("one version is retracted");
        };
        records.delete(&record.key).await.unwrap();
        assert_hidden(&bot, "hunter2").await;
    });
}
