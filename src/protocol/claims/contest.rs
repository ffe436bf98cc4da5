//! This bot's side of the competition for one task: waiting, bidding and holding (C-4 to C-8).
//!
//! A *claim* is one request of the local application for a task. All claims for a task share one
//! *contest*, which is `Waiting` while another member is busy with the task, `Ready` while its bid
//! waits to be sent, and then `Bidding` and `Holding`. A bid that meets no objection within its
//! *window* wins. The earlier of two bids is the *better* one (C-4.2).

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use super::{Announcement, ClaimAction, ClaimUpdate, Claims, TaskId, TaskState, Ticket};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::macros::debug;
use crate::time::{Instant, UnixMillis};

/// If a bidding window's timer fires this late, the process was paused and may have unread bids in
/// its sockets (C-4.4).
const LATE_TIMER: Duration = Duration::from_millis(150);

/// This bot's claims for one task.
#[derive(Debug, Default)]
pub(super) struct Contest {
    /// The claims with their leases, oldest first. The first one is the one that bids or holds.
    claims: VecDeque<(Ticket, Duration)>,
    phase: ContestPhase,
    /// The bidding window of the latest bid. Links that open or close later do not change it.
    window: Duration,
    /// The members that have yet to agree to the latest bid, or `None` if agreements do not count.
    awaited: Option<BTreeSet<BotId>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ContestPhase {
    /// Another member bids for the task or holds it. The deadline is when that ends.
    #[default]
    Waiting,
    /// The task is free, and the bid goes out with the next message. There is no deadline.
    Ready,
    /// The bid has been sent. The deadline is the end of the bidding window.
    Bidding {
        bid_at: UnixMillis,
        is_extended: bool,
    },
    /// This bot holds the task. The deadline is the next renewal of the lease.
    Holding {
        bid_at: UnixMillis,
        expires_at: Instant,
    },
}

/// Returns the rank of a bid. The lowest rank wins (C-4.2).
///
/// The hash spreads simultaneous bids evenly over the members.
pub(super) fn rank(task: TaskId, author: BotId, bid_at: UnixMillis) -> (UnixMillis, [u8; 32]) {
    (bid_at, sha256(&[&task.0, author.as_bytes()]))
}

impl Claims {
    /// Returns `true` if this bot holds an unexpired lease on `task`.
    pub(super) fn is_holding(&self, task: TaskId) -> bool {
        matches!(
            self.phase(task),
            Some(ContestPhase::Holding { expires_at, .. }) if expires_at > self.now.instant
        )
    }

    /// Returns `true` if this bot bids for `task`, is about to, or holds it.
    pub(super) fn is_competing(&self, task: TaskId) -> bool {
        self.phase(task)
            .is_some_and(|phase| phase != ContestPhase::Waiting)
    }

    /// Makes this bot's bid wait for the agreement of `rival`, which has bid for the task too. This
    /// bot may have taken it for offline, and both could then win by agreement (C-10.3).
    pub(super) fn add_rival(&mut self, task: TaskId, rival: BotId) {
        if let Some(contest) = self.contests.get_mut(&task)
            && let Some(awaited) = &mut contest.awaited
        {
            awaited.insert(rival);
        }
    }

    /// Takes `task` if `member` is the last to agree to the bid of `bid_at` (C-10.4).
    pub(super) fn count_agreement(&mut self, task: TaskId, bid_at: UnixMillis, member: BotId) {
        // If the process was paused, an agreement can be read after the window has ended. The bid
        // may have lapsed at the other members by then, so the agreement no longer counts.
        let deadline = self.deadlines.get(task);
        let is_in_time = deadline.is_some_and(|at| at > self.now.instant);
        let bidding = ContestPhase::Bidding {
            bid_at,
            is_extended: false,
        };
        if let Some(contest) = self.contests.get_mut(&task)
            && contest.phase == bidding
            && is_in_time
            && let Some(awaited) = &mut contest.awaited
            && awaited.remove(&member)
            && awaited.is_empty()
        {
            self.win(task, bid_at);
        }
    }

    pub(super) fn add_claim(&mut self, task: TaskId, ticket: Ticket, lease: Duration) {
        let contest = self.contests.entry(task).or_default();
        contest.claims.push_back((ticket, lease));
        self.tickets.insert(ticket, task);
        self.update_contest(task);
    }

    /// Removes a claim without a notification. This bot's next claim for the task takes its place.
    pub(super) fn remove_claim(&mut self, ticket: Ticket) {
        let Some(task) = self.tickets.remove(&ticket) else {
            return;
        };
        let Some(contest) = self.contests.get_mut(&task) else {
            return;
        };
        let Some(index) = contest.claims.iter().position(|(own, _)| *own == ticket) else {
            return;
        };
        contest.claims.remove(index);

        // The other members must be told if this ends the lease or the bid that they know of (C-7).
        let must_announce = match contest.phase {
            ContestPhase::Holding { .. } => index == 0,
            // The next claim inherits the bid.
            ContestPhase::Bidding { .. } => contest.claims.is_empty(),
            ContestPhase::Waiting | ContestPhase::Ready => false,
        };
        if must_announce {
            contest.phase = ContestPhase::Waiting;
            self.changed.insert(task);
        }
        self.update_contest(task);
    }

