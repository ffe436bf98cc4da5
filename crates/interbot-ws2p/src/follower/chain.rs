//! An in-memory store of the latest blocks of a Duniter blockchain.
//!
//! It checks that the blocks form a hash chain, but applies no rule of the currency.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::pool::Pool;
use crate::{BlockSource, Blockstamp, Document};

/// Number of recent blockchain blocks kept in memory. Duniter's main network produces about 2,000
/// per week.
pub(super) const MAX_STORED_BLOCKS: u64 = 1_000;
/// Number of blocks by which a fork must be ahead before the node switches to it, as in Duniter.
const FORK_SWITCH_LEAD: u64 = 3;

#[derive(Default)]
pub(super) struct Chain {
    blocks: BTreeMap<u64, Document>,
    /// Identities that are waiting to join Duniter's web of trust, with their certifications and
    /// membership requests.
    pub(super) pool: Pool,
}

/// The result of [`Chain::extend`].
#[derive(Debug, PartialEq)]
pub(super) enum ExtendOutcome {
    /// These blocks were added to the local blockchain, and the last one is its new tip.
    Extended(Vec<Document>),
    /// No received block was appended to the local blockchain, because all are already stored, or
    /// because the first new one does not match its content hash.
    AlreadyKnown,
    /// The received blocks were not adopted, because they belong to a fork that is not far enough
    /// ahead of the local blockchain to justify switching.
    ShortFork,
    /// The offered blocks cannot be attached, because the parent of the first new one is not in the
    /// local blockchain.
    MissingParent,
}

impl Chain {
    pub(super) fn newest(&self) -> Option<Blockstamp> {
        self.blocks.last_key_value().map(|(_, block)| block.stamp())
    }

    pub(super) fn oldest_number(&self) -> Option<u64> {
        self.blocks.keys().next().copied()
    }

    pub(super) fn contains(&self, stamp: &Blockstamp) -> bool {
        self.blocks
            .get(&stamp.number)
            .is_some_and(|block| block.stamp() == *stamp)
    }

    /// Returns whether the content of a new Duniter block must match the content hash that its
    /// issuer signed.
    ///
    /// Test networks may use made-up block content that does not match. The check is therefore
    /// required only if the oldest stored block passes it.
    pub(super) fn requires_verified_content(&self) -> bool {
        self.blocks
            .values()
            .next()
            .is_some_and(Document::is_content_verified)
    }

    /// Adds `blocks` to the local blockchain in order, and stops at the first that is not a child
    /// of the one before it.
    pub(super) fn extend(&mut self, blocks: Vec<Document>) -> ExtendOutcome {
        let requires_verified_content = self.requires_verified_content();
        let mut new: Vec<Document> = Vec::new();
        for block in blocks
            .into_iter()
            .skip_while(|block| self.contains(&block.stamp()))
        {
            let follows = new.last().is_none_or(|last| {
                let last = last.stamp();
                let next = block.stamp();
                last.number.checked_add(1) == Some(next.number)
                    && block.previous_hash() == Some(last.hash)
            });
            if !follows || (requires_verified_content && !block.is_content_verified()) {
                break;
            }
            new.push(block);
        }

        let (Some(first), Some(last)) = (new.first(), new.last()) else {
            return ExtendOutcome::AlreadyKnown;
        };
        let first_number = first.stamp().number;
        let last_number = last.stamp().number;

        // An empty chain can start anywhere.
        if let Some(newest) = self.newest() {
            let before = first_number
                .checked_sub(1)
                .and_then(|number| self.blocks.get(&number));
            let has_parent = before.map(|block| block.stamp().hash) == first.previous_hash();
            // The chain may have started in the middle of a branch that has since lost (WS-38).
            let replaces_all = first_number > 0 && Some(first_number) == self.oldest_number();
            if !has_parent && !replaces_all {
                return ExtendOutcome::MissingParent;
            }
            if first_number <= newest.number
                && last_number < newest.number.saturating_add(FORK_SWITCH_LEAD)
            {
                return ExtendOutcome::ShortFork;
            }
        }

        // On a fork, the new blocks replace the stored ones from the same height on.
        self.blocks.split_off(&first_number);
        self.blocks.extend(
            new.iter()
                .map(|block| (block.stamp().number, block.clone())),
        );
        while self.blocks.len() as u64 > MAX_STORED_BLOCKS {
            self.blocks.pop_first();
        }
        ExtendOutcome::Extended(new)
    }
}

impl BlockSource for Chain {
    fn current(&self) -> Option<u64> {
        self.newest().map(|newest| newest.number)
    }

    fn block(&self, number: u64) -> Option<&str> {
        self.blocks.get(&number).map(Document::json)
    }

    fn stamp(&self, number: u64) -> Option<Blockstamp> {
        self.blocks.get(&number).map(Document::stamp)
    }

    fn pending(&self, min_cert: u64) -> String {
        self.pool.to_json(min_cert)
    }
}
