//! The `--data` scenario: Merkle-tree data sync between real nodes on loopback sockets.
//!
//! One bot fills a store and three others download it. Then a write is replicated, a bot catches up
//! after a crash, a network partition heals, and a Byzantine member's attacks are rejected. The
//! scenario checks each step before it prints the result.

mod adversary;

use std::fmt::Display;
use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use adversary::Attack;
use bytes::BytesMut;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use interbot::crypto::RustCrypto;
use interbot::protocol::data::replica::DataStatus;
use interbot::protocol::data::{DataMessage, Root, Value};
use interbot::protocol::link::{HandshakeConfig, PeerParams};
use interbot::{
    BotId, CloseReason, CommunityId, Config, DataEvent, Event, Instant, Namespace, Node, Quota,
    StoreEvent, SyncState,
};
use interbot_host::{self as host, Tls};

use crate::adversary::Adversary;
use crate::harness::{Character, Harness, Result};
use Character::{Ann, Bob, Cleo, Dan, Eve};

/// The timeout for quick steps of the data sync demo, with a margin for a heavily loaded computer.
const SHORT_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for slow steps of the data sync demo: downloading the whole store, or merging after
/// a partition.
const LONG_TIMEOUT: Duration = Duration::from_secs(600);
/// The number of key-value entries that the demo writes in one batch. Between batches, the host can
/// handle storage and network I/O.
const BATCH: u32 = 500;
/// The number of key-value entries that the demo changes while one bot is offline, and that this
/// bot must then catch up on.
const MISSED_WRITES: u32 = 10;
/// The maximum number of key-value entries that each side of the demo's network partition writes.
const PARTITION_WRITES: u32 = 300;

const COMMUNITY_NAME: &str = "example data";
const NAMESPACE: Namespace = Namespace::map("things");

/// Runs the data sync demo with a key-value store of `entries` entries.
///
/// # Errors
///
/// Fails if a step times out or has an unexpected result.
pub(crate) async fn run(seed: u64, no_tls: bool, entries: u32) -> Result {
    let tls = if no_tls { None } else { Some(Tls::new()) };
    Scenario {
        harness: Harness::new(seed, tls),
        entries,
    }
    .run()
    .await
}

struct Scenario {
    harness: Harness,
    entries: u32,
}

impl Scenario {
    async fn run(&mut self) -> Result {
        let transport = if self.harness.tls().is_some() {
            "TCP and TLS 1.3"
        } else {
            "TCP without TLS"
        };
        println!(
            "Data sync: four bots replicate a signed key-value store over loopback ({transport})."
        );
        self.populate().await?;
        self.join().await?;
        self.replicate_write().await?;
        self.catch_up().await?;
        self.partition_and_merge().await?;
        self.attack_ann().await?;
        self.finish().await
    }

    // ---- phases ----

    async fn populate(&mut self) -> Result {
        self.phase("One bot fills the store");
        self.start(Ann, None)?;
        let started = self.harness.clock.now();
        let mut next = 0;
        while next < self.entries {
            let end = self.entries.min(next + BATCH);
            self.put(Ann, next..end, "initial value").await?;
            next = end;
        }
        let probe =
            async || Ok((self.harness.item_count(Ann) >= self.entries as usize).then_some(()));
        self.harness
            .wait_until(LONG_TIMEOUT, "ann has persisted all entries", probe)
            .await?;
        let status = self.status(Ann).await?;
        self.ensure(
            status.entries >= u64::from(self.entries),
            "ann has all entries",
        )?;
        let elapsed = seconds(self.harness.clock.now().since(started));
        let (count, root) = (thousands(self.entries.into()), short(&status.root));
        self.log(
            Ann,
            format!("writes, signs and stores {count} entries in {elapsed}"),
        );
        self.log_continued(format!("Merkle root: {root}"));
        Ok(())
    }

    async fn join(&mut self) -> Result {
        self.phase("Three bots join, and download and verify the store");
        for (bot, parent) in [(Bob, Ann), (Cleo, Ann), (Dan, Cleo)] {
            let (started, sent_bytes) = (self.harness.clock.now(), self.sent_bytes(parent).await?);
            self.start(bot, Some(parent))?;
            self.show_progress(bot).await?;
            let elapsed = seconds(self.harness.clock.now().since(started));
            let status = self.wait_synced(&[bot, parent]).await?;
            let bytes = self.sent_bytes(parent).await? - sent_bytes;
            let bytes_per_entry = bytes / u64::from(self.entries);
            let (count, from) = (thousands(status.entries), parent.name());
            let mb = format!("{:.1} MB", bytes as f64 / 1e6);
            self.log(
                bot,
                format!("downloads {count} entries from {from} in {elapsed}: {mb}, {bytes_per_entry} bytes per entry"),
            );
        }
        self.wait_synced(&[Ann, Bob, Cleo, Dan]).await?;
        self.log(
            "all 4",
            "are in sync, and have confirmed each other's Merkle roots",
        );
        Ok(())
    }

