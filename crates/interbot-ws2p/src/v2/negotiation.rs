//! The version 2 handshake (WS-26).
//!
//! The initiator sends CONNECT. The responder sends its own CONNECT and an ACK that echoes the
//! challenge. The initiator sends ACK too. After a valid ACK, each side sends OK.

use alloc::vec;

use super::card::PeerCard;
use super::endpoint::EndpointV2;
use super::message::{Connect, Hash, Payload, SecretFlags};
use super::request::SyncTarget;
use crate::DisconnectReason;
use crate::access::RejectReason;
use crate::frame::ProtocolError;
use crate::handshake::HandshakeStatus;
use crate::text::{Blockstamp, PubKey};

/// The role that a node declares in the WS2P version 2 handshake, which states what it will use the
/// link for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectKind {
    /// The node accepted the connection, and is the responder in the handshake.
    Incoming,
    /// The node opens an ordinary peer link, and also accepts connections at an advertised
    /// endpoint.
    Server,
    /// The node opens an ordinary peer link, but advertises no endpoint at which it accepts
    /// connections.
    Client,
    /// The node opens the link to download the blockchain, optionally only up to the given block.
    Sync(Option<Blockstamp>),
    /// The node opens the link to download one run of up to 250 blocks, which ends with the given
    /// block.
    Chunk(Blockstamp),
    /// The node opens the link to upload blocks of the blockchain to its peer.
    SendChunks,
}

// The flags of CONNECT.
const SYNC: u8 = 1;
const ASK_SYNC_CHUNK: u8 = 2;
const RES_SYNC_CHUNK: u8 = 4;
const CLIENT: u8 = 8;

impl ConnectKind {
    pub(super) const fn is_sync(self) -> bool {
        matches!(self, Self::Sync(_) | Self::Chunk(_) | Self::SendChunks)
    }

    pub(super) const fn flags(self) -> u8 {
        match self {
            Self::Incoming | Self::Server => 0,
            Self::Client => CLIENT,
            Self::Sync(_) => SYNC,
            Self::Chunk(_) => SYNC | ASK_SYNC_CHUNK,
            Self::SendChunks => SYNC | RES_SYNC_CHUNK,
        }
    }

    /// Returns the block up to which the blockchain is to be downloaded, if one is given.
    pub(super) const fn last_block(self) -> Option<Blockstamp> {
        match self {
            Self::Sync(last) => last,
            Self::Chunk(last) => Some(last),
            _ => None,
        }
    }

    /// Decodes the purpose of a link from the flags in the opening handshake message, ignoring
    /// unknown bits.
    pub(super) fn from_connect(connect: &Connect) -> Self {
        let flags = connect.flags_queries.first().copied().unwrap_or_default();
        match (flags & SYNC != 0, connect.chunkstamp.map(Blockstamp::from)) {
            (false, _) if flags & CLIENT != 0 => Self::Client,
            (false, _) => Self::Server,
            (true, Some(last)) if flags & ASK_SYNC_CHUNK != 0 => Self::Chunk(last),
            (true, _) if flags & RES_SYNC_CHUNK != 0 => Self::SendChunks,
            (true, last) => Self::Sync(last),
        }
    }
}

/// The reason for closing a link that a WS2P version 2 peer gave in its KO (disconnect) message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KoReason {
    /// The link timed out.
    Timeout,
    /// The peer has reached its connection limit.
    Full,
    /// The peer evicted this link to make room for a node of higher priority.
    LowPriority,
    /// The peer's blockchain is on another fork.
    OtherBranch,
    /// A disconnect reason code that the protocol does not define.
    Unknown(u16),
}

impl From<u16> for KoReason {
    fn from(number: u16) -> Self {
        match number {
            0 => Self::Timeout,
            1 => Self::Full,
            2 => Self::LowPriority,
            3 => Self::OtherBranch,
            _ => Self::Unknown(number),
        }
    }
}

impl KoReason {
    /// Returns the wire code for `reason` in a KO (disconnect) message, or `None` if it has no code
    /// (WS-28).
    pub(super) const fn code_for(reason: DisconnectReason) -> Option<u16> {
        match reason {
            DisconnectReason::Timeout | DisconnectReason::SyncEnded => Some(0),
            DisconnectReason::Rejected(RejectReason::Full | RejectReason::SyncLimitReached) => {
                Some(1)
            }
            DisconnectReason::Evicted => Some(2),
            DisconnectReason::OtherBranch => Some(3),
            _ => None,
        }
    }
}

/// Returns the optional protocol features that both sides of a link support. Returns `None`,
/// meaning that they are incompatible, if the peer has the low-bandwidth feature and this node
/// lacks it (WS-27).
pub(super) const fn negotiate_features(local: u8, remote: u8) -> Option<u8> {
    if remote & !local & EndpointV2::LOW_BANDWIDTH != 0 {
        None
    } else {
        Some(local & remote)
    }
}

