//! The command messages CALL, READY, STATUS and QUERY, and their CBOR encoding.

use bytes::{Bytes, BytesMut};

use super::text::{CommandName, MAX_SHORT_TEXT, ShortText};
use crate::identity::BotId;
use crate::time::UnixMillis;
use crate::wire::number::command::{CALL, QUERY, READY, STATUS};
use crate::wire::{CborError, CborReader, CborWriter};

/// Maximum size in bytes of a call's arguments, and of its result.
///
/// The protocol treats both as opaque bytes. By convention each is one CBOR value.
pub(crate) const MAX_PAYLOAD: usize = 16 * 1024;
/// Maximum size in bytes of an encoded [`CommandMessage`].
pub(crate) const MAX_COMMAND_MESSAGE: usize = MAX_PAYLOAD + 256;
/// Maximum timeout of a call in milliseconds: 24 hours.
pub(crate) const MAX_CALL_TIMEOUT_MS: u64 = 24 * 60 * 60 * 1000;

// The space that is reserved for a result must also hold an error message.
const _: () = assert!(MAX_SHORT_TEXT < MAX_PAYLOAD);

/// A random id that identifies a call among the calls of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub [u8; 16]);

/// A stateless token that a callee issues and the caller echoes, to prove that a command call is
/// current and not a replay.
///
/// Only the callee that issued a cookie can verify it. It is valid for one minute (K-3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cookie(pub [u8; 24]);

/// The content of a CALL message, which asks another member to run a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The id of the call, which is the same in all retransmissions.
    pub id: CallId,
    /// The member that is asked to run the command, or `None` for all members.
    pub to: Option<BotId>,
    /// When the call was made, by the caller's wall clock.
    pub created_at: UnixMillis,
    /// How many milliseconds after `created_at` the call expires, from 1 to
    /// [`MAX_CALL_TIMEOUT_MS`].
    pub timeout_ms: u64,
    /// If `true`, the callee runs the command only after the caller has echoed a cookie from it.
    /// This lets the caller select one of several candidate callees (K-4).
    pub needs_cookie: bool,
    /// The name of the command that the callee is asked to run.
    pub name: CommandName,
    /// The command's arguments, at most [`MAX_PAYLOAD`] bytes.
    pub arguments: Bytes,
    /// The latest freshness cookie that the callee issued for this call, if any.
    pub cookie: Option<Cookie>,
}

impl Call {
    /// Returns when the caller stops waiting, by the caller's wall clock.
    #[must_use]
    pub const fn expires_at(&self) -> UnixMillis {
        UnixMillis(self.created_at.0.saturating_add(self.timeout_ms))
    }
}

/// The status of a call at one callee, as that callee reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallStatus {
    /// The command is running or about to run. This answers only a retransmission.
    Accepted,
    /// The callee has reached a rate, concurrency or storage limit. The call is retried until it
    /// times out.
    Busy,
    /// The caller's clock is more than a day ahead of the callee's. The call is retried until it
    /// times out.
    ClockSkew,
    /// The command succeeded with this result.
    Done(Bytes),
    /// The command ran and failed with this error message.
    Failed(ShortText),
    /// The callee has restarted since it accepted the call. The command may have run partly or
    /// fully, and any result is lost.
    Interrupted,
    /// The command did not run, because the callee has not registered it.
    UnknownCommand,
    /// The command did not run, because the caller lacks permission.
    NotAllowed,
    /// The callee's application declined to run the command, for this reason.
    Refused(ShortText),
    /// The call has expired at the callee. Whether the command ran is unknown.
    Expired,
}

impl CallStatus {
    /// Returns `true` if no other status can follow this one.
    #[must_use]
    pub(crate) const fn is_final(&self) -> bool {
        !matches!(self, Self::Accepted | Self::Busy | Self::ClockSkew)
    }

    /// Returns the status code and the detail bytes, as they are sent.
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

    /// Parses a status. Returns `None` if `code` is unknown or `detail` is invalid for it.
    pub(super) fn from_parts(code: u8, detail: Bytes) -> Option<Self> {
        match (code, detail.len()) {
            (1, 0) => Some(Self::Accepted),
            (2, 0) => Some(Self::Busy),
            (3, 0) => Some(Self::ClockSkew),
            (4, 0..=MAX_PAYLOAD) => Some(Self::Done(detail)),
            (5, _) => ShortText::parse(&detail).map(Self::Failed),
            (6, 0) => Some(Self::Interrupted),
            (7, 0) => Some(Self::UnknownCommand),
            (8, 0) => Some(Self::NotAllowed),
            (9, _) => ShortText::parse(&detail).map(Self::Refused),
            (10, 0) => Some(Self::Expired),
            _ => None,
        }
    }
}

