//! The policy for links: who is dialled and admitted, what a link may carry, and when it ends.
//!
//! `protocol::link` implements one link, and `protocol::link_table` holds them all. This module
//! makes the decisions that depend on the members. The rules are those of the
//! [wire protocol](crate::manual::protocol).
//!
//! In a handshake, the *client* is the side that has dialled. It proves its identity and sends a
//! random *challenge* string, which the *server* returns reversed. The server's *verdict* is OK or
//! a refusal (KO), whose *retry-after* is the least time until the next dial, or zero for none. A
//! *link across branches* joins two bots on different branches of the ledger, and is always
//! restricted.
//!
//! | file | content |
//! | --- | --- |
//! | `dialling.rs`, `addresses.rs` | Outbound links, and the choice of a peer's addresses |
//! | `address_book.rs` | The stored addresses of the members |
//! | `admission.rs` | Inbound links, and the end of a handshake |
//! | `access.rs` | The messages that each kind of link may carry |
//! | `flow_control.rs` | Sending, backpressure and timers |
//! | `restricted.rs` | Links with applicants and former members |
//! | `branches.rs` | Links with bots that follow another recovery |

mod access;
mod address_book;
mod addresses;
mod admission;
mod branches;
mod dialling;
mod flow_control;
mod restricted;
mod second_process;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use self::access::{Access, AccessVerdict};
use self::address_book::AddressBook;
use self::addresses::DialHistory;
use self::admission::Handshakes;
use self::restricted::RestrictedDials;
use super::machines::Machines;
use super::open::StartContext;
use super::outbox::Outbox;
use super::settings::Settings;
use super::{Action, Direction, Event, Monitor, Options, Stats};
use crate::crypto::Random;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::{debug, info, trace};
use crate::protocol::broadcast::BroadcastStats;
use crate::protocol::link::{CloseCode, CloseReason, LinkStep, PeerError};
use crate::protocol::link_table::{Limits, LinkEntry, LinkPath, LinkTable};
use crate::protocol::overlay::Overlay;
use crate::time::Now;
use crate::wire::MessageKind;

/// The extra cost of CONTACTS, which causes a write, in tokens of the link's rate limit (P-9).
const CONTACTS_TOKENS: usize = 20;
/// How many bursts a peer may overdraw its link's token bucket before the link is closed (P-9).
const MAX_DEBT_BURSTS: u64 = 4;

/// The other parts of the core, which [`Links`] borrows for one call.
pub(super) struct LinkContext<'a> {
    pub(super) now: Now,
    pub(super) machines: &'a mut Machines,
    pub(super) settings: &'a Settings,
    pub(super) outbox: &'a mut Outbox,
}

impl LinkContext<'_> {
    fn is_member(&self, peer: &BotId) -> bool {
        self.machines.members().contains(peer)
    }
}

/// The result of [`Links::read`].
pub(super) enum ReadStep {
    /// The input is used up, or the link is gone.
    Done,
    /// Something was read that needs no routing.
    Handled,
    /// The router must dispatch this message, and then call [`Links::finish_message`].
    Message(InboundMessage),
}

/// A message that its link is allowed to carry.
pub(super) struct InboundMessage {
    pub(super) kind: MessageKind,
    pub(super) bytes: Bytes,
}

pub(super) struct Links {
    table: LinkTable,
    limits: Limits,
    random: Random,
    handshakes: Handshakes,
    /// What earlier dials have shown about the addresses of each peer (N-9).
    dial_history: BTreeMap<BotId, DialHistory>,
    restricted: RestrictedDials,
    address_book: AddressBook,
    overlay: Overlay,
    /// `true` if [`Self::follow_targets`] has to run.
    are_targets_stale: bool,
    /// The links for which a state machine has messages waiting.
    to_fill: BTreeSet<LinkId>,
    /// Whether storage lagged at the last update of flow control.
    was_storage_behind: bool,
    is_shutting_down: bool,
    monitors: Vec<Arc<dyn Monitor>>,
}

