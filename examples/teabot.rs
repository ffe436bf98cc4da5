//! A tour of the client API on tokio: shared values, counters, topics, messages and commands.
//!
//! ```sh
//! cargo run --example teabot -- teabot 127.0.0.1:7700
//! cargo run --example teabot -- eggbot 127.0.0.1:7701 INVITATION
//! ```
//!
//! The first argument is the bot's name and data directory.

use std::time::Duration;

use interbot::prelude::*;
use interbot_host::Builder;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
struct Fact {
    text: String,
}

// A declaration gives the caller and the callee the same types.
const WEATHER: Command<String, String> = Command::new("weather");
const RESTART: Command<(), ()> = Command::new("restart");

#[tokio::main]
async fn main() -> Result<(), Error> {
    let mut args = std::env::args().skip(1);
    let name = args.next().unwrap_or("teabot".into());
    let listen = args.next().unwrap_or("0.0.0.0:7700".into());
    let builder = Builder::new(&name)
        .name(name)
        .listen(listen)
        .create_or_join(args.next());
    run(builder.stop_on_signals()).await
}

pub(crate) async fn run(builder: Builder) -> Result<(), Error> {
    let bot = builder
        .command(WEATHER, async |_caller, city| Ok(format!("rain in {city}")))
        // The allow list applies from the first moment.
        .command(RESTART.allow(["teabot"]), async |_caller, ()| Ok(()))
        .start()
        .await?;
    bot.ready().await?;
    match bot.invite().await {
        Ok(invitation) => println!("invitation for one more bot: {invitation}"),
        Err(error) => println!("cannot invite: {error}"),
    }

    let facts = bot.map::<Fact>("facts");
    let mut changes = facts.watch("drink/");
    let mut news = bot.topic::<String>("news.*").subscribe();
    let mut inbox = bot.inbox::<String>();

    facts.put("drink/tea", &Fact { text: "hot".into() }).await?;
    let special = Fact {
        text: "chai".into(),
    };
    facts
        .put("drink/special", &special)
        .ttl(Duration::from_secs(3600))
        .await?;
    for entry in facts.scan("drink/").collect_valid().await? {
        println!("{} = {} (by {})", entry.key, entry.value.text, entry.author);
    }
    println!(
        "rust has {} karma",
        bot.counter("karma").add("rust", 1).await?
    );
    bot.topic::<String>("news.rust")
        .publish(&"a new release".into())
        .await?;

    for member in bot
        .members()
        .await?
        .iter()
        .filter(|member| member.id != bot.id())
    {
        bot.send(member, "only you can read this").await?;
        let call = bot
            .call(WEATHER, "Rome".into())
            .on(member)
            .timeout(Duration::from_secs(3));
        println!("{} reports {:?}", member.name, call.await);
    }
    println!(
        "{:?}",
        bot.call_all(WEATHER, "Oslo".into())
            .timeout(Duration::from_secs(3))
            .await
    );
    println!("{}", bot.metrics().await?.to_prometheus());

    loop {
        tokio::select! {
            Some(change) = changes.next() => println!("{change:?}"),
            Some(post) = news.next() => println!("{post:?}"),
            Some(message) = inbox.next() => match message {
                Ok(message) => {
                    println!("{} wrote: {}", message.from, message.body);
                    bot.acknowledge(&message).await?;
                }
                Err(error) => println!("{error}"),
            },
            else => return bot.stop().await,
        }
    }
}
