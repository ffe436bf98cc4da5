//! The subscriptions to [`api::Events`]: news about the community and the bot itself.

use alloc::boxed::Box;
use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::{String, ToString};
use core::time::Duration;

use super::invitations::describe_join_request;
use super::peers::reason_token;
use super::{Reply, RequestContext, proposals, status};
use crate::api::text::{Notice, StatusChange};
use crate::api::{self, Checkpoint, Presence, RequestId, Response, WarningKind};
use crate::identity::BotId;
use crate::macros::warn;
use crate::protocol::heads::HeadEvent;
use crate::protocol::link::{CloseCode, CloseReason};
use crate::protocol::membership::{JoinState, MembershipEvent, StatusCause};
use crate::time::Instant;

/// Maximum number of warnings that are kept for the first subscriber. The oldest are dropped.
const MAX_UNDELIVERED_WARNINGS: usize = 64;
/// Minimum interval between two warnings of the same kind about the same member.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);
/// Interval at which the ages of the members' HEADs are checked for changes of presence.
const PRESENCE_INTERVAL: Duration = Duration::from_secs(30);

/// The subscriptions to [`api::Events`], and what has been reported to them.
#[derive(Default)]
pub(super) struct EventFeed {
    subscribers: BTreeSet<RequestId>,
    /// The subscribers that do not count as recipients of warnings.
    observers: BTreeSet<RequestId>,
    undelivered: VecDeque<api::Warning>,
    /// When each kind of warning was last emitted for each member.
    warned_at: BTreeMap<(WarningKind, Option<BotId>), Instant>,
    /// The last reported presence of each member. Only maintained while there are subscribers.
    presence: BTreeMap<BotId, Presence>,
    check_presence_at: Option<Instant>,
    /// The members in the ledger, as far as its events have been handled.
    members: BTreeSet<BotId>,
    /// Why the latest attempt to reach the inviter failed, while this bot is applying.
    inviter_failure: Option<String>,
    /// The time of the latest sign that another process uses this bot's key.
    pub(super) duplicate_seen_at: Option<Instant>,
}

impl EventFeed {
    pub(super) fn has_subscribers(&self) -> bool {
        !self.subscribers.is_empty()
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.observers.remove(&id);
        if self.subscribers.remove(&id) && self.subscribers.is_empty() {
            self.presence.clear();
            self.check_presence_at = None;
        }
    }

    pub(super) const fn wake_at(&self) -> Option<Instant> {
        self.check_presence_at
    }

    /// Returns sentences about the state of this bot's application.
    pub(super) fn join_message(&self, state: JoinState) -> String {
        match &self.inviter_failure {
            Some(failure) if state == JoinState::Connecting => {
                api::text::inviter_unreachable(failure)
            }
            _ => state.to_string(),
        }
    }

    pub(super) fn forget_inviter_failure(&mut self) {
        self.inviter_failure = None;
    }
}

