//! How links begin and end, and when a peer is dialled again.

use alloc::collections::BTreeSet;
use alloc::string::String;

use bytes::Bytes;

use super::{ApplicantLink, DialState, Limits, LinkEntry, LinkTarget, Links, Stage};
use crate::crypto::Random;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::link::{CloseReason, Code, Fault, Link};
use crate::time::Instant;

/// The outbox is full: poll until idle, then try again; nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("outputs wait to be polled: poll until idle, then try again")]
pub struct Undrained;

/// Why a stream that somebody opened is not taken; nothing changed, close it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcceptError {
    /// The outbox is full: poll until idle.
    #[error(transparent)]
    Undrained(#[from] Undrained),
    /// This bot declared itself client-only: do not listen.
    #[error("this bot is client-only: do not listen")]
    ClientOnly,
    /// There are no slots for streams that are no links yet ([`Limits::half_open`]).
    #[error("there is no slot for a handshake: close the stream")]
    Full,
}

/// Why a bot cannot be dialled; nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// It is this bot itself.
    #[error("this is the bot's own id: dial another bot")]
    OurOwnKey,
    /// It is not among the members.
    #[error("{0} is not among the members: add it to the list of members first")]
    NotAMember(BotId),
    /// The outbox is full: poll until idle.
    #[error(transparent)]
    Undrained(#[from] Undrained),
    /// Too many peers are dialled already.
    #[error("at most {0} bots are dialled: forget one first")]
    TooMany(usize),
}

impl Links {
    /// Asks for a link with a peer at this address, now and whenever it is lost. A new target needs room in the outbox.
    pub(crate) fn add_target(
        &mut self,
        now: Instant,
        peer: BotId,
        address: String,
        limits: &Limits,
        room: Result<(), Undrained>,
    ) -> Result<(), DialError> {
        if let Some(target) = self.targets.get_mut(&peer) {
            target.address = address;
            if let DialState::Waiting(at) = &mut target.state {
                *at = now;
            }
            return Ok(());
        }
        room?;
        if self.targets.len() >= limits.dials {
            return Err(DialError::TooMany(limits.dials));
        }
        // One that finds its neighbours itself may be dialling it already.
        let is_with = |entry: &LinkEntry| {
            entry.dialled == Some(peer) || entry.is_open() && entry.peer() == Some(peer)
        };
        let linked = self.iter().find(|(_, entry)| is_with(entry));
        let state = linked.map_or(DialState::Waiting(now), |(id, _)| DialState::Linked(id));
        self.targets.insert(
            peer,
            LinkTarget {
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
        let stage = Stage::Dialling {
            until: now + limits.dial,
        };
        self.insert(LinkEntry::new(stage, Some(peer), limits, random, now))
    }

    /// This link serves the target that its peer is, whoever dialled; what it was tied to before may end without a
    /// retry.
    pub(crate) fn serve_target(&mut self, id: LinkId) {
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
    pub(crate) fn probe_rival(&mut self, now: Instant, newcomer: LinkId) {
        let peer = self.get(newcomer).and_then(LinkEntry::peer);
        let Some((old, _)) = peer.and_then(|peer| self.rival(newcomer, peer)) else {
            return;
        };
        if let Some(link) = self.touch(old).and_then(LinkEntry::link_mut) {
            link.probe(now);
        }
    }

    /// Counts what came on the link of somebody who applies here, signs of life included; whether it is too much.
    pub(crate) fn is_too_much(&mut self, id: LinkId, bytes: usize) -> bool {
        let Some(entry) = self.get_mut(id).filter(|entry| entry.dialled.is_none()) else {
            return false;
        };
        let Some(applicant) = &mut entry.applicant else {
            return false;
        };
        applicant.taken = applicant.taken.saturating_add(bytes);
        applicant.taken > ApplicantLink::MAX_TAKEN
    }

    /// What the link has sealed by now.
    pub(crate) fn take_output(&mut self, id: LinkId) -> Option<Bytes> {
        let entry = self.get_mut(id)?;
        entry.flow.send_waits = false;
        let bytes = entry
            .link_mut()
            .map(Link::take_output)
            .filter(|bytes| !bytes.is_empty())?;
        entry.flow.in_flight += bytes.len();
        self.sent_bytes += bytes.len() as u64;
        Some(bytes)
    }

    /// Takes away a link that is closed; also says whether its peer is dialled again.
    pub(crate) fn end(
        &mut self,
        now: Instant,
        id: LinkId,
        reason: &CloseReason,
        members: &BTreeSet<BotId>,
        limits: &Limits,
        random: &mut Random,
    ) -> Option<(LinkEntry, bool)> {
        let entry = self.remove(id)?;
        let is_forger = entry.applicant.is_none() && *reason == Fault::BadSignature.into();
        if let Some(member) = entry.proved.filter(|_| is_forger) {
            self.penalties.catch(now, member);
        }
        let Some(peer) = entry.peer() else {
            return Some((entry, false));
        };
        let rest = self.penalties.rest(now, &peer).unwrap_or_default();
        let retry = |target: &mut LinkTarget| {
            let is_its = matches!(target.state, DialState::Linked(link) if link == id);
            if is_its {
                let open_for = entry.opened_at.map(|opened| now.since(opened));
                let at = target.retry(now, open_for, reason, limits, random);
                target.state = DialState::Waiting(at.max(now + rest));
            }
            is_its
        };
        let is_retried = self.targets.get_mut(&peer).is_some_and(retry);
        let is_gone = matches!(
            reason,
            CloseReason::Ended
                | CloseReason::Fault(Fault::Silence)
                | CloseReason::Peer {
                    code: Code::GoingAway,
                    ..
                }
        );
        if is_gone && members.contains(&peer) {
            self.gone.insert(peer, now);
        }
        Some((entry, is_retried))
    }
}
