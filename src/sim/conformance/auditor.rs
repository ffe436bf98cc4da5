//! The monitors with which the conformance check compares a host's inputs with its node's actions.
//!
//! A *slot* is the numbered storage of one bot, and a *snapshot* is a slot that holds a copy of
//! another. An *obligation* is an input or a poll that the host owes its node. One that stays open
//! for longer than `GRACE_PERIOD` is a defect.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::HostDefectKind::{self, *};
use super::{HostDefect, StorageCopier};
use crate::node::{Action, Event, Input, LinkId, Monitor, Output, PersistId};
use crate::protocol::link::{ChannelBinding, CloseReason, PeerError};
use crate::storage::{BLOB_PREFIX, DATA_RESTORED_KEY, LEDGER_RESTORED_KEY, StorageItem};
use crate::time::{Instant, Now};

/// How long a host may take to fulfil an obligation. It is shorter than the timeouts after which
/// the node gives up on a link, which would hide the cause.
const GRACE_PERIOD: Duration = Duration::from_secs(8);
/// The bytes of a CONNECT frame that belong to the ephemeral key for any number of suites (section
/// 5.1 of the wire protocol).
const EPHEMERAL_KEY: core::ops::Range<usize> = 13..42;

type Items = BTreeMap<Bytes, Bytes>;
type AuditResult = Result<(), (HostDefectKind, String)>;

/// Something that a host owes its node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obligation {
    Poll,
    Timeout,
    Dial(LinkId),
    Written(LinkId),
    Persisted,
    Loaded(Bytes),
}

impl Obligation {
    fn omission(&self) -> (HostDefectKind, String) {
        match self {
            Self::Poll => (
                NotPolled,
                "the node was not polled until `Output::Idle`".into(),
            ),
            Self::Timeout => (
                MissedTimeout,
                "no `Input::Timeout` came with a time at or after `wake_at`".into(),
            ),
            Self::Dial(link) => (
                UnansweredDial,
                format!("neither success nor failure was reported for the dial of {link:?}"),
            ),
            Self::Written(link) => (
                WrongWrittenReport,
                format!("bytes sent on {link:?} were not reported with `Input::Written`"),
            ),
            Self::Persisted => (
                UnconfirmedWrite,
                "no `Input::Persisted` followed a write".into(),
            ),
            Self::Loaded(key) => (WrongLoad, format!("the load of {key:?} was not answered")),
        }
    }
}

/// What one node has asked of its host, from its start until it is dropped.
#[derive(Default)]
struct Account {
    /// When each open obligation becomes overdue, in the time of the check.
    overdue_at: BTreeMap<Obligation, Duration>,
    now: Instant,
    wake_at: Option<Instant>,
    /// The number of bytes on each link that are not reported as written.
    unwritten: BTreeMap<LinkId, usize>,
    /// The dialled links on which nothing has been sent yet.
    fresh_links: BTreeSet<LinkId>,
    last_write: u64,
    last_confirmed: u64,
    /// For each key, the acceptable answers to each of its unanswered loads.
    loads: BTreeMap<Bytes, VecDeque<Vec<Option<Bytes>>>>,
}

/// What the monitors of all nodes have observed.
#[derive(Default)]
struct Observations {
    /// How long the check has let the hosts run. Unlike the hosts' clocks, it stands still while
    /// the whole machine does, so that load causes no false reports.
    elapsed: Duration,
    defect: Option<HostDefect>,
    /// The running nodes, by slot.
    accounts: BTreeMap<usize, Account>,
    /// What each slot contains once all requested writes are durable.
    storage: BTreeMap<usize, Items>,
    /// The slot to copy at its next confirmation, and the destination.
    wanted_snapshot: Option<(usize, usize)>,
    snapshots: BTreeSet<usize>,
    dialled_bindings: Vec<ChannelBinding>,
    accepted_bindings: Vec<ChannelBinding>,
    ephemeral_keys: BTreeSet<Bytes>,
}

/// The state that the check shares with the monitors, which may run on other threads.
pub(super) struct Audit {
    observations: Mutex<Observations>,
    copy_storage: StorageCopier,
}

impl Audit {
    pub(super) fn new(copy_storage: StorageCopier) -> Arc<Self> {
        Arc::new(Self {
            observations: Mutex::default(),
            copy_storage,
        })
    }

    /// Returns the monitor for one start of the bot in `slot`.
    pub(super) fn monitor(self: &Arc<Self>, slot: usize) -> Arc<dyn Monitor> {
        Arc::new(Auditor {
            audit: Arc::clone(self),
            slot,
        })
    }

    pub(super) fn has_started(&self, slot: usize) -> bool {
        self.lock().accounts.contains_key(&slot)
    }

