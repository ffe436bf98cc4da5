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
const FIRST_WAIT: Duration = Duration::from_secs(2);
/// How often a request is sent before it is given up, after 30 s: most peers of a list are switched off.
const TRIES: u32 = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Whom {
    Server,
    Peer(BlogName),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asked {
    Hello,
    Root,
    Datum(BlogHash),
}

#[derive(Debug)]
pub(super) struct Pending {
    pub(super) to: SocketAddr,
    pub(super) whom: Whom,
    pub(super) asked: Asked,
    pub(super) bytes: Bytes,
    /// How often it was sent.
    tries: u32,
    /// Whether it was sent out of turn, which happens once.
    is_hurried: bool,
}

/// What becomes of a request whose time is over.
#[derive(Debug)]
pub(super) enum Overdue<'a> {
    Again(&'a Pending),
    Over(Pending),
}

/// By id. There are at most as many as this peer begins, some dozens for each that it follows.
#[derive(Debug, Default)]
pub(super) struct Requests {
    pub(super) pending: BTreeMap<u32, Pending>,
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
        (to, whom, asked, bytes): (SocketAddr, Whom, Asked, Bytes),
    ) {
        self.pending.insert(
            id,
            Pending {
                to,
                whom,
                asked,
                bytes,
                tries: 1,
                is_hurried: false,
            },
        );
        self.deadlines.set(id, Some(now + wait(1, random)));
    }

    pub(super) fn get(&self, id: u32, from: SocketAddr) -> Option<&Pending> {
        self.pending.get(&id).filter(|pending| pending.to == from)
    }

    pub(super) fn remove(&mut self, id: u32) -> Option<Pending> {
        self.deadlines.set(id, None);
        self.pending.remove(&id)
    }

    /// Ends all that wait for one peer's answer.
    pub(super) fn cancel(&mut self, whom: &Whom) -> Vec<Pending> {
        let ids: Vec<u32> = self
            .pending
            .iter()
            .filter(|(_, pending)| pending.whom == *whom)
            .map(|(id, _)| *id)
            .collect();
        ids.into_iter().filter_map(|id| self.remove(id)).collect()
    }

    /// Whether a `Hello` waits for an answer from this address.
    pub(super) fn is_greeting(&self, to: SocketAddr) -> bool {
        self.pending
            .values()
            .any(|pending| pending.to == to && pending.asked == Asked::Hello)
    }

    /// What waits for an answer from this address and begins a talk, if it may be sent once more out of turn.
    pub(super) fn hurry(&mut self, to: SocketAddr) -> Option<&Pending> {
        let begins =
            |pending: &Pending| !matches!(pending.asked, Asked::Datum(_)) && !pending.is_hurried;
        let is_it = |pending: &&mut Pending| pending.to == to && begins(pending);
        let pending = self.pending.values_mut().find(is_it)?;
        pending.is_hurried = true;
        Some(pending)
    }

    pub(super) fn due(&self, now: Instant) -> Vec<u32> {
        self.deadlines.due(now).collect()
    }

    /// Sends a request again, or ends it.
    pub(super) fn handle_due(
        &mut self,
        now: Instant,
        random: &mut Random,
        id: u32,
    ) -> Option<Overdue<'_>> {
        if self.pending.get(&id)?.tries >= TRIES {
            return self.remove(id).map(Overdue::Over);
        }
        let pending = self.pending.get_mut(&id)?;
        pending.tries += 1;
        self.deadlines
            .set(id, Some(now + wait(pending.tries, random)));
        Some(Overdue::Again(pending))
    }

    pub(super) const fn wake_at(&self) -> Option<Instant> {
        self.deadlines.earliest()
    }
}

/// 2, 4, 8, 16 s, and up to a tenth more, so that what was lost together does not come back together.
fn wait(tries: u32, random: &mut Random) -> Duration {
    let wait = FIRST_WAIT * (1 << (tries - 1));
    wait + Duration::from_millis(random.below(wait.as_millis() as u64 / 10))
}
