//! Leases on tasks, so that one of several members handles a task that all of them see.
//!
//! A claimant floods a bid. If it learns of no earlier bid, it holds a lease (Gray and Cheriton,
//! "Leases", 1989) and announces that. The other claimants wait until the task is done, or bid
//! again when the lease is released or lapses. An *announcement* is one member's state for one
//! task: `Bid`, `Held`, `Done` or `Released`. It replaces that member's earlier one, and has a
//! limited lifetime.
//!
//! A bid succeeds as soon as all online members have agreed (Ricart and Agrawala, CACM 1981), and
//! otherwise after a bidding window, as in the probe and defend scheme of Multicast DNS
//! (RFC 6762, section 8). A claim therefore needs no coordinator, no quorum and no storage. In
//! return, claimants that cannot reach each other within the window can both win.
//!
//! The entry point is [`Claims`]. Rules C-1 to C-10 of the
//! [specification](crate::manual::network) define the protocol.

mod agreement;
mod contest;
mod events;
mod message;
mod table;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use agreement::AGREEMENT_RATE;
use contest::Contest;
pub(crate) use events::ClaimError;
pub use events::{ClaimAction, ClaimUpdate, Ticket};
pub use message::{Agreement, ClaimMessage, TaskId, TaskState};
pub(crate) use message::{Announcement, MAX_ANNOUNCEMENTS, MAX_CLAIM_DURATION};
use table::{ClaimTable, StoredClaim};

use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::{debug, redacted_debug};
use crate::protocol::{OpenLink, StateMachine};
use crate::time::{Instant, Now, UnixMillis};
use crate::util::timers::Deadlines;
use crate::util::token_bucket::{Rate, TokenBucket};

/// The shortest time for which a claimant without agreements waits for competing bids (C-4).
const MIN_WINDOW: Duration = Duration::from_millis(600);
/// The longest bidding window. One slow or malicious neighbour can impose it.
const MAX_WINDOW: Duration = Duration::from_secs(3);
/// The bidding window in round trips of the slowest link. Two cover a path of two links, and the
/// third allows for jitter.
const ROUND_TRIPS_PER_WINDOW: u32 = 3;
/// The shortest lease that this bot takes. A lease is renewed three times per period.
pub(crate) const MIN_LEASE: Duration = Duration::from_secs(1);
/// Maximum number of this bot's claims that are waiting or held.
pub(crate) const MAX_CLAIMS: usize = 4_096;

/// The rate of CLAIMS messages. Announcements above it are batched (C-2.3).
const SEND_RATE: Rate = Rate::new(40, 100);
/// How often expired announcements are removed from memory.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// The state machine that makes this bot's claims and tracks those of the other members.
///
/// After each input, drain [`poll`](Self::poll). Call [`handle_timeout`](Self::handle_timeout) at
/// [`wake_at`](Self::wake_at).
pub struct Claims {
    local_id: BotId,
    now: Now,
    /// The community's members. Empty once this bot is shutting down.
    members: BTreeSet<BotId>,
    /// The open member links, with the round-trip times of their handshakes.
    links: BTreeMap<LinkId, Duration>,
    /// Since when this bot has had a link without interruption.
    linked_since: Option<Instant>,
    /// The other members that are online, or as many of them as show that there are too many.
    online: BTreeSet<BotId>,
    /// The other members' announcements, and the tasks that this bot has finished.
    table: ClaimTable,
    contests: BTreeMap<TaskId, Contest>,
    /// The task of each claim in `contests`.
    tickets: BTreeMap<Ticket, TaskId>,
    /// When each contest's wait or bidding window ends, or its lease is renewed.
    deadlines: Deadlines<TaskId>,
    /// The tasks for which this bot's state has changed and is not announced yet.
    changed: BTreeSet<TaskId>,
    /// The tasks whose state must be announced again because another member has contested them.
    /// They are sent after `changed`, so that other members cannot delay this bot's bids.
    contested: BTreeSet<TaskId>,
    /// The earliest time at which the next message may be sent.
    send_at: Instant,
    send_limit: TokenBucket,
    agreement_limit: TokenBucket,
    sweep_at: Option<Instant>,
    outbox: VecDeque<ClaimAction>,
}

impl Claims {
    /// Creates the state machine. It rejects claims until [`set_members`](Self::set_members) lists
    /// `local_id`.
    #[must_use]
    pub fn new(local_id: BotId, now: Now) -> Self {
        Self {
            local_id,
            now,
            members: BTreeSet::new(),
            links: BTreeMap::new(),
            linked_since: None,
            online: BTreeSet::new(),
            table: ClaimTable::default(),
            contests: BTreeMap::new(),
            tickets: BTreeMap::new(),
            deadlines: Deadlines::default(),
            changed: BTreeSet::new(),
            contested: BTreeSet::new(),
            send_at: now.instant,
            send_limit: TokenBucket::new(SEND_RATE, now.instant),
            agreement_limit: TokenBucket::new(AGREEMENT_RATE, now.instant),
            sweep_at: None,
            outbox: VecDeque::new(),
        }
    }

