//! What HEAD gossip stores, and how a bot treats the HEADs of its key from other runs.

use super::network::refresh;
use super::*;
use crate::crypto::InsecureCrypto;
use crate::protocol::heads::publish::StoredHead;
use crate::storage;

/// The storage of bot 0.
#[derive(Default)]
struct Disk(BTreeMap<Bytes, Bytes>);

impl Disk {
    /// Starts the bot in a community of eight, with a link to bot 1. No write is durable yet.
    fn start(&self, ms: u64) -> Heads {
        let crypto = Arc::new(InsecureCrypto);
        let mut items = self.0.clone();
        let own = items.remove(Heads::STORAGE_KEY);

        let mut heads = Heads::new(
            crypto,
            &identity(0),
            community(),
            [1; 32],
            now(ms),
            own.as_ref(),
        );
        heads.restore_latest_runs(items);
        heads.set_members(now(ms), default_state().epoch, members(0..8));
        heads.handle_link_up(now(ms), LinkId(1), id(1));
        heads
    }

    /// Executes and confirms the bot's writes, and returns their number. Discards other actions.
    fn flush(&mut self, heads: &mut Heads) -> usize {
        let mut count = 0;
        while let Some(action) = heads.poll() {
            if let HeadAction::Persist { write, key, value } = action {
                self.0.insert(key, value);
                heads.handle_persisted(heads.now, write);
                count += 1;
            }
        }
        count
    }

    fn own_item(&self) -> StoredHead {
        storage::decode_item_as(&id(0), Heads::STORAGE_KEY, &self.0[Heads::STORAGE_KEY]).unwrap()
    }
}

/// Returns a HEAD of bot 0 from an incarnation above its current one.
fn later_own_head(heads: &Heads, seq: u32) -> Head {
    let incarnation = heads.version().incarnation + (1 << 40);
    head(0, (incarnation, seq), &default_state(), START)
}

#[test]
fn status_report_is_not_sent_before_incarnation_number_is_durable() {
    let mut heads = Heads::new(
        Arc::new(CountingCrypto::default()),
        &identity(0),
        community(),
        [1; 32],
        now(0),
        None,
    );
    heads.set_members(now(0), Epoch::default(), members(0..8));
    heads.handle_link_up(now(0), LinkId(1), id(1));
    heads.handle_timeout(now(60_000));
    assert_eq!(drain(&mut heads).0, []);
    assert_eq!(
        heads.wake_at(),
        None,
        "no timer should run before the write is durable"
    );
    heads.handle_persisted(now(60_001), 1);
    assert!(
        matches!(&drain(&mut heads).0[..], [(1, HeadMessage::Heads(relayed))] if relayed.len() == 1)
    );
}

#[test]
fn own_status_report_with_unknown_version_reveals_storage_rollback() {
    let stored = |incarnation: u64, seq: u32| {
        let stored = StoredHead {
            version: HeadVersion { incarnation, seq },
            ..StoredHead::default()
        };
        crate::storage::encode_item(&id(0), Heads::STORAGE_KEY, &stored.encoded())
    };
    let known = stored(INCARNATION - 100, 3);
    for (stored, version, is_rollback) in [
        (Some(&known), (INCARNATION - 100, 3), false),
        (Some(&known), (INCARNATION - 200, 9), false),
        (Some(&known), (INCARNATION - 100, 4), false),
        (Some(&known), (INCARNATION - 100, 5), true),
        (Some(&known), (INCARNATION - 50, 1), true),
        (None, (INCARNATION - 100, 1), true),
    ] {
        let crypto = Arc::new(CountingCrypto::default());
        let mut heads = Heads::new(crypto, &identity(0), community(), [1; 32], now(0), stored);
        heads.set_members(now(0), Epoch::of_list(members(0..8).iter()), members(0..8));
        heads.handle_persisted(now(0), 1);
        heads.handle_link_up(now(0), LinkId(1), id(1));
        drain(&mut heads);
        let sent = head(0, version, &default_state(), START);
        let expected = is_rollback.then(|| HeadEvent::RollbackDetected { head: sent.into() });
        receive(&mut heads, 10, 1, &[sent]).expect("valid signature");
        assert_eq!(
            drain(&mut heads).1,
            expected.into_iter().collect::<Vec<_>>(),
            "{version:?}"
        );
        receive(&mut heads, 20, 1, &[sent]).expect("valid signature");
        assert_eq!(
            drain(&mut heads).1,
            [],
            "the rollback should be reported only once"
        );
    }
}

