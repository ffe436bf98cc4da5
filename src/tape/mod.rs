//! A flight recorder: everything a node is told, and what it answered, in one file that can be replayed.
//!
//! One line of the host turns it on; the node does not notice, whatever happens to the file:
//!
//! ```
//! use std::sync::Arc;
//! use interbot::tape::Recorder;
//! use interbot::{CommunityId, Config, Identity, Instant, Node, UnixMillis};
//!
//! let ann = Identity::from_seed([1; 32]);
//! let mut config = Config::new(CommunityId::from_name("example"), vec![ann.id()], UnixMillis(1_700_000_000_000));
//! # let file = Vec::new();
//! config.monitors.push(Arc::new(Recorder::new(file)));
//! let node = Node::new(config, &ann, [3; 32], Instant::ZERO);
//! ```
//!
//! # What is in the file
//! Every call that changes the node, with its time; what it returned; every output that was polled, as a line of text; and what crypto and
//! chance said: public keys, verdicts, opened plaintexts, draws that go out on a link. **Never a key**: no seed, no secret, no shared
//! secret, no channel binding, and no community id, unless there is a ledger or shared data (below). What arrives sealed is there as it
//! came. Of a post there is no body, and of its signature, with which a guess at the body could be proved, only the eight bytes by which
//! neighbours name it. Ids, addresses, sizes, times, and what members call and answer, are in the file.
//!
//! # What of a ledger
//! The recording of a node with a ledger has **all of the ledger**: the records it started from, questions, ballots, applications with
//! their words, and the signatures under them, its own ones too. All members hold them anyway, they are what the node hashes, stores and
//! sends, and without them nothing could be replayed. The signatures are those of the ledger alone, never of links or posts.
//!
//! So **it has the community's id** too: every name in a ledger is a hash over it, and the genesis and the certificates, which
//! are in there, give it away. Whoever has such a recording can tell which bots are the community's and ask to be let in, as
//! with an invitation that was used; no more.
//!
//! # What of shared data
//! The recording of a node that shares data has **all of them**, and the community's id: every name of an entry is a hash over it.
//!
//! **No token of an invitation** is in a recording, spent or not, at neither end. In an invitation's line, in the record of it,
//! and in what an applicant shows, the token is zeros; the hash of the record in a line is that of the record with zeros. The
//! inviter's tokens are named by the hash that its own records have, which lets nobody in. Whether a token fitted is recorded as an answer.
//!
//! What the host reads between inputs, as an explanation of a decision, is no part of a recording, and can be read in a replay.
//!
//! # Replays
//! A replay (`lab::replay`, with the feature `sim`) gives a node the same inputs and lets the recording answer in place of
//! crypto and chance, so that it needs no key and finds the first output that differs.
//!
//! # The format, schema 8
//! A CBOR sequence (RFC 8742) of items as serde writes them: `["interbot tape", schema, version of the crate]`, the node's start, and then
//! entries: an [`Input`] with its time, what crypto or chance said while it was worked off, what it came to, a polled output as a line.
//!
//! Whatever changes what stands there is a new schema, and recordings of another one are refused; a new input, or a new kind of answer, is
//! none.

#![cfg_attr(
    not(feature = "sim"),
    allow(dead_code, unused_imports, reason = "only the laboratory plays")
)]

mod entry;
mod file;
mod provider;
mod shade;
#[cfg(test)]
mod tests;
mod text;

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use std::io::{self, BufWriter, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

pub(crate) use entry::{CryptoAnswer, CryptoQuestion, TapeEntry, TapeStart};
pub use file::{Recording, RecordingError};
use provider::Taped;
pub(crate) use text::{input_line, output_line};

use crate::crypto::Providers;
use crate::identity::BotId;
use crate::node::{Config, Input, Monitor, Output, Record};
use crate::time::Instant;

/// The format's version.
pub const SCHEMA: u16 = 8;

/// Why a recorder stopped; the node goes on without it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecorderError {
    /// The writer failed.
    #[error("the recording stopped, because it could not be written: {0}")]
    Write(io::ErrorKind),
    /// Another node was started with the same recorder.
    #[error("a recorder records one start of one node: make a new one for each")]
    Used,
}