    pub(super) fn update_all_contests(&mut self) {
        let tasks: Vec<TaskId> = self.contests.keys().copied().collect();
        for task in tasks {
            self.update_contest(task);
        }
    }

    /// Applies the other members' announcements for `task` to this bot's claims.
    pub(super) fn update_contest(&mut self, task: TaskId) {
        let Some(contest) = self.contests.get(&task) else {
            return;
        };
        // Nobody wants the task any more, or this bot is no longer a member.
        if contest.claims.is_empty() || !self.members.contains(&self.local_id) {
            return self.end_contest(task, ClaimUpdate::Lost(None), ClaimUpdate::Aborted);
        }

        // Once any member has finished the task, all claims for it end (C-6.2). The holder has
        // succeeded if this bot is among the finishers, and has lost otherwise.
        if let Some(finisher) = self.announcer(self.now.instant, task, TaskState::Done) {
            let holding = match self.finished_until(task) {
                Some(_) => ClaimUpdate::Finished,
                None => ClaimUpdate::Lost(Some(finisher)),
            };
            return self.end_contest(task, holding, ClaimUpdate::AlreadyDone(finisher));
        }

        // Of this bot's own announcements the table holds only `Done`, which is ruled out above.
        let others = || self.table.get(self.now.instant, task);
        // Finds a member in `state` whose bid outranks this bot's bid of `bid_at`.
        let better = |state, bid_at| {
            others().find_map(|(author, other)| {
                let is_better = other.state == state
                    && rank(task, author, other.bid_at) < rank(task, self.local_id, bid_at);
                is_better.then_some(author)
            })
        };
        let busy_until = others().map(|(_, other)| other.expires_at).max();

        match contest.phase {
            ContestPhase::Holding { bid_at, .. } => {
                // C-8: of two holders that learn of each other, the later bidder gives way.
                if let Some(holder) = better(TaskState::Held, bid_at) {
                    debug!(?task, "giving up claim: another member holds it too");
                    self.lose_lease(task, Some(holder));
                }
                return;
            }
            // C-4.3: a bid stands unless the task is held or a better bid is known.
            ContestPhase::Bidding { bid_at, .. } => {
                let is_held = others().any(|(_, other)| other.state == TaskState::Held);
                if !is_held && better(TaskState::Bid, bid_at).is_none() {
                    return;
                }
            }
            ContestPhase::Waiting | ContestPhase::Ready => {}
        }

        // This bot has no bid that stands. It waits for as long as another member is busy with the
        // task, and then bids (C-4.1). The only member has no rival, and need not bid.
        self.deadlines.set(task, busy_until);
        if busy_until.is_some() {
            self.set_phase(task, ContestPhase::Waiting);
        } else if self.members.len() == 1 {
            self.win(task, self.now.wall);
        } else {
            self.set_phase(task, ContestPhase::Ready);
            self.changed.insert(task);
        }
    }

    /// Handles the end of a wait or a bidding window, or renews a lease.
    pub(super) fn handle_deadline(&mut self, task: TaskId) {
        let now = self.now.instant;
        let delay = now.since(self.deadlines.get(task).unwrap_or(now));
        match self.phase(task) {
            // A late timer means that the process was paused, and may not have read a better bid
            // yet. Repeat the bid and wait for another window (C-4.4). That happens only once,
            // because a host whose timers are always late could otherwise never win.
            Some(ContestPhase::Bidding {
                bid_at,
                is_extended: false,
            }) if delay > LATE_TIMER => {
                let extended = ContestPhase::Bidding {
                    bid_at,
                    is_extended: true,
                };
                self.set_phase(task, extended);
                self.deadlines.set(task, Some(now + self.window(task)));
                self.changed.insert(task);
            }
            // The window has ended without an objection (C-4.3).
            Some(ContestPhase::Bidding { bid_at, .. }) => self.win(task, bid_at),
            // The lease is still valid, so renew it (C-5.1).
            Some(ContestPhase::Holding { bid_at, expires_at }) if expires_at > now => {
                self.start_lease(task, bid_at);
            }
            // The timer is so late that the lease has lapsed. Another member may have taken the
            // task over by now, so renewing it could give two holders (C-5.2).
            Some(ContestPhase::Holding { .. }) => {
                debug!(?task, "giving up claim: lease has lapsed");
                self.lose_lease(task, self.announcer(now, task, TaskState::Held));
            }
            // The announcements for which this bot was waiting have expired.
            _ => self.update_contest(task),
        }
    }

