//! Tests of the replication, storage and deletion of blobs.

use interbot_testkit::network::{Interceptor, Simulation};

use super::network::*;
use super::*;
use crate::crypto::InsecureCrypto;
use crate::protocol::data::entry::UnsignedEntry;
use crate::protocol::data::{EntryVersion, MAX_VALUE_LEN};
use crate::storage::BLOB_PREFIX;

const SECOND: Duration = Duration::from_secs(1);
const SYNC_TIMEOUT: Duration = Duration::from_secs(90);

/// Returns a pseudo-random value of `length` bytes, which is different for each `seed`.
pub(super) fn blob(seed: usize, length: usize) -> Bytes {
    let mut value = vec![0; length];
    blake3::Hasher::new()
        .update(&(seed as u64).to_be_bytes())
        .finalize_xof()
        .fill(&mut value);
    value.into()
}

fn value_of(value: &[u8]) -> Value {
    Value::from_bytes(value).unwrap()
}

/// Returns the storage key under which `bot` has `value`.
fn key_of(sim: &mut ReplicaSim, bot: usize, value: &[u8]) -> Bytes {
    let blobs = &sim.replica(bot).blobs;
    blobs.storage_key(&value_of(value).hash()).unwrap()
}

/// Returns `true` if `blob` is durable on the disk of `bot`.
pub(super) fn has_blob(sim: &ReplicaSim, bot: usize, blob: &Bytes) -> bool {
    sim.net.disk(bot).items.values().any(|value| value == blob)
}

/// Returns the total length of the blobs on the disk of `bot`.
fn blob_bytes(sim: &ReplicaSim, bot: usize) -> usize {
    let items = sim.net.disk(bot).items.iter();
    items
        .filter(|(key, _)| key.starts_with(BLOB_PREFIX.as_bytes()))
        .map(|(_, value)| value.len())
        .sum()
}

/// Reads the value that `author` wrote under `key` from the replica of `bot`.
fn read(sim: &mut ReplicaSim, bot: usize, author: usize, key: &str) -> Option<Value> {
    let (now, author) = (sim.clock(bot).wall, identity(author).id());
    Some(
        sim.replica(bot)
            .store()
            .get(now, NOTES, Some(&author), key)?
            .value,
    )
}

/// Makes `bot` load a blob, and returns the results that it has reported five seconds later.
fn load(sim: &mut ReplicaSim, bot: usize, hash: ValueHash) -> Vec<Option<Bytes>> {
    sim.bots[bot].events.clear();
    sim.with(bot, |replica, now| replica.load_blob(now, hash));
    sim.run_for(5 * SECOND);
    let results = sim.bots[bot].events.iter().filter_map(|event| match event {
        DataEvent::Blob { value, .. } => Some(value.clone()),
        _ => None,
    });
    results.collect()
}

/// Returns a message that pushes an entry of `author` without its blob.
fn push_of(sim: &ReplicaSim, author: usize, key: &str, value: &Value) -> DataMessage {
    let version = EntryVersion::at(sim.clock(author).wall);
    let entry = UnsignedEntry {
        author: identity(author).id(),
        version,
        since: version,
        expiry: None,
        namespace: NOTES,
        key,
        value: Some(value),
    };
    let signed = entry.sign(
        &community(),
        &*InsecureCrypto.signer(identity(author).seed()),
    );
    DataMessage::Entry {
        signed: signed.bytes().clone(),
        value: Bytes::new(),
    }
}

fn withhold_blobs(sim: &mut ReplicaSim, bot: usize) {
    sim.filter_sent(bot, |message| !matches!(message, DataMessage::Blobs(_)));
}

/// Returns a community of `bots` members, of which the first `linked` form a synchronised chain.
fn chain(bots: usize, linked: usize) -> ReplicaSim {
    let mut sim = ReplicaSim::new(bots, 1);
    sim.connect_tree(0..linked, 1);
    sim.run_until_synced(&Vec::from_iter(0..linked), SYNC_TIMEOUT);
    sim
}

