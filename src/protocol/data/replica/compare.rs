//! Comparisons of this bot's data with a neighbour's.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::events::DataEvent;
use super::message::DataMessage;
use super::peers::DataPeer;
use super::{DataRefusal, Replica};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::data::EntryHeader;
use crate::protocol::data::store::Verdict;
use crate::protocol::data::sync::{self, Asker, End, Found, Progress};
use crate::time::Instant;

/// How long a holder may say nothing.
const SILENCE: Duration = Duration::from_secs(30);
/// How long a comparison may take while another neighbour waits for its turn: many round trips on a bad line.
const GRACE: Duration = Duration::from_secs(10);
/// And where none waits: a holder that answers drop by drop holds up the next round no longer.
const LAST_GRACE: Duration = Duration::from_secs(600);
/// How fast entries have to come beyond that: 50 a second, 10 kB.
const EACH: Duration = Duration::from_millis(20);
/// A long fetch is told of whenever so many more entries are there.
const PROGRESS: u64 = 1_000;

/// The comparison that this bot leads.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) with: BotId,
    link: LinkId,
    asker: Asker,
    began: Instant,
    heard: Instant,
    /// Entries that were taken.
    taken: u64,
    /// Whether some were not taken: then the two do not have the same, whatever the comparison says.
    has_refused: bool,
    told: u64,
}

impl Session {
    fn slow_at(&self, grace: Duration) -> Instant {
        self.began + grace + EACH.saturating_mul(u32::try_from(self.taken).unwrap_or(u32::MAX))
    }

    fn ends_at(&self) -> Instant {
        self.slow_at(LAST_GRACE).min(self.heard + SILENCE)
    }

    pub(super) fn wake_at(&self, now: Instant) -> Instant {
        let slow_at = self.slow_at(GRACE);
        if slow_at > now {
            slow_at.min(self.ends_at())
        } else {
            self.ends_at()
        }
    }
}

/// What was taken of what somebody showed.
#[derive(Clone, Copy, Debug, Default)]
struct Taken {
    entries: u64,
    /// Whether something was not taken that nobody else's word has replaced.
    has_refused: bool,
    /// Whether there was something old among it, and not only what would have come live.
    is_gap: bool,
}

impl Replica {
    /// Compares with the best neighbour that was not asked in this round; false when there is none.
    pub(super) fn compare_with_neighbour(&mut self) -> bool {
        let open = self.peers.iter().filter(|(_, peer)| {
            peer.head.is_some() && !self.round.compared.contains_key(&peer.key)
        });
        let best = open.min_by_key(|(_, peer)| {
            let claim = self.round.claim(&peer.key).or(peer.head.as_ref());
            // What most have is most likely true; a claim to have the newest costs nothing.
            let rank =
                claim.map(|head| (self.round.support(head), head.is_synchronised, head.newest));
            (peer.failures, core::cmp::Reverse(rank), peer.key)
        });
        let Some(link) = best.map(|(link, _)| *link) else {
            return false;
        };
        self.compare(link);
        true
    }

    /// Begins a comparison with a neighbour.
    pub(super) fn compare(&mut self, link: LinkId) {
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        let (with, now) = (peer.key, self.now.instant);
        (peer.compare_at, peer.compared_at, peer.refused) = (None, Some(now), None);
        peer.forget_own_questions();
        let differing = peer
            .head
            .map_or(0, |head| head.entries.abs_diff(self.store.len() as u64));
        let (mut asker, mut out) = (Asker::default(), Vec::new());
        asker.start(
            &mut self.store,
            u32::try_from(differing).unwrap_or(u32::MAX),
            &mut out,
        );
        self.session = Some(Session {
            with,
            link,
            asker,
            began: now,
            heard: now,
            taken: 0,
            has_refused: false,
            told: 0,
        });
        self.ask(link, out);
    }

    /// A holder is not silent while questions for it are still on their way out: a question leaves now, or something that is ahead of one.
    pub(super) fn note_sent(&mut self, now: Instant, link: LinkId, message: &DataMessage) {
        let Some(session) = self.session.as_mut().filter(|session| session.link == link) else {
            return;
        };
        if matches!(message, DataMessage::Ask(_))
            || self
                .peers
                .get(&link)
                .is_some_and(DataPeer::has_own_questions)
        {
            session.heard = session.heard.max(now);
        }
    }

    fn ask(&mut self, link: LinkId, questions: Vec<Bytes>) {
        questions
            .into_iter()
            .for_each(|question| self.say(link, DataMessage::Ask(question)));
    }

    /// A neighbour answers.
    pub(super) fn take_answer(&mut self, link: LinkId, answer: &[u8]) -> Result<(), DataRefusal> {
        // Others come too late.
        let Some(session) = self.session.as_mut().filter(|session| session.link == link) else {
            return Ok(());
        };
        session.heard = self.now.instant;
        let mut out = Vec::new();
        let Ok(progress) = session.asker.handle(&mut self.store, answer, &mut out) else {
            self.finish(End::GaveUp);
            return Err(DataRefusal::Layout);
        };
        self.ask(link, out);
        self.take_progress(link, progress)
    }

