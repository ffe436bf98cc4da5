//! Block sync: fetching certified blocks from any peer, downloading the ledger of a checkpoint, and
//! locating forks (rules M-44, M-45 and M-55).
//!
//! A peer's claim to have more blocks causes a request and nothing else. Only verified blocks
//! change the ledger, and a conflicting block never stops the bot.
//!
//! The *anchor* of a request is a checkpoint that the peer's ledger must contain, or it responds
//! with no blocks (M-44.1). It is unrelated to the stored anchor of the engine.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::Membership;
use super::applicant::LedgerProgress;
use super::block::{Checkpoint, CommittedBlock};
use super::events::MembershipEvent;
use super::evidence::Evidence;
use super::genesis::{self, Genesis, InvalidGenesis};
use super::ledger::Ledger;
use super::message::{MAX_PAYLOAD_LEN, MembershipMessage, MembershipViolation, payload_part};
use super::peer::Peer;
use super::recovery::{CheckpointPreview, StagedLedger};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::time::{Instant, Now};
use crate::wire::Codec;

/// The time after which the next blocks are requested from another peer (M-44).
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// The time without a new block after which the download of an owner's checkpoint is abandoned.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason for a block request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncPurpose {
    /// To extend the ledger beyond this block.
    CatchUp(Checkpoint),
    /// To download the ledger that ends at `checkpoint`, from the height `from` upwards.
    Download { checkpoint: Checkpoint, from: u64 },
    /// To compare the peer's block at this height with the local one.
    Compare(u64),
    /// To learn who has signed this recovery block, which starts the peer's branch.
    Recovery(Checkpoint),
}

/// How a peer's ledger relates to the local one.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Ancestry {
    /// One ledger is a prefix of the other, as far as this bot knows.
    #[default]
    Compatible,
    /// The ledgers agree up to the height `common` and differ at `differs`. A binary search is
    /// looking for the first difference.
    Searching { common: u64, differs: u64 },
    /// The ledgers conflict, or the peer's continues with a recovery block.
    Diverged,
}

/// What a peer's response has done for the download of a checkpoint.
enum Download {
    /// It has advanced or completed the download, or was no longer needed.
    Accepted,
    /// The peer does not have that ledger.
    Missing,
    /// The peer's ledger continues in this version, which this bot does not implement. That is only
    /// a claim: nothing is trusted before the checkpoint, and any member can sign a recovery.
    Unsupported(u16),
}

/// The block sync state of one link.
#[derive(Default)]
pub(super) struct SyncLink {
    /// The peer's request that has yet to be answered: the first height, and the anchor.
    pub(super) requested: Option<(u64, Checkpoint)>,
    /// This bot's request in flight.
    pending: Option<SyncPurpose>,
    /// The time of this bot's latest request, or else the time at which the link opened.
    requested_at: Instant,
    ancestry: Ancestry,
    /// `true` if the peer has failed to supply the checkpoint that is being fetched.
    lacks_checkpoint: bool,
    /// `true` once the peer has been asked for the recovery block of its branch.
    has_asked_for_recovery: bool,
}

impl SyncLink {
    /// Creates the state of a link that opens at `now`. It queues behind the older links, so that a
    /// peer gains nothing by reconnecting (M-44).
    pub(super) fn new(now: Instant) -> Self {
        Self {
            requested_at: now,
            ..Self::default()
        }
    }

    /// Returns `true` if the peer's ledger is known to conflict, even if the first difference has
    /// yet to be located.
    pub(super) fn is_diverged(&self) -> bool {
        self.ancestry != Ancestry::Compatible
    }

    /// Forgets what was concluded about the peer's ledger, because one of the two was replaced or
    /// the peer's has grown.
    pub(super) const fn reconsider(&mut self) {
        self.ancestry = Ancestry::Compatible;
        self.lacks_checkpoint = false;
    }

