//! Messages about commands, and their encoding.

use bytes::{Bytes, BytesMut};

use super::text::{CommandName, MAX_WORDS, Words};
use crate::identity::BotId;
use crate::time::UnixMillis;
use crate::wire::number::command::{ANSWER, ASK, CALL, READY};
use crate::wire::{CborError, CborReader, CborWriter};

/// Most bytes of arguments, and of a result. What they mean is the hosts' matter; those of this library write one CBOR value.
pub const MAX_VALUE: usize = 16 * 1024;
/// Most bytes of a message: arguments or a result, and what stands around them.
pub const MAX_COMMAND_MESSAGE: usize = MAX_VALUE + 256;
/// Longest time that a call may take.
pub const MAX_SPAN_MS: u64 = 24 * 60 * 60 * 1000;

/// Names a call among those of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct CallId(
    #[cfg_attr(feature = "serde", serde(with = "crate::ids::as_bytes"))] pub [u8; 16],
);

/// What a bot gives to a caller that is to show that it still waits: it means nothing to anybody else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pass(pub [u8; 24]);

/// A call as it travels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// Its name.
    pub id: CallId,
    /// Who is to run it; nothing for everybody.
    pub to: Option<BotId>,
    /// When it was made, by its caller's clock.
    pub made_at: UnixMillis,
    /// Milliseconds from then on in which it may begin and be answered: 1 … [`MAX_SPAN_MS`].
    pub span_ms: u64,
    /// Whether it runs only with a pass: of those who could, one is to run it.
    pub needs_pass: bool,
    /// The command.
    pub name: CommandName,
    /// At most [`MAX_VALUE`] bytes.
    pub arguments: Bytes,
    /// The receiver's own pass, once it gave one.
    pub pass: Option<Pass>,
}

impl Call {
    /// When its caller stops waiting, by the caller's clock.
    #[must_use]
    pub const fn until(&self) -> UnixMillis {
        UnixMillis(self.made_at.0.saturating_add(self.span_ms))
    }
}

/// What a bot says about a call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Answer {
    /// It runs, or is about to.
    Accepted,
    /// Not now, as too much is to be done for this caller or for all. It is asked again until the call's time is over.
    Busy,
    /// Not now, as the two bots' clocks are more than a day apart.
    ClocksApart,
    /// It ran, and this is its result.
    Done(Bytes),
    /// It ran, and did not do what it should.
    Failed(Words),
    /// It was begun, and the bot stopped before it was over: nobody knows how far it came.
    Interrupted,
    /// It did not run and won't: the bot has no such command.
    NotOffered,
    /// It did not run and won't: the caller has no right to it.
    NotAllowed,
    /// The host looked at it and did not want to.
    Refused(Words),
    /// Its time is over there, and whether it ran cannot be told any more.
    Late,
}

impl Answer {
    /// Whether nothing else will ever be said about the call.
    #[must_use]
    pub const fn is_last(&self) -> bool {
        !matches!(self, Self::Accepted | Self::Busy | Self::ClocksApart)
    }

    /// Its code, and what comes with it.
    pub(super) fn parts(&self) -> (u8, &[u8]) {
        match self {
            Self::Accepted => (1, &[]),
            Self::Busy => (2, &[]),
            Self::ClocksApart => (3, &[]),
            Self::Done(result) => (4, result),
            Self::Failed(words) => (5, words.as_str().as_bytes()),
            Self::Interrupted => (6, &[]),
            Self::NotOffered => (7, &[]),
            Self::NotAllowed => (8, &[]),
            Self::Refused(words) => (9, words.as_str().as_bytes()),
            Self::Late => (10, &[]),
        }
    }

    pub(super) fn from_parts(code: u8, detail: Bytes) -> Option<Self> {
        let answer = match code {
            4 => return (detail.len() <= MAX_VALUE).then_some(Self::Done(detail)),
            5 => return Words::read(&detail).map(Self::Failed),
            9 => return Words::read(&detail).map(Self::Refused),
            1 => Self::Accepted,
            2 => Self::Busy,
            3 => Self::ClocksApart,
            6 => Self::Interrupted,
            7 => Self::NotOffered,
            8 => Self::NotAllowed,
            10 => Self::Late,
            _ => return None,
        };
        detail.is_empty().then_some(answer)
    }
}

