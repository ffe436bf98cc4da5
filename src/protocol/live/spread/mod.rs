//! Broadcast of live messages: everybody gets one copy.
//!
//! Links are *eager* or *lazy*, the same at both ends. Live messages themselves go over the eager ones, which come to form a
//! tree: whoever gets a message twice makes the later link lazy. Over the lazy ones go only names; who hears of a message that
//! does not come asks for it, and the link that has it is eager again. This is Plumtree (Leitão, Pereira and Rodrigues, 2007) with
//! patience measured for each link.

mod link;
mod message;
mod missing;
mod recent;
#[cfg(test)]
mod tests;

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;

use link::{Branch, Branches};
pub use message::{LiveName, MAX_NAMES, SpreadMessage, Turn};
use missing::{Missing, Wanted};
pub(crate) use recent::SERVED;
use recent::{LinkSet, Recent};

use crate::ids::LinkId;
use crate::time::Instant;

/// Names are told at once, and then no sooner than after this: what comes in between goes in one message.
const BATCH: Duration = Duration::from_millis(50);
/// How much earlier a name has to come than its message for the link to take its place.
const BETTER: Duration = Duration::from_millis(50);
/// Most bytes that one question brings, give or take a message; the rest is told again (INV12).
const MAX_ANSWER: usize = 64 * 1024;

/// Most names that are told when a link opens: as many as a peer may owe.
const MAX_NEWEST: usize = 512;

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a message that is not sent reaches nobody behind that link"]
pub enum SpreadAction {
    /// Send a live message on, as it was accepted.
    Pass {
        /// To whom.
        link: LinkId,
        /// The message.
        bytes: Bytes,
    },
    /// Send a message of this machine.
    Send {
        /// To whom.
        link: LinkId,
        /// The message.
        message: SpreadMessage,
    },
    /// Live messages take another way now: HEADs are to follow them, and links that carry them are to be kept.
    Eager {
        /// On which link.
        link: LinkId,
        /// Whether the messages themselves go over it, and not only their names.
        is_eager: bool,
    },
    /// The peer, whose link is new, named the latest live messages that it has.
    Compared {
        /// Who.
        link: LinkId,
        /// Whether this bot lacks one: then the link is to stay until it came.
        has_news: bool,
    },
    /// The peer, whose link is new, gave a live message that no other told of: all neighbours are cut off, or keep it back.
    Informed {
        /// Who.
        link: LinkId,
    },
    /// The peer kept a live message back: let somebody else take its place.
    Unreliable {
        /// Who.
        link: LinkId,
        /// How often it did, on this link.
        times: u8,
    },
}

/// One bot's part in the spreading of live messages.
#[derive(Debug, Default)]
pub struct Spread {
    now: Instant,
    links: Branches,
    recent: Recent,
    wanted: Wanted,
    /// When names were told last.
    told_at: Option<Instant>,
    /// Until nobody has anything any more from before this bot's start, if it does not know what it heard then.
    forgetful_until: Instant,
    outbox: VecDeque<SpreadAction>,
}

impl Spread {
    // ---- what happened ----

    /// Tells that a link to a member is open, and how long its first answer took.
    pub fn handle_link_up(&mut self, now: Instant, id: LinkId, round_trip: Duration) {
        self.tell_time(now);
        let place = self.links.insert(Branch::new(id, self.now, round_trip));
        self.recent.forget(self.now);
        self.recent.clear(LinkSet::one(place));
        let names: Vec<LiveName> = self
            .recent
            .newest(MAX_NEWEST, |live| live.is_served(self.now))
            .collect();
        // The first message shows that this bot knows more than live messages, and may be empty.
        let (first, rest) = names.split_at(names.len().min(MAX_NAMES));
        for names in core::iter::once(first).chain(rest.chunks(MAX_NAMES)) {
            self.send(
                id,
                SpreadMessage::Told {
                    names: names.into(),
                },
            );
        }
    }

    /// Tells that a link is closed.
    pub fn handle_link_down(&mut self, now: Instant, id: LinkId) {
        self.tell_time(now);
        if let Some(place) = self.links.remove(id) {
            self.wanted.forget(place, &mut self.links);
        }
    }

