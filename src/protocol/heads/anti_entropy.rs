//! Anti-entropy for the table of member HEADs, which repairs the reports that push gossip failed to
//! deliver (H-10, H-11, H-15).
//!
//! A round narrows a difference down from a digest of the whole table (DIGEST) to digests of
//! buckets (BUCKETS), and then to individual HEADs (SUMMARIES). Digests cover only HEADs signed
//! before a cutoff a few seconds in the past, so HEADs in flight do not cause mismatches.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::Heads;
use super::message::{DigestParams, HeadMessage, HeadSummary, MAX_REQUESTED, MAX_SUMMARIES};
use super::table::{self, MemberIndex};
use crate::ids::LinkId;

/// Minimum age of the HEADs that a digest covers. Younger ones may still be being pushed (H-10.1).
const CUTOFF_LAG_SECS: u64 = 5;
/// Interval between anti-entropy rounds on a lazy link, which carries no relayed gossip, before ±
/// 20 % of jitter (H-15.2).
const LAZY_DIGEST_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between anti-entropy rounds on an eager link, on which gossip is also pushed, before ±
/// 20 % of jitter (H-15.2).
const EAGER_DIGEST_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before the next anti-entropy round after a mismatch. Doubles with each consecutive
/// mismatch (H-15.3).
const MISMATCH_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of HEADs sent in response to one request, about 44 kB. A further round fetches
/// the rest (H-11.3).
const MAX_HEADS_PER_RESPONSE: usize = 256;

