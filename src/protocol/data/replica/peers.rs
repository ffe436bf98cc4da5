//! The state of each neighbour: what waits for it, and what is known of it.

use alloc::collections::VecDeque;

use bytes::Bytes;

use super::live::{Outgoing, Updates};
use super::message::DataMessage;
use super::poll::DataHead;
use super::values::Parcels;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::data::{KeyId, Root};
use crate::time::Instant;
use crate::util::token_bucket::{Budget, Rate};

/// Work that a neighbour may cause: 2,000 entries a second, a tenth of a core for their signatures; a burst of ten seconds.
const WORK: Rate = Rate {
    per_second: 2_000,
    burst: 20_000,
};
/// What answering a question costs of it.
const ANSWER: u32 = 4;
/// Entries that a neighbour may give beyond that: those on their way when its questions begin to wait.
const MAX_DEBT: u64 = 10_000;
/// Messages but for entries, answers and values that wait for a neighbour: the polls and claims of a thousand bots that start
/// at once. What does not fit is lost.
const MAX_SAID: usize = 2_048;
/// Bytes of answers that wait for a neighbour, above which its next question waits too: two of the longest.
const ENOUGH_ANSWERS: usize = 32 * 1024;
/// Questions of a neighbour that wait: twice as many as an honest one has open.
const MAX_QUESTIONS: usize = 128;

/// Something to say, in its place among the entries: whoever hears of a root has been sent what it is made of.
#[derive(Debug)]
struct Queued {
    behind: u64,
    needs: u64,
    message: DataMessage,
}

/// A neighbour.
#[derive(Debug)]
pub(super) struct DataPeer {
    pub(super) key: BotId,
    /// Its place among the entries that go to everybody.
    pub(super) place: u64,
    said: VecDeque<Queued>,
    questions: VecDeque<Bytes>,
    answers: VecDeque<(u64, Bytes)>,
    answer_bytes: usize,
    /// Until when its questions wait, as it caused too much work.
    rests_until: Option<Instant>,
    pub(super) parcels: Parcels,
    /// Whose turn it is: entries and what is said, answers, values.
    turn: u8,
    /// Whether the host knows that there is something.
    is_called: bool,
    pub(super) budget: Budget,
    /// Where its data stand, as it said last.
    pub(super) head: Option<DataHead>,
    /// When to compare with it, as it said that it has something else.
    pub(super) compare_at: Option<Instant>,
    /// When that was done last.
    pub(super) compared_at: Option<Instant>,
    /// When it asked last in a comparison of its own.
    pub(super) asked_at: Option<Instant>,
    /// Since when it has something else.
    pub(super) differs_since: Option<Instant>,
    /// Whether the owner knows.
    pub(super) is_reported: bool,
    /// Comparisons in a row that brought nothing and no agreement.
    pub(super) in_vain: u32,
    /// Comparisons with it in a row that failed.
    pub(super) failures: u32,
    /// The first entry that it showed last and that was not taken.
    pub(super) refused: Option<KeyId>,
    /// The root that it was told last.
    pub(super) told: Option<Root>,
}

impl DataPeer {
    pub(super) fn new(key: BotId, place: u64, now: Instant) -> Self {
        Self {
            key,
            place,
            said: VecDeque::new(),
            questions: VecDeque::new(),
            answers: VecDeque::new(),
            answer_bytes: 0,
            rests_until: None,
            parcels: Parcels::default(),
            turn: 0,
            is_called: false,
            budget: Budget::new(WORK, now),
            head: None,
            compare_at: None,
            compared_at: None,
            asked_at: None,
            differs_since: None,
            is_reported: false,
            in_vain: 0,
            failures: 0,
            refused: None,
            told: None,
        }
    }

    /// Queues a message behind all entries that are there now.
    pub(super) fn say(&mut self, message: DataMessage, behind: u64, needs: u64) {
        if matches!(message, DataMessage::Here(_)) {
            self.said
                .retain(|said| !matches!(said.message, DataMessage::Here(_)));
        }
        if self.said.len() < MAX_SAID {
            self.said.push_back(Queued {
                behind,
                needs,
                message,
            });
        }
    }