    /// Returns the time at which a request for the blocks after `tip` times out, if one is in
    /// flight.
    fn catch_up_deadline(&self, tip: Checkpoint) -> Option<Instant> {
        (self.pending == Some(SyncPurpose::CatchUp(tip))).then(|| self.requested_at + SYNC_TIMEOUT)
    }
}

/// The download of the ledger that ends at a trusted checkpoint.
pub(super) struct Fetch {
    pub(super) checkpoint: Checkpoint,
    /// The time at which to give up. `None` for an applicant, which keeps trying.
    pub(super) deadline: Option<Instant>,
    /// The version at which a peer's ledger has become unreadable for this bot (M-68.5).
    pub(super) later_version: Option<u16>,
    /// The part that each peer has supplied. A ledger is trusted only once it reaches the
    /// checkpoint, so one peer's blocks must not mislead or delay the download from another.
    partial: BTreeMap<BotId, Ledger>,
}

impl Fetch {
    pub(super) const fn new(checkpoint: Checkpoint, deadline: Option<Instant>) -> Self {
        Self {
            checkpoint,
            deadline,
            later_version: None,
            partial: BTreeMap::new(),
        }
    }

    /// Returns the height of the first block that `peer` has yet to supply.
    fn next_height(&self, peer: &BotId) -> u64 {
        self.partial
            .get(peer)
            .map_or(0, |ledger| ledger.tip().height + 1)
    }

    /// Discards what `peer` has supplied.
    pub(super) fn forget(&mut self, peer: &BotId) {
        self.partial.remove(peer);
    }
}

/// Returns the response to a request for the blocks from the height `from`, for a peer that may
/// read the ledger up to `max_height` (M-44, M-47).
pub(super) fn respond(
    ledger: &Ledger,
    from: u64,
    anchor: Checkpoint,
    max_height: u64,
) -> Vec<Bytes> {
    if anchor.height > max_height || !ledger.contains(anchor) {
        return Vec::new();
    }

    let genesis = (from == 0).then(|| payload_part(ledger.genesis()));
    #[cfg(feature = "sim")]
    let payload_part = |committed| super::next_version::encode(ledger, committed);
    let blocks = ledger.blocks_after(from.saturating_sub(1));
    let blocks = blocks
        .take_while(|committed| committed.block.height() <= max_height)
        .map(payload_part);

    // The response ends before the first block that does not fit into the message.
    let mut len = 0;
    let fits = |part: &Bytes| {
        len += part.len();
        len <= MAX_PAYLOAD_LEN
    };
    genesis.into_iter().chain(blocks).take_while(fits).collect()
}

impl Peer {
    fn request_blocks(
        &mut self,
        now: Instant,
        purpose: SyncPurpose,
        from: u64,
        anchor: Checkpoint,
    ) {
        self.sync.pending = Some(purpose);
        self.sync.requested_at = now;
        self.requests
            .push_back(MembershipMessage::GetBlocks { from, anchor });
    }

    /// Requests the blocks above the local `tip`.
    fn catch_up_from(&mut self, now: Instant, tip: Checkpoint) {
        self.request_blocks(now, SyncPurpose::CatchUp(tip), tip.height + 1, tip);
    }

    /// Returns `true` if the peer claims blocks above the local `tip`, and can be asked for them.
    fn is_ahead_of(&self, tip: Checkpoint) -> bool {
        !self.sync.is_diverged()
            && self
                .idle_tip()
                .is_some_and(|peer_tip| peer_tip.height > tip.height)
    }

    /// Returns the peer's tip if a block request can be sent to it.
    fn idle_tip(&self) -> Option<Checkpoint> {
        if self.sync.pending.is_some() {
            return None;
        }
        self.status.map(|status| status.tip)
    }
}