#[test]
fn blobs_of_every_length_replicate_by_push_and_by_sync() {
    let mut sim = chain(6, 5);
    let lengths = [
        1_024,
        1_025,
        15_000,
        16_100,
        16_128,
        16_129,
        2 * 16_128,
        MAX_VALUE_LEN,
    ];
    let values = lengths.map(|length| blob(length, length));
    for value in &values {
        sim.put(0, &format!("{}", value.len()), value.clone());
    }
    assert_eq!(sim.replica(0).pending_blobs(), 7);
    sim.run_for(2 * SECOND);
    assert_eq!(sim.replica(0).pending_blobs(), 0);
    assert!(sim.is_synced(&[0, 1, 2, 3, 4]), "{}", sim.describe());
    // Bot 5 has missed the pushes.
    sim.link(4, 5);
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    sim.run_for(SECOND);
    for bot in 0..6 {
        // The first value is short enough to be stored inline.
        assert_eq!(blob_bytes(&sim, bot), lengths[1..].iter().sum::<usize>());
        assert!(
            values[1..].iter().all(|value| has_blob(&sim, bot, value)),
            "bot {bot}"
        );
        let status = sim.replica(bot).status();
        assert_eq!((status.entries, status.missing_blobs), (8, 0));
    }
}

#[test]
fn read_before_blob_has_arrived_returns_previous_value() {
    let mut sim = ReplicaSim::new(2, 1);
    sim.bandwidth = 10_000;
    sim.put(0, "key", "old");
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
    let (before, new) = (sim.replica(1).status(), blob(1, 60_000));
    sim.bots[1].events.clear();
    sim.put(0, "key", new.clone());
    sim.run_for(3 * SECOND);
    assert_eq!(
        sim.replica(1).status(),
        DataStatus {
            missing_blobs: 1,
            ..before
        }
    );
    assert_eq!(read(&mut sim, 1, 0, "key"), Some(value_of(b"old")));
    assert_eq!(sim.bots[1].events, []);
    sim.run_for(5 * SECOND);
    assert_eq!(read(&mut sim, 1, 0, "key"), Some(value_of(&new)));
    assert!(has_blob(&sim, 1, &new));
}

#[test]
fn blob_lost_with_its_author_leaves_previous_value_at_all_members() {
    let mut sim = chain(4, 3);
    let (old, new) = (blob(1, 60_000), blob(2, 60_000));
    sim.put(0, "key", old.clone());
    sim.run_for(5 * SECOND);
    // The author crashes after its entry has arrived, but before its blob has left.
    sim.put(0, "key", new.clone());
    while sim.replica(1).status().missing_blobs == 0 {
        sim.run_for(Duration::from_millis(1));
    }
    sim.crash_keeping_writes(0, |_| true);
    // Bot 3 has seen neither value before.
    sim.link(2, 3);
    sim.run_until_synced(&[1, 2, 3], SYNC_TIMEOUT);
    for bot in 1..4 {
        assert_eq!(read(&mut sim, bot, 0, "key"), Some(value_of(&old)));
        assert_eq!(
            load(&mut sim, bot, value_of(&old).hash()),
            [Some(old.clone())]
        );
    }

    // The write takes effect if the author returns after all.
    sim.start(0);
    sim.link(0, 1);
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    assert_eq!(read(&mut sim, 3, 0, "key"), Some(value_of(&new)));
}

#[test]
fn blob_of_future_entry_is_fetched_only_when_the_entry_is_accepted() {
    let mut sim = chain(2, 2);
    let value = blob(3, 50_000);
    // The clock of bot 1 is behind, so it refuses the entry as dated in the future.
    sim.net.set_clock_offset_ms(1, -3_600_000);
    sim.put(0, "long", value.clone());
    sim.run_for(60 * SECOND);
    assert_eq!(
        (read(&mut sim, 1, 0, "long"), blob_bytes(&sim, 1)),
        (None, 0)
    );
    sim.net.set_clock_offset_ms(1, 0);
    sim.run_for(120 * SECOND);
    assert_eq!(read(&mut sim, 1, 0, "long"), Some(value_of(&value)));
    assert_eq!(load(&mut sim, 1, value_of(&value).hash()), [Some(value)]);
}

