//! A flight recorder: everything a node is told, and what it answered, in one file that can be replayed.
//!
//! One line of the host turns it on; the node does not notice, whatever happens to the file:
//!
//! ```
//! use std::sync::Arc;
//! use interbot::recording::Recorder;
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
//! A replay (`sim::replay`, with the feature `sim`) gives a node the same inputs and lets the recording answer in place of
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
mod redact;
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

pub(crate) use entry::{CryptoRequest, CryptoResponse, RecordedStart, RecordingEntry};
pub use file::{Recording, RecordingError};
use provider::RecordingCrypto;
pub(crate) use text::{input_line, output_line};

use crate::crypto::CryptoProviders;
use crate::identity::BotId;
use crate::node::{Config, Input, Monitor, Output, StorageItem};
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
    AlreadyUsed,
}

/// Records one node, from its start until it is dropped; a clone is the same recorder.
#[derive(Clone)]
pub struct Recorder(Arc<Mutex<RecorderInner>>);

type Writer = BufWriter<Box<dyn Write + Send>>;

struct RecorderInner {
    state: RecorderState,
    error: Option<RecorderError>,
    /// Whether the host looks at something, which is no input: nothing is noted or answered then.
    is_inspecting: bool,
}

enum RecorderState {
    /// No node was started yet.
    Ready(Writer),
    Recording(Writer),
    /// It answers from a recording instead.
    Replaying(Player),
    /// The writer failed, or another node was started.
    Stopped,
}

/// The answers to one input, in order, and what that came to.
#[derive(Default)]
struct Player {
    responses: VecDeque<CryptoResponse>,
    mismatch: Option<ResponseMismatch>,
    result: Option<String>,
}

/// A node that asked for something else than it did when it was recorded.
pub(crate) struct ResponseMismatch {
    /// Nothing when the answers were used up.
    pub(crate) recorded: Option<String>,
    pub(crate) requested: String,
    /// Whether all that was asked fitted, and answers are left.
    pub(crate) has_unused_responses: bool,
}

impl Recorder {
    /// Records to `writer`.
    ///
    /// It is called inside the node's methods: before an input is worked off, and when the node is idle. A file needs no buffer of its
    /// own; a writer that is slow makes the node slow.
    #[must_use]
    pub fn new(writer: impl Write + Send + 'static) -> Self {
        Self::with_state(RecorderState::Ready(BufWriter::new(Box::new(writer))))
    }

    /// Why the recording stopped or was not begun, if so.
    #[must_use]
    pub fn error(&self) -> Option<RecorderError> {
        self.lock().error.clone()
    }

    /// One that answers from a recording instead.
    pub(crate) fn player() -> Self {
        Self::with_state(RecorderState::Replaying(Player::default()))
    }

