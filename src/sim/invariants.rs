//! Safety and liveness properties that are checked against the bots' event histories at the end of
//! a simulation run.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::adversary::Attack;
use super::network::{BotRef, Network};
use super::voting_invariants::{check_agreement, check_removal_proofs, check_revocation};
use crate::identity::BotId;
use crate::node::Event;
use crate::protocol::broadcast::{Post, PostId};
use crate::protocol::link::LinkKind;
use crate::time::Instant;

/// A safety or liveness property that the simulator checks at every honest bot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Invariant {
    /// No post is delivered twice, even across restarts and the loss of stored state. The latter
    /// relies on dates (P-20), so it does not apply if the author is Byzantine, or if the monotonic
    /// clock of the author or of the receiver has gained time.
    AtMostOnce,
    /// The posts of each author are delivered at most once and in publication order, unless the bot
    /// lost stored state.
    FifoOrder,
    /// An honest bot never broadcasts two posts under the same post id.
    UniquePostIds,
    /// Every delivered post has a known author. If the author is honest, the delivered body is the
    /// one that it published.
    Authentic,
    /// Each link opens and closes at most once, two bots have at most one open member link, and a
    /// link that stays open loses no post of an honest author.
    LinkConsistency,
    /// No link delivers more posts than its message rate limit allows.
    RateLimited,
    /// After the injected faults end, all statically configured links reconnect, and a new post
    /// from each bot is delivered to the others.
    ///
    /// With the overlay, the post must reach all honest bots. Otherwise it must reach those that
    /// are connected to its author through honest bots.
    Recovers,
    /// No honest bot's attempt to publish a post fails, and every post reaches every bot, provided
    /// that author and receiver were up for the whole simulation run.
    CompleteDelivery,
    /// With the overlay enabled, every bot ends the run with the latest HEAD (signed status report)
    /// of every running honest bot.
    HeadsConverge,
    /// With the overlay enabled, all bots agree on the root of the spanning tree at the end of the
    /// run, and parent links form no cycle.
    SingleRoot,
    /// No bot has more than 14 open links at the end of the simulation run.
    BoundedDegree,
    /// Every value written to the replicated store is readable at all honest bots at the end of the
    /// run, if it became durable on an honest bot's disk that was not lost, and was not overwritten
    /// or deleted. Requires [`writes`](super::Scenario::writes).
    NoLostWrites,
    /// No overwritten or deleted value of the replicated store has reappeared at the end of the
    /// run. Requires [`writes`](super::Scenario::writes).
    NoResurrection,
    /// All honest bots have the same Merkle root at the end. Requires
    /// [`writes`](super::Scenario::writes) or [`data`](super::Scenario::data).
    DataConverges,
    /// Membership changes only as voted: every removal was requested by the simulated bot owners
    /// and has a valid [`Proof`](crate::membership::Proof), and every invited bot ends up a member.
    /// Requires [`voting`](super::Scenario::voting).
    MembershipIsVoted,
    /// No two bots ever commit different blocks at one height, and no honest bot signs conflicting
    /// consensus messages. Requires [`voting`](super::Scenario::voting).
    LedgersAgree,
    /// Members that lost their keys are removed, and a proposal made at the end of the run passes
    /// on every bot. Requires [`voting`](super::Scenario::voting).
    LedgerProgress,
    /// A bot that has executed a removal opens no member link with the removed key, and delivers
    /// none of that key's later posts. Requires [`voting`](super::Scenario::voting).
    Revocation,
    /// No simulated node panics or livelocks. This invariant is checked even if the
    /// scenario does not list it.
    NoPanic,
}

impl Invariant {
    /// The invariants that [`Scenario::new`](super::Scenario::new) checks. They are expected to
    /// hold under any faults.
    pub const DEFAULT: [Self; 5] = [
        Self::AtMostOnce,
        Self::UniquePostIds,
        Self::Authentic,
        Self::LinkConsistency,
        Self::Recovers,
    ];

    /// The invariants about join/leave voting, which require [`voting`](super::Scenario::voting).
    pub const VOTING: [Self; 4] = [
        Self::MembershipIsVoted,
        Self::LedgersAgree,
        Self::LedgerProgress,
        Self::Revocation,
    ];
}

