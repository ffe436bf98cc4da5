//! Reasons for closing a link: close codes, which are sent to the peer, and errors, which are not.

use core::time::Duration;

/// The reason for refusing or closing a link, as sent to the peer in a KO (handshake refusal) or
/// CLOSE message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum CloseCode {
    /// The link exceeded a time limit, such as the maximum lifetime of a link from a bot that is
    /// applying to join.
    #[error("link exceeded its time limit")]
    Timeout,
    /// The link is refused or closed because of a limit on handshakes or restricted links, or
    /// because the peer has a penalty (L-61). The peer may retry later.
    #[error("no capacity for another link")]
    Full,
    /// The bot needs the slot of this restricted link for a peer with a higher priority.
    #[error("link slot is needed for a peer with higher priority")]
    LowerPriority,
    /// The link is not needed: the bot that dialled it has replaced the peer with another (N-4).
    #[error("link is no longer needed")]
    NotNeeded,
    /// The peer's key does not belong to a member of the community.
    #[error("key is not a member of the community")]
    UnknownMember,
    /// The peer's key is banned.
    #[error("key is banned")]
    Banned,
    /// A link with the peer already exists, and this one is a duplicate (rules L-54 and L-55).
    #[error("a link between these bots already exists")]
    AlreadyConnected,
    /// The two sides have no protocol version in common.
    #[error("no common protocol version")]
    Version,
    /// Another link with the same peer replaces this one (rule L-54), or a restricted link has
    /// served its purpose and a member link should follow.
    #[error("replaced by another link to the same peer")]
    Replaced,
    /// The bot is shutting down, or its host asked to close the link.
    #[error("bot is shutting down or disconnecting")]
    GoingAway,
    /// The bot has a live link with another process that uses the peer's key (rule L-55).
    #[error("another process with the same key is already connected")]
    SecondProcess,
    /// A close code that this version does not know, with its wire number.
    #[error("unknown close code {0}")]
    Other(u8),
}

impl CloseCode {
    /// Returns the close code with this wire number. Unknown numbers map to [`CloseCode::Other`].
    #[must_use]
    pub const fn from_wire(number: u8) -> Self {
        match number {
            1 => Self::Timeout,
            2 => Self::Full,
            3 => Self::LowerPriority,
            4 => Self::NotNeeded,
            5 => Self::UnknownMember,
            6 => Self::Banned,
            7 => Self::AlreadyConnected,
            8 => Self::Version,
            9 => Self::Replaced,
            10 => Self::GoingAway,
            11 => Self::SecondProcess,
            other => Self::Other(other),
        }
    }

    /// Returns the wire number of the close code.
    #[must_use]
    pub const fn to_wire(self) -> u8 {
        match self {
            Self::Timeout => 1,
            Self::Full => 2,
            Self::LowerPriority => 3,
            Self::NotNeeded => 4,
            Self::UnknownMember => 5,
            Self::Banned => 6,
            Self::AlreadyConnected => 7,
            Self::Version => 8,
            Self::Replaced => 9,
            Self::GoingAway => 10,
            Self::SecondProcess => 11,
            Self::Other(number) => number,
        }
    }
}

/// A protocol violation or timeout that closes a link. It is never sent to the peer (rule L-53).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum PeerError {
    /// A frame or record is malformed, too long, of an unknown kind, or not allowed in this
    /// state.
    #[error("malformed or unexpected frame")]
    BadFrame,
    /// The MAC in the first handshake message (CONNECT) is wrong. The client has a different
    /// community id, or the peers disagree on the channel binding, as when only one uses TLS.
    #[error("wrong community or channel binding")]
    BadTag,
    /// The handshake found no acceptable cipher suite, or the server selected a protocol version or
    /// suite that is not allowed.
    #[error("version or cipher suite negotiation failed")]
    BadOffer,
    /// An encrypted handshake message or record failed AEAD authentication, because it was
    /// modified, replayed or reordered.
    #[error("decryption failed")]
    DecryptFailed,
    /// A signature is invalid under the strict verification rule (L-9), or its key is weak.
    #[error("invalid signature")]
    BadSignature,
    /// The peer's ephemeral X25519 key has low order, so the shared secret is all zeros.
    #[error("ephemeral key has low order")]
    LowOrderPoint,
    /// The server presented a different id than the one that was dialled.
    #[error("peer id differs from the dialled id")]
    WrongPeer,
    /// The peer presented the local bot's own id.
    #[error("peer has our own id")]
    SelfConnection,
    /// The challenge string that the client sends in the handshake is empty, too long, not UTF-8, a
    /// palindrome or reused, or the server failed to send it back reversed.
    #[error("invalid challenge string")]
    BadChallenge,
    /// A keepalive response (ECHO) does not contain the nonce of the oldest outstanding PING.
    #[error("unexpected keepalive echo")]
    BadEcho,
    /// No valid record arrived within the keepalive timeout.
    #[error("peer did not respond to keepalives")]
    IdleTimeout,
    /// The handshake did not complete before its deadline.
    #[error("handshake timeout")]
    HandshakeTimeout,
    /// The peer sent more records under one key than allowed, without rekeying.
    #[error("record limit of the key exceeded")]
    KeyLimitExceeded,
    /// A record decrypted correctly, but the message in it is malformed or violates the protocol.
    #[error("malformed or unexpected protocol message")]
    BadMessage,
    /// The peer reads too slowly: its send queue overflowed or made too little progress (rule
    /// P-11).
    #[error("send queue stalled")]
    Stalled,
    /// The peer sent messages far faster than the link's rate limit allows and the host did not
    /// pause reading (rule P-9), or a bot that is applying to join exceeded its link's byte limit.
    #[error("rate limit exceeded")]
    RateLimitExceeded,
}

/// The reason why a link closed. It is reported exactly once per link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum CloseReason {
    /// This bot closed the link for the given reason. The close code was also sent to the peer, if
    /// the link was in a state to send it.
    #[error("link closed locally: {0}")]
    Local(CloseCode),
    /// The peer closed the link or refused the handshake, with an authenticated message (CLOSE or
    /// KO).
    #[error("link closed by the peer: {code}")]
    Peer {
        /// The close code that the peer sent.
        code: CloseCode,
        /// The minimum delay that the peer requests before the next dial, capped at one hour.
        retry_after: Duration,
    },
    /// The server refused the link with a cleartext, unauthenticated KO (refusal) frame.
    ///
    /// An on-path attacker can forge this, so it is only a hint for when to redial (rule L-29).
    #[error("peer rejected the handshake in an unauthenticated message: {code}")]
    UnauthenticatedReject {
        /// The reason that the server gave in its unauthenticated refusal.
        code: CloseCode,
        /// The minimum delay before the next dial that the unauthenticated refusal requests, capped
        /// at one minute.
        retry_after: Duration,
    },
    /// The peer violated the protocol or timed out.
    #[error("peer error: {0}")]
    PeerError(PeerError),
    /// The host reported that the stream closed or failed.
    #[error("connection was lost")]
    Disconnected,
    /// The host could not connect to the dialled address within the dial timeout.
    #[error("the address could not be reached")]
    Unreachable,
}

impl From<CloseCode> for CloseReason {
    fn from(code: CloseCode) -> Self {
        Self::Local(code)
    }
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
                !(1..=11).contains(&number)
            );
        }
    }
}
