//! The messages of the cluster protocol and their canonical CBOR encoding.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};
use interbot::BotId;
use interbot::DecodeError;
use interbot::internal::crypto::{HPKE_OVERHEAD, is_wire_key};
use interbot::internal::wire::number::cluster::{
    ACK, AVAILABILITY, BALLOT, CONTROLLERS, DIRECTORY, EQUIVOCATION, EXPECT, JOIN, JOIN_STATUS,
    LOOKUP, POLL, REFERRAL, RENEW, REQUEST_VOTE, SEALED, STALE_TERM, TEXT, VOTE,
};
use interbot::internal::wire::{CborError, CborReader, CborWriter, FixedReader};
use interbot::macros::redacted_debug;

use super::directory::{
    ClusterId, ClusterMember, DirectoryVersion, MAX_CLUSTER_SIZE, SignedDirectory, address_bytes,
    read_address, sanitize_name,
};
use super::election::Term;
use super::texts::Segment;

/// Maximum length of a text between friends, in bytes.
pub const MAX_TEXT_LEN: usize = 4096;
/// Maximum number of cluster members that a REFERRAL message lists as contacts for a joining bot.
pub(super) const MAX_ENTRY_POINTS: usize = 3;
/// Maximum number of cluster controllers whose keys and addresses one CONTROLLERS message lists.
pub(super) const MAX_LISTED_CONTROLLERS: usize = 8;
/// Maximum length in bytes of an end-to-end encrypted message between friends. It is the sum of the
/// longest text, the header fields, the signature and the encryption overhead.
pub(super) const MAX_SEALED_LEN: usize = HPKE_OVERHEAD + 32 + 1 + 16 + 4 + 4 + MAX_TEXT_LEN + 64;
/// The HPKE `info` of an end-to-end encrypted message between friends.
pub(super) const SEALED_INFO: &[u8] = b"interbot cluster sealed box 1";

/// A signed request for the public key that belongs to a bot handle, such as `ann#70tm60gc` (G-24).
#[derive(Clone, PartialEq, Eq)]
pub(super) struct KeyLookup {
    pub(super) requester: BotId,
    pub(super) address: SocketAddr,
    /// The one-time password with which the voters in this public key lookup authenticate when they
    /// connect to the requester to deliver their votes.
    pub(super) password: [u8; 16],
    /// The handle of the bot whose public key is requested, such as `ann#70tm60gc`.
    pub(super) handle: String,
    /// The requester's signature over the other fields of the key lookup request.
    pub(super) signature: [u8; 64],
}

redacted_debug!(KeyLookup: requester, address, handle);

impl KeyLookup {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let address = address_bytes(&self.address);
        [
            self.requester.as_bytes(),
            &address[..],
            &self.password,
            self.handle.as_bytes(),
        ]
        .concat()
    }

    /// Creates an unsigned key lookup request. Returns `None` if `handle` is malformed.
    pub(super) fn new(
        requester: BotId,
        address: SocketAddr,
        password: [u8; 16],
        handle: &str,
    ) -> Option<Self> {
        let (name, digits) = handle.split_once('#')?;
        let is_valid =
            sanitize_name(name) == name && sanitize_name(digits) == digits && digits.len() == 8;
        is_valid.then(|| Self {
            requester,
            address,
            password,
            handle: handle.into(),
            signature: [0; 64],
        })
    }

    fn read(bytes: &[u8], signature: [u8; 64]) -> Result<Self, DecodeError> {
        let mut r = FixedReader::new(bytes);
        let requester = *r.array()?;
        let address = read_address(&mut r)?;
        let password = *r.array()?;
        if !is_wire_key(&requester) {
            return Err(DecodeError);
        }

        let handle = core::str::from_utf8(r.rest()).map_err(|_| DecodeError)?;
        let lookup = Self::new(
            BotId::from_bytes_unchecked(requester),
            address,
            password,
            handle,
        )
        .ok_or(DecodeError)?;
        Ok(Self {
            signature,
            ..lookup
        })
    }

    /// Returns the bytes that a controller signs when it forwards this key lookup to its members in
    /// a POLL message.
    pub(super) fn poll_bytes(&self) -> Vec<u8> {
        [&self.to_bytes()[..], &self.signature].concat()
    }
}

/// A bot that wants to join a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Applicant {
    pub(super) member: ClusterMember,
    /// A nonce that is fresh for every join attempt, so that the applicant's signatures from
    /// earlier attempts cannot be replayed.
    pub(super) nonce: [u8; 16],
}