/// A violation of an [`Invariant`] at one bot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{invariant:?} does not hold for bot {bot}: {message}")]
#[non_exhaustive]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// Index of the bot at which the invariant was violated, or 0 if the violation is not specific
    /// to one bot.
    pub bot: usize,
    /// The simulation time at which the invariant violation was observed.
    pub at: Instant,
    /// A description of the violation.
    pub message: String,
}

/// The posts that honest bots published during a simulation run, against which deliveries are
/// checked.
#[derive(Debug, Default)]
pub(super) struct PublishHistory {
    /// The post bodies that were published under each post id. An id can have several bodies,
    /// because a bot that crashes before persisting a post reuses the id.
    pub(super) posts: BTreeMap<PostId, Vec<Bytes>>,
    /// Maps the body of each post to its position in the simulation run's overall publication
    /// order.
    pub(super) order: BTreeMap<Bytes, usize>,
    /// The probe post that each bot published after all faults had ended, to test recovery.
    pub(super) probes: BTreeMap<usize, PostId>,
    /// Posts that a running honest bot refused to publish, as time, bot index and error.
    pub(super) rejected: Vec<(Instant, usize, String)>,
    /// Honest bots that refused to publish the probe post that tests recovery at the end of the
    /// run.
    pub(super) rejected_probes: BTreeSet<usize>,
}

/// Checks `invariants` at every honest bot, and returns the violations in bot order.
pub(super) fn check_invariants(
    net: &Network,
    invariants: &[Invariant],
    published: &PublishHistory,
    dials: &[(BotRef, BotRef)],
) -> Vec<Violation> {
    let mut violations = Vec::new();
    let honest: Vec<BotRef> = net
        .bots()
        .filter(|bot| net.attack(*bot).is_none())
        .collect();
    let components = connected_components(net, &honest);
    let delivered: Vec<BTreeSet<PostId>> = net.bots().map(|bot| delivered_ids(net, bot)).collect();
    for bot in &honest {
        for invariant in invariants {
            let is_final_state_check = matches!(
                invariant,
                Invariant::Recovers
                    | Invariant::CompleteDelivery
                    | Invariant::HeadsConverge
                    | Invariant::SingleRoot
                    | Invariant::BoundedDegree
                    | Invariant::MembershipIsVoted
            );
            if is_final_state_check && !net.is_up(*bot) {
                continue;
            }
            let found = match invariant {
                Invariant::AtMostOnce => check_at_most_once(net, *bot),
                Invariant::FifoOrder => check_fifo_order(net, *bot, published),
                Invariant::UniquePostIds => check_unique_post_ids(net, *bot),
                Invariant::Authentic => check_authentic(net, *bot, published),
                Invariant::LinkConsistency => check_link_events(net, *bot)
                    .or_else(|| check_links_lose_no_posts(net, *bot, &delivered)),
                Invariant::RateLimited => check_rate_limit(net, *bot),
                Invariant::Recovers => check_links_restored(net, *bot, dials)
                    .or_else(|| check_probes_delivered(net, *bot, published, &components)),
                Invariant::CompleteDelivery => check_complete_delivery(net, *bot, published),
                Invariant::HeadsConverge => check_heads_converge(net, *bot, &honest),
                Invariant::SingleRoot => check_single_root(net, *bot, &honest),
                Invariant::BoundedDegree => check_bounded_degree(net, *bot),
                Invariant::MembershipIsVoted => check_removal_proofs(net, *bot),
                Invariant::LedgersAgree => check_agreement(net, *bot),
                Invariant::Revocation => check_revocation(net, *bot),
                // Checked by `DataModel`, `VotingModel` and the runner.
                Invariant::NoLostWrites
                | Invariant::NoResurrection
                | Invariant::DataConverges
                | Invariant::LedgerProgress
                | Invariant::NoPanic => None,
            };
            if let Some((at, message)) = found {
                violations.push(Violation {
                    invariant: *invariant,
                    bot: bot.0,
                    at,
                    message,
                });
            }
        }
    }
    violations
}

/// The result of checking one invariant: the time and description of a violation, or `None` if the
/// invariant holds.
pub(super) type Finding = Option<(Instant, String)>;

