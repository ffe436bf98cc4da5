//! How hands are shaken in version 2. Who dials sends CONNECT; who is called answers with its own and with ACK, which repeats the
//! other's challenge; the first answers with ACK, too, and after a good ACK each says OK, or SECRET_FLAGS.

use super::super::LinkEnd;
use super::super::access::Rejection;
use super::super::frame::ProtocolError;
use super::super::handshake::Party;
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
    pub(super) const fn last(self) -> Option<Blockstamp> {
        match self {
            Self::Sync(last) => last,
            Self::Chunk(last) => Some(last),
            _ => None,
        }
    }

    /// Reads what a CONNECT says. Unknown flags ask for nothing.
    pub(super) fn read(connect: &Connect) -> Self {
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
    pub(super) const fn of(why: LinkEnd) -> Option<u16> {
        match why {
            LinkEnd::Timeout | LinkEnd::SyncOver => Some(0),
            LinkEnd::Refused(Rejection::Full | Rejection::SyncTooOften) => Some(1),
            LinkEnd::NoRoom => Some(2),
            LinkEnd::OtherBranch => Some(3),
            _ => None,
        }
    }
}

/// The features that both sides have; nothing when the other one needs what this one lacks.
pub(super) const fn merge(own: u8, other: u8) -> Option<u8> {
    if other & !own & EndpointV2::SLOW_LINES != 0 {
        None
    } else {
        Some(own & other)
    }
}

/// What follows from a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Say ACK to this challenge; whoever was called says CONNECT before.
    Acknowledge(Hash),
    /// Say OK, or SECRET_FLAGS.
    Agree,
    /// The same, with what there is of the chain.
    Serve(Option<Blockstamp>),
    /// The peer agrees.
    Agreed,
    /// The peer agrees, and has this.
    Fetch(Option<SyncTarget>),
}

/// One link's way to an understanding.
#[derive(Debug)]
pub(super) struct Negotiation {
    pub(super) party: Party,
    pub(super) kind: ConnectKind,
    /// Chosen by this side.
    pub(super) challenge: Hash,
    /// What the peer comes for, by its CONNECT.
    pub(super) peer: Option<ConnectKind>,
    /// Whether this side said OK.
    pub(super) has_agreed: bool,
    /// Whether the peer said OK; SECRET_FLAGS count as much, and some say OK after them.
    has_ok: bool,
    /// What both sides support.
    pub(super) features: u8,
    pub(super) is_slow: bool,
    pub(super) card: Option<PeerCard>,
}

impl Negotiation {
    pub(super) fn new(challenge: Hash, key: Option<PubKey>, kind: ConnectKind) -> Self {
        Self {
            party: Party {
                key,
                is_sync: kind.is_sync(),
                ..Party::default()
            },
            kind,
            challenge,
            peer: None,
            has_agreed: false,
            has_ok: false,
            features: 0,
            is_slow: false,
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
            chunkstamp: self.kind.last().map(Into::into),
        })
    }

    /// Takes a message of `key`. `admits` says whether it may have this link; the word is whether it comes for the chain.
    pub(super) fn handle(
        &mut self,
        (key, own_features): (PubKey, u8),
        message: Payload,
        admits: impl FnOnce(bool) -> Result<(), Rejection>,
    ) -> Result<Next, LinkEnd> {
        match message {
            Payload::Ko(number) => Err(LinkEnd::Told(number.into())),
            Payload::Connect(connect) if self.peer.is_none() => {
                let kind = ConnectKind::read(&connect);
                // Only who dials comes for the chain: whoever is called would escape all rules for links.
                if kind.is_sync() && self.kind != ConnectKind::Incoming {
                    return Err(LinkEnd::Errors(ProtocolError::OutOfTurn));
                }
                let features = merge(own_features, connect.api_features[0]);
                self.features = features.ok_or(LinkEnd::Refused(Rejection::SlowLine))?;
                admits(kind.is_sync() || self.kind.is_sync()).map_err(LinkEnd::Refused)?;
                (self.party.key, self.party.is_peer_sync) = (Some(key), kind.is_sync());
                (self.peer, self.card) = (Some(kind), connect.peer_card);
                Ok(Next::Acknowledge(connect.challenge))
            }
            Payload::Ack(challenge) if self.peer.is_some() && !self.party.is_authenticated => {
                if challenge != self.challenge {
                    return Err(LinkEnd::Forged);
                }
                self.party.is_authenticated = true;
                let fetches = self.peer.filter(|kind| kind.is_sync());
                Ok(fetches.map_or(Next::Agree, |kind| Next::Serve(kind.last())))
            }
            Payload::Ok(accepted) if self.peer.is_some() && !self.has_ok => {
                (self.has_ok, self.party.is_confirmed) = (true, true);
                let fetches = matches!(self.kind, ConnectKind::Sync(_));
                Ok(if fetches {
                    Next::Fetch(accepted.sync_target)
                } else {
                    Next::Agreed
                })
            }
            Payload::SecretFlags(secret) if self.peer.is_some() && !self.party.is_confirmed => {
                self.is_slow = secret
                    .flags
                    .first()
                    .is_some_and(|flags| flags & SecretFlags::LOW_FLOW_DEMAND != 0);
                self.party.is_confirmed = true;
                Ok(Next::Agreed)
            }
            _ => Err(LinkEnd::Errors(ProtocolError::OutOfTurn)),
        }
    }

    pub(super) const fn is_done(&self) -> bool {
        self.party.is_authenticated && self.party.is_confirmed && self.has_agreed
    }
}