#[test]
fn overwritten_blobs_are_collected_by_size() {
    let mut sim = chain(2, 2);
    // Many small entries must not delay the collection of a few large blobs.
    for key in 0..1_000 {
        sim.put(0, &format!("{key}"), "short");
    }
    let constant = blob(0, 2_000);
    for round in 1..=200 {
        sim.put(0, "hot", blob(round, MAX_VALUE_LEN));
        sim.put(0, "constant", constant.clone());
        sim.run_for(Duration::from_millis(50));
        for bot in 0..2 {
            // The history keeps 16 earlier values of the key (E-11).
            assert!(
                blob_bytes(&sim, bot) < (24 + 16) * MAX_VALUE_LEN,
                "bot {bot}, round {round}"
            );
        }
    }
    assert!(
        read(&mut sim, 1, 0, "hot").is_some(),
        "overwrites starve the neighbour"
    );
    sim.run_for(60 * SECOND);
    for bot in 0..2 {
        assert!(has_blob(&sim, bot, &constant) && has_blob(&sim, bot, &blob(200, MAX_VALUE_LEN)));
        let replica = sim.replica(bot);
        let referenced: usize = replica
            .store
            .blob_refs
            .iter()
            .map(|hash| replica.blobs.get(hash).unwrap().length as usize)
            .sum();
        assert_eq!(blob_bytes(&sim, bot), referenced);
    }
}

#[test]
fn restart_deletes_orphaned_blobs_and_discards_entries_without_blobs() {
    let mut sim = chain(2, 2);
    let (lost, orphan) = (blob(1, 5_000), blob(2, 5_000));
    sim.put(0, "key", lost.clone());
    sim.run_for(SECOND);
    let key = key_of(&mut sim, 1, &lost);
    sim.crash(1);
    let items = &mut sim.net.disk_mut(1).items;
    items.remove(&key).unwrap();
    items.insert(format!("{BLOB_PREFIX}{:052}", 0).into(), orphan);
    sim.start(1);
    sim.run_for(SECOND);
    assert_eq!(
        (read(&mut sim, 1, 0, "key"), blob_bytes(&sim, 1)),
        (None, 0)
    );
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
    assert_eq!(load(&mut sim, 1, value_of(&lost).hash()), [Some(lost)]);
}

#[test]
fn corrupted_blob_in_storage_is_refetched_or_its_entry_discarded() {
    let mut sim = chain(2, 2);
    let value = blob(3, 20_000);
    let hash = value_of(&value).hash();
    let corrupt = |sim: &mut ReplicaSim| {
        let key = key_of(sim, 1, &value);
        sim.net
            .disk_mut(1)
            .items
            .insert(key, Bytes::from_static(b"corrupted"));
    };
    sim.put(0, "key", value.clone());
    sim.run_for(5 * SECOND);
    corrupt(&mut sim);
    assert_eq!(load(&mut sim, 1, hash), [Some(value.clone())]);
    assert!(has_blob(&sim, 1, &value));
    assert_eq!(read(&mut sim, 1, 0, "key"), Some(value_of(&value)));

    sim.crash(0);
    sim.run_for(SECOND);
    corrupt(&mut sim);
    assert_eq!(load(&mut sim, 1, hash), [None]);
    assert_eq!(read(&mut sim, 1, 0, "key"), None);
    assert_eq!(load(&mut sim, 1, ValueHash([1; 32])), [None]);
}

#[test]
fn blobs_are_stored_in_the_order_of_their_arrival_across_restarts() {
    let mut sim = ReplicaSim::new(1, 1);
    let values = Vec::from_iter((0..20).map(|seed| blob(seed, 2_000)));
    for (key, value) in values.iter().enumerate() {
        sim.put(0, &format!("{key}"), value.clone());
        sim.run_for(SECOND);
        sim.crash(0);
        sim.start(0);
    }
    assert!(
        values
            .iter()
            .map(|value| key_of(&mut sim, 0, value))
            .is_sorted()
    );
}