    /// Claims `task`. A [`ClaimAction::Notify`] with `ticket`, which must be new, follows when this
    /// bot holds the task or some member has finished it.
    ///
    /// `lease` is how long the other claimants wait if this bot falls silent while it holds the
    /// task. Several claims of this bot for one task are served in order.
    ///
    /// # Errors
    ///
    /// Returns a [`ClaimError`] if the lease is out of range, this bot has too many claims, or it
    /// is not a member.
    pub fn claim(
        &mut self,
        now: Now,
        task: TaskId,
        ticket: Ticket,
        lease: Duration,
    ) -> Result<(), ClaimError> {
        self.update_clock(now);
        if !(MIN_LEASE..=MAX_CLAIM_DURATION).contains(&lease) {
            return Err(ClaimError::InvalidDuration);
        }
        self.check_capacity(self.tickets.len().max(self.changed.len()), MAX_CLAIMS)?;

        self.add_claim(task, ticket, lease);
        self.send_if_due();
        Ok(())
    }

    /// Ends a claim, whether it is waiting or held, so that another claimant can take its task.
    /// Does nothing if the claim has already ended.
    pub fn release(&mut self, now: Now, ticket: Ticket) {
        self.update_clock(now);
        self.remove_claim(ticket);
        self.send_if_due();
    }

    /// Ends all claims as if this bot were no longer a member, so that others take their tasks.
    pub(crate) fn abort_all(&mut self, now: Now) {
        self.update_clock(now);
        let tasks: Vec<TaskId> = self.contests.keys().copied().collect();
        for task in tasks {
            self.end_contest(task, ClaimUpdate::Lost(None), ClaimUpdate::Aborted);
        }
        self.send_if_due();
    }

    /// Announces that `task` is done. All waiting claims for it lose, and so do new ones during
    /// `retention`.
    ///
    /// This also works after the lease has lapsed, because it may still keep another member from
    /// repeating the work (C-6).
    ///
    /// # Errors
    ///
    /// Returns a [`ClaimError`] if `retention` exceeds 24 hours, this bot has too many
    /// announcements to send, or it is not a member.
    pub fn finish(
        &mut self,
        now: Now,
        task: TaskId,
        retention: Duration,
    ) -> Result<(), ClaimError> {
        self.update_clock(now);
        if retention > MAX_CLAIM_DURATION {
            return Err(ClaimError::InvalidDuration);
        }
        // A task with a contest was admitted when it was claimed. Any other one adds to the
        // announcements that wait to be sent, which must stay bounded.
        if !self.contests.contains_key(&task) {
            self.check_capacity(self.changed.len(), 2 * MAX_CLAIMS)?;
        }

        // The announcement must outlive the bids of the claimants that have not received it yet.
        let done = Announcement {
            task,
            state: TaskState::Done,
            lifetime: retention.max(2 * self.bidding_window()),
            bid_at: UnixMillis(0),
        };
        self.store(self.local_id, &done);
        self.changed.insert(task);
        self.update_contest(task);
        self.send_if_due();
        Ok(())
    }

    /// Returns the member that has finished `task` or holds it, as far as this bot knows.
    #[must_use]
    pub fn winner(&self, now: Instant, task: TaskId) -> Option<BotId> {
        self.announcer(now, task, TaskState::Done)
            .or_else(|| self.is_holding(task).then_some(self.local_id))
            .or_else(|| self.announcer(now, task, TaskState::Held))
    }

    /// Releases all claims, announces that immediately, and rejects further claims (C-7).
    pub fn shut_down(&mut self, now: Now) {
        self.update_clock(now);
        self.members.clear();
        self.update_all_contests();
        while !self.changed.is_empty() {
            self.send();
        }
    }

    /// Handles a CLAIMS message. The caller must have verified that `from` signed it for this
    /// community.
    pub fn handle_message(&mut self, now: Now, from: BotId, message: &ClaimMessage) {
        self.update_clock(now);
        if from == self.local_id || !self.members.contains(&from) {
            debug!(%from, "dropping CLAIMS: sender is not another member");
            return;
        }

        for announcement in &message.0 {
            let task = announcement.task;
            self.store(from, announcement);
            // This bot may have taken the bidder for offline. Unless its own bid awaits that
            // member's agreement too, both could win (C-10.3).
            if announcement.state == TaskState::Bid {
                self.add_rival(task, from);
            }
            self.update_contest(task);

            // A member that competes for a task which this bot holds or has finished has missed the
            // announcement of that, so repeat it (C-5.3). The limit keeps other members from
            // growing `contested` without bound.
            let is_competing = matches!(announcement.state, TaskState::Bid | TaskState::Held);
            if is_competing
                && self.contested.len() < MAX_CLAIMS
                && (self.is_holding(task) || self.finished_until(task).is_some())
            {
                self.contested.insert(task);
            }
        }

        // This comes after the contests are updated, so that this bot agrees to a better bid for
        // which it has just withdrawn its own (C-10.1).
        self.answer_bids(from, message);
        self.send_if_due();
    }

