//! Requests that wait for an answer, and when they are sent again.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;

use super::names::BlogName;
use super::tree::BlogHash;
use interbot::Instant;
use interbot::crypto::Random;
use interbot::util::timers::Deadlines;

/// How long the first answer may take; each later one has twice the time.
const INITIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a request is sent before it is given up, after 30 s: most peers of a list are switched off.
const MAX_TRANSMISSIONS: u32 = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Destination {
    Server,
    Peer(BlogName),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    Hello,
    Root,
    Datum(BlogHash),
}

#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) to: SocketAddr,
    pub(super) destination: Destination,
    pub(super) kind: RequestKind,
    pub(super) bytes: Bytes,
    /// How often it was sent.
    transmissions: u32,
    /// Whether it was sent out of turn, which happens once.
    was_sent_early: bool,
}

/// What becomes of a request whose time is over.
#[derive(Debug)]
pub(super) enum Expiry<'a> {
    Retransmit(&'a PendingRequest),
    GiveUp(PendingRequest),
}

/// By id. There are at most as many as this peer begins, some dozens for each that it follows.
#[derive(Debug, Default)]
pub(super) struct Requests {
    pub(super) pending: BTreeMap<u32, PendingRequest>,
    pub(super) deadlines: Deadlines<u32>,
}

impl Requests {
    /// An id that is free. Some programs repeat only the first three bytes of it, so the last is 0.
    pub(super) fn free_id(&self, random: &mut Random) -> u32 {
        loop {
            let id = (random.u64() as u32) << 8;
            if id != 0 && !self.pending.contains_key(&id) {
                return id;
            }
        }
    }

    /// Notes a request that is being sent.
    pub(super) fn insert(
        &mut self,
        now: Instant,
        random: &mut Random,
        id: u32,
        (to, destination, kind, bytes): (SocketAddr, Destination, RequestKind, Bytes),
    ) {
        self.pending.insert(
            id,
            PendingRequest {
                to,
                destination,
                kind,
                bytes,
                transmissions: 1,
                was_sent_early: false,
            },
        );
        self.deadlines.set(id, Some(now + timeout(1, random)));
    }

    pub(super) fn get(&self, id: u32, from: SocketAddr) -> Option<&PendingRequest> {
        self.pending.get(&id).filter(|pending| pending.to == from)
    }

    pub(super) fn remove(&mut self, id: u32) -> Option<PendingRequest> {
        self.deadlines.set(id, None);
        self.pending.remove(&id)
    }

    /// Ends all that wait for one peer's answer.
    pub(super) fn cancel(&mut self, destination: &Destination) -> Vec<PendingRequest> {
        let ids: Vec<u32> = self
            .pending
            .iter()
            .filter(|(_, pending)| pending.destination == *destination)
            .map(|(id, _)| *id)
            .collect();
        ids.into_iter().filter_map(|id| self.remove(id)).collect()
    }

    /// Whether a `Hello` waits for an answer from this address.
    pub(super) fn has_pending_hello(&self, to: SocketAddr) -> bool {
        self.pending
            .values()
            .any(|pending| pending.to == to && pending.kind == RequestKind::Hello)
    }

    /// What waits for an answer from this address and begins a talk, if it may be sent once more out of turn.
    pub(super) fn take_early_retransmission(&mut self, to: SocketAddr) -> Option<&PendingRequest> {
        let is_eligible = |pending: &PendingRequest| {
            !matches!(pending.kind, RequestKind::Datum(_)) && !pending.was_sent_early
        };
        let is_match = |pending: &&mut PendingRequest| pending.to == to && is_eligible(pending);
        let pending = self.pending.values_mut().find(is_match)?;
        pending.was_sent_early = true;
        Some(pending)
    }

    pub(super) fn due(&self, now: Instant) -> Vec<u32> {
        self.deadlines.due(now).collect()
    }

    /// Sends a request again, or ends it.
    pub(super) fn handle_deadline(
        &mut self,
        now: Instant,
        random: &mut Random,
        id: u32,
    ) -> Option<Expiry<'_>> {
        if self.pending.get(&id)?.transmissions >= MAX_TRANSMISSIONS {
            return self.remove(id).map(Expiry::GiveUp);
        }
        let pending = self.pending.get_mut(&id)?;
        pending.transmissions += 1;
        self.deadlines
            .set(id, Some(now + timeout(pending.transmissions, random)));
        Some(Expiry::Retransmit(pending))
    }

    pub(super) const fn wake_at(&self) -> Option<Instant> {
        self.deadlines.earliest()
    }
}

/// 2, 4, 8, 16 s, and up to a tenth more, so that what was lost together does not come back together.
fn timeout(transmissions: u32, random: &mut Random) -> Duration {
    let base = INITIAL_TIMEOUT * (1 << (transmissions - 1));
    base + Duration::from_millis(random.below(base.as_millis() as u64 / 10))
}