/// A message of the cluster protocol. Section 4 of the specification lists them all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ClusterMessage {
    /// A new bot's request to the bootstrap relay to be referred to a cluster. `port` is the new
    /// bot's listening port. A member sends this to its controller to report a new port (G-29).
    Join {
        port: u16,
        name: String,
        nonce: [u8; 16],
    },
    /// The bootstrap relay's query to every cluster controller whether its cluster has room for
    /// this joining bot.
    Availability(Applicant),
    /// Lists the members that a joining bot can dial to enter `controller`'s cluster, or none if
    /// there is no room. A controller sends this message to the bootstrap relay, and the relay
    /// sends it to the joining bot. The relay also uses it to tell a controller its address (G-29).
    Referral {
        applicant: ClusterMember,
        controller: BotId,
        entry_points: Vec<ClusterMember>,
    },
    /// A controller's notice to its cluster's members to expect a connection from this joining bot,
    /// with the bot's source address.
    Expect(Applicant),
    /// Reports the outcome of a bot's attempt to join a cluster. If it carries that bot's
    /// signature, it tells all controllers that the bot has connected to `controller`'s cluster.
    /// Otherwise it tells a cluster's members to stop expecting the bot.
    JoinStatus {
        applicant: BotId,
        controller: BotId,
        signature: Option<[u8; 64]>,
    },
    /// The cluster's signed member list, sent between members and to a newly admitted bot.
    Directory(Box<SignedDirectory>),
    /// A controller's request to its cluster's members to extend its leader lease. Each request has
    /// a new round number.
    Renew {
        version: DirectoryVersion,
        round: u32,
    },
    /// An acknowledgement between cluster members. It reports which version of the member list the
    /// sender has stored and, unless `round` is 0, grants that round of leader lease renewal.
    Ack {
        version: DirectoryVersion,
        digest: [u8; 8],
        round: u32,
    },
    /// Candidate to members: requests an election vote. `version` is the version of the candidate's
    /// stored member list.
    RequestVote {
        term: Term,
        version: DirectoryVersion,
    },
    /// A member's signed vote for a candidate in the election of the cluster's controller.
    Vote { term: Term, signature: [u8; 64] },
    /// Member to candidate or controller: the recipient's election term is stale, because the
    /// sender has already reached `term`.
    StaleTerm { term: Term },
    /// Lists the keys and addresses of other clusters' controllers.
    Controllers(Vec<ClusterMember>),
    /// An end-to-end encrypted message for one bot anywhere in the network.
    Sealed { to: BotId, sealed: Bytes },
    /// A request, broadcast to all cluster controllers, for the public key of the bot with a given
    /// handle (name and id prefix).
    Lookup(KeyLookup),
    /// A controller's signed request to its cluster's members to vote in a public key lookup. If
    /// the original requester's signature inside it is invalid, members forward the message as
    /// proof that the controller tampered with the lookup.
    Poll(KeyLookup, [u8; 64]),
    /// A cluster member's vote, sent to the requester of a public key lookup. It confirms that
    /// `key` belongs to the looked-up bot, and reports the size of the voter's cluster.
    Ballot {
        cluster: ClusterId,
        members: u8,
        key: BotId,
    },
    /// A text or an acknowledgement on a direct link between friends.
    Text(Segment),
    /// Between members: proof that the controller signed two conflicting member lists (G-17).
    Equivocation(Box<[SignedDirectory; 2]>),
}

fn read_version(r: &mut CborReader<'_>) -> Result<DirectoryVersion, CborError> {
    let bytes: &[u8; DirectoryVersion::LEN] = r.byte_array()?;
    DirectoryVersion::read(&mut FixedReader::new(bytes))
        .map_err(|DecodeError| CborError::OutOfRange)
}

fn read_term(r: &mut CborReader<'_>) -> Result<Term, CborError> {
    Ok(Term(u64::from_be_bytes(*r.byte_array()?)))
}

fn read_u32(r: &mut CborReader<'_>) -> Result<u32, CborError> {
    u32::try_from(r.uint()?).map_err(|_| CborError::OutOfRange)
}

fn read_key(r: &mut CborReader<'_>) -> Result<BotId, CborError> {
    let key = r.byte_array()?;
    if is_wire_key(key) {
        Ok(BotId::from_bytes_unchecked(*key))
    } else {
        Err(CborError::OutOfRange)
    }
}

