//! Caches the members' bot info by hash, and fetches missing bot info from neighbours (H-12).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::info::BotInfoHash;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;

/// Time to wait for bot info from one neighbour before asking another. Doubles with each attempt
/// (H-12.3).
const INFO_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of attempts to fetch bot info. The member's next HEAD restarts the attempts.
const MAX_ATTEMPTS: u32 = 8;

/// The request for bot info whose hash appears in a HEAD but is not cached.
struct PendingInfo {
    /// The link that announced the hash, and is asked first. `None` after the first request.
    first_source: Option<LinkId>,
    attempts: u32,
    /// When the request is retried on another link.
    retry_at: Instant,
    /// The members whose HEADs contain the hash. Usually there is one.
    authors: Vec<BotId>,
    /// The links whose peers have asked for the bot info in the meantime.
    waiting: Vec<LinkId>,
}

/// The encoded bot info of all members by hash, and the pending requests for missing bot info.
#[derive(Default)]
pub(super) struct InfoCache {
    known: BTreeMap<BotInfoHash, Bytes>,
    pending: BTreeMap<BotInfoHash, PendingInfo>,
}

impl InfoCache {
    pub(super) fn get(&self, hash: &BotInfoHash) -> Option<&Bytes> {
        self.known.get(hash)
    }

    /// Returns `true` if a stored HEAD has this hash, and the bot info has not arrived.
    pub(super) fn is_pending(&self, hash: &BotInfoHash) -> bool {
        self.pending.contains_key(hash)
    }

    /// Returns `true` if the first request for this hash has gone unanswered, and attempts remain.
    pub(super) fn is_retrying(&self, hash: &BotInfoHash) -> bool {
        self.pending
            .get(hash)
            .is_some_and(|pending| (2..MAX_ATTEMPTS).contains(&pending.attempts))
    }

    pub(super) fn insert(&mut self, info: Bytes) {
        self.known.insert(BotInfoHash::of(&info), info);
    }

    /// Schedules a request for the bot info of `member`, unless it is cached. The first request
    /// goes to the link `from`.
    pub(super) fn request(&mut self, now: Instant, hash: BotInfoHash, from: LinkId, member: BotId) {
        // `NONE` means that the member publishes no bot info.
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

        // A request that has run out of attempts starts again, for all that were waiting for it.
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

    /// Returns the bot info that the peer on link `to` requested, or `None` if it is not cached.
    ///
    /// If this bot is still fetching that bot info, the link is added to those waiting for it
    /// (H-12.2).
    pub(super) fn serve(&mut self, hash: &BotInfoHash, to: LinkId) -> Option<&Bytes> {
        if let Some(pending) = self.pending.get_mut(hash)
            && !pending.waiting.contains(&to)
        {
            pending.waiting.push(to);
        }
        self.known.get(hash)
    }

    /// Caches received bot info. Returns its hash, the links that are waiting for it, and the
    /// members that published it.
    ///
    /// Returns `None` and caches nothing if it was not requested (H-12.4).
    pub(super) fn handle_response(
        &mut self,
        info: Bytes,
    ) -> Option<(BotInfoHash, Vec<LinkId>, Vec<BotId>)> {
        let hash = BotInfoHash::of(&info);
        let pending = self.pending.remove(&hash)?;
        self.known.insert(hash, info);
        Some((hash, pending.waiting, pending.authors))
    }

    /// Evicts the cached bot info and pending requests whose hashes fail `is_referenced`.
    pub(super) fn retain(&mut self, is_referenced: impl Fn(&BotInfoHash) -> bool) {
        self.known.retain(|hash, _| is_referenced(hash));
        self.pending.retain(|hash, _| is_referenced(hash));
    }

    /// Stops a closed link from waiting for bot info.
    pub(super) fn remove_link(&mut self, id: LinkId) {
        for pending in self.pending.values_mut() {
            pending.waiting.retain(|waiting| *waiting != id);
        }
    }

    /// Returns the hashes to request at `now`, grouped by link. Each retry uses the next of
    /// `links`.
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
            // H-12.3: the first request goes to the preferred link, if that is still open. Retries
            // rotate through all links, so that one neighbour cannot withhold the bot info.
            let first_source = pending.first_source.take();
            let is_due = pending.retry_at <= now && pending.attempts < MAX_ATTEMPTS;
            let target = match first_source {
                Some(source) if links.contains(&source) => source,
                _ if is_due => links[pending.attempts as usize % links.len()],
                _ => continue,
            };

            pending.retry_at = now + INFO_REQUEST_TIMEOUT * (1 << pending.attempts);
            pending.attempts += 1;
            requests.entry(target).or_default().push(*hash);
        }
        requests
    }

    /// Returns when the next request for bot info is due, or `None` if no attempts remain.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        let due = self
            .pending
            .values()
            .filter(|pending| pending.attempts < MAX_ATTEMPTS);
        due.map(|pending| pending.retry_at).min()
    }
}
