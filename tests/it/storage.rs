//! Tests of the history in storage, and of replicas that follow a bulk write.
#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic too")]

use std::time::Duration;

use interbot::api::{self, ProposedChange};
use interbot::prelude::*;
use interbot::sim::Sim;
use interbot::{StorageItem, UnixMillis};

const SECOND: Duration = Duration::from_secs(1);

async fn write(bot: &Bot, keys: std::ops::Range<u64>, value: &str) {
    let entries = keys.map(|key| (key.to_string(), value.to_owned()));
    let report = bot.map::<String>("bulk").put_many(entries).await.unwrap();
    assert_eq!(report.rejected, []);
}

async fn read(bot: &Bot, key: u64) -> Option<String> {
    bot.map("bulk").get(&key.to_string()).await.unwrap()
}

async fn entries(bot: &Bot) -> u64 {
    bot.status().await.unwrap().data.entries
}

/// Returns the bytes of shared data on the first bot's disk: those that a start loads, and the rest.
fn stored_bytes(sim: &Sim) -> [usize; 2] {
    sim.with_network(|net| {
        let mut sizes = [0; 2];
        let items = net.stored_items(net.bots().next().unwrap());
        for StorageItem { key, value } in items.filter(|item| item.key.starts_with(b"data/")) {
            sizes[usize::from(key.starts_with(StorageItem::BLOB_PREFIX.as_bytes()))] += value.len();
        }
        sizes
    })
}

#[test]
fn earlier_values_are_read_from_storage_after_a_restart() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        // The first value is a blob.
        let values = ["long".repeat(500), "b".into(), "c".into(), "d".into()];
        for value in &values {
            write(&ann, 0..400, value).await;
        }
        let ann = sim.restart(&ann).await;
        for key in ["0", "399"] {
            let history = ann.map::<String>("bulk").history(key).await.unwrap();
            let found = history.into_iter().rev();
            let found = found.map(|revision| revision.unwrap().entry.unwrap().value);
            assert_eq!(Vec::from_iter(found), values);
        }
    });
}

#[test]
fn voided_flood_is_not_kept_in_memory_and_can_be_purged() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let invite = api::Invite::new().with_role(api::InvitedRole::Learner);
        let invitation = ann.request(invite).await.unwrap();
        let mallory = sim.join("mallory", invitation).await;
        mallory.ready().await.unwrap();
        write(&ann, 0..1, "true").await;
        sim.sleep(SECOND).await;
        write(&mallory, 0..2_000, &"x".repeat(1_000)).await;
        sim.sleep(10 * SECOND).await;
        assert!(stored_bytes(&sim)[0] > 2_000_000);

        let removal = ProposedChange::remove("mallory", Some(UnixMillis(0)));
        ann.propose(removal, "flood").await.unwrap();
        sim.sleep(10 * SECOND).await;
        let ann = sim.restart(&ann).await;
        let [loaded, on_demand] = stored_bytes(&sim);
        assert!(
            loaded < 400_000 && on_demand > 1_600_000,
            "{loaded}, {on_demand}"
        );

        let purge = |member: String| ann.request(api::PurgeHistory::new(member));
        let unknown = purge("nobody".into()).await.unwrap_err();
        assert_eq!(unknown.kind, api::ErrorKind::NotFound);
        for expected in [2_000, 0] {
            assert_eq!(purge("mallory".into()).await.unwrap().entries, expected);
        }
        assert!(matches!(stored_bytes(&sim), [..1_000, 0]));
        assert_eq!(
            (entries(&ann).await, read(&ann, 0).await),
            (1, Some("true".into()))
        );
    });
}

/// Returns the bytes that `bots` have received on their present links.
async fn received_bytes(bots: &[Bot]) -> u64 {
    let mut bytes = 0;
    for bot in bots {
        let peers = bot.request(api::ListPeers::new()).await.unwrap();
        bytes += peers.iter().map(|peer| peer.received_bytes).sum::<u64>();
    }
    bytes
}

/// Lets the first of `bots` write `keys` keys at 12,500 per second, the speed of a real bot. Returns
/// how long the slowest other bot lags behind the end, and how many bytes each receives per key.
async fn follow_bulk_write(sim: &Sim, bots: &[Bot], keys: u64, value: &str) -> (Duration, u64) {
    let before = received_bytes(bots).await;
    for first in (0..keys).step_by(1_000) {
        write(&bots[0], first..first + 1_000, value).await;
        sim.sleep(Duration::from_millis(80)).await;
    }
    let written_at = sim.now();
    for bot in &bots[1..] {
        for key in (0..keys).step_by(97) {
            while read(bot, key).await.as_deref() != Some(value) {
                assert!(sim.now().since(written_at) < 300 * SECOND);
                sim.sleep(Duration::from_millis(100)).await;
            }
        }
    }
    let lag = sim.now().since(written_at);
    // Redundant sessions may follow.
    sim.sleep(30 * SECOND).await;
    let bytes = received_bytes(bots).await - before;
    let per_key = bytes / keys / (bots.len() as u64 - 1);
    println!(
        "{} bots, {keys} keys: {lag:?} behind, {per_key} bytes per key",
        bots.len()
    );
    (lag, per_key)
}

/// The size in bytes of an entry with a value of 100 bytes.
const ENTRY_BYTES: u64 = 240;

fn check_pair(writer: usize, keys: u64, values: &[&str]) {
    Sim::run(1, async |sim| {
        let mut bots = sim.fixed_community(["ann", "bob"]).await;
        bots.swap(0, writer);
        sim.sleep(20 * SECOND).await;
        for value in values {
            let (lag, bytes) = follow_bulk_write(&sim, &bots, keys, &value.repeat(100)).await;
            assert!(
                lag < 3 * SECOND && bytes < 2 * ENTRY_BYTES,
                "{lag:?}, {bytes} bytes"
            );
        }
    });
}

#[test]
fn online_replica_keeps_up_with_a_bulk_write() {
    check_pair(0, 60_000, &["a"]);
}

/// Which end initiates a session can depend on the ids, and on the numbers of entries.
#[test]
#[ignore = "takes a minute"]
fn online_replica_keeps_up_with_writes_and_overwrites_of_a_whole_quota() {
    for writer in 0..2 {
        check_pair(writer, 99_000, &["a", "b"]);
    }
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn traffic_of_writes_does_not_grow_with_the_number_of_links() {
    Sim::run(1, async |sim| {
        let bots = sim
            .fixed_community(["a", "b", "c", "d", "e", "f", "g", "h"])
            .await;
        sim.with_network(|net| {
            let all = Vec::from_iter(net.bots());
            for (index, from) in all.iter().enumerate() {
                all[..index].iter().for_each(|to| net.dial(*from, *to));
            }
        });
        sim.sleep(30 * SECOND).await;
        assert!(bots[1].request(api::ListPeers::new()).await.unwrap().len() >= 7);
        // An author's first entries are flooded, until the duplicates have muted the other links.
        write(&bots[0], 0..1, "first").await;
        sim.sleep(SECOND).await;
        // The first batch is pushed, and the others are mostly fetched in sessions.
        for (keys, value) in [(1_000, "a"), (10_000, "b"), (10_000, "c")] {
            let (lag, bytes) = follow_bulk_write(&sim, &bots, keys, &value.repeat(100)).await;
            assert!(
                lag < 3 * SECOND && bytes < 2 * ENTRY_BYTES,
                "{lag:?}, {bytes} bytes"
            );
        }
    });
}
