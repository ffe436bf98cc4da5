//! A restored bot signs nothing irreversible before it has caught up (M-33, E-7, E-10).

use interbot::api::{self, ErrorKind, ProposedChange, WarningKind};
use interbot::client::{ClaimOutcome, Subscription};
use interbot::sim::Backup;

use super::*;

async fn names(bot: &Bot) -> Vec<String> {
    let members = bot.members().await.unwrap();
    let mut names: Vec<String> = members.into_iter().map(|member| member.name).collect();
    names.sort();
    names
}

fn removal(member: &str) -> ProposedChange {
    ProposedChange::remove(member, None)
}

async fn expect_pause_warning(sim: &Sim, events: &mut Subscription<api::Event>, text: String) {
    loop {
        let event = sim.timeout(MINUTE, events.next()).await;
        if let api::Event::Warning(warning) = event.unwrap().unwrap().unwrap() {
            assert_eq!((warning.kind, warning.message), (WarningKind::Paused, text));
            return;
        }
    }
}

/// Returns the only voter, a learner that is down, and a backup of the voter.
async fn voter_with_an_absent_learner(sim: &Sim) -> (Bot, Bot, Backup) {
    let ann = sim.create("ann").await;
    let bob = admit(sim, "bob", &ann).await;
    sim.settle().await;
    sim.stop(&bob).await;
    let backup = sim.back_up(&ann);
    (ann, bob, backup)
}

/// Restores the only voter as if its directory had been copied back by hand.
async fn copy_back(sim: &Sim, ann: &Bot) -> Bot {
    sim.crash(ann);
    sim.with_network(|net| net.replace_disk(net.bots().next().unwrap(), false));
    sim.restart(ann).await
}

fn copy_aside(sim: &Sim) {
    sim.with_network(|net| net.back_up_disk(net.bots().next().unwrap()));
}

/// Sets the quota that [`raise_floor`] needs.
fn set_small_quota(sim: &Sim) {
    let mut rules = api::Rules::default();
    rules.max_entries = 16;
    sim.set_rules(rules);
}

async fn pair_with_small_quota(sim: &Sim) -> [Bot; 2] {
    set_small_quota(sim);
    sim.community(["ann", "bob"]).await
}

#[test]
fn sole_voter_signs_no_second_block_for_a_removed_member_that_wants_to_leave() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, "bob", &ann).await;
        let mallory = admit(&sim, "mallory", &ann).await;
        sim.settle().await;
        let backup = sim.back_up(&ann);
        sim.partition([&mallory], []);
        mallory.leave().await.unwrap();
        ann.propose(removal("mallory"), "").await.unwrap();
        sim.sleep(MINUTE).await;
        sim.stop(&bob).await;

        let ann = sim.restore(&ann, &backup).await;
        let height = ann.status().await.unwrap().height;
        sim.heal();
        sim.sleep(HOUR).await;
        assert_eq!(ann.status().await.unwrap().height, height);
        let bob = sim.restart(&bob).await;
        sim.settle().await;
        assert_eq!(paused(&ann).await, None);
        admit(&sim, "cleo", &ann).await;
        sim.settle().await;
        assert_eq!(names(&bob).await, ["ann", "bob", "cleo"]);
    });
}

#[test]
fn paused_voter_reads_writes_and_claims_but_names_the_unheard_member_for_a_decision() {
    Sim::run(1, async |sim| {
        let (ann, _, backup) = voter_with_an_absent_learner(&sim).await;
        let ann = sim.restore(&ann, &backup).await;
        // The pause outlasts a restart.
        let ann = restart(&sim, &ann, 0).await;
        let mut events = ann.events();
        ann.ready_within(11 * SECOND).await.unwrap();
        put(&ann, "tea", "hot").await;
        let claim = ann.claim("tasks", "one", MINUTE).await;
        assert!(matches!(claim, Ok(ClaimOutcome::Won(_))));

        let text = paused(&ann).await.unwrap();
        assert!(text.find("\"bob\"").unwrap() < text.find("`interbot resume`").unwrap());
        let errors = [
            ann.propose(removal("bob"), "").await.unwrap_err(),
            ann.invite_as(InvitedRole::Learner).await.unwrap_err(),
        ];
        for error in errors {
            assert_eq!(
                (error.kind, error.hint.as_ref()),
                (ErrorKind::NoQuorum, Some(&text))
            );
        }
        assert!(!ann.health().await.unwrap().can_decide);
        expect_pause_warning(&sim, &mut events, text).await;

        assert!(ann.resume().await.unwrap().was_restored);
        let ann = restart(&sim, &ann, 0).await;
        ann.propose(removal("bob"), "").await.unwrap();
        sim.settle().await;
        assert_eq!((names(&ann).await.len(), paused(&ann).await), (1, None));
        assert!(!ann.resume().await.unwrap().was_restored);
    });
}