    /// Replaces this bot's bids by new ones, with new bidding windows.
    pub(super) fn restart_bids(&mut self) {
        for contest in self.contests.values_mut() {
            if matches!(contest.phase, ContestPhase::Bidding { .. }) {
                contest.phase = ContestPhase::Waiting;
            }
        }
        self.update_all_contests();
    }

    /// Returns this bot's current state for `task`, which is about to be sent. If the announcement
    /// is a new bid, its bidding window starts.
    pub(super) fn announce(&mut self, task: TaskId) -> Announcement {
        let now = self.now.instant;
        if self.phase(task) == Some(ContestPhase::Ready) {
            // The bid wins early if all these members agree to it (C-10).
            let awaited = self.members_to_ask();
            let window = self.bidding_window();
            if let Some(contest) = self.contests.get_mut(&task) {
                contest.awaited = awaited;
                contest.window = window;
                contest.phase = ContestPhase::Bidding {
                    bid_at: self.now.wall,
                    is_extended: false,
                };
            }
            self.deadlines.set(task, Some(now + window));
        }

        // `Done` and `Released` are not ranked against bids, so their `bid_at` is 0.
        let (state, until, bid_at) = match (self.phase(task), self.finished_until(task)) {
            (_, Some(until)) => (TaskState::Done, until, UnixMillis(0)),
            // A bid lasts for two windows (C-4.1). The second keeps the other claimants waiting
            // until the winner's `Held` has reached them.
            (Some(ContestPhase::Bidding { bid_at, .. }), _) => {
                (TaskState::Bid, now + 2 * self.window(task), bid_at)
            }
            (Some(ContestPhase::Holding { bid_at, expires_at }), _) => {
                (TaskState::Held, expires_at, bid_at)
            }
            // This bot neither bids nor holds. A lifetime of 0 cancels its earlier announcement.
            _ => (TaskState::Released, now, UnixMillis(0)),
        };
        Announcement {
            task,
            state,
            lifetime: until.since(now),
            bid_at,
        }
    }

    fn first_claim(&self, task: TaskId) -> Option<(Ticket, Duration)> {
        self.contests.get(&task)?.claims.front().copied()
    }

    fn phase(&self, task: TaskId) -> Option<ContestPhase> {
        Some(self.contests.get(&task)?.phase)
    }

    fn window(&self, task: TaskId) -> Duration {
        let contest = self.contests.get(&task);
        contest.map_or(Duration::ZERO, |contest| contest.window)
    }

    fn set_phase(&mut self, task: TaskId, phase: ContestPhase) {
        if let Some(contest) = self.contests.get_mut(&task) {
            contest.phase = phase;
        }
    }

    fn win(&mut self, task: TaskId, bid_at: UnixMillis) {
        self.start_lease(task, bid_at);
        if let Some((ticket, _)) = self.first_claim(task) {
            self.notify(ticket, ClaimUpdate::Won);
        }
    }

    /// Starts or renews the lease on `task` (C-5.1).
    fn start_lease(&mut self, task: TaskId, bid_at: UnixMillis) {
        if let Some((_, lease)) = self.first_claim(task) {
            let expires_at = self.now.instant + lease;
            self.set_phase(task, ContestPhase::Holding { bid_at, expires_at });
            self.deadlines.set(task, Some(self.now.instant + lease / 3));
            self.changed.insert(task);
        }
    }

    fn lose_lease(&mut self, task: TaskId, winner: Option<BotId>) {
        if let Some((ticket, _)) = self.first_claim(task) {
            self.notify(ticket, ClaimUpdate::Lost(winner));
            self.remove_claim(ticket);
        }
    }

    fn notify(&mut self, ticket: Ticket, update: ClaimUpdate) {
        self.outbox.push_back(ClaimAction::Notify(ticket, update));
    }

    /// Ends all claims for `task`. The one that holds it gets the update `holding`, and the others
    /// get `waiting`.
    pub(super) fn end_contest(&mut self, task: TaskId, holding: ClaimUpdate, waiting: ClaimUpdate) {
        let Some(contest) = self.contests.remove(&task) else {
            return;
        };
        self.deadlines.set(task, None);

        // Announce the end of a lease, or of a bid that this bot gives up (C-7). A bid for a
        // finished task needs no release, because `Done` ends the other members' claims too.
        let is_holding = matches!(contest.phase, ContestPhase::Holding { .. });
        let is_bidding = matches!(contest.phase, ContestPhase::Bidding { .. });
        if is_holding || (is_bidding && waiting == ClaimUpdate::Aborted) {
            self.changed.insert(task);
        }

        for (index, (ticket, _)) in contest.claims.into_iter().enumerate() {
            self.tickets.remove(&ticket);
            let is_holder = is_holding && index == 0;
            self.notify(ticket, if is_holder { holding } else { waiting });
        }
    }
}
