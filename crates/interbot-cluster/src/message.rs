//! What bots of a network of clusters say to each other.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};

use super::directory::{
    ClusterId, ClusterMember, Edition, MAX_CLUSTER, SignedDirectory, address_bytes, nickname,
    read_address,
};
use super::succession::Term;
use interbot::BotId;
use interbot::crypto::{SEAL_LEN, may_be_key};
use interbot::wire::number::cluster::{
    BALLOT, CONTROLLERS, DIRECTORY, ENTRY, EXPECT, HELD, INQUIRY, JOIN, LATER, LIE, PARCEL, POLL,
    RENEW, ROOM, STAND, STATUS, TEXT, VOTE,
};
use interbot::wire::{CborError, CborReader, CborWriter, FixedReader, LayoutError};

/// Most bytes that one friend says to another at once.
pub const MAX_TEXT: usize = 4096;
/// Most members that let one newcomer in: if one is gone, it takes the next.
pub(super) const MAX_ENTRANCES: usize = 3;
/// Most controllers that are named at once.
pub(super) const MAX_NAMED: usize = 8;
/// Most bytes of a parcel: a text with its author, kind, password and number before it, a signature behind it, and the box around it.
const MAX_PARCEL: usize = SEAL_LEN + 32 + 1 + 16 + 4 + MAX_TEXT + 64;

/// What a bot wants to know that looks for somebody's key, and where it waits for the answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Inquiry {
    pub(super) asker: BotId,
    pub(super) address: SocketAddr,
    /// Whoever comes with an answer shows it.
    pub(super) password: [u8; 16],
    /// Whom it looks for.
    pub(super) handle: String,
    /// The asker's, under all of that.
    pub(super) signature: [u8; 64],
}

impl Inquiry {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let address = address_bytes(&self.address);
        [
            self.asker.as_bytes(),
            &address[..],
            &self.password,
            self.handle.as_bytes(),
        ]
        .concat()
    }

    /// One that is not signed yet; nothing when this is no handle.
    pub(super) fn new(
        asker: BotId,
        address: SocketAddr,
        password: [u8; 16],
        handle: &str,
    ) -> Option<Self> {
        let (name, digits) = handle.split_once('#')?;
        let is_sound = nickname(name) == name && nickname(digits) == digits && digits.len() == 8;
        is_sound.then(|| Self {
            asker,
            address,
            password,
            handle: handle.into(),
            signature: [0; 64],
        })
    }

    fn read(bytes: &[u8], signature: [u8; 64]) -> Result<Self, LayoutError> {
        let mut r = FixedReader::new(bytes);
        let (asker, address, password) = (*r.array()?, read_address(&mut r)?, *r.array()?);
        let handle = core::str::from_utf8(r.rest())
            .ok()
            .filter(|_| may_be_key(&asker))
            .ok_or(LayoutError)?;
        let inquiry =
            Self::new(BotId::proved(asker), address, password, handle).ok_or(LayoutError)?;
        Ok(Self {
            signature,
            ..inquiry
        })
    }

    /// What a controller signs that hands it out.
    pub(super) fn handed_out(&self) -> Vec<u8> {
        [&self.to_bytes()[..], &self.signature].concat()
    }
}

/// Somebody who wants to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Newcomer {
    pub(super) entry: ClusterMember,
    /// It draws another one each time, so that what it signed before is worth nothing now.
    pub(super) nonce: [u8; 16],
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ClusterMessage {
    /// Newcomer to relay: let me in. I take links at this port.
    Join {
        port: u16,
        name: String,
        nonce: [u8; 16],
    },
    /// Relay to every controller: is there room for this one?
    Room(Newcomer),
    /// Controller to relay, relay to newcomer: these let you into the cluster that this one leads. Without any there is no room.
    Entry {
        newcomer: ClusterMember,
        controller: BotId,
        entrances: Vec<ClusterMember>,
    },
    /// Controller to members: this one may come, from this address.
    Expect(Newcomer),
    /// To the controller, and from it to all others: the newcomer came to this controller's cluster, and signed that. Without a signature, to
    /// members: it is not coming.
    Status {
        newcomer: BotId,
        controller: BotId,
        signature: Option<[u8; 64]>,
    },
    /// The members, and who leads them.
    Directory(Box<SignedDirectory>),
    /// Controller to members: keep to me.
    Renew { edition: Edition, round: u32 },
    /// The answer, if it has a round; and which directory the member has stored.
    Held {
        edition: Edition,
        digest: [u8; 8],
        round: u32,
    },
    /// Candidate to members: I want to lead, and have this directory.
    Stand { term: Term, edition: Edition },
    /// The answer.
    Vote { term: Term, signature: [u8; 64] },
    /// To a candidate or controller: this term was begun already.
    Later { term: Term },
    /// Where other clusters' controllers are.
    Controllers(Vec<ClusterMember>),
    /// Sealed for one bot, wherever it is.
    Parcel { to: BotId, sealed: Bytes },
    /// To all clusters: whose key has this name?
    Inquiry(Inquiry),
    /// Controller to members: answer this. If its asker never signed it, members show it to each other: the controller's signature convicts it.
    Poll(Inquiry, [u8; 64]),
    /// Member to asker: one of so many members says that this is the key.
    Ballot {
        cluster: ClusterId,
        members: u8,
        key: BotId,
    },
    /// Between friends.
    Text(Bytes),
    /// What proves that the controller lied: two directories of one edition.
    Lie(Box<[SignedDirectory; 2]>),
}