/// Records one node, from its start until it is dropped; a clone is the same recorder.
#[derive(Clone)]
pub struct Recorder(Arc<Mutex<Shared>>);

type Writer = BufWriter<Box<dyn Write + Send>>;

struct Shared {
    mode: TapeState,
    error: Option<RecorderError>,
    /// Whether the host looks at something, which is no input: nothing is noted or answered then.
    is_looking: bool,
}

enum TapeState {
    /// No node was started yet.
    Ready(Writer),
    Recording(Writer),
    /// It answers from a recording instead.
    Playing(Player),
    /// The writer failed, or another node was started.
    Done,
}

/// The answers to one input, in order, and what that came to.
#[derive(Default)]
struct Player {
    answers: VecDeque<CryptoAnswer>,
    wrong: Option<Wrong>,
    result: Option<String>,
}

/// A node that asked for something else than it did when it was recorded.
pub(crate) struct Wrong {
    /// Nothing when the answers were used up.
    pub(crate) recorded: Option<String>,
    pub(crate) asked: String,
    /// Whether all that was asked fitted, and answers are left.
    pub(crate) is_left: bool,
}

impl Recorder {
    /// Records to `writer`.
    ///
    /// It is called inside the node's methods: before an input is worked off, and when the node is idle. A file needs no buffer of its
    /// own; a writer that is slow makes the node slow.
    #[must_use]
    pub fn new(writer: impl Write + Send + 'static) -> Self {
        Self::make(TapeState::Ready(BufWriter::new(Box::new(writer))))
    }

    /// Why the recording stopped or was not begun, if so.
    #[must_use]
    pub fn error(&self) -> Option<RecorderError> {
        self.lock().error.clone()
    }

    /// One that answers from a recording instead.
    pub(crate) fn player() -> Self {
        Self::make(TapeState::Playing(Player::default()))
    }