    async fn replicate_write(&mut self) -> Result {
        self.phase("A write is replicated");
        let started = self.harness.clock.now();
        self.put(Dan, 7..8, "dan's value").await?;
        let last = self
            .wait_for_value(&[Ann, Bob, Cleo], 7, "dan's value")
            .await?;
        let elapsed = millis(last.since(started));
        self.log(
            Dan,
            format!("overwrites one of ann's entries; ann, bob and cleo have it after {elapsed}"),
        );
        Ok(())
    }

    async fn catch_up(&mut self) -> Result {
        self.phase("A bot catches up after a crash");
        self.harness.crash(Bob).await;
        self.put(Ann, 100..100 + MISSED_WRITES, "while bob was away")
            .await?;
        self.wait_synced(&[Ann, Cleo, Dan]).await?;
        let sent_bytes = self.sent_bytes(Ann).await?;
        self.start(Bob, Some(Ann))?;
        self.wait_synced(&[Ann, Bob]).await?;
        let bytes = self.sent_bytes(Ann).await? - sent_bytes;
        self.log(
            Bob,
            format!(
                "was offline while {MISSED_WRITES} entries changed, and restarts from stored state"
            ),
        );
        self.log_continued(format!(
            "downloads only the difference: {:.1} kB from ann, including the handshake",
            bytes as f64 / 1e3
        ));
        Ok(())
    }

    async fn partition_and_merge(&mut self) -> Result {
        self.phase("The network is partitioned into ann + bob and cleo + dan, and heals");
        let ann = self.harness.id(Ann);
        self.harness
            .with_node(Cleo, move |node, now| node.disconnect(now, ann))
            .await?;
        let cleo = self.harness.id(Cleo);
        let is_partitioned = move |node: &Node| {
            node.links()
                .all(|link| link.peer != Some(cleo))
                .then_some(())
        };
        self.harness
            .wait_for_state(SHORT_TIMEOUT, Ann, "has no link with cleo", is_partitioned)
            .await?;
        // The two ranges overlap, unless the store is very small.
        let first = 1_000 % self.entries;
        let count = PARTITION_WRITES.min(self.entries / 4);
        self.put(Ann, first..first + count, "ann's half").await?;
        self.put(Dan, first + 50..first + 50 + count, "dan's half")
            .await?;
        self.log(
            "ann, dan",
            format!("each write {count} entries during the partition, partly to the same keys"),
        );
        let (one, other) = (self.status(Ann).await?, self.status(Cleo).await?);
        self.ensure(
            one.root != other.root,
            "the two partitions have different roots",
        )?;
        let address = self.harness.address(Ann).to_owned();
        let started = self.harness.clock.now();
        self.harness
            .with_node(Cleo, move |node, now| node.dial(now, ann, address))
            .await??;
        let elapsed = self
            .wait_equal_roots(&[Ann, Bob, Cleo, Dan])
            .await?
            .since(started);
        self.log(
            "all 4",
            format!(
                "converge {} after reconnecting; for each key, the last writer wins",
                seconds(elapsed)
            ),
        );
        self.wait_synced(&[Ann, Bob, Cleo, Dan]).await?;
        self.log("all 4", "have confirmed each other's Merkle roots");
        for bot in [Ann, Bob, Cleo, Dan] {
            let merged = self.harness.last_event(bot, |event| match event {
                Event::Data(event) => match &**event {
                    DataEvent::Merged(report) => Some(*report),
                    _ => None,
                },
                _ => None,
            });
            if let Some((_, report)) = merged.filter(|(at, _)| *at > started) {
                let (new, replaced) = (report.added, report.replaced);
                self.log(
                    bot,
                    format!("reports the merge: {new} entries added, {replaced} replaced"),
                );
            }
        }
        Ok(())
    }

