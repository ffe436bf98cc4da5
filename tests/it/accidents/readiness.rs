//! A member always becomes ready.

use interbot::sim::PathConfig;

use super::*;

/// The stall timeout after the first link, and the time that this link can take.
const READY_WITHIN: Duration = Duration::from_secs(12);

#[test]
fn member_is_ready_although_its_peer_goes_during_the_first_sync() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        sim.stop(&bob).await;
        put(&ann, "tea", "hot").await;
        let bob = sim.restart(&bob).await;
        while bob.status().await.unwrap().links == 0 {
            sim.sleep(SECOND / 100).await;
        }
        sim.crash(&ann);
        assert_eq!(bob.ready_within(READY_WITHIN).await, Ok(()));
    });
}

#[test]
fn member_and_newcomer_are_ready_although_their_peer_writes_with_a_fast_clock() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, "bob", &ann).await;
        put(&ann, "tea", "hot").await;
        sim.set_clock_offset(&ann, ahead(HOUR));
        let (writer, clock) = (ann.clone(), sim.clone());
        sim.spawn(&ann, async move {
            for second in 0..=u32::MAX {
                put(&writer, &second.to_string(), "seen").await;
                clock.sleep(SECOND).await;
            }
        });
        sim.stop(&bob).await;
        let bob = sim.restart(&bob).await;
        assert_eq!(bob.ready_within(READY_WITHIN).await, Ok(()));

        sim.stop(&bob).await;
        let invitation = ann.invite_as(InvitedRole::Learner).await.unwrap();
        let cleo = sim.join("cleo", invitation).await;
        assert_eq!(cleo.ready_within(2 * READY_WITHIN).await, Ok(()));
        assert_eq!(get(&cleo, "tea").await.as_deref(), Some("hot"));
    });
}

#[test]
fn member_is_not_ready_while_a_slow_sync_makes_progress() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        for key in 0..400 {
            put(&ann, &key.to_string(), &"x".repeat(900)).await;
        }
        let mut path = PathConfig::default();
        path.bytes_per_second = Some(12_000);
        sim.with_network(|net| net.set_default_path(path));
        let start = sim.now();
        let bob = admit(&sim, "bob", &ann).await;
        assert!(sim.now().since(start) > 2 * READY_WITHIN);
        assert_eq!(bob.status().await.unwrap().data.entries, 400);
    });
}
