//! Why a link ends: codes that travel, faults that do not.

use core::time::Duration;

/// A reason that one side tells the other, in a KO or a CLOSE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum CloseCode {
    /// The peer was too slow.
    #[error("timeout")]
    Timeout,
    /// No slot is free, or the budget for handshakes is spent; retry later.
    #[error("full")]
    Full,
    /// Somebody with a higher priority waits for the slot.
    #[error("lower priority waiting")]
    LowerPriority,
    /// The peer belongs to another branch of the tree.
    #[error("other branch")]
    OtherBranch,
    /// The key is no member's.
    #[error("unknown member")]
    UnknownMember,
    /// The key is banned.
    #[error("banned")]
    Banned,
    /// A link with this key is open in the same direction.
    #[error("already connected")]
    AlreadyConnected,
    /// No common version.
    #[error("version")]
    Version,
    /// Another link with the same key takes this one's place.
    #[error("replaced")]
    Replaced,
    /// The bot shuts down or closes the link on its host's wish.
    #[error("going away")]
    GoingAway,
    /// A code of a later version, kept as its number.
    #[error("code {0}")]
    Other(u8),
}

impl CloseCode {
    /// The code with this number.
    #[must_use]
    pub const fn from_wire(number: u8) -> Self {
        match number {
            1 => Self::Timeout,
            2 => Self::Full,
            3 => Self::LowerPriority,
            4 => Self::OtherBranch,
            5 => Self::UnknownMember,
            6 => Self::Banned,
            7 => Self::AlreadyConnected,
            8 => Self::Version,
            9 => Self::Replaced,
            10 => Self::GoingAway,
            other => Self::Other(other),
        }
    }

    /// The code's number on the wire.
    #[must_use]
    pub const fn to_wire(self) -> u8 {
        match self {
            Self::Timeout => 1,
            Self::Full => 2,
            Self::LowerPriority => 3,
            Self::OtherBranch => 4,
            Self::UnknownMember => 5,
            Self::Banned => 6,
            Self::AlreadyConnected => 7,
            Self::Version => 8,
            Self::Replaced => 9,
            Self::GoingAway => 10,
            Self::Other(number) => number,
        }
    }
}

/// What a peer did wrong; local, never told to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum PeerError {
    /// A frame or record that is malformed, too long, of an unknown kind, or not expected at this
    /// point.
    #[error("malformed or unexpected frame")]
    BadFrame,
    /// The CONNECT is not of this community, or the two hosts disagree about the channel binding.
    #[error("wrong community or channel binding")]
    BadTag,
    /// Versions or suites that were not offered, or cannot be chosen.
    #[error("version or cipher suite negotiation failed")]
    BadOffer,
    /// A sealed box or record does not open: altered, replayed, reordered, or of another community.
    #[error("decryption failed")]
    DecryptFailed,
    /// A signature does not verify under the strict rule, or its key is weak.
    #[error("bad signature")]
    BadSignature,
    /// The X25519 exchange gave zero.
    #[error("ephemeral key has low order")]
    LowOrderPoint,
    /// Another key than the dialled one answered.
    #[error("peer id differs from the dialled id")]
    WrongPeer,
    /// The peer proved our own key.
    #[error("peer has our own id")]
    SelfConnection,
    /// The challenge string is empty, too long, no UTF-8, a palindrome, or was used before; or it
    /// came back wrong.
    #[error("invalid challenge string")]
    BadChallenge,
    /// A keepalive came back changed, or unasked.
    #[error("unexpected keepalive echo")]
    BadEcho,
    /// Nothing valid was heard for too long.
    #[error("idle timeout")]
    IdleTimeout,
    /// The handshake was not done in time.
    #[error("handshake timeout")]
    HandshakeTimeout,
    /// A key sealed more records than it may.
    #[error("record limit of the key exceeded")]
    KeyLimitExceeded,
    /// A message inside a good record is malformed or breaks a rule of the protocol.
    #[error("bad message")]
    BadMessage,
    /// The peer reads too slowly: what waits for it stayed above the limit for too long.
    #[error("send queue stalled")]
    Stalled,
    /// The peer sends more than it may, and its host-side stream was not paused.
    #[error("rate limit exceeded")]
    RateLimitExceeded,
    /// The peer keeps live messages back.
    #[error("peer withholds broadcasts")]
    Withholding,
}

/// Why a link is closed; reported exactly once a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum CloseReason {
    /// This side closed, and told the peer this code where it could.
    #[error("closed locally: {0}")]
    Local(CloseCode),
    /// The peer closed or refused, under the link's keys.
    #[error("closed by the peer: {code}")]
    Peer {
        /// What it said.
        code: CloseCode,
        /// How long it asks to be left alone; capped at an hour.
        retry_after: Duration,
    },
    /// A refusal in clear, which anybody on the path can forge: a hint to wait, nothing else.
    #[error("refused without authentication: {code}")]
    UnauthenticatedReject {
        /// What it said.
        code: CloseCode,
        /// How long it asks to be left alone; capped at a minute.
        retry_after: Duration,
    },
    /// The peer broke a rule.
    #[error("peer error: {0}")]
    PeerError(PeerError),
    /// The host reported the end of the stream.
    #[error("the stream ended")]
    Disconnected,
    /// The host could not open the stream.
    #[error("the address could not be reached")]
    Unreachable,
}

impl From<PeerError> for CloseReason {
    fn from(error: PeerError) -> Self {
        Self::PeerError(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_code_round_trips_including_unknown_values() {
        for number in 0..=255 {
            let code = CloseCode::from_wire(number);
            assert_eq!(code.to_wire(), number);
            assert_eq!(
                matches!(code, CloseCode::Other(_)),
                !(1..=10).contains(&number)
            );
        }
    }
}