/// Requests the blocks after `tip` from one of `peers`, unless such a request is in flight (M-44).
/// Returns the time at which the request times out.
fn request_next_blocks(now: Instant, tip: Checkpoint, peers: Vec<&mut Peer>) -> Option<Instant> {
    let deadlines = peers
        .iter()
        .filter_map(|peer| peer.sync.catch_up_deadline(tip));
    if let Some(deadline) = deadlines.max()
        && deadline > now
    {
        return Some(deadline);
    }

    // The peers take turns, so that one that lies or stalls delays the sync only once per turn.
    let peer = peers
        .into_iter()
        .filter(|peer| peer.is_ahead_of(tip))
        .min_by_key(|peer| peer.sync.requested_at)?;
    peer.catch_up_from(now, tip);
    Some(now + SYNC_TIMEOUT)
}

impl Membership {
    /// Sends the block requests that are due. Returns the time at which one of them times out.
    pub(super) fn request_blocks(&mut self, now: Instant) -> Option<Instant> {
        self.request_checkpoint_blocks(now);

        // M-68.1: an outdated bot could not decode the blocks above its tip.
        let engine = self.engine.as_ref()?;
        if engine.is_outdated() {
            return None;
        }
        // M-28.4: peers would only supply the block that is being held back again.
        if engine.holds_supplied_block() {
            return None;
        }
        let ledger = &engine.ledger;
        let tip = ledger.tip();

        // First the requests that depend only on one peer. Each link has at most one in flight.
        for peer in self.peers.values_mut() {
            let Some(peer_tip) = peer.idle_tip() else {
                continue;
            };

            // M-66: a peer on another branch is asked once for the recovery block that starts it,
            // so that the owner can be told who has signed that.
            if let Some(start) = self.branches.missing_block(ledger, &peer.id)
                && !peer.sync.has_asked_for_recovery
            {
                peer.sync.has_asked_for_recovery = true;
                peer.request_blocks(now, SyncPurpose::Recovery(start), start.height, start);
                continue;
            }

            // M-45: a tip that is neither above this ledger nor part of it reveals a fork. A binary
            // search then locates the first block that differs. It starts from height 0, because
            // the genesis is always shared.
            let conflicts = peer_tip.height <= tip.height && !ledger.contains(peer_tip);
            if conflicts && peer.sync.ancestry == Ancestry::Compatible {
                peer.sync.ancestry = Ancestry::Searching {
                    common: 0,
                    differs: peer_tip.height,
                };
            }

            if let Ancestry::Searching { common, differs } = peer.sync.ancestry {
                // The `+ 1` keeps the height above `common`. A block names its parent, so the
                // response also settles the height below.
                let height = common.midpoint(differs) + 1;
                peer.request_blocks(now, SyncPurpose::Compare(height), height, peer_tip);
            } else if engine.is_starting() && peer.gossip.is_some() && peer.is_ahead_of(tip) {
                // A starting bot signs after a fixed delay (M-33). Peers that stall in turn could
                // use that up, so it asks all members that are ahead at once (M-44.3).
                peer.catch_up_from(now, tip);
            }
        }

        // Then catch up from one peer at a time. Anyone can open a restricted link and stall on it,
        // so member links and restricted links take turns separately (M-44.4).
        let (members, others) = self
            .peers
            .values_mut()
            .partition(|peer| peer.gossip.is_some());
        [members, others]
            .into_iter()
            .filter_map(|peers| request_next_blocks(now, tip, peers))
            .min()
    }

    /// Asks each idle peer that may have the checkpoint being fetched for its next blocks (M-55.1).
    fn request_checkpoint_blocks(&mut self, now: Instant) {
        let Some(fetch) = &self.fetch else {
            return;
        };
        let checkpoint = fetch.checkpoint;

        for peer in self.peers.values_mut() {
            let is_long_enough = peer
                .idle_tip()
                .is_some_and(|tip| tip.height >= checkpoint.height);
            if is_long_enough && !peer.sync.lacks_checkpoint {
                let from = fetch.next_height(&peer.id);
                let purpose = SyncPurpose::Download { checkpoint, from };
                peer.request_blocks(now, purpose, from, checkpoint);
            }
        }
    }

