//! Bots share data: one has a store, others join and fetch it, two halves that were cut off from
//! each other merge, and a liar gets nowhere. Real nodes on real sockets; every line is printed
//! once it has happened and was checked.

mod liar;

use std::fmt::Display;
use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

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
use liar::Lie;

use crate::cast::{Cast, Done, Who};
use crate::liar::Call;
use Who::{Ann, Bob, Cleo, Dan, Eve};

/// How long a small thing may take on a busy machine.
const SOON: Duration = Duration::from_secs(60);
/// How long a first fetch may take, and a merge.
const LONG: Duration = Duration::from_secs(600);
/// Entries that are put at once: between two batches the node speaks to its disk and its links.
const BATCH: u32 = 500;
/// What changes while a bot is away.
const MISSED: u32 = 10;
/// What each half writes while the two are cut off from each other.
const APART: u32 = 300;

const NAME: &str = "example data";
const SPACE: &str = "things";

/// Tells the story.
///
/// # Errors
/// What did not go as it should.
pub(crate) async fn run(seed: u64, is_plain: bool, entries: u32) -> Done {
    let tls = if is_plain { None } else { Some(Tls::new()) };
    Story {
        cast: Cast::new(seed, tls),
        entries,
    }
    .tell()
    .await
}

struct Story {
    cast: Cast,
    entries: u32,
}

impl Story {
    async fn tell(&mut self) -> Done {
        let wires = if self.cast.tls().is_some() {
            "TCP and TLS 1.3"
        } else {
            "bare TCP"
        };
        println!(
            "Bots share data: what one puts under a key, all others have a moment later. On loopback, {wires}."
        );
        self.begin().await?;
        self.join().await?;
        self.speak().await?;
        self.come_back().await?;
        self.part_and_merge().await?;
        self.lie().await?;
        self.compare().await
    }

    // ---- the acts ----

    async fn begin(&mut self) -> Done {
        self.act("One has a store");
        self.start(Ann, None)?;
        let began = self.cast.clock.now();
        let mut next = 0;
        while next < self.entries {
            let end = self.entries.min(next + BATCH);
            self.put(Ann, next..end, "the first").await?;
            next = end;
        }
        let look = async || Ok((self.cast.records(Ann) >= self.entries as usize).then_some(()));
        self.cast
            .until(LONG, "ann's disk has them all", look)
            .await?;
        let status = self.status(Ann).await?;
        self.expect(
            status.entries >= u64::from(self.entries),
            "ann has them all",
        )?;
        let took = seconds(self.cast.clock.now().since(began));
        let (count, root) = (thousands(self.entries.into()), short(&status.root));
        self.say(
            Ann,
            format!("puts {count} entries, signs each, and has them on her disk: {took}"),
        );
        self.more(format!("one hash stands for all of them: {root}"));
        Ok(())
    }

    async fn join(&mut self) -> Done {
        self.act("Others join, and check what they get");
        for (who, parent) in [(Bob, Ann), (Cleo, Ann), (Dan, Cleo)] {
            let (began, sent) = (self.cast.clock.now(), self.sent(parent).await?);
            self.start(who, Some(parent))?;
            self.watch(who).await?;
            let took = seconds(self.cast.clock.now().since(began));
            let ours = self.settled(&[who, parent]).await?;
            let bytes = self.sent(parent).await? - sent;
            let each = bytes / u64::from(self.entries);
            let (count, from) = (thousands(ours.entries), parent.name());
            let mb = format!("{:.1} MB", bytes as f64 / 1e6);
            self.say(
                who,
                format!("fetches {count} entries from {from} in {took}: {mb}, {each} bytes each with the proof"),
            );
        }
        self.settled(&[Ann, Bob, Cleo, Dan]).await?;
        self.say(
            "all 4",
            "are synchronised: each asked the others whether they have the same",
        );
        Ok(())
    }

