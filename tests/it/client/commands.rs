//! Typed commands and topics.

use std::sync::Arc;

use interbot::client::HandlerError;
use interbot::prelude::*;
use interbot::sim::Sim;

use super::{kind, seconds};

const DOUBLE: Command<u32, u32> = Command::new("double");

async fn double(_caller: NamedBot, number: u32) -> Result<u32, HandlerError> {
    Ok(number.checked_mul(2).ok_or("too large")?)
}

#[test]
fn call_returns_result_or_typed_error() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        bob.register(DOUBLE, double).await.expect("registered");
        assert_eq!(ann.call(DOUBLE, 21).on("bob").await, Ok(42));

        let failure = ann
            .call(DOUBLE, u32::MAX)
            .on(bob.id())
            .await
            .expect_err("overflows");
        assert_eq!(failure.kind, ErrorKind::CommandFailed);
        assert!(failure.message.contains("too large"), "{failure}");
        let wrong_arguments = ann
            .call(Command::<&str, u32>::new("double"), "two")
            .on("bob");
        assert_eq!(kind(wrong_arguments.await), ErrorKind::CommandFailed);
        let wrong_result = ann.call(Command::<u32, String>::new("double"), 2).on("bob");
        assert_eq!(kind(wrong_result.await), ErrorKind::InvalidValue);

        bob.unregister("double").await.expect("unregistered");
        assert_eq!(
            kind(ann.call(DOUBLE, 1).on("bob").await),
            ErrorKind::UnknownCommand
        );
    });
}

#[test]
fn call_by_member_outside_allow_list_is_denied() {
    Sim::run(2, async |sim| {
        let [ann, bob, cat] = sim.community(["ann", "bob", "cat"]).await;
        cat.register(DOUBLE.allow(["ann"]), double)
            .await
            .expect("registered");
        assert_eq!(ann.call(DOUBLE, 1).on("cat").await, Ok(2));
        assert_eq!(
            kind(bob.call(DOUBLE, 1).on("cat").await),
            ErrorKind::PermissionDenied
        );
    });
}

#[test]
fn handler_that_panics_hangs_or_returns_too_much_fails_only_its_call() {
    const MISBEHAVE: Command<String, String> = Command::new("misbehave");
    Sim::run(3, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let running = Arc::new(());
        let token = Arc::downgrade(&running);
        let handler = move |_, how: String| {
            let token = token.upgrade();
            async move {
                let _token = token;
                match &*how {
                    "panic" => panic!("planted"),
                    "hang" => std::future::pending().await,
                    "flood" => Ok("x".repeat(20_000)),
                    _ => Ok(how),
                }
            }
        };
        bob.register(MISBEHAVE, handler).await.expect("registered");
        let call = |how: &str| {
            ann.call(MISBEHAVE, how.into())
                .on("bob")
                .timeout(seconds(3))
        };

        let panicked = call("panic").await.expect_err("panics");
        assert_eq!(panicked.kind, ErrorKind::CommandFailed);
        assert!(
            panicked.message.contains("handler panicked: planted"),
            "{panicked}"
        );
        assert_eq!(sim.take_panics().len(), 1);
        assert_eq!(kind(call("flood").await), ErrorKind::CommandFailed);
        assert_eq!(kind(call("hang").await), ErrorKind::Timeout);
        assert_eq!(call("fine").await, Ok("fine".into()));
        sim.sleep(seconds(5)).await;
        assert_eq!(
            Arc::strong_count(&running),
            1,
            "the hung handler was dropped"
        );
    });
}

#[test]
fn call_all_with_crashed_member_returns_results_and_reports_it_offline() {
    Sim::run(4, async |sim| {
        let [ann, bob, cat] = sim.community(["ann", "bob", "cat"]).await;
        for bot in [&bob, &cat] {
            bot.register(DOUBLE, double).await.expect("registered");
        }
        sim.settle().await;
        sim.crash(&cat);
        sim.sleep(seconds(60)).await;

        let results = ann
            .call_all(DOUBLE, 4)
            .timeout(seconds(5))
            .await
            .expect("called");
        let results = results
            .into_iter()
            .map(|(from, result)| (from.name, result.map_err(|e| e.kind)));
        let expected = [
            ("cat".into(), Err(ErrorKind::Unavailable)),
            ("bob".into(), Ok(8)),
        ];
        assert_eq!(results.collect::<Vec<_>>(), expected);
    });
}

#[test]
fn call_all_fails_if_the_caller_stops_before_all_have_answered() {
    Sim::run(4, async |sim| {
        let [ann, bob, cat] = sim.community(["ann", "bob", "cat"]).await;
        bob.register(DOUBLE, double).await.expect("registered");
        let hang = |_, _| std::future::pending();
        cat.register(DOUBLE, hang).await.expect("registered");
        sim.settle().await;

        let results = ann.call_all(DOUBLE, 4).into_future();
        sim.sleep(seconds(10)).await;
        ann.stop().await.expect("stopped");
        assert_eq!(kind(results.await), ErrorKind::Stopped);
    });
}

#[test]
fn topic_with_wildcard_receives_matching_posts_and_survives_wrong_type() {
    Sim::run(5, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let mut news = bob.topic::<String>("news.*").subscribe();
        ann.topic("weather")
            .publish(&"rain")
            .await
            .expect("published");
        ann.topic("news.go").publish(&1).await.expect("published");
        ann.topic("news.rust")
            .publish(&"a release")
            .await
            .expect("published");

        assert_eq!(
            kind(news.next().await.expect("open")),
            ErrorKind::InvalidValue
        );
        let post = news.next().await.expect("open").expect("valid");
        assert_eq!(
            [post.from.name, post.topic, post.body],
            ["ann", "news.rust", "a release"]
        );
    });
}
