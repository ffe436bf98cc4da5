//! Live messages that neighbours named and that did not come yet.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::link::Branches;
use super::message::{LiveName, MAX_NAMES};
use super::recent::LinkSet;
use crate::ids::LinkId;
use crate::time::Instant;

/// Names that one link may owe: what comes in a third of a second, at most.
const MAX_OWED: u16 = 512;
/// Neighbours are asked in bursts, so that nobody has to ask one of them more often than is allowed.
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub(super) struct Missing {
    /// When its name came first, and on which link.
    pub(super) since: Instant,
    pub(super) first: usize,
    /// Who has it.
    pub(super) held: LinkSet,
    /// Who of them was asked for it, and when the last one was.
    asked: LinkSet,
    pub(super) asked_at: Option<Instant>,
    /// When the next one is asked.
    ask_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Wanted {
    /// By name. Mostly there are none, or one or two.
    all: Vec<(LiveName, Missing)>,
    /// Nobody is to be asked earlier.
    ask_at: Option<Instant>,
    /// Those that nobody gave.
    pub(super) missed: u64,
}

impl Wanted {
    /// Notes that a neighbour has a message that did not come yet.
    pub(super) fn hear(
        &mut self,
        now: Instant,
        name: LiveName,
        place: usize,
        links: &mut Branches,
    ) {
        let held = LinkSet::one(place);
        let at = match self.place(name) {
            Ok(at) => return self.all[at].1.held.add(held),
            Err(at) => at,
        };
        let Some(link) = links.at(place).filter(|link| link.peer.owed < MAX_OWED) else {
            return;
        };
        link.peer.owed += 1;
        let ask_at = now + link.patience();
        let missing = Missing {
            since: now,
            first: place,
            held,
            asked: LinkSet::default(),
            asked_at: None,
            ask_at,
        };
        self.all.insert(at, (name, missing));
        self.ask_at = Some(self.ask_at.map_or(ask_at, |at| at.min(ask_at)));
    }

    pub(super) fn has(&self, name: LiveName) -> bool {
        self.place(name).is_ok()
    }

    /// It came.
    pub(super) fn take(&mut self, name: LiveName, links: &mut Branches) -> Option<Missing> {
        let (_, missing) = self.all.remove(self.place(name).ok()?);
        if let Some(link) = links.at(missing.first) {
            link.peer.owed -= 1;
        }
        if self.all.is_empty() {
            (self.all, self.ask_at) = (Vec::new(), None);
        }
        Some(missing)
    }

    /// None of them is wanted any more.
    pub(super) fn clear(&mut self, links: &mut Branches) {
        self.all.clear();
        self.ask_at = None;
        links.iter_mut().for_each(|(_, link)| link.peer.owed = 0);
    }

    /// Whom to ask for what by now. What nobody has who was not asked is given up.
    pub(super) fn ask(
        &mut self,
        now: Instant,
        links: &mut Branches,
    ) -> BTreeMap<usize, Vec<LiveName>> {
        let mut questions = BTreeMap::new();
        if self.ask_at.is_none_or(|at| now < at) {
            return questions;
        }
        let missed = &mut self.missed;
        self.all.retain_mut(|(name, missing)| {
            if now < missing.ask_at {
                return true;
            }
            let Some(place) = missing.next(links) else {
                if let Some(link) = links.at(missing.first) {
                    link.peer.owed -= 1;
                }
                *missed += 1;
                return false;
            };
            let names: &mut Vec<LiveName> = questions.entry(place).or_default();
            if names.len() < MAX_NAMES {
                names.push(*name);
                missing.asked.add(LinkSet::one(place));
                missing.asked_at = Some(now);
                missing.ask_at = now + links.at(place).map_or(PAUSE, |link| link.patience());
            }
            true
        });
        self.ask_at = self
            .all
            .iter()
            .map(|(_, missing)| missing.ask_at)
            .min()
            .map(|at| at.max(now + PAUSE));
        questions
    }

    /// A link is no more: what it alone told is given up, for the rest another one answers.
    pub(super) fn forget(&mut self, place: usize, links: &mut Branches) {
        self.all.retain_mut(|(_, missing)| {
            missing.held.remove(LinkSet::one(place));
            missing.asked.remove(LinkSet::one(place));
            if missing.first == place {
                let Some(next) = missing.held.first() else {
                    return false;
                };
                missing.first = next;
                if let Some(link) = links.at(next) {
                    link.peer.owed += 1;
                }
            }
            true
        });
    }

    fn place(&self, name: LiveName) -> Result<usize, usize> {
        self.all.binary_search_by_key(&name, |(name, _)| *name)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) const fn ask_at(&self) -> Option<Instant> {
        self.ask_at
    }
}

impl Missing {
    /// The link that alone told of it, if it is new and others are not: all neighbours lack the message, or keep it back.
    pub(super) fn informant(&self, now: Instant, links: &Branches) -> Option<LinkId> {
        let has_old = links.iter().any(|(_, link)| !link.is_new(now));
        let told = links
            .iter()
            .find(|(place, link)| *place == self.first && link.is_new(now));
        told.filter(|_| has_old && self.held == LinkSet::one(self.first))
            .map(|(_, link)| link.id)
    }

    /// The first one who told of it, then the nearest.
    fn next(&self, links: &Branches) -> Option<usize> {
        if self.asked_at.is_none() {
            return Some(self.first);
        }
        let can = |place: usize| {
            self.held.has(LinkSet::one(place)) && !self.asked.has(LinkSet::one(place))
        };
        links
            .iter()
            .filter(|(place, _)| can(*place))
            .min_by_key(|(_, link)| link.patience())
            .map(|(place, _)| place)
    }
}
