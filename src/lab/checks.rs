//! Invariants that every run must keep.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::network::{BotRef, Network};
use super::puppet::Lie;
use crate::identity::BotId;
use crate::node::Event;
use crate::protocol::live::{Post, PostId};
use crate::time::Instant;

/// Something that must hold of every honest bot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Check {
    /// No post is shown twice, whenever the bot restarts, as long as it has its records.
    Once,
    /// The same, and posts of one author come in its order.
    InOrder,
    /// An author never lets two posts leave under one name.
    OneNameOnePost,
    /// What is handed over is what its author published, if the author is honest.
    Authentic,
    /// A link is told to be open once, then to be closed once; two bots have one link; and a link that stays open loses no
    /// post of an honest author.
    OneLink,
    /// No link brings a bot more posts than its budget allows.
    Paced,
    /// When nothing goes wrong any more all links come back, and a post of each reaches all who are linked by honest bots; all
    /// of them, where they find their neighbours themselves.
    Heals,
    /// Every post of an honest bot is taken for publishing and reaches all honest bots; those that were up all the time.
    Complete,
    /// Bots that find their neighbours themselves: each has the newest HEAD of each.
    Known,
    /// They are one tree or one graph, named after one member, and nobody's way up leads in a circle.
    OneRoot,
    /// Nobody has more links than its kind of network needs.
    FewLinks,
    /// Shared values that some honest bot had, and that nobody ended, are at all honest bots in the end.
    Kept,
    /// None that somebody changed or deleted can be read again in the end.
    Ended,
    /// All honest bots have the same data in the end.
    SameData,
    /// Nobody is out whom the others did not vote out, and some member can prove it; who is welcome is in in the end.
    Voted,
    /// All members tell one story, and what they are asked in the end is decided.
    Decided,
    /// No machine panics, and none makes its host spin. Looked for always, whether it is asked for or not.
    Survives,
}

impl Check {
    /// Those that hold whatever goes wrong.
    pub const ALWAYS: [Self; 5] = [
        Self::Once,
        Self::OneNameOnePost,
        Self::Authentic,
        Self::OneLink,
        Self::Heals,
    ];
}

/// A check that did not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{check:?} does not hold for bot {bot}: {text}")]
#[non_exhaustive]
pub struct Failure {
    /// Which.
    pub check: Check,
    /// For whom.
    pub bot: usize,
    /// When it showed.
    pub at: Instant,
    /// What was seen.
    pub text: String,
}

/// What the application side of a run remembers.
#[derive(Debug, Default)]
pub(super) struct Published {
    /// Every post that was accepted for publishing, by name.
    pub(super) posts: BTreeMap<PostId, Vec<Bytes>>,
    /// When each body was published, by the number of posts before it.
    pub(super) order: BTreeMap<Bytes, usize>,
    /// The last posts of all, which show whether the network healed.
    pub(super) probes: BTreeMap<usize, PostId>,
    /// Posts that honest bots, up and not paused, did not take: when, whose, and why.
    pub(super) refused: Vec<(Instant, usize, String)>,
    /// Honest bots whose last post was not taken.
    pub(super) mute: BTreeSet<usize>,
}

