//! Invariants that every run must keep.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::adversary::Attack;
use super::network::{BotRef, Network};
use crate::identity::BotId;
use crate::node::Event;
use crate::protocol::broadcast::{Post, PostId};
use crate::time::Instant;

/// Something that must hold of every honest bot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Invariant {
    /// No post is shown twice, whenever the bot restarts, as long as it has its records.
    AtMostOnce,
    /// The same, and posts of one author come in its order.
    FifoOrder,
    /// An author never lets two posts leave under one name.
    UniquePostIds,
    /// What is handed over is what its author published, if the author is honest.
    Authentic,
    /// A link is told to be open once, then to be closed once; two bots have one link; and a link that stays open loses no
    /// post of an honest author.
    LinkConsistency,
    /// No link brings a bot more posts than its budget allows.
    RateLimited,
    /// When nothing goes wrong any more all links come back, and a post of each reaches all who are linked by honest bots; all
    /// of them, where they find their neighbours themselves.
    Recovers,
    /// Every post of an honest bot is taken for publishing and reaches all honest bots; those that were up all the time.
    CompleteDelivery,
    /// Bots that find their neighbours themselves: each has the newest HEAD of each.
    HeadsConverge,
    /// They are one tree or one graph, named after one member, and nobody's way up leads in a circle.
    SingleRoot,
    /// Nobody has more links than its kind of network needs.
    BoundedDegree,
    /// Shared values that some honest bot had, and that nobody ended, are at all honest bots in the end.
    NoLostWrites,
    /// None that somebody changed or deleted can be read again in the end.
    NoResurrection,
    /// All honest bots have the same data in the end.
    DataConverges,
    /// Nobody is out whom the others did not vote out, and some member can prove it; who is welcome is in in the end.
    MembershipIsVoted,
    /// All members tell one story, and what they are asked in the end is decided.
    LedgerProgress,
    /// No machine panics, and none makes its host spin. Looked for always, whether it is asked for or not.
    NoPanic,
}

impl Invariant {
    /// Those that hold whatever goes wrong.
    pub const DEFAULT: [Self; 5] = [
        Self::AtMostOnce,
        Self::UniquePostIds,
        Self::Authentic,
        Self::LinkConsistency,
        Self::Recovers,
    ];
}

/// A check that did not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{invariant:?} does not hold for bot {bot}: {message}")]
#[non_exhaustive]
pub struct Violation {
    /// Which.
    pub invariant: Invariant,
    /// For whom.
    pub bot: usize,
    /// When it showed.
    pub at: Instant,
    /// What was seen.
    pub message: String,
}

/// What the application side of a run remembers.
#[derive(Debug, Default)]
pub(super) struct PublishHistory {
    /// Every post that was accepted for publishing, by name.
    pub(super) posts: BTreeMap<PostId, Vec<Bytes>>,
    /// When each body was published, by the number of posts before it.
    pub(super) order: BTreeMap<Bytes, usize>,
    /// The last posts of all, which show whether the network healed.
    pub(super) probes: BTreeMap<usize, PostId>,
    /// Posts that honest bots, up and not paused, did not take: when, whose, and why.
    pub(super) rejected: Vec<(Instant, usize, String)>,
    /// Honest bots whose last post was not taken.
    pub(super) rejected_probes: BTreeSet<usize>,
}

/// All failures, of the first bots first.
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
    let delivered: Vec<BTreeSet<PostId>> = net
        .bots()
        .map(|bot| {
            net.posts(bot)
                .iter()
                .map(crate::protocol::broadcast::Post::id)
                .collect()
        })
        .collect();
    for bot in &honest {
        for invariant in invariants {
            let is_final_state_check = matches!(
                invariant,
                Invariant::Recovers
                    | Invariant::CompleteDelivery
                    | Invariant::HeadsConverge
                    | Invariant::SingleRoot
                    | Invariant::BoundedDegree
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
                // Models of their own look at shared data and votes.
                Invariant::NoLostWrites
                | Invariant::NoResurrection
                | Invariant::DataConverges
                | Invariant::MembershipIsVoted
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

type Finding = Option<(Instant, String)>;

/// A bot that still has its records remembers what it showed.
fn check_at_most_once(net: &Network, bot: BotRef) -> Finding {
    net.storage_epochs(bot).find_map(|epoch| {
        let mut seen = BTreeSet::new();
        epoch.iter().find_map(|(at, event)| match event {
            Event::Post { post, .. } if !seen.insert(post.id()) => {
                Some((*at, format!("{:?} came twice", post.id())))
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
                format!("post {number}, {:?}, came after {before}", post.id()),
            ))
        })
    })
}

fn check_unique_post_ids(net: &Network, bot: BotRef) -> Finding {
    let mut published_ids = BTreeSet::new();
    net.events(bot).iter().find_map(|(at, event)| match event {
        Event::Published { id } if !published_ids.insert(*id) => {
            Some((*at, format!("two posts left as {id:?}")))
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
        // What a bot's program posts by itself is known to nobody else.
        let author_has_app = author.is_some_and(|author| net.hosts[author].app.is_some());
        let known = published
            .posts
            .get(&post.id())
            .map_or(author_has_app, |bodies| bodies.contains(&post.body()));
        let is_forged = author.is_none() || (honest && !known);
        is_forged.then(|| {
            (
                *at,
                format!("{:?} was never published like this", post.id()),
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
                    format!("{link:?} opened after its end")
                }
                Event::LinkUp { link, peer, .. } => {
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
                    format!("{link:?} ended twice")
                }
                Event::Post { link, .. } if !open.contains_key(link) && !closed.contains(link) => {
                    format!("a post came by {link:?}, which never was open")
                }
                _ => return None,
            };
            Some((*at, message))
        })
    })
}

/// How long before the end a post must have left to be expected: a queue of 1 MiB takes its time on a thin line.
const MAX_TRANSIT_TIME: Duration = Duration::from_secs(55);
/// How long after it came a post may be shown: those before it are waited for, and the disk.
const MAX_DELIVERY_DELAY: Duration = Duration::from_secs(10);

/// A post of an honest author that this bot had while a link with another honest bot was open at both ends, and that the
/// other never got though the link stayed open to the end.
fn check_links_lose_no_posts(
    net: &Network,
    bot: BotRef,
    delivered: &[BTreeSet<PostId>],
) -> Finding {
    let is_honest = |at: usize| net.attack(BotRef(at)).is_none();
    // Old posts that come again are new to a bot that lost its records, and old to its neighbours.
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
                        "bot {peer_index} never got {id:?}, though the link with it stayed open"
                    ),
                ));
            }
        }
    }
    None
}

