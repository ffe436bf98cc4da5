//! The safety and liveness properties that every [`Sim`](super::Sim) checks.
//!
//! The [`Checker`] follows the [`SimObservation`]s of a run, and so finds a violation of safety at the
//! instant at which it happens. Liveness is what [`Sim::settle`](super::Sim::settle) waits for. It
//! is read from the bots with the same requests that an application can use.
//!
//! | file | content |
//! | --- | --- |
//! | `posts.rs`, `links.rs` | The delivery of posts, and the links that carry them |
//! | `data.rs` | A reference model of the replicated store |
//! | `ledger.rs` | Blocks, decisions and removals |
//! | `convergence.rs`, `overlay.rs` | The state in which bots have settled |

mod convergence;
mod data;
mod ledger;
mod links;
mod overlay;
mod posts;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use self::data::DataModel;
use self::ledger::LedgerModel;
use self::links::LinkModel;
use self::posts::PostModel;
use super::network::{BotRef, Network};
use super::observation::SimObservation;
use crate::api::{self, Request, RequestId};
use crate::identity::{BotId, CommunityId};
use crate::node::{Event, Options};
use crate::protocol::membership::MembershipEvent;

/// A property that every [`Sim`](super::Sim) checks at its honest bots, unless it is told to
/// [`ignore`](super::Sim::ignore) it.
///
/// A *safety* property is checked all the time. A *liveness* property is part of what
/// [`settle`](super::Sim::settle) waits for, among the running members that can reach each other,
/// and is violated if it does not come true within 30 minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Invariant {
    /// Safety: no post is delivered twice, even across crashes, unless the receiver has lost stored
    /// state in between.
    AtMostOnce,
    /// Safety: the posts of an honest author are delivered in the order of its requests, unless the
    /// receiver has lost stored state in between.
    FifoOrder,
    /// Safety: a bot never sends two different posts under one id.
    UniquePostIds,
    /// Safety: every delivered post has a known author, and an honest author has published it.
    Authentic,
    /// Safety: each link opens and closes at most once, and two bots have at most one member link.
    /// Liveness: a link that stays open loses no post of an honest author, unless the sender is
    /// suspended until the post has left its cache.
    LinkConsistency,
    /// Safety: no link delivers more posts than its rate limit allows.
    RateLimited,
    /// Liveness: the bots are connected through honest bots, and have no write or post under way.
    Recovers,
    /// Liveness: a post that is published after the bots have settled reaches all of them, unless
    /// there is a fault or a change of the members before they settle again.
    CompleteDelivery,
    /// Liveness, after ten minutes without faults: every bot has a current HEAD (signed status
    /// report) of every other.
    HeadsConverge,
    /// Liveness, after ten minutes without faults: no bot has dialled more links than it has
    /// targets, apart from those that were asked for with [`Connect`](api::Connect).
    BoundedDegree,
    /// Liveness: every bot can read a confirmed write, unless it has expired, was overwritten or
    /// deleted, or was only on disks that are lost.
    ///
    /// This and [`NoResurrection`](Self::NoResurrection) are not checked while a wall clock is
    /// wrong, nor after a request that can void entries: a new member list, a removal with an
    /// explicit cutoff, a quota below the default, or a recovery.
    NoLostWrites,
    /// Liveness: no bot reads a value that was overwritten or deleted, by a bot that knew the value
    /// or 36 hours later.
    NoResurrection,
    /// Liveness: all bots have the same Merkle root, and report that they are synchronised.
    DataConverges,
    /// Safety: a yes is counted only for a bot that has proposed or voted so, and each decided
    /// removal has a valid [proof](api::GetProof).
    MembershipIsVoted,
    /// Safety: no two bots commit different blocks at one height, unless an owner has confirmed a
    /// recovery. No honest bot signs conflicting consensus messages, unless it has lost stored
    /// state since it last settled.
    LedgersAgree,
    /// Liveness: all bots have the latest block, and no proposal or vote is pending while a quorum
    /// is reachable.
    LedgerProgress,
    /// Safety: a bot that has executed a removal opens no member link with the removed key, and
    /// delivers none of that key's later posts.
    Revocation,
    /// Safety: no node panics, or keeps running without letting time pass. This cannot be ignored.
    NoPanic,
}

/// A violation of an [`Invariant`], which has ended a simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// The index in [`Sim::bots`](super::Sim::bots) of the bot at which it was observed, or `None`
    /// if that is not known.
    pub bot: Option<usize>,
    /// What was observed, as a predicate whose subject is the bot.
    pub message: String,
}

/// The outcome of one check.
type Verdict = Result<(), Violation>;

impl Invariant {
    /// Returns the verdict that this invariant does not hold at `bot`.
    fn violated(self, bot: usize, message: impl Into<String>) -> Verdict {
        Err(Violation {
            invariant: self,
            bot: Some(bot),
            message: message.into(),
        })
    }
}

/// What the checker knows about a bot besides its observations.
struct Subject {
    name: String,
    community: CommunityId,
    /// The simulator's own subscription to all posts.
    posts: RequestId,
}

/// The bots of a simulation, as the models see them.
#[derive(Default)]
struct Subjects {
    bots: Vec<Subject>,
    /// The keys that an adversary has ever used.
    byzantine: BTreeSet<BotId>,
}

