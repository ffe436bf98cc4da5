//! Tests of the history in storage, and of replicas that follow a bulk write.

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
        let invite = api::Invite {
            role: api::InvitedRole::Learner,
            lifetime_ms: None,
        };
        let invitation = ann.request(invite).await.unwrap();
        let mallory = sim.join("mallory", invitation).await;
        mallory.ready().await.unwrap();
        write(&ann, 0..1, "true").await;
        sim.sleep(SECOND).await;
        write(&mallory, 0..2_000, &"x".repeat(1_000)).await;
        sim.sleep(10 * SECOND).await;
        assert!(stored_bytes(&sim)[0] > 2_000_000);

        let removal = ProposedChange::Remove {
            member: "mallory".into(),
            cutoff_at: Some(UnixMillis(0)),
        };
        ann.propose(removal, "flood").await.unwrap();
        sim.sleep(10 * SECOND).await;
        let ann = sim.restart(&ann).await;
        let [loaded, on_demand] = stored_bytes(&sim);
        assert!(
            loaded < 400_000 && on_demand > 1_600_000,
            "{loaded}, {on_demand}"
        );

        let purge = |member: String| ann.request(api::PurgeHistory { member });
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
