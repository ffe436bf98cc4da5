//! Turns the events of the state machines into responses and application events.

use alloc::boxed::Box;
use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use core::time::Duration;

use super::Reply;
use super::subscriptions::Subscription;
use crate::api::{self, Presence, RequestId, Response, WarningKind};
use crate::identity::BotId;
use crate::macros::warn;
use crate::node::{Event, Node};
use crate::protocol::commands::CommandEvent;
use crate::protocol::data::DataEvent;
use crate::protocol::data::store::StoreEvent;
use crate::protocol::heads::HeadEvent;
use crate::protocol::membership::{JoinState, MembershipEvent, StatusCause};
use crate::time::Instant;

/// Maximum number of warnings that are kept for the first subscriber. The oldest are dropped.
const MAX_UNDELIVERED_WARNINGS: usize = 64;
/// Minimum interval between two warnings of the same kind about the same member.
const WARNING_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Interval at which the ages of the members' HEADs are checked for changes of presence.
const PRESENCE_INTERVAL: Duration = Duration::from_secs(30);

/// The subscriptions to [`api::Events`], and what has been reported to them.
#[derive(Default)]
pub(super) struct EventFeed {
    subscribers: BTreeSet<RequestId>,
    undelivered: VecDeque<api::Warning>,
    /// When each kind of warning was last emitted for each member.
    warned_at: BTreeMap<(WarningKind, Option<BotId>), Instant>,
    /// The last reported presence of each member. Only maintained while there are subscribers.
    presence: BTreeMap<BotId, Presence>,
    check_presence_at: Option<Instant>,
    /// The members in the ledger, as far as its events have been handled.
    members: BTreeSet<BotId>,
    /// Why the latest attempt to reach the inviter failed, while this bot is applying.
    pub(super) inviter_failure: Option<String>,
}

impl EventFeed {
    pub(super) fn unsubscribe(&mut self, id: RequestId) {
        self.subscribers.remove(&id);
        if self.subscribers.is_empty() {
            self.presence.clear();
            self.check_presence_at = None;
        }
    }

    pub(super) const fn wake_at(&self) -> Option<Instant> {
        self.check_presence_at
    }
}

impl Node {
    pub(super) fn on_events(&mut self, now: Instant, id: RequestId) -> Reply {
        if self.requests.feed.subscribers.is_empty() {
            let members = self.member_ids().into_iter();
            let presence = members
                .map(|member| (member, self.presence(&member)))
                .collect();
            let members = self.member_ids().into_iter().collect();
            let feed = &mut self.requests.feed;
            (feed.presence, feed.members) = (presence, members);
            feed.check_presence_at = Some(now + PRESENCE_INTERVAL);
        }
        self.requests.feed.subscribers.insert(id);
        self.open_subscription(id, Response::Events(()), Subscription::Events);
        for warning in core::mem::take(&mut self.requests.feed.undelivered) {
            self.deliver(id, api::Event::Warning(warning));
        }
        Reply::Later
    }

    pub(super) fn has_event_subscribers(&self) -> bool {
        !self.requests.feed.subscribers.is_empty()
    }

    /// Delivers an event to all subscriptions to [`api::Events`].
    pub(super) fn announce(&mut self, event: api::Event) {
        for id in self.requests.feed.subscribers.clone() {
            self.deliver(id, event.clone());
        }
    }

    /// Delivers a warning, or keeps it for the first subscriber.
    pub(in crate::node) fn announce_warning(&mut self, warning: api::Warning) {
        warn!(kind = ?warning.kind, text = %warning.message, "warning for the owner");
        if self.has_event_subscribers() {
            return self.announce(api::Event::Warning(warning));
        }
        let undelivered = &mut self.requests.feed.undelivered;
        if undelivered.len() >= MAX_UNDELIVERED_WARNINGS {
            undelivered.pop_front();
        }
        undelivered.push_back(warning);
    }

    /// Emits a warning, unless one of this kind about this member was emitted recently.
    fn warn(&mut self, kind: WarningKind, member: Option<BotId>, message: String) {
        let (now, warned_at) = (self.now, &mut self.requests.feed.warned_at);
        warned_at.retain(|_, at| now.since(*at) < WARNING_INTERVAL);
        if let Entry::Vacant(entry) = warned_at.entry((kind, member)) {
            entry.insert(now);
            let member = member.map(|member| self.named(member));
            self.announce_warning(api::Warning {
                kind,
                member,
                message,
            });
        }
    }

    /// Reports the changes of presence that result from the passage of time, if a check is due.
    pub(super) fn check_presence(&mut self, now: Instant) {
        let feed = &mut self.requests.feed;
        if feed.check_presence_at.is_some_and(|at| at <= now) {
            feed.check_presence_at = Some(now + PRESENCE_INTERVAL);
            feed.presence
                .retain(|member, _| self.members.contains(member));
            for member in self.member_ids() {
                self.report_presence(member);
            }
        }
    }