/// All failures, of the first bots first.
pub(super) fn examine(
    net: &Network,
    checks: &[Check],
    published: &Published,
    dials: &[(BotRef, BotRef)],
) -> Vec<Failure> {
    let mut failures = Vec::new();
    let honest: Vec<BotRef> = net.bots().filter(|bot| net.lie(*bot).is_none()).collect();
    let partitions = partitions(net, &honest);
    let here: Vec<BTreeSet<PostId>> = net
        .bots()
        .map(|bot| {
            net.posts(bot)
                .iter()
                .map(crate::protocol::live::Post::id)
                .collect()
        })
        .collect();
    for bot in &honest {
        for check in checks {
            let is_of_the_end = matches!(
                check,
                Check::Heals | Check::Complete | Check::Known | Check::OneRoot | Check::FewLinks
            );
            if is_of_the_end && !net.is_up(*bot) {
                continue;
            }
            let found = match check {
                Check::Once => once(net, *bot),
                Check::InOrder => in_order(net, *bot, published),
                Check::OneNameOnePost => one_name(net, *bot),
                Check::Authentic => authentic(net, *bot, published),
                Check::OneLink => one_link(net, *bot).or_else(|| link_lost(net, *bot, &here)),
                Check::Paced => paced(net, *bot),
                Check::Heals => links_are_back(net, *bot, dials)
                    .or_else(|| probes_arrived(net, *bot, published, &partitions)),
                Check::Complete => complete(net, *bot, published),
                Check::Known => known(net, *bot, &honest),
                Check::OneRoot => one_root(net, *bot, &honest),
                Check::FewLinks => few_links(net, *bot),
                // Models of their own look at shared data and votes.
                Check::Kept
                | Check::Ended
                | Check::SameData
                | Check::Voted
                | Check::Decided
                | Check::Survives => None,
            };
            if let Some((at, text)) = found {
                failures.push(Failure {
                    check: *check,
                    bot: bot.0,
                    at,
                    text,
                });
            }
        }
    }
    failures
}

type Finding = Option<(Instant, String)>;

/// A bot that still has its records remembers what it showed.
fn once(net: &Network, bot: BotRef) -> Finding {
    net.memories(bot).find_map(|memory| {
        let mut seen = BTreeSet::new();
        memory.iter().find_map(|(at, event)| match event {
            Event::Post { post, .. } if !seen.insert(post.id()) => {
                Some((*at, format!("{:?} came twice", post.id())))
            }
            _ => None,
        })
    })
}

fn in_order(net: &Network, bot: BotRef, published: &Published) -> Finding {
    net.memories(bot).find_map(|memory| {
        let mut last = BTreeMap::new();
        memory.iter().find_map(|(at, event)| {
            let Event::Post { post, .. } = event else {
                return None;
            };
            let number = *published.order.get(&post.body())?;
            let before = last
                .insert(post.id().origin, number)
                .filter(|before| *before >= number)?;
            Some((
                *at,
                format!("post {number}, {:?}, came after {before}", post.id()),
            ))
        })
    })
}

fn one_name(net: &Network, bot: BotRef) -> Finding {
    let mut left = BTreeSet::new();
    net.events(bot).iter().find_map(|(at, event)| match event {
        Event::Published { id } if !left.insert(*id) => {
            Some((*at, format!("two posts left as {id:?}")))
        }
        _ => None,
    })
}

fn authentic(net: &Network, bot: BotRef, published: &Published) -> Finding {
    net.events(bot).iter().find_map(|(at, event)| {
        let Event::Post { post, .. } = event else {
            return None;
        };
        let origin = net.places.get(&post.id().origin).copied();
        let honest = origin.is_some_and(|origin| net.lie(BotRef(origin)).is_none());
        // What a bot's program posts by itself is known to nobody else.
        let may_be = origin.is_some_and(|origin| net.hosts[origin].program.is_some());
        let known = published
            .posts
            .get(&post.id())
            .map_or(may_be, |bodies| bodies.contains(&post.body()));
        let wrong = origin.is_none() || (honest && !known);
        wrong.then(|| {
            (
                *at,
                format!("{:?} was never published like this", post.id()),
            )
        })
    })
}

