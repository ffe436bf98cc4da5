//! Joining, timers, cancellation and shutdown.

use interbot::prelude::*;
use interbot::sim::Sim;

use super::{kind, seconds};

#[test]
fn third_bot_invited_by_second_is_voted_in_and_shares_data() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        ann.counter("karma").add("rust", 1).await.expect("added");
        let bob = sim
            .join(
                "bob",
                &ann.invite_as(interbot::api::InvitedRole::Voter)
                    .await
                    .expect("invited"),
            )
            .await;
        bob.ready().await.expect("the only voter has proposed it");

        let mut events = ann.events();
        let cat = sim.join("cat", &bob.invite().await.expect("invited")).await;
        let proposal = loop {
            if let Event::Proposed { proposal } =
                events.next().await.expect("open").expect("no lag")
                && proposal.author.id == bob.id()
            {
                break proposal;
            }
        };
        assert_eq!(
            kind(cat.ready_within(seconds(60)).await),
            ErrorKind::Timeout
        );
        ann.vote(proposal.id, Choice::Yes).await.expect("voted");
        cat.ready().await.expect("admitted");
        assert_eq!(cat.counter("karma").add("rust", 1).await, Ok(2));
        assert_eq!(cat.members().await.expect("listed").len(), 3);
    });
}

#[test]
fn timeout_uses_virtual_time() {
    Sim::run(2, async |sim| {
        let [ann] = sim.community(["ann"]).await;
        let start = ann.now().await.expect("running");
        assert_eq!(
            kind(ann.timeout(seconds(60), ann.sleep(seconds(600))).await),
            ErrorKind::Timeout
        );
        let end = ann.now().await.expect("running");
        assert_eq!(end.instant.since(start.instant).as_secs(), 60);
        assert_eq!(ann.timeout(seconds(60), async { 7 }).await, Ok(7));
    });
}

#[test]
fn dropped_futures_and_streams_release_their_slots() {
    Sim::run(3, async |sim| {
        let [ann] = sim.community(["ann"]).await;
        // Each count exceeds the node's limit on open requests and subscriptions.
        for _ in 0..20_000 {
            drop((ann.sleep(seconds(3_600)), ann.events()));
        }
        let mut changes = ann.counter("karma").watch("");
        assert_eq!(ann.counter("karma").add("rust", 1).await, Ok(1));
        assert_eq!(changes.next().await.expect("open").expect("valid").total, 1);
    });
}

#[test]
fn stop_ends_streams_and_fails_open_and_later_requests() {
    Sim::run(4, async |sim| {
        let [ann] = sim.community(["ann"]).await;
        let (sleep, mut posts) = (
            ann.sleep(seconds(3_600)),
            ann.topic::<u8>("news").subscribe(),
        );
        assert_eq!(ann.stop().await, Ok(()));

        assert_eq!(kind(sleep.await), ErrorKind::Stopped);
        assert_eq!(posts.next().await, None);
        assert_eq!(kind(ann.members().await), ErrorKind::Stopped);
        assert_eq!(ann.stop().await, Ok(()));
    });
}

#[test]
fn failed_subscription_yields_its_error_and_ends() {
    Sim::run(5, async |sim| {
        let [ann] = sim.community(["ann"]).await;
        let mut changes = ann.map::<u8>("Not Valid").watch("");
        assert_eq!(
            kind(changes.next().await.expect("an error")),
            ErrorKind::InvalidArgument
        );
        assert_eq!(changes.next().await, None);
        assert_eq!(
            kind(ann.request(api::Events::new()).await),
            ErrorKind::InvalidArgument
        );
    });
}