    /// Takes a peer's message.
    pub fn handle_message(&mut self, now: Instant, id: LinkId, message: SpreadMessage) {
        self.tell_time(now);
        let Some(place) = self.links.place(id) else {
            return;
        };
        let Some(link) = self.links.at(place) else {
            return;
        };
        link.is_versed = true;
        match message {
            SpreadMessage::Graft { turn, names } => {
                if link.hear(turn, true) {
                    self.outbox.push_back(SpreadAction::Eager {
                        link: id,
                        is_eager: true,
                    });
                }
                if !names.is_empty() && link.may_ask(self.now) {
                    self.answer(place, id, &names);
                }
            }
            SpreadMessage::Prune { turn, twice } => {
                if link.hear(turn, false) {
                    self.outbox.push_back(SpreadAction::Eager {
                        link: id,
                        is_eager: false,
                    });
                }
                if let Some(times) = twice.and_then(|name| link.is_caught(name)) {
                    self.outbox
                        .push_back(SpreadAction::Unreliable { link: id, times });
                }
            }
            SpreadMessage::Told { names } => {
                let (is_word, mut has_news) = (!names.is_empty(), false);
                if !link.may_tell(self.now, names.len()) {
                    return;
                }
                let is_past = self.now < self.forgetful_until && link.is_new(self.now);
                for name in names {
                    // What is from before this start was perhaps heard.
                    if !self.recent.note_told(name, LinkSet::one(place)) && !is_past {
                        has_news = true;
                        self.wanted.hear(self.now, name, place, &mut self.links);
                    }
                }
                if is_word
                    && self
                        .links
                        .at(place)
                        .is_some_and(|link| link.is_new(self.now))
                {
                    self.outbox
                        .push_back(SpreadAction::Compared { link: id, has_news });
                }
            }
        }
    }

    /// Tells that a live message came that was there before: the link is not the usual way of what is live.
    pub fn note_duplicate(&mut self, now: Instant, id: LinkId, name: LiveName) {
        self.tell_time(now);
        let Some(place) = self.links.place(id) else {
            return;
        };
        if let Some(link) = self.links.at(place) {
            link.clear(name);
        }
        // An author who signed two messages as one gave each half of the community another: that shows nothing about this link.
        let Some(live) = self.recent.get(name) else {
            return;
        };
        // What was ignored went nowhere.
        let was_sent = !live.bytes.is_empty() && live.held.has(LinkSet::one(place));
        self.prune(place, was_sent.then_some(name));
    }

    /// Tells that a live message came which this bot does not take, though it may later: its author is no member here yet, or its
    /// time has not come. The neighbour keeps nothing back when that message comes from somebody else.
    pub fn note_untimely(&mut self, now: Instant, id: LinkId) {
        self.tell_time(now);
        if let Some(link) = self.links.place(id).and_then(|place| self.links.at(place)) {
            link.excuse(self.now);
        }
    }

    /// Tells that this bot does not know what it heard before its start. So nothing comes twice, it asks for none of what neighbours
    /// have from before.
    pub fn forget_past(&mut self, now: Instant) {
        self.tell_time(now);
        self.forgetful_until = self.now + SERVED;
        self.wanted.clear(&mut self.links);
    }