/// A message of the command protocol, which travels on a direct link or in an envelope (K-8).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommandMessage {
    /// CALL: asks the recipient to run a command.
    Call(Call),
    /// The READY message, a cookie challenge: the callee will run the command if the caller
    /// retransmits its call with this cookie.
    Ready {
        /// The id of the call for which the cookie was issued.
        call: CallId,
        /// The freshness cookie that the caller must include when it retransmits the call.
        cookie: Cookie,
    },
    /// STATUS: the callee reports the status of a call.
    Status {
        /// The id of the call whose status is reported.
        call: CallId,
        /// The progress or result of the call at the callee.
        status: CallStatus,
    },
    /// QUERY: the caller requests the status of a call that the callee has accepted.
    Query(CallId),
}

impl CommandMessage {
    /// Decodes a message from its canonical encoding.
    ///
    /// # Errors
    ///
    /// Returns a [`CborError`] if `bytes` is not exactly one canonically encoded command message,
    /// or if a field is out of range.
    pub fn decode(bytes: &Bytes) -> Result<Self, CborError> {
        if bytes.len() > MAX_COMMAND_MESSAGE {
            return Err(CborError::OutOfRange);
        }

        let mut reader = CborReader::new(bytes);
        let message = match (reader.array()?, reader.uint()?) {
            (9, CALL) => Self::Call(read_call(bytes, &mut reader)?),
            (3, READY) => Self::Ready {
                call: CallId(*reader.byte_array()?),
                cookie: Cookie(*reader.byte_array()?),
            },
            (4, STATUS) => {
                let call = CallId(*reader.byte_array()?);
                let code = reader.u8()?;
                let detail = bytes.slice_ref(reader.bytes()?);
                let status = CallStatus::from_parts(code, detail).ok_or(CborError::OutOfRange)?;
                Self::Status { call, status }
            }
            (2, QUERY) => Self::Query(CallId(*reader.byte_array()?)),
            _ => return Err(CborError::OutOfRange),
        };
        reader.end()?;
        Ok(message)
    }

    /// Appends the canonical encoding of the message to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut writer = CborWriter(out);
        match self {
            Self::Call(call) => writer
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
            Self::Ready { call, cookie } => {
                writer.array(3).uint(READY).bytes(&call.0).bytes(&cookie.0)
            }
            Self::Status { call, status } => {
                let (code, detail) = status.to_parts();
                writer
                    .array(4)
                    .uint(STATUS)
                    .bytes(&call.0)
                    .uint(code.into())
                    .bytes(detail)
            }
            Self::Query(call) => writer.array(2).uint(QUERY).bytes(&call.0),
        };
    }
}

/// Decodes the fields of a command CALL message. The call's arguments are a zero-copy slice of
/// `message`, the buffer that `reader` reads.
fn read_call(message: &Bytes, reader: &mut CborReader<'_>) -> Result<Call, CborError> {
    let call = Call {
        id: CallId(*reader.byte_array()?),
        to: read_optional(reader)?.map(BotId::from_bytes_unchecked),
        created_at: UnixMillis(reader.uint()?),
        timeout_ms: reader.uint()?,
        needs_cookie: match reader.uint()? {
            0 => false,
            1 => true,
            _ => return Err(CborError::OutOfRange),
        },
        name: core::str::from_utf8(reader.bytes()?)
            .ok()
            .and_then(|name| CommandName::new(name).ok())
            .ok_or(CborError::OutOfRange)?,
        arguments: message.slice_ref(reader.bytes()?),
        cookie: read_optional(reader)?.map(Cookie),
    };

    if !(1..=MAX_CALL_TIMEOUT_MS).contains(&call.timeout_ms) || call.arguments.len() > MAX_PAYLOAD {
        return Err(CborError::OutOfRange);
    }
    Ok(call)
}

/// Reads a byte string of exactly `N` bytes, or an empty one as `None`.
fn read_optional<const N: usize>(
    reader: &mut CborReader<'_>,
) -> Result<Option<[u8; N]>, CborError> {
    match reader.bytes()? {
        [] => Ok(None),
        bytes => bytes
            .try_into()
            .map(Some)
            .map_err(|_| CborError::OutOfRange),
    }
}
