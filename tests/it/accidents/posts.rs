//! The posts of a restored bot arrive, whatever its clock showed before or shows now (H-8).

use interbot::sim::Invariant;

use super::*;

/// Restores ann, whose clock is ahead by `before` in her last run and by `after` in her next.
/// Returns the posts that bob then receives, although he has restarted while she was down.
fn posts_after_a_restore(before: i64, after: i64) -> Vec<u32> {
    Sim::run(1, async |sim| {
        // The checker cannot account for an author that repeats sequence numbers.
        sim.ignore(Invariant::LinkConsistency);
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let backup = sim.back_up(&ann);
        sim.set_clock_offset(&ann, before);
        let ann = sim.restart(&ann).await;
        sim.set_clock_offset(&ann, 0);
        sim.sleep(MINUTE).await;
        ann.topic("news").publish(&0).await.unwrap();
        sim.sleep(10 * MINUTE).await;

        sim.crash(&ann);
        sim.stop(&bob).await;
        let bob = sim.restart(&bob).await;
        sim.set_clock_offset(&ann, after);
        let ann = sim.restore(&ann, &backup).await;
        sim.sleep(MINUTE).await;
        let mut posts = bob.topic::<u32>("news").subscribe();
        let mut received = Vec::new();
        for number in 1..=3 {
            ann.topic("news").publish(&number).await.unwrap();
            let post = sim.timeout(MINUTE, posts.next()).await.flatten();
            received.extend(post.map(|post| post.unwrap().body));
        }
        received
    })
}

#[test]
fn posts_of_a_restored_bot_arrive_after_a_run_with_a_fast_clock() {
    assert_eq!(posts_after_a_restore(ahead(720 * HOUR), 0), [1, 2, 3]);
}

#[test]
fn posts_of_a_bot_that_is_restored_with_a_slow_clock_arrive() {
    assert_eq!(posts_after_a_restore(0, -ahead(HOUR)), [1, 2, 3]);
}