fn read_members(r: &mut CborReader<'_>, max: usize) -> Result<Vec<ClusterMember>, CborError> {
    ClusterMember::read_all(r.bytes()?, max).map_err(|DecodeError| CborError::OutOfRange)
}

fn read_member(r: &mut CborReader<'_>) -> Result<ClusterMember, CborError> {
    read_members(r, 1)?.pop().ok_or(CborError::OutOfRange)
}

fn read_applicant(r: &mut CborReader<'_>) -> Result<Applicant, CborError> {
    Ok(Applicant {
        member: read_member(r)?,
        nonce: *r.byte_array()?,
    })
}

fn read_lookup(r: &mut CborReader<'_>) -> Result<KeyLookup, CborError> {
    KeyLookup::read(r.bytes()?, *r.byte_array()?).map_err(|DecodeError| CborError::OutOfRange)
}

fn read_directory(r: &mut CborReader<'_>, has_votes: bool) -> Result<SignedDirectory, CborError> {
    let bytes = r.bytes()?;
    let signature = *r.byte_array()?;
    let votes = if has_votes { r.bytes()? } else { &[] };
    SignedDirectory::read(bytes, signature, votes).map_err(|DecodeError| CborError::OutOfRange)
}

fn encode_members<'a>(members: impl IntoIterator<Item = &'a ClusterMember>) -> Vec<u8> {
    members
        .into_iter()
        .flat_map(ClusterMember::to_bytes)
        .collect()
}

/// Reads a byte string whose length must be in `lengths`.
fn read_bounded<'a>(
    r: &mut CborReader<'a>,
    lengths: RangeInclusive<usize>,
) -> Result<&'a [u8], CborError> {
    let bytes = r.bytes()?;
    if lengths.contains(&bytes.len()) {
        Ok(bytes)
    } else {
        Err(CborError::OutOfRange)
    }
}