    /// Makes a link eager or lazy, for reasons of the host's own.
    pub fn set_eager(&mut self, now: Instant, id: LinkId, is_eager: bool) {
        self.tell_time(now);
        let Some(place) = self.links.place(id) else {
            return;
        };
        if is_eager {
            self.graft(place, Vec::new());
        } else {
            self.prune(place, None);
        }
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_tick(&mut self, now: Instant) {
        self.tell_time(now);
        for (place, names) in self.wanted.ask(self.now, &mut self.links) {
            self.graft(place, names);
        }
        self.tell_names();
        self.recent.forget(self.now);
    }

    // ---- what the router wants ----

    /// Spreads a live message that is new and genuine, this bot's own ones too: `bytes` as they are to be passed on.
    pub fn accept(&mut self, now: Instant, from: Option<LinkId>, name: LiveName, bytes: &Bytes) {
        self.tell_time(now);
        let from = from.and_then(|id| self.links.place(id));
        let missing = self.wanted.take(name, &mut self.links);
        let mut held = missing.map(|missing| missing.held).unwrap_or_default();
        from.into_iter()
            .for_each(|from| held.add(LinkSet::one(from)));
        let was_asked = missing.is_some_and(|missing| missing.asked_at.is_some());
        let told = missing.filter(|missing| was_asked && from == Some(missing.first));
        let informant = told.and_then(|missing| missing.informant(self.now, &self.links));
        self.outbox
            .extend(informant.map(|id| SpreadAction::Informed { link: id }));
        let mut is_all = true;
        for (place, link) in self
            .links
            .iter_mut()
            .filter(|(place, _)| Some(*place) != from)
        {
            let place = LinkSet::one(place);
            if held.has(place) {
                continue;
            }
            if link.is_eager() {
                held.add(place);
                if was_asked {
                    link.suspect(self.now, name);
                }
                self.outbox.push_back(SpreadAction::Pass {
                    link: link.id,
                    bytes: bytes.clone(),
                });
            } else {
                is_all = false;
            }
        }
        self.recent.add(self.now, name, bytes.clone(), held);
        if !is_all {
            self.recent.untold = self.recent.untold.max(1);
            self.tell_names();
        }
        if let (Some(from), Some(missing)) = (from, missing) {
            self.improve(from, missing);
        }
    }

    /// Gives these live messages to all who do not have them, as if they had asked: 64 KiB to each, and names for the rest.
    pub fn give(&mut self, names: &[LiveName]) {
        let links: Vec<(usize, LinkId)> = self
            .links
            .iter()
            .map(|(place, link)| (place, link.id))
            .collect();
        links
            .into_iter()
            .for_each(|(place, id)| self.answer(place, id, names));
    }

    /// Takes note of a live message that is not to spread: nobody is asked for it again, and nobody gets it from here.
    pub fn ignore(&mut self, now: Instant, name: LiveName) {
        self.tell_time(now);
        self.wanted.take(name, &mut self.links);
        self.recent.add(self.now, name, Bytes::new(), LinkSet::ALL);
    }

    /// Whether neighbours told of a live message that did not come yet.
    #[must_use]
    pub fn is_wanted(&self, name: LiveName) -> bool {
        self.wanted.has(name)
    }

    /// Whether this message was accepted or ignored in the last minutes.
    #[must_use]
    pub fn is_recent(&self, name: LiveName) -> bool {
        self.recent.has(name)
    }

    /// Live messages that neighbours told of and none of them gave.
    #[must_use]
    pub const fn missed(&self) -> u64 {
        self.wanted.missed
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<SpreadAction> {
        self.outbox.pop_front()
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        let tell_at = self
            .told_at
            .filter(|_| self.recent.untold > 0)
            .map(|at| at + BATCH);
        [tell_at, self.wanted.ask_at(), self.recent.forget_at()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Whether live messages themselves go over this link.
    #[must_use]
    pub fn is_eager(&self, id: LinkId) -> bool {
        self.links
            .iter()
            .any(|(_, link)| link.id == id && link.is_eager())
    }

    // ---- eager and lazy ----

    fn graft(&mut self, place: usize, names: Vec<LiveName>) {
        let Some(link) = self.links.at(place) else {
            return;
        };
        if link.is_versed && !(link.is_eager() && names.is_empty()) {
            let (is_eager, id) = (link.is_eager(), link.id);
            let turn = if is_eager {
                link.turn()
            } else {
                link.set(true)
            };
            self.send(id, SpreadMessage::Graft { turn, names });
            if !is_eager {
                self.outbox.push_back(SpreadAction::Eager {
                    link: id,
                    is_eager: true,
                });
            }
        }
    }

    fn prune(&mut self, place: usize, twice: Option<LiveName>) {
        let Some(link) = self.links.at(place) else {
            return;
        };
        if link.is_versed && link.is_eager() {
            let (turn, id) = (link.set(false), link.id);
            self.send(id, SpreadMessage::Prune { turn, twice });
            self.outbox.push_back(SpreadAction::Eager {
                link: id,
                is_eager: false,
            });
        }
    }

    /// A lazy link was clearly faster than the eager one: they change places.
    fn improve(&mut self, from: usize, missing: Missing) {
        if let Some(asked_at) = missing.asked_at {
            if let Some(link) = self.links.at(from).filter(|_| missing.first == from) {
                link.peer.round_trip.learn(self.now.since(asked_at));
            }
        } else if self.now.since(missing.since) > BETTER
            && self
                .links
                .at(missing.first)
                .is_some_and(|link| link.is_reliable() && !link.is_new(self.now))
        {
            self.graft(missing.first, Vec::new());
            self.prune(from, None);
        }
    }

    // ---- names ----

    fn answer(&mut self, place: usize, id: LinkId, names: &[LiveName]) {
        let mut budget = MAX_ANSWER;
        let mut rest = Vec::new();
        for name in names {
            let Some(live) = self.recent.get(*name).filter(|live| !live.bytes.is_empty()) else {
                continue;
            };
            if live.held.has(LinkSet::one(place)) {
                // It is on its way already.
                continue;
            }
            if budget == 0 {
                rest.push(*name);
                continue;
            }
            budget = budget.saturating_sub(live.bytes.len());
            live.held.add(LinkSet::one(place));
            let bytes = live.bytes.clone();
            self.outbox
                .push_back(SpreadAction::Pass { link: id, bytes });
        }
        if !rest.is_empty() {
            self.send(id, SpreadMessage::Told { names: rest.into() });
        }
    }

    fn tell_names(&mut self) {
        if self.recent.untold == 0 || self.told_at.is_some_and(|at| self.now < at + BATCH) {
            return;
        }
        self.told_at = Some(self.now);
        for (place, link) in self.links.iter().filter(|(_, link)| link.is_versed) {
            let place = LinkSet::one(place);
            let mut untold = self
                .recent
                .newest(self.recent.untold, |live| !live.held.has(place));
            loop {
                let names: SmallVec<_> = untold.by_ref().take(MAX_NAMES).collect();
                if names.is_empty() {
                    break;
                }
                let message = SpreadMessage::Told { names };
                self.outbox.push_back(SpreadAction::Send {
                    link: link.id,
                    message,
                });
            }
        }
        self.recent.untold = 0;
    }

    fn send(&mut self, id: LinkId, message: SpreadMessage) {
        self.outbox
            .push_back(SpreadAction::Send { link: id, message });
    }

    fn tell_time(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }
}
