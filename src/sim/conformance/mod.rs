//! A conformance check for hosts, the code that drives a [`Node`](crate::Node).

mod auditor;

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::pin::pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;

use futures_util::future::try_join_all;

use crate::api::{Error, Rules};
use crate::client::Bot;
use crate::node::{Options, Start};
use crate::time::UnixMillis;
use auditor::Audit;

/// The time for which the hosts run between two inspections.
const TICK: Duration = Duration::from_millis(10);
/// The time that one step of the check may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);
/// The storage slots of the two bots.
const FOUNDER: usize = 0;
const APPLICANT: usize = 1;
/// The storage slots that receive copies of the founder's storage.
const SNAPSHOT_SLOTS: core::ops::Range<usize> = 2..5;
/// A wall clock before this time, 2020-01-01, is in the wrong unit or has the wrong origin.
const EARLIEST_WALL_CLOCK: UnixMillis = UnixMillis(1_577_836_800_000);
/// The number of large values that the founder writes. Together they exceed a link's send window.
const VALUES: usize = 12;
/// The length in bytes of each large value, which makes it a blob.
const VALUE_LEN: usize = 40_000;
/// The length in bytes of a value that is pushed at once, without being requested.
const FILLER_LEN: usize = 1_000;

/// A function that copies everything in the storage slot `from`, including the bot's key, to the
/// unused slot `to`. Its arguments are `from` and `to`.
///
/// It is called from inside the node, at the moment when the host confirms a write, and must copy
/// only what would survive a crash at that moment. For files, copy the directory.
pub type StorageCopier = Box<dyn Fn(usize, usize) + Send + Sync>;

/// The adapter through which [`check_host`] starts bots on a host implementation.
///
/// A *slot* is a numbered, initially empty place for one bot's key and stored state, such as a
/// directory. The check uses the slots 0 to 4.
pub trait HostUnderTest {
    /// Starts a bot on the storage in `slot`, with a new key if the slot is empty.
    ///
    /// Pass `options` to [`Node::open`](crate::Node::open), after adding an address at which the
    /// other bots of the check can reach this one. A slot must keep its address across restarts.
    ///
    /// # Errors
    ///
    /// Returns the error with which the host fails to start.
    fn start(&mut self, slot: usize, options: Options) -> Result<Bot, Error>;

    /// Lets all started bots run for `duration`. If they have threads of their own, just sleep.
    fn run_for(&mut self, duration: Duration);

    /// Returns the function with which the check takes snapshots of a slot.
    fn storage_copier(&self) -> StorageCopier;
}

/// A violation of the [host's obligations](crate::manual::host), found by [`check_host`].
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message} ({kind:?})")]
#[non_exhaustive]
pub struct HostDefect {
    /// The obligation that was violated.
    pub kind: HostDefectKind,
    /// What was observed, and during which step of the check.
    pub message: String,
}