impl ClusterMessage {
    /// Decodes a message, and rejects any encoding that is not canonical.
    pub(super) fn decode(bytes: &Bytes) -> Result<Self, CborError> {
        let r = &mut CborReader::new(bytes);

        // A message is an array whose first element is its type. The patterns are the array's
        // length and that type.
        let message = match (r.array()?, r.uint()?) {
            (4, JOIN) => {
                let port = u16::try_from(r.uint()?).map_err(|_| CborError::OutOfRange)?;
                let name = core::str::from_utf8(r.bytes()?).map_err(|_| CborError::OutOfRange)?;
                if sanitize_name(name) != name {
                    return Err(CborError::OutOfRange);
                }
                Self::Join {
                    port,
                    name: name.into(),
                    nonce: *r.byte_array()?,
                }
            }
            (3, AVAILABILITY) => Self::Availability(read_applicant(r)?),
            (4, REFERRAL) => Self::Referral {
                applicant: read_member(r)?,
                controller: read_key(r)?,
                entry_points: read_members(r, MAX_ENTRY_POINTS)?,
            },
            (3, EXPECT) => Self::Expect(read_applicant(r)?),
            (4, JOIN_STATUS) => {
                let applicant = read_key(r)?;
                let controller = read_key(r)?;
                let signature = r.bytes()?;
                let signature = match signature {
                    [] => None,
                    bytes => Some(bytes.try_into().map_err(|_| CborError::OutOfRange)?),
                };
                Self::JoinStatus {
                    applicant,
                    controller,
                    signature,
                }
            }
            (4, DIRECTORY) => Self::Directory(Box::new(read_directory(r, true)?)),
            (3, RENEW) => Self::Renew {
                version: read_version(r)?,
                round: read_u32(r)?,
            },
            (4, ACK) => Self::Ack {
                version: read_version(r)?,
                digest: *r.byte_array()?,
                round: read_u32(r)?,
            },
            (3, REQUEST_VOTE) => Self::RequestVote {
                term: read_term(r)?,
                version: read_version(r)?,
            },
            (3, VOTE) => Self::Vote {
                term: read_term(r)?,
                signature: *r.byte_array()?,
            },
            (2, STALE_TERM) => Self::StaleTerm {
                term: read_term(r)?,
            },
            (2, CONTROLLERS) => Self::Controllers(read_members(r, MAX_LISTED_CONTROLLERS)?),
            (3, SEALED) => Self::Sealed {
                to: read_key(r)?,
                sealed: bytes.slice_ref(read_bounded(r, HPKE_OVERHEAD..=MAX_SEALED_LEN)?),
            },
            (3, LOOKUP) => Self::Lookup(read_lookup(r)?),
            (4, POLL) => Self::Poll(read_lookup(r)?, *r.byte_array()?),
            (4, BALLOT) => {
                let cluster = ClusterId(*r.byte_array()?);
                let members = r.u8()?;
                let key = read_key(r)?;
                if !(1..=MAX_CLUSTER_SIZE).contains(&usize::from(members)) {
                    return Err(CborError::OutOfRange);
                }
                Self::Ballot {
                    cluster,
                    members,
                    key,
                }
            }
            (4, TEXT) => Self::Text(Segment {
                acknowledged: read_u32(r)?,
                number: read_u32(r)?,
                text: bytes.slice_ref(read_bounded(r, 0..=MAX_TEXT_LEN)?),
            }),
            (5, EQUIVOCATION) => Self::Equivocation(Box::new([
                read_directory(r, false)?,
                read_directory(r, false)?,
            ])),
            _ => return Err(CborError::OutOfRange),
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
            Self::Availability(Applicant { member, nonce }) => w
                .array(3)
                .uint(AVAILABILITY)
                .bytes(&encode_members([member]))
                .bytes(nonce),
            Self::Referral {
                applicant,
                controller,
                entry_points,
            } => w
                .array(4)
                .uint(REFERRAL)
                .bytes(&encode_members([applicant]))
                .bytes(controller.as_bytes())
                .bytes(&encode_members(entry_points)),
            Self::Expect(Applicant { member, nonce }) => w
                .array(3)
                .uint(EXPECT)
                .bytes(&encode_members([member]))
                .bytes(nonce),
            Self::JoinStatus {
                applicant,
                controller,
                signature,
            } => {
                let signature = signature
                    .as_ref()
                    .map_or(&[][..], |signature| &signature[..]);
                w.array(4)
                    .uint(JOIN_STATUS)
                    .bytes(applicant.as_bytes())
                    .bytes(controller.as_bytes())
                    .bytes(signature)
            }
            Self::Directory(signed) => w
                .array(4)
                .uint(DIRECTORY)
                .bytes(&signed.bytes)
                .bytes(&signed.signature)
                .bytes(&signed.votes_bytes()),
            Self::Renew { version, round } => w
                .array(3)
                .uint(RENEW)
                .bytes(&version.to_bytes())
                .uint((*round).into()),
            Self::Ack {
                version,
                digest,
                round,
            } => w
                .array(4)
                .uint(ACK)
                .bytes(&version.to_bytes())
                .bytes(digest)
                .uint((*round).into()),
            Self::RequestVote { term, version } => w
                .array(3)
                .uint(REQUEST_VOTE)
                .bytes(&term.0.to_be_bytes())
                .bytes(&version.to_bytes()),
            Self::Vote { term, signature } => w
                .array(3)
                .uint(VOTE)
                .bytes(&term.0.to_be_bytes())
                .bytes(signature),
            Self::StaleTerm { term } => w.array(2).uint(STALE_TERM).bytes(&term.0.to_be_bytes()),
            Self::Controllers(controllers) => w
                .array(2)
                .uint(CONTROLLERS)
                .bytes(&encode_members(controllers)),
            Self::Sealed { to, sealed } => {
                w.array(3).uint(SEALED).bytes(to.as_bytes()).bytes(sealed)
            }
            Self::Lookup(lookup) => w
                .array(3)
                .uint(LOOKUP)
                .bytes(&lookup.to_bytes())
                .bytes(&lookup.signature),
            Self::Poll(lookup, signature) => w
                .array(4)
                .uint(POLL)
                .bytes(&lookup.to_bytes())
                .bytes(&lookup.signature)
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
            Self::Text(segment) => w
                .array(4)
                .uint(TEXT)
                .uint(segment.acknowledged.into())
                .uint(segment.number.into())
                .bytes(&segment.text),
            Self::Equivocation(directories) => {
                let [first, second] = &**directories;
                w.array(5)
                    .uint(EQUIVOCATION)
                    .bytes(&first.bytes)
                    .bytes(&first.signature)
                    .bytes(&second.bytes)
                    .bytes(&second.signature)
            }
        };
        out.freeze()
    }
}
