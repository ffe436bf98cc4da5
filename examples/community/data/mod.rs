//! Bots share data: one has a store, others join and fetch it, two halves that were cut off from
//! each other merge, and a liar gets nowhere. Real nodes on real sockets; every line is printed
//! once it has happened and was checked.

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
    BotId, CloseReason, CommunityId, Config, DataEvent, Event, Instant, MergePolicy, Namespaces,
    Node, Quota, StoreEvent, SyncState,
};
use interbot_host::{self as host, Tls};

use crate::adversary::Adversary;
use crate::harness::{Character, Harness, Result};
use Character::{Ann, Bob, Cleo, Dan, Eve};

/// How long a small thing may take on a busy machine.
const SHORT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a first fetch may take, and a merge.
const LONG_TIMEOUT: Duration = Duration::from_secs(600);
/// Entries that are put at once: between two batches the node speaks to its disk and its links.
const BATCH: u32 = 500;
/// What changes while a bot is away.
const MISSED_WRITES: u32 = 10;
/// What each half writes while the two are cut off from each other.
const PARTITION_WRITES: u32 = 300;

const COMMUNITY_NAME: &str = "example data";
const NAMESPACE: &str = "things";

/// Tells the story.
///
/// # Errors
/// What did not go as it should.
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
            "bare TCP"
        };
        println!(
            "Bots share data: what one puts under a key, all others have a moment later. On loopback, {transport}."
        );
        self.populate().await?;
        self.join().await?;
        self.replicate_write().await?;
        self.catch_up().await?;
        self.partition_and_merge().await?;
        self.attack_ann().await?;
        self.finish().await
    }

    // ---- the acts ----

    async fn populate(&mut self) -> Result {
        self.phase("One has a store");
        self.start(Ann, None)?;
        let started = self.harness.clock.now();
        let mut next = 0;
        while next < self.entries {
            let end = self.entries.min(next + BATCH);
            self.put(Ann, next..end, "the first").await?;
            next = end;
        }
        let probe =
            async || Ok((self.harness.item_count(Ann) >= self.entries as usize).then_some(()));
        self.harness
            .wait_until(LONG_TIMEOUT, "ann's disk has them all", probe)
            .await?;
        let status = self.status(Ann).await?;
        self.ensure(
            status.entries >= u64::from(self.entries),
            "ann has them all",
        )?;
        let elapsed = seconds(self.harness.clock.now().since(started));
        let (count, root) = (thousands(self.entries.into()), short(&status.root));
        self.log(
            Ann,
            format!("puts {count} entries, signs each, and has them on her disk: {elapsed}"),
        );
        self.log_continued(format!("one hash stands for all of them: {root}"));
        Ok(())
    }

    async fn join(&mut self) -> Result {
        self.phase("Others join, and check what they get");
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
                format!("fetches {count} entries from {from} in {elapsed}: {mb}, {bytes_per_entry} bytes each with the proof"),
            );
        }
        self.wait_synced(&[Ann, Bob, Cleo, Dan]).await?;
        self.log(
            "all 4",
            "are synchronised: each asked the others whether they have the same",
        );
        Ok(())
    }

    async fn replicate_write(&mut self) -> Result {
        self.phase("One puts, all have");
        let started = self.harness.clock.now();
        self.put(Dan, 7..8, "dan's word").await?;
        let last = self
            .wait_for_value(&[Ann, Bob, Cleo], 7, "dan's word")
            .await?;
        let elapsed = millis(last.since(started));
        self.log(
            Dan,
            format!("writes over one of ann's entries; it is durable, signed, and at ann, bob and cleo after {elapsed}"),
        );
        Ok(())
    }

    async fn catch_up(&mut self) -> Result {
        self.phase("One was away");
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
            format!("had no power while {MISSED_WRITES} entries changed; he goes on from his records, asks, and takes"),
        );
        self.log_continued(format!(
            "what changed and no more: {:.1} kB from ann, handshake and all",
            bytes as f64 / 1e3
        ));
        Ok(())
    }

    async fn partition_and_merge(&mut self) -> Result {
        self.phase("Two halves that do not hear each other");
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
        // Some of them are the same keys.
        self.put(
            Ann,
            1_000 % self.entries..(1_000 % self.entries) + PARTITION_WRITES.min(self.entries / 4),
            "ann's half",
        )
        .await?;
        self.put(
            Dan,
            1_000 % self.entries + 50
                ..(1_000 % self.entries) + 50 + PARTITION_WRITES.min(self.entries / 4),
            "dan's half",
        )
        .await?;
        self.log(
            "ann, dan",
            "write on both sides, partly under the same keys",
        );
        let (one, other) = (self.status(Ann).await?, self.status(Cleo).await?);
        self.ensure(one.root != other.root, "the halves differ")?;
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
                "have the same again after {}; under each key the newest word holds",
                seconds(elapsed)
            ),
        );
        self.wait_synced(&[Ann, Bob, Cleo, Dan]).await?;
        self.log("all 4", "have asked the others, and know it");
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
                    format!("is told what the merge did: {new} new entries, {replaced} that replaced older ones"),
                );
            }
        }
        Ok(())
    }

    async fn attack_ann(&mut self) -> Result {
        self.phase("One lies");
        let before = self.status(Ann).await?;
        let signed_entry = self.harness.with_node(Ann, |node, _| {
            let provenance =
                node.data()?
                    .provenance(host::wall_clock(), NAMESPACE, None, &key(7))?;
            Some(provenance.entries.first()?.bytes().clone())
        });
        let signed_entry = signed_entry.await?.ok_or("ann can show dan's word")?;
        for (attack, action, expected_reason) in [
            (
                Attack::FalseStatus,
                "says that she has far more and newer data, and answers nonsense when ann asks",
                "bad message",
            ),
            // Last, since a forger gets no link for a while.
            (
                Attack::ForgedEntry(signed_entry),
                "hands ann a word of dan's that he never said",
                "bad signature",
            ),
        ] {
            let started = self.harness.clock.now();
            let reason = self.run_attack(Ann, attack).await?;
            self.log(Eve, action);
            self.ensure(
                matches!(reason, CloseReason::Disconnected | CloseReason::Peer { .. }),
                "ann ends the link",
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
                &format!("ann says `{expected_reason}`, not `{reason_text}`"),
            )?;
            self.log_continued(format!(
                "ann checks, closes the link ({reason_text}), and nothing has changed"
            ));
        }
        let after = self.status(Ann).await?;
        self.ensure(before.root == after.root, "ann's data are as they were")
    }

    async fn finish(&mut self) -> Result {
        self.phase("In the end");
        let first = self.wait_synced(&[Ann, Bob, Cleo, Dan]).await?;
        self.log(
            "all 4",
            format!(
                "{} entries, one hash: {}",
                thousands(first.entries),
                short(&first.root)
            ),
        );
        for bot in [Dan, Cleo, Bob, Ann] {
            self.harness.stop(bot).await?;
        }
        Ok(())
    }

    // ---- doing ----

    fn start(&mut self, bot: Character, parent: Option<Character>) -> Result {
        let quota = Quota::new(2_000_000, 1 << 30, u32::MAX);
        let namespaces =
            Namespaces::default().declare(NAMESPACE, MergePolicy::LastWriterWins, quota)?;
        let members: Vec<BotId> = Character::ALL.map(|bot| self.harness.id(bot)).into();
        let config = Config::new(
            CommunityId::from_name(COMMUNITY_NAME),
            members,
            host::wall_clock(),
        )
        .with_namespaces(namespaces);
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
            Ok::<_, interbot::protocol::data::store::WriteError>(())
        };
        Ok(self.harness.with_node(bot, puts).await??)
    }

    /// A liar says one thing to a bot; how that ended.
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

    // ---- looking ----

    async fn status(&self, bot: Character) -> Result<DataStatus> {
        Ok(self
            .harness
            .with_node(bot, |node, _| node.data_status())
            .await?
            .ok_or("every bot here shares data")?)
    }

    async fn sent_bytes(&self, bot: Character) -> Result<u64> {
        self.harness
            .with_node(bot, |node, _| node.stats().sent_bytes)
            .await
    }

    /// Waits until a bot is synchronised, and shows how far it is.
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
                &format!("{} has everything", bot.name()),
                probe,
            )
            .await;
        bar.finish_and_clear();
        done
    }

    /// Waits until all of them are synchronised and have the same.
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
            .wait_until(LONG_TIMEOUT, "all have the same and know it", probe)
            .await
    }

    /// Waits until all of them have the same, whether they know it or not; when that was.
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
            .wait_until(LONG_TIMEOUT, "all have the same", probe)
            .await
    }

    /// Waits until all of them read this under a key; when the last of them was told.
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
                        DataEvent::Store(StoreEvent::Changed(entry))
                            if entry.key() == key(index) =>
                        {
                            matches!(entry.value(), Some(Value::Inline(value)) if value == text)
                                .then_some(())
                        }
                        _ => None,
                    },
                    _ => None,
                }))
            };
            let (at, ()) = self
                .harness
                .wait_until(SHORT_TIMEOUT, &format!("{} reads it", bot.name()), probe)
                .await?;
            last = last.max(at);
        }
        Ok(last)
    }

    fn ensure(&self, condition: bool, description: &str) -> Result {
        if condition {
            Ok(())
        } else {
            Err(format!(
                "{}: it does not hold that {description}",
                self.harness.phase
            )
            .into())
        }
    }

    // ---- telling ----

    fn phase(&mut self, title: &'static str) {
        self.harness.phase = title;
        println!("\n{title}");
    }

    fn log(&self, bot: impl AsRef<str>, description: impl Display) {
        let since = self.harness.clock.now().since(Instant::ZERO).as_secs_f64();
        println!("{since:>6.1} s  {:<8}  {description}", bot.as_ref());
    }

    /// Goes on with what was said last.
    fn log_continued(&self, description: impl Display) {
        println!("{:20}{description}", "");
    }
}

fn key(index: u32) -> String {
    format!("thing {index}")
}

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