    /// Handles the response to this bot's block request on `link`.
    pub(super) fn handle_blocks(
        &mut self,
        now: Now,
        link: LinkId,
        blocks: &[Bytes],
    ) -> Result<(), MembershipViolation> {
        // A simulated bot of a later version has its own block encoding, which is translated here.
        #[cfg(feature = "sim")]
        let blocks = &super::next_version::decode(self.key.version, blocks);
        let peer = self
            .peers
            .get_mut(&link)
            .ok_or(MembershipViolation::Unexpected)?;

        // M-38: a response is valid only for a request that has actually been sent.
        let is_unsent =
            |message: &MembershipMessage| matches!(message, MembershipMessage::GetBlocks { .. });
        if peer.requests.iter().any(is_unsent) {
            return Err(MembershipViolation::Unexpected);
        }
        let purpose = peer
            .sync
            .pending
            .take()
            .ok_or(MembershipViolation::Unexpected)?;

        match purpose {
            SyncPurpose::CatchUp(anchor) => self.catch_up(now, link, anchor, blocks),
            SyncPurpose::Compare(height) => self.compare(link, height, blocks),
            SyncPurpose::Recovery(start) => match blocks
                .first()
                .map(|bytes| CommittedBlock::decode_exact(bytes))
            {
                Some(Ok(CommittedBlock { block, .. })) => {
                    self.branches
                        .handle_block(&peer.id, start, &block, &*self.key.crypto)
                }
                // Neither is a violation. The peer need not let this bot read that far (M-47), and
                // the block may be of a version that this bot cannot decode (M-67.4).
                None | Some(Err(_)) => Ok(()),
            },
            SyncPurpose::Download { checkpoint, from } => {
                let peer = peer.id;
                let result = self.download(now, peer, checkpoint, from, blocks);

                // A peer that cannot supply the checkpoint is not asked again for now. Its link is
                // closed only if the response was invalid. A later version is remembered, so that
                // the owner can be told to upgrade (M-68.5).
                match result {
                    Ok(Download::Accepted) => {}
                    Ok(Download::Missing) | Err(_) => {
                        self.on_download_failed(link, LedgerProgress::Mismatch)
                    }
                    Ok(Download::Unsupported(version)) => {
                        if let Some(fetch) = &mut self.fetch {
                            fetch.later_version = Some(version);
                        }
                        self.on_download_failed(link, LedgerProgress::Unsupported);
                    }
                }
                result.map(|_| ())
            }
        }
    }

    /// Appends the blocks that a peer has sent to follow `anchor` (M-44).
    fn catch_up(
        &mut self,
        now: Now,
        link: LinkId,
        anchor: Checkpoint,
        blocks: &[Bytes],
    ) -> Result<(), MembershipViolation> {
        let (Some(engine), Some(peer)) = (&mut self.engine, self.peers.get_mut(&link)) else {
            return Ok(());
        };
        if !engine.ledger.contains(anchor) {
            // The owner has replaced the ledger since the request.
            return Ok(());
        }

        // The peer has claimed a higher tip, so an empty response means that the anchor is not in
        // the part of its ledger that this bot may read. Search for the first difference (M-45).
        if blocks.is_empty() {
            peer.sync.ancestry = Ancestry::Searching {
                common: 0,
                differs: anchor.height,
            };
            self.is_reachable_stale = true;
        }

        let mut parent = anchor;
        for bytes in blocks {
            // M-68.1: the remaining blocks may have another encoding.
            if engine.is_outdated() {
                break;
            }

            // The blocks must form a chain from the anchor. `parent` moves on to each in turn.
            let committed = CommittedBlock::decode_exact(bytes)?;
            if committed.block.parent != parent {
                return Err(MembershipViolation::Unexpected);
            }
            parent = Checkpoint {
                height: committed.block.height(),
                id: committed.block.id(),
            };

            if engine.ledger.contains(parent) {
                // `parent` is now this very block. Consensus or another peer has supplied it since
                // the request.
                continue;
            }

            // Only the owner can make this bot follow a recovery (M-23), and a conflicting block
            // never changes the ledger (M-45). In both cases the peer is on another ledger, and the
            // search collects any evidence. The preceding block is in both ledgers, so only this
            // height remains to be searched.
            if committed.block.is_recovery() || committed.block.parent != engine.ledger.tip() {
                debug!(peer = %peer.id, height = parent.height, "peer follows a different ledger");
                peer.sync.ancestry = Ancestry::Searching {
                    common: parent.height - 1,
                    differs: parent.height,
                };
                self.is_reachable_stale = true;
                break;
            }

            engine.append_or_hold(now, committed, &mut self.out)?;
            if engine.holds_supplied_block() {
                // Any later blocks are requested again after the handover.
                break;
            }
        }
        Ok(())
    }

