//! The invariants about the overlay and HEADs, which hold some time after the last fault.

use alloc::format;
use core::time::Duration;

use super::links::LinkModel;
use super::{Invariant, Subjects, Verdict};
use crate::api;
use crate::protocol::overlay::{OverlayConfig, Topology};
use crate::sim::network::{BotRef, Network};

/// How long after a fault these invariants apply. Waiting for them earlier would make every test
/// that settles wait for minutes.
pub(super) const REPAIR_TIME: Duration = Duration::from_secs(600);
/// How long a HEAD may take to reach all bots. Anti-entropy runs at least every 72 s (H-15).
const HEAD_PROPAGATION_MS: u64 = 90_000;

/// Returns the most links that a bot with this overlay keeps (N-3, N-5).
pub(super) fn max_links(overlay: &OverlayConfig) -> usize {
    match overlay.topology {
        // Twice the children, a parent, and three outbound and four inbound standby links.
        Topology::Hub => 2 * usize::from(overlay.children) + 8,
        // Twice the six neighbours, and a link for discovery in each direction.
        _ => 14,
    }
}

/// Checks that each of `bots` has every HEAD of the others that has had time to reach it.
pub(super) fn check_heads(net: &mut Network, subjects: &Subjects, bots: &[usize]) -> Verdict {
    let age = |net: &mut Network, bot: usize, of: usize| {
        let member = format!("{}", net.id(BotRef(of)));
        net.query(BotRef(bot), api::GetMember { member })?
            .ok()?
            .head_age_ms
    };
    for &author in bots {
        let Some(own) = age(net, author, author).filter(|_| subjects.is_honest(net, author)) else {
            continue;
        };
        for &bot in bots {
            let seen = age(net, bot, author);
            let is_outdated = |seen| own > HEAD_PROPAGATION_MS && seen > own + HEAD_PROPAGATION_MS;
            if seen.is_none_or(is_outdated) {
                let message = format!("lacks the latest HEAD of {}", subjects.name(author));
                return Invariant::HeadsConverge.violated(bot, message);
            }
        }
    }
    Ok(())
}

/// Checks that `bots` form one tree. No request shows the tree, so this reads the overlay's state.
pub(super) fn check_root(net: &Network, subjects: &Subjects, bots: &[usize]) -> Verdict {
    let overlay = |bot: usize| net.node(BotRef(bot)).overlay();
    let parent = |bot: &usize| {
        let parent = net.index_by_id.get(&overlay(*bot).parent()?).copied();
        parent.filter(|parent| bots.contains(parent))
    };
    for &bot in bots {
        if overlay(bot).root() != overlay(bots[0]).root() {
            let message = format!("has another root than {}", subjects.name(bots[0]));
            return Invariant::SingleRoot.violated(bot, message);
        }
        if core::iter::successors(Some(bot), parent)
            .nth(bots.len())
            .is_some()
        {
            return Invariant::SingleRoot.violated(bot, "has ancestors that form a cycle");
        }
    }
    Ok(())
}

pub(super) fn check_degree(
    net: &Network,
    subjects: &Subjects,
    links: &LinkModel,
    bots: &[usize],
) -> Verdict {
    for &bot in bots {
        let (count, limit) = (net.peers(BotRef(bot)).len(), subjects.bots[bot].max_links);
        if count > limit + links.pinned {
            let message = format!("has {count} links, but needs at most {limit}");
            return Invariant::BoundedDegree.violated(bot, message);
        }
    }
    Ok(())
}
