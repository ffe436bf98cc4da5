//! Messages about commands, and their encoding.

use bytes::{Bytes, BytesMut};

use super::text::{CommandName, MAX_SHORT_TEXT, ShortText};
use crate::identity::BotId;
use crate::time::UnixMillis;
use crate::wire::number::command::{ANSWER, ASK, CALL, READY};
use crate::wire::{CborError, CborReader, CborWriter};

/// Most bytes of arguments, and of a result. What they mean is the hosts' matter; those of this library write one CBOR value.
pub const MAX_PAYLOAD: usize = 16 * 1024;
/// Most bytes of a message: arguments or a result, and what stands around them.
pub const MAX_COMMAND_MESSAGE: usize = MAX_PAYLOAD + 256;
/// Longest time that a call may take.
pub const MAX_CALL_TIMEOUT_MS: u64 = 24 * 60 * 60 * 1000;

/// Names a call among those of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct CallId(
    #[cfg_attr(feature = "serde", serde(with = "crate::ids::as_bytes"))] pub [u8; 16],
);

/// What a bot gives to a caller that is to show that it still waits: it means nothing to anybody else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cookie(pub [u8; 24]);

/// A call as it travels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// Its name.
    pub id: CallId,
    /// Who is to run it; nothing for everybody.
    pub to: Option<BotId>,
    /// When it was made, by its caller's clock.
    pub created_at: UnixMillis,
    /// Milliseconds from then on in which it may begin and be answered: 1 … [`MAX_CALL_TIMEOUT_MS`].
    pub timeout_ms: u64,
    /// Whether it runs only with a pass: of those who could, one is to run it.
    pub needs_cookie: bool,
    /// The command.
    pub name: CommandName,
    /// At most [`MAX_VALUE`] bytes.
    pub arguments: Bytes,
    /// The receiver's own pass, once it gave one.
    pub cookie: Option<Cookie>,
}

impl Call {
    /// When its caller stops waiting, by the caller's clock.
    #[must_use]
    pub const fn expires_at(&self) -> UnixMillis {
        UnixMillis(self.created_at.0.saturating_add(self.timeout_ms))
    }
}

/// What a bot says about a call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum CallStatus {
    /// It runs, or is about to.
    Accepted,
    /// Not now, as too much is to be done for this caller or for all. It is asked again until the call's time is over.
    Busy,
    /// Not now, as the two bots' clocks are more than a day apart.
    ClockSkew,
    /// It ran, and this is its result.
    Done(Bytes),
    /// It ran, and did not do what it should.
    Failed(ShortText),
    /// It was begun, and the bot stopped before it was over: nobody knows how far it came.
    Interrupted,
    /// It did not run and won't: the bot has no such command.
    UnknownCommand,
    /// It did not run and won't: the caller has no right to it.
    NotAllowed,
    /// The host looked at it and did not want to.
    Refused(ShortText),
    /// Its time is over there, and whether it ran cannot be told any more.
    Expired,
}

impl CallStatus {
    /// Whether nothing else will ever be said about the call.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        !matches!(self, Self::Accepted | Self::Busy | Self::ClockSkew)
    }

    /// Its code, and what comes with it.
    pub(super) fn to_parts(&self) -> (u8, &[u8]) {
        match self {
            Self::Accepted => (1, &[]),
            Self::Busy => (2, &[]),
            Self::ClockSkew => (3, &[]),
            Self::Done(result) => (4, result),
            Self::Failed(text) => (5, text.as_str().as_bytes()),
            Self::Interrupted => (6, &[]),
            Self::UnknownCommand => (7, &[]),
            Self::NotAllowed => (8, &[]),
            Self::Refused(text) => (9, text.as_str().as_bytes()),
            Self::Expired => (10, &[]),
        }
    }

    pub(super) fn from_parts(code: u8, detail: Bytes) -> Option<Self> {
        let status = match code {
            4 => return (detail.len() <= MAX_PAYLOAD).then_some(Self::Done(detail)),
            5 => return ShortText::parse(&detail).map(Self::Failed),
            9 => return ShortText::parse(&detail).map(Self::Refused),
            1 => Self::Accepted,
            2 => Self::Busy,
            3 => Self::ClockSkew,
            6 => Self::Interrupted,
            7 => Self::UnknownCommand,
            8 => Self::NotAllowed,
            10 => Self::Expired,
            _ => return None,
        };
        detail.is_empty().then_some(status)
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
        cookie: Cookie,
    },
    /// How the call stands.
    Status {
        /// The call.
        call: CallId,
        /// How it stands.
        status: CallStatus,
    },
    /// How does a call stand that was accepted?
    Query(CallId),
}

