//! The invariants about the overlay and HEADs, which hold some time after the last fault.
//!
//! A *HEAD* is a member's signed status report. Each bot signs one about every five minutes, and
//! keeps the newest of every member. A *target* is a member with which a bot has chosen to keep a
//! link.

use alloc::format;
use core::time::Duration;

use super::links::LinkModel;
use super::{Invariant, Subjects, Verdict};
use crate::api::{self, LinkState};
use crate::protocol::overlay::TARGETS_PER_POOL;
use crate::sim::network::{BotRef, Network};

/// How long after a fault these invariants apply. Waiting for them earlier would make every test
/// that settles wait for minutes.
pub(super) const REPAIR_TIME: Duration = Duration::from_secs(600);
/// How long a HEAD may take to reach all bots. Relays delay a refresh by at most 80 s (H-7).
const HEAD_PROPAGATION: Duration = Duration::from_secs(90);

/// Checks that each of `bots` has every HEAD of the others that has had time to reach it.
pub(super) fn check_heads(net: &Network, subjects: &Subjects, bots: &[usize]) -> Verdict {
    // The age of the HEAD of `of` that `bot` has. A node's own time stands still between inputs.
    let age = |bot: usize, of: usize| {
        let node = net.node(BotRef(bot));
        let idle = net.local_time(bot).since(node.last_input_at());
        Some(node.heads().get(&net.id(BotRef(of)))?.age + idle)
    };

    for &author in bots {
        let Some(own) = age(author, author).filter(|_| subjects.is_honest(net, author)) else {
            continue;
        };
        for &bot in bots {
            let seen = age(bot, author);
            // `seen` and `own` are ages, so a much greater `seen` means an earlier HEAD. A bot may
            // lag behind a HEAD that is still propagating. Bots that have started together sign
            // together, so that can be true of all HEADs at once. The copy that the bot has must
            // then at least be younger than the last fault, which is `REPAIR_TIME` or more ago.
            let is_outdated = |seen| {
                seen > own + HEAD_PROPAGATION && (own > HEAD_PROPAGATION || seen >= REPAIR_TIME)
            };
            if seen.is_none_or(is_outdated) {
                let message = format!("lacks the latest HEAD of {}", subjects.name(author));
                return Invariant::HeadsConverge.violated(bot, message);
            }
        }
    }
    Ok(())
}

/// Checks that `bots` have closed their links to former targets (N-4).
pub(super) fn check_degree(net: &Network, links: &LinkModel, bots: &[usize]) -> Verdict {
    // The simulator has one transport, so a bot has two pools of targets and one bridge. Each of
    // the three may have one more link while it replaces a target. A search can have left as many
    // links as a pool has (N-7).
    let pools = 2 * (TARGETS_PER_POOL + 1);
    let bridge = 2;
    let limit = pools + bridge + TARGETS_PER_POOL + links.pinned;

    for &bot in bots {
        let peers = net.node(BotRef(bot)).peers();
        let is_dialled = |peer: &&api::Peer| peer.is_outbound && peer.state == LinkState::Open;
        let count = peers.iter().filter(is_dialled).count();
        if count > limit {
            let message = format!("has dialled {count} links, but needs at most {limit}");
            return Invariant::BoundedDegree.violated(bot, message);
        }
    }
    Ok(())
}