#[test]
fn storage_rollback_is_still_detected_after_an_offline_run_and_restart() {
    let begin = |ms, stored: Option<&Bytes>| {
        let crypto = Arc::new(CountingCrypto::default());
        let mut heads = Heads::new(crypto, &identity(0), community(), [1; 32], now(ms), stored);
        heads.set_members(now(ms), Epoch::of_list(members(0..8).iter()), members(0..8));
        heads
    };
    let stored = |heads: &mut Heads| {
        let written = core::iter::from_fn(|| heads.poll()).filter_map(|action| match action {
            HeadAction::Persist { value, .. } => Some(value),
            _ => None,
        });
        written.last().expect("at least one write")
    };
    // The first run has no stored state and no link. The second run reaches a neighbour.
    let alone = stored(&mut begin(0, None));
    let mut heads = begin(60_000, Some(&alone));
    heads.handle_link_up(now(60_000), LinkId(1), id(1));
    let sent = head(0, (INCARNATION - 100, 1), &default_state(), START);
    receive(&mut heads, 60_010, 1, &[sent]).expect("valid signature");
    assert_eq!(
        drain(&mut heads).1,
        [HeadEvent::RollbackDetected { head: sent.into() }]
    );
    // Once it has been reported, the same HEAD indicates no rollback in a later run.
    let mut heads = begin(60_000, Some(&alone));
    heads.handle_link_up(now(60_000), LinkId(1), id(1));
    receive(&mut heads, 60_010, 1, &[sent]).expect("valid signature");
    let known = stored(&mut heads);
    let mut heads = begin(300_000, Some(&known));
    heads.handle_link_up(now(300_000), LinkId(1), id(1));
    receive(&mut heads, 300_010, 1, &[sent]).expect("valid signature");
    assert_eq!(drain(&mut heads).1, []);
}

#[test]
fn restore_of_a_backup_from_just_after_a_rollback_is_detected_too() {
    let mut backup = None;
    for (ms, forgotten) in [(0, INCARNATION - 100), (600_000, (START + 300_000) << 22)] {
        let (crypto, stored) = (Arc::new(CountingCrypto::default()), backup.take());
        let (local, seed) = (identity(0), [1; 32]);
        let mut heads = Heads::new(crypto, &local, community(), seed, now(ms), stored.as_ref());
        heads.set_members(now(ms), Epoch::of_list(members(0..8).iter()), members(0..8));
        heads.handle_link_up(now(ms), LinkId(1), id(1));
        let sent = head(0, (forgotten, 1), &default_state(), START);
        receive(&mut heads, ms + 10, 1, &[sent]).expect("valid signature");
        let mut reports = 0;
        while let Some(action) = heads.poll() {
            match action {
                HeadAction::Persist { value, .. } => backup = Some(value),
                HeadAction::Notify(HeadEvent::RollbackDetected { .. }) => reports += 1,
                _ => {}
            }
        }
        assert_eq!(reports, 1, "at {ms} ms");
    }
}

/// H-2.1, H-2.3 and H-13
#[test]
fn last_head_before_a_crash_is_superseded_and_is_no_rollback() {
    let mut disk = Disk::default();
    let mut heads = disk.start(10_000);
    for ms in [10_000, 11_000, 12_000, 13_000] {
        refresh(&mut heads, now(ms));
        disk.flush(&mut heads);
    }
    let last = heads.get(&id(0)).unwrap().head;

    // The clock has gone back, and the new run has no HEAD to compare the old one with.
    let mut heads = disk.start(0);
    assert!(heads.version() > last.version());
    assert_eq!(
        receive(&mut heads, 0, 1, &[last]),
        Ok(ReceiveStats::default())
    );
    assert_eq!(drain(&mut heads), (vec![], vec![]));
}

/// H-8
#[test]
fn latest_own_head_that_returns_after_a_readmission_is_ignored() {
    let mut disk = Disk::default();
    let mut heads = disk.start(0);
    disk.flush(&mut heads);
    let latest = heads.get(&id(0)).unwrap().head;

    // The next HEAD is due only a second after that one.
    heads.set_members(now(100), Epoch::default(), members(1..8));
    heads.set_members(now(200), Epoch::default(), members(0..8));
    disk.flush(&mut heads);

    receive(&mut heads, 300, 1, &[latest]).unwrap();
    assert_eq!(drain(&mut heads), (vec![], vec![]));
    assert_eq!(heads.version(), latest.version());

    heads.handle_timeout(now(1_000));
    assert_eq!(heads.version().seq, latest.version().seq + 1);
}

