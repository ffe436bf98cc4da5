//! The state of each peer: what waits for it, and what it is known to have.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::super::certificate::MAX_CERTIFICATE;
use super::super::ids::{Height, Place, StatementId};
use super::super::statement::StatementKind;
use super::message::{LedgerMessage, PAYLOAD, Whole};
use super::pool::Digest;
use crate::identity::BotId;
use crate::ids::LinkId;

/// Most messages that wait for a peer that does not take them; what it asks beyond that it asks
/// again.
const MAX_WAITING: usize = 128;

/// Comparisons with one peer in 2 u: what cannot be made equal is tried again later, not at once.
pub(super) const COMPARISONS: u8 = 3;

#[derive(Debug)]
pub(super) struct Peer {
    pub(super) key: BotId,
    /// Where it stands and what it holds, as it said last.
    pub(super) heard: Option<(Place, Digest)>,
    /// How often its pool may still be compared with ours in these 2 u.
    pub(super) comparisons: u8,
    /// After which height it was asked for certificates that are not there yet.
    pub(super) asked: Option<Height>,
    /// How often it was asked for certificates and brought none.
    pub(super) in_vain: u32,
    control: VecDeque<LedgerMessage>,
    /// Parts of something long, under way.
    parts: VecDeque<LedgerMessage>,
    /// The next height that it is sent, up to the newest.
    certificates: Option<Height>,
    /// What it is to get, the questions first.
    pub(super) queue: BTreeSet<(StatementKind, StatementId)>,
    pub(super) arriving: Assembly,
}

/// Something long that arrives in parts.
#[derive(Debug, Default)]
pub(crate) struct Assembly {
    /// What comes next: a part of what, its place, and how many there are.
    next: Option<(Whole, u16, u16)>,
    bytes: BytesMut,
}

impl Peer {
    pub(super) fn new(key: BotId) -> Self {
        Self {
            key,
            heard: None,
            comparisons: COMPARISONS,
            asked: None,
            in_vain: 0,
            control: VecDeque::new(),
            parts: VecDeque::new(),
            certificates: None,
            queue: BTreeSet::new(),
            arriving: Assembly::default(),
        }
    }

    /// Queues a message; a newer one takes an older one's place.
    pub(super) fn say(&mut self, message: LedgerMessage) {
        let kind = core::mem::discriminant(&message);
        if !matches!(
            message,
            LedgerMessage::Have { .. } | LedgerMessage::Want { .. }
        ) {
            self.control
                .retain(|other| core::mem::discriminant(other) != kind);
        } else if self.control.len() >= MAX_WAITING {
            return;
        }
        self.control.push_back(message);
    }

    pub(super) fn send_certificates(&mut self, after: Option<Height>, genesis: &Bytes) {
        let is_under_way = |part: &LedgerMessage| {
            matches!(
                part,
                LedgerMessage::Part {
                    whole: Whole::Genesis,
                    ..
                }
            )
        };
        if after.is_none() && !self.parts.iter().any(is_under_way) {
            self.parts.extend(parts(Whole::Genesis, genesis));
        }
        self.certificates = Some(after.map_or(Height(1), Height::next));
    }

    /// Where it stands, as far as it said.
    pub(super) fn place(&self) -> Option<Place> {
        self.heard.map(|(place, _)| place)
    }

    /// Whether it says that it is further than this.
    pub(super) fn is_further(&self, height: Height) -> bool {
        self.place().is_some_and(|place| place.height > height)
    }

    pub(super) fn has_something(&self, own: Place) -> bool {
        !self.control.is_empty()
            || !self.parts.is_empty()
            || self.certificates.is_some()
            || (!self.queue.is_empty() && self.place() == Some(own))
    }

    /// The next message for it.
    pub(super) fn next(
        &mut self,
        own: Place,
        statement: impl Fn(&StatementId) -> Option<Bytes>,
        certificates: &[Bytes],
    ) -> Option<LedgerMessage> {
        if let Some(message) = self.control.pop_front() {
            return Some(message);
        }
        if let Some(part) = self.parts.pop_front() {
            return Some(part);
        }
        let next = self.certificates.take().and_then(|next| {
            let at = usize::try_from(next.0).ok()?.checked_sub(1)?;
            Some((next, certificates.get(at)?))
        });
        if let Some((next, certificate)) = next {
            self.certificates = Some(next.next());
            self.parts.extend(parts(Whole::Certificate, certificate));
            return self.parts.pop_front();
        }
        if self.place() != Some(own) {
            return None;
        }
        let (mut batch, mut room) = (Vec::new(), PAYLOAD);
        while let Some(next) = self.queue.pop_first() {
            let Some(bytes) = statement(&next.1) else {
                continue;
            };
            if bytes.len() + 3 <= room {
                room -= bytes.len() + 3;
                batch.push(bytes);
            } else if batch.is_empty() {
                self.parts.extend(parts(Whole::Statement, &bytes));
                return self.parts.pop_front();
            } else {
                self.queue.insert(next);
                break;
            }
        }
        (!batch.is_empty()).then_some(LedgerMessage::Statements(batch))
    }
}

impl Assembly {
    /// Takes a part; the whole when it was the last one. Parts that do not follow each other are
    /// dropped.
    pub(crate) fn take(&mut self, whole: Whole, at: u16, of: u16, part: &[u8]) -> Option<Bytes> {
        if at == 0 {
            *self = Self {
                next: Some((whole, 0, of)),
                bytes: BytesMut::new(),
            };
        }
        if self.next != Some((whole, at, of)) || self.bytes.len() + part.len() > MAX_CERTIFICATE {
            *self = Self::default();
            return None;
        }
        self.bytes.extend_from_slice(part);
        if at + 1 < of {
            self.next = Some((whole, at + 1, of));
            return None;
        }
        Some(core::mem::take(self).bytes.freeze())
    }
}

fn parts(whole: Whole, bytes: &Bytes) -> impl Iterator<Item = LedgerMessage> {
    let bytes = bytes.clone();
    let of = u16::try_from(bytes.len().div_ceil(PAYLOAD)).unwrap_or(u16::MAX);
    (0..of).map(move |at| {
        let start = usize::from(at) * PAYLOAD;
        let end = bytes.len().min(start + PAYLOAD);
        LedgerMessage::Part {
            whole,
            at,
            of,
            bytes: bytes.slice(start..end),
        }
    })
}

pub(super) type Peers = BTreeMap<LinkId, Peer>;