fn delivered_ids(net: &Network, bot: BotRef) -> BTreeSet<PostId> {
    net.posts(bot).iter().map(Post::id).collect()
}

/// Checks that a simulated bot delivered no post twice. A post that the bot cannot date may be
/// repeated if the bot lost its stored state between the two deliveries.
fn check_at_most_once(net: &Network, bot: BotRef) -> Finding {
    let has_sound_clock = |index: usize| !net.hosts[index].cold.has_gained_time;
    let can_date = |author: &BotId| {
        net.index_by_id.get(author).is_some_and(|&index| {
            net.attack(BotRef(index)).is_none() && has_sound_clock(index) && has_sound_clock(bot.0)
        })
    };
    let mut seen = BTreeSet::new();
    net.storage_epochs(bot).find_map(|epoch| {
        seen.retain(|id: &PostId| can_date(&id.author));
        epoch.iter().find_map(|(at, event)| match event {
            Event::Post { post, .. } if !seen.insert(post.id()) => {
                Some((*at, format!("post {:?} was delivered twice", post.id())))
            }
            _ => None,
        })
    })
}

fn check_fifo_order(net: &Network, bot: BotRef, published: &PublishHistory) -> Finding {
    net.storage_epochs(bot).find_map(|epoch| {
        let mut last = BTreeMap::new();
        epoch.iter().find_map(|(at, event)| {
            let Event::Post { post, .. } = event else {
                return None;
            };
            let number = *published.order.get(&post.body())?;
            let before = last
                .insert(post.id().author, number)
                .filter(|before| *before >= number)?;
            Some((
                *at,
                format!(
                    "post {number} ({:?}) was delivered after post {before}",
                    post.id()
                ),
            ))
        })
    })
}

fn check_unique_post_ids(net: &Network, bot: BotRef) -> Finding {
    let mut published_ids = BTreeSet::new();
    net.events(bot).iter().find_map(|(at, event)| match event {
        Event::Published { id } if !published_ids.insert(*id) => {
            Some((*at, format!("two posts were sent with id {id:?}")))
        }
        _ => None,
    })
}

fn check_authentic(net: &Network, bot: BotRef, published: &PublishHistory) -> Finding {
    net.events(bot).iter().find_map(|(at, event)| {
        let Event::Post { post, .. } = event else {
            return None;
        };
        let author = net.index_by_id.get(&post.id().author).copied();
        let honest = author.is_some_and(|author| net.attack(BotRef(author)).is_none());
        let known = published
            .posts
            .get(&post.id())
            .is_some_and(|bodies| bodies.contains(&post.body()));
        let is_forged = author.is_none() || (honest && !known);
        is_forged.then(|| {
            (
                *at,
                format!(
                    "post {:?} was not published with the delivered body",
                    post.id()
                ),
            )
        })
    })
}

fn check_link_events(net: &Network, bot: BotRef) -> Finding {
    net.incarnations(bot).find_map(|incarnation| {
        let (mut open, mut closed) = (BTreeMap::new(), BTreeSet::new());
        incarnation.iter().find_map(|(at, event)| {
            let message = match event {
                Event::LinkUp { link, .. } if closed.contains(link) => {
                    format!("{link:?} opened after it closed")
                }
                Event::LinkUp {
                    link,
                    peer,
                    kind: LinkKind::Member,
                    ..
                } => {
                    if open.values().any(|other| other == peer) {
                        format!("{link:?} is a second link with {peer:?}")
                    } else {
                        open.insert(*link, *peer);
                        return None;
                    }
                }
                Event::LinkDown { link, .. } => {
                    open.remove(link);
                    if closed.insert(*link) {
                        return None;
                    }
                    format!("{link:?} closed twice")
                }
                Event::Post { link, .. } if !open.contains_key(link) && !closed.contains(link) => {
                    format!("a post arrived on {link:?}, which never opened")
                }
                _ => return None,
            };
            Some((*at, message))
        })
    })
}