    async fn speak(&mut self) -> Done {
        self.act("One puts, all have");
        let began = self.cast.clock.now();
        self.put(Dan, 7..8, "dan's word").await?;
        let last = self.all_read(&[Ann, Bob, Cleo], 7, "dan's word").await?;
        let took = millis(last.since(began));
        self.say(
            Dan,
            format!("writes over one of ann's entries; it is durable, signed, and at ann, bob and cleo after {took}"),
        );
        Ok(())
    }

    async fn come_back(&mut self) -> Done {
        self.act("One was away");
        self.cast.cut_off(Bob).await;
        self.put(Ann, 100..100 + MISSED, "while bob was away")
            .await?;
        self.settled(&[Ann, Cleo, Dan]).await?;
        let sent = self.sent(Ann).await?;
        self.start(Bob, Some(Ann))?;
        self.settled(&[Ann, Bob]).await?;
        let bytes = self.sent(Ann).await? - sent;
        self.say(
            Bob,
            format!("had no power while {MISSED} entries changed; he goes on from his records, asks, and takes"),
        );
        self.more(format!(
            "what changed and no more: {:.1} kB from ann, handshake and all",
            bytes as f64 / 1e3
        ));
        Ok(())
    }

    async fn part_and_merge(&mut self) -> Done {
        self.act("Two halves that do not hear each other");
        let ann = self.cast.id(Ann);
        self.cast
            .with(Cleo, move |node, now| node.disconnect(now, ann))
            .await?;
        let cleo = self.cast.id(Cleo);
        let is_alone = move |node: &Node| {
            node.links()
                .all(|link| link.peer != Some(cleo))
                .then_some(())
        };
        self.cast
            .shows(SOON, Ann, "has no link with cleo", is_alone)
            .await?;
        // Some of them are the same keys.
        self.put(
            Ann,
            1_000 % self.entries..(1_000 % self.entries) + APART.min(self.entries / 4),
            "ann's half",
        )
        .await?;
        self.put(
            Dan,
            1_000 % self.entries + 50..(1_000 % self.entries) + 50 + APART.min(self.entries / 4),
            "dan's half",
        )
        .await?;
        self.say(
            "ann, dan",
            "write on both sides, partly under the same keys",
        );
        let (one, other) = (self.status(Ann).await?, self.status(Cleo).await?);
        self.expect(one.root != other.root, "the halves differ")?;
        let address = self.cast.address(Ann).to_owned();
        let began = self.cast.clock.now();
        self.cast
            .with(Cleo, move |node, now| node.dial(now, ann, address))
            .await??;
        let took = self.same(&[Ann, Bob, Cleo, Dan]).await?.since(began);
        self.say(
            "all 4",
            format!(
                "have the same again after {}; under each key the newest word holds",
                seconds(took)
            ),
        );
        self.settled(&[Ann, Bob, Cleo, Dan]).await?;
        self.say("all 4", "have asked the others, and know it");
        for who in [Ann, Bob, Cleo, Dan] {
            let merged = self.cast.saw_last(who, |event| match event {
                Event::Data(event) => match &**event {
                    DataEvent::Merged(report) => Some(*report),
                    _ => None,
                },
                _ => None,
            });
            if let Some((_, report)) = merged.filter(|(at, _)| *at > began) {
                let (new, over) = (report.added, report.replaced);
                self.say(
                    who,
                    format!("is told what the merge did: {new} new entries, {over} that replaced older ones"),
                );
            }
        }
        Ok(())
    }

