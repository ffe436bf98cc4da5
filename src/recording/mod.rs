//! A flight recorder: logs all inputs and outputs of a node to a file that can be replayed
//! deterministically.
//!
//! Add a [`Recorder`] to the node's monitors. Recording does not change the node's behaviour, even
//! if writing fails.
//!
//! ```
//! use std::sync::Arc;
//!
//! use interbot::recording::Recorder;
//! use interbot::{CommunityId, Config, Identity, Instant, Node, UnixMillis};
//!
//! let ann = Identity::from_seed([1; 32]);
//! let community = CommunityId::from_name("example");
//! let mut config = Config::new(community, [ann.id()], UnixMillis(1_700_000_000_000));
//! # let file = Vec::new();
//! config.monitors.push(Arc::new(Recorder::new(file)));
//! let node = Node::new(config, &ann, [3; 32], Instant::ZERO);
//! ```
//!
//! # Replay
//!
//! This is record-and-replay debugging, with one twist: the recording holds no keys. The recorder
//! wraps the node's crypto provider and logs its responses, such as verification results, decrypted
//! plaintexts and public random values. A replay (`sim::replay`, feature `sim`) passes the same
//! inputs to a new node, serves its crypto requests from the log, and stops at the first output
//! that differs.
//!
//! A replay believes the recording. It verifies no signature, not even those of the genesis,
//! because the recorded node may have used another crypto provider. Treat a recording as a
//! debugging aid and not as evidence.
//!
//! # Privacy
//!
//! A recording contains every [`Input`] with its time and result, and a one-line summary of every
//! output. That includes bot ids, addresses, sizes, timing, inbound ciphertext, and the arguments
//! and results of commands.
//!
//! A recording never contains:
//!
//! - **Secrets:** identity keys, seeds, shared secrets, traffic keys or channel bindings.
//! - **Post bodies.** A post's signature could confirm a guess at its body, so only the first 8
//!   bytes, which are its message id, are kept.
//! - **The plaintext of direct messages,** sent or received.
//! - **Invitation tokens,** used or not, at either end. Tokens are replaced by zeros in
//!   invitations, storage items and messages. The inviter's token hashes are kept, because they do
//!   not grant admission.
//!
//! What else it contains depends on the node's configuration:
//!
//! - **With a ledger,** it contains the whole ledger: the stored state, proposals, votes,
//!   applications with their reasons, and their signatures, including this bot's. Every member
//!   holds this data, and a replay needs it. Signatures that this bot makes for handshakes and
//!   posts are not recorded.
//! - **With shared data,** it contains all entries.
//! - **With either,** it contains the community id, which can be derived from that data anyway. The
//!   id lets its holder recognise the community's bots and apply for membership, but not join.
//!   Otherwise the community id is replaced by zeros.
//!
//! Reads by the host between two inputs, such as the explanation of a ledger decision, are not
//! recorded. They can be repeated on the replayed node.
//!
//! # File format
//!
//! A recording is a CBOR sequence (RFC 8742) of serde-encoded items, conventionally stored in a
//! `*.rec` file:
//!
//! 1. The header `["interbot recording", schema, crate version]`, where `schema` is [`SCHEMA`].
//! 2. The node's id, start time, configuration and stored state.
//! 3. Any number of entries: an input with its time, a crypto response, the result of an input, or
//!    a polled output.
//!
//! [`Recording::read`] rejects other schemas. Adding an input or a kind of crypto response does not
//! change the schema number; any other change does.

#![cfg_attr(
    not(feature = "sim"),
    allow(
        dead_code,
        unused_imports,
        reason = "only the simulator replays recordings"
    )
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
pub(crate) use provider::SkipVerification;
pub(crate) use text::{input_line, output_line};

use crate::crypto::CryptoProviders;
use crate::identity::BotId;
use crate::node::{Config, Input, Monitor, Output, StorageItem};
use crate::time::Instant;

/// The version of the recording file format.
pub const SCHEMA: u16 = 10;

/// The reason why a [`Recorder`] has stopped. The node keeps running without it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecorderError {
    /// The underlying writer returned an error of this kind.
    #[error("failed to write the recording: {0}")]
    Write(io::ErrorKind),
    /// A second node was started with the same recorder. Create a new recorder for every start of a
    /// node.
    #[error("recorder was already used by another node")]
    AlreadyUsed,
}

