//! Tests of replicas under changes of the membership and the quota, long absences, and rollback of
//! storage.

use super::*;
use crate::protocol::data::store::{ChangeCause, StoreEvent};
use crate::protocol::data::{Governance, RemovalCutoff};

const SYNC_TIMEOUT: Duration = Duration::from_secs(120);
const DAY_MS: i64 = 24 * 3_600 * 1000;
const KARMA: Namespace = Namespace::counter("karma");

/// Returns `bots` synchronised members, each linked to bot 0, whose quota is set by vote.
fn community_of(bots: usize, quota: Quota) -> ReplicaSim {
    let mut sim = ReplicaSim::new(bots, 1);
    sim.change_policy(&sim.all_bots(), |policy| {
        policy.quota = quota;
        policy.governance = Governance::Voted {
            voting_period: 7 * 24 * 3_600 * SECOND,
        };
    });
    sim.connect_tree(0..bots, bots);
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    sim
}

/// Sets all wall clocks `days` ahead of the simulation's time, and lets `online` collect garbage.
fn skip_to_day(sim: &mut ReplicaSim, online: &[usize], days: i64) {
    for bot in sim.all_bots() {
        sim.net.set_clock_offset_ms(bot, days * DAY_MS);
    }
    for bot in online {
        sim.with(*bot, Replica::sync);
    }
    sim.run_for(60 * SECOND);
}

fn read(sim: &mut ReplicaSim, bot: usize, key: &str) -> Option<Value> {
    sim.get(bot, TOPICS, None, key)
}

fn count(sim: &mut ReplicaSim, bot: usize, namespace: Namespace) -> usize {
    let now = sim.clock(bot).wall;
    sim.replica(bot)
        .store()
        .scan(now, namespace, "", None)
        .count()
}

fn value(bytes: impl AsRef<[u8]>) -> Option<Value> {
    Value::from_bytes(bytes.as_ref())
}

fn try_put(sim: &mut ReplicaSim, bot: usize, key: &str) -> Result<(), WriteError> {
    sim.with(bot, |replica, now| {
        replica.put(now, TOPICS, key, "job".into(), None)
    })
}

fn delete(sim: &mut ReplicaSim, bot: usize, key: &str) -> Result<(), WriteError> {
    sim.with(bot, |replica, now| replica.delete(now, TOPICS, key))
}

fn remove(policy: &mut DataPolicy, bot: usize, cutoff: Option<UnixMillis>) {
    let id = identity(bot).id();
    policy.members.remove(&id);
    policy.voters.remove(&id);
    let cutoff = cutoff.map(RemovalCutoff::from_time);
    policy.former_members.insert(id, cutoff);
}

/// Has bot 1 write 20 keys, and delete them again.
fn run_jobs(sim: &mut ReplicaSim, batch: u32) -> Result<(), WriteError> {
    let keys = || (0..20).map(|job| format!("job {batch}/{job}"));
    keys().try_for_each(|key| try_put(sim, 1, &key))?;
    sim.run_for(SECOND);
    keys().try_for_each(|key| delete(sim, 1, &key))?;
    sim.run_for(SECOND);
    Ok(())
}

#[test]
fn work_queue_passes_ten_times_the_quota_within_a_minute() {
    let mut sim = community_of(3, Quota::new(40, 1 << 20));
    sim.put_in(1, TOPICS, "fact", "old but needed".into());
    for batch in 0..20 {
        assert_eq!(run_jobs(&mut sim, batch), Ok(()), "batch {batch}");
        for bot in 0..3 {
            assert_eq!(count(&mut sim, bot, TOPICS), 1, "batch {batch}, bot {bot}");
        }
    }
    sim.run_until_synced(&[0, 1, 2], SYNC_TIMEOUT);
    assert_eq!(read(&mut sim, 0, "fact"), value("old but needed"));
}