/// Whether a bot may have passed over a post that came to it by then: it had shown a later one of the same author, or may have taken it
/// down just before its last crash, and never shown.
fn may_have_skipped(net: &Network, peer_index: usize, id: PostId, deadline: Instant) -> bool {
    let is_later = |post: &Post| post.id().author == id.author && post.id() > id;
    let incarnation = net.incarnations(BotRef(peer_index)).last().unwrap_or(&[]);
    let mut before = incarnation.iter().take_while(|(at, _)| *at <= deadline);
    let is_earlier_publication = |(at, event): &&(Instant, Event)| {
        matches!(event, Event::Published { id: published_id } if *published_id == id)
            && incarnation.first().is_some_and(|(start, _)| at < start)
    };
    before.any(|(_, event)| matches!(event, Event::Post { post, .. } if is_later(post)))
        || net.index_by_id.get(&id.author).is_some_and(|author| {
            net.incarnations(BotRef(*author))
                .flatten()
                .any(|entry| is_earlier_publication(&entry))
        })
}

/// Peers with which a link is open at the end, and since when.
fn open_since(net: &Network, bot: BotRef) -> BTreeMap<BotId, Instant> {
    let mut open: BTreeMap<BotId, Instant> = BTreeMap::new();
    for (at, event) in net.incarnations(bot).last().unwrap_or(&[]) {
        match event {
            Event::LinkUp { peer, .. } => {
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

/// More posts by one link than its budget and the debt that it may run up: four bursts, then it is closed.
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
                            "{count} posts in {seconds} s by {link:?}, at most {max} are allowed"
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
    missing.map(|(_, to)| (net.now(), format!("no link to bot {}", to.0)))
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
            "it did not take its last post for publishing".into(),
        ));
    }
    let delivered: BTreeSet<PostId> = net
        .posts(bot)
        .iter()
        .map(crate::protocol::broadcast::Post::id)
        .collect();
    let missing = published.probes.iter().find(|(author, id)| {
        **author != bot.0 && components[**author] == components[bot.0] && !delivered.contains(*id)
    });
    missing.map(|(author, _)| {
        (
            net.now(),
            format!("the last post of bot {author} did not come"),
        )
    })
}

fn check_complete_delivery(net: &Network, bot: BotRef, published: &PublishHistory) -> Finding {
    if let Some((at, _, reason)) = published
        .rejected
        .iter()
        .find(|(_, author, _)| *author == bot.0)
    {
        return Some((
            *at,
            format!("a post was not taken for publishing: {reason}"),
        ));
    }
    let was_up = |bot: BotRef| net.is_up(bot) && net.incarnations(bot).count() == 1;
    if !was_up(bot) {
        return None;
    }
    let delivered: BTreeSet<PostId> = net
        .posts(bot)
        .iter()
        .map(crate::protocol::broadcast::Post::id)
        .collect();
    let missing: Vec<_> = published
        .posts
        .keys()
        .filter(|id| id.author != net.id(bot) && !delivered.contains(*id))
        .filter(|id| {
            net.index_by_id
                .get(&id.author)
                .is_some_and(|at| was_up(BotRef(*at)))
        })
        .collect();
    let first = missing.first()?;
    Some((
        net.now(),
        format!("{} posts did not come, {first:?} first", missing.len()),
    ))
}

/// How old the newest HEAD may be that another bot does not have yet: neighbours compare every 72 s or sooner (H-15).
const HEAD_PROPAGATION_SECS: u64 = 90;
/// Twice three children, a parent, three to turn to and four who turn to this bot (N-3, N-5), or twice six equals.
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
                    "of bot {} it has {known_version:?}, not {:?}",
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
                "its root is {:?}, and {:?} that of bot {}",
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
    Some((net.now(), "its way up leads in a circle".into()))
}

fn check_bounded_degree(net: &Network, bot: BotRef) -> Finding {
    let links = net.peers(bot).len();
    (links > MAX_LINKS).then(|| (net.now(), format!("it has {links} links")))
}

/// For each place the least place of the honest bots that it is linked with through honest bots.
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
            links.extend(peer.map(|peer| (bot.0, peer)));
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
