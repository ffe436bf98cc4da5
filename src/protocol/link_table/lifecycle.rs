//! How links begin and end, and when a peer is dialled again.

use alloc::collections::BTreeSet;
use alloc::string::String;

use bytes::Bytes;

use super::{ApplicantLink, DialState, DialTarget, Limits, LinkEntry, LinkStage, LinkTable};
use crate::crypto::Random;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::link::{CloseCode, CloseReason, Link, PeerError};
use crate::time::Instant;

/// The outbox is full: poll until idle, then try again; nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("output queue is full")]
pub struct OutputQueueFull;

/// Why a stream that somebody opened is not taken; nothing changed, close it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcceptError {
    /// The outbox is full: poll until idle.
    #[error(transparent)]
    OutputQueueFull(#[from] OutputQueueFull),
    /// This bot declared itself client-only: do not listen.
    #[error("client-only node cannot accept connections")]
    ClientOnly,
    /// There are no slots for streams that are no links yet ([`Limits::half_open`]).
    #[error("too many pending handshakes")]
    TooManyHandshakes,
}

/// Why a bot cannot be dialled; nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// It is this bot itself.
    #[error("cannot dial the local bot's own id")]
    SelfConnection,
    /// It is not among the members.
    #[error("cannot dial {0}: not a member")]
    NotAMember(BotId),
    /// The outbox is full: poll until idle.
    #[error(transparent)]
    OutputQueueFull(#[from] OutputQueueFull),
    /// Too many peers are dialled already.
    #[error("limit of {0} dial targets reached")]
    TooManyTargets(usize),
}

impl LinkTable {
    /// Asks for a link with a peer at this address, now and whenever it is lost. A new target needs
    /// room in the outbox.
    pub(crate) fn add_target(
        &mut self,
        now: Instant,
        peer: BotId,
        address: String,
        limits: &Limits,
        room: Result<(), OutputQueueFull>,
    ) -> Result<(), DialError> {
        if let Some(target) = self.targets.get_mut(&peer) {
            target.address = address;
            if let DialState::Waiting(at) = &mut target.state {
                *at = now;
            }
            return Ok(());
        }
        room?;
        if self.targets.len() >= limits.max_dial_targets {
            return Err(DialError::TooManyTargets(limits.max_dial_targets));
        }
        // One that finds its neighbours itself may be dialling it already.
        let is_with = |entry: &LinkEntry| {
            entry.dialled == Some(peer) || entry.is_open() && entry.peer() == Some(peer)
        };
        let linked = self.iter().find(|(_, entry)| is_with(entry));
        let state = linked.map_or(DialState::Waiting(now), |(id, _)| DialState::Linked(id));
        self.targets.insert(
            peer,
            DialTarget {
                address,
                state,
                failures: 0,
            },
        );
        Ok(())
    }

    /// Begins to dial a peer: the host opens the stream.
    pub(crate) fn dial(
        &mut self,
        now: Instant,
        peer: BotId,
        limits: &Limits,
        random: &mut Random,
    ) -> LinkId {
        let stage = LinkStage::Dialling {
            until: now + limits.dial_timeout,
        };
        self.insert(LinkEntry::new(stage, Some(peer), limits, random, now))
    }

    /// This link serves the target that its peer is, whoever dialled; what it was tied to before
    /// may end without a retry.
    pub(crate) fn bind_target(&mut self, id: LinkId) {
        // An applicant's link serves no target, except at the applicant itself.
        let entry = self
            .get(id)
            .filter(|entry| entry.applicant.is_none() || entry.dialled.is_some());
        if let Some(target) = entry
            .and_then(LinkEntry::peer)
            .and_then(|peer| self.targets.get_mut(&peer))
        {
            target.state = DialState::Linked(id);
        }
    }

    /// The link that stands in a newcomer's way must show that it lives.
    pub(crate) fn probe_duplicate(&mut self, now: Instant, new_link: LinkId) {
        let peer = self.get(new_link).and_then(LinkEntry::peer);
        let Some((old, _)) = peer.and_then(|peer| self.find_duplicate(new_link, peer)) else {
            return;
        };
        if let Some(link) = self.touch(old).and_then(LinkEntry::link_mut) {
            link.probe(now);
        }
    }

    /// Counts what came on the link of somebody who applies here, signs of life included; whether
    /// it is too much.
    pub(crate) fn charge_applicant(&mut self, id: LinkId, bytes: usize) -> bool {
        let Some(entry) = self.get_mut(id).filter(|entry| entry.dialled.is_none()) else {
            return false;
        };
        let Some(applicant) = &mut entry.applicant else {
            return false;
        };
        applicant.received_bytes = applicant.received_bytes.saturating_add(bytes);
        applicant.received_bytes > ApplicantLink::MAX_RECEIVED_BYTES
    }

    /// What the link has sealed by now.
    pub(crate) fn take_output(&mut self, id: LinkId) -> Option<Bytes> {
        let entry = self.get_mut(id)?;
        entry.send_queue.send_pending = false;
        let bytes = entry
            .link_mut()
            .map(Link::take_output)
            .filter(|bytes| !bytes.is_empty())?;
        entry.send_queue.in_flight += bytes.len();
        self.sent_bytes += bytes.len() as u64;
        Some(bytes)
    }

    /// Takes away a link that is closed; also says whether its peer is dialled again.
    pub(crate) fn remove_closed(
        &mut self,
        now: Instant,
        id: LinkId,
        reason: &CloseReason,
        members: &BTreeSet<BotId>,
        limits: &Limits,
        random: &mut Random,
    ) -> Option<(LinkEntry, bool)> {
        let entry = self.remove(id)?;
        let is_forger = entry.applicant.is_none() && *reason == PeerError::BadSignature.into();
        if let Some(member) = entry.authenticated.filter(|_| is_forger) {
            self.penalties.penalize(now, member);
        }
        let Some(peer) = entry.peer() else {
            return Some((entry, false));
        };
        let rest = self.penalties.remaining(now, &peer).unwrap_or_default();
        let retry = |target: &mut DialTarget| {
            let is_its = matches!(target.state, DialState::Linked(link) if link == id);
            if is_its {
                let open_for = entry.opened_at.map(|opened| now.since(opened));
                let at = target.schedule_retry(now, open_for, reason, limits, random);
                target.state = DialState::Waiting(at.max(now + rest));
            }
            is_its
        };
        let is_retried = self.targets.get_mut(&peer).is_some_and(retry);
        let is_gone = matches!(
            reason,
            CloseReason::Disconnected
                | CloseReason::PeerError(PeerError::IdleTimeout)
                | CloseReason::Peer {
                    code: CloseCode::GoingAway,
                    ..
                }
        );
        if is_gone && members.contains(&peer) {
            self.departed.insert(peer, now);
        }
        Some((entry, is_retried))
    }
}
