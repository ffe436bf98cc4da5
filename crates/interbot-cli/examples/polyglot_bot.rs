//! The Rust member of a community with a Python and a Node.js bot. See `tests/system/packages`.
//!
//! It creates the community, prints two invitations, and votes for every proposal.

use std::time::Duration;

use interbot::api::{Choice, Event};
use interbot::prelude::*;

const GREET: Command<String, String> = Command::new("greet");
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[tokio::main]
async fn main() -> Result<(), Error> {
    let builder = interbot_host::Builder::new("rust-state")
        .name("rust")
        .listen("127.0.0.1:0");
    let bot = builder.create().start().await?;
    bot.ready().await?;
    let greet = async |caller, text| Ok(format!("rust answers {text} from {caller}"));
    bot.register(GREET, greet).await?;

    let (voter, mut events) = (bot.clone(), bot.events());
    bot.spawn(async move {
        while let Some(Ok(event)) = events.next().await {
            if let Event::Proposed { proposal } = event
                && proposal.author.id != voter.id()
                && let Err(error) = voter.vote(proposal.number, Choice::Yes).await
            {
                eprintln!("cannot vote: {error}");
            }
        }
    });
    for _ in 0..2 {
        println!(
            "{}",
            bot.invite_as(interbot::api::InvitedRole::Voter).await?
        );
    }

    // Each bot counts itself once it has registered its command.
    let counter = bot.counter("polyglot");
    counter.add("bots", 1).await?;
    while counter.get("bots").await? < 3 {
        bot.sleep(POLL_INTERVAL).await?;
    }
    for callee in ["python", "node"] {
        println!("{}", bot.call(GREET, "hello".into()).on(callee).await?);
    }
    // Runs until the end of the input.
    let _ = tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await;
    bot.stop().await
}