#[test]
fn recovery_ends_the_pause() {
    Sim::run(1, async |sim| {
        let (ann, _, backup) = voter_with_an_absent_learner(&sim).await;
        let ann = sim.restore(&ann, &backup).await;
        let prepare = api::PrepareRecovery::new(vec!["ann".into()]);
        let checkpoint = ann.request(prepare).await.unwrap().checkpoint;
        ann.request(api::ConfirmCheckpoint::new(checkpoint))
            .await
            .unwrap();
        assert_eq!(paused(&ann).await, None);
    });
}

#[test]
fn sole_voter_that_rejoins_with_its_key_waits_for_all_members() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, "bob", &ann).await;
        let cleo = admit(&sim, "cleo", &ann).await;
        sim.settle().await;
        sim.stop(&cleo).await;
        let invitation = bob.invite_as(InvitedRole::Rejoin).await.unwrap();
        sim.crash(&ann);
        sim.with_network(|net| net.replace_disk(net.bots().next().unwrap(), true));
        let ann = sim.join("ann", invitation).await;
        ann.ready().await.unwrap();
        sim.sleep(MINUTE).await;
        assert!(paused(&ann).await.unwrap().contains("\"cleo\""));
        sim.restart(&cleo).await;
        sim.settle().await;
        assert_eq!(paused(&ann).await, None);
    });
}

#[test]
fn sole_voter_that_rejoins_with_its_first_invitation_waits_for_all_members() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let cleo = admit(&sim, "cleo", &ann).await;
        let invitation = ann.invite_as(InvitedRole::Voter).await.unwrap();
        let bob = sim.join("bob", &invitation).await;
        sim.sleep(MINUTE).await;
        ann.resign().await.unwrap();
        sim.settle().await;

        // Cleo may have a block of Bob's that Ann lacks.
        sim.stop(&cleo).await;
        sim.crash(&bob);
        sim.with_network(|net| net.replace_disk(net.bots().last().unwrap(), true));
        let bob = sim.join("bob", &invitation).await;
        sim.sleep(MINUTE).await;
        assert!(paused(&bob).await.unwrap().contains("\"cleo\""));

        sim.restart(&cleo).await;
        sim.settle().await;
        assert_eq!(paused(&bob).await, None);
    });
}

#[test]
fn restore_revokes_unused_invitations() {
    Sim::run(1, async |sim| {
        let [ann, _] = sim.community(["ann", "bob"]).await;
        let invitation = ann.invite_as(InvitedRole::Learner).await.unwrap();
        sim.restore(&ann, &sim.back_up(&ann)).await;
        sim.settle().await;
        let cleo = sim.join("cleo", invitation).await;
        assert_eq!(cleo.ready().await.unwrap_err().kind, ErrorKind::NotAMember);
        assert_eq!(sim.bot("ann").proposals().await, Ok(Vec::new()));
    });
}

#[test]
fn backup_of_a_lone_founder_keeps_the_counter_of_its_later_community() {
    for is_marked in [true, false] {
        Sim::run(1, async |sim| {
            let mut ann = sim.create("ann").await;
            for _ in 0..3 {
                ann = restart(&sim, &ann, 0).await;
                ann.counter("karma").add("rust", 1).await.unwrap();
            }
            let backup = sim.back_up(&ann);
            copy_aside(&sim);
            let bob = admit(&sim, "bob", &ann).await;
            for _ in 0..4 {
                ann = restart(&sim, &ann, 0).await;
                ann.counter("karma").add("rust", 100).await.unwrap();
                sim.settle().await;
                // The shards that a base covers are collected.
                sim.fast_forward(70 * DAY).await;
                sim.settle().await;
            }
            if is_marked {
                sim.stop(&bob).await;
                let ann = sim.restore(&ann, &backup).await;
                sim.sleep(2 * HOUR).await;
                assert!(paused(&ann).await.unwrap().contains("the only member"));
                sim.restart(&bob).await;
            } else {
                copy_back(&sim, &ann).await;
            }
            sim.sleep(2 * HOUR).await;
            for bot in sim.bots() {
                assert_eq!(bot.counter("karma").get("rust").await, Ok(403));
                assert_eq!(paused(&bot).await, None);
            }
        });
    }
}

