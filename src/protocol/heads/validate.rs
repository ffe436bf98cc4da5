//! Validates, stores and relays received HEADs (H-6, H-7), and handles equivocation proofs (H-9).

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::Heads;
use super::events::{ForgedHead, Freshness, HeadAction, HeadEntry, HeadEvent, ReceiveStats};
use super::info::BotInfoHash;
use super::message::{HeadMessage, RelayedHead};
use super::state::{Head, HeadVersion, RawHead};
use super::table::{MemberIndex, TableEntry};
use crate::ids::LinkId;
use crate::macros::{debug, trace};
use crate::util::head_order::{HeadOrder, compare_heads};

/// Maximum number of stored equivocation proofs, with at most one per author (H-9.4).
const MAX_PROOFS: usize = 64;
/// The average interval at which new HEADs of one author are accepted (H-6.4).
const ACCEPT_INTERVAL: Duration = Duration::from_secs(1);
/// How many new HEADs of one author are accepted in quick succession (H-6.4).
const ACCEPT_BURST: u32 = 5;
/// How long after an author has equivocated this bot ignores the author's HEADs and any further
/// equivocation proofs against that author (H-9).
///
/// This limits how often one member can cause a proof to be flooded.
const EQUIVOCATION_PENALTY: Duration = Duration::from_secs(60);

impl Heads {
    /// Passes a HEAD gossip message from the link `from` to its handler.
    pub(super) fn dispatch(
        &mut self,
        from: LinkId,
        message: HeadMessage,
    ) -> Result<ReceiveStats, ForgedHead> {
        match message {
            HeadMessage::Heads(relayed) => return self.handle_heads(from, &relayed),
            HeadMessage::Proof(proof) => self.handle_proof(from, *proof)?,
            HeadMessage::Digest { params, digest } => {
                if self.handle_digest(from, params, digest) {
                    self.outbox.push_back(HeadAction::DigestMismatch(from));
                }
            }
            HeadMessage::Buckets { params, digests } => self.handle_buckets(from, params, &digests),
            HeadMessage::Summaries {
                bits,
                buckets,
                summaries,
            } => self.handle_summaries(from, bits, &buckets, &summaries),
            HeadMessage::GetHeads(authors) => {
                let indices = authors
                    .iter()
                    .filter_map(|author| self.table.index_of(author))
                    .collect();
                self.send_heads(from, indices);
            }
            HeadMessage::GetInfo(hashes) => {
                for hash in hashes {
                    if self.info_cache.serve(&hash, from).is_some() {
                        self.send_info(from, hash);
                    }
                }
            }
            HeadMessage::Info(info) => self.handle_info(info),
        }
        Ok(ReceiveStats::default())
    }

    /// Validates each HEAD of a HEADS message, running the cheapest checks first (H-6).
    fn handle_heads(
        &mut self,
        from: LinkId,
        relayed: &[RelayedHead],
    ) -> Result<ReceiveStats, ForgedHead> {
        let mut stats = ReceiveStats::default();
        for relayed in relayed {
            // H-6.1: an unknown author is not an error, because member lists can differ briefly.
            let Some(index) = self.table.index_of(&relayed.head.author()) else {
                debug!(?from, "dropping HEAD from non-member");
                continue;
            };
            let version = relayed.head.version();
            if self.table.member(index) == Some(self.local_id) {
                self.check_for_rollback(&relayed.head)?;
                if version < self.local.version {
                    trace!(?from, "dropping superseded own HEAD");
                    continue;
                }
            }
            if self.has_equivocated(index, version) {
                // H-6.2, H-9.3: a peer that still relays this incarnation does not have the proof.
                debug!(?from, "dropping HEAD of an incarnation that equivocated");
                self.send_proof(from, index);
                continue;
            }
            let stored = self.table.get(index).map(|entry| entry.head.version());
            if stored <= Some(version)
                && let Some(peer) = self.peers.get_mut(&from)
            {
                // The peer already has the HEAD that was queued for it, or a newer one.
                peer.delayed.remove(&index);
                peer.due.remove(&index);
            }
            let stored = self
                .table
                .get(index)
                .map(|entry| (entry.head.version(), Some(entry.hops)));
            let ordering = compare_heads(stored, (version, Some(relayed.hops)));
            match self.table.get(index) {
                // H-6.3: only a newer HEAD can be accepted.
                Some(_) if ordering == HeadOrder::Older => {
                    trace!(?from, ?version, "dropping outdated HEAD");
                }
                Some(entry) if ordering != HeadOrder::Newer => {
                    trace!(?from, ?version, "dropping HEAD with known version");
                    stats.duplicates += 1;
                    let other = relayed.head.into_head();
                    if other.body() != entry.head.body() {
                        // H-9: the same version with different contents is equivocation.
                        let proof = [*entry.head.as_bytes(), relayed.head.0].map(RawHead);
                        self.handle_proof(from, proof)?;
                        self.send_proof(from, index);
                    } else if ordering == HeadOrder::FewerHops
                        && let Some(entry) = self.table.get_mut(index)
                    {
                        // H-7.4: remember the shorter route, but do not relay a duplicate.
                        entry.hops = relayed.hops;
                    }
                }
                _ if self.is_within_rate_limit(index) => {
                    self.accept_head(from, index, relayed)?;
                    stats.new += 1;
                }
                _ => {
                    // H-6.4: the author publishes too often.
                    debug!(?from, ?version, "dropping HEAD: author exceeds rate limit");
                }
            }
        }
        Ok(stats)
    }

