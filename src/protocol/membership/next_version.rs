//! The block encoding of the simulated next protocol version, which no other bot can decode.

use alloc::vec::Vec;

use bytes::Bytes;

use super::block::CommittedBlock;
use super::ledger::Ledger;
use super::message::payload_part;
use super::rules::PROTOCOL_VERSION;
use super::state::ProposalOutcome;

const TRAILER: &[u8] = b"a field of the next version";

/// Encodes a block of `ledger` in the version of its parent's state.
pub(super) fn encode(ledger: &Ledger, committed: &CommittedBlock) -> Bytes {
    // An Amend raises the version from the block after the one in which it has passed (M-67.1).
    let is_next = ledger.version() > PROTOCOL_VERSION
        && ledger.decisions().any(|decision| {
            decision.outcome == ProposalOutcome::Passed
                && decision.height < committed.block.height()
                && decision
                    .proposal
                    .change
                    .version_above(PROTOCOL_VERSION)
                    .is_some()
        });
    let trailer = if is_next { TRAILER } else { &[] };
    [&payload_part(committed)[..], trailer].concat().into()
}

/// Converts `blocks` to the real encoding, if a bot that implements `version` can read them.
pub(super) fn decode(version: u16, blocks: &[Bytes]) -> Vec<Bytes> {
    let convert = |block: &Bytes| match block.strip_suffix(TRAILER) {
        Some(rest) if version > PROTOCOL_VERSION => block.slice_ref(rest),
        _ => block.clone(),
    };
    blocks.iter().map(convert).collect()
}