    /// Processes the timers that are due. Early and repeated calls are harmless.
    pub fn handle_timeout(&mut self, now: Now) {
        self.update_clock(now);
        let due: Vec<TaskId> = self.deadlines.due(self.now.instant).collect();
        for task in due {
            self.handle_deadline(task);
        }
        if self.sweep_at.is_some_and(|at| at <= self.now.instant) {
            self.table.remove_expired(self.now.instant);
            self.sweep_at = (self.table.len() > 0).then(|| self.now.instant + SWEEP_INTERVAL);
        }
        self.send_if_due();
    }

    /// Replaces the set of community members. The claims of former members end immediately.
    pub fn set_members(&mut self, now: Now, members: impl IntoIterator<Item = BotId>) {
        self.update_clock(now);
        self.members = members.into_iter().collect();
        self.table.retain_members(&self.members);
        self.update_all_contests();
        self.send_if_due();
    }

    /// Registers a newly opened link with a member, and the round-trip time of its handshake.
    pub fn add_link(&mut self, now: Now, link: LinkId, round_trip: Duration) {
        self.update_clock(now);
        let is_first = self.links.is_empty();
        self.links.insert(link, round_trip);
        if is_first {
            self.linked_since = Some(self.now.instant);
            // The bids so far were sent without a link, so no other member could object (C-4.5).
            self.restart_bids();
            self.send_if_due();
        }
    }

    /// Returns the next action, or `None` if the output queue is empty.
    pub fn poll(&mut self) -> Option<ClaimAction> {
        self.outbox.pop_front()
    }

    /// Returns when [`handle_timeout`](Self::handle_timeout) should be called next, or `None` if no
    /// timer is running.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        let send_at = self.has_announcements().then_some(self.send_at);
        [self.deadlines.earliest(), self.sweep_at, send_at]
            .into_iter()
            .flatten()
            .min()
    }

    fn update_clock(&mut self, now: Now) {
        self.now = Now {
            instant: now.instant.max(self.now.instant),
            wall: now.wall,
        };
    }

    /// Returns the window of a bid that is sent now.
    fn bidding_window(&self) -> Duration {
        let slowest = self.links.values().max().copied().unwrap_or_default();
        slowest
            .saturating_mul(ROUND_TRIPS_PER_WINDOW)
            .clamp(MIN_WINDOW, MAX_WINDOW)
    }

    /// Checks that this bot is a member, and that `used` is below `limit`.
    fn check_capacity(&self, used: usize, limit: usize) -> Result<(), ClaimError> {
        if !self.members.contains(&self.local_id) {
            Err(ClaimError::NotAMember)
        } else if used >= limit {
            Err(ClaimError::TooManyClaims)
        } else {
            Ok(())
        }
    }

    /// Stores an announcement of `author`. Its lifetime counts from now, on the local clock (C-3).
    fn store(&mut self, author: BotId, announcement: &Announcement) {
        let now = self.now.instant;
        let stored = StoredClaim {
            state: announcement.state,
            bid_at: announcement.bid_at,
            expires_at: now + announcement.lifetime,
        };
        self.table.insert(now, announcement.task, author, stored);
        self.sweep_at.get_or_insert(now + SWEEP_INTERVAL);
    }

    /// Returns a member whose current announcement for `task` is `state`.
    fn announcer(&self, now: Instant, task: TaskId, state: TaskState) -> Option<BotId> {
        let mut claims = self.table.get(now, task);
        claims.find_map(|(author, claim)| (claim.state == state).then_some(author))
    }

    /// Returns the expiry time of the record that this bot completed `task`, or `None` if there is
    /// no such record.
    fn finished_until(&self, task: TaskId) -> Option<Instant> {
        let mut claims = self.table.get(self.now.instant, task);
        let (_, own) = claims.find(|(author, _)| *author == self.local_id)?;
        Some(own.expires_at)
    }

    fn has_announcements(&self) -> bool {
        !(self.changed.is_empty() && self.contested.is_empty())
    }

    fn send_if_due(&mut self) {
        while self.has_announcements() && self.send_at <= self.now.instant {
            self.send();
        }
    }

    /// Sends one message with this bot's current state for as many tasks as fit.
    fn send(&mut self) {
        let mut announcements = Vec::new();
        while announcements.len() < MAX_ANNOUNCEMENTS
            && let Some(task) = self
                .changed
                .pop_first()
                .or_else(|| self.contested.pop_first())
        {
            self.contested.remove(&task);
            announcements.push(self.announce(task));
        }

        let now = self.now.instant;
        self.send_at = self.send_limit.consume(now, 1).unwrap_or(now);
        let message = ClaimMessage(announcements);
        self.outbox.push_back(ClaimAction::Broadcast(message));
    }
}

impl StateMachine for Claims {
    fn handle_link_up(&mut self, now: Now, link: &OpenLink) {
        self.add_link(now, link.id, link.round_trip);
    }

    fn handle_link_down(&mut self, _: Now, link: LinkId) {
        self.links.remove(&link);
        if self.links.is_empty() {
            self.linked_since = None;
        }
    }

    fn wake_at(&self, _: Now) -> Option<Instant> {
        self.wake_at()
    }

    fn handle_timeout(&mut self, now: Now) {
        self.handle_timeout(now);
    }
}

redacted_debug!(Claims: local_id, tickets);