impl Links {
    pub(super) fn restore(options: &Options, start: &mut StartContext<'_>) -> Self {
        Self {
            table: LinkTable::default(),
            limits: options.limits.clone(),
            random: start.random("node"),
            handshakes: Handshakes::new(options, start),
            dial_history: BTreeMap::new(),
            restricted: RestrictedDials::restore(start),
            address_book: AddressBook::restore(start),
            overlay: Overlay::new(start.identity.id(), options.parent, start.random("overlay")),
            are_targets_stale: false,
            to_fill: BTreeSet::new(),
            was_storage_behind: false,
            is_shutting_down: false,
            monitors: options.monitors.clone(),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (LinkId, &LinkEntry)> {
        self.table.iter()
    }

    /// Returns `true` if there is an open member link with `peer`.
    pub(super) fn is_linked(&self, peer: &BotId) -> bool {
        self.member_link(peer).is_some()
    }

    /// Returns the open member link with `peer`, if there is one.
    pub(super) fn member_link(&self, peer: &BotId) -> Option<LinkId> {
        let (link, _) = self.iter().find(|(_, entry)| {
            entry.is_open() && entry.is_member_link() && entry.peer() == Some(*peer)
        })?;
        Some(link)
    }

    pub(super) fn peer(&self, link: LinkId) -> Option<BotId> {
        self.table.get(link)?.peer()
    }

    pub(super) const fn stats(&self, broadcast: BroadcastStats) -> Stats {
        Stats {
            broadcast,
            sent_bytes: self.table.sent_bytes,
            received_bytes: self.table.received_bytes,
            handshakes: self.handshakes.completed(),
        }
    }

    pub(super) fn set_path(&mut self, id: LinkId, path: LinkPath) {
        if let Some(entry) = self.table.get_mut(id) {
            entry.path = Some(path.into());
        }
    }

    /// Ends the member links with bots that are no longer members, and forgets those bots. An
    /// outdated bot ends all its member links (M-68.3).
    pub(super) fn handle_members_changed(&mut self, cx: &mut LinkContext<'_>) {
        // The change may be a recovery. Links that have announced the previous branch then close.
        self.follow_branch(cx);

        // Find the member links that may no longer be used. A dial in progress has no `link` yet,
        // and is checked by `handle_dialled`. On an outdated bot, a link that is still in its
        // handshake is restricted later, by `on_open`.
        let revoked = self.table.ids_where(|entry| {
            let needs_membership = entry.restricted.is_none() && entry.link().is_some();
            let is_outdated = cx.machines.is_outdated() && entry.is_open();
            let is_non_member = entry.peer().is_some_and(|peer| !cx.is_member(&peer));
            needs_membership && (is_outdated || is_non_member)
        });
        for id in revoked {
            // The peer may not have the block that has caused this change yet. An open link
            // therefore stays for a few seconds as a restricted one, to carry that block (M-48). A
            // fixed member list has no blocks, and a link in its handshake can carry none, so the
            // link then closes at once.
            if cx.machines.is_voted() && self.table.get(id).is_some_and(LinkEntry::is_open) {
                self.demote(cx, id);
            } else {
                self.close(cx, id, CloseCode::UnknownMember);
            }
        }

        // Forget the former members, and let the overlay draw from the current ones. It also keeps
        // the inviter or the source of a checkpoint, which is dialled even if it is no member.
        let members = cx.machines.members();
        self.restricted.retain_members(members);
        self.handshakes.retain_members(members);
        self.dial_history.retain(|peer, _| members.contains(peer));
        self.overlay
            .retain(|peer| members.contains(peer) || self.restricted.is_target(peer));
        for member in members {
            self.update_candidate(cx, *member);
        }
        self.address_book.retain_members(cx);
    }
}

/// Receiving.
impl Links {
    pub(super) fn count_received(&mut self, cx: &mut LinkContext<'_>, id: LinkId, len: usize) {
        self.table.count_received(id, len);
        if self.table.charge_restricted(id, len) {
            debug!(link = ?id, "restricted link exceeded its receive limit");
            self.terminate(cx, id, PeerError::RateLimitExceeded.into());
        }
    }

    /// Consumes `input` up to the end of the next handshake step or message.
    pub(super) fn read(
        &mut self,
        cx: &mut LinkContext<'_>,
        id: LinkId,
        input: &mut &[u8],
    ) -> ReadStep {
        let Some(link) = self.table.get_mut(id).and_then(LinkEntry::link_mut) else {
            return ReadStep::Done;
        };
        match link.step(cx.now.instant, input) {
            LinkStep::NeedMore => return ReadStep::Done,
            LinkStep::ConnectReceived => self.on_connect(cx, id),
            // A deferred verdict is sent by the link's timer. The client sends nothing until then,
            // so there is nothing more to read.
            LinkStep::PeerAuthenticated if self.defer_verdict(cx, id) => return ReadStep::Done,
            LinkStep::PeerAuthenticated => self.send_verdict(cx, id),
            LinkStep::Open => self.on_open(cx, id),
            LinkStep::Message(bytes) => match self.on_message(cx, id, bytes) {
                Ok(Some(message)) => return ReadStep::Message(message),
                Ok(None) => {}
                Err(error) => self.terminate(cx, id, error.into()),
            },
            LinkStep::Closed(reason) => self.terminate(cx, id, reason),
        }
        ReadStep::Handled
    }

    /// Applies the rate limit and the access rules. Returns the message if it is for the router.
    fn on_message(
        &mut self,
        cx: &mut LinkContext<'_>,
        id: LinkId,
        bytes: Bytes,
    ) -> Result<Option<InboundMessage>, PeerError> {
        let Some(entry) = self.table.get_mut(id) else {
            return Ok(None);
        };

        // P-9: every message costs one token, valid or not.
        entry.charge(cx.now.instant, 1);
        let max_debt = MAX_DEBT_BURSTS * u64::from(self.limits.link_message_rate.burst);
        if entry.rate_limit.debt() > max_debt {
            // A link is paused as soon as it is in debt, so the debt grows this far only if the
            // host has ignored `Action::PauseReading`.
            return Err(PeerError::RateLimitExceeded);
        }

        for monitor in &self.monitors {
            monitor.on_message(id, entry.peer(), Direction::Inbound, &bytes);
        }

        // Either end can be removed while the link is open, so membership is checked for every
        // message (M-46).
        let access = Access::of(entry, cx.machines.members());

        // A message with an unknown number may be from a later version, and is ignored (P-1). A
        // restricted link is the exception: it may carry only the messages that are listed for it
        // (L-18).
        if MessageKind::is_unknown(&bytes) && !matches!(access, Access::Restricted { .. }) {
            trace!(link = ?id, "dropping message with an unknown number");
            return Ok(None);
        }
        let kind = MessageKind::of(&bytes).ok_or(PeerError::BadMessage)?;

        match access.verdict(kind) {
            AccessVerdict::Dispatch => {
                return Ok(Some(InboundMessage { kind, bytes }));
            }
            // CONTACTS lists the members that an applicant can dial if its inviter is unreachable
            // (M-54). That concerns only the links, so the router does not get it.
            AccessVerdict::Fallbacks => {
                entry.charge(cx.now.instant, CONTACTS_TOKENS);
                self.restricted
                    .handle_fallbacks(cx, entry.dialled, &bytes)?;
            }
            // One end has been removed. The peer may not know yet, so it is not at fault (M-48).
            AccessVerdict::Ignore => {
                trace!(link = ?id, ?kind, "dropping message of a former member")
            }
            AccessVerdict::Close => {
                debug!(link = ?id, ?kind, ?access, "rejecting message that the link may not carry");
                return Err(PeerError::BadMessage);
            }
        }
        Ok(None)
    }

    /// Charges the extra tokens that a dispatched message has cost, or closes the link.
    pub(super) fn finish_message(
        &mut self,
        cx: &mut LinkContext<'_>,
        id: LinkId,
        message: &InboundMessage,
        result: Result<usize, PeerError>,
    ) {
        let tokens = match result {
            Ok(0) => return,
            Ok(tokens) => tokens,
            Err(error) => {
                debug!(link = ?id, kind = ?message.kind, %error, "rejecting message");
                return self.terminate(cx, id, error.into());
            }
        };
        if let Some(entry) = self.table.get_mut(id) {
            entry.charge(cx.now.instant, tokens);
        }
    }
}

/// Why a link ends.
struct LinkEnd {
    reason: CloseReason,
    /// The host's explanation, such as "connection refused".
    detail: Option<String>,
    /// `true` if the end is expected, so that the application need not know of it.
    is_routine: bool,
}

/// Closing.
impl Links {
    /// Sends `code` to the peer if the handshake has completed, and ends the link.
    pub(super) fn close(&mut self, cx: &mut LinkContext<'_>, id: LinkId, code: CloseCode) {
        if let Some(link) = self.table.get_mut(id).and_then(LinkEntry::link_mut) {
            link.close(cx.now.instant, code, Duration::ZERO);
        }
        self.terminate(cx, id, CloseReason::Local(code));
    }

    /// Flushes and ends a link, without sending `reason` to the peer (L-53).
    pub(super) fn terminate(&mut self, cx: &mut LinkContext<'_>, id: LinkId, reason: CloseReason) {
        if self.table.get(id).is_none() {
            return;
        }
        if let Some(bytes) = self.table.take_output(id) {
            cx.outbox.push(Action::Send { link: id, bytes });
        }
        cx.outbox.push(Action::CloseLink { link: id });
        self.remove(
            cx,
            id,
            LinkEnd {
                reason,
                detail: None,
                is_routine: false,
            },
        );
    }

    pub(super) fn handle_stream_end(
        &mut self,
        cx: &mut LinkContext<'_>,
        id: LinkId,
        detail: Option<String>,
    ) {
        let reason = match self.table.get(id).and_then(LinkEntry::link) {
            Some(_) => CloseReason::Disconnected,
            None => CloseReason::Unreachable,
        };
        self.remove(
            cx,
            id,
            LinkEnd {
                reason,
                detail,
                is_routine: false,
            },
        );
    }

    /// Closes all links with `peer`, which the owner has unpinned.
    pub(super) fn close_links_with(&mut self, cx: &mut LinkContext<'_>, peer: BotId) {
        self.update_candidate(cx, peer);
        for id in self.table.ids_where(|entry| entry.peer() == Some(peer)) {
            self.close(cx, id, CloseCode::GoingAway);
        }
    }

    pub(super) const fn begin_shutdown(&mut self) {
        self.is_shutting_down = true;
    }

    pub(super) const fn is_shutting_down(&self) -> bool {
        self.is_shutting_down
    }

    pub(super) fn close_all(&mut self, cx: &mut LinkContext<'_>) {
        for id in self.table.ids_where(|_| true) {
            self.close(cx, id, CloseCode::GoingAway);
        }
    }

    /// Removes a link from the table, plans the next dial of its peer, and reports its end.
    ///
    /// Every link ends here, which guarantees exactly one [`Event::LinkDown`] for it.
    fn remove(&mut self, cx: &mut LinkContext<'_>, id: LinkId, end: LinkEnd) {
        let LinkEnd {
            reason,
            detail,
            is_routine,
        } = end;

        let Some(entry) = self.table.remove_closed(cx.now.instant, id, &reason) else {
            return;
        };
        cx.machines.handle_link_down(cx.now, id);

        // A member that is switched off is dialled again and again. Only the first failure is
        // reported, unless the owner has asked for the link. This has to be determined before
        // `plan_redial` records the present failure.
        let peer = entry.peer();
        let is_repeated = reason == CloseReason::Unreachable
            && peer.is_some_and(|peer| {
                self.overlay.is_unreachable(&peer) && !self.overlay.is_requested(&peer)
            });

        self.plan_redial(cx, &entry, &reason);
        if let Some(peer) = peer {
            // The end of an open link can show that the peer has gone offline.
            if entry.opened_at.is_some() {
                cx.machines.note_departure(peer, &reason);
            }
            // Restricted links serve the ledger, so a fixed community never dials one.
            if cx.machines.is_voted() {
                self.plan_restricted_redial(cx, peer, &entry, &reason);
            }
            // The overlay could not draw the peer while it had a link across branches (M-65). This
            // may have been that link.
            if entry.restricted.is_some() && cx.is_member(&peer) {
                self.update_candidate(cx, peer);
            }
        }

        // Report when the peer is dialled next. There is no such dial during the shutdown, or while
        // another member link with it is open.
        let retry_at = match peer {
            Some(peer) if !self.is_shutting_down && !self.is_linked(&peer) => {
                self.overlay.dial_at(&peer)
            }
            _ => None,
        };
        if is_repeated {
            debug!(link = ?id, ?peer, ?detail, "peer is still unreachable");
        } else {
            info!(link = ?id, ?peer, %reason, ?detail, ?retry_at, "link closed");
        }
        // An outdated bot goes on dialling, but closes every link after a short time (M-68.3), so
        // none of these ends is worth reporting.
        cx.outbox.notify(Event::LinkDown {
            link: id,
            peer,
            reason,
            detail,
            retry_at,
            is_routine: is_routine || is_repeated || cx.machines.is_outdated(),
        });
    }
}