fn edition(r: &mut CborReader<'_>) -> Result<Edition, CborError> {
    let bytes: &[u8; Edition::LEN] = r.byte_array()?;
    Edition::read(&mut FixedReader::new(bytes)).map_err(|LayoutError| CborError::Range)
}

fn term(r: &mut CborReader<'_>) -> Result<Term, CborError> {
    Ok(Term(u64::from_be_bytes(*r.byte_array()?)))
}

fn round(r: &mut CborReader<'_>) -> Result<u32, CborError> {
    u32::try_from(r.uint()?).map_err(|_| CborError::Range)
}

fn key(r: &mut CborReader<'_>) -> Result<BotId, CborError> {
    let key = r.byte_array()?;
    if may_be_key(key) {
        Ok(BotId::proved(*key))
    } else {
        Err(CborError::Range)
    }
}

fn members(r: &mut CborReader<'_>, most: usize) -> Result<Vec<ClusterMember>, CborError> {
    ClusterMember::read_all(r.bytes()?, most).map_err(|LayoutError| CborError::Range)
}

fn member(r: &mut CborReader<'_>) -> Result<ClusterMember, CborError> {
    members(r, 1)?.pop().ok_or(CborError::Range)
}

fn newcomer(r: &mut CborReader<'_>) -> Result<Newcomer, CborError> {
    Ok(Newcomer {
        entry: member(r)?,
        nonce: *r.byte_array()?,
    })
}

fn inquiry(r: &mut CborReader<'_>) -> Result<Inquiry, CborError> {
    Inquiry::read(r.bytes()?, *r.byte_array()?).map_err(|LayoutError| CborError::Range)
}

fn directory(r: &mut CborReader<'_>, has_votes: bool) -> Result<SignedDirectory, CborError> {
    let (bytes, signature) = (r.bytes()?, *r.byte_array()?);
    let votes = if has_votes { r.bytes()? } else { &[] };
    SignedDirectory::read(bytes, signature, votes).map_err(|LayoutError| CborError::Range)
}

fn joined<'a>(members: impl IntoIterator<Item = &'a ClusterMember>) -> Vec<u8> {
    members
        .into_iter()
        .flat_map(ClusterMember::to_bytes)
        .collect()
}

/// Reads bytes of which there are so many.
fn bounded<'a>(
    r: &mut CborReader<'a>,
    lengths: RangeInclusive<usize>,
) -> Result<&'a [u8], CborError> {
    Some(r.bytes()?)
        .filter(|bytes| lengths.contains(&bytes.len()))
        .ok_or(CborError::Range)
}