/// H-2.2 and H-8.1
#[test]
fn head_after_a_takeover_waits_for_the_write_of_the_new_incarnation() {
    let mut disk = Disk::default();
    let mut heads = disk.start(0);
    disk.flush(&mut heads);
    let earlier_write = heads.writes.last();
    let forgotten = later_own_head(&heads, 1);

    receive(&mut heads, 2_000, 1, &[forgotten]).unwrap();
    heads.handle_persisted(now(5_000), earlier_write);
    assert_eq!(heads.version().seq, 0);

    disk.flush(&mut heads);
    assert_eq!(heads.version().seq, 1);
    assert!(disk.own_item().version > forgotten.version());
}

/// H-8.2
#[test]
fn second_process_is_superseded_after_ten_seconds_and_then_every_ten_minutes() {
    let (mut heads, _) = bot();
    for (seen_at, takeover_at) in [(20_000, 30_000), (40_000, 630_000)] {
        let version = heads.version();
        let [first, second] = [1, 2].map(|seq| later_own_head(&heads, seq));
        accept(&mut heads, seen_at, &[first]);

        // Further HEADs of the other process do not postpone the takeover.
        accept(&mut heads, takeover_at - 1, &[second]);
        refresh(&mut heads, now(takeover_at - 1));
        assert_eq!(heads.version(), version);

        heads.handle_timeout(now(takeover_at));
        assert!(heads.version() > second.version());
        Disk::default().flush(&mut heads);
    }
}

/// H-13.2
#[test]
fn restarts_without_a_neighbour_keep_four_ranges_and_the_oldest_among_them() {
    let mut disk = Disk::default();
    for run in 0..10 {
        disk.flush(&mut disk.start(run * 1_000));
    }

    let ranges = disk.own_item().unknown_ranges;
    assert_eq!(ranges.len(), 4);
    assert_eq!(ranges[0].start, HeadVersion::default());
}

/// H-13.2
#[test]
fn check_for_a_rollback_ends_for_good_130_seconds_after_the_first_message() {
    let mut disk = Disk::default();
    let mut heads = disk.start(0);
    for (ms, ranges) in [(50_000, 1), (179_999, 1), (180_000, 0)] {
        receive(&mut heads, ms, 1, &[plain_head(3, 0, 1)]).unwrap();
        disk.flush(&mut heads);
        assert_eq!(disk.own_item().unknown_ranges.len(), ranges, "at {ms} ms");
    }
}

/// H-8
#[test]
fn greatest_incarnation_of_a_member_is_stored_once_and_shown_to_it_after_a_crash() {
    let mut disk = Disk::default();
    let mut heads = disk.start(0);
    disk.flush(&mut heads);
    for (run, seq, writes) in [(4, 1, 1), (5, 1, 1), (5, 2, 0)] {
        receive(&mut heads, 0, 1, &[plain_head(3, run, seq)]).unwrap();
        assert_eq!(disk.flush(&mut heads), writes);
    }
    let reminder = HeadMessage::Heads(vec![RelayedHead {
        hops: RelayedHead::NO_ROUTE,
        age: u32::MAX,
        head: RawHead(*plain_head(3, 5, 1).as_bytes()),
    }]);

    let mut heads = disk.start(0);
    receive(&mut heads, 0, 1, &[plain_head(3, 2, 1)]).unwrap();
    assert_eq!(drain(&mut heads).0, [(1, reminder.clone())]);

    // The neighbour may only have been behind, so the bot asks which HEAD it has now.
    heads.handle_timeout(now(2_000));
    let request = HeadMessage::GetHeads(vec![id(3)]);
    assert!(drain(&mut heads).0.contains(&(1, request)));

    heads.handle_link_up(now(2_000), LinkId(3), id(3));
    assert!(drain(&mut heads).0.contains(&(3, reminder)));
}

#[test]
fn time_last_seen_is_stored_for_members_and_ignored_if_it_is_in_the_future() {
    let mut disk = Disk::default();
    let mut heads = disk.start(5_000);
    for peer in [2, 7] {
        heads.handle_link_up(now(5_000), LinkId(9), id(peer));
        heads.handle_link_down(now(5_000), LinkId(9));
    }
    heads.set_members(now(5_000), Epoch::default(), members(0..7));
    disk.flush(&mut heads);

    for (ms, member, expected) in [
        (9_000, 2, Some(now(5_000).wall)),
        (9_000, 7, None),
        (0, 2, None),
    ] {
        assert_eq!(disk.start(ms).last_seen(&id(member)), expected);
    }
}

/// H-8.3
#[test]
fn second_process_that_has_stopped_is_superseded_at_once_and_not_reported() {
    let (mut heads, _) = bot();
    let state = HeadState {
        is_stopped: true,
        ..default_state()
    };
    let last = head(0, (heads.version().incarnation + 1, 1), &state, START);

    receive(&mut heads, 20_000, 1, &[last]).unwrap();

    assert!(heads.version() > last.version());
    assert_eq!(drain(&mut heads).1, []);
}