#[test]
fn blob_offered_by_several_neighbours_is_transferred_once() {
    let mut sim = chain(4, 3);
    for bot in 0..3 {
        sim.link(bot, 3);
    }
    sim.link(0, 2);
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    let before = sim.net.stats.bytes;
    sim.put(0, "key", blob(1, 60_000));
    sim.run_for(10 * SECOND);
    assert!(sim.is_synced(&sim.all_bots()));
    let bytes = sim.net.stats.bytes - before;
    assert!((3 * 60_000..4 * 60_000).contains(&bytes), "{bytes} bytes");
}

#[test]
fn corrupted_blob_is_rejected_and_fetched_from_another_peer() {
    let value = blob(1, 40_000);
    let flip_bit: Interceptor<DataMessage> = Box::new(|_, mut message| {
        if let DataMessage::Blobs(fragments) = &mut message {
            let mut corrupted = fragments[0].bytes.to_vec();
            corrupted[9] ^= 1;
            fragments[0].bytes = corrupted.into();
        }
        vec![message]
    });
    // If these were tolerated, a peer could keep a transfer alive without ever completing it.
    let repeat_fragments: Interceptor<DataMessage> = Box::new(|_, message| match message {
        DataMessage::Blobs(_) => vec![message; 2],
        other => vec![other],
    });
    let trickle: Interceptor<DataMessage> = Box::new(|_, mut message| {
        if let DataMessage::Blobs(fragments) = &mut message {
            fragments[0].bytes.truncate(1);
        }
        vec![message]
    });
    for (interceptor, error) in [
        (flip_bit, DataMessageError::InvalidSignature),
        (repeat_fragments, DataMessageError::Malformed),
        (trickle, DataMessageError::Malformed),
    ] {
        let mut sim = chain(3, 2);
        sim.put(0, "long", value.clone());
        sim.run_for(5 * SECOND);
        sim.intercept(1, interceptor);
        sim.link(1, 2);
        sim.run_for(5 * SECOND);
        assert_eq!(sim.bots[2].errors, [error]);
        assert_eq!(read(&mut sim, 2, 0, "long"), None);

        sim.link(0, 2);
        sim.run_until_synced(&[0, 2], SYNC_TIMEOUT);
        assert_eq!(
            load(&mut sim, 2, value_of(&value).hash()),
            [Some(value.clone())]
        );
    }
}

#[test]
fn forged_entry_with_genuine_blob_closes_link_and_stores_nothing() {
    let mut sim = chain(2, 2);
    sim.intercept(
        0,
        Box::new(|_, mut message| {
            if let DataMessage::Entry { signed, .. } = &mut message {
                let mut forged = signed.to_vec();
                *forged.last_mut().unwrap() ^= 1;
                *signed = forged.into();
            }
            vec![message]
        }),
    );
    sim.put(0, "key", blob(1, 40_000));
    sim.run_for(SECOND);
    assert_eq!(sim.bots[1].errors, [DataMessageError::InvalidSignature]);
    assert_eq!(
        (sim.replica(1).status().entries, blob_bytes(&sim, 1)),
        (0, 0)
    );
}

#[test]
fn neighbour_that_withholds_blob_delays_it_by_seconds() {
    let mut sim = chain(3, 3);
    sim.link(0, 2);
    sim.run_for(10 * SECOND);
    // Bot 2 asks the author first, and gets no response.
    let mut is_first = true;
    sim.intercept(
        2,
        Box::new(move |_, message| {
            let is_lost =
                matches!(message, DataMessage::BlobRequest(_)) && core::mem::take(&mut is_first);
            Vec::from_iter((!is_lost).then_some(message))
        }),
    );
    let value = blob(1, 40_000);
    sim.put(0, "key", value.clone());
    sim.run_for(2 * SECOND);
    assert_eq!([1, 2].map(|bot| has_blob(&sim, bot, &value)), [true, false]);
    sim.run_for(2 * SECOND);
    assert!(has_blob(&sim, 2, &value));
}