    /// Returns `true` if the rate limit allows accepting another HEAD from the member at `index`
    /// now (H-6.4).
    ///
    /// Only verified HEADs count towards the limit, so forgeries cannot silence a member.
    fn is_within_rate_limit(&self, index: MemberIndex) -> bool {
        self.table.get(index).is_none_or(|entry| {
            entry.next_accept_at <= self.now.instant + ACCEPT_INTERVAL * (ACCEPT_BURST - 1)
        })
    }

    /// Returns `true` if this bot holds proof that the member at `index` equivocated in the given
    /// incarnation (run between restarts) or a later one.
    fn has_equivocated(&self, index: MemberIndex, version: HeadVersion) -> bool {
        let proof = self
            .table
            .member(index)
            .and_then(|member| self.proofs.get(&member));
        proof.is_some_and(|([one, _], _)| version.incarnation <= one.version().incarnation)
    }

    /// Sends the stored equivocation proof against the member at `index` on the link `to`, if there
    /// is one.
    pub(super) fn send_proof(&mut self, to: LinkId, index: MemberIndex) {
        let proof = self
            .table
            .member(index)
            .and_then(|member| self.proofs.get(&member));
        if let Some(proof) = proof.map(|(proof, _)| proof.map(|head| RawHead(*head.as_bytes()))) {
            self.send(to, HeadMessage::Proof(proof.into()));
        }
    }

    /// Verifies a newer HEAD of the member at `index`, then stores it and schedules its relay.
    ///
    /// # Errors
    ///
    /// Returns [`ForgedHead`] if the signature is invalid (H-6.5).
    fn accept_head(
        &mut self,
        from: LinkId,
        index: MemberIndex,
        relayed: &RelayedHead,
    ) -> Result<(), ForgedHead> {
        let Some(member) = self.table.member(index) else {
            return Ok(());
        };
        let head = relayed.head.into_head();
        if !head.verify(&self.community, &*self.crypto) {
            debug!(?from, author = %member, "rejecting HEAD with invalid signature");
            return Err(ForgedHead);
        }
        let now = self.now.instant;
        let previous = self
            .table
            .get(index)
            .map(|entry| (entry.head, self.to_entry(entry).freshness()));
        let via = self.peers.get(&from).map_or(member, |peer| peer.id);
        self.table.set(
            index,
            TableEntry::new(head, now, (relayed.hops, relayed.age), Some(via)),
        );
        if let Some(entry) = self.table.get_mut(index) {
            entry.next_accept_at = entry.next_accept_at.max(now) + ACCEPT_INTERVAL;
        }
        if member == self.local_id {
            self.handle_newer_own_head(head, relayed.age);
        } else {
            self.clock.schedule(now);
        }
        self.schedule_relay(from, index);
        if let Some(head_entry) = self.table.get(index).map(|entry| self.to_entry(entry)) {
            self.handle_head_change(from, previous, &head_entry);
        }
        Ok(())
    }

