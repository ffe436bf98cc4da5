//! Keeps the members' cards, and asks for those that are missing.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::info::BotInfoHash;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;

/// How long a link has to bring a card before another is asked; doubles with each attempt.
const INFO_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Attempts; then its author's next HEAD brings it up again.
const MAX_ATTEMPTS: u32 = 8;

struct PendingInfo {
    /// Whom to ask next; nothing while an answer is due.
    first_source: Option<LinkId>,
    attempts: u32,
    /// When another is asked.
    retry_at: Instant,
    /// Whose it is: most often one member's.
    authors: Vec<BotId>,
    /// Neighbours that asked for it meanwhile.
    waiting: Vec<LinkId>,
}

/// The cards of all members, and those that are still to come.
#[derive(Default)]
pub(super) struct InfoCache {
    known: BTreeMap<BotInfoHash, Bytes>,
    pending: BTreeMap<BotInfoHash, PendingInfo>,
}

impl InfoCache {
    pub(super) fn get(&self, hash: &BotInfoHash) -> Option<&Bytes> {
        self.known.get(hash)
    }

    pub(super) fn insert(&mut self, info: Bytes) {
        self.known.insert(BotInfoHash::of(&info), info);
    }

    /// A HEAD names a card: it is asked for where the HEAD came from, unless it is there.
    pub(super) fn request(&mut self, now: Instant, hash: BotInfoHash, from: LinkId, member: BotId) {
        if hash == BotInfoHash::NONE || self.known.contains_key(&hash) {
            return;
        }
        let new = || PendingInfo {
            first_source: Some(from),
            attempts: 0,
            retry_at: now,
            authors: Vec::new(),
            waiting: Vec::new(),
        };
        let pending = self.pending.entry(hash).or_insert_with(new);
        if pending.attempts >= MAX_ATTEMPTS {
            *pending = PendingInfo {
                waiting: core::mem::take(&mut pending.waiting),
                authors: core::mem::take(&mut pending.authors),
                ..new()
            };
        }
        if !pending.authors.contains(&member) {
            pending.authors.push(member);
        }
    }

    /// A neighbour asks: the card, or nothing while it is on its way, when the neighbour is remembered.
    pub(super) fn serve(&mut self, hash: &BotInfoHash, to: LinkId) -> Option<&Bytes> {
        if let Some(pending) = self
            .pending
            .get_mut(hash)
            .filter(|pending| !pending.waiting.contains(&to))
        {
            pending.waiting.push(to);
        }
        self.known.get(hash)
    }

    /// A card arrived: who waits for it, and whose it is. Nothing when nobody here asked for it.
    pub(super) fn handle_response(
        &mut self,
        info: Bytes,
    ) -> Option<(BotInfoHash, Vec<LinkId>, Vec<BotId>)> {
        let hash = BotInfoHash::of(&info);
        let pending = self.pending.remove(&hash)?;
        self.known.insert(hash, info);
        Some((hash, pending.waiting, pending.authors))
    }

    /// Drops what no HEAD names any more.
    pub(super) fn retain(&mut self, is_referenced: impl Fn(&BotInfoHash) -> bool) {
        self.known.retain(|hash, _| is_referenced(hash));
        self.pending.retain(|hash, _| is_referenced(hash));
    }

    pub(super) fn remove_link(&mut self, id: LinkId) {
        for pending in self.pending.values_mut() {
            pending.waiting.retain(|waiting| *waiting != id);
        }
    }

    /// Whom to ask for what now. One that did not answer is followed by another of these links.
    pub(super) fn due_requests(
        &mut self,
        now: Instant,
        links: &[LinkId],
    ) -> BTreeMap<LinkId, Vec<BotInfoHash>> {
        let mut requests: BTreeMap<LinkId, Vec<BotInfoHash>> = BTreeMap::new();
        if links.is_empty() {
            return requests;
        }
        for (hash, pending) in &mut self.pending {
            let next = links[pending.attempts as usize % links.len()];
            let is_due = pending.retry_at <= now && pending.attempts < MAX_ATTEMPTS;
            let Some(target) = pending
                .first_source
                .take()
                .filter(|source| links.contains(source))
                .or(is_due.then_some(next))
            else {
                continue;
            };
            pending.retry_at =
                now + INFO_REQUEST_TIMEOUT * (1 << pending.attempts.min(MAX_ATTEMPTS));
            pending.attempts += 1;
            requests.entry(target).or_default().push(*hash);
        }
        requests
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        let due = self
            .pending
            .values()
            .filter(|pending| pending.attempts < MAX_ATTEMPTS);
        due.map(|pending| pending.retry_at).min()
    }
}