impl CommandMessage {
    /// Reads a message in its one encoding.
    ///
    /// # Errors
    /// [`CborError`].
    pub fn decode(bytes: &Bytes) -> Result<Self, CborError> {
        if bytes.len() > MAX_COMMAND_MESSAGE {
            return Err(CborError::OutOfRange);
        }
        let mut r = CborReader::new(bytes);
        let message = match (r.array()?, r.uint()?) {
            (9, CALL) => Self::Call(read_call(bytes, &mut r)?),
            (3, READY) => Self::Ready {
                call: CallId(*r.byte_array()?),
                cookie: Cookie(*r.byte_array()?),
            },
            (4, ANSWER) => {
                let (call, code) = (CallId(*r.byte_array()?), r.u8()?);
                let status = CallStatus::from_parts(code, bytes.slice_ref(r.bytes()?))
                    .ok_or(CborError::OutOfRange)?;
                Self::Status { call, status }
            }
            (2, ASK) => Self::Query(CallId(*r.byte_array()?)),
            _ => return Err(CborError::OutOfRange),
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
                .uint(call.created_at.0)
                .uint(call.timeout_ms)
                .uint(call.needs_cookie.into())
                .bytes(call.name.as_str().as_bytes())
                .bytes(&call.arguments)
                .bytes(call.cookie.as_ref().map_or(&[], |cookie| &cookie.0)),
            Self::Ready { call, cookie } => w.array(3).uint(READY).bytes(&call.0).bytes(&cookie.0),
            Self::Status { call, status } => {
                let (code, detail) = status.to_parts();
                w.array(4)
                    .uint(ANSWER)
                    .bytes(&call.0)
                    .uint(code.into())
                    .bytes(detail)
            }
            Self::Query(call) => w.array(2).uint(ASK).bytes(&call.0),
        };
    }
}

fn read_call(whole: &Bytes, r: &mut CborReader<'_>) -> Result<Call, CborError> {
    let call = Call {
        id: CallId(*r.byte_array()?),
        to: optional(r)?.map(BotId::from_bytes_unchecked),
        created_at: UnixMillis(r.uint()?),
        timeout_ms: r.uint()?,
        needs_cookie: match r.uint()? {
            0 => false,
            1 => true,
            _ => return Err(CborError::OutOfRange),
        },
        name: core::str::from_utf8(r.bytes()?)
            .ok()
            .and_then(|name| CommandName::new(name).ok())
            .ok_or(CborError::OutOfRange)?,
        arguments: whole.slice_ref(r.bytes()?),
        cookie: optional(r)?.map(Cookie),
    };
    let is_good =
        (1..=MAX_CALL_TIMEOUT_MS).contains(&call.timeout_ms) && call.arguments.len() <= MAX_PAYLOAD;
    if is_good {
        Ok(call)
    } else {
        Err(CborError::OutOfRange)
    }
}

/// A byte string of `N` bytes, or an empty one for nothing.
fn optional<const N: usize>(r: &mut CborReader<'_>) -> Result<Option<[u8; N]>, CborError> {
    match r.bytes()? {
        [] => Ok(None),
        bytes => bytes
            .try_into()
            .map(Some)
            .map_err(|_| CborError::OutOfRange),
    }
}

const _: () = assert!(MAX_SHORT_TEXT < MAX_PAYLOAD);
