//! Consensus on the next header: PrePrepare, Prepare, Commit, and ViewChange with locks for the
//! next view.
//!
//! One signature would not do: with it a cheating leader and one traitor make two certificates. A
//! voter prepares one header in a view; who sees a quorum of Prepares commits, and says so in every
//! later view; a later view may only offer what its ViewChanges leave open. So two certificates of
//! one height would share an honest voter that broke its word.

use alloc::vec::Vec;

use super::ids::{HeaderId, View};
use super::listing::Listing;
use super::state::LedgerState;
use super::statement::{Body, Lock};

/// How long a view lasts in ms: an eighth of a unit, doubled each time that all who may be liars
/// had their turn; 192 units at most.
#[must_use]
pub fn view_time_ms(state: &LedgerState, view: View) -> u64 {
    let rounds = view.0 / (state.numbers().faults + 1);
    let unit = state.rules().unit_ms();
    (unit << rounds.min(11)).div_ceil(8).min(192 * unit)
}

/// What a voter has promised at a height.
///
/// Each method that returns a body has changed the promise: make it durable before the signed body
/// leaves, or a crash makes a traitor of an honest member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Promises {
    view: View,
    /// Whether an offer was made in this view.
    pub(super) offered: bool,
    /// Whether an offer of this view was agreed to.
    pub(super) prepared: bool,
    locked: Lock,
}

impl Promises {
    /// What a member promised, from its own words.
    #[must_use]
    pub fn from_words<'a>(words: impl IntoIterator<Item = &'a Body>) -> Self {
        let mut promises = Self::default();
        let words: Vec<&Body> = words.into_iter().collect();
        promises.view = words
            .iter()
            .filter_map(|word| word.view())
            .max()
            .unwrap_or_default();
        for word in words {
            match word {
                Body::PrePrepare { view, .. } => promises.offered |= *view == promises.view,
                Body::Prepare { view, .. } => promises.prepared |= *view == promises.view,
                Body::Commit { view, header } => {
                    promises.locked = promises.locked.max(Some((*view, *header)))
                }
                _ => {}
            }
        }
        promises
    }

    /// Enters a view: what to sign, or nothing when it is no later one.
    #[must_use = "a voter that enters a view says so"]
    pub fn enter(&mut self, view: View) -> Option<Body> {
        if view <= self.view {
            return None;
        }
        *self = Self {
            view,
            offered: false,
            prepared: false,
            locked: self.locked,
        };
        Some(Body::ViewChange {
            view,
            locked: self.locked,
        })
    }

    /// Offers a header, and the listing that comes to it, in its turn; once.
    #[must_use = "an offer that is not sent costs a view"]
    pub fn pre_prepare(&mut self, header: HeaderId, listing: Listing, open: &Open) -> Option<Body> {
        if self.offered || !open.allows(self.view, &header) {
            return None;
        }
        self.offered = true;
        Some(Body::PrePrepare {
            view: self.view,
            header,
            listing,
        })
    }

    /// Agrees to an offer of the current view; once, and only to what the view leaves open.
    #[must_use = "a Prepare that is not sent costs a view"]
    pub fn prepare(&mut self, header: HeaderId, open: &Open) -> Option<Body> {
        if self.prepared || !open.allows(self.view, &header) {
            return None;
        }
        self.prepared = true;
        Some(Body::Prepare {
            view: self.view,
            header,
        })
    }

    /// Commits to what a quorum prepared in the current view, and stays with it; once.
    #[must_use = "a Commit that is not sent costs a view"]
    pub fn commit(&mut self, header: HeaderId) -> Option<Body> {
        let view = self.view;
        if self.locked.is_some_and(|(locked, _)| locked == view) {
            return None;
        }
        self.locked = Some((view, header));
        Some(Body::Commit { view, header })
    }

    /// The current view.
    #[must_use]
    pub const fn view(&self) -> View {
        self.view
    }

    /// The last Commit.
    #[must_use]
    pub const fn locked(&self) -> Lock {
        self.locked
    }
}

/// What the offers of a view may be.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Open {
    view: View,
    /// Whether some quorum is not locked: then anything may be offered.
    is_free: bool,
    /// Headers that bind some quorum, the one that binds least first.
    forced: Vec<HeaderId>,
}

impl Open {
    /// View 0 leaves everything open.
    #[must_use]
    pub const fn first() -> Self {
        Self {
            view: View(0),
            is_free: true,
            forced: Vec::new(),
        }
    }

    /// What the ViewChanges of a later view leave open, one of each voter and each lock proved;
    /// nothing before there is a quorum.
    ///
    /// A quorum is bound by the latest lock among its own. Any quorum will do, so the header of
    /// every lock counts that can be the latest of one.
    #[must_use]
    pub fn after(view: View, locks: impl IntoIterator<Item = Lock>, quorum: u32) -> Option<Self> {
        let mut locks: Vec<Lock> = locks.into_iter().collect();
        locks.sort_unstable();
        let latest = locks
            .get((quorum as usize).checked_sub(1)?..)
            .filter(|latest| !latest.is_empty())?;
        let forced = latest.iter().flatten().map(|(_, header)| *header).collect();
        Some(Self {
            view,
            is_free: latest[0].is_none(),
            forced,
        })
    }

    /// Whether a header may be offered in a view.
    #[must_use]
    pub fn allows(&self, view: View, header: &HeaderId) -> bool {
        self.view == view && (self.is_free || self.is_forced(header))
    }

    /// Whether a lock stands for a header: then it is exempt from all tests but that it is the
    /// right one.
    #[must_use]
    pub fn is_forced(&self, header: &HeaderId) -> bool {
        self.forced.contains(header)
    }

    /// Whether anything may be offered.
    #[must_use]
    pub const fn is_free(&self) -> bool {
        self.is_free
    }

    /// The header that is offered when nothing else may be, or there is nothing else.
    #[must_use]
    pub fn forced(&self) -> Option<HeaderId> {
        self.forced.first().copied()
    }
}

/// Two promises of one member that cannot both be honest: two PrePrepares, Prepares or Commits of
/// one view, or a ViewChange that denies an earlier Commit. It changes nothing by itself: the
/// owners are shown it, and vote.
#[must_use]
pub fn contradict(one: &Body, other: &Body) -> bool {
    let denies = |view_change: &Body, commit: &Body| match (view_change, commit) {
        (
            Body::ViewChange { view, locked },
            Body::Commit {
                view: committed,
                header,
            },
        ) => {
            let names_it =
                locked.is_some_and(|lock| lock == (*committed, *header) || lock.0 > *committed);
            committed < view && !names_it
        }
        _ => false,
    };
    match (one, other) {
        (
            Body::PrePrepare { view, header, .. },
            Body::PrePrepare {
                view: same,
                header: second,
                ..
            },
        )
        | (
            Body::Prepare { view, header },
            Body::Prepare {
                view: same,
                header: second,
            },
        )
        | (
            Body::Commit { view, header },
            Body::Commit {
                view: same,
                header: second,
            },
        ) => view == same && header != second,
        (
            Body::ViewChange { view, locked },
            Body::ViewChange {
                view: same,
                locked: second,
            },
        ) => view == same && locked != second,
        _ => denies(one, other) || denies(other, one),
    }
}