/// The invariant checks ignore undelivered posts that were sent within this time of the end of a
/// simulation run, because a 1 MiB send queue drains slowly on a slow network.
const MAX_TRANSIT_TIME: Duration = Duration::from_secs(55);
/// The time that the invariant checks allow a bot between receiving a post and delivering it to the
/// application, for reordering and persisting.
const MAX_DELIVERY_DELAY: Duration = Duration::from_secs(10);

/// The time after a start in which a bot may take a new post for one from before that start.
const HORIZON_UNCERTAINTY: Duration = Duration::from_secs(370);

/// Checks that open links lose no posts. It is a violation if `bot` published or received an honest
/// author's post while linked to an honest peer, the link stayed open, and the peer never delivered
/// the post.
fn check_links_lose_no_posts(
    net: &Network,
    bot: BotRef,
    delivered: &[BTreeSet<PostId>],
) -> Finding {
    let is_honest = |index: usize| net.attack(BotRef(index)).is_none();
    // A bot that lost its stored state accepts replayed posts, which its peers rightly drop.
    let replayed = net
        .bots()
        .any(|bot| net.attack(bot) == Some(Attack::Replayer));
    if replayed || !net.is_up(bot) {
        return None;
    }
    let since = open_since(net, bot);
    let incarnation = net.incarnations(bot).last().unwrap_or(&[]);
    for (peer, local_since) in &since {
        let Some(peer_index) = net
            .index_by_id
            .get(peer)
            .copied()
            .filter(|peer_index| net.is_up(BotRef(*peer_index)))
        else {
            continue;
        };
        let Some(peer_since) = open_since(net, BotRef(peer_index))
            .get(&net.id(bot))
            .copied()
        else {
            continue;
        };
        let from = (*local_since).max(peer_since) + MAX_DELIVERY_DELAY;
        for (at, event) in incarnation {
            let id = match event {
                Event::Published { id } => *id,
                Event::Post { post, .. } => post.id(),
                _ => continue,
            };
            let author = net
                .index_by_id
                .get(&id.author)
                .copied()
                .filter(|author| is_honest(*author));
            let in_time = *at > from && *at + MAX_TRANSIT_TIME <= net.now();
            if author.is_some_and(|author| author != peer_index)
                && in_time
                && !delivered[peer_index].contains(&id)
                && !may_have_skipped(net, peer_index, id, *at)
            {
                return Some((
                    *at,
                    format!(
                        "bot {peer_index} did not deliver {id:?} although the link stayed open"
                    ),
                ));
            }
        }
    }
    None
}

/// Returns `true` if the protocol allowed a simulated peer to skip the post `id`, so that the
/// missing delivery is not an invariant violation.
///
/// That is the case if it had delivered a later post of the same author by `deadline`, or if the
/// post predates its last restart, so that it may have persisted its cursor and then crashed. It is
/// also the case if it reported a gap for that author soon after a restart.
fn may_have_skipped(net: &Network, peer_index: usize, id: PostId, deadline: Instant) -> bool {
    let is_later = |post: &Post| post.id().author == id.author && post.id() > id;
    let incarnation = net.incarnations(BotRef(peer_index)).last().unwrap_or(&[]);
    let mut before = incarnation.iter().take_while(|(at, _)| *at <= deadline);
    let is_earlier_publication = |(at, event): &&(Instant, Event)| {
        matches!(event, Event::Published { id: published_id } if *published_id == id)
            && incarnation.first().is_some_and(|(start, _)| at < start)
    };
    // P-20: a clock jump can make a post seem older than a recent restart.
    let is_reported = incarnation.iter().any(|(at, event)| {
        matches!(event, Event::PostGap { author, .. } if *author == id.author)
            && *at <= deadline + MAX_DELIVERY_DELAY
            && deadline < incarnation[0].0 + HORIZON_UNCERTAINTY
    });
    is_reported
        || before.any(|(_, event)| matches!(event, Event::Post { post, .. } if is_later(post)))
        || net.index_by_id.get(&id.author).is_some_and(|author| {
            net.incarnations(BotRef(*author))
                .flatten()
                .any(|entry| is_earlier_publication(&entry))
        })
}