fn one_link(net: &Network, bot: BotRef) -> Finding {
    net.lives(bot).find_map(|life| {
        let (mut open, mut closed) = (BTreeMap::new(), BTreeSet::new());
        life.iter().find_map(|(at, event)| {
            let text = match event {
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
                Event::Closed { link, .. } => {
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
            Some((*at, text))
        })
    })
}

/// How long before the end a post must have left to be expected: a queue of 1 MiB takes its time on a thin line.
const ON_THE_WAY: Duration = Duration::from_secs(55);
/// How long after it came a post may be shown: those before it are waited for, and the disk.
const UNSHOWN: Duration = Duration::from_secs(10);

/// A post of an honest author that this bot had while a link with another honest bot was open at both ends, and that the
/// other never got though the link stayed open to the end.
fn link_lost(net: &Network, bot: BotRef, here: &[BTreeSet<PostId>]) -> Finding {
    let honest = |at: usize| net.lie(BotRef(at)).is_none();
    // Old posts that come again are new to a bot that lost its records, and old to its neighbours.
    let replayed = net.bots().any(|bot| net.lie(bot) == Some(Lie::Replayer));
    if replayed || !net.is_up(bot) {
        return None;
    }
    let since = open_since(net, bot);
    let life = net.lives(bot).last().unwrap_or(&[]);
    for (peer, here_since) in &since {
        let Some(there) = net
            .places
            .get(peer)
            .copied()
            .filter(|there| net.is_up(BotRef(*there)))
        else {
            continue;
        };
        let Some(there_since) = open_since(net, BotRef(there)).get(&net.id(bot)).copied() else {
            continue;
        };
        let from = (*here_since).max(there_since) + UNSHOWN;
        for (at, event) in life {
            let id = match event {
                Event::Published { id } => *id,
                Event::Post { post, .. } => post.id(),
                _ => continue,
            };
            let origin = net
                .places
                .get(&id.origin)
                .copied()
                .filter(|origin| honest(*origin));
            let in_time = *at > from && *at + ON_THE_WAY <= net.now();
            if origin.is_some_and(|origin| origin != there)
                && in_time
                && !here[there].contains(&id)
                && !is_over(net, there, id, *at)
            {
                return Some((
                    *at,
                    format!("bot {there} never got {id:?}, though the link with it stayed open"),
                ));
            }
        }
    }
    None
}

/// Whether a bot may have passed over a post that came to it by then: it had shown a later one of the same author, or may have taken it
/// down just before its last crash, and never shown.
fn is_over(net: &Network, there: usize, id: PostId, by: Instant) -> bool {
    let is_later = |post: &Post| post.id().origin == id.origin && post.id() > id;
    let life = net.lives(BotRef(there)).last().unwrap_or(&[]);
    let mut before = life.iter().take_while(|(at, _)| *at <= by);
    let is_said = |(at, event): &&(Instant, Event)| {
        matches!(event, Event::Published { id: said } if *said == id)
            && life.first().is_some_and(|(start, _)| at < start)
    };
    before.any(|(_, event)| matches!(event, Event::Post { post, .. } if is_later(post)))
        || net
            .places
            .get(&id.origin)
            .is_some_and(|author| net.lives(BotRef(*author)).flatten().any(|it| is_said(&it)))
}

/// Peers with which a link is open at the end, and since when.
fn open_since(net: &Network, bot: BotRef) -> BTreeMap<BotId, Instant> {
    let mut open: BTreeMap<BotId, Instant> = BTreeMap::new();
    for (at, event) in net.lives(bot).last().unwrap_or(&[]) {
        match event {
            Event::LinkUp { peer, .. } => {
                open.insert(*peer, *at);
            }
            Event::Closed {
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
fn paced(net: &Network, bot: BotRef) -> Finding {
    let budget = net.hosts[bot.0].rest.config.limits.posts;
    net.lives(bot).find_map(|life| {
        let mut links = BTreeMap::new();
        life.iter().find_map(|(at, event)| match event {
            Event::LinkUp { link, .. } => {
                links.insert(*link, (*at, 0_u64));
                None
            }
            Event::Post { link, .. } => {
                let (since, count) = links.get_mut(link)?;
                *count += 1;
                let seconds = at.since(*since).as_secs() + 1;
                let most = 5 * u64::from(budget.burst) + u64::from(budget.per_second) * seconds;
                (*count > most).then(|| {
                    (
                        *at,
                        format!(
                            "{count} posts in {seconds} s by {link:?}, at most {most} are allowed"
                        ),
                    )
                })
            }
            _ => None,
        })
    })
}

fn links_are_back(net: &Network, bot: BotRef, dials: &[(BotRef, BotRef)]) -> Finding {
    let speaks = |bot: BotRef| {
        !matches!(
            net.lie(bot),
            Some(Lie::Silent | Lie::SlowLoris | Lie::ClockLiar)
        )
    };
    let missing = dials
        .iter()
        .find(|(from, to)| *from == bot && speaks(*to) && !net.peers(bot).contains(&net.id(*to)));
    missing.map(|(_, to)| (net.now(), format!("no link to bot {}", to.0)))
}

fn probes_arrived(
    net: &Network,
    bot: BotRef,
    published: &Published,
    partitions: &[usize],
) -> Finding {
    if published.mute.contains(&bot.0) {
        return Some((
            net.now(),
            "it did not take its last post for publishing".into(),
        ));
    }
    let here: BTreeSet<PostId> = net
        .posts(bot)
        .iter()
        .map(crate::protocol::live::Post::id)
        .collect();
    let missing = published.probes.iter().find(|(origin, id)| {
        **origin != bot.0 && partitions[**origin] == partitions[bot.0] && !here.contains(*id)
    });
    missing.map(|(origin, _)| {
        (
            net.now(),
            format!("the last post of bot {origin} did not come"),
        )
    })
}

fn complete(net: &Network, bot: BotRef, published: &Published) -> Finding {
    if let Some((at, _, why)) = published.refused.iter().find(|(_, of, _)| *of == bot.0) {
        return Some((*at, format!("a post was not taken for publishing: {why}")));
    }
    let was_up = |bot: BotRef| net.is_up(bot) && net.lives(bot).count() == 1;
    if !was_up(bot) {
        return None;
    }
    let here: BTreeSet<PostId> = net
        .posts(bot)
        .iter()
        .map(crate::protocol::live::Post::id)
        .collect();
    let missing: Vec<_> = published
        .posts
        .keys()
        .filter(|id| id.origin != net.id(bot) && !here.contains(*id))
        .filter(|id| {
            net.places
                .get(&id.origin)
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
const NEWS_SECS: u64 = 90;
/// Twice three children, a parent, three to turn to and four who turn to this bot (N-3, N-5), or twice six equals.
const MOST_LINKS: usize = 14;

fn known(net: &Network, bot: BotRef, honest: &[BotRef]) -> Finding {
    let heads = net.node(bot).heads();
    honest
        .iter()
        .filter(|other| net.is_up(**other))
        .find_map(|other| {
            let own = net.node(*other).heads().get(&net.id(*other))?;
            let held = heads.get(&net.id(*other)).map(|seen| seen.head.version());
            let is_old = own.age.as_secs() > NEWS_SECS && held != Some(own.head.version());
            let text = || {
                format!(
                    "of bot {} it has {held:?}, not {:?}",
                    other.0,
                    own.head.version()
                )
            };
            is_old.then(|| (net.now(), text()))
        })
}

fn one_root(net: &Network, bot: BotRef, honest: &[BotRef]) -> Finding {
    let root = |bot: BotRef| Some(net.node(bot).neighbours()?.root());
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
    let mut at = bot;
    for _ in honest {
        let parent = net.node(at).neighbours()?.parent()?;
        at = net
            .places
            .get(&parent)
            .copied()
            .map(BotRef)
            .filter(|parent| net.is_up(*parent))?;
    }
    Some((net.now(), "its way up leads in a circle".into()))
}

fn few_links(net: &Network, bot: BotRef) -> Finding {
    let links = net.peers(bot).len();
    (links > MOST_LINKS).then(|| (net.now(), format!("it has {links} links")))
}

/// For each place the least place of the honest bots that it is linked with through honest bots.
fn partitions(net: &Network, honest: &[BotRef]) -> Vec<usize> {
    if honest
        .iter()
        .any(|bot| net.is_up(*bot) && net.node(*bot).neighbours().is_some())
    {
        return alloc::vec![0; net.bots().count()];
    }
    let mut partition: Vec<usize> = (0..net.bots().count()).collect();
    let mut links = Vec::new();
    for bot in honest {
        for peer in net.peers(*bot) {
            let peer = net
                .places
                .get(&peer)
                .copied()
                .filter(|peer| net.lie(BotRef(*peer)).is_none());
            links.extend(peer.map(|peer| (bot.0, peer)));
        }
    }
    loop {
        let before = partition.clone();
        for (a, b) in &links {
            let least = partition[*a].min(partition[*b]);
            (partition[*a], partition[*b]) = (least, least);
        }
        if partition == before {
            return partition;
        }
    }
}