    /// Emits the events that follow from replacing a member's `previous` HEAD by the one in
    /// `entry`, and requests the member's metadata if necessary.
    fn handle_head_change(
        &mut self,
        from: LinkId,
        previous: Option<(Head, Freshness)>,
        entry: &HeadEntry,
    ) {
        let (head, age, hops) = (entry.head, entry.age, entry.hops);
        let (member, state) = (head.author(), head.state());
        let old = previous.map(|(head, _)| head.state());
        let has_appeared = previous.is_none_or(|(old, freshness)| {
            old.version().incarnation != head.version().incarnation
                || freshness == Freshness::Silent
        });
        if has_appeared && member != self.local_id && entry.freshness() != Freshness::Silent {
            self.notify(HeadEvent::Appeared { member, age, hops });
        }
        if member != self.local_id && old.map_or(0, |old| old.last_post) != state.last_post {
            self.outbox
                .push_back(HeadAction::PostsReported { author: member });
        }
        if old.is_none_or(|old| old.info_hash != state.info_hash) {
            if old.is_some_and(|old| old.info_hash != BotInfoHash::NONE) {
                self.evict_unreferenced_info();
            }
            if self.info_cache.get(&state.info_hash).is_some() {
                self.notify(HeadEvent::InfoAvailable { member });
            }
        }
        // H-12.5: a relay that is always first could otherwise withhold the bot info.
        let direct = self.peers.iter().find(|(_, peer)| peer.id == member);
        let source = direct.map_or(from, |(link, _)| *link);
        self.info_cache
            .request(self.now.instant, state.info_hash, source, member);
        let local_epoch = self.local.state.epoch;
        let disagrees =
            state.epoch.height == local_epoch.height && state.epoch.id != local_epoch.id;
        if disagrees && old.is_none_or(|old| old.epoch != state.epoch) {
            self.notify(HeadEvent::MembershipMismatch {
                member,
                epoch: state.epoch,
            });
        }
    }

    /// Schedules a new HEAD for the next batch on all eager links, except those to its author and
    /// to its sender (H-7.1).
    fn schedule_relay(&mut self, from: LinkId, index: MemberIndex) {
        let author = self.table.member(index);
        for (link, peer) in &mut self.peers {
            if *link != from && peer.is_eager && Some(peer.id) != author {
                peer.delayed.insert(index);
                self.relay_at
                    .get_or_insert(self.now.instant + self.relay_delay);
            }
        }
    }

    /// Validates an equivocation proof. A new, valid proof is stored, flooded and reported (H-9).
    ///
    /// # Errors
    ///
    /// Returns [`ForgedHead`] if an otherwise acceptable proof has an invalid signature.
    fn handle_proof(&mut self, from: LinkId, mut proof: [RawHead; 2]) -> Result<(), ForgedHead> {
        // H-9.1: the canonical order makes the proof identical at every bot.
        proof.sort_unstable_by_key(|head| head.0);
        let index = self
            .table
            .index_of(&proof[0].author())
            .filter(|_| proof[0].author() == proof[1].author());
        let Some(member) = index.and_then(|index| self.table.member(index)) else {
            debug!(?from, "dropping proof whose HEADs are not from one member");
            return Ok(());
        };
        let [one, other] = proof.map(RawHead::into_head);
        let now = self.now.instant;
        // H-9.4: accept at most one proof per author and minute.
        let is_known = self
            .proofs
            .get(&member)
            .is_some_and(|([known, _], received_at)| {
                known.version().incarnation >= one.version().incarnation
                    || now < *received_at + EQUIVOCATION_PENALTY
            });
        if is_known || one.version() != other.version() || one.body() == other.body() {
            trace!(?from, %member, "dropping known or non-conflicting proof");
            return Ok(());
        }
        if self.proofs.len() >= MAX_PROOFS && !self.proofs.contains_key(&member) {
            debug!(?from, %member, "dropping proof: too many are stored");
            return Ok(());
        }
        let verify = |head: &Head| head.verify(&self.community, &*self.crypto);
        if !verify(&one) || !verify(&other) {
            debug!(?from, %member, "rejecting proof with invalid signature");
            return Err(ForgedHead);
        }
        self.proofs.insert(member, ([one, other], now));
        // H-9.2: suspend the author for a minute, even if it starts a new incarnation.
        if let Some(entry) = index.and_then(|index| self.table.get_mut(index)) {
            entry.has_equivocated |= entry.head.version().incarnation <= one.version().incarnation;
            entry.next_accept_at =
                entry.next_accept_at.max(self.now.instant) + EQUIVOCATION_PENALTY;
        }
        let others: Vec<LinkId> = self
            .peers
            .keys()
            .copied()
            .filter(|link| *link != from)
            .collect();
        for link in others {
            self.send(link, HeadMessage::Proof(proof.into()));
        }
        self.notify(HeadEvent::Equivocation {
            member,
            proof: [one, other].into(),
        });
        Ok(())
    }

    /// Caches requested bot info, forwards it to the peers that are waiting for it, and notifies
    /// the application.
    fn handle_info(&mut self, info: Bytes) {
        let Some((hash, waiting, authors)) = self.info_cache.handle_response(info) else {
            debug!("dropping unrequested bot info");
            return;
        };
        for link in waiting {
            self.send_info(link, hash);
        }
        for member in authors {
            self.notify(HeadEvent::InfoAvailable { member });
        }
    }

    fn send_info(&mut self, to: LinkId, hash: BotInfoHash) {
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.queue_info(hash);
            self.links_with_output.insert(to);
        }
    }
}
