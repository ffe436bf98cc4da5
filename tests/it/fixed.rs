//! Helpers for tests of communities with a fixed member list, whose links the test dials.

use std::time::Duration;

use interbot::BotId;
use interbot::api::RequestId;
use interbot::internal::node::Event;
use interbot::link::CloseReason;
use interbot::sim::{BotRef, Network};

use crate::unadvertised;

const SECOND: Duration = Duration::from_secs(1);

/// Connects `count` bots as a binary tree, in which each bot dials its parent.
pub(crate) fn tree(seed: u64, count: usize) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    let bots = net.open_fixed("test", count, unadvertised);
    for index in 1..count {
        net.dial(bots[index], bots[(index - 1) / 2]);
    }
    net.run_for(5 * SECOND);
    (net, bots)
}

pub(crate) fn seqs(net: &Network, bot: BotRef, author: BotId) -> Vec<u64> {
    net.posts(bot)
        .iter()
        .map(|post| post.id())
        .filter(|id| id.author == author)
        .map(|id| id.seq)
        .collect()
}

pub(crate) fn close_reasons(net: &Network, bot: BotRef) -> Vec<CloseReason> {
    let reasons = net.events(bot).iter().filter_map(|(_, event)| match event {
        Event::LinkDown { reason, .. } => Some(*reason),
        _ => None,
    });
    reasons.collect()
}

/// Creates a simulated network of `count` members without any links.
pub(crate) fn unlinked(seed: u64, count: usize) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    let bots = net.open_fixed("test", count, unadvertised);
    (net, bots)
}

/// Returns the number of `requests` that `bot` has answered with success.
pub(crate) fn succeeded(net: &Network, bot: BotRef, requests: &[RequestId]) -> usize {
    let responses = requests.iter().filter_map(|id| net.response(bot, *id));
    responses.filter(|result| result.is_ok()).count()
}