#[test]
fn member_that_missed_renewals_never_sees_their_values_vanish() {
    // The bot with fewer entries initiates, which in the second case is the author.
    for (author, absent) in [(0, 1), (1, 0)] {
        let mut sim = community_of(2, Quota::new(400, 1 << 20));
        for key in 0..300 {
            assert_eq!(try_put(&mut sim, author, &format!("fact {key}")), Ok(()));
        }
        sim.run_for(10 * SECOND);
        sim.crash(absent);
        for key in (0..450).map(|key| format!("job {key}")) {
            assert_eq!(try_put(&mut sim, author, &key), Ok(()));
            assert_eq!(delete(&mut sim, author, &key), Ok(()));
        }
        assert!(sim.replica(author).store().len() < 700, "it has collected");
        sim.run_for(10 * SECOND);
        sim.crash(author);
        sim.start(author);
        sim.bots[absent].events.clear();
        sim.start(absent);
        for key in (0..author * 390).map(|key| format!("own {key}")) {
            assert_eq!(try_put(&mut sim, absent, &key), Ok(()));
        }
        sim.link(0, 1);
        sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
        let is_loss = |event: &&DataEvent| matches!(event, DataEvent::Store(StoreEvent::Changed(change)) if change.value.is_none());
        assert_eq!(sim.bots[absent].events.iter().filter(is_loss).count(), 0);
    }
}

#[test]
fn removal_with_cutoff_restores_hidden_values_and_recovery_undoes_it() {
    let (vandal, late, newcomer) = (3, 2, 4);
    let long = Bytes::from(vec![7; 5_000]);
    let mut sim = community_of(5, Quota::default());
    sim.crash(newcomer);
    for key in 0..30 {
        sim.put_in(key % 3, TOPICS, &format!("fact {key}"), "true".into());
    }
    sim.put_in(vandal, TOPICS, "own", long.clone());
    sim.run_for(3_600 * SECOND);
    let cutoff = sim.clock(0).wall;
    sim.run_for(SECOND);
    for key in 0..30 {
        assert_eq!(delete(&mut sim, vandal, &format!("fact {key}")), Ok(()));
    }
    // The vandal also tries to push its own earlier value out of the history.
    for round in 0..200 {
        sim.put_in(vandal, TOPICS, "own", format!("junk {round}").into());
    }
    sim.run_for(5 * SECOND);
    assert_eq!(count(&mut sim, 0, TOPICS), 1);
    sim.crash(vandal);
    // The vote takes weeks, during which bots collect garbage and restart.
    skip_to_day(&mut sim, &[0, 1, 2], 28);
    sim.crash(late);
    sim.start(1);
    sim.link(0, 1);

    let honest = [0, 1, late, newcomer];
    sim.change_policy(&honest, |policy| remove(policy, vandal, Some(cutoff)));
    let is_restored = |event: &&DataEvent| {
        matches!(event, DataEvent::Store(StoreEvent::Changed(change))
            if change.cause == ChangeCause::Policy && change.value.is_some())
    };
    assert_eq!(sim.bots[1].events.iter().filter(is_restored).count(), 31);
    for bot in [late, newcomer] {
        sim.start(bot);
        sim.link(0, bot);
    }
    sim.run_until_synced(&honest, SYNC_TIMEOUT);
    for bot in honest {
        assert_eq!(count(&mut sim, bot, TOPICS), 31, "bot {bot}");
        assert_eq!(read(&mut sim, bot, "own"), value(&long));
        assert!(
            sim.replica(bot)
                .blobs
                .get(&value(&long).unwrap().hash())
                .is_some()
        );
    }

    sim.change_policy(&honest, |policy| {
        policy.members.extend([identity(vandal).id()])
    });
    sim.run_for(60 * SECOND);
    sim.run_until_synced(&honest, SYNC_TIMEOUT);
    for bot in honest {
        assert_eq!(count(&mut sim, bot, TOPICS), 1, "bot {bot}");
        assert_eq!(read(&mut sim, bot, "own"), value("junk 199"));
    }
}