    async fn attack_ann(&mut self) -> Result {
        self.phase("A Byzantine member attacks ann");
        let before = self.status(Ann).await?;
        let signed_entry = self.harness.with_node(Ann, |node, _| {
            let provenance =
                node.data()?
                    .provenance(host::wall_clock(), NAMESPACE, None, &key(7))?;
            Some(provenance.entries.first()?.bytes().clone())
        });
        let signed_entry = signed_entry.await?.ok_or("ann does not have dan's entry")?;
        for (attack, action, expected_reason) in [
            (
                Attack::FalseStatus,
                "claims to have newer data, and responds to ann's sync request with garbage",
                "malformed or unexpected protocol message",
            ),
            // This attack comes last, because ann refuses links from a forger for a while.
            (
                Attack::ForgedEntry(signed_entry),
                "sends ann a forged entry in dan's name",
                "invalid signature",
            ),
        ] {
            let started = self.harness.clock.now();
            let reason = self.run_attack(Ann, attack).await?;
            self.log(Eve, action);
            self.ensure(
                matches!(reason, CloseReason::Disconnected | CloseReason::Peer { .. }),
                "ann closes the link",
            )?;
            let eve = self.harness.id(Eve);
            let probe = async || {
                let closed = self.harness.last_event(Ann, |event| match event {
                    Event::LinkDown {
                        peer: Some(peer),
                        reason,
                        ..
                    } if *peer == eve => Some(reason.to_string()),
                    _ => None,
                });
                Ok(closed
                    .filter(|(at, _)| *at > started)
                    .map(|(_, reason_text)| reason_text))
            };
            let reason_text = self
                .harness
                .wait_until(SHORT_TIMEOUT, "ann has closed eve's link", probe)
                .await?;
            self.ensure(
                reason_text.contains(expected_reason),
                &format!("the close reason `{reason_text}` contains `{expected_reason}`"),
            )?;
            self.log_continued(format!(
                "ann rejects it and closes the link ({reason_text})"
            ));
        }
        let after = self.status(Ann).await?;
        self.ensure(before.root == after.root, "ann's data is unchanged")
    }

    async fn finish(&mut self) -> Result {
        self.phase("Final state");
        let first = self.wait_synced(&[Ann, Bob, Cleo, Dan]).await?;
        self.log(
            "all 4",
            format!(
                "have {} entries and the same Merkle root: {}",
                thousands(first.entries),
                short(&first.root)
            ),
        );
        for bot in [Dan, Cleo, Bob, Ann] {
            self.harness.stop(bot).await?;
        }
        Ok(())
    }

    // ---- actions ----

    /// Starts or restarts a demo bot, and has it connect to the bot `parent`, if one is given.
    fn start(&mut self, bot: Character, parent: Option<Character>) -> Result {
        let members: Vec<BotId> = Character::ALL.map(|bot| self.harness.id(bot)).into();
        let config = Config::new(
            CommunityId::from_name(COMMUNITY_NAME),
            members,
            host::wall_clock(),
        )
        .with_data(Quota::new(2_000_000, 1 << 30));
        let dial = parent.map(|parent| {
            (
                self.harness.id(parent),
                self.harness.address(parent).to_owned(),
            )
        });
        self.harness
            .start_with(bot, config, move |node, now| match dial {
                Some((parent, address)) => node.dial(now, parent, address),
                None => Ok(()),
            })
    }

    /// Has `bot` write the value `text` to the shared store, under each of the numbered keys given.
    async fn put(
        &self,
        bot: Character,
        indices: std::ops::Range<u32>,
        text: &'static str,
    ) -> Result {
        let puts = move |node: &mut Node, now: Instant| {
            for index in indices {
                node.put(now, NAMESPACE, &key(index), text, None)?;
            }
            Ok::<_, interbot::data::WriteError>(())
        };
        Ok(self.harness.with_node(bot, puts).await??)
    }

    /// Runs `attack` against the bot `to` as the Byzantine member Eve, and returns why the
    /// attacker's link was closed.
    async fn run_attack(&self, to: Character, attack: Attack) -> Result<CloseReason> {
        let community = CommunityId::from_name(COMMUNITY_NAME);
        let config = HandshakeConfig::new(
            Arc::new(RustCrypto),
            self.harness.identity(Eve),
            community,
            interbot_host::has_aes(),
            PeerParams::default(),
        )?;
        let adversary = Adversary {
            config: Arc::new(config),
            target: self.harness.id(to),
            address: self.harness.address(to).to_owned(),
            clock: self.harness.clock,
            tls: self.harness.tls().cloned(),
        };
        let bytes = |message: DataMessage| {
            let mut bytes = BytesMut::new();
            message.encode(&mut bytes);
            bytes
        };
        let session = adversary.run(bytes(attack.opening()), |message| {
            Attack::respond(message).map(bytes)
        });
        Ok(tokio::time::timeout(SHORT_TIMEOUT, session).await??)
    }

    // ---- observations ----

    async fn status(&self, bot: Character) -> Result<DataStatus> {
        Ok(self
            .harness
            .with_node(bot, |node, _| node.data_status())
            .await?
            .ok_or("the bot has no shared data")?)
    }

    async fn sent_bytes(&self, bot: Character) -> Result<u64> {
        self.harness
            .with_node(bot, |node, _| node.stats().sent_bytes)
            .await
    }