#[test]
fn flood_of_entries_whose_blobs_never_come_is_bounded_and_expires() {
    let mut sim = chain(3, 2);
    withhold_blobs(&mut sim, 2);
    let link = LinkId(sim.link(1, 2).0);
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    for key in 0..9_000_u32 {
        let value = Value::Blob {
            length: 60_000,
            hash: ValueHash(*blake3::hash(&key.to_be_bytes()).as_bytes()),
        };
        let message = push_of(&sim, 2, &format!("{key}"), &value);
        let result = sim.with(1, |replica, now| replica.handle_message(now, link, message));
        assert_eq!(result.is_ok(), key < 8_192);
    }
    // The flood neither spreads nor delays the blobs of other neighbours.
    sim.put(0, "key", blob(1, 60_000));
    sim.run_for(SECOND);
    assert!(sim.is_synced(&[0, 1]), "{}", sim.describe());
    assert_eq!(
        [0, 1].map(|bot| sim.replica(bot).status().missing_blobs),
        [0, 8_192]
    );
    sim.run_for(30 * SECOND);
    let status = sim.replica(1).status();
    assert_eq!((status.entries, status.missing_blobs), (1, 0));
}

#[test]
fn newcomer_syncs_from_second_neighbour_if_first_withholds_blobs() {
    let mut sim = chain(3, 2);
    for key in 0..100 {
        sim.put(0, &format!("{key}"), blob(key, 20_000));
    }
    sim.run_for(5 * SECOND);
    withhold_blobs(&mut sim, 0);
    sim.link(0, 2);
    sim.run_for(2 * SECOND);
    let status = sim.replica(2).status();
    assert_eq!(
        (status.state, status.entries),
        (
            SyncState::Fetching {
                from: identity(0).id()
            },
            0
        )
    );
    sim.link(1, 2);
    sim.run_until_synced(&[1, 2], SYNC_TIMEOUT);
}

#[test]
fn flood_of_blob_requests_uses_bounded_memory() {
    let mut sim = ReplicaSim::new(2, 1);
    let values = Vec::from_iter((0..100).map(|seed| blob(seed, 60_000)));
    for (key, value) in values.iter().enumerate() {
        sim.put(0, &format!("{key}"), value.clone());
    }
    let (now, link) = (sim.clock(0), LinkId(9));
    let replica = sim.replica(0);
    replica.handle_link_up(now, link, identity(1).id());
    let request =
        DataMessage::BlobRequest(values.iter().map(|value| value_of(value).hash()).collect());
    let accepted = (0..100).filter(|_| replica.handle_message(now, link, request.clone()).is_ok());
    assert_eq!(accepted.count(), 41);
    let loads = core::iter::from_fn(|| replica.poll())
        .filter(|action| matches!(action, DataAction::Load { .. }));
    assert_eq!(loads.count(), 5);
}

/// Tests that an entry which misdescribes a stored blob is not accepted. Other bots could not
/// obtain the blob that it describes, and would blame this bot for it.
#[test]
fn entry_with_false_length_or_hash_of_stored_blob_is_not_accepted() {
    let mut sim = ReplicaSim::new(2, 1);
    withhold_blobs(&mut sim, 1);
    let link = LinkId(sim.link(0, 1).0);
    let value = blob(1, 5_000);
    sim.put(0, "long", value.clone());
    sim.run_for(5 * SECOND);
    let hash = value_of(&value).hash();
    let mut same_storage_key = hash;
    same_storage_key.0[31] ^= 1;
    for (length, hash, expected) in [
        (4_000, hash, Err(DataMessageError::Dropped)),
        (5_000, same_storage_key, Ok(())),
    ] {
        let message = push_of(&sim, 1, "key", &Value::Blob { length, hash });
        assert_eq!(
            sim.with(0, |replica, now| replica.handle_message(now, link, message)),
            expected
        );
        sim.run_for(60 * SECOND);
        assert_eq!(read(&mut sim, 0, 1, "key"), None);
    }
    assert!(has_blob(&sim, 0, &value));
}