    async fn lie(&mut self) -> Done {
        self.act("One lies");
        let before = self.status(Ann).await?;
        let word = self.cast.with(Ann, |node, _| {
            let why = node
                .data()?
                .provenance(host::wall_clock(), SPACE, None, &key(7))?;
            Some(why.entries.first()?.bytes().clone())
        });
        let word = word.await?.ok_or("ann can show dan's word")?;
        for (lie, says, end) in [
            (
                Lie::Boast,
                "says that she has far more and newer data, and answers nonsense when ann asks",
                "bad message",
            ),
            // Last, since a forger gets no link for a while.
            (
                Lie::Forge(word),
                "hands ann a word of dan's that he never said",
                "bad signature",
            ),
        ] {
            let told = self.cast.clock.now();
            let reason = self.call(Ann, lie).await?;
            self.say(Eve, says);
            self.expect(
                matches!(reason, CloseReason::Disconnected | CloseReason::Peer { .. }),
                "ann ends the link",
            )?;
            let eve = self.cast.id(Eve);
            let look = async || {
                let closed = self.cast.saw_last(Ann, |event| match event {
                    Event::LinkDown {
                        peer: Some(peer),
                        reason,
                        ..
                    } if *peer == eve => Some(reason.to_string()),
                    _ => None,
                });
                Ok(closed.filter(|(at, _)| *at > told).map(|(_, why)| why))
            };
            let why = self
                .cast
                .until(SOON, "ann has closed eve's link", look)
                .await?;
            self.expect(why.contains(end), &format!("ann says `{end}`, not `{why}`"))?;
            self.more(format!(
                "ann checks, closes the link ({why}), and nothing has changed"
            ));
        }
        let after = self.status(Ann).await?;
        self.expect(before.root == after.root, "ann's data are as they were")
    }

    async fn compare(&mut self) -> Done {
        self.act("In the end");
        let first = self.settled(&[Ann, Bob, Cleo, Dan]).await?;
        self.say(
            "all 4",
            format!(
                "{} entries, one hash: {}",
                thousands(first.entries),
                short(&first.root)
            ),
        );
        for who in [Dan, Cleo, Bob, Ann] {
            self.cast.stop(who).await?;
        }
        Ok(())
    }

    // ---- doing ----

    fn start(&mut self, who: Who, parent: Option<Who>) -> Done {
        let budget = Quota::new(2_000_000, 1 << 30, u32::MAX);
        let namespaces =
            Namespaces::default().declare(SPACE, MergePolicy::LastWriterWins, budget)?;
        let members: Vec<BotId> = Who::ALL.map(|who| self.cast.id(who)).into();
        let config = Config::new(CommunityId::from_name(NAME), members, host::wall_clock())
            .with_namespaces(namespaces);
        let dial =
            parent.map(|parent| (self.cast.id(parent), self.cast.address(parent).to_owned()));
        self.cast
            .start_with(who, config, move |node, now| match dial {
                Some((parent, address)) => node.dial(now, parent, address),
                None => Ok(()),
            })
    }

    async fn put(&self, who: Who, places: std::ops::Range<u32>, text: &'static str) -> Done {
        let puts = move |node: &mut Node, now: Instant| {
            for place in places {
                node.put(now, SPACE, &key(place), text, None)?;
            }
            Ok::<_, interbot::protocol::data::store::WriteError>(())
        };
        Ok(self.cast.with(who, puts).await??)
    }

    /// A liar says one thing to a bot; how that ended.
    async fn call(&self, to: Who, lie: Lie) -> Done<CloseReason> {
        let community = CommunityId::from_name(NAME);
        let setup = HandshakeConfig::new(
            Arc::new(RustCrypto),
            self.cast.identity(Eve),
            community,
            interbot_host::has_aes(),
            PeerParams::default(),
        )?;
        let call = Call {
            setup: Arc::new(setup),
            to: self.cast.id(to),
            address: self.cast.address(to).to_owned(),
            clock: self.cast.clock,
            tls: self.cast.tls().cloned(),
        };
        let bytes = |message: DataMessage| {
            let mut bytes = BytesMut::new();
            message.encode(&mut bytes);
            bytes
        };
        let says = call.say(bytes(lie.opening()), |heard| Lie::answer(heard).map(bytes));
        Ok(tokio::time::timeout(SOON, says).await??)
    }

    // ---- looking ----

    async fn status(&self, who: Who) -> Done<DataStatus> {
        Ok(self
            .cast
            .with(who, |node, _| node.data_status())
            .await?
            .ok_or("every bot here shares data")?)
    }