/// Formats like `Display`, because a test that returns an error prints it with `Debug`.
impl fmt::Debug for HostDefect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The class of a [`HostDefect`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HostDefectKind {
    /// The node was not polled until it was idle after an input.
    NotPolled,
    /// No timeout was reported after the node's deadline had passed.
    MissedTimeout,
    /// The monotonic clock ran backwards, or the wall clock is not in Unix milliseconds.
    WrongClock,
    /// Sent bytes were not reported as written, or more were reported than sent.
    WrongWrittenReport,
    /// The bytes of a stream were lost, repeated or reordered.
    CorruptedStream,
    /// Neither the success nor the failure of a dial was reported.
    UnansweredDial,
    /// The two ends of a stream reported different channel bindings, or two streams the same.
    WrongChannelBinding,
    /// Two starts of a bot used the same random seed.
    ReusedSeed,
    /// A storage write was never confirmed.
    UnconfirmedWrite,
    /// Storage writes were confirmed out of order, or one was confirmed that was never requested.
    MisorderedConfirmation,
    /// A storage write was confirmed before it was durable.
    EarlyConfirmation,
    /// A load was not answered, or not with the latest value of its key.
    WrongLoad,
    /// The items that were passed to a restarting node differ from those that it had written.
    WrongStoredState,
    /// A step failed or did not finish for another reason, for example because responses do not
    /// reach the [`Driver`](crate::client::Driver).
    StepFailed,
}

/// Checks that a host implementation keeps the [contract](crate::manual::host) with its node.
///
/// The check runs two bots on the host under test. They form a community, exchange large values,
/// restart, and start from snapshots of their storage. Meanwhile a [`Monitor`](crate::Monitor)
/// compares every input of the nodes with the actions that they have emitted. A correct host on
/// real sockets passes in a few seconds. An omission is reported after eight seconds.
///
/// Three mistakes are beyond its reach: a missing `fsync`, which a copy of the files does not
/// reveal; dialling untrusted addresses; and a TLS exporter with the wrong label on both ends. To
/// find the last, run one of the slots on a host that is known to be correct.
///
/// `tests/it/conformance.rs` in the package `interbot-host` has a complete adapter.
///
/// # Errors
///
/// Returns the first defect. Bots that are running at that point are asked to stop.
pub fn check_host(host: &mut impl HostUnderTest) -> Result<(), HostDefect> {
    let audit = Audit::new(host.storage_copier());
    let mut check = HostCheck { host, audit };

    // One bot alone needs storage, both clocks and timers.
    let start = Start::Create {
        rules: Rules::default(),
        description: "conformance check".into(),
    };
    let founder = check.start(FOUNDER, start)?;
    check.step("creating a community", founder.ready())?;
    let now = check.step("reading the clocks", founder.now())?;
    if now.wall < EARLIEST_WALL_CLOCK {
        let message = format!(
            "the wall clock reads {}, which is not Unix milliseconds",
            now.wall.0
        );
        return Err(HostDefect {
            kind: HostDefectKind::WrongClock,
            message,
        });
    }
    // The sleep spans many ticks, so the host has to wake the node for it.
    check.step("waiting for a timer", founder.sleep(20 * TICK))?;

    // A second bot tests the streams. Large values fill a link's send window, which tests
    // backpressure, and are not kept in memory, which tests loads. The invitation counts as the
    // founder's yes, so the bot is admitted without a separate vote.
    let invitation = check.step("inviting a bot", founder.invite())?;
    let start = Start::Join {
        invitation: Box::new(
            invitation
                .to_string()
                .parse()
                .expect("the node has created it"),
        ),
        reason: String::new(),
    };
    let applicant = check.start(APPLICANT, start)?;
    check.step("joining the community", applicant.ready())?;
    check.step("replicating large values", replicate(&founder, &applicant))?;

    // Stopping the second bot makes a dial fail, and restarting it tests its stored state. Any one
    // of its addresses will do. If it reports none, the dial is skipped.
    let address = check
        .step("reading the status", applicant.status())?
        .addresses
        .pop();
    check.step("stopping a bot", applicant.stop())?;
    if let Some(address) = address {
        // The attempt may fail, but it must end.
        let attempt = async { Ok(founder.connect(applicant.id(), address).await.is_ok()) };
        check.step("dialling a bot that has stopped", attempt)?;
    }
    let applicant = check.start(APPLICANT, Start::Resume)?;
    check.step("reconnecting after a restart", applicant.ready())?;
    check.step("stopping a bot", applicant.stop())?;

    // A host that fails to delete items would leave them in the snapshots, where they would be
    // reported as an early confirmation. Restart the founder first, which alone is certain to have
    // deleted some, so that this defect is reported as what it is.
    check.step("stopping a bot", founder.stop())?;
    let founder = check.start(FOUNDER, Start::Resume)?;

    // Copy the storage at moments when the host confirms a write, and start a bot on each copy. If
    // an item is missing there, the host has confirmed it before it was durable.
    for slot in SNAPSHOT_SLOTS {
        check.audit.snapshot_at_next_confirmation(FOUNDER, slot);
        let write = founder.map::<usize>("check").put("snapshot", &slot);
        check.step("writing a value", write.into_future())?;
    }
    check.step("stopping a bot", founder.stop())?;
    // These are the slots for which a copy was taken. Starting a bot is the whole test, because its
    // monitor compares the items that it is given with those that were written.
    for slot in check.audit.snapshots() {
        let copy = check.start(slot, Start::Resume)?;
        check.step("stopping a bot", copy.stop())?;
    }
    Ok(())
}

/// Writes large values on `writer`, and reads them on both bots.
async fn replicate(writer: &Bot, reader: &Bot) -> Result<(), Error> {
    let local = writer.map::<String>("check");
    let remote = reader.map::<String>("check");
    let keys: Vec<String> = (0..VALUES).map(|number| format!("{number:04}")).collect();

    // Each read follows its write at once, so that the host may have to load a value that is not
    // yet durable.
    try_join_all(keys.iter().map(|key| {
        let write = local.put(key, &key.repeat(VALUE_LEN / key.len()));
        futures_util::future::try_join(write.into_future(), local.get(key))
    }))
    .await?;

    for key in &keys {
        while remote.get(key).await?.is_none() {
            // A loss of bytes shows only once others take their place. The reader requests no
            // further value while one is incomplete, so keep the stream moving.
            local.put("filler", &"x".repeat(FILLER_LEN)).await?;
            reader.sleep(5 * TICK).await?;
        }
    }
    Ok(())
}

struct HostCheck<'a, H> {
    host: &'a mut H,
    audit: Arc<Audit>,
}

impl<H: HostUnderTest> HostCheck<'_, H> {
    fn start(&mut self, slot: usize, start: Start) -> Result<Bot, HostDefect> {
        let options = Options {
            start,
            name: format!("bot{slot}"),
            monitors: [self.audit.monitor(slot)].into(),
            ..Options::default()
        };
        let started = self.host.start(slot, options);
        let step = format!("starting a bot in slot {slot}");
        let bot = self.step(&step, async { started })?;

        if !self.audit.has_started(slot) {
            let message = "`Options::monitors` was not passed to `Node::open`".into();
            return Err(HostDefect {
                kind: HostDefectKind::StepFailed,
                message,
            });
        }
        Ok(bot)
    }

    /// Runs the hosts until `future` completes or a defect appears.
    fn step<T>(
        &mut self,
        name: &str,
        future: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, HostDefect> {
        let mut future = pin!(future);
        let mut waited = Duration::ZERO;
        let (kind, message) = loop {
            // The future is polled after every tick, so it needs no waker.
            let state = future
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()));
            // A defect takes precedence over the result, because it names the cause of a failure.
            match (self.audit.defect(), state) {
                (Some(defect), _) => break (defect.kind, defect.message),
                (None, Poll::Ready(Ok(output))) => return Ok(output),
                (None, Poll::Ready(Err(error))) => {
                    break (HostDefectKind::StepFailed, format!("{error:?}"));
                }
                (None, Poll::Pending) if waited >= STEP_TIMEOUT => {
                    break (
                        HostDefectKind::StepFailed,
                        format!("no result after {waited:?}"),
                    );
                }
                (None, Poll::Pending) => {}
            }

            // The audit has no clock. It counts the time for which the hosts have run, and finds
            // overdue obligations by that.
            self.host.run_for(TICK);
            self.audit.advance(TICK);
            waited += TICK;
        };
        Err(HostDefect {
            kind,
            message: format!("while {name}: {message}"),
        })
    }
}
