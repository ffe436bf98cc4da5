//! Fuzzes a simulated community of three bots with an arbitrary script of posts, writes and faults.
//! The simulator checks its invariants.
#![no_main]

use std::cell::Cell;

use arbitrary::Arbitrary;
use interbot::prelude::*;
use interbot::sim::{Script, Sim};
use libfuzzer_sys::fuzz_target;

/// Further steps of a script are ignored.
const MAX_STEPS: usize = 40;

#[derive(Arbitrary, Clone, Debug, serde::Serialize)]
enum Operation {
    /// Publishes a post of `size * size` bytes, which favours small posts but reaches the maximum.
    Publish {
        size: u8,
    },
    Put {
        key: u8,
        size: u8,
    },
    Delete {
        key: u8,
    },
}

/// Executes the operation with the number `serial`.
async fn execute(bot: Bot, operation: Operation, serial: u32) -> Result<(), Error> {
    // Values are distinct, so that the simulator can tell an old one from a new one.
    let text = |size: u8| format!("{serial:x<width$}", width = usize::from(size).pow(2));
    let name = |key: u8| (key % 4).to_string();
    let map = bot.map::<String>("facts");

    match operation {
        Operation::Publish { size } => bot.topic::<String>("news").publish(&text(size)).await,
        Operation::Put { key, size } => map.put(&name(key), &text(size)).await,
        Operation::Delete { key } => map.delete(&name(key)).await.map(drop),
    }
}

/// Receives all posts. The simulator checks their delivery only at a bot that has subscribed.
async fn subscribe(bot: Bot) -> Result<(), Error> {
    let mut posts = bot.topic::<String>("news").subscribe();
    while posts.next().await.is_some() {}
    Ok(())
}

fuzz_target!(|script: Script<Operation>| {
    let mut script = script;
    script.steps.truncate(MAX_STEPS);
    Sim::run(script.seed, async |sim| {
        sim.fixed_community(["ann", "bob", "cat"]).await;
        sim.on_start(subscribe);

        let serial = Cell::new(0);
        sim.play(&script, |bot, operation| {
            serial.update(|serial| serial + 1);
            execute(bot, operation, serial.get())
        })
        .await;
    });
});