/// Returns the peers that `bot` is linked with at the end of the run, and when each link opened.
fn open_since(net: &Network, bot: BotRef) -> BTreeMap<BotId, Instant> {
    let mut open: BTreeMap<BotId, Instant> = BTreeMap::new();
    for (at, event) in net.incarnations(bot).last().unwrap_or(&[]) {
        match event {
            Event::LinkUp {
                peer,
                kind: LinkKind::Member,
                ..
            } => {
                open.insert(*peer, *at);
            }
            Event::LinkDown {
                peer: Some(peer), ..
            } if !net.peers(bot).contains(peer) => {
                open.remove(peer);
            }
            _ => {}
        }
    }
    open
}

/// Checks that no link delivered more posts than its token bucket permits. The bound is the tokens
/// refilled during the link's lifetime, plus five times the burst size (one initial burst and four
/// of allowed debt).
fn check_rate_limit(net: &Network, bot: BotRef) -> Finding {
    let rate = net.hosts[bot.0].cold.config.limits.link_message_rate;
    net.incarnations(bot).find_map(|incarnation| {
        let mut links = BTreeMap::new();
        incarnation.iter().find_map(|(at, event)| match event {
            Event::LinkUp { link, .. } => {
                links.insert(*link, (*at, 0_u64));
                None
            }
            Event::Post { link, .. } => {
                let (since, count) = links.get_mut(link)?;
                *count += 1;
                let seconds = at.since(*since).as_secs() + 1;
                let max = 5 * u64::from(rate.burst) + u64::from(rate.per_second) * seconds;
                (*count > max).then(|| {
                    (
                        *at,
                        format!(
                            "{link:?} delivered {count} posts in {seconds} s, but the limit is \
                             {max}"
                        ),
                    )
                })
            }
            _ => None,
        })
    })
}

fn check_links_restored(net: &Network, bot: BotRef, dials: &[(BotRef, BotRef)]) -> Finding {
    let is_responsive = |bot: BotRef| {
        !matches!(
            net.attack(bot),
            Some(Attack::Silent | Attack::SlowLoris | Attack::FastClock)
        )
    };
    let missing = dials.iter().find(|(from, to)| {
        *from == bot && is_responsive(*to) && !net.peers(bot).contains(&net.id(*to))
    });
    missing.map(|(_, to)| {
        (
            net.now(),
            format!("the link to bot {} was not restored", to.0),
        )
    })
}

fn check_probes_delivered(
    net: &Network,
    bot: BotRef,
    published: &PublishHistory,
    components: &[usize],
) -> Finding {
    if published.rejected_probes.contains(&bot.0) {
        return Some((
            net.now(),
            "publishing failed after the network had settled".into(),
        ));
    }
    let delivered = delivered_ids(net, bot);
    let missing = published.probes.iter().find(|(author, id)| {
        **author != bot.0 && components[**author] == components[bot.0] && !delivered.contains(*id)
    });
    missing.map(|(author, _)| {
        (
            net.now(),
            format!("the probe post of bot {author} was not delivered"),
        )
    })
}

fn check_complete_delivery(net: &Network, bot: BotRef, published: &PublishHistory) -> Finding {
    if let Some((at, _, reason)) = published
        .rejected
        .iter()
        .find(|(_, author, _)| *author == bot.0)
    {
        return Some((*at, format!("publishing failed: {reason}")));
    }
    let was_up = |bot: BotRef| net.is_up(bot) && net.incarnations(bot).count() == 1;
    if !was_up(bot) {
        return None;
    }
    let delivered = delivered_ids(net, bot);
    let missing: Vec<_> = published
        .posts
        .keys()
        .filter(|id| id.author != net.id(bot) && !delivered.contains(*id))
        .filter(|id| {
            net.index_by_id
                .get(&id.author)
                .is_some_and(|index| was_up(BotRef(*index)))
        })
        .collect();
    let first = missing.first()?;
    Some((
        net.now(),
        format!(
            "{} posts were not delivered, starting with {first:?}",
            missing.len()
        ),
    ))
}

/// The time in seconds that the invariant checks allow for a member's signed status report (HEAD)
/// to reach all bots. Anti-entropy runs at least every 72 s (H-15).
const HEAD_PROPAGATION_SECS: u64 = 90;
/// The maximum number of links that the invariant checks allow one bot to have in a simulated
/// overlay (N-3, N-5).
///
/// In hub mode these are 2 × 3 children, a parent, and 3 outbound and 4 inbound standby links. The
/// limit of 2 × 6 neighbours in p2p mode is lower.
const MAX_LINKS: usize = 14;

