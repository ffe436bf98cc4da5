//! Tests of `Bot::hold`.

use std::future::{pending, ready};
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::join;
use interbot::api::{InvitedRole, MemberRole, ProposedChange};
use interbot::prelude::*;
use interbot::sim::Sim;

use super::{MINUTE, SECOND};

const LEASE: Duration = Duration::from_secs(10);

/// Every run of a task that never ends by itself, with the name of its bot while it lasts.
#[derive(Clone, Default)]
struct Runs(Arc<Mutex<Vec<Weak<&'static str>>>>);

impl Runs {
    fn hold(&self, sim: &Sim, name: &'static str) -> impl Future<Output = Error> + Send + use<> {
        let (runs, bot) = (self.clone(), sim.bot(name));
        let task = move || {
            let run = Arc::new(name);
            runs.0.lock().expect("no panic").push(Arc::downgrade(&run));
            async move { pending::<Result<(), Error>>().await.map(|()| run) }
        };
        async move {
            let result = bot.hold("chat", LEASE, task).await;
            result.expect_err("the task never ends")
        }
    }

    /// Lets the bots ask for the hold, one after the other.
    async fn start(&self, sim: &Sim, names: &[&'static str]) {
        for name in names {
            let hold = self.hold(sim, name);
            sim.spawn(&sim.bot(name), async { drop(hold.await) });
            sim.sleep(SECOND).await;
        }
    }

    /// Checks the runs so far, in which `-` stands for one that has ended.
    #[track_caller]
    fn expect(&self, expected: &[&str]) {
        let runs = self.0.lock().expect("no panic");
        let names = runs
            .iter()
            .map(|run| run.upgrade().map_or("-", |name| *name));
        assert_eq!(names.collect::<Vec<_>>(), expected);
    }
}

fn with_pair(test: impl AsyncFn(&Sim, [Bot; 2], Runs)) {
    Sim::run(1, async |sim| {
        let bots = sim.community(["ann", "bob"]).await;
        test(&sim, bots, Runs::default()).await;
    });
}

#[test]
fn holder_stays_despite_wrong_clocks_and_a_restored_standby() {
    with_pair(async |sim, [ann, bob], runs| {
        let backup = sim.back_up(&bob);
        runs.start(sim, &["ann", "bob"]).await;
        sim.set_clock_offset(&ann, 3_600_000);
        sim.set_clock_offset(&bob, -3_600_000);
        sim.sleep(MINUTE).await;
        sim.restore(&bob, &backup).await;
        runs.start(sim, &["bob"]).await;
        sim.sleep(10 * MINUTE).await;
        runs.expect(&["ann"]);
    });
}

#[test]
fn task_moves_at_once_after_a_stop_and_within_the_lease_after_a_crash() {
    with_pair(async |sim, [ann, bob], runs| {
        runs.start(sim, &["ann", "bob"]).await;
        sim.stop(&ann).await;
        sim.sleep(SECOND).await;
        runs.expect(&["-", "bob"]);

        sim.restart(&ann).await;
        runs.start(sim, &["ann"]).await;
        sim.sleep(MINUTE).await;
        runs.expect(&["-", "bob"]);
        sim.crash(&bob);
        sim.sleep(LEASE + SECOND).await;
        runs.expect(&["-", "-", "ann"]);
    });
}

#[test]
fn task_moves_from_a_frozen_application_whose_node_runs_on() {
    with_pair(async |sim, [_, bob], runs| {
        // The application is frozen whenever this future is not polled.
        let mut hold = pin!(runs.hold(sim, "ann"));
        sim.timeout(MINUTE, &mut hold).await;
        runs.start(sim, &["bob"]).await;
        runs.expect(&["ann"]);
        sim.sleep(LEASE).await;
        runs.expect(&["ann", "bob"]);
        sim.timeout(Duration::ZERO, &mut hold).await;
        runs.expect(&["-", "bob"]);

        sim.stop(&bob).await;
        sim.timeout(LEASE, &mut hold).await;
        runs.expect(&["-", "-", "ann"]);
    });
}

#[test]
fn frozen_standby_that_wins_gives_way_and_never_starts_the_task() {
    with_pair(async |sim, _, runs| {
        let mut hold = pin!(runs.hold(sim, "ann"));
        sim.timeout(Duration::ZERO, &mut hold).await;
        sim.sleep(SECOND).await;
        runs.start(sim, &["bob"]).await;
        runs.expect(&[]);
        sim.sleep(LEASE).await;
        runs.expect(&["bob"]);
        sim.timeout(MINUTE, &mut hold).await;
        runs.expect(&["bob"]);
    });
}

#[test]
fn suspended_holder_gives_way_when_it_resumes() {
    with_pair(async |sim, [ann, _], runs| {
        runs.start(sim, &["ann", "bob"]).await;
        sim.pause(&ann, 2 * LEASE);
        sim.sleep(2 * LEASE + SECOND).await;
        runs.expect(&["-", "bob"]);
        sim.sleep(MINUTE).await;
        runs.expect(&["-", "bob"]);
    });
}

#[test]
fn each_side_of_a_partition_runs_the_task_until_it_heals() {
    with_pair(async |sim, [ann, bob], runs| {
        runs.start(sim, &["ann", "bob"]).await;
        sim.partition([&ann], [&bob]);
        sim.sleep(MINUTE).await;
        runs.expect(&["ann", "bob"]);
        sim.heal_and_settle().await;
        sim.sleep(LEASE).await;
        runs.expect(&["ann", "-"]);
    });
}

#[test]
fn task_that_returns_or_fails_passes_to_the_standby() {
    for outcome in [Ok(7), Err("conflict")] {
        with_pair(async |sim, [ann, _], runs| {
            let hold = ann.hold("chat", LEASE, || async {
                runs.start(sim, &["bob"]).await;
                runs.expect(&[]);
                outcome
            });
            let result = sim.timeout(LEASE, hold).await;
            assert_eq!(result, outcome.ok().map(Ok));
            sim.sleep(SECOND).await;
            runs.expect(&["bob"]);
        });
    }
}

#[test]
fn lone_bot_starts_at_once_and_pauses_longer_after_each_failure() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let (start, mut seconds) = (sim.now(), Vec::new());
        let hold = ann.hold("chat", LEASE, || {
            seconds.push(sim.now().since(start).as_secs());
            ready((seconds.len() == 5).then_some(()).ok_or("conflict"))
        });
        assert_eq!(hold.await, Ok(()));
        assert_eq!(seconds, [0, 2, 6, 14, 30]);
    });
}