/// A message about commands, signed by its author.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommandMessage {
    /// Run this.
    Call(Call),
    /// The call would run here: make it again with this pass.
    Ready {
        /// The call.
        call: CallId,
        /// The pass.
        pass: Pass,
    },
    /// How the call stands.
    Answer {
        /// The call.
        call: CallId,
        /// How it stands.
        answer: Answer,
    },
    /// How does a call stand that was accepted?
    Ask(CallId),
}

impl CommandMessage {
    /// Reads a message in its one encoding.
    ///
    /// # Errors
    /// [`CborError`].
    pub fn decode(bytes: &Bytes) -> Result<Self, CborError> {
        if bytes.len() > MAX_COMMAND_MESSAGE {
            return Err(CborError::Range);
        }
        let mut r = CborReader::new(bytes);
        let message = match (r.array()?, r.uint()?) {
            (9, CALL) => Self::Call(read_call(bytes, &mut r)?),
            (3, READY) => Self::Ready {
                call: CallId(*r.byte_array()?),
                pass: Pass(*r.byte_array()?),
            },
            (4, ANSWER) => {
                let (call, code) = (CallId(*r.byte_array()?), r.u8()?);
                let answer = Answer::from_parts(code, bytes.slice_ref(r.bytes()?))
                    .ok_or(CborError::Range)?;
                Self::Answer { call, answer }
            }
            (2, ASK) => Self::Ask(CallId(*r.byte_array()?)),
            _ => return Err(CborError::Range),
        };
        r.end()?;
        Ok(message)
    }

    /// Writes the message at the end of `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut w = CborWriter(out);
        match self {
            Self::Call(call) => w
                .array(9)
                .uint(CALL)
                .bytes(&call.id.0)
                .bytes(call.to.as_ref().map_or(&[], |to| to.as_bytes()))
                .uint(call.made_at.0)
                .uint(call.span_ms)
                .uint(call.needs_pass.into())
                .bytes(call.name.as_str().as_bytes())
                .bytes(&call.arguments)
                .bytes(call.pass.as_ref().map_or(&[], |pass| &pass.0)),
            Self::Ready { call, pass } => w.array(3).uint(READY).bytes(&call.0).bytes(&pass.0),
            Self::Answer { call, answer } => {
                let (code, detail) = answer.parts();
                w.array(4)
                    .uint(ANSWER)
                    .bytes(&call.0)
                    .uint(code.into())
                    .bytes(detail)
            }
            Self::Ask(call) => w.array(2).uint(ASK).bytes(&call.0),
        };
    }
}

fn read_call(whole: &Bytes, r: &mut CborReader<'_>) -> Result<Call, CborError> {
    let call = Call {
        id: CallId(*r.byte_array()?),
        to: optional(r)?.map(BotId::proved),
        made_at: UnixMillis(r.uint()?),
        span_ms: r.uint()?,
        needs_pass: match r.uint()? {
            0 => false,
            1 => true,
            _ => return Err(CborError::Range),
        },
        name: core::str::from_utf8(r.bytes()?)
            .ok()
            .and_then(|name| CommandName::new(name).ok())
            .ok_or(CborError::Range)?,
        arguments: whole.slice_ref(r.bytes()?),
        pass: optional(r)?.map(Pass),
    };
    let is_good = (1..=MAX_SPAN_MS).contains(&call.span_ms) && call.arguments.len() <= MAX_VALUE;
    if is_good {
        Ok(call)
    } else {
        Err(CborError::Range)
    }
}

/// A byte string of `N` bytes, or an empty one for nothing.
fn optional<const N: usize>(r: &mut CborReader<'_>) -> Result<Option<[u8; N]>, CborError> {
    match r.bytes()? {
        [] => Ok(None),
        bytes => bytes.try_into().map(Some).map_err(|_| CborError::Range),
    }
}

const _: () = assert!(MAX_WORDS < MAX_VALUE);