#[test]
fn replicas_converge_when_quota_is_lowered_and_lose_nothing_when_it_is_raised_again() {
    let mut sim = community_of(3, Quota::new(50, 1 << 20));
    for key in 0..50 {
        assert_eq!(try_put(&mut sim, 1, &format!("{key}")), Ok(()));
    }
    assert_eq!(
        try_put(&mut sim, 1, "more"),
        Err(WriteError::EntryQuotaExceeded(50))
    );
    sim.run_for(10 * SECOND);
    for (max_entries, kept) in [(10, 20), (60, 50)] {
        // The members learn of the vote at different times.
        for bot in 0..3 {
            sim.change_policy(&[bot], |policy| policy.quota.max_entries = max_entries);
            sim.run_for(20 * SECOND);
        }
        sim.run_until_synced(&[0, 1, 2], SYNC_TIMEOUT);
        assert_eq!([0, 1, 2].map(|bot| count(&mut sim, bot, TOPICS)), [kept; 3]);
    }
    assert_eq!(try_put(&mut sim, 1, "more"), Ok(()));
    let mut events = sim.bots.iter().flat_map(|bot| &bot.events);
    assert!(!events.any(|event| matches!(event, DataEvent::QuotaMismatch { .. })));
}

#[test]
fn differing_fixed_quotas_warn_and_differing_replicas_do_not_report_synchronised() {
    let mut sim = ReplicaSim::new(2, 1);
    let (large, small) = (sim.bots[0].policy.quota, Quota::new(2, 1 << 20));
    sim.change_policy(&[1], |policy| policy.quota = small);
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
    for (bot, local, remote) in [(0, large, small), (1, small, large)] {
        let warning = DataEvent::QuotaMismatch {
            peer: identity(1 - bot).id(),
            local,
            remote,
        };
        assert_eq!(
            sim.bots[bot]
                .events
                .iter()
                .filter(|event| **event == warning)
                .count(),
            1
        );
    }
    for key in 0..10 {
        sim.put(0, &format!("{key}"), "value");
    }
    sim.run_for(300 * SECOND);
    for bot in 0..2 {
        assert_eq!(
            sim.replica(bot).status().state,
            SyncState::Confirming,
            "bot {bot}"
        );
    }
}

#[test]
fn policy_that_admits_other_entries_starts_a_round() {
    let quota = Quota::new(1, 1);
    let readers = [(id(3), RemovalCutoff::VoidsAll)].into();
    let former_members = [(id(9), None)].into();
    for (policy, starts_round) in [
        (policy(5), false),
        (DataPolicy { quota, ..policy(4) }, true),
        (
            DataPolicy {
                readers,
                ..policy(4)
            },
            true,
        ),
        (
            DataPolicy {
                former_members,
                ..policy(4)
            },
            true,
        ),
    ] {
        let mut bot = Bot::synchronised();
        let announced = (policy.quota == quota).then_some(DataMessage::Quota(quota));
        bot.replica.set_policy(bot.now, policy);
        assert_eq!(bot.sent(ANN).pop(), announced);
        bot.wait_until(15_000);
        assert_eq!(bot.replica.round.is_collecting_reports(), starts_round);
    }
}

#[test]
fn sole_member_trusts_itself_after_an_hour_unless_it_was_restored() {
    let restored = (Bytes::from(crate::storage::DATA_RESTORED_KEY), zeros(1));
    for (members, items, ms, has_doubts) in [
        (1, vec![], HOUR, false),
        (1, vec![], HOUR - 1, true),
        (2, vec![], HOUR, true),
        (1, vec![restored], HOUR, true),
    ] {
        let mut bot = Bot::restore(members, items);
        bot.wait_until(ms);
        bot.replica.set_clock_offset(None, false);
        assert_eq!(bot.replica.doubts_clock(), has_doubts);
        bot.replica.set_clock_offset(Some(0), true);
        assert!(!bot.replica.doubts_clock());
    }
}

#[test]
fn garbage_is_collected_once_the_bot_is_confirmed_or_alone() {
    for (mut bot, is_collected) in [
        (Bot::synchronised(), true),
        (Bot::restore(1, Vec::new()), true),
        (Bot::linked(), false),
    ] {
        bot.replica
            .put(bot.now, NOTES, "a", zeros(1), None)
            .unwrap();
        bot.replica.delete(bot.now, NOTES, "a").unwrap();
        bot.wait_until(1_000 * HOUR);
        let entry = bot
            .replica
            .store()
            .provenance(bot.now.wall, NOTES, None, "a");
        assert_eq!(entry.is_none(), is_collected);
    }
}

