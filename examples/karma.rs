//! The karma bot of the tutorial, with standard input as its chat channel.
//!
//! ```sh
//! cargo run --example karma -- ann 127.0.0.1:7700
//! cargo run --example karma -- bob 127.0.0.1:7701 INVITATION
//! ```

use interbot::prelude::*;
use interbot_host::Builder;
use interbot_host::blocking::Wait;

async fn on_line(bot: &Bot, line: &str) -> Result<(), Error> {
    if let Some(word) = line.strip_suffix("++") {
        bot.counter("karma").add(word, 1).await?;
    }
    Ok(())
}

async fn karma(bot: &Bot, word: &str) -> Result<i64, Error> {
    bot.counter("karma").get(word).await
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut args = std::env::args().skip(1);
    let (Some(name), Some(address)) = (args.next(), args.next()) else {
        return Err("usage: karma NAME ADDRESS [INVITATION]".into());
    };
    let builder = Builder::new(&name).name(name).listen(address);
    let bot = builder.create_or_join(args.next()).start_blocking()?;
    bot.ready().wait()?;
    println!("ready");
    for line in std::io::stdin().lines() {
        let result = reply(&bot, &line?).wait();
        println!("{}", result.unwrap_or_else(|error| error.to_string()));
    }
    Ok(bot.stop().wait()?)
}

pub(crate) async fn reply(bot: &Bot, line: &str) -> Result<String, Error> {
    Ok(match line.split_once(' ').unwrap_or((line, "")) {
        ("invite", _) => bot.invite_as(api::InvitedRole::Voter).await?.to_string(),
        ("proposals", _) => {
            let describe = |open: api::Proposal| format!("{}: {}\n", open.number, open.summary);
            bot.proposals().await?.into_iter().map(describe).collect()
        }
        ("yes", number) => bot.vote(number, Choice::Yes).await?.message,
        ("karma", word) => karma(bot, word).await?.to_string(),
        _ => on_line(bot, line).await.map(|()| "ok".into())?,
    })
}
