//! A channel that only one of its bots lists as separate.

use interbot::sim::Sim;
use interbot_chat::{Facts, Message};

use crate::support::{CHANNEL, ChatBot, broadcast, community, seconds};

const RECORDS: &str = "chat-separate-channels";

async fn list(sim: &Sim, bot: &ChatBot, channels: &[&str]) {
    let channels = channels.iter().map(ToString::to_string).collect();
    bot.reconfigure(|config| config.separate_channels = channels);
    sim.sleep(seconds(2)).await;
}

/// Teaches a new factoid in `channel` through `bot`, and returns `true` if it is not common.
async fn is_separate(sim: &Sim, bot: &ChatBot, channel: &str) -> bool {
    let key = format!("key{}", sim.now().as_nanos());
    let message = Message::in_channel(channel, "ann", format!("!learn {key} = secret"));
    let answers = broadcast(sim, std::slice::from_ref(bot), message, seconds(8)).await;
    assert!(answers[0].text.contains("Learned"), "{answers:?}");
    let common = Facts::new(&bot.bot).get(&key.parse().unwrap()).await;
    common.unwrap().is_none()
}

#[test]
fn other_bots_follow_in_that_channel_and_network_until_the_setting_changes() {
    Sim::run(1, async |sim| {
        let [teabot, mugbot] = community(&sim, ["teabot", "mugbot"]).await;
        list(&sim, &teabot, &["#TEA", "#elsewhere"]).await;
        assert!(is_separate(&sim, &mugbot, CHANNEL).await);
        assert!(is_separate(&sim, &mugbot, CHANNEL).await);
        assert_eq!(mugbot.times_logged(CHANNEL), 1);
        assert!(!is_separate(&sim, &mugbot, "#elsewhere").await);

        let abroad = ChatBot::open(&sim, &mugbot.bot, "mugbot");
        abroad.reconfigure(|config| config.network = "other".into());
        assert!(!is_separate(&sim, &abroad, CHANNEL).await);

        list(&sim, &teabot, &["#tea,"]).await;
        list(&sim, &teabot, &["*"]).await;
        assert!(is_separate(&sim, &mugbot, CHANNEL).await);
        list(&sim, &teabot, &["#elsewhere"]).await;
        assert!(!is_separate(&sim, &mugbot, CHANNEL).await);
    });
}

#[test]
fn record_outlasts_its_bots_absence_until_a_start_without_the_setting() {
    Sim::run(1, async |sim| {
        let [teabot, mugbot] = community(&sim, ["teabot", "mugbot"]).await;
        list(&sim, &teabot, &[CHANNEL]).await;
        sim.stop(&teabot.bot).await;
        sim.stop(&mugbot.bot).await;
        let mugbot = ChatBot::open(&sim, &sim.restart(&mugbot.bot).await, "mugbot");
        sim.sleep(seconds(30)).await;
        assert!(is_separate(&sim, &mugbot, CHANNEL).await);

        ChatBot::open(&sim, &sim.restart(&teabot.bot).await, "teabot");
        sim.sleep(seconds(30)).await;
        assert!(!is_separate(&sim, &mugbot, CHANNEL).await);
    });
}

#[test]
fn any_member_can_delete_the_record_of_a_bot_that_has_left() {
    Sim::run(1, async |sim| {
        let [teabot, mugbot, _] = community(&sim, ["teabot", "mugbot", "potbot"]).await;
        list(&sim, &teabot, &[CHANNEL]).await;
        teabot.bot.leave().await.unwrap();
        sim.sleep(seconds(60)).await;
        assert!(is_separate(&sim, &mugbot, CHANNEL).await);

        let records = mugbot.bot.map::<String>(RECORDS);
        let record = records.scan("").next().await.unwrap().unwrap();
        assert_eq!(mugbot.times_logged(&record.key), 1);
        assert_eq!(records.delete(&record.key).await, Ok(true));
        assert!(!is_separate(&sim, &mugbot, CHANNEL).await);
    });
}

#[test]
fn mistyped_setting_withdraws_no_record() {
    Sim::run(1, async |sim| {
        let [teabot, mugbot] = community(&sim, ["teabot", "mugbot"]).await;
        list(&sim, &teabot, &[CHANNEL]).await;
        teabot.reconfigure(|config| config.ping = false);
        list(&sim, &teabot, &["#tea,"]).await;
        assert!(is_separate(&sim, &mugbot, CHANNEL).await);
    });
}