    /// Narrows the search for the first block in which a peer's ledger differs, and collects the
    /// evidence once it is found (M-45).
    fn compare(
        &mut self,
        link: LinkId,
        height: u64,
        blocks: &[Bytes],
    ) -> Result<(), MembershipViolation> {
        let (Some(engine), Some(peer)) = (&mut self.engine, self.peers.get_mut(&link)) else {
            return Ok(());
        };
        // A new tip of the peer or a new local ledger may have cancelled the search since the
        // request.
        let Ancestry::Searching { common, differs } = peer.sync.ancestry else {
            return Ok(());
        };

        // The search ends here, unless the response narrows it to a range that is not empty.
        peer.sync.ancestry = Ancestry::Diverged;
        self.is_reachable_stale = true;

        // Only the block at `height` matters. The response is empty if the peer has no such block
        // that this bot may read, or has replaced its ledger.
        let Some(bytes) = blocks.first() else {
            return Ok(());
        };
        // M-67.4: the peer's ledger may have reached a later version since the two have forked.
        let Ok(theirs) = CommittedBlock::decode_exact(bytes) else {
            return Ok(());
        };
        if theirs.block.height() != height {
            return Err(MembershipViolation::Unexpected);
        }

        let their_block = Checkpoint {
            height,
            id: theirs.block.id(),
        };
        let (common, differs) = if engine.ledger.contains(their_block) {
            // The ledgers agree up to here, so the fork is above.
            (height, differs)
        } else if engine.ledger.contains(theirs.block.parent) {
            // This is the first block that differs.
            for evidence in
                Evidence::from_conflicting_block(&engine.ledger, &theirs, &*self.key.crypto)
            {
                engine.add_evidence(evidence, &mut self.out);
            }
            return Ok(());
        } else {
            // Its parent differs too, so the fork is below.
            (common, height - 1)
        };
        if common < differs {
            peer.sync.ancestry = Ancestry::Searching { common, differs };
        }
        Ok(())
    }

    /// Extends the ledger that `peer` is supplying for `checkpoint` (M-55).
    fn download(
        &mut self,
        now: Now,
        peer: BotId,
        checkpoint: Checkpoint,
        from: u64,
        blocks: &[Bytes],
    ) -> Result<Download, MembershipViolation> {
        // Since the request, the download may have been restarted, or advanced on another link.
        let Some(fetch) = self
            .fetch
            .as_mut()
            .filter(|fetch| fetch.checkpoint == checkpoint && fetch.next_height(&peer) == from)
        else {
            return Ok(Download::Accepted);
        };

        // Continue the peer's partial ledger. Its first response starts one, with the genesis.
        let crypto = &*self.key.crypto;
        let (mut ledger, blocks) = match (fetch.partial.remove(&peer), blocks) {
            (_, []) => return Ok(Download::Missing),
            (Some(ledger), blocks) => (ledger, blocks),
            (None, [genesis, blocks @ ..]) => {
                if let Err(InvalidGenesis::UnsupportedVersion(version)) =
                    genesis::check_version(genesis)
                {
                    return Ok(Download::Unsupported(version));
                }
                let genesis = Genesis::decode_exact(genesis)?;
                if genesis.community() != self.community {
                    return Err(MembershipViolation::WrongCommunity);
                }
                genesis.verify(crypto)?;
                (Ledger::new(genesis), blocks)
            }
        };

        // Recovery blocks are accepted here, so nothing above the checkpoint may be appended
        // (M-23).
        for bytes in blocks {
            if ledger.tip().height >= checkpoint.height {
                break;
            }
            // M-68.5: the next block is of a version that this bot cannot decode.
            if ledger.version() > self.key.version {
                return Ok(Download::Unsupported(ledger.version()));
            }
            ledger.append_below_checkpoint(CommittedBlock::decode_exact(bytes)?, crypto)?;
        }

        if ledger.tip().height < checkpoint.height {
            // More blocks are needed. Progress renews the deadline, if the download has one.
            fetch.deadline = fetch.deadline.map(|_| now.instant + FETCH_TIMEOUT);
            fetch.partial.insert(peer, ledger);
        } else if ledger.tip() == checkpoint {
            self.on_downloaded(now, ledger);
        } else {
            // The peer has a different block at the checkpoint's height.
            return Ok(Download::Missing);
        }
        Ok(Download::Accepted)
    }