#[test]
fn quotas_are_not_compared_if_voters_decide_them() {
    let mut bot = Bot::linked();
    let governance = Governance::Voted {
        voting_period: Duration::ZERO,
    };
    bot.replica.set_policy(
        bot.now,
        DataPolicy {
            governance,
            ..policy(4)
        },
    );
    bot.receive(ANN, DataMessage::Quota(Quota::new(1, 1)))
        .unwrap();
    assert_eq!(bot.actions(), []);
    assert_eq!(bot.replica.quota_message(), None);
}

#[test]
fn endorsement_takes_effect_when_its_author_becomes_voter() {
    let mut sim = community_of(3, Quota::default());
    let learner = identity(2).id();
    sim.change_policy(&[0, 1, 2], |policy| {
        policy.voters.retain(|voter| *voter != learner)
    });
    sim.put(1, "troll", "banned");
    sim.put(2, "troll", "banned");
    sim.run_for(SECOND);
    let endorsed = |sim: &mut ReplicaSim| {
        let now = sim.clock(0).wall;
        Some(
            sim.replica(0)
                .store()
                .endorsed(now, NOTES, "troll", 2)?
                .value,
        )
    };
    assert_eq!(endorsed(&mut sim), None);
    sim.bots[0].events.clear();
    sim.change_policy(&[0], |policy| policy.voters.extend([learner]));
    assert_eq!(endorsed(&mut sim), value("banned"));
    assert_eq!(
        sim.bots[0].events,
        [DataEvent::Store(StoreEvent::VotersChanged)]
    );
    sim.change_policy(&[0], |policy| remove(policy, 1, None));
    assert_eq!(endorsed(&mut sim), None);
    assert_eq!(sim.get(0, NOTES, Some(1), "troll"), value("banned"));
}

#[test]
fn no_increment_is_lost_after_restore_from_backup() {
    let mut sim = community_of(3, Quota::default());
    let add = |sim: &mut ReplicaSim, bot, amount| {
        let result = sim.with(bot, |replica, now| {
            replica.increment(now, KARMA, "alice", amount)
        });
        assert_eq!(result, Ok(()));
        sim.run_for(SECOND);
    };
    add(&mut sim, 1, 1);
    add(&mut sim, 2, -2);
    let backup = sim.net.disk(1).items.clone();
    let mut expected = -1;
    for days in [0, 40, 80] {
        add(&mut sim, 1, 10);
        skip_to_day(&mut sim, &[0, 1, 2], days);
        sim.crash(1);
        sim.net.disk_mut(1).items = backup.clone();
        sim.start(1);
        // The restored bot increments before it has heard from any other member.
        add(&mut sim, 1, 100);
        sim.link(0, 1);
        sim.run_for(30 * SECOND);
        expected += 110;
        for bot in 0..3 {
            assert_eq!(
                sim.replica(bot).store().counter(KARMA, "alice"),
                expected,
                "day {days}, bot {bot}"
            );
        }
    }
}

#[test]
fn deleted_future_write_that_becomes_due_while_author_is_down_stays_deleted() {
    let mut sim = ReplicaSim::new(2, 1);
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], Duration::from_secs(90));
    sim.net.set_clock_offset_ms(0, 3_600_000);
    sim.put(0, "key", "dated in the future");
    sim.run_for(Duration::from_secs(1));
    sim.net.set_clock_offset_ms(0, 0);
    let result = sim.with(0, |replica, now| replica.delete(now, NOTES, "key"));
    assert_eq!(result, Ok(()));
    sim.run_for(Duration::from_secs(1));
    sim.crash(0);
    sim.run_for(Duration::from_secs(3_600));

    // The replica is restored before it learns who the members are.
    sim.start(0);
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], Duration::from_secs(90));
    for bot in 0..2 {
        let (now, author) = (sim.clock(bot).wall, identity(0).id());
        let store = sim.replica(bot).store();
        assert_eq!(store.get(now, NOTES, Some(&author), "key"), None);
    }
}