    /// Reports the presence of `member` if it has changed.
    pub(super) fn report_presence(&mut self, member: BotId) {
        if !self.has_event_subscribers() || !self.members.contains(&member) || member == self.id() {
            return;
        }
        let presence = self.presence(&member);
        let previous = self.requests.feed.presence.insert(member, presence);
        if presence != previous.unwrap_or(Presence::Unknown) {
            let member = self.named(member);
            self.announce(api::Event::PresenceChanged { member, presence });
        }
    }

    /// Handles the oldest event of the state machines that has not been handled yet. Returns
    /// `false` if there is none.
    pub(in crate::node) fn handle_next_event(&mut self, now: Instant) -> bool {
        let Some(event) = self.outbox.pop_unhandled() else {
            return false;
        };
        self.handle_event(now, event);
        true
    }

    fn handle_event(&mut self, now: Instant, event: Event) {
        match event {
            Event::LinkUp { peer, .. } => self.report_link_up(peer),
            Event::LinkDown {
                link, peer, reason, ..
            } => self.report_link_down(link, peer, reason),
            Event::Post { post, .. } => self.deliver_post(&post),
            Event::PostGap { author, count } => self.deliver_post_gap(author, count),
            Event::Membership(event) => self.handle_membership_event(*event),
            Event::Data(event) => self.handle_data_event(now, *event),
            Event::Command(event) => match *event {
                CommandEvent::Invocation(invocation) => self.handle_invocation(now, invocation),
                CommandEvent::Status { call, from, status } => {
                    self.handle_call_status(call, from, status)
                }
                CommandEvent::Ended { call, unfinished } => self.handle_call_end(call, unfinished),
            },
            Event::Head(event) => self.handle_head_event(&event),
            Event::StorageCorrupted { keys } => {
                let message = format!(
                    "{} of this bot's stored items were damaged. Shared data is fetched again from \
                     the other members. Check the disk.",
                    keys.len()
                );
                self.warn(WarningKind::StorageCorrupted, None, message);
            }
            _ => {}
        }
    }

    fn handle_data_event(&mut self, now: Instant, event: DataEvent) {
        self.update_mailbox(now, &event);
        match event {
            DataEvent::Store(StoreEvent::Changed(change)) => self.report_value_change(now, &change),
            DataEvent::Store(StoreEvent::CounterChanged(change)) => {
                self.report_counter_change(&change)
            }
            DataEvent::Store(StoreEvent::VotersChanged) => self.report_voter_change(now),
            DataEvent::Store(StoreEvent::Deferred(signed)) => {
                let message = format!(
                    "A write of {} is dated in the future, and takes effect only then. Check the \
                     clocks of both computers.",
                    self.label(signed.author())
                );
                self.warn(WarningKind::ClockSkew, Some(signed.author()), message);
            }
            DataEvent::Store(_) => {}
            DataEvent::State(state) => {
                self.requests.readiness.set_sync_state(state);
                if self.has_event_subscribers() {
                    let status = self.sync_status(Some(state));
                    self.announce(api::Event::SyncChanged(status));
                }
            }
            DataEvent::Progress { done, expected } => {
                self.announce(api::Event::SyncProgress { done, expected })
            }
            DataEvent::Merged(report) => self.announce(api::Event::Merged {
                added: report.added,
                replaced: report.replaced,
            }),
            DataEvent::Blob { hash, value } => self.handle_blob(now, hash, value.as_ref()),
            DataEvent::BlobCorrupted { .. } => {
                let message = "A stored value was damaged. It is fetched again from the other \
                               members. Check the disk.";
                self.warn(WarningKind::StorageCorrupted, None, message.into());
            }
            DataEvent::Diverged(divergence) => {
                let message = format!(
                    "The shared data of {} has differed from this bot's for five minutes. Check \
                     the clocks and member lists of both bots.",
                    self.label(divergence.peer)
                );
                self.warn(WarningKind::DataDiverged, Some(divergence.peer), message);
            }
            DataEvent::QuotaMismatch { peer, .. } => self.warn_of_mismatch(peer, "data quota"),
        }
    }

    fn warn_of_mismatch(&mut self, member: BotId, setting: &str) {
        let message = format!(
            "{} has a different {setting} than this bot. Configure the same on all bots.",
            self.label(member)
        );
        self.warn(WarningKind::ConfigurationMismatch, Some(member), message);
    }