    /// Waits until `bot` has synchronised its key-value store, and shows a progress bar if standard
    /// error is a terminal.
    async fn show_progress(&self, bot: Character) -> Result {
        let bar = ProgressBar::new(self.entries.into());
        if !std::io::stderr().is_terminal() {
            bar.set_draw_target(ProgressDrawTarget::hidden());
        }
        let style = ProgressStyle::with_template(
            "            {msg:<8}  {wide_bar} {human_pos} of {human_len}",
        )?;
        bar.set_style(style);
        bar.set_message(bot.name());
        let probe = async || {
            let status = self.status(bot).await?;
            bar.set_position(status.entries);
            Ok(matches!(status.state, SyncState::Synchronised { .. }).then_some(()))
        };
        let done = self
            .harness
            .wait_until(
                LONG_TIMEOUT,
                &format!("{} is synchronised", bot.name()),
                probe,
            )
            .await;
        bar.finish_and_clear();
        done
    }

    /// Waits until all `bots` have the same Merkle root and report that they are synchronised.
    /// Returns the last bot's data status.
    async fn wait_synced(&self, bots: &[Character]) -> Result<DataStatus> {
        let probe = async || {
            let mut all = Vec::new();
            for bot in bots {
                all.push(self.status(*bot).await?);
            }
            let is_same = all
                .windows(2)
                .all(|two| two[0].root == two[1].root && two[0].entries == two[1].entries);
            let is_done = all
                .iter()
                .all(|status| matches!(status.state, SyncState::Synchronised { .. }));
            Ok(if is_same && is_done { all.pop() } else { None })
        };
        self.harness
            .wait_until(LONG_TIMEOUT, "all bots are synchronised", probe)
            .await
    }

    /// Waits until all `bots` have the same Merkle root, even if they do not report being
    /// synchronised yet. Returns the time at which this was observed.
    async fn wait_equal_roots(&self, bots: &[Character]) -> Result<Instant> {
        let probe = async || {
            let mut roots = Vec::new();
            for bot in bots {
                roots.push(self.status(*bot).await?.root);
            }
            roots.dedup();
            Ok((roots.len() == 1).then(|| self.harness.clock.now()))
        };
        self.harness
            .wait_until(LONG_TIMEOUT, "all bots have the same root", probe)
            .await
    }

    /// Waits until all `bots` have reported that the shared store's key number `index` has the
    /// value `text`. Returns the time of the last report.
    async fn wait_for_value(
        &self,
        bots: &[Character],
        index: u32,
        text: &'static str,
    ) -> Result<Instant> {
        let mut last = Instant::ZERO;
        for bot in bots {
            let probe = async || {
                Ok(self.harness.last_event(*bot, |event| match event {
                    Event::Data(event) => match &**event {
                        DataEvent::Store(StoreEvent::Changed(change))
                            if change.key == key(index) =>
                        {
                            matches!(&change.value, Some(Value::Inline(value)) if value == text)
                                .then_some(())
                        }
                        _ => None,
                    },
                    _ => None,
                }))
            };
            let (at, ()) = self
                .harness
                .wait_until(
                    SHORT_TIMEOUT,
                    &format!("{} has the new value", bot.name()),
                    probe,
                )
                .await?;
            last = last.max(at);
        }
        Ok(last)
    }

    /// Checks an expectation of the demo: returns an error with `description` unless `condition` is
    /// true.
    fn ensure(&self, condition: bool, description: &str) -> Result {
        if condition {
            Ok(())
        } else {
            Err(format!("{}: expected that {description}", self.harness.phase).into())
        }
    }

    // ---- output ----

    /// Starts a new phase of the demo and prints its title as a heading.
    fn phase(&mut self, title: &'static str) {
        self.harness.phase = title;
        println!("\n{title}");
    }

    /// Prints one line of the demo's log, with the elapsed time, the acting bot and `description`.
    fn log(&self, bot: impl AsRef<str>, description: impl Display) {
        let since = self.harness.clock.now().since(Instant::ZERO).as_secs_f64();
        println!("{since:>6.1} s  {:<8}  {description}", bot.as_ref());
    }

    /// Prints `description` as a continuation of the previous line of the demo's log.
    fn log_continued(&self, description: impl Display) {
        println!("{:20}{description}", "");
    }
}

fn key(index: u32) -> String {
    format!("thing {index}")
}

/// Formats the first 8 bytes of a Merkle root hash in hexadecimal.
fn short(root: &Root) -> String {
    root.0[..8]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect::<String>()
        + "…"
}

fn seconds(elapsed: Duration) -> String {
    format!("{:.1} s", elapsed.as_secs_f64())
}

fn millis(elapsed: Duration) -> String {
    format!("{:.1} ms", elapsed.as_secs_f64() * 1000.0)
}

/// Formats `number` with commas as thousands separators.
fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let groups: Vec<&str> = digits
        .as_bytes()
        .rchunks(3)
        .rev()
        .map(|group| std::str::from_utf8(group).unwrap_or(""))
        .collect();
    groups.join(",")
}