impl Subjects {
    fn name(&self, bot: usize) -> &str {
        &self.bots[bot].name
    }

    /// Returns the index of the bot with the key `id`, unless it is unknown or Byzantine.
    fn honest(&self, net: &Network, id: &BotId) -> Option<usize> {
        let index = net.index_by_id.get(id).copied();
        index.filter(|_| !self.byzantine.contains(id))
    }

    fn is_honest(&self, net: &Network, bot: usize) -> bool {
        !self.byzantine.contains(&net.id(BotRef(bot)))
    }
}

/// Checks the [`Invariant`]s of one simulation.
#[derive(Default)]
pub(super) struct Checker {
    pub(super) ignored: BTreeSet<Invariant>,
    subjects: Subjects,
    posts: PostModel,
    links: LinkModel,
    data: DataModel,
    ledger: LedgerModel,
}

/// The options of a starting bot that the invariants depend on.
pub(super) struct StartInfo {
    link_rate: crate::util::token_bucket::Rate,
}

impl StartInfo {
    pub(super) fn of(options: &Options) -> Self {
        Self {
            link_rate: options.limits.link_message_rate,
        }
    }
}

impl Checker {
    /// Begins to follow a run of `bot`, which has just been powered on.
    pub(super) fn on_start(
        &mut self,
        net: &mut Network,
        bot: usize,
        name: &str,
        community: CommunityId,
        info: &StartInfo,
    ) {
        let posts = if net.is_up(BotRef(bot)) {
            net.request(BotRef(bot), api::Subscribe { topic: "*".into() })
        } else {
            RequestId(0)
        };
        let subject = Subject {
            name: name.into(),
            community,
            posts,
        };
        match self.subjects.bots.get_mut(bot) {
            Some(previous) => *previous = subject,
            None => self.subjects.bots.push(subject),
        }
        self.posts.on_start(net, bot);
        self.links.on_start(bot, info.link_rate);
        self.data.on_start(bot);
        self.ledger.on_start(bot);
    }

    pub(super) fn owns_subscription(&self, bot: usize, id: RequestId) -> bool {
        self.subjects.bots[bot].posts == id
    }

    /// Stops expecting anything of the holder of the key `id`.
    pub(super) fn distrust(&mut self, id: BotId) {
        self.subjects.byzantine.insert(id);
    }

    /// Updates the models with an observation of `bot`, and checks the safety properties.
    pub(super) fn observe(
        &mut self,
        net: &mut Network,
        bot: usize,
        seen: &SimObservation,
    ) -> Verdict {
        let subjects = &self.subjects;
        if changes_members(seen) {
            self.posts.on_members_changed(net);
        }
        self.data.observe(net, subjects, bot, seen);
        let verdicts = [
            self.posts.observe(net, subjects, bot, seen),
            self.links.observe(net, bot, seen),
            self.ledger.observe(net, subjects, &self.posts, bot, seen),
        ];
        if !subjects.is_honest(net, bot) {
            return Ok(());
        }
        verdicts
            .into_iter()
            .try_for_each(|verdict| self.unless_ignored(verdict))
    }

    /// Returns one liveness property that does not hold yet, if there is any.
    pub(super) fn check_settled(&self, net: &mut Network) -> Verdict {
        let subjects = &self.subjects;
        for group in convergence::groups(net, subjects) {
            self.unless_ignored(group.check_ledgers())?;
            self.unless_ignored(group.check_recovered(net, subjects))?;
            self.unless_ignored(group.check_roots(subjects))?;
            let bots = &group.bots();
            self.unless_ignored(self.posts.check_complete(net, subjects, bots))?;
            self.unless_ignored(self.posts.check_links(net, subjects, &self.links, bots))?;
            self.unless_ignored(self.data.check_reads(net, subjects, bots))?;
            if net.now().since(net.disturbed_at) >= overlay::REPAIR_TIME {
                self.unless_ignored(overlay::check_heads(net, subjects, bots))?;
                self.unless_ignored(overlay::check_degree(net, &self.links, bots))?;
            }
        }
        Ok(())
    }

    /// Notes that [`check_settled`](Self::check_settled) has passed.
    pub(super) fn on_settled(&mut self, net: &mut Network) {
        let groups = convergence::groups(net, &self.subjects);
        let groups: Vec<_> = groups.iter().map(convergence::Group::bots).collect();
        self.data.on_settled(net, &groups);
        self.ledger.on_settled(groups.iter().flatten());
        self.posts.on_settled(net, groups);
    }

    fn unless_ignored(&self, verdict: Verdict) -> Verdict {
        match verdict {
            Err(violation) if self.ignored.contains(&violation.invariant) => Ok(()),
            verdict => verdict,
        }
    }
}

/// Returns `true` if the bots may disagree for a while on who is a member.
fn changes_members(seen: &SimObservation) -> bool {
    match seen {
        SimObservation::Request(_, request) => matches!(request, Request::SetMembers(_)),
        SimObservation::Protocol(Event::Membership(event)) => matches!(
            **event,
            MembershipEvent::MemberChanged { status: None, .. }
                | MembershipEvent::CheckpointAdopted(_)
        ),
        _ => false,
    }
}
