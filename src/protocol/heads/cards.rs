//! Keeps the members' cards, and asks for those that are missing.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::card::CardHash;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;

/// How long a link has to bring a card before another is asked; doubles with each attempt.
const PATIENCE: Duration = Duration::from_secs(2);
/// Attempts; then its author's next HEAD brings it up again.
const ATTEMPTS: u32 = 8;

struct Want {
    /// Whom to ask next; nothing while an answer is due.
    ask: Option<LinkId>,
    attempts: u32,
    /// When another is asked.
    again_at: Instant,
    /// Whose it is: most often one member's.
    whose: Vec<BotId>,
    /// Neighbours that asked for it meanwhile.
    waiting: Vec<LinkId>,
}

/// The cards of all members, and those that are still to come.
#[derive(Default)]
pub(super) struct Cards {
    known: BTreeMap<CardHash, Bytes>,
    wants: BTreeMap<CardHash, Want>,
}

impl Cards {
    pub(super) fn get(&self, card: &CardHash) -> Option<&Bytes> {
        self.known.get(card)
    }

    pub(super) fn insert(&mut self, card: Bytes) {
        self.known.insert(CardHash::of(&card), card);
    }

    /// A HEAD names a card: it is asked for where the HEAD came from, unless it is there.
    pub(super) fn want(&mut self, now: Instant, card: CardHash, from: LinkId, member: BotId) {
        if card == CardHash::NONE || self.known.contains_key(&card) {
            return;
        }
        let new = || Want {
            ask: Some(from),
            attempts: 0,
            again_at: now,
            whose: Vec::new(),
            waiting: Vec::new(),
        };
        let want = self.wants.entry(card).or_insert_with(new);
        if want.attempts >= ATTEMPTS {
            *want = Want {
                waiting: core::mem::take(&mut want.waiting),
                whose: core::mem::take(&mut want.whose),
                ..new()
            };
        }
        if !want.whose.contains(&member) {
            want.whose.push(member);
        }
    }

    /// A neighbour asks: the card, or nothing while it is on its way, when the neighbour is remembered.
    pub(super) fn serve(&mut self, card: &CardHash, to: LinkId) -> Option<&Bytes> {
        if let Some(want) = self
            .wants
            .get_mut(card)
            .filter(|want| !want.waiting.contains(&to))
        {
            want.waiting.push(to);
        }
        self.known.get(card)
    }

    /// A card arrived: who waits for it, and whose it is. Nothing when nobody here asked for it.
    pub(super) fn take(&mut self, card: Bytes) -> Option<(CardHash, Vec<LinkId>, Vec<BotId>)> {
        let hash = CardHash::of(&card);
        let want = self.wants.remove(&hash)?;
        self.known.insert(hash, card);
        Some((hash, want.waiting, want.whose))
    }

    /// Drops what no HEAD names any more.
    pub(super) fn keep(&mut self, is_named: impl Fn(&CardHash) -> bool) {
        self.known.retain(|card, _| is_named(card));
        self.wants.retain(|card, _| is_named(card));
    }

    pub(super) fn forget_link(&mut self, id: LinkId) {
        for want in self.wants.values_mut() {
            want.waiting.retain(|waiting| *waiting != id);
        }
    }

    /// Whom to ask for what now. One that did not answer is followed by another of these links.
    pub(super) fn questions(
        &mut self,
        now: Instant,
        links: &[LinkId],
    ) -> BTreeMap<LinkId, Vec<CardHash>> {
        let mut questions: BTreeMap<LinkId, Vec<CardHash>> = BTreeMap::new();
        if links.is_empty() {
            return questions;
        }
        for (card, want) in &mut self.wants {
            let next = links[want.attempts as usize % links.len()];
            let is_due = want.again_at <= now && want.attempts < ATTEMPTS;
            let Some(whom) = want
                .ask
                .take()
                .filter(|ask| links.contains(ask))
                .or(is_due.then_some(next))
            else {
                continue;
            };
            want.again_at = now + PATIENCE * (1 << want.attempts.min(ATTEMPTS));
            want.attempts += 1;
            questions.entry(whom).or_default().push(*card);
        }
        questions
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        let due = self.wants.values().filter(|want| want.attempts < ATTEMPTS);
        due.map(|want| want.again_at).min()
    }
}
