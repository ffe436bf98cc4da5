//! Writes this bot's letters, and remembers those that it has seen.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;

use super::message::{Envelope, EnvelopeSeq};
use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::{BotId, CommunityId, Identity};
use crate::time::Instant;
use crate::util::replay_window::ReplayWindow;
use crate::util::token_bucket::{Rate, TokenBucket};

/// Letters to all of one author: each is a call, and everybody answers.
const BROADCAST_RATE: Rate = Rate {
    per_second: 2,
    burst: 40,
};
/// Own letters that are known when they are said again: as many as calls that may wait.
const MAX_TRACKED_SENDS: usize = 256;

/// An author's letters since its last start: nobody else can make this bot forget them, so none goes in circles.
struct AuthorState {
    incarnation: u64,
    seen: ReplayWindow,
    broadcast_limit: TokenBucket,
}

pub(super) struct EnvelopeState {
    local_id: BotId,
    community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    /// How many this bot wrote.
    sent_count: u32,
    authors: BTreeMap<BotId, AuthorState>,
    /// To whom this bot wrote what, the first bytes of a hash, and how often.
    recent_sends: VecDeque<([u8; 8], usize)>,
}

impl EnvelopeState {
    pub(super) fn new(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
    ) -> Self {
        let signer = identity.signer(&*crypto);
        let (authors, recent_sends) = (BTreeMap::new(), VecDeque::new());
        Self {
            local_id: identity.id(),
            community,
            crypto,
            signer,
            sent_count: 0,
            authors,
            recent_sends,
        }
    }

    /// Signs a letter, and tells how often this bot said the same before.
    pub(super) fn sign(
        &mut self,
        (incarnation, head_seq): (u64, u32),
        to: Option<BotId>,
        body: &[u8],
    ) -> (Envelope, usize) {
        self.sent_count = self.sent_count.wrapping_add(1);
        let envelope_seq = EnvelopeSeq {
            incarnation,
            head_seq,
            count: self.sent_count,
        };
        let envelope = Envelope::new(
            self.local_id,
            envelope_seq,
            to,
            body,
            &self.community,
            &*self.signer,
        );
        (envelope, to.map_or(0, |to| self.count_retries(&to, body)))
    }

    fn count_retries(&mut self, to: &BotId, body: &[u8]) -> usize {
        let hash = sha256(&[to.as_bytes(), body])
            .first_chunk()
            .copied()
            .unwrap_or_default();
        if let Some((_, retries)) = self
            .recent_sends
            .iter_mut()
            .find(|(known, _)| *known == hash)
        {
            *retries += 1;
            return *retries;
        }
        self.recent_sends.truncate(MAX_TRACKED_SENDS - 1);
        self.recent_sends.push_front((hash, 0));
        0
    }

    pub(super) fn verify(&self, envelope: &Envelope) -> bool {
        envelope.verify(&self.community, &*self.crypto)
    }

    /// Whether a letter was here before.
    pub(super) fn is_replay(&self, envelope: &Envelope) -> bool {
        let envelope_seq = envelope.seq();
        let is_old = |author: &AuthorState| {
            envelope_seq.incarnation < author.incarnation
                || envelope_seq.incarnation == author.incarnation
                    && author.seen.is_seen(u64::from(envelope_seq.count) + 1)
        };
        self.authors.get(&envelope.author()).is_some_and(is_old)
    }

    /// Notes a letter; whether its author may write so many to all.
    pub(super) fn mark_seen(&mut self, now: Instant, envelope: &Envelope) -> bool {
        let EnvelopeSeq {
            incarnation, count, ..
        } = envelope.seq();
        let new = || AuthorState {
            incarnation,
            seen: ReplayWindow::default(),
            broadcast_limit: TokenBucket::new(BROADCAST_RATE, now),
        };
        let author = self.authors.entry(envelope.author()).or_insert_with(new);
        if incarnation > author.incarnation {
            (author.incarnation, author.seen) = (incarnation, ReplayWindow::default());
        }
        author.seen.insert(u64::from(count) + 1);
        envelope.recipient().is_some() || author.broadcast_limit.try_consume(now)
    }

    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.authors.retain(|author, _| members.contains(author));
    }
}