    fn take_progress(&mut self, link: LinkId, progress: Progress) -> Result<(), DataRefusal> {
        let found = self.take_found(link, &progress.found);
        let Some(session) = &mut self.session else {
            return Ok(());
        };
        let Ok(taken) = found else {
            self.finish(End::GaveUp);
            return Err(DataRefusal::Forged);
        };
        session.taken += taken.entries;
        session.has_refused |= taken.has_refused;
        let has_refused = session.has_refused;
        self.round.is_changed |= taken.entries > 0;
        let is_news = progress.end.is_none() && progress.done >= session.told + PROGRESS;
        if is_news {
            session.told = progress.done;
            self.notify(DataEvent::Progress {
                done: progress.done,
                expected: progress.expected,
            });
        }
        if taken.is_gap {
            self.doubt();
        }
        match progress.end {
            Some(End::Equal) if has_refused => self.finish(End::Differs),
            Some(end) => self.finish(end),
            None => {}
        }
        Ok(())
    }

    /// Merges what a neighbour showed in a comparison.
    fn take_found(&mut self, link: LinkId, found: &[Found]) -> Result<Taken, DataRefusal> {
        let mut taken = Taken::default();
        let settled = self.settled();
        for Found { entry, header } in found {
            let header = EntryHeader::read(header.clone()).map_err(|_| DataRefusal::Layout)?;
            let verdict = self.store.merge(self.now.wall, &header);
            self.report.count(&verdict);
            match verdict {
                Verdict::New | Verdict::Replaced => {
                    taken.entries += 1;
                    taken.is_gap |= header.version() <= settled;
                    self.loosen(usize::from(verdict == Verdict::Replaced));
                    self.take_value_of(&header, &Bytes::new(), Some(link));
                    self.pass_on_late(header, link);
                }
                Verdict::Forged => return Err(DataRefusal::Forged),
                Verdict::Known | Verdict::Older => {}
                Verdict::Parked | Verdict::Refused => {
                    taken.has_refused = true;
                    if let Some(peer) = self.peers.get_mut(&link) {
                        peer.refused.get_or_insert(entry.key);
                    }
                }
            }
        }
        self.settle_store();
        Ok(taken)
    }

    fn finish(&mut self, end: End) {
        let Some(Session {
            with, link, taken, ..
        }) = self.session.take()
        else {
            return;
        };
        self.round.compared.insert(with, end);
        if taken > 0 {
            // What came this way is old.
            self.watermark.jump(self.store.newest());
        }
        if let Some(peer) = self.peers.get_mut(&link) {
            let is_in_vain = taken == 0 && end != End::Equal;
            peer.in_vain = if is_in_vain {
                peer.in_vain.saturating_add(1)
            } else {
                0
            };
            peer.failures = if end == End::GaveUp {
                peer.failures.saturating_add(1)
            } else {
                0
            };
        }
        // Who has the same was told so by its own answer, and another word about it would be compared again.
        if taken > 0 || end != End::Equal {
            self.say_here(link);
        }
    }

    pub(super) fn lose_session(&mut self, link: LinkId) {
        self.session.take_if(|session| session.link == link);
    }

    /// Leaves a silent holder, and a slow one: soon, when there is another neighbour.
    pub(super) fn tick_session(&mut self) {
        let now = self.now.instant;
        if self
            .session
            .as_ref()
            .is_some_and(|session| session.ends_at() <= now)
        {
            return self.finish(End::GaveUp);
        }
        let Some(session) = self
            .session
            .as_ref()
            .filter(|session| session.slow_at(GRACE) <= now)
        else {
            return;
        };
        let is_next = |peer: &DataPeer| {
            peer.key != session.with
                && peer.head.is_some()
                && !self.round.compared.contains_key(&peer.key)
        };
        if self.peers.values().any(is_next) {
            self.finish(End::GaveUp);
        }
    }

    // ---- what others ask ----

    /// A neighbour compares its data with this bot's. Its questions are answered when its link has room.
    pub(super) fn take_ask(&mut self, link: LinkId, question: Bytes) -> Result<(), DataRefusal> {
        let Some(peer) = self.peers.get_mut(&link) else {
            return Ok(());
        };
        if sync::has_answer(&question).map_err(|_| DataRefusal::Layout)? {
            peer.asked_at = Some(self.now.instant);
            return if peer.ask(question) {
                Ok(())
            } else {
                Err(DataRefusal::Unwanted)
            };
        }
        let found = sync::answer(&mut self.store, &question, &mut Vec::new())
            .map_err(|_| DataRefusal::Layout)?;
        if !peer.may_give(self.now.instant, found.len()) {
            return Err(DataRefusal::Unwanted);
        }
        self.take_found(link, &found).map(drop)
    }

    /// Answers a neighbour's next question, unless answers are waiting.
    pub(super) fn answer_next(&mut self, now: Instant, link: LinkId) {
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        let Some(question) = peer.next_question(now) else {
            return;
        };
        let mut out = Vec::new();
        if sync::answer(&mut self.store, &question, &mut out).is_ok() {
            out.into_iter()
                .for_each(|answer| peer.answer(answer, self.own_write));
        }
    }
}