impl ClusterMessage {
    /// Reads a message in its one encoding.
    pub(super) fn decode(bytes: &Bytes) -> Result<Self, CborError> {
        let r = &mut CborReader::new(bytes);
        let message = match (r.array()?, r.uint()?) {
            (4, JOIN) => {
                let (port, name) = (
                    u16::try_from(r.uint()?).map_err(|_| CborError::Range)?,
                    r.bytes()?,
                );
                let name = core::str::from_utf8(name)
                    .ok()
                    .filter(|name| nickname(name) == *name);
                Self::Join {
                    port,
                    name: name.ok_or(CborError::Range)?.into(),
                    nonce: *r.byte_array()?,
                }
            }
            (3, ROOM) => Self::Room(newcomer(r)?),
            (4, ENTRY) => Self::Entry {
                newcomer: member(r)?,
                controller: key(r)?,
                entrances: members(r, MAX_ENTRANCES)?,
            },
            (3, EXPECT) => Self::Expect(newcomer(r)?),
            (4, STATUS) => {
                let (newcomer, controller, signature) = (key(r)?, key(r)?, r.bytes()?);
                let signature = match signature {
                    [] => None,
                    bytes => Some(bytes.try_into().map_err(|_| CborError::Range)?),
                };
                Self::Status {
                    newcomer,
                    controller,
                    signature,
                }
            }
            (4, DIRECTORY) => Self::Directory(Box::new(directory(r, true)?)),
            (3, RENEW) => Self::Renew {
                edition: edition(r)?,
                round: round(r)?,
            },
            (4, HELD) => Self::Held {
                edition: edition(r)?,
                digest: *r.byte_array()?,
                round: round(r)?,
            },
            (3, STAND) => Self::Stand {
                term: term(r)?,
                edition: edition(r)?,
            },
            (3, VOTE) => Self::Vote {
                term: term(r)?,
                signature: *r.byte_array()?,
            },
            (2, LATER) => Self::Later { term: term(r)? },
            (2, CONTROLLERS) => Self::Controllers(members(r, MAX_NAMED)?),
            (3, PARCEL) => Self::Parcel {
                to: key(r)?,
                sealed: bytes.slice_ref(bounded(r, SEAL_LEN..=MAX_PARCEL)?),
            },
            (3, INQUIRY) => Self::Inquiry(inquiry(r)?),
            (4, POLL) => Self::Poll(inquiry(r)?, *r.byte_array()?),
            (4, BALLOT) => {
                let (cluster, members, key) = (ClusterId(*r.byte_array()?), r.u8()?, key(r)?);
                if !(1..=MAX_CLUSTER).contains(&usize::from(members)) {
                    return Err(CborError::Range);
                }
                Self::Ballot {
                    cluster,
                    members,
                    key,
                }
            }
            (2, TEXT) => Self::Text(bytes.slice_ref(bounded(r, 0..=MAX_TEXT)?)),
            (5, LIE) => Self::Lie(Box::new([directory(r, false)?, directory(r, false)?])),
            _ => return Err(CborError::Range),
        };
        r.end()?;
        Ok(message)
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        let mut w = CborWriter(&mut out);
        match self {
            Self::Join { port, name, nonce } => w
                .array(4)
                .uint(JOIN)
                .uint((*port).into())
                .bytes(name.as_bytes())
                .bytes(nonce),
            Self::Room(Newcomer { entry, nonce }) => {
                w.array(3).uint(ROOM).bytes(&joined([entry])).bytes(nonce)
            }
            Self::Entry {
                newcomer,
                controller,
                entrances,
            } => w
                .array(4)
                .uint(ENTRY)
                .bytes(&joined([newcomer]))
                .bytes(controller.as_bytes())
                .bytes(&joined(entrances)),
            Self::Expect(Newcomer { entry, nonce }) => {
                w.array(3).uint(EXPECT).bytes(&joined([entry])).bytes(nonce)
            }
            Self::Status {
                newcomer,
                controller,
                signature,
            } => {
                let signature = signature
                    .as_ref()
                    .map_or(&[][..], |signature| &signature[..]);
                w.array(4)
                    .uint(STATUS)
                    .bytes(newcomer.as_bytes())
                    .bytes(controller.as_bytes())
                    .bytes(signature)
            }
            Self::Directory(signed) => w
                .array(4)
                .uint(DIRECTORY)
                .bytes(&signed.bytes)
                .bytes(&signed.signature)
                .bytes(&signed.votes_bytes()),
            Self::Renew { edition, round } => w
                .array(3)
                .uint(RENEW)
                .bytes(&edition.to_bytes())
                .uint((*round).into()),
            Self::Held {
                edition,
                digest,
                round,
            } => w
                .array(4)
                .uint(HELD)
                .bytes(&edition.to_bytes())
                .bytes(digest)
                .uint((*round).into()),
            Self::Stand { term, edition } => w
                .array(3)
                .uint(STAND)
                .bytes(&term.0.to_be_bytes())
                .bytes(&edition.to_bytes()),
            Self::Vote { term, signature } => w
                .array(3)
                .uint(VOTE)
                .bytes(&term.0.to_be_bytes())
                .bytes(signature),
            Self::Later { term } => w.array(2).uint(LATER).bytes(&term.0.to_be_bytes()),
            Self::Controllers(controllers) => {
                w.array(2).uint(CONTROLLERS).bytes(&joined(controllers))
            }
            Self::Parcel { to, sealed } => {
                w.array(3).uint(PARCEL).bytes(to.as_bytes()).bytes(sealed)
            }
            Self::Inquiry(inquiry) => w
                .array(3)
                .uint(INQUIRY)
                .bytes(&inquiry.to_bytes())
                .bytes(&inquiry.signature),
            Self::Poll(inquiry, signature) => w
                .array(4)
                .uint(POLL)
                .bytes(&inquiry.to_bytes())
                .bytes(&inquiry.signature)
                .bytes(signature),
            Self::Ballot {
                cluster,
                members,
                key,
            } => w
                .array(4)
                .uint(BALLOT)
                .bytes(&cluster.0)
                .uint((*members).into())
                .bytes(key.as_bytes()),
            Self::Text(text) => w.array(2).uint(TEXT).bytes(text),
            Self::Lie(two) => {
                w.array(5).uint(LIE);
                two.iter()
                    .fold(&mut w, |w, one| w.bytes(&one.bytes).bytes(&one.signature))
            }
        };
        out.freeze()
    }
}