impl Heads {
    /// Starts an anti-entropy round on each link on which one is due.
    pub(super) fn send_due_digests(&mut self) {
        let now = self.now.instant;
        let due: Vec<LinkId> = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.digest_at.is_some_and(|at| at <= now))
            .map(|(link, _)| *link)
            .collect();
        for link in due {
            self.send_digest(link);
        }
    }

    /// Starts an anti-entropy round by sending a digest of the HEAD table on `link`, and schedules
    /// the next round if this bot dialled the link.
    fn send_digest(&mut self, link: LinkId) {
        let cutoff = u32::try_from((self.now.wall.0 / 1000).saturating_sub(CUTOFF_LAG_SECS))
            .unwrap_or(u32::MAX);
        let params = DigestParams {
            salt: self.random.u64() as u32,
            cutoff,
        };
        let digest = self.table.digest(params);
        self.send(link, HeadMessage::Digest { params, digest });
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        peer.mismatch_streak = if core::mem::take(&mut peer.had_mismatch) {
            peer.mismatch_streak + 1
        } else {
            0
        };
        // H-15.2: the second round follows early, because the first one's cutoff excludes HEADs
        // that were pushed just before the link opened.
        let interval = if !peer.is_eager || core::mem::take(&mut peer.is_first_round) {
            LAZY_DIGEST_INTERVAL
        } else {
            EAGER_DIGEST_INTERVAL
        };
        let jitter_range = u64::try_from(interval.as_nanos() * 2 / 5).unwrap_or(u64::MAX);
        let next = self.now.instant
            + interval * 4 / 5
            + Duration::from_nanos(self.random.below(jitter_range));
        peer.digest_at = peer.is_initiator.then_some(next);
    }

    /// Schedules an anti-entropy round, due after [`MISMATCH_RETRY_DELAY`], with every neighbour to
    /// which this bot opened the connection.
    pub(super) fn schedule_digests(&mut self) {
        for peer in self.peers.values_mut().filter(|peer| peer.is_initiator) {
            peer.digest_at = Some(self.now.instant + MISMATCH_RETRY_DELAY);
        }
    }

    /// Handles a peer's digest of its HEAD table. If the local digest differs, responds with
    /// per-bucket digests and returns `true` (H-11.1).
    pub(super) fn handle_digest(
        &mut self,
        from: LinkId,
        params: DigestParams,
        digest: u64,
    ) -> bool {
        let differs = self.table.digest(params) != digest;
        if differs {
            let digests = self
                .table
                .bucket_digests(params, self.table.bucket_bits())
                .into_iter()
                .map(|digest| digest as u32)
                .collect();
            self.send(from, HeadMessage::Buckets { params, digests });
        }
        differs
    }

    /// Answers BUCKETS with SUMMARIES of the buckets that differ (H-11.2).
    pub(super) fn handle_buckets(&mut self, from: LinkId, params: DigestParams, remote: &[u32]) {
        let bits = remote.len().trailing_zeros() as u8;
        let local = self.table.bucket_digests(params, bits);
        let differs = local
            .iter()
            .zip(remote)
            .map(|(local, remote)| *local as u32 != *remote);
        let mut summaries: BTreeMap<u16, Vec<HeadSummary>> = (0..)
            .zip(differs)
            .filter(|(_, differs)| *differs)
            .map(|(bucket, _)| (bucket, Vec::new()))
            .collect();
        for (_, entry) in self.table.iter() {
            // H-10.3: equivocators are excluded, because their HEADs may never converge.
            if entry.has_equivocated {
                continue;
            }
            if let Some(bucket) = summaries.get_mut(&table::bucket_of(&entry.head.author(), bits)) {
                bucket.push(entry.summary());
            }
        }
        // H-11.2: list complete buckets only, because the peer treats unlisted HEADs as missing.
        // The salt rotates the selection, so that persistent differences cannot starve other
        // buckets.
        let mut order: Vec<u16> = summaries.keys().copied().collect();
        let first = params.salt as usize % order.len().max(1);
        order.rotate_left(first);
        let mut count = 0;
        for bucket in order {
            count += summaries.get(&bucket).map_or(0, Vec::len);
            if count > MAX_SUMMARIES {
                summaries.remove(&bucket);
            }
        }
        // H-15.3: retry soon. The end that did not dial retries only if it had to omit buckets.
        if let Some(peer) = self.peers.get_mut(&from)
            && (peer.is_initiator || count > MAX_SUMMARIES)
        {
            let soon = self.now.instant + MISMATCH_RETRY_DELAY * (1 << peer.mismatch_streak.min(5));
            peer.digest_at = Some(peer.digest_at.map_or(soon, |at| at.min(soon)));
            peer.had_mismatch = true;
        }
        if !summaries.is_empty() {
            let buckets = summaries.keys().copied().collect();
            let summaries = summaries.into_values().flatten().collect();
            self.send(
                from,
                HeadMessage::Summaries {
                    bits,
                    buckets,
                    summaries,
                },
            );
        }
    }

    /// Answers SUMMARIES by sending the HEADs that the peer lacks, and requesting those that this
    /// bot lacks (H-11.3, H-11.4).
    pub(super) fn handle_summaries(
        &mut self,
        from: LinkId,
        bits: u8,
        buckets: &[u16],
        summaries: &[HeadSummary],
    ) {
        let mut remote: BTreeMap<MemberIndex, &HeadSummary> = BTreeMap::new();
        for summary in summaries {
            if let Some(index) = self.table.index_of(&summary.author) {
                remote.insert(index, summary);
            }
        }

        let mut to_send = Vec::new();
        for (index, entry) in self.table.iter() {
            let bucket = table::bucket_of(&entry.head.author(), bits);
            if entry.has_equivocated || buckets.binary_search(&bucket).is_err() {
                continue;
            }
            let local = entry.summary();
            let is_needed = remote.get(&index).is_none_or(|remote| {
                // H-9: sending a conflicting HEAD lets the peer form an equivocation proof.
                let conflicts = remote.version == local.version && remote.tag != local.tag;
                remote.version < local.version || conflicts
            });
            if is_needed {
                to_send.push(index);
            }
        }

        let mut to_request = Vec::new();
        for (index, summary) in remote {
            let local = self.table.get(index);
            if local.is_none_or(|local| local.summary().version < summary.version) {
                to_request.push(summary.author);
            }
            // H-9.3: a peer that lists an equivocator does not have the proof.
            if local.is_some_and(|local| local.has_equivocated) {
                self.send_proof(from, index);
            }
        }
        for authors in to_request.chunks(MAX_REQUESTED) {
            self.send(from, HeadMessage::GetHeads(authors.to_vec()));
        }
        self.send_heads(from, to_send);
    }

    /// Queues the HEADs of the members at `indices` for sending on the link `to`.
    ///
    /// If there are more than [`MAX_HEADS_PER_RESPONSE`], queues a random subset, followed by a
    /// digest that starts another anti-entropy round for the rest (H-11.3).
    pub(super) fn send_heads(&mut self, to: LinkId, mut indices: Vec<MemberIndex>) {
        let is_truncated = indices.len() > MAX_HEADS_PER_RESPONSE;
        if is_truncated {
            let first = self.random.below(indices.len() as u64);
            indices.rotate_left(usize::try_from(first).unwrap_or_default());
            indices.truncate(MAX_HEADS_PER_RESPONSE);
        }
        let Some(peer) = self.peers.get_mut(&to) else {
            return;
        };
        peer.due.extend(indices);
        self.links_with_output.insert(to);
        if is_truncated {
            self.send_digest(to);
        }
    }
}