#[test]
fn failing_task_starts_at_most_155_times_a_day_and_at_least_every_ten_minutes() {
    // The minutes for which the runs last, in turn.
    for minutes in [&[0][..], &[11, 0, 0, 0, 0, 0]] {
        Sim::run(1, async |sim| {
            let ann = sim.create("ann").await;
            let mut starts = 0;
            let mut next_by = sim.now() + SECOND;
            let hold = ann.hold("chat", 60 * MINUTE, || {
                assert!(sim.now() <= next_by);
                let duration = minutes[starts % minutes.len()] * MINUTE;
                starts += 1;
                next_by = sim.now() + duration + 10 * MINUTE + SECOND;
                let run = ann.sleep(duration);
                async { run.await.and(Err::<(), _>(Error::stopped())) }
            });
            assert_eq!(sim.timeout(24 * 60 * MINUTE, hold).await, None);
            assert!((140..=155).contains(&starts), "{starts}");
        });
    }
}

#[test]
fn restarted_bot_that_reaches_nobody_runs_the_task() {
    with_pair(async |sim, [ann, bob], runs| {
        sim.crash(&bob);
        sim.restart(&ann).await;
        runs.start(sim, &["ann"]).await;
        sim.sleep(5 * SECOND).await;
        runs.expect(&["ann"]);
    });
}

#[test]
fn hold_resumes_after_a_member_has_completed_its_claim() {
    with_pair(async |sim, [_, bob], runs| {
        let claim = bob.claim("hold", "chat", LEASE).await;
        let claim = claim.expect("the bot runs").won().expect("it is free");
        claim.done_for(MINUTE).await.expect("the bot runs");
        runs.start(sim, &["ann"]).await;
        runs.expect(&[]);
        sim.sleep(MINUTE + LEASE).await;
        runs.expect(&["ann"]);
    });
}

#[test]
fn holder_that_is_demoted_leaves_or_stops_gets_the_reason() {
    use ErrorKind::{NotAMember, PermissionDenied, Stopped};
    for reason in [PermissionDenied, NotAMember, Stopped] {
        Sim::run(1, async |sim| {
            let (ann, runs) = (sim.create("ann").await, Runs::default());
            let invitation = ann.invite_as(InvitedRole::Learner).await;
            let bob = sim.join("bob", invitation.expect("ann can invite")).await;
            bob.ready().await.expect("bob is admitted");
            let demotion = ProposedChange::set_role("bob", MemberRole::Reader, None);
            let change = async {
                sim.sleep(LEASE).await;
                runs.start(&sim, &["ann"]).await;
                match reason {
                    PermissionDenied => ann.propose(demotion, "").await.map(drop),
                    NotAMember => bob.leave().await.map(drop),
                    _ => bob.stop().await,
                }
            };
            let (error, changed) = join(runs.hold(&sim, "bob"), change).await;
            assert_eq!((error.kind, changed), (reason, Ok(())));
            assert_eq!(runs.hold(&sim, "bob").await.kind, reason);
            sim.sleep(SECOND).await;
            runs.expect(&["-", "ann"]);
        });
    }
}
