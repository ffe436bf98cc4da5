//! Validates and stores received HEADs (H-6), and handles equivocation proofs (H-9).

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::Heads;
use super::events::{ForgedHead, HeadAction, HeadEntry, HeadEvent, ReceiveStats};
use super::info::BotInfoHash;
use super::message::{HeadMessage, RelayedHead};
use super::relay::is_refresh;
use super::state::{Head, HeadVersion, RawHead};
use super::table::{MemberIndex, TableEntry};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::{debug, trace};
use crate::util::head_order::{HeadOrder, compare_heads};

/// Maximum number of stored equivocation proofs, with at most one per author (H-9.4).
const MAX_PROOFS: usize = 64;
/// The average interval at which new HEADs of one author are accepted on a link (H-6.4).
const ACCEPT_INTERVAL: Duration = Duration::from_secs(1);
/// How many new HEADs of one author a link can deliver in quick succession (H-6.4).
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
            HeadMessage::Announce(ids) => self.handle_announcement(from, &ids),
            HeadMessage::SecondProcess => self.notify(HeadEvent::DuplicateIdentity {
                member: self.local_id,
                reporter: self.peers.get(&from).map(|peer| peer.id),
            }),
            HeadMessage::GetHeads(authors) => {
                if let Some(peer) = self.peers.get_mut(&from) {
                    let indices = authors.iter().filter_map(|id| self.table.index_of(id));
                    peer.heads.ready.extend(indices);
                    self.links_with_output.insert(from);
                }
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
        if let Some(peer) = self.peers.get_mut(&from) {
            let now = self.now.instant;
            peer.next_accept_at.retain(|_, at| *at > now);
        }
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
                peer.mark_as_known(index);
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
                        // H-14.1: remember the shorter route, but do not relay a duplicate.
                        entry.hops = relayed.hops;
                    }
                }
                _ if self.is_within_rate_limit(from, index, &relayed.head.author()) => {
                    self.accept_head(from, index, relayed)?;
                    stats.new += 1;
                }
                _ => {
                    // H-6.4: the author publishes too often.
                    debug!(?from, ?version, "dropping HEAD: author exceeds rate limit");
                    self.schedule_retry(from, index);
                }
            }
        }
        Ok(stats)
    }

    /// Returns `true` if the rate limit allows accepting another HEAD of `author`, the member at
    /// `index`, on the link `from` now (H-6.4).
    ///
    /// Only verified HEADs count towards the limit, and only on their own link, so neither
    /// forgeries nor replays of old HEADs can silence a member.
    fn is_within_rate_limit(&self, from: LinkId, index: MemberIndex, author: &BotId) -> bool {
        let now = self.now.instant;
        let peer = self.peers.get(&from);
        let next_accept_at = peer.and_then(|peer| peer.next_accept_at.get(author));
        let entry = self.table.get(index);
        entry.is_none_or(|entry| entry.suspended_until <= now)
            && next_accept_at.is_none_or(|at| *at <= now + ACCEPT_INTERVAL * (ACCEPT_BURST - 1))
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
        let previous = self.get(&member);
        // H-14.3: only a bot that knows nothing of the author itself believes that it has gone.
        let hops = match previous {
            Some(_) => relayed.hops.min(RelayedHead::NO_ROUTE - 1),
            None => relayed.hops,
        };
        let via = self.peers.get(&from).map_or(member, |peer| peer.id);
        self.table.set(
            index,
            TableEntry::new(head, now, (hops, relayed.age), Some(via)),
        );
        if let Some(peer) = self.peers.get_mut(&from) {
            let at = peer.next_accept_at.entry(member).or_insert(now);
            *at = *at + ACCEPT_INTERVAL;
        }
        if member == self.local_id {
            self.handle_newer_own_head(head, relayed.age);
        } else {
            self.clock.schedule(now);
            self.note_run(head);
            self.report_later_run(from, &member);
        }
        if let Some(entry) = self.get(&member) {
            let previous = previous.as_ref();
            let is_refresh = previous.is_some_and(|previous| is_refresh(previous, &entry));
            self.schedule_relay(from, index, is_refresh);
            self.handle_head_change(from, previous, &entry);
        }
        Ok(())
    }

    /// Emits the events that follow from replacing a member's `previous` HEAD by the one in
    /// `entry`, and requests the member's metadata if necessary.
    fn handle_head_change(
        &mut self,
        from: LinkId,
        previous: Option<&HeadEntry>,
        entry: &HeadEntry,
    ) {
        let (member, state) = (entry.head.author(), entry.head.state());
        let old = previous.map(|previous| previous.head.state());
        let online_run = |entry: &HeadEntry| {
            let incarnation = entry.head.version().incarnation;
            entry.is_online().then_some(incarnation)
        };
        if member != self.local_id && previous.and_then(online_run) != online_run(entry) {
            self.notify(HeadEvent::PresenceChanged { member });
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
            entry.suspended_until = now + EQUIVOCATION_PENALTY;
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
