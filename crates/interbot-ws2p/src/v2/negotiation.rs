//! How hands are shaken in version 2. Who dials sends CONNECT; who is called answers with its own and with ACK, which repeats the
//! other's challenge; the first answers with ACK, too, and after a good ACK each says OK, or SECRET_FLAGS.

use super::super::DisconnectReason;
use super::super::access::RejectReason;
use super::super::frame::ProtocolError;
use super::super::handshake::HandshakeStatus;
use super::super::text::{Blockstamp, PubKey};
use super::card::PeerCard;
use super::endpoint::EndpointV2;
use super::message::{Connect, Hash, Payload, SecretFlags};
use super::request::SyncTarget;

/// What a side comes for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectKind {
    /// It was called.
    Incoming,
    /// To be a neighbour.
    Server,
    /// The same, and nobody can dial it.
    Client,
    /// To fetch the chain, up to a block if it names one.
    Sync(Option<Blockstamp>),
    /// To fetch the chunk that ends with this block.
    Chunk(Blockstamp),
    /// To bring chunks.
    SendChunks,
}

/// The flags of CONNECT.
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

    /// The last block that is wanted.
    pub(super) const fn last_block(self) -> Option<Blockstamp> {
        match self {
            Self::Sync(last) => last,
            Self::Chunk(last) => Some(last),
            _ => None,
        }
    }

    /// Reads what a CONNECT says. Unknown flags ask for nothing.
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

/// Why a peer closes a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KoReason {
    /// Something took too long.
    Timeout,
    /// It has no room.
    Full,
    /// Somebody who counts more needed the room.
    LowPriority,
    /// Its chain is another branch.
    OtherBranch,
    /// A number that has no meaning yet.
    Unknown(u16),
}

impl From<u16> for KoReason {
    fn from(number: u16) -> Self {
        [
            Self::Timeout,
            Self::Full,
            Self::LowPriority,
            Self::OtherBranch,
        ]
        .get(usize::from(number))
        .copied()
        .unwrap_or(Self::Unknown(number))
    }
}

impl KoReason {
    /// What a peer is told when this node ends a link; most ends have no number.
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

/// The features that both sides have; nothing when the other one needs what this one lacks.
pub(super) const fn negotiate_features(own: u8, other: u8) -> Option<u8> {
    if other & !own & EndpointV2::LOW_BANDWIDTH != 0 {
        None
    } else {
        Some(own & other)
    }
}

/// What follows from a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NegotiationStep {
    /// Say ACK to this challenge; whoever was called says CONNECT before.
    SendAck(Hash),
    /// Say OK, or SECRET_FLAGS.
    SendOk,
    /// The same, with what there is of the chain.
    SendSyncTarget(Option<Blockstamp>),
    /// The peer agrees.
    Confirmed,
    /// The peer agrees, and has this.
    ConfirmedWithTarget(Option<SyncTarget>),
}

/// One link's way to an understanding.
#[derive(Debug)]
pub(super) struct Negotiation {
    pub(super) status: HandshakeStatus,
    pub(super) kind: ConnectKind,
    /// Chosen by this side.
    pub(super) challenge: Hash,
    /// What the peer comes for, by its CONNECT.
    pub(super) peer_kind: Option<ConnectKind>,
    /// Whether this side said OK.
    pub(super) ok_sent: bool,
    /// Whether the peer said OK; SECRET_FLAGS count as much, and some say OK after them.
    ok_received: bool,
    /// What both sides support.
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

    /// What this side comes for.
    pub(super) fn connect(&self, features: u8, peer_card: Option<PeerCard>) -> Payload {
        let flags = self.kind.flags();
        Payload::Connect(Connect {
            challenge: self.challenge,
            api_features: [features, 0, 0, 0],
            flags_queries: (flags != 0).then_some(flags).into_iter().collect(),
            peer_card,
            chunkstamp: self.kind.last_block().map(Into::into),
        })
    }

    /// Takes a message of `key`. `admits` says whether it may have this link; the word is whether it comes for the chain.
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
                // Only who dials comes for the chain: whoever is called would escape all rules for links.
                if kind.is_sync() && self.kind != ConnectKind::Incoming {
                    return Err(DisconnectReason::Protocol(ProtocolError::UnexpectedMessage));
                }
                let features = negotiate_features(own_features, connect.api_features[0]);
                self.features = features.ok_or(DisconnectReason::Rejected(
                    RejectReason::LowBandwidthUnsupported,
                ))?;
                check_access(kind.is_sync() || self.kind.is_sync())
                    .map_err(DisconnectReason::Rejected)?;
                (self.status.key, self.status.is_peer_sync) = (Some(key), kind.is_sync());
                (self.peer_kind, self.card) = (Some(kind), connect.peer_card);
                Ok(NegotiationStep::SendAck(connect.challenge))
            }
            Payload::Ack(challenge)
                if self.peer_kind.is_some() && !self.status.is_authenticated =>
            {
                if challenge != self.challenge {
                    return Err(DisconnectReason::AuthenticationFailed);
                }
                self.status.is_authenticated = true;
                let fetches = self.peer_kind.filter(|kind| kind.is_sync());
                Ok(fetches.map_or(NegotiationStep::SendOk, |kind| {
                    NegotiationStep::SendSyncTarget(kind.last_block())
                }))
            }
            Payload::Ok(accepted) if self.peer_kind.is_some() && !self.ok_received => {
                (self.ok_received, self.status.is_confirmed) = (true, true);
                let fetches = matches!(self.kind, ConnectKind::Sync(_));
                Ok(if fetches {
                    NegotiationStep::ConfirmedWithTarget(accepted.sync_target)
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
