//! The ledger's state at a height: the rules, and the standing of each key.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::header::{Change, Decision, Header};
use super::ids::{HeaderId, Height, Place, View};
use super::rules::{Numbers, Rules, Silence};
use crate::crypto::sha256;
use crate::identity::{BotId, CommunityId};

/// What a key is to a community.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Standing {
    /// It was a member.
    Gone,
    /// A member that has no vote yet.
    New,
    /// A member that was away, and counts for nothing until it is back.
    Asleep,
    /// A member that votes, signs and counts.
    Voter,
}

/// What is known of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Known {
    /// What it is.
    pub standing: Standing,
    /// The height at which it last came or went: what was said of it before is over.
    pub turned: Height,
    /// The height that last decided a question of its: what it asked before is over.
    pub asked: Height,
}

/// A community at a height.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedgerState {
    community: CommunityId,
    place: Place,
    rules: Rules,
    /// The height that last changed the rules.
    amended: Height,
    /// All keys that were ever members.
    keys: BTreeMap<BotId, Known>,
    /// The voters, in the order in which they make offers.
    turns: Vec<BotId>,
}

impl LedgerState {
    /// Height 0, whose header is the founding itself.
    pub(super) fn founded(
        community: CommunityId,
        rules: Rules,
        founders: impl IntoIterator<Item = BotId>,
    ) -> Self {
        let first = Known {
            standing: Standing::Voter,
            turned: Height(0),
            asked: Height(0),
        };
        let mut state = Self {
            community,
            place: Place {
                height: Height(0),
                header: HeaderId(*community.as_bytes()),
            },
            rules,
            amended: Height(0),
            keys: founders.into_iter().map(|key| (key, first)).collect(),
            turns: Vec::new(),
        };
        state.draw_turns();
        state
    }

    /// Nobody can choose the turns of a height: it and the keys are fixed before.
    fn draw_turns(&mut self) {
        let height = self.place.height.0.to_be_bytes();
        let voters = self
            .keys
            .iter()
            .filter(|(_, known)| known.standing == Standing::Voter);
        let mut turns: Vec<([u8; 32], BotId)> = voters
            .map(|(key, _)| {
                (
                    sha256(&[self.community.as_bytes(), &height, key.as_bytes()]),
                    *key,
                )
            })
            .collect();
        turns.sort_unstable();
        self.turns = turns.into_iter().map(|(_, key)| key).collect();
    }

    /// The community.
    #[must_use]
    pub const fn community(&self) -> &CommunityId {
        &self.community
    }

    /// The height, and its header's name.
    #[must_use]
    pub const fn place(&self) -> Place {
        self.place
    }

    /// The rules.
    #[must_use]
    pub const fn rules(&self) -> &Rules {
        &self.rules
    }

    /// The height that last changed the rules.
    pub(super) const fn amended(&self) -> Height {
        self.amended
    }

    /// What follows from the rules for as many voters as there are.
    #[must_use]
    pub fn numbers(&self) -> Numbers {
        self.rules
            .numbers(u32::try_from(self.turns.len()).unwrap_or(u32::MAX))
    }

    /// All members, by key.
    pub fn members(&self) -> impl Iterator<Item = (&BotId, &Known)> {
        self.keys
            .iter()
            .filter(|(_, known)| known.standing != Standing::Gone)
    }

    /// A member.
    #[must_use]
    pub fn get(&self, key: &BotId) -> Option<&Known> {
        self.keys
            .get(key)
            .filter(|known| known.standing != Standing::Gone)
    }

    /// The height at which a key last came or went; 0 for one that was never a member.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn turned(&self, key: &BotId) -> Height {
        self.keys.get(key).map_or(Height(0), |known| known.turned)
    }

    /// Whether a key has a vote.
    #[must_use]
    pub fn is_voter(&self, key: &BotId) -> bool {
        self.get(key)
            .is_some_and(|known| known.standing == Standing::Voter)
    }

    /// All voters, in the order in which they make offers.
    #[must_use]
    pub fn voters(&self) -> &[BotId] {
        &self.turns
    }

    /// Whose turn it is in a view.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn leader(&self, view: View) -> Option<BotId> {
        let turn = usize::try_from(view.0)
            .ok()?
            .checked_rem(self.turns.len())?;
        self.turns.get(turn).copied()
    }

    /// What a header makes of this state; nothing when it cannot be of this community.
    pub(super) fn after(&self, header: &Header) -> Option<Self> {
        let mut after = self.clone();
        for decision in &header.decisions {
            after.decide(header.height, decision)?;
        }
        after.finish(self.rules.silence, header)?;
        Some(after)
    }

    pub(super) fn decide(&mut self, at: Height, decision: &Decision) -> Option<()> {
        self.keys.get_mut(&decision.author)?.asked = at;
        match &decision.change {
            None => {}
            Some(Change::Admitted(key)) => {
                let new = Known {
                    standing: Standing::New,
                    turned: at,
                    asked: at,
                };
                let before = self.keys.insert(*key, new);
                before
                    .is_none_or(|known| known.standing == Standing::Gone)
                    .then_some(())?;
            }
            Some(Change::Removed(key)) => {
                let known = self
                    .keys
                    .get_mut(key)
                    .filter(|known| known.standing != Standing::Gone)?;
                (known.standing, known.turned) = (Standing::Gone, at);
                self.turns.retain(|voter| voter != key);
            }
            Some(Change::Amended(rules)) => {
                rules.check().ok()?;
                (self.rules, self.amended) = (rules.clone(), at);
            }
        }
        Some(())
    }

    /// What silence, by the rules before, and presence do, behind all decisions.
    pub(super) fn finish(&mut self, silence: Silence, header: &Header) -> Option<()> {
        for key in &header.silent {
            let known = self
                .keys
                .get_mut(key)
                .filter(|known| known.standing == Standing::Voter)?;
            match silence {
                Silence::Leaves => (known.standing, known.turned) = (Standing::Gone, header.height),
                Silence::Sleeps => known.standing = Standing::Asleep,
            }
        }
        for (key, _) in &header.activations {
            let known = self.keys.get_mut(key)?;
            if known.standing != Standing::Gone {
                known.standing = Standing::Voter;
            }
        }
        self.place = Place {
            height: header.height,
            header: header.id(&self.community),
        };
        self.draw_turns();
        (!self.turns.is_empty()).then_some(())
    }
}