    pub(super) fn defect(&self) -> Option<HostDefect> {
        self.lock().defect.clone()
    }

    pub(super) fn snapshot_at_next_confirmation(&self, from: usize, to: usize) {
        self.lock().wanted_snapshot = Some((from, to));
    }

    /// Returns the slots that contain a snapshot.
    pub(super) fn snapshots(&self) -> BTreeSet<usize> {
        self.lock().snapshots.clone()
    }

    /// Notes that the hosts have run for `duration`, and reports the longest overdue obligation.
    pub(super) fn advance(&self, duration: Duration) {
        let seen = &mut *self.lock();
        seen.elapsed += duration;
        let open = seen.accounts.iter().flat_map(|(slot, account)| {
            let deadlines = account.overdue_at.iter();
            deadlines.map(move |(obligation, at)| (*at, obligation, *slot))
        });
        if let Some((_, obligation, slot)) = open.min().filter(|(at, ..)| *at < seen.elapsed) {
            seen.report(slot, Err(obligation.omission()));
        }
    }

    fn lock(&self) -> MutexGuard<'_, Observations> {
        self.observations
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observations {
    fn report(&mut self, slot: usize, verdict: AuditResult) {
        if let Err((kind, message)) = verdict {
            let message = format!("in slot {slot}, {message}");
            self.defect.get_or_insert(HostDefect { kind, message });
        }
    }

    /// Checks that the `items` with which a node starts are those that were written to its slot.
    fn check_start(&mut self, slot: usize, items: &[StorageItem]) -> AuditResult {
        // Obligations end with the node's run. The expected contents of the slot outlast it.
        self.accounts.insert(slot, Account::default());
        let items = items
            .iter()
            .map(|item| (item.key.clone(), item.value.clone()));
        let found: Items = items.collect();
        let expected = self.storage.entry(slot).or_default();

        let is_snapshot = self.snapshots.contains(&slot);
        let is_mark = |key: &[u8]| [LEDGER_RESTORED_KEY, DATA_RESTORED_KEY].contains(&key);
        let differs = |key: &&Bytes| match (expected.get(*key), found.get(*key)) {
            // A host may notice that its storage is a copy. It then adds the marks that tell the
            // node that its state was restored, although the node never wrote them.
            (None, Some(_)) if is_snapshot && is_mark(key) => false,
            // A blob is a large value that the node loads on demand. At a start it needs only the
            // key, so a host may pass a placeholder for the value. An empty one means a deletion.
            (Some(_), Some(value)) if key.starts_with(BLOB_PREFIX.as_bytes()) => value.is_empty(),
            (expected, found) => expected != found,
        };
        let Some(key) = expected.keys().chain(found.keys()).find(differs) else {
            return Ok(());
        };

        // A snapshot was taken when all writes were confirmed, so a difference there means that a
        // confirmed write had not reached the storage. Any other slot is new or was left by an
        // orderly stop, so the host has stored or loaded its items wrongly.
        let state = match (expected.contains_key(key), found.contains_key(key)) {
            (true, true) if found[key].is_empty() => "empty, which means deleted,",
            (true, true) => "outdated",
            (true, false) => "missing",
            (false, _) => "present although it was deleted or never written",
        };
        Err(if is_snapshot {
            let copy = "in a copy of the storage that was taken when all writes were confirmed";
            (
                EarlyConfirmation,
                format!("the item {key:?} is {state} {copy}"),
            )
        } else {
            (
                WrongStoredState,
                format!("the item {key:?} is {state} at the start"),
            )
        })
    }

    /// Checks an input of the host and its time. Closes the obligation that the input fulfils, and
    /// opens the one to poll.
    fn check_input(&mut self, slot: usize, now: Instant, input: &Input) -> AuditResult {
        let overdue_at = self.elapsed + GRACE_PERIOD;
        let account = self.accounts.entry(slot).or_default();
        let before = core::mem::replace(&mut account.now, now);
        if now < before {
            return Err((
                WrongClock,
                format!("the monotonic clock went from {before:?} to {now:?}"),
            ));
        }

        // Every input obliges the host to poll. An obligation that is already open keeps its
        // deadline.
        account
            .overdue_at
            .entry(Obligation::Poll)
            .or_insert(overdue_at);

        match input {
            // An early timeout is allowed, but the host still owes one at the deadline.
            Input::Timeout if account.wake_at.is_some_and(|at| at <= now) => {
                account.wake_at = None;
                account.overdue_at.remove(&Obligation::Timeout);
            }
            // A channel binding identifies the TLS session of a stream, and is `None` without TLS.
            // Both ends must report the same one, so keep them to explain a failed handshake.
            Input::Accepted(binding) => self.accepted_bindings.push(*binding),
            Input::Dialled(link, binding) => {
                account.overdue_at.remove(&Obligation::Dial(*link));
                // Each TLS session has its own binding, so a repeated one is not derived from the
                // session.
                if *binding != ChannelBinding::None && self.dialled_bindings.contains(binding) {
                    let message = "two streams have the same channel binding";
                    return Err((WrongChannelBinding, message.into()));
                }
                self.dialled_bindings.push(*binding);
            }
            // The end of a link answers its dial, and its remaining bytes need no report.
            Input::Disconnected(link) | Input::Failed(link, _) | Input::Unsupported(link, _) => {
                account.forget_link(*link)
            }
            Input::Written(link, len) => return account.check_written(*link, *len, overdue_at),
            Input::Persisted(id) => return account.check_persisted(*id, overdue_at),
            Input::Loaded(key, value) => return account.check_loaded(key, value.as_ref()),
            _ => {}
        }
        Ok(())
    }

    /// Updates the obligations of the host for an output of the node: most actions open one, and
    /// `Idle` and `Stopped` close some. Also records what later inputs and starts are compared
    /// with: the bytes sent, the items written and the acceptable answers to loads. The only defect
    /// that it reports itself is a reused random seed.
    fn check_output(&mut self, slot: usize, output: &Output<Action>) -> AuditResult {
        let overdue_at = self.elapsed + GRACE_PERIOD;
        let account = self.accounts.entry(slot).or_default();
        let storage = self.storage.entry(slot).or_default();

        let obligation = match output {
            Output::Idle { wake_at } => {
                account.overdue_at.remove(&Obligation::Poll);
                // The node repeats its deadline after every input. Renewing the obligation each
                // time would hide a host that never passes a timeout while it is busy.
                if account.wake_at != *wake_at {
                    account.wake_at = *wake_at;
                    account.overdue_at.remove(&Obligation::Timeout);
                    if let Some(at) = wake_at {
                        // `at` is on the host's clock, and obligations are in the time of the
                        // check. The grace period starts when the timer is due.
                        let deadline = overdue_at + at.since(account.now);
                        account.overdue_at.insert(Obligation::Timeout, deadline);
                    }
                }
                return Ok(());
            }
            Output::Do(Action::Dial { link, .. }) => {
                account.fresh_links.insert(*link);
                Obligation::Dial(*link)
            }
            Output::Do(Action::Send { link, bytes }) => {
                // The first bytes on a dialled link are its CONNECT frame. The ephemeral key in it
                // is derived from the random seed that the host passes at each start, so a repeated
                // key reveals a repeated seed.
                if account.fresh_links.remove(link)
                    && let Some(key) = bytes.get(EPHEMERAL_KEY)
                    && !self.ephemeral_keys.insert(Bytes::copy_from_slice(key))
                {
                    let message = "an ephemeral key was used twice, so the seed is not fresh";
                    return Err((ReusedSeed, message.into()));
                }
                *account.unwritten.entry(*link).or_default() += bytes.len();
                Obligation::Written(*link)
            }
            Output::Do(Action::Persist { id, item }) => {
                account.last_write = id.0;
                // An empty value is a deletion.
                let value = Some(item.value.clone()).filter(|value| !value.is_empty());
                // A load that is still unanswered may return the earlier value or this one.
                for answers in account.loads.get_mut(&item.key).into_iter().flatten() {
                    answers.push(value.clone());
                }
                match value {
                    Some(value) => storage.insert(item.key.clone(), value),
                    None => storage.remove(&item.key),
                };
                Obligation::Persisted
            }
            Output::Do(Action::Load { key }) => {
                // A load must return the latest write, even if that is not durable yet.
                let answers = [storage.get(key).cloned()].into();
                account
                    .loads
                    .entry(key.clone())
                    .or_default()
                    .push_back(answers);
                Obligation::Loaded(key.clone())
            }
            // The host drops a node that has stopped, and owes it nothing more.
            Output::Do(Action::Stopped) => {
                account.overdue_at.clear();
                return Ok(());
            }
            // The other actions call for no input in return.
            Output::Do(_) => return Ok(()),
        };

        // An obligation that is already open keeps its deadline. Otherwise a stream of sends or
        // writes would hide a host that never reports any.
        account.overdue_at.entry(obligation).or_insert(overdue_at);
        Ok(())
    }

    /// Both nodes are honest, so a protocol error means that the host has damaged the stream.
    fn check_close_reason(&self, reason: &CloseReason) -> AuditResult {
        let CloseReason::PeerError(error) = reason else {
            return Ok(());
        };
        let is_unmatched = |binding| !self.dialled_bindings.contains(binding);
        match error {
            PeerError::BadTag if self.accepted_bindings.iter().any(is_unmatched) => Err((
                WrongChannelBinding,
                "the two ends of a stream have reported different channel bindings".into(),
            )),
            PeerError::BadTag | PeerError::BadFrame | PeerError::DecryptFailed => Err((
                CorruptedStream,
                format!("a link received other bytes than its peer had sent: {error}"),
            )),
            _ => Ok(()),
        }
    }

    /// Returns the slots of the snapshot to take now, if one is wanted and the host has just
    /// confirmed the latest write. A correct host is then not writing, so the copy is consistent.
    fn take_due_snapshot(&mut self, slot: usize) -> Option<(usize, usize)> {
        let account = self.accounts.get(&slot)?;
        let is_quiescent = account.last_confirmed == account.last_write;
        let (from, to) = self
            .wanted_snapshot
            .take_if(|(from, _)| *from == slot && is_quiescent)?;
        self.storage.insert(to, self.storage.get(&from)?.clone());
        self.snapshots.insert(to);
        Some((from, to))
    }
}

impl Account {
    fn forget_link(&mut self, link: LinkId) {
        self.overdue_at.remove(&Obligation::Dial(link));
        self.overdue_at.remove(&Obligation::Written(link));
    }

