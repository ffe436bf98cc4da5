//! Pending UDP requests, and their retransmission with exponential backoff.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;
use interbot::Instant;
use interbot::internal::crypto::Random;
use interbot::internal::util::timers::Deadlines;

use super::names::BlogName;
use super::tree::BlogHash;

/// How long to wait for a reply after a request is first sent. The timeout doubles with each
/// retransmission.
const INITIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How many times a request is sent before it is abandoned, which takes about 30 seconds. The
/// number is low because most peers that the rendezvous server lists are offline.
const MAX_TRANSMISSIONS: u32 = 4;

/// The party to which a request is addressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Destination {
    Server,
    Peer(BlogName),
}

/// The type of a request, which determines the replies that complete it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    Hello,
    Root,
    Datum(BlogHash),
}

/// A request that waits for its reply, with the datagram to retransmit.
#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) to: SocketAddr,
    pub(super) destination: Destination,
    pub(super) kind: RequestKind,
    pub(super) bytes: Bytes,
    /// How many times the request has been sent, not counting the one extra retransmission that may
    /// happen ahead of its timeout.
    transmissions: u32,
    /// Whether the request has already been retransmitted ahead of its timeout, which is allowed
    /// once.
    was_sent_early: bool,
}

/// What happens to a request whose reply timed out: it is retransmitted or abandoned.
#[derive(Debug)]
pub(super) enum Expiry<'a> {
    Retransmit(&'a PendingRequest),
    GiveUp(PendingRequest),
}

/// The outgoing requests that await a reply, by id. The table holds at most a few dozen requests
/// per followed peer.
#[derive(Debug, Default)]
pub(super) struct Requests {
    pub(super) pending: BTreeMap<u32, PendingRequest>,
    pub(super) deadlines: Deadlines<u32>,
}

impl Requests {
    /// Returns an unused random request id. Its last byte is 0, because some implementations echo
    /// only the first three.
    pub(super) fn free_id(&self, random: &mut Random) -> u32 {
        loop {
            let id = (random.u64() as u32) << 8;
            if id != 0 && !self.pending.contains_key(&id) {
                return id;
            }
        }
    }

    /// Tracks a request that has just been sent for the first time.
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

    /// Returns the pending request with this id, if it was sent to `from`.
    pub(super) fn get(&self, id: u32, from: SocketAddr) -> Option<&PendingRequest> {
        self.pending.get(&id).filter(|pending| pending.to == from)
    }

    pub(super) fn remove(&mut self, id: u32) -> Option<PendingRequest> {
        self.deadlines.set(id, None);
        self.pending.remove(&id)
    }

    /// Removes all pending requests to `destination`.
    pub(super) fn cancel(&mut self, destination: &Destination) {
        let ids: Vec<u32> = self
            .pending
            .iter()
            .filter(|(_, pending)| pending.destination == *destination)
            .map(|(id, _)| *id)
            .collect();
        for id in ids {
            self.remove(id);
        }
    }

    /// Returns `true` if a `Hello` to this address is pending.
    pub(super) fn has_pending_hello(&self, to: SocketAddr) -> bool {
        self.pending
            .values()
            .any(|pending| pending.to == to && pending.kind == RequestKind::Hello)
    }

    /// Returns a pending handshake (`Hello`) or Merkle root request to this address, so that it can
    /// be retransmitted ahead of its timeout. Each request is returned at most once.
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

    /// Schedules the next retransmission of a request, or removes it after the last one.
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

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.deadlines.earliest()
    }
}

/// Returns the retransmission timeout: 2, 4, 8 or 16 seconds plus up to 10 % of jitter, which
/// spreads out the retransmissions after a burst of losses.
fn timeout(transmissions: u32, random: &mut Random) -> Duration {
    let base = INITIAL_TIMEOUT * (1 << (transmissions - 1));
    base + Duration::from_millis(random.below(base.as_millis() as u64 / 10))
}