    fn make(mode: TapeState) -> Self {
        Self(Arc::new(Mutex::new(Shared {
            mode,
            error: None,
            is_looking: false,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        // Nothing is left half done by a panic: what is shared is a buffer and a queue.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What the recording says, if it is one that is played: nothing for a no, or `len` bytes.
    fn played(&self, to: CryptoQuestion, len: usize) -> Option<Option<Bytes>> {
        let mut shared = self.lock();
        let Shared {
            mode, is_looking, ..
        } = &mut *shared;
        match mode {
            TapeState::Playing(player) if !*is_looking => {
                player.next(to, len).map(|answer| answer.said)
            }
            _ => None,
        }
    }

    /// Notes what was said.
    fn note(&self, to: CryptoQuestion, said: Option<Bytes>) {
        let mut shared = self.lock();
        if !shared.is_looking {
            shared.write(|writer| file::put(writer, &TapeEntry::Answer(CryptoAnswer { to, said })));
        }
    }

    /// Bytes that are said, or were.
    fn bytes(&self, to: CryptoQuestion, bytes: &mut [u8]) {
        match self.played(to, bytes.len()) {
            Some(Some(said)) => bytes.copy_from_slice(&said),
            Some(None) => {}
            None => self.note(to, Some(Bytes::copy_from_slice(bytes))),
        }
    }

    /// A yes or a no.
    fn verdict(&self, to: CryptoQuestion, is_so: impl FnOnce() -> bool) -> bool {
        self.played(to, 0).map_or_else(
            || {
                let is_so = is_so();
                self.note(to, is_so.then(Bytes::new));
                is_so
            },
            |said| said.is_some(),
        )
    }

    /// Gives the answers to the next input.
    pub(crate) fn load(&self, answers: Vec<CryptoAnswer>) {
        let mut shared = self.lock();
        shared.is_looking = false;
        if let TapeState::Playing(player) = &mut shared.mode {
            *player = Player {
                answers: answers.into(),
                ..Player::default()
            };
        }
    }

    /// What the input came to, if it can be refused.
    pub(crate) fn take_result(&self) -> Option<String> {
        if let TapeState::Playing(player) = &mut self.lock().mode {
            player.result.take()
        } else {
            None
        }
    }

    /// What did not fit since the last [`Self::load`].
    pub(crate) fn wrong(&self) -> Option<Wrong> {
        let TapeState::Playing(player) = &mut self.lock().mode else {
            return None;
        };
        let left = |answer: &CryptoAnswer| Wrong {
            recorded: Some(answer.to_string()),
            asked: String::new(),
            is_left: true,
        };
        player
            .wrong
            .take()
            .or_else(|| player.answers.front().map(left))
    }
}

impl Monitor for Recorder {
    fn start(
        &self,
        node: BotId,
        now: Instant,
        config: &Config,
        records: Option<&[Record]>,
        providers: Providers,
    ) -> Providers {
        let mut shared = self.lock();
        match core::mem::replace(&mut shared.mode, TapeState::Done) {
            TapeState::Ready(writer) => {
                shared.mode = TapeState::Recording(writer);
                shared.write(|writer| {
                    file::begin(writer, &TapeStart::new(node, now, config, records))
                });
            }
            TapeState::Playing(player) => shared.mode = TapeState::Playing(player),
            TapeState::Recording(_) | TapeState::Done => {
                shared.error.get_or_insert(RecorderError::Used);
            }
        }
        let taped = |inner, signs| {
            Arc::new(Taped {
                inner,
                recorder: self.clone(),
                signs,
            })
        };
        Providers {
            links: taped(providers.links, false),
            rest: taped(providers.rest, true),
        }
    }

    fn input(&self, now: Instant, input: &Input) {
        let mut shared = self.lock();
        shared.is_looking = false;
        // It stands in the file before it is worked off, so that one which brings the node down is there.
        shared.write(|writer| {
            file::put(
                writer,
                &TapeEntry::Input(now, shade::without_secrets(input.clone())),
            )?;
            writer.flush()
        });
    }

    fn result(&self, result: Result<&dyn fmt::Debug, &dyn fmt::Display>) {
        let line = match result {
            Ok(value) => format!("returned {value:?}"),
            Err(error) => format!("refused: {error}"),
        };
        let mut shared = self.lock();
        match &mut shared.mode {
            TapeState::Playing(player) => player.result = Some(line),
            _ => shared.write(|writer| file::put(writer, &TapeEntry::Result(line))),
        }
    }

    fn output(&self, output: &Output) {
        self.lock().write(|writer| {
            file::put(writer, &TapeEntry::Output(output_line(output)))?;
            if matches!(output, Output::Idle { .. }) {
                writer.flush()
            } else {
                Ok(())
            }
        });
    }

    fn look(&self) {
        self.lock().is_looking = true;
    }

    fn end(&self) {
        self.lock().write(Write::flush);
    }
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder")
            .field("error", &self.error())
            .finish_non_exhaustive()
    }
}

impl Player {
    fn next(&mut self, to: CryptoQuestion, len: usize) -> Option<CryptoAnswer> {
        if self.wrong.is_some() {
            return None;
        }
        let recorded = self.answers.pop_front();
        let fits = |answer: &CryptoAnswer| {
            answer.to == to && answer.said.as_ref().is_none_or(|said| said.len() == len)
        };
        if recorded.as_ref().is_some_and(fits) {
            return recorded;
        }
        let asked = if len > 0 {
            format!("{to} of {len} bytes")
        } else {
            to.to_string()
        };
        self.wrong = Some(Wrong {
            recorded: recorded.as_ref().map(ToString::to_string),
            asked,
            is_left: false,
        });
        None
    }
}

impl Shared {
    fn write(&mut self, write: impl FnOnce(&mut Writer) -> io::Result<()>) {
        if let TapeState::Recording(writer) = &mut self.mode
            && let Err(error) = write(writer)
        {
            self.mode = TapeState::Done;
            self.error = Some(RecorderError::Write(error.kind()));
        }
    }
}
