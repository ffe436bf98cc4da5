//! Comparing two tables, so that what was lost on the way arrives all the same (anti-entropy).
//!
//! Both sum what was signed up to some seconds ago, when it has reached everybody: two bots that miss nothing have equal sums,
//! though new HEADs are always on their way.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::Heads;
use super::message::{DigestParams, HeadMessage, HeadSummary, MAX_REQUESTED, MAX_SUMMARIES};
use super::table::{self, MemberIndex};
use crate::ids::LinkId;

/// Seconds after which a HEAD has reached everybody whom it reaches live.
const CUTOFF_LAG_SECS: u64 = 5;
/// How often the two ends of a lazy link compare, ± 20 %.
const LAZY_DIGEST_INTERVAL: Duration = Duration::from_secs(10);
/// The same on an eager one, where hardly anything is lost.
const EAGER_DIGEST_INTERVAL: Duration = Duration::from_secs(60);
/// A comparison that found something is followed by the next after this, which doubles while nothing helps.
const MISMATCH_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Most HEADs that one question brings: 36 kB. What is still missing then comes by the next.
const MAX_HEADS_PER_RESPONSE: usize = 256;

impl Heads {
    pub(super) fn send_due_digests(&mut self) {
        let now = self.now.instant;
        let due = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.digest_at.is_some_and(|at| at <= now));
        for link in due.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.send_digest(link);
        }
    }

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
        // The first time leaves out what was under way while there was no link.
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

    /// Compares again once what is under way has come.
    pub(super) fn schedule_digests(&mut self) {
        for peer in self.peers.values_mut().filter(|peer| peer.is_initiator) {
            peer.digest_at = Some(self.now.instant + MISMATCH_RETRY_DELAY);
        }
    }

    /// Says where the tables differ, if they do.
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

    /// Lists what this bot has where the sums differ.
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
        for (_, entry) in self
            .table
            .iter()
            .filter(|(_, entry)| !entry.has_equivocated)
        {
            if let Some(summaries) =
                summaries.get_mut(&table::bucket_of(&entry.head.author(), bits))
            {
                summaries.push(entry.summary());
            }
        }
        // Whole parts only: what is not named counts as missing. Each time from another one on, as some differences last.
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
        if let Some(peer) = self
            .peers
            .get_mut(&from)
            .filter(|peer| peer.is_initiator || count > MAX_SUMMARIES)
        {
            let soon = self.now.instant + MISMATCH_RETRY_DELAY * (1 << peer.mismatch_streak.min(5));
            peer.digest_at = Some(peer.digest_at.map_or(soon, |at| at.min(soon)));
            peer.had_mismatch = true;
        }
        if !summaries.is_empty() {
            let (buckets, summaries) = (
                summaries.keys().copied().collect(),
                summaries.into_values().flatten().collect(),
            );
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

    /// Gives what is newer here, and asks for what is newer there.
    pub(super) fn handle_summaries(
        &mut self,
        from: LinkId,
        bits: u8,
        buckets: &[u16],
        summaries: &[HeadSummary],
    ) {
        let mut remote: BTreeMap<MemberIndex, &HeadSummary> = BTreeMap::new();
        remote.extend(summaries.iter().filter_map(|summaries| {
            Some((self.table.find_by_prefix(&summaries.prefix)?, summaries))
        }));
        let mut to_send = Vec::new();
        for (index, entry) in self
            .table
            .iter()
            .filter(|(_, entry)| !entry.has_equivocated)
        {
            let is_listed = buckets
                .binary_search(&table::bucket_of(&entry.head.author(), bits))
                .is_ok();
            let local = entry.summary();
            let is_outdated = |remote: &&HeadSummary| remote.version < local.version;
            // Two of one version that differ are to meet somewhere: a proof comes of it.
            let conflicts =
                |remote: &&HeadSummary| remote.version == local.version && remote.tag != local.tag;
            if is_listed
                && remote
                    .get(&index)
                    .is_none_or(|remote| is_outdated(remote) || conflicts(remote))
            {
                to_send.push(index);
            }
        }
        let has_equivocated = |index: &MemberIndex| {
            self.table
                .get(*index)
                .is_some_and(|entry| entry.has_equivocated)
        };
        let equivocators: Vec<MemberIndex> =
            remote.keys().copied().filter(has_equivocated).collect();
        let newer = |index: MemberIndex, summaries: &HeadSummary| {
            self.table
                .get(index)
                .is_none_or(|local| local.summary().version < summaries.version)
        };
        let to_request: Vec<_> = remote
            .iter()
            .filter(|(index, summaries)| newer(**index, summaries))
            .map(|(_, summaries)| summaries.prefix)
            .collect();
        equivocators
            .into_iter()
            .for_each(|index| self.send_proof(from, index));
        for prefixes in to_request.chunks(MAX_REQUESTED) {
            self.send(from, HeadMessage::GetHeads(prefixes.to_vec()));
        }
        self.send_heads(from, to_send);
    }

    /// Hands over these members' HEADs; after as many as one question may bring, the peer is asked whether that was all.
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