#[test]
fn lone_bot_folds_its_counters_after_an_hour_unless_it_is_paused() {
    for is_fixed in [true, false] {
        Sim::run(1, async |sim| {
            let [mut ann] = match is_fixed {
                true => sim.fixed_community(["ann"]).await,
                false => sim.community(["ann"]).await,
            };
            for _ in 0..3 {
                ann.counter("karma").add("rust", 1).await.unwrap();
                ann = restart(&sim, &ann, 0).await;
            }
            let backup = sim.back_up(&ann);
            // A fold adds the base to the three shards.
            let entries = async |wait| {
                sim.sleep(wait).await;
                sim.bot("ann").status().await.unwrap().data.entries
            };
            assert_eq!(
                [entries(59 * MINUTE).await, entries(2 * MINUTE).await],
                [3, 4]
            );
            let ann = sim.restore(&ann, &backup).await;
            assert_eq!(entries(2 * HOUR).await, 3);
            assert!(ann.resume().await.unwrap().was_restored);
            assert_eq!(entries(SECOND).await, 4);
        });
    }
}

#[test]
fn backup_with_redated_entries_reverts_no_later_write() {
    // The versions of the redated entries stay in the future for two hours.
    for (is_marked, delay) in [
        (true, MINUTE),
        (false, MINUTE),
        (true, 3 * HOUR),
        (false, 3 * HOUR),
    ] {
        Sim::run(1, async |sim| {
            let [ann, bob] = sim.community(["ann", "bob"]).await;
            sim.set_clock_offset(&ann, ahead(2 * HOUR));
            put(&ann, "tea", "old").await;
            ann.counter("karma").add("rust", 1).await.unwrap();
            sim.set_clock_offset(&ann, 0);
            sim.sleep(10 * MINUTE).await;
            let backup = sim.back_up(&ann);
            copy_aside(&sim);

            sim.sleep(delay).await;
            put(&ann, "tea", "new").await;
            ann.counter("karma").add("rust", 100).await.unwrap();
            sim.settle().await;
            match is_marked {
                true => sim.restore(&ann, &backup).await,
                false => copy_back(&sim, &ann).await,
            };
            sim.sleep(3 * HOUR).await;
            assert_eq!(get(&bob, "tea").await.as_deref(), Some("new"));
            assert_eq!(bob.counter("karma").get("rust").await, Ok(101));
        });
    }
}

#[test]
fn backup_with_a_future_floor_voids_no_later_write() {
    Sim::run(1, async |sim| {
        let [ann, bob] = pair_with_small_quota(&sim).await;
        sim.set_clock_offset(&ann, ahead(30 * DAY));
        raise_floor(&ann).await;
        let backup = sim.back_up(&ann);
        sim.set_clock_offset(&ann, 0);
        sim.sleep(MINUTE).await;
        put(&ann, "tea", "hot").await;
        sim.settle().await;

        let ann = sim.restore(&ann, &backup).await;
        sim.settle().await;
        put(&ann, "rust", "red").await;
        for bot in [&ann, &bob] {
            assert_eq!(get(bot, "tea").await.as_deref(), Some("hot"));
        }
    });
}

#[test]
fn resume_after_a_restore_redates_nothing_by_a_slow_clock() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        put(&ann, "tea", "hot").await;
        let date = entry(&ann, "tea").await.written_at;
        let backup = sim.back_up(&ann);
        sim.crash(&ann);
        sim.set_clock_offset(&ann, -ahead(365 * DAY));
        let ann = sim.restore(&ann, &backup).await;
        let message = paused(&ann).await.unwrap();
        let (_, about_clock) = message.split_once("This computer's clock").unwrap();
        assert!(!about_clock.contains("resume"), "{message}");
        let report = ann.resume().await.unwrap();
        assert_eq!((report.was_restored, report.redated_entries), (true, 0));
        assert!(
            paused(&ann)
                .await
                .unwrap()
                .starts_with("This computer's clock")
        );
        assert_eq!(entry(&ann, "tea").await.written_at, date);
    });
}

const DELETED_VALUES: usize = 10;