    fn handle_head_event(&mut self, event: &HeadEvent) {
        let member = event.member();
        match *event {
            HeadEvent::Appeared { .. } | HeadEvent::InfoAvailable { .. } => {
                self.report_presence(member)
            }
            HeadEvent::MembershipMismatch { .. } if self.has_ledger() => {}
            HeadEvent::MembershipMismatch { .. } => self.warn_of_mismatch(member, "member list"),
            HeadEvent::Equivocation { .. } if member != self.id() => {
                let message = format!(
                    "{} has signed conflicting status reports. Its key may be in use on two \
                     computers. Ask its owner.",
                    self.label(member)
                );
                self.warn(WarningKind::Misbehaviour, Some(member), message);
            }
            HeadEvent::Equivocation { .. } | HeadEvent::DuplicateIdentity { .. } => {
                let message = "Another bot is running with this bot's key. Stop one of the two.";
                self.warn(WarningKind::DuplicateIdentity, None, message.into());
            }
            HeadEvent::RollbackDetected { .. } => {
                let message = "This bot's stored state is older than its last run, probably because \
                               it was restored from a backup. It catches up from the other members.";
                self.warn(WarningKind::Rollback, None, message.into());
            }
            HeadEvent::ClockSkew { ahead_secs, .. } => {
                let message = format!(
                    "This computer's clock is {} minutes {} those of most other members. Correct it.",
                    ahead_secs.unsigned_abs() / 60,
                    if ahead_secs > 0 { "ahead of" } else { "behind" },
                );
                self.warn(WarningKind::ClockSkew, None, message);
            }
        }
    }

    fn handle_membership_event(&mut self, event: MembershipEvent) {
        match event {
            MembershipEvent::SubmissionCommitted {
                submission,
                proposal,
            } => self.handle_submission_end(submission, Ok(proposal)),
            MembershipEvent::SubmissionFailed { submission, error } => {
                self.handle_submission_end(submission, Err(error))
            }
            MembershipEvent::CheckpointFetched(preview) => self.handle_preview(&preview),
            MembershipEvent::CheckpointUnavailable(checkpoint) => {
                self.handle_checkpoint_unavailable(checkpoint)
            }
            MembershipEvent::CheckpointAdopted(checkpoint) => {
                self.finish_fetches(checkpoint, &Ok(None));
                self.requests.preview = None;
                self.announce(api::Event::CheckpointAdopted { checkpoint });
                let was_member = self.requests.feed.members.contains(&self.id());
                self.requests.feed.members = self.member_ids().into_iter().collect();
                if !was_member && self.is_member() {
                    let member = self.named(self.id());
                    self.announce(api::Event::MemberAdded { member });
                }
            }
            MembershipEvent::JoinProgress(state) => {
                self.requests
                    .feed
                    .inviter_failure
                    .take_if(|_| state != JoinState::Connecting);
                self.announce_join_progress(state);
            }
            MembershipEvent::Misbehaviour(evidence) => {
                let (height, voter) = (evidence.height(), self.label(evidence.voter()));
                let message = if evidence.is_equivocation() {
                    format!(
                        "{voter} has signed two conflicting blocks at height {height}. Its key may \
                         be stolen, run on two computers, or have been restored from a backup. Ask \
                         its owner."
                    )
                } else {
                    format!(
                        "The membership history has forked at height {height}, and {voter} is \
                         among the signers of both sides. It may have been misled. Agree with the \
                         other owners on a recovery."
                    )
                };
                self.warn(WarningKind::Misbehaviour, Some(evidence.voter()), message);
            }
            event if self.has_event_subscribers() => {
                if let Some(event) = self.describe_ledger_event(event) {
                    self.announce(event);
                }
            }
            _ => {}
        }
    }

    pub(super) fn announce_join_progress(&mut self, state: JoinState) {
        let progress = Box::new(self.join_progress(state));
        self.announce(api::Event::JoinProgress(progress));
    }

    /// Converts an event about a proposal or member. Returns `None` if it is not reported.
    fn describe_ledger_event(&mut self, event: MembershipEvent) -> Option<api::Event> {
        let ledger = self.ledger()?;
        // A bot that catches up also learns of proposals that have been closed since.
        let if_open = |number| {
            let proposal = ledger.state().proposal(number)?;
            Some(Box::new(self.describe_proposal(ledger, proposal, None)))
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
                voter: self.named(voter),
                choice,
            },
            MembershipEvent::Decided(decision) => api::Event::Decided {
                proposal: Box::new(self.describe_proposal(
                    ledger,
                    &decision.proposal,
                    Some(&decision),
                )),
            },
            MembershipEvent::JoinRequested(request) => {
                api::Event::JoinRequested(self.describe_join_request(&request))
            }
            MembershipEvent::MemberChanged {
                member: id,
                status,
                cause,
            } => {
                let (member, message) = (self.named(id), self.describe_status(id, status, cause));
                let members = &mut self.requests.feed.members;
                match status {
                    None => {
                        members.remove(&id);
                        api::Event::MemberRemoved { member, message }
                    }
                    Some(_) if matches!(cause, StatusCause::Decision(_)) && members.insert(id) => {
                        api::Event::MemberAdded { member }
                    }
                    Some(status) => api::Event::MemberChanged {
                        member,
                        status,
                        message,
                    },
                }
            }
            _ => return None,
        })
    }
}