    async fn sent(&self, who: Who) -> Done<u64> {
        self.cast.with(who, |node, _| node.stats().sent_bytes).await
    }

    /// Waits until a bot is synchronised, and shows how far it is.
    async fn watch(&self, who: Who) -> Done {
        let bar = ProgressBar::new(self.entries.into());
        if !std::io::stderr().is_terminal() {
            bar.set_draw_target(ProgressDrawTarget::hidden());
        }
        let style = ProgressStyle::with_template(
            "            {msg:<8}  {wide_bar} {human_pos} of {human_len}",
        )?;
        bar.set_style(style);
        bar.set_message(who.name());
        let look = async || {
            let status = self.status(who).await?;
            bar.set_position(status.entries);
            Ok(matches!(status.state, SyncState::Synchronised { .. }).then_some(()))
        };
        let done = self
            .cast
            .until(LONG, &format!("{} has everything", who.name()), look)
            .await;
        bar.finish_and_clear();
        done
    }

    /// Waits until all of them are synchronised and have the same.
    async fn settled(&self, whos: &[Who]) -> Done<DataStatus> {
        let look = async || {
            let mut all = Vec::new();
            for who in whos {
                all.push(self.status(*who).await?);
            }
            let is_same = all
                .windows(2)
                .all(|two| two[0].root == two[1].root && two[0].entries == two[1].entries);
            let is_done = all
                .iter()
                .all(|status| matches!(status.state, SyncState::Synchronised { .. }));
            Ok(if is_same && is_done { all.pop() } else { None })
        };
        self.cast
            .until(LONG, "all have the same and know it", look)
            .await
    }

    /// Waits until all of them have the same, whether they know it or not; when that was.
    async fn same(&self, whos: &[Who]) -> Done<Instant> {
        let look = async || {
            let mut roots = Vec::new();
            for who in whos {
                roots.push(self.status(*who).await?.root);
            }
            roots.dedup();
            Ok((roots.len() == 1).then(|| self.cast.clock.now()))
        };
        self.cast.until(LONG, "all have the same", look).await
    }

    /// Waits until all of them read this under a key; when the last of them was told.
    async fn all_read(&self, whos: &[Who], place: u32, text: &'static str) -> Done<Instant> {
        let mut last = Instant::ZERO;
        for who in whos {
            let look = async || {
                Ok(self.cast.saw_last(*who, |event| match event {
                    Event::Data(event) => match &**event {
                        DataEvent::Store(StoreEvent::Changed(header))
                            if header.key() == key(place) =>
                        {
                            matches!(header.value(), Some(Value::Inline(value)) if value == text)
                                .then_some(())
                        }
                        _ => None,
                    },
                    _ => None,
                }))
            };
            let (at, ()) = self
                .cast
                .until(SOON, &format!("{} reads it", who.name()), look)
                .await?;
            last = last.max(at);
        }
        Ok(last)
    }

    fn expect(&self, holds: bool, what: &str) -> Done {
        if holds {
            Ok(())
        } else {
            Err(format!("{}: it does not hold that {what}", self.cast.act).into())
        }
    }

    // ---- telling ----

    fn act(&mut self, title: &'static str) {
        self.cast.act = title;
        println!("\n{title}");
    }

    fn say(&self, who: impl AsRef<str>, what: impl Display) {
        let since = self.cast.clock.now().since(Instant::ZERO).as_secs_f64();
        println!("{since:>6.1} s  {:<8}  {what}", who.as_ref());
    }

    /// Goes on with what was said last.
    fn more(&self, what: impl Display) {
        println!("{:20}{what}", "");
    }
}

fn key(place: u32) -> String {
    format!("thing {place}")
}

fn short(root: &Root) -> String {
    root.0[..8]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect::<String>()
        + "…"
}

fn seconds(took: Duration) -> String {
    format!("{:.1} s", took.as_secs_f64())
}

fn millis(took: Duration) -> String {
    format!("{:.1} ms", took.as_secs_f64() * 1000.0)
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
