//! How to test your own bot: a karma bot in a unit test, a property test and a fuzz harness.
//!
//! Run it with `cargo test --test test_your_bot`. It needs the features `arbitrary` and `proptest`.

use interbot::prelude::*;
use interbot::sim::{Deliveries, HostileMember, Sim, strategies};
use proptest::prelude::*;

/// Gives a point to `rust` for the line `rust++`. Nothing in it knows of the simulator.
async fn on_line(bot: &Bot, line: &str) -> Result<(), Error> {
    if let Some(word) = line.strip_suffix("++") {
        bot.counter("karma").add(word, 1).await?;
    }
    Ok(())
}

async fn karma(bot: &Bot, word: &str) -> Result<i64, Error> {
    bot.counter("karma").get(word).await
}

/// Lets other members pass on lines from their own channels.
async fn serve(bot: Bot) -> Result<(), Error> {
    let mut lines = bot.topic::<String>("lines").subscribe();
    while let Some(post) = lines.next().await {
        // Another member may send anything, so neither error must end the loop.
        if let Ok(post) = post {
            on_line(&bot, &post.body).await.ok();
        }
    }
    Ok(())
}

#[test]
fn karma_survives_a_partition() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        sim.partition([&ann], [&bob]);
        on_line(&ann, "rust++").await.unwrap();
        on_line(&bob, "rust++").await.unwrap();
        sim.heal_and_settle().await;
        assert_eq!(karma(&ann, "rust").await, Ok(2));
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn no_confirmed_point_is_lost(script in strategies::script(3, "[ab]\\+\\+")) {
        Sim::try_run(script.seed, async |sim| {
            sim.community(["ann", "bob", "cat"]).await;
            let lines = sim.play(&script, async |bot, line| on_line(&bot, &line).await).await;

            let points = lines.iter().filter(|line| line.operation == "a++");
            let confirmed = points.filter(|line| line.is_confirmed()).count() as i64;
            let counted = karma(&sim.bot("ann"), "a").await.unwrap();
            assert!(counted >= confirmed, "{confirmed} confirmed, {counted} counted");
        })?;
    }
}

/// Seeds stand in for a coverage-guided fuzzer here.
#[test]
fn hostile_member_cannot_stop_the_bot() {
    let member = |seed| HostileMember::from_seed(seed).with_sample("rust++");
    let deliveries: Deliveries = (0..32).map(|seed| member(seed).run_against(serve)).sum();
    // This fails if no line has got past the type of the topic.
    deliveries.assert_reached();
}