fn check_heads_converge(net: &Network, bot: BotRef, honest: &[BotRef]) -> Finding {
    let heads = net.node(bot).heads();
    honest
        .iter()
        .filter(|other| net.is_up(**other))
        .find_map(|other| {
            let own = net.node(*other).heads().get(&net.id(*other))?;
            let known_version = heads.get(&net.id(*other)).map(|seen| seen.head.version());
            let is_stale = own.age.as_secs() > HEAD_PROPAGATION_SECS
                && known_version != Some(own.head.version());
            let message = || {
                format!(
                    "the HEAD of bot {} has version {known_version:?}, expected {:?}",
                    other.0,
                    own.head.version()
                )
            };
            is_stale.then(|| (net.now(), message()))
        })
}

fn check_single_root(net: &Network, bot: BotRef, honest: &[BotRef]) -> Finding {
    let root = |bot: BotRef| Some(net.node(bot).overlay()?.root());
    let first = honest.iter().find(|other| net.is_up(**other))?;
    if root(bot) != root(*first) {
        return Some((
            net.now(),
            format!(
                "overlay root {:?} differs from root {:?} of bot {}",
                root(bot),
                root(*first),
                first.0
            ),
        ));
    }
    let mut current = bot;
    for _ in honest {
        let parent = net.node(current).overlay()?.parent()?;
        current = net
            .index_by_id
            .get(&parent)
            .copied()
            .map(BotRef)
            .filter(|parent| net.is_up(*parent))?;
    }
    Some((net.now(), "parent links form a cycle".into()))
}

fn check_bounded_degree(net: &Network, bot: BotRef) -> Finding {
    let links = net.peers(bot).len();
    (links > MAX_LINKS).then(|| {
        (
            net.now(),
            format!("{links} links are open, but the limit is {MAX_LINKS}"),
        )
    })
}

/// Computes the connected components of the honest bots, labelling each bot with the lowest bot
/// index in its component.
///
/// With the overlay, all bots are required to be connected, so all get label 0.
fn connected_components(net: &Network, honest: &[BotRef]) -> Vec<usize> {
    if honest
        .iter()
        .any(|bot| net.is_up(*bot) && net.node(*bot).overlay().is_some())
    {
        return alloc::vec![0; net.bots().count()];
    }
    let mut component: Vec<usize> = (0..net.bots().count()).collect();
    let mut links = Vec::new();
    for bot in honest {
        for peer in net.peers(*bot) {
            let peer = net
                .index_by_id
                .get(&peer)
                .copied()
                .filter(|peer| net.attack(BotRef(*peer)).is_none());
            if let Some(peer) = peer {
                links.push((bot.0, peer));
            }
        }
    }
    loop {
        let before = component.clone();
        for (a, b) in &links {
            let min = component[*a].min(component[*b]);
            (component[*a], component[*b]) = (min, min);
        }
        if component == before {
            return component;
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    #[test]
    fn post_is_repeated_after_storage_loss_only_if_the_monotonic_clock_jumps() {
        for (jump_ms, deliveries) in [(0, 1), (100_000, 2)] {
            let mut net = Network::new(1);
            let bots = net.add_members("test", 2);
            let (author, reader) = (bots[0], bots[1]);
            net.dial(reader, author);
            net.run_for(Duration::from_secs(5));
            net.publish(author, b"once").expect("not busy");
            net.run_for(Duration::from_secs(10));

            net.replace_disk(reader, true);
            net.restart(reader);
            net.jump_clock(reader, jump_ms);
            net.dial(reader, author);
            net.run_for(Duration::from_secs(60));
            assert_eq!(net.posts(reader).len(), deliveries, "jump of {jump_ms} ms");
            assert_eq!(check_at_most_once(&net, reader), None);

            // With a sound clock, the invariant does not tolerate the repetition.
            net.hosts[reader.0].cold.has_gained_time = false;
            assert_eq!(check_at_most_once(&net, reader).is_some(), deliveries > 1);
        }
    }
}