/// A [`Monitor`] that records one node from its start until it is dropped. Clones share the same
/// recording.
#[derive(Clone)]
pub struct Recorder(Arc<Mutex<RecorderInner>>);

type Writer = BufWriter<Box<dyn Write + Send>>;

/// The state that all clones of a [`Recorder`] share.
struct RecorderInner {
    state: RecorderState,
    error: Option<RecorderError>,
}

/// The lifecycle state of a [`Recorder`].
enum RecorderState {
    /// No node has been started with this recorder yet.
    Ready(Writer),
    /// A node is running and being recorded.
    Recording(Writer),
    /// The flight recorder is in replay mode: it supplies the recorded results of crypto
    /// operations, and writes nothing.
    Replaying(Player),
    /// Recording has stopped with a [`RecorderError`].
    Stopped,
}

/// The state for replaying one recorded input: the recorded crypto results to supply to the node,
/// and the outcome of the replay.
#[derive(Default)]
struct Player {
    /// The recorded results of crypto operations that the replayed node has not requested yet, in
    /// order.
    responses: VecDeque<CryptoResponse>,
    /// The first crypto request of the replayed node that did not match the recording.
    mismatch: Option<ResponseMismatch>,
    /// The formatted return value or error of the replayed node method, if it can fail.
    result: Option<String>,
}

/// A difference between the crypto requests of a replayed node and those in the recording.
pub(crate) struct ResponseMismatch {
    /// A description of the next crypto response in the recording, or `None` if there was none
    /// left.
    pub(crate) recorded: Option<String>,
    /// A description of the crypto operation that the replayed node requested instead of the
    /// recorded one. Empty if the node requested too few operations.
    pub(crate) requested: String,
    /// `true` if all crypto requests of the replayed node matched, but it made fewer than were
    /// recorded.
    pub(crate) has_unused_responses: bool,
}

impl Recorder {
    /// Creates a recorder that writes to `writer`.
    ///
    /// Output is buffered, and is flushed before each input is processed and whenever the node
    /// becomes idle. Writes happen inside the node's methods, so a slow writer slows the node down.
    #[must_use]
    pub fn new(writer: impl Write + Send + 'static) -> Self {
        Self::with_state(RecorderState::Ready(BufWriter::new(Box::new(writer))))
    }

    /// Returns the error that stopped the recording, or `None` if there was none.
    #[must_use]
    pub fn error(&self) -> Option<RecorderError> {
        self.lock().error.clone()
    }

    /// Creates a flight recorder in replay mode, which answers the node's crypto requests with the
    /// recorded results passed to [`Self::load_responses`].
    pub(crate) fn player() -> Self {
        Self::with_state(RecorderState::Replaying(Player::default()))
    }

    fn with_state(state: RecorderState) -> Self {
        Self(Arc::new(Mutex::new(RecorderInner { state, error: None })))
    }

    fn lock(&self) -> MutexGuard<'_, RecorderInner> {
        // Poisoning is harmless here: a panic cannot leave the buffer or the queue inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// During a replay, returns the recorded result of a crypto operation whose output is `len`
    /// bytes long.
    ///
    /// The outer `Option` is `None` if the recorder is not replaying or the request does not match.
    /// The inner one is `None` if the recorded operation failed.
    fn replayed_response(&self, request: CryptoRequest, len: usize) -> Option<Option<Bytes>> {
        let inner = &mut *self.lock();
        match &mut inner.state {
            RecorderState::Replaying(player) => {
                player.next(request, len).map(|response| response.output)
            }
            _ => None,
        }
    }

    /// Appends a crypto response to the recording.
    fn record_response(&self, request: CryptoRequest, output: Option<Bytes>) {
        let entry = RecordingEntry::Crypto(CryptoResponse { request, output });
        self.lock().write(|writer| file::write_item(writer, &entry));
    }

    /// Writes the output `bytes` of a crypto operation to the flight recording or, during a replay,
    /// overwrites them with the recorded output.
    fn record_or_replay_bytes(&self, request: CryptoRequest, bytes: &mut [u8]) {
        match self.replayed_response(request, bytes.len()) {
            Some(Some(output)) => bytes.copy_from_slice(&output),
            Some(None) => {}
            None => self.record_response(request, Some(Bytes::copy_from_slice(bytes))),
        }
    }