impl RequestContext<'_> {
    pub(super) fn subscribe_to_feed(&mut self, id: RequestId) -> Reply {
        self.add_feed_subscriber(id, Response::Events(()));
        self.feed.undelivered.clear();
        Reply::Later
    }

    pub(super) fn observe_feed(&mut self, id: RequestId) -> Reply {
        self.feed.observers.insert(id);
        self.add_feed_subscriber(id, Response::ObserveEvents(()));
        Reply::Later
    }

    fn add_feed_subscriber(&mut self, id: RequestId, response: Response) {
        // Members and their presence are tracked only while there are subscribers. The first one
        // starts from the present state.
        if !self.feed.has_subscribers() {
            let members = self.core.members();
            let presence = |id| (id, members.presence(&id));
            self.feed.presence = members.ids().into_iter().map(presence).collect();
            self.feed.members = members.ids().into_iter().collect();
            self.feed.check_presence_at = Some(self.now() + PRESENCE_INTERVAL);
        }

        self.feed.subscribers.insert(id);
        self.open_subscription(id, response);
        for warning in self.feed.undelivered.clone() {
            self.deliver(id, api::Event::Warning(warning));
        }
    }

    pub(super) fn announce(&mut self, event: api::Event) {
        for id in self.feed.subscribers.clone() {
            self.deliver(id, event.clone());
        }
    }

    /// Delivers a warning, or keeps it for the first subscriber.
    pub(super) fn announce_warning(&mut self, warning: api::Warning) {
        warn!(kind = ?warning.kind, text = %warning.message, "warning for the owner");
        self.announce(api::Event::Warning(warning.clone()));

        // Observers do not count as recipients. If there are only observers, keep the warning.
        if self.feed.subscribers.len() > self.feed.observers.len() {
            return;
        }
        if self.feed.undelivered.len() >= MAX_UNDELIVERED_WARNINGS {
            self.feed.undelivered.pop_front();
        }
        self.feed.undelivered.push_back(warning);
    }

    /// Announces a warning, unless there has recently been one of its kind about the same member.
    pub(super) fn warn(&mut self, notice: Notice) {
        let now = self.now();
        let warned_at = &mut self.feed.warned_at;
        warned_at.retain(|_, at| now.since(*at) < WARNING_INTERVAL);
        let (kind, member) = notice.subject();
        if let Entry::Vacant(entry) = warned_at.entry((kind, member.map(|member| member.id))) {
            entry.insert(now);
            self.announce_warning(notice.into());
        }
    }

    /// Reports the changes of presence that result from the passage of time, if a check is due.
    pub(super) fn check_presence(&mut self) {
        let is_due = self
            .feed
            .check_presence_at
            .is_some_and(|at| at <= self.now());
        if !is_due {
            return;
        }
        self.feed.check_presence_at = Some(self.now() + PRESENCE_INTERVAL);

        let members = self.core.machines().members();
        self.feed
            .presence
            .retain(|member, _| members.contains(member));
        self.report_all_presence();
    }

    fn report_all_presence(&mut self) {
        for member in self.core.members().ids() {
            self.report_presence(member);
        }
    }

    fn report_presence(&mut self, member: BotId) {
        let is_other_member =
            member != self.core.id() && self.core.machines().members().contains(&member);
        if !self.feed.has_subscribers() || !is_other_member {
            return;
        }
        let presence = self.core.members().presence(&member);
        let previous = self.feed.presence.insert(member, presence);
        if presence != previous.unwrap_or(Presence::Unknown) {
            let member = self.named(member);
            self.announce(api::Event::PresenceChanged { member, presence });
        }
    }

    pub(super) fn report_link_up(&mut self, peer: BotId) {
        if self.feed.has_subscribers() && !self.core.machines().is_outdated() {
            self.announce(api::Event::LinkUp {
                peer: self.named(peer),
            });
            // A bot without links takes all members for offline (H-11), so one link can change the
            // presence of all of them.
            self.report_all_presence();
        }
    }

    /// Reports the end of a link or dial, and what follows from it. `message` explains `reason`.
    pub(super) fn report_link_down(&mut self, peer: BotId, reason: CloseReason, message: String) {
        // A member has refused the link because it already has one with another process that uses
        // this bot's key (L-55). That is only the word of the peer, so it is ignored unless the
        // peer is a member.
        if let CloseReason::Peer {
            code: CloseCode::SecondProcess,
            ..
        } = reason
            && self.core.machines().members().contains(&peer)
        {
            self.report_duplicate(Some(peer));
        }

        // An applicant explains in its join progress why the inviter is unreachable. The latest
        // cause is kept for its status, but only the first failure is announced. During the
        // shutdown this bot closes its links itself, which says nothing about the inviter. `None`
        // is the preview of a ledger, which does not exist yet.
        let is_running = !self.core.links().is_shutting_down();
        let is_inviter = self.core.machines().join_state() == Some(JoinState::Connecting)
            && self.core.links().is_restricted_target(&peer);
        if is_inviter && is_running {
            let previous = self.feed.inviter_failure.replace(message.clone());
            if previous.is_none() {
                self.announce_join_progress(JoinState::Connecting, None);
            }
        }

        if self.feed.has_subscribers() {
            self.announce(api::Event::LinkDown {
                peer: self.named(peer),
                reason: reason_token(reason).into(),
                message,
            });
            // Losing the last link makes all members appear offline (H-11). That is not reported if
            // the cause is this bot's own shutdown.
            if is_running {
                self.report_all_presence();
            }
        }
    }

    pub(super) fn report_head_event(&mut self, event: &HeadEvent) {
        let member = event.member();
        let notice = match *event {
            HeadEvent::PresenceChanged { .. } | HeadEvent::InfoAvailable { .. } => {
                return self.report_presence(member);
            }
            // With voted membership a mismatch is normal: it occurs whenever one bot is a block
            // ahead of another.
            HeadEvent::MembershipMismatch { .. } if self.core.machines().is_voted() => return,
            HeadEvent::MembershipMismatch { .. } => {
                Notice::Mismatch(self.named(member), "member list")
            }
            HeadEvent::Equivocation { .. } if member != self.core.id() => {
                Notice::ConflictingHeads(self.named(member))
            }
            HeadEvent::Equivocation { .. } => return self.report_duplicate(None),
            HeadEvent::DuplicateIdentity { reporter, .. } => {
                return self.report_duplicate(reporter);
            }
            HeadEvent::RollbackDetected { .. } => Notice::Rollback,
            HeadEvent::ClockSkew { ahead_secs, .. } => Notice::ClockAhead(ahead_secs),
        };
        self.warn(notice);
    }

    /// Warns that another process uses this bot's key. `reporter` is the member that says so, or
    /// `None` if this bot has proof.
    fn report_duplicate(&mut self, reporter: Option<BotId>) {
        self.feed.duplicate_seen_at = Some(self.now());
        self.warn(Notice::DuplicateIdentity(reporter.map(|id| self.named(id))));
    }

    pub(super) fn announce_join_progress(
        &mut self,
        state: JoinState,
        preview: Option<&api::RecoveryPreview>,
    ) {
        let progress = status::join_progress(self.feed, state, preview);
        self.announce(api::Event::JoinProgress(Box::new(progress)));
    }

    pub(super) fn report_checkpoint(&mut self, checkpoint: Checkpoint) {
        self.announce(api::Event::CheckpointAdopted { checkpoint });
        let was_member = self.feed.members.contains(&self.core.id());
        self.feed.members = self.core.members().ids().into_iter().collect();
        if !was_member && self.core.machines().is_member() {
            let member = self.named(self.core.id());
            self.announce(api::Event::MemberAdded { member });
        }
    }

    pub(super) fn report_ledger_event(&mut self, event: MembershipEvent) {
        if self.feed.has_subscribers()
            && let Some(event) = self.describe_ledger_event(event)
        {
            self.announce(event);
        }
    }

    /// Converts an event about a proposal or member. Returns `None` if it is not reported.
    fn describe_ledger_event(&mut self, event: MembershipEvent) -> Option<api::Event> {
        let core = &*self.core;
        let ledger = core.machines().ledger()?;
        let members = core.members();

        // A bot that catches up on the ledger also gets the events of proposals that have been
        // closed since. Those are not announced as open.
        let if_open = |number| {
            let proposal = ledger.state().proposal(number)?;
            Some(Box::new(proposals::describe(core, ledger, proposal, None)))
        };

        Some(match event {
            MembershipEvent::Proposed(proposal) => api::Event::Proposed {
                proposal: if_open(proposal.id.number)?,
            },
            MembershipEvent::Reminder(proposal) => api::Event::Reminder {
                proposal: if_open(proposal.id.number)?,
            },
            MembershipEvent::Voted {
                proposal,
                voter,
                choice,
            } => api::Event::Voted {
                proposal: proposal.number,
                voter: members.named(voter),
                choice,
            },
            MembershipEvent::Decided(decision) => {
                let proposal =
                    proposals::describe(core, ledger, &decision.proposal, Some(&decision));
                api::Event::Decided {
                    proposal: Box::new(proposal),
                }
            }
            MembershipEvent::JoinRequested(request) => {
                api::Event::JoinRequested(describe_join_request(core, &request))
            }
            MembershipEvent::MemberChanged {
                member: id,
                status,
                cause,
            } => {
                let member = members.named(id);
                // The sentence says "This bot" if `member` is `None`. A `status` of `None` means
                // that the bot is no longer a member.
                let change = StatusChange {
                    member: (id != core.id()).then_some(&member),
                    status,
                    cause,
                    ledger,
                };
                let message = change.to_string();

                match status {
                    None => {
                        self.feed.members.remove(&id);
                        api::Event::MemberRemoved { member, message }
                    }
                    // The ledger has no separate event for an admission. It is a decision that
                    // gives a status to a bot which this feed does not know as a member.
                    Some(_)
                        if matches!(cause, StatusCause::Decision(_))
                            && self.feed.members.insert(id) =>
                    {
                        api::Event::MemberAdded { member }
                    }
                    Some(status) => api::Event::MemberChanged {
                        member,
                        status,
                        message,
                    },
                }
            }
            // The other events are handled by `Requests::handle_membership_event`, or not reported.
            _ => return None,
        })
    }
}