/// Returns the only voter, a learner whose values she has deleted, and her backup from before that,
/// which is also [copied aside](copy_aside).
async fn voter_with_deletions(sim: &Sim) -> (Bot, Bot, Backup) {
    set_small_quota(sim);
    let ann = sim.create("ann").await;
    let bob = admit(sim, "bob", &ann).await;
    sim.settle().await;
    let backup = sim.back_up(&ann);
    copy_aside(sim);

    // Large values take another round trip, so a download gets their deletions first.
    for key in (0..DELETED_VALUES).map(|key| format!("spam{key}")) {
        put(&bob, &key, &key.repeat(1_000)).await;
        sim.sleep(SECOND).await;
        assert_eq!(ann.map::<String>("facts").delete(&key).await, Ok(true));
    }
    sim.settle().await;
    (ann, bob, backup)
}

/// Waits until the only voter has fetched her deletions, but none of the values that they hide.
async fn await_deletions(sim: &Sim) {
    let entries = || sim.with_network(|net| net.node(net.bots().next().unwrap()).data().len());
    while entries() < DELETED_VALUES {
        sim.sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(entries(), DELETED_VALUES);
}

#[test]
fn deleted_values_stay_deleted_after_a_loss_of_state() {
    for loss in ["restore", "snapshot", "rejoin", "interrupted download"] {
        Sim::run(1, async |sim| {
            let (ann, bob, backup) = voter_with_deletions(&sim).await;
            let ann = match loss {
                "restore" => sim.restore(&ann, &backup).await,
                "snapshot" => copy_back(&sim, &ann).await,
                "rejoin" => {
                    let invitation = bob.invite_as(InvitedRole::Rejoin).await.unwrap();
                    sim.crash(&ann);
                    sim.with_network(|net| net.replace_disk(net.bots().next().unwrap(), true));
                    sim.join("ann", invitation).await
                }
                "interrupted download" => {
                    let ann = copy_back(&sim, &ann).await;
                    await_deletions(&sim).await;
                    sim.partition([&ann], []);
                    restart(&sim, &ann, 0).await
                }
                _ => unreachable!(),
            };
            sim.heal_and_settle().await;

            raise_floor(&ann).await;
            sim.settle().await;
            assert_eq!(bob.map::<String>("facts").len("").await, Ok(0), "{loss}");
        });
    }
}

#[test]
fn bot_that_is_left_alone_while_it_fetches_lost_state_asks_for_resume() {
    Sim::run(1, async |sim| {
        let (ann, bob, _) = voter_with_deletions(&sim).await;
        let ann = copy_back(&sim, &ann).await;
        await_deletions(&sim).await;
        sim.partition([&ann], []);
        sim.crash(&bob);
        let mut events = ann.events();
        ann.propose(removal("bob"), "").await.unwrap();
        sim.sleep(MINUTE).await;

        let text = paused(&ann).await.unwrap();
        assert!(text.contains("partly lost") && text.ends_with("run `interbot resume`."));
        expect_pause_warning(&sim, &mut events, text).await;
        assert!(ann.resume().await.unwrap().was_restored);
        assert_eq!(paused(&ann).await, None);
    });
}

#[test]
fn forgotten_marker_voids_no_write_that_was_made_with_the_clock_of_the_backup() {
    Sim::run(1, async |sim| {
        let [ann, bob] = pair_with_small_quota(&sim).await;
        let backup = sim.back_up(&ann);
        sim.fast_forward(DAY).await;
        sim.settle().await;
        raise_floor(&ann).await;
        sim.settle().await;

        sim.set_clock_offset(&ann, -ahead(DAY));
        let ann = sim.restore(&ann, &backup).await;
        put(&ann, "tea", "hot").await;
        sim.sleep(MINUTE).await;
        sim.set_clock_offset(&ann, 0);
        sim.settle().await;
        assert_eq!(get(&bob, "tea").await.as_deref(), Some("hot"));
    });
}

#[test]
fn backup_with_an_unsynchronised_write_revives_no_collected_value() {
    Sim::run(1, async |sim| {
        let [ann, bob] = pair_with_small_quota(&sim).await;
        let ann = sim.restart(&ann).await;
        put(&ann, "tea", "hot").await;
        let backup = sim.back_up(&ann);
        sim.settle().await;
        ann.map::<String>("facts").delete("tea").await.unwrap();
        raise_floor(&ann).await;
        sim.settle().await;

        sim.restore(&ann, &backup).await;
        sim.settle().await;
        assert_eq!(get(&bob, "tea").await, None);
    });
}