    fn check_written(&mut self, link: LinkId, len: usize, overdue_at: Duration) -> AuditResult {
        let unwritten = self.unwritten.entry(link).or_default();
        let Some(rest) = unwritten.checked_sub(len) else {
            let message =
                format!("{len} bytes were reported on {link:?}, of {unwritten} unreported");
            return Err((WrongWrittenReport, message));
        };
        *unwritten = rest;
        self.progress(Obligation::Written(link), rest == 0, overdue_at);
        Ok(())
    }

    fn check_persisted(&mut self, PersistId(id): PersistId, overdue_at: Duration) -> AuditResult {
        let confirmed = self.last_confirmed;
        let requested = self.last_write;
        if !(confirmed..=requested).contains(&id) {
            let message = format!(
                "write {id} was confirmed when {requested} had been requested and {confirmed} \
                 confirmed"
            );
            return Err((MisorderedConfirmation, message));
        }
        self.last_confirmed = id;
        self.progress(Obligation::Persisted, id == requested, overdue_at);
        Ok(())
    }

    fn check_loaded(&mut self, key: &Bytes, value: Option<&Bytes>) -> AuditResult {
        let loads = self.loads.entry(key.clone()).or_default();
        let answers = loads.pop_front().unwrap_or_default();
        if loads.is_empty() {
            self.overdue_at.remove(&Obligation::Loaded(key.clone()));
        }
        if answers.iter().any(|answer| answer.as_ref() == value) {
            return Ok(());
        }
        Err((
            WrongLoad,
            format!("the load of {key:?} did not return the latest write"),
        ))
    }