/// What the caller must do after a handshake message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NegotiationStep {
    /// Send an acknowledgement of the peer's handshake challenge, which this variant holds. If this
    /// node accepted the connection, it must first send its own opening message (CONNECT).
    SendAck(Hash),
    /// Send OK, the final handshake message.
    SendOk,
    /// Send the final handshake message (OK), and tell the peer which part of the blockchain it can
    /// download. Holds the last block that the peer asked for, if any.
    SendSyncTarget(Option<Blockstamp>),
    /// The peer has confirmed that it accepts the handshake, by sending one of the final handshake
    /// messages (OK or SECRET_FLAGS).
    Confirmed,
    /// The peer has accepted the handshake on a link that this node opened to download the
    /// blockchain. Holds the range of blocks that the peer offers, if it announced one.
    ConfirmedWithTarget(Option<SyncTarget>),
}

/// The state of a version 2 handshake.
#[derive(Debug)]
pub(super) struct Negotiation {
    pub(super) status: HandshakeStatus,
    pub(super) kind: ConnectKind,
    /// The random handshake challenge that this node chose for the peer to echo.
    pub(super) challenge: Hash,
    /// The purpose of the link that the peer declared in its opening handshake message, once that
    /// has arrived.
    pub(super) peer_kind: Option<ConnectKind>,
    /// Whether this node has sent OK, its final handshake message.
    pub(super) ok_sent: bool,
    /// Whether the peer has sent OK, its final handshake message. This is tracked separately from
    /// confirmation, because the peer can confirm the handshake with a SECRET_FLAGS message before
    /// it sends OK.
    ok_received: bool,
    /// The API features that both sides support.
    pub(super) features: u8,
    pub(super) is_low_bandwidth: bool,
    pub(super) card: Option<PeerCard>,
}

impl Negotiation {
    pub(super) fn new(challenge: Hash, key: Option<PubKey>, kind: ConnectKind) -> Self {
        Self {
            status: HandshakeStatus {
                key,
                is_local_sync: kind.is_sync(),
                ..HandshakeStatus::default()
            },
            kind,
            challenge,
            peer_kind: None,
            ok_sent: false,
            ok_received: false,
            features: 0,
            is_low_bandwidth: false,
            card: None,
        }
    }

    /// Returns CONNECT, this node's opening handshake message.
    pub(super) fn connect(&self, features: u8, peer_card: Option<PeerCard>) -> Payload {
        let flags = self.kind.flags();
        Payload::Connect(Connect {
            challenge: self.challenge,
            api_features: [features, 0, 0, 0],
            flags_queries: if flags == 0 { vec![] } else { vec![flags] },
            peer_card,
            chunkstamp: self.kind.last_block().map(Into::into),
        })
    }

    /// Handles a handshake message from `key`. An error closes the link.
    ///
    /// `check_access` decides whether the peer may connect. Its argument is `true` if the link is
    /// for downloading the blockchain.
    pub(super) fn handle(
        &mut self,
        (key, own_features): (PubKey, u8),
        message: Payload,
        check_access: impl FnOnce(bool) -> Result<(), RejectReason>,
    ) -> Result<NegotiationStep, DisconnectReason> {
        match message {
            Payload::Ko(number) => Err(DisconnectReason::PeerKo(number.into())),
            Payload::Connect(connect) if self.peer_kind.is_none() => {
                let kind = ConnectKind::from_connect(&connect);
                // WS-26: a responder that claimed a sync link would bypass the link limits.
                if kind.is_sync() && self.kind != ConnectKind::Incoming {
                    return Err(DisconnectReason::Protocol(ProtocolError::UnexpectedMessage));
                }

                let features = negotiate_features(own_features, connect.api_features[0]);
                self.features = features.ok_or(DisconnectReason::Rejected(
                    RejectReason::LowBandwidthUnsupported,
                ))?;
                check_access(kind.is_sync() || self.kind.is_sync())
                    .map_err(DisconnectReason::Rejected)?;

                self.status.key = Some(key);
                self.status.is_peer_sync = kind.is_sync();
                self.peer_kind = Some(kind);
                self.card = connect.peer_card;
                Ok(NegotiationStep::SendAck(connect.challenge))
            }

            Payload::Ack(challenge)
                if self.peer_kind.is_some() && !self.status.is_authenticated =>
            {
                if challenge != self.challenge {
                    return Err(DisconnectReason::AuthenticationFailed);
                }

                self.status.is_authenticated = true;
                Ok(match self.peer_kind {
                    Some(kind) if kind.is_sync() => {
                        NegotiationStep::SendSyncTarget(kind.last_block())
                    }
                    _ => NegotiationStep::SendOk,
                })
            }

            Payload::Ok(ok) if self.peer_kind.is_some() && !self.ok_received => {
                self.ok_received = true;
                self.status.is_confirmed = true;
                Ok(if matches!(self.kind, ConnectKind::Sync(_)) {
                    NegotiationStep::ConfirmedWithTarget(ok.sync_target)
                } else {
                    NegotiationStep::Confirmed
                })
            }

            Payload::SecretFlags(secret)
                if self.peer_kind.is_some() && !self.status.is_confirmed =>
            {
                self.is_low_bandwidth = secret
                    .flags
                    .first()
                    .is_some_and(|flags| flags & SecretFlags::LOW_FLOW_DEMAND != 0);
                self.status.is_confirmed = true;
                Ok(NegotiationStep::Confirmed)
            }

            _ => Err(DisconnectReason::Protocol(ProtocolError::UnexpectedMessage)),
        }
    }

    pub(super) const fn is_done(&self) -> bool {
        self.status.is_authenticated && self.status.is_confirmed && self.ok_sent
    }
}