    fn with_state(mode: RecorderState) -> Self {
        Self(Arc::new(Mutex::new(RecorderInner {
            state: mode,
            error: None,
            is_inspecting: false,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, RecorderInner> {
        // Nothing is left half done by a panic: what is shared is a buffer and a queue.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What the recording says, if it is one that is played: nothing for a no, or `len` bytes.
    fn replayed_response(&self, request: CryptoRequest, len: usize) -> Option<Option<Bytes>> {
        let mut shared = self.lock();
        let RecorderInner {
            state: mode,
            is_inspecting,
            ..
        } = &mut *shared;
        match mode {
            RecorderState::Replaying(player) if !*is_inspecting => {
                player.next(request, len).map(|response| response.output)
            }
            _ => None,
        }
    }

    /// Notes what was said.
    fn record_response(&self, request: CryptoRequest, output: Option<Bytes>) {
        let mut shared = self.lock();
        if !shared.is_inspecting {
            shared.write(|writer| {
                file::write_item(
                    writer,
                    &RecordingEntry::Crypto(CryptoResponse { request, output }),
                )
            });
        }
    }

    /// Bytes that are said, or were.
    fn record_or_replay_bytes(&self, request: CryptoRequest, bytes: &mut [u8]) {
        match self.replayed_response(request, bytes.len()) {
            Some(Some(output)) => bytes.copy_from_slice(&output),
            Some(None) => {}
            None => self.record_response(request, Some(Bytes::copy_from_slice(bytes))),
        }
    }

    /// A yes or a no.
    fn record_or_replay_verdict(
        &self,
        request: CryptoRequest,
        verdict: impl FnOnce() -> bool,
    ) -> bool {
        self.replayed_response(request, 0).map_or_else(
            || {
                let verdict = verdict();
                self.record_response(request, verdict.then(Bytes::new));
                verdict
            },
            |output| output.is_some(),
        )
    }

    /// Gives the answers to the next input.
    pub(crate) fn load_responses(&self, responses: Vec<CryptoResponse>) {
        let mut shared = self.lock();
        shared.is_inspecting = false;
        if let RecorderState::Replaying(player) = &mut shared.state {
            *player = Player {
                responses: responses.into(),
                ..Player::default()
            };
        }
    }

    /// What the input came to, if it can be refused.
    pub(crate) fn take_result(&self) -> Option<String> {
        if let RecorderState::Replaying(player) = &mut self.lock().state {
            player.result.take()
        } else {
            None
        }
    }

    /// What did not fit since the last [`Self::load`].
    pub(crate) fn take_mismatch(&self) -> Option<ResponseMismatch> {
        let RecorderState::Replaying(player) = &mut self.lock().state else {
            return None;
        };
        let left = |response: &CryptoResponse| ResponseMismatch {
            recorded: Some(response.to_string()),
            requested: String::new(),
            has_unused_responses: true,
        };
        player
            .mismatch
            .take()
            .or_else(|| player.responses.front().map(left))
    }
}

impl Monitor for Recorder {
    fn on_start(
        &self,
        node: BotId,
        now: Instant,
        config: &Config,
        items: Option<&[StorageItem]>,
        providers: CryptoProviders,
    ) -> CryptoProviders {
        let mut shared = self.lock();
        match core::mem::replace(&mut shared.state, RecorderState::Stopped) {
            RecorderState::Ready(writer) => {
                shared.state = RecorderState::Recording(writer);
                shared.write(|writer| {
                    file::write_header(writer, &RecordedStart::new(node, now, config, items))
                });
            }
            RecorderState::Replaying(player) => shared.state = RecorderState::Replaying(player),
            RecorderState::Recording(_) | RecorderState::Stopped => {
                shared.error.get_or_insert(RecorderError::AlreadyUsed);
            }
        }
        let wrap = |inner, records_signatures| {
            Arc::new(RecordingCrypto {
                inner,
                recorder: self.clone(),
                records_signatures,
            })
        };
        CryptoProviders {
            links: wrap(providers.links, false),
            other: wrap(providers.other, true),
        }
    }

    fn on_input(&self, now: Instant, input: &Input) {
        let mut shared = self.lock();
        shared.is_inspecting = false;
        // It stands in the file before it is worked off, so that one which brings the node down is there.
        shared.write(|writer| {
            file::write_item(
                writer,
                &RecordingEntry::Input(now, redact::redact_input(input.clone())),
            )?;
            writer.flush()
        });
    }

    fn on_result(&self, result: Result<&dyn fmt::Debug, &dyn fmt::Display>) {
        let line = match result {
            Ok(value) => format!("returned {value:?}"),
            Err(error) => format!("refused: {error}"),
        };
        let mut shared = self.lock();
        match &mut shared.state {
            RecorderState::Replaying(player) => player.result = Some(line),
            _ => shared.write(|writer| file::write_item(writer, &RecordingEntry::Result(line))),
        }
    }

    fn on_output(&self, output: &Output) {
        self.lock().write(|writer| {
            file::write_item(writer, &RecordingEntry::Output(output_line(output)))?;
            if matches!(output, Output::Idle { .. }) {
                writer.flush()
            } else {
                Ok(())
            }
        });
    }

    fn on_inspect(&self) {
        self.lock().is_inspecting = true;
    }

    fn on_drop(&self) {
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
    fn next(&mut self, request: CryptoRequest, len: usize) -> Option<CryptoResponse> {
        if self.mismatch.is_some() {
            return None;
        }
        let recorded = self.responses.pop_front();
        let fits = |response: &CryptoResponse| {
            response.request == request
                && response
                    .output
                    .as_ref()
                    .is_none_or(|output| output.len() == len)
        };
        if recorded.as_ref().is_some_and(fits) {
            return recorded;
        }
        let asked = if len > 0 {
            format!("{request} of {len} bytes")
        } else {
            request.to_string()
        };
        self.mismatch = Some(ResponseMismatch {
            recorded: recorded.as_ref().map(ToString::to_string),
            requested: asked,
            has_unused_responses: false,
        });
        None
    }
}

impl RecorderInner {
    fn write(&mut self, write: impl FnOnce(&mut Writer) -> io::Result<()>) {
        if let RecorderState::Recording(writer) = &mut self.state
            && let Err(error) = write(writer)
        {
            self.state = RecorderState::Stopped;
            self.error = Some(RecorderError::Write(error.kind()));
        }
    }
}
