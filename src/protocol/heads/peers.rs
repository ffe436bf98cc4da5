//! What waits to be sent to a neighbour.

use alloc::collections::{BTreeSet, VecDeque};

use super::card::CardHash;
use super::cards::Cards;
use super::message::{HeadMessage, MAX_TOLD};
use super::table::{MemberIndex, Table};
use crate::identity::BotId;
use crate::time::Instant;

/// Most messages besides HEADs and cards that wait: answers, of which a peer that reads needs one or two.
const MAX_WAITING: usize = 32;
/// Most cards that wait.
const MAX_CARDS: usize = 1_024;

pub(super) struct HeadPeer {
    pub(super) id: BotId,
    pub(super) is_eager: bool,
    /// Members whose newest HEAD is to go there; what it is, is looked up when the link has room.
    pub(super) due: BTreeSet<MemberIndex>,
    /// The same, once their window is over.
    pub(super) fresh: BTreeSet<MemberIndex>,
    /// Whether this bot dialled: then it is the one who asks, again and again, whether both have the same.
    pub(super) asks: bool,
    /// When it asks next.
    pub(super) compare_at: Option<Instant>,
    /// Whether it never asked.
    pub(super) is_new: bool,
    /// Questions in a row that found a difference: the next one follows soon, but ever later, as some differences last.
    pub(super) differences: u32,
    pub(super) differs: bool,
    waiting: VecDeque<HeadMessage>,
    cards: VecDeque<CardHash>,
}

impl HeadPeer {
    pub(super) fn new(id: BotId, asks: bool, now: Instant) -> Self {
        Self {
            id,
            is_eager: true,
            due: BTreeSet::new(),
            fresh: BTreeSet::new(),
            asks,
            compare_at: Some(now),
            is_new: true,
            differences: 0,
            differs: false,
            waiting: VecDeque::new(),
            cards: VecDeque::new(),
        }
    }

    /// What is said to a peer that does not read is lost; the next comparison brings it up again.
    pub(super) fn say(&mut self, message: HeadMessage) {
        if self.waiting.len() < MAX_WAITING {
            self.waiting.push_back(message);
        }
    }

    pub(super) fn give_card(&mut self, card: CardHash) {
        if self.cards.len() < MAX_CARDS && !self.cards.contains(&card) {
            self.cards.push_back(card);
        }
    }

    pub(super) fn next(
        &mut self,
        now: Instant,
        table: &Table,
        cards: &Cards,
    ) -> Option<HeadMessage> {
        let mut told = alloc::vec::Vec::new();
        while told.len() < MAX_TOLD
            && let Some(place) = self.due.pop_first()
        {
            told.extend(table.get(place).map(|entry| entry.told(now)));
        }
        if !told.is_empty() {
            return Some(HeadMessage::Heads(told));
        }
        if let Some(message) = self.waiting.pop_front() {
            return Some(message);
        }
        loop {
            let card = self.cards.pop_front()?;
            if let Some(card) = cards.get(&card) {
                return Some(HeadMessage::Card(card.clone()));
            }
        }
    }
}
