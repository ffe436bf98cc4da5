//! Fuzzes a simulated community of three bots with an arbitrary script of posts, writes and faults.
//! The simulator checks its invariants.
#![no_main]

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

async fn execute(bot: Bot, operation: Operation) -> Result<(), Error> {
    let text = |size: u8| "x".repeat(usize::from(size).pow(2));
    let (map, name) = (bot.map::<String>("facts"), |key: u8| (key % 4).to_string());
    match operation {
        Operation::Publish { size } => bot.topic::<String>("news").publish(&text(size)).await,
        Operation::Put { key, size } => map.put(&name(key), &text(size)).await,
        Operation::Delete { key } => map.delete(&name(key)).await.map(drop),
    }
}

fuzz_target!(|script: Script<Operation>| {
    let mut script = script;
    script.steps.truncate(MAX_STEPS);
    Sim::run(script.seed, async |sim| {
        sim.fixed_community(["ann", "bob", "cat"]).await;
        sim.play(&script, execute).await;
    });
});