    /// Closes an open obligation if it `is_fulfilled`, and otherwise extends it until `overdue_at`.
    fn progress(&mut self, obligation: Obligation, is_fulfilled: bool, overdue_at: Duration) {
        if self.overdue_at.remove(&obligation).is_some() && !is_fulfilled {
            self.overdue_at.insert(obligation, overdue_at);
        }
    }
}

/// The monitor of one node.
struct Auditor {
    audit: Arc<Audit>,
    slot: usize,
}

impl Auditor {
    fn check(&self, check: impl FnOnce(&mut Observations) -> AuditResult) {
        let mut seen = self.audit.lock();
        let verdict = check(&mut seen);
        seen.report(self.slot, verdict);
    }
}

impl Monitor for Auditor {
    fn on_open(&self, items: &[StorageItem]) {
        self.check(|seen| seen.check_start(self.slot, items));
    }

    fn on_input(&self, now: Now, input: &Input) {
        self.check(|seen| seen.check_input(self.slot, now.instant, input));
        if let Input::Persisted(_) = input {
            let due = self.audit.lock().take_due_snapshot(self.slot);
            if let Some((from, to)) = due {
                (self.audit.copy_storage)(from, to);
            }
        }
    }

    fn on_event(&self, event: &Event) {
        if let Event::LinkDown { link, reason, .. } = event {
            self.check(|seen| {
                seen.accounts
                    .entry(self.slot)
                    .or_default()
                    .forget_link(*link);
                seen.check_close_reason(reason)
            });
        }
    }

    fn on_output(&self, output: &Output<Action>) {
        self.check(|seen| seen.check_output(self.slot, output));
    }

    fn on_drop(&self) {
        self.audit.lock().accounts.remove(&self.slot);
    }
}

impl fmt::Debug for Auditor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Auditor").field(&self.slot).finish()
    }
}