    /// Whether questions of this bot wait to be sent.
    pub(super) fn has_own_questions(&self) -> bool {
        self.said
            .iter()
            .any(|said| matches!(said.message, DataMessage::Ask(_)))
    }

    /// Drops them, so that those of one comparison after the other do not pile up.
    pub(super) fn forget_own_questions(&mut self) {
        self.said
            .retain(|said| !matches!(said.message, DataMessage::Ask(_)));
    }

    /// Queues a question of the neighbour, unless there are too many.
    pub(super) fn ask(&mut self, question: Bytes) -> bool {
        let has_room = self.questions.len() < MAX_QUESTIONS;
        if has_room {
            self.questions.push_back(question);
        }
        has_room
    }

    /// The question to answer now. They wait while the neighbour causes too much work.
    pub(super) fn next_question(&mut self, now: Instant) -> Option<Bytes> {
        self.rests_until = self.budget.spend(now, 0);
        if self.rests_until.is_some() || self.answer_bytes >= ENOUGH_ANSWERS {
            return None;
        }
        let question = self.questions.pop_front()?;
        self.budget.spend(now, ANSWER);
        Some(question)
    }

    /// When a question can be answered that waits now. Where the link is full, room for it is waited for instead.
    pub(super) fn answers_at(&self) -> Option<Instant> {
        self.rests_until
            .filter(|_| !self.questions.is_empty() && !self.is_called)
    }

    /// Whether it may give so many entries.
    pub(super) fn may_give(&mut self, now: Instant, entries: usize) -> bool {
        self.budget
            .spend(now, u32::try_from(entries).unwrap_or(u32::MAX));
        self.budget.debt() <= MAX_DEBT
    }

    pub(super) fn answer(&mut self, answer: Bytes, needs: u64) {
        self.answer_bytes += answer.len();
        self.answers.push_back((needs, answer));
    }

    /// Whether the host is to be told that there is something.
    pub(super) fn is_to_be_called(
        &mut self,
        link: LinkId,
        live: &Updates,
        durable: u64,
        now: Instant,
    ) -> bool {
        if self.is_called {
            return false;
        }
        let mut place = self.place;
        self.is_called = live.next(&mut place, link, durable) != Outgoing::Nothing
            || self
                .said
                .front()
                .is_some_and(|said| said.behind <= place && said.needs <= durable)
            || self
                .answers
                .front()
                .is_some_and(|(needs, _)| *needs <= durable)
            || !self.questions.is_empty() && self.rests_until.is_none_or(|until| until <= now)
            || self.parcels.has_next();
        self.is_called
    }

    /// The next message for it.
    pub(super) fn next(&mut self, link: LinkId, live: &Updates, durable: u64) -> Outgoing {
        for _ in 0..3 {
            self.turn = (self.turn + 1) % 3;
            let next = match self.turn {
                0 => self.next_in_order(link, live, durable),
                1 => self
                    .next_answer(durable)
                    .map_or(Outgoing::Nothing, Outgoing::Message),
                _ => self
                    .parcels
                    .next()
                    .map_or(Outgoing::Nothing, Outgoing::Message),
            };
            if next != Outgoing::Nothing {
                return next;
            }
        }
        self.is_called = false;
        Outgoing::Nothing
    }

    fn next_answer(&mut self, durable: u64) -> Option<DataMessage> {
        self.answers
            .front()
            .filter(|(needs, _)| *needs <= durable)?;
        let (_, answer) = self.answers.pop_front()?;
        self.answer_bytes -= answer.len();
        Some(DataMessage::Answer(answer))
    }

    fn next_in_order(&mut self, link: LinkId, live: &Updates, durable: u64) -> Outgoing {
        if self
            .said
            .front()
            .is_none_or(|said| said.behind > self.place)
        {
            let next = live.next(&mut self.place, link, durable);
            if next != Outgoing::Nothing {
                return next;
            }
        }
        let may_leave = self
            .said
            .front()
            .is_some_and(|said| said.behind <= self.place && said.needs <= durable);
        let said = if may_leave {
            self.said.pop_front()
        } else {
            None
        };
        said.map_or(Outgoing::Nothing, |said| Outgoing::Message(said.message))
    }
}
