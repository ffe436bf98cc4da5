//! Restored backups, wrong clocks and absent members, none of which may destroy data, fork the
//! ledger or keep a bot from starting.
#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic too")]

mod clocks;
mod departures;
mod downloads;
mod load;
mod model;
mod posts;
mod readiness;
mod responses;
mod restores;
mod slow_lines;
mod unequal_neighbours;

use std::time::Duration;

use interbot::api::{self, InvitedRole};
use interbot::client::Bot;
use interbot::sim::Sim;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);

/// Admits a learner to the community of the only voter.
async fn admit(sim: &Sim, name: &str, voter: &Bot) -> Bot {
    let invitation = voter.invite_as(InvitedRole::Learner).await.unwrap();
    let learner = sim.join(name, invitation).await;
    learner.ready().await.unwrap();
    learner
}

/// Stops `bot` in an orderly way, and starts it with a clock that is ahead by `offset_ms`.
async fn restart(sim: &Sim, bot: &Bot, offset_ms: i64) -> Bot {
    sim.stop(bot).await;
    sim.set_clock_offset(bot, offset_ms);
    sim.restart(bot).await
}

async fn paused(bot: &Bot) -> Option<String> {
    bot.status().await.unwrap().paused
}

fn ahead(offset: Duration) -> i64 {
    offset.as_millis() as i64
}

async fn put(bot: &Bot, key: &str, value: &str) {
    bot.map("facts").put(key, &value).await.unwrap();
}

async fn get(bot: &Bot, key: &str) -> Option<String> {
    bot.map("facts").get(key).await.unwrap()
}

async fn entry(bot: &Bot, key: &str) -> api::Entry {
    let get = api::Get::new("facts", key);
    bot.request(get).await.unwrap().unwrap()
}

/// Makes a bot with a quota of 16 entries collect what it has just written.
async fn raise_floor(bot: &Bot) {
    for key in (0..40).map(|key| key.to_string()) {
        put(bot, &key, "gone").await;
        bot.map::<String>("facts").delete(&key).await.unwrap();
    }
}
