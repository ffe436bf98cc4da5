//! The bytes that a large community sends in order to commit one block.

use super::*;

const VOTERS: usize = 50;
/// The limit for all traffic of all nodes, including that of the other protocols.
const MAX_BYTES: u64 = 5_000_000;

/// Commits one block, and returns the bytes that all nodes have sent meanwhile. `step` advances the
/// simulation, and is called until all nodes have the block and ten more seconds have passed.
fn bytes_for_one_block(community: &mut Community, mut step: impl FnMut(&mut Community)) -> u64 {
    let sent = |community: &Community| -> u64 {
        (0..VOTERS)
            .map(|index| community.node(index).stats().sent_bytes)
            .sum()
    };
    let (before, started) = (sent(community), community.net.now());
    let height = community.ledger(0).tip().height + 1;
    community.submit(height as usize, api::Resign::new());
    while (0..VOTERS).any(|index| community.ledger(index).tip().height < height) {
        assert!(
            community.net.now() < started + 5 * MINUTE,
            "{}",
            community.describe()
        );
        step(community);
    }
    let committed_at = community.net.now();
    while community.net.now() < committed_at + 10 * SECOND {
        step(community);
    }
    let bytes = sent(community) - before;
    let block = community.ledger(0).blocks_after(height - 1).next();
    let round = block.and_then(|block| Some(block.certificate.as_ref()?.round));
    println!(
        "{bytes} bytes in {:?}, round {round:?}",
        committed_at.since(started)
    );
    bytes
}

#[test]
fn block_among_50_voters_costs_under_5_mb_even_if_overloaded() {
    let mut community = Community::new(VOTERS);
    let bytes = bytes_for_one_block(&mut community, |community| community.run(SECOND / 10));
    assert!(bytes < MAX_BYTES, "{bytes} bytes on idle hosts");

    // All nodes share a computer that runs each of them for 100 ms per second, with a slow disk.
    community.net.set_disk_latency(SECOND / 4);
    let mut turn = 0;
    let bytes = bytes_for_one_block(&mut community, |community| {
        turn += 1;
        for index in (0..VOTERS).filter(|index| (index + turn) % 10 == 0) {
            community.net.pause(bot(index), 9 * SECOND / 10);
        }
        community.run(SECOND / 10);
    });
    assert!(bytes < MAX_BYTES, "{bytes} bytes on overloaded hosts");
}