    /// Stops asking the peer on `link` for the checkpoint. If it is the inviter, `cause` becomes
    /// the reason why the application fails.
    fn on_download_failed(&mut self, link: LinkId, cause: LedgerProgress) {
        if let Some(peer) = self.peers.get_mut(&link) {
            debug!(peer = %peer.id, "peer cannot supply the checkpoint");
            peer.sync.lacks_checkpoint = true;
            if Some(peer.id) == self.inviter() {
                self.inviter_failure = Some(cause);
            }
        }
    }

    /// Handles a verified ledger that ends at the checkpoint of the owner or of the invitation.
    fn on_downloaded(&mut self, now: Now, ledger: Ledger) {
        self.fetch = None;
        let is_listed = ledger.state().member(&self.key.id).is_some();

        // A newcomer has nothing to lose by following its invitation. A member that has lost its
        // ledger could be led onto any member's branch, so its owner must confirm a recovery
        // (M-54.2).
        let Some(engine) = &mut self.engine else {
            return match CheckpointPreview::of_recoveries(&ledger) {
                Some(preview) if is_listed => self.stage(ledger, preview),
                _ => self.adopt(now, ledger),
            };
        };

        // The same holds for an applicant that already has a ledger, in which it is not a member:
        // it follows its invitation without confirmation, unless the new ledger lists it and is on
        // another branch.
        let has_invitation = self
            .applicant
            .as_ref()
            .is_some_and(|applicant| applicant.application.invitation.checkpoint() == ledger.tip());
        let changes_branch = is_listed && ledger.branch() != engine.ledger.branch();
        if has_invitation && !engine.is_member() && !changes_branch {
            return self.adopt(now, ledger);
        }

        // M-55.2: otherwise the owner must confirm the ledger, unless it reverts no block and adds
        // only certified ones.
        let height = engine.ledger.tip().height;
        let is_plain_extension = ledger.contains(engine.ledger.tip())
            && !ledger
                .blocks_after(height)
                .any(|committed| committed.block.is_recovery());
        if is_plain_extension || engine.ledger.contains(ledger.tip()) {
            // Block sync would append these blocks anyway. There are none if the local ledger
            // already contains the checkpoint.
            for committed in ledger.blocks_after(height) {
                let result = engine.append(now, committed.clone(), &mut self.out);
                invariant!(
                    result.is_ok(),
                    "a verified block is valid on the same parent"
                );
            }
            self.out
                .notify(MembershipEvent::CheckpointAdopted(ledger.tip()));
        } else {
            let preview = CheckpointPreview::new(&engine.ledger, &ledger);
            self.stage(ledger, preview);
        }
    }

    /// Keeps a downloaded `ledger` until the owner confirms its `preview` (M-55).
    fn stage(&mut self, ledger: Ledger, preview: CheckpointPreview) {
        self.staged = Some(StagedLedger::new(ledger, &preview));
        self.out
            .notify(MembershipEvent::CheckpointFetched(Box::new(preview)));
    }
}
