//! Writes this bot's letters, and remembers those that it has seen.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;

use super::message::{Letter, Stamp};
use crate::crypto::{Crypto, Signer, sha256};
use crate::identity::{BotId, CommunityId, Identity};
use crate::time::Instant;
use crate::util::replay_window::SeenWindow;
use crate::util::token_bucket::{Budget, Rate};

/// Letters to all of one author: each is a call, and everybody answers.
const TO_ALL: Rate = Rate {
    per_second: 2,
    burst: 40,
};
/// Own letters that are known when they are said again: as many as calls that may wait.
const SAID: usize = 256;

/// An author's letters since its last start: nobody else can make this bot forget them, so none goes in circles.
struct LetterAuthor {
    boot: u64,
    taken: SeenWindow,
    to_all: Budget,
}

pub(super) struct Letters {
    own: BotId,
    community: CommunityId,
    crypto: Arc<dyn Crypto>,
    signer: Box<dyn Signer>,
    /// How many this bot wrote.
    written: u32,
    writers: BTreeMap<BotId, LetterAuthor>,
    /// To whom this bot wrote what, the first bytes of a hash, and how often.
    said: VecDeque<([u8; 8], usize)>,
}

impl Letters {
    pub(super) fn new(
        crypto: Arc<dyn Crypto>,
        identity: &Identity,
        community: CommunityId,
    ) -> Self {
        let signer = identity.signer(&*crypto);
        let (writers, said) = (BTreeMap::new(), VecDeque::new());
        Self {
            own: identity.id(),
            community,
            crypto,
            signer,
            written: 0,
            writers,
            said,
        }
    }

    /// Signs a letter, and tells how often this bot said the same before.
    pub(super) fn write(
        &mut self,
        (boot, seq): (u64, u32),
        to: Option<BotId>,
        body: &[u8],
    ) -> (Letter, usize) {
        self.written = self.written.wrapping_add(1);
        let stamp = Stamp {
            boot,
            seq,
            count: self.written,
        };
        let letter = Letter::new(self.own, stamp, to, body, &self.community, &*self.signer);
        (letter, to.map_or(0, |to| self.times_said(&to, body)))
    }

    fn times_said(&mut self, to: &BotId, body: &[u8]) -> usize {
        let hash = sha256(&[to.as_bytes(), body])
            .first_chunk()
            .copied()
            .unwrap_or_default();
        if let Some((_, times)) = self.said.iter_mut().find(|(said, _)| *said == hash) {
            *times += 1;
            return *times;
        }
        self.said.truncate(SAID - 1);
        self.said.push_front((hash, 0));
        0
    }

    pub(super) fn is_genuine(&self, letter: &Letter) -> bool {
        letter.is_genuine(&self.community, &*self.crypto)
    }

    /// Whether a letter was here before.
    pub(super) fn is_known(&self, letter: &Letter) -> bool {
        let stamp = letter.stamp();
        let is_old = |writer: &LetterAuthor| {
            stamp.boot < writer.boot
                || stamp.boot == writer.boot && writer.taken.is_seen(u64::from(stamp.count) + 1)
        };
        self.writers.get(&letter.from()).is_some_and(is_old)
    }

    /// Notes a letter; whether its author may write so many to all.
    pub(super) fn note(&mut self, now: Instant, letter: &Letter) -> bool {
        let Stamp { boot, count, .. } = letter.stamp();
        let new = || LetterAuthor {
            boot,
            taken: SeenWindow::default(),
            to_all: Budget::new(TO_ALL, now),
        };
        let writer = self.writers.entry(letter.from()).or_insert_with(new);
        if boot > writer.boot {
            (writer.boot, writer.taken) = (boot, SeenWindow::default());
        }
        writer.taken.take(u64::from(count) + 1);
        letter.to().is_some() || writer.to_all.try_take(now)
    }

    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.writers.retain(|writer, _| members.contains(writer));
    }
}
