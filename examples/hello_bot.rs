// A first bot. Run it with `cargo run --example hello_bot`, and again to see that it remembers.
// To join a community, set INVITATION to the output of `interbot invite` before the first run.

use interbot::prelude::*;

#[tokio::main]
async fn main() -> Result<(), Error> {
    // Joins with an invitation, or else creates a community. Later starts resume from `rusty/`.
    let bot = interbot_host::Builder::new("rusty")
        .name("rusty")
        .create_or_join(std::env::var("INVITATION").ok())
        .start()
        .await?;
    bot.ready().await?;

    let facts = bot.map::<String>("facts");
    println!("tea: {:?}", facts.get("tea").await?);
    println!("karma: {}", bot.counter("karma").add("rust", 1).await?);
    bot.stop().await
}
