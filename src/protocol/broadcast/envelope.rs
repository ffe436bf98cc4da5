//! Signs outgoing envelopes, and applies replay protection and rate limits to incoming ones (S-7).

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;

use super::message::{Envelope, EnvelopeSeq, RETRANSMISSION_FLAG};
use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::{BotId, CommunityId, Identity};
use crate::time::Instant;
use crate::util::replay_window::ReplayWindow;
use crate::util::token_bucket::{Rate, TokenBucket};
use crate::wire::MessageKind;

/// Number of sent bodies that are remembered in order to recognise retransmissions. It equals the
/// maximum number of open calls.
const MAX_TRACKED_SENDS: usize = 256;

/// The replay window and rate limit of one author's current incarnation.
///
/// The state is kept per author so that no other member can evict it, which would let an envelope
/// circulate forever.
struct AuthorState {
    incarnation: u64,
    seen: ReplayWindow,
    broadcast_limit: TokenBucket,
}

/// This bot's key and counter for signing envelopes, and the state of each author.
pub(super) struct EnvelopeState {
    local_id: BotId,
    community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    sent_count: u32,
    /// Rate limit for the envelopes that one author addresses to all members (S-7.6).
    broadcast_rate: Rate,
    authors: BTreeMap<BotId, AuthorState>,
    /// A truncated hash of the recipient and body of each recent envelope, newest first.
    recent_sends: VecDeque<[u8; 8]>,
}

impl EnvelopeState {
    pub(super) fn new(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
        broadcast_rate: Rate,
    ) -> Self {
        let signer = identity.signer(&*crypto);
        Self {
            local_id: identity.id(),
            community,
            crypto,
            signer,
            sent_count: 0,
            broadcast_rate,
            authors: BTreeMap::new(),
            recent_sends: VecDeque::new(),
        }
    }

    /// Signs an envelope for `to`, or for all members if `to` is `None`.
    ///
    /// It is marked as a retransmission if the same body was recently sent to the same recipient.
    pub(super) fn sign(
        &mut self,
        (incarnation, mut head_seq): (u64, u32),
        to: Option<BotId>,
        body: &[u8],
    ) -> Envelope {
        // Only command messages are retransmitted. Recording the agreements to claims as well would
        // evict those messages from `recent_sends`.
        if let Some(to) = to
            && MessageKind::of(body) != Some(MessageKind::Claim)
            && self.record_send(&to, body)
        {
            head_seq |= RETRANSMISSION_FLAG;
        }

        self.sent_count = self.sent_count.wrapping_add(1);
        let envelope_seq = EnvelopeSeq {
            incarnation,
            head_seq,
            count: self.sent_count,
        };
        Envelope::new(
            self.local_id,
            envelope_seq,
            to,
            body,
            &self.community,
            &*self.signer,
        )
    }

    /// Registers that an envelope with `body` is being sent to `to`. Returns `true` if there was an
    /// identical earlier send.
    fn record_send(&mut self, to: &BotId, body: &[u8]) -> bool {
        let hash = sha256(&[to.as_bytes(), body])
            .first_chunk()
            .copied()
            .unwrap_or_default();
        if self.recent_sends.contains(&hash) {
            return true;
        }
        self.recent_sends.truncate(MAX_TRACKED_SENDS - 1);
        self.recent_sends.push_front(hash);
        false
    }

    /// Returns `true` if the envelope carries a valid signature of its author.
    pub(super) fn verify(&self, envelope: &Envelope) -> bool {
        envelope.verify(&self.community, &*self.crypto)
    }

    /// Returns `true` if the envelope was already seen or is too old for the replay window (S-7.3).
    pub(super) fn is_replay(&self, envelope: &Envelope) -> bool {
        let Some(author) = self.authors.get(&envelope.author()) else {
            return false;
        };
        let seq = envelope.seq();
        if seq.incarnation == author.incarnation {
            author.seen.is_seen(u64::from(seq.count) + 1)
        } else {
            seq.incarnation < author.incarnation
        }
    }

    /// Enters a verified envelope in its author's replay window.
    ///
    /// Returns `false` if the envelope is a call to all members and exceeds the rate limit for
    /// those.
    pub(super) fn mark_seen(&mut self, now: Instant, envelope: &Envelope) -> bool {
        let EnvelopeSeq {
            incarnation, count, ..
        } = envelope.seq();
        let new = || AuthorState {
            incarnation,
            seen: ReplayWindow::default(),
            broadcast_limit: TokenBucket::new(self.broadcast_rate, now),
        };
        let author = self.authors.entry(envelope.author()).or_insert_with(new);

        // An author counts its envelopes anew after a restart.
        if incarnation > author.incarnation {
            author.incarnation = incarnation;
            author.seen = ReplayWindow::default();
        }
        author.seen.insert(u64::from(count) + 1);

        !envelope.is_broadcast() || author.broadcast_limit.try_consume(now)
    }

    /// Discards the anti-replay windows of message authors that are not in `members`.
    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.authors.retain(|author, _| members.contains(author));
    }
}
