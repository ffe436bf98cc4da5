//! Fuzzes an application that uses every typed handle of the client, with a malicious member as its
//! peer. This is also how to fuzz a bot of your own.
#![no_main]

use std::collections::BTreeMap;

use interbot::client::Subscription;
use interbot::prelude::*;
use interbot::sim::HostileMember;
use libfuzzer_sys::fuzz_target;

const SUM: Command<Vec<i32>, i64> = Command::new("sum");

/// Reads `stream` in the background, and checks that no value ends it.
fn drain<T: Send + 'static>(bot: &Bot, mut stream: Subscription<T>) {
    bot.spawn(async move {
        loop {
            if let Err(error) = stream.next().await.expect("the stream never ends") {
                let expected = [ErrorKind::InvalidValue, ErrorKind::PostGap];
                assert!(expected.contains(&error.kind), "{error:?}");
            }
        }
    });
}

async fn application(bot: Bot) -> Result<(), Error> {
    let facts = bot.map::<BTreeMap<String, u8>>("facts");
    let (karma, bans) = (bot.counter("karma"), bot.endorsements::<String>("bans", 1));
    drain(&bot, bot.events());
    drain(&bot, bot.inbox::<String>());
    drain(&bot, bot.topic::<Option<bool>>("news.*").subscribe());
    drain(&bot, facts.watch("drink/"));
    drain(&bot, karma.watch(""));
    drain(&bot, bans.watch(""));
    bot.register(SUM, async |_, terms| {
        Ok(terms.into_iter().map(i64::from).sum())
    })
    .await?;
    loop {
        bot.sleep(std::time::Duration::from_secs(2)).await?;
        facts.scan("").collect_valid().await?;
        facts.history("drink/").await?;
        bot.log::<String>("quotes").scan().collect_valid().await?;
        karma.scan("").collect_valid().await?;
        bans.scan("").collect_valid().await?;
    }
}

fuzz_target!(|member: HostileMember| {
    let member = member
        .with_type::<BTreeMap<String, u8>>()
        .with_sample(&[1, -2]);
    // One input need not reach a handler, so the report matters only as a sum over many.
    let _ = member.run_against(application);
});