    /// Runs a pass/fail crypto check and writes its result to the flight recording or, during a
    /// replay, returns the recorded result instead.
    fn record_or_replay_verdict(
        &self,
        request: CryptoRequest,
        check: impl FnOnce() -> bool,
    ) -> bool {
        if let Some(output) = self.replayed_response(request, 0) {
            return output.is_some();
        }
        let verdict = check();
        self.record_response(request, verdict.then(Bytes::new));
        verdict
    }

    /// Loads the recorded crypto results that the node will be given while it processes the next
    /// replayed input.
    pub(crate) fn load_responses(&self, responses: Vec<CryptoResponse>) {
        let mut inner = self.lock();
        if let RecorderState::Replaying(player) = &mut inner.state {
            *player = Player {
                responses: responses.into(),
                ..Player::default()
            };
        }
    }

    /// Returns the replayed node method's return value or error as text, or `None` if that method
    /// cannot fail.
    pub(crate) fn take_result(&self) -> Option<String> {
        if let RecorderState::Replaying(player) = &mut self.lock().state {
            player.result.take()
        } else {
            None
        }
    }

    /// Returns the first difference between the node's crypto requests and the responses from
    /// [`Self::load_responses`], if any.
    pub(crate) fn take_mismatch(&self) -> Option<ResponseMismatch> {
        let RecorderState::Replaying(player) = &mut self.lock().state else {
            return None;
        };
        let unused = |response: &CryptoResponse| ResponseMismatch {
            recorded: Some(response.to_string()),
            requested: String::new(),
            has_unused_responses: true,
        };
        player
            .mismatch
            .take()
            .or_else(|| player.responses.front().map(unused))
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
        let mut inner = self.lock();
        match core::mem::replace(&mut inner.state, RecorderState::Stopped) {
            RecorderState::Ready(writer) => {
                inner.state = RecorderState::Recording(writer);
                inner.write(|writer| {
                    file::write_header(writer, &RecordedStart::new(node, now, config, items))
                });
            }
            RecorderState::Replaying(player) => inner.state = RecorderState::Replaying(player),
            RecorderState::Recording(_) | RecorderState::Stopped => {
                inner.error.get_or_insert(RecorderError::AlreadyUsed);
            }
        }
        let wrap = |provider, records_signatures| {
            Arc::new(RecordingCrypto {
                inner: provider,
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
        let mut inner = self.lock();
        // Flush before the input is processed, so that an input which crashes the node is in the
        // file.
        inner.write(|writer| {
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
        let mut inner = self.lock();
        match &mut inner.state {
            RecorderState::Replaying(player) => player.result = Some(line),
            _ => inner.write(|writer| file::write_item(writer, &RecordingEntry::Result(line))),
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
    /// Pops the next recorded crypto result if it matches the replayed node's request. Otherwise
    /// stores the mismatch and returns `None`, for this and all later requests.
    fn next(&mut self, request: CryptoRequest, len: usize) -> Option<CryptoResponse> {
        if self.mismatch.is_some() {
            return None;
        }
        let recorded = self.responses.pop_front();
        let is_match = |response: &CryptoResponse| {
            response.request == request
                && response
                    .output
                    .as_ref()
                    .is_none_or(|output| output.len() == len)
        };
        if recorded.as_ref().is_some_and(is_match) {
            return recorded;
        }
        let requested = if len > 0 {
            format!("{request} ({len} bytes)")
        } else {
            request.to_string()
        };
        self.mismatch = Some(ResponseMismatch {
            recorded: recorded.as_ref().map(ToString::to_string),
            requested,
            has_unused_responses: false,
        });
        None
    }
}

impl RecorderInner {
    /// Calls the closure `write` to append to the flight recording, if one is in progress. An I/O
    /// error stops the recording.
    fn write(&mut self, write: impl FnOnce(&mut Writer) -> io::Result<()>) {
        if let RecorderState::Recording(writer) = &mut self.state
            && let Err(error) = write(writer)
        {
            self.state = RecorderState::Stopped;
            self.error = Some(RecorderError::Write(error.kind()));
        }
    }
}
