//! The messages of the membership protocol, and the items that its gossip carries.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::admission::SignedJoinRequest;
use super::block::{BlockId, Checkpoint};
use super::codec::{MAX_NAME_LEN, MAX_REASON_LEN, is_valid_text, with_domain};
use super::consensus::ConsensusMessage;
use super::genesis::InvalidGenesis;
use super::governance::{InvalidBlock, InvalidTransaction};
use super::invitation::Token;
use super::transaction::{Attestation, Operation, SignedOperation};
use crate::crypto::sha256;
use crate::ids::hash_id;
use crate::wire::number::block_sync::{BLOCKS, GET_BLOCKS, STATUS};
use crate::wire::number::join::{JOIN, JOIN_STATUS};
use crate::wire::number::membership_gossip::{CREDIT, HAVE, ITEMS, WANT};
use crate::wire::{CborError, CborReader, CborWriter, Codec, DecodeError, enum_codec};

/// Maximum number of item ids in a HAVE or WANT message (M-36, M-37).
pub const MAX_IDS_PER_MESSAGE: usize = 256;
/// The number of ids that a bot may offer in each lane of a link before it needs credit (M-36).
pub const OFFER_WINDOW: usize = 1024;
/// Maximum total length in bytes of the items or blocks in one message (M-37, M-44). Any single
/// valid item, block or genesis fits.
pub const MAX_PAYLOAD_LEN: usize = 16 * 1024;
/// Length of an [`ItemId`] in bytes. It must resist birthday collisions: a bot never fetches an
/// item whose id it holds, so a malicious leader could hide its block's polka behind another item.
const ITEM_ID_LEN: usize = 24;

hash_id! {
    /// The truncated hash by which peers offer and request a [`GossipItem`].
    ItemId, 24
}

/// A class of [`GossipItem`]s that has its own flow control on each link (M-36).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GossipLane {
    /// Block proposals, prevotes, precommits and polkas.
    Consensus = 0,
    /// Operations and attestations.
    Mempool = 1,
    /// The join requests that learners forward.
    JoinRequests = 2,
}

impl GossipLane {
    /// All lanes, in descending order of priority. A lane's position is its number on the wire.
    pub const ALL: [Self; 3] = [Self::Consensus, Self::Mempool, Self::JoinRequests];
}

/// Something that members spread to each other until the next block is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GossipItem {
    /// An uncommitted operation of a member.
    Operation(SignedOperation),
    /// A voter's attestation.
    Attestation(Attestation),
    /// A join request that a learner forwards to the voters.
    JoinRequest(SignedJoinRequest),
    /// A consensus message of the current height.
    Consensus(ConsensusMessage),
}

enum_codec!(GossipItem {
    0 => Operation(operation),
    1 => Attestation(attestation),
    2 => JoinRequest(request),
    3 => Consensus(message),
});

impl GossipItem {
    /// Returns the lane in which the item is offered (M-36).
    #[must_use]
    pub const fn lane(&self) -> GossipLane {
        match self {
            Self::Consensus(_) => GossipLane::Consensus,
            Self::Operation(_) | Self::Attestation(_) => GossipLane::Mempool,
            Self::JoinRequest(_) => GossipLane::JoinRequests,
        }
    }

    /// Returns the id by which peers offer and request the item.
    ///
    /// Operations and attestations that compete for one slot of the mempool share an id (M-34). A
    /// signer therefore cannot make bots exchange variants for which they have no room.
    #[must_use]
    pub fn id(&self) -> ItemId {
        let input = match self {
            Self::Operation(signed) => {
                // The operation's tag, the number of the proposal and the revision of the vote.
                let slot: (u8, (u64, u8)) = match signed.operation {
                    Operation::Propose { .. } => (0, (0, 0)),
                    Operation::Vote {
                        proposal, revision, ..
                    } => (1, (proposal.number, revision)),
                    Operation::Withdraw { proposal } => (2, (proposal.number, 0)),
                    Operation::Leave { .. } => (3, (0, 0)),
                    Operation::Activate { .. } => (4, (0, 0)),
                };
                with_domain("interbot operation id 1", signed.author.as_bytes(), &slot)
            }
            Self::Attestation(Attestation {
                signer, proposal, ..
            }) => with_domain("interbot attestation id 1", signer.as_bytes(), proposal),
            // Polkas for the same block and round are interchangeable, whichever quorum they hold.
            Self::Consensus(ConsensusMessage::Polka(polka)) => {
                let subject = (polka.proposal.round, polka.proposal.block.id());
                with_domain("interbot polka 1", &[], &subject)
            }
            item => with_domain("interbot item 1", &[], item),
        };

        let hash = sha256(&[&input]);
        ItemId(core::array::from_fn(|index| hash[index]))
    }
}

/// The state of an application, as the inviter reports it to the applicant (M-52).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinStatus {
    /// The token is unknown, has expired or was used by another key.
    InvalidInvitation,
    /// The inviter has accepted the request, but no proposal is open yet.
    Pending,
    /// The proposal with this number, at least 1, would admit the applicant.
    Voting(u64),
    /// The proposal was closed without admitting the applicant, or no voter proposed the admission
    /// within two voting periods.
    Rejected,
    /// The applicant is a member.
    Member,
    /// The inviter has revoked the invitation.
    Revoked,
}

/// A message of the membership protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipMessage {
    /// The sender's position. All later messages on the link refer to it (M-35).
    Status {
        /// The sender's latest block.
        tip: Checkpoint,
        /// The sender's consensus round. It accepts consensus messages up to the next one.
        round: u32,
        /// `true` if the sender has forgotten the receiver's earlier offers.
        resend: bool,
    },
    /// Offers items (M-36).
    Have {
        /// The lane to which the items belong, and whose credit they use.
        lane: GossipLane,
        /// The ids of up to 256 items.
        ids: Vec<ItemId>,
        /// `true` if the sender has now offered everything that it holds for the receiver, in all
        /// lanes.
        is_complete: bool,
    },
    /// Lets the receiver offer more items, because the sender has finished with earlier offers
    /// (M-36).
    Credit {
        /// The lane to which the credit applies.
        lane: GossipLane,
        /// The number of ids, 1 to 1,024.
        count: usize,
    },
    /// Requests 1 to 256 offered items (M-37).
    Want(Vec<ItemId>),
    /// The response to a [`Want`](Self::Want).
    Items {
        /// The number of requested ids, at least 1 and from the start, that this response covers.
        answered: usize,
        /// The encodings of those [`GossipItem`]s that the sender still holds.
        items: Vec<Bytes>,
    },
    /// Requests consecutive blocks (M-44).
    GetBlocks {
        /// The height of the first block, where 0 denotes the genesis.
        from: u64,
        /// A block that the receiver's ledger must contain. Otherwise the response is empty.
        anchor: Checkpoint,
    },
    /// The response to a [`GetBlocks`](Self::GetBlocks): the encoded genesis or committed blocks.
    Blocks(Vec<Bytes>),
    /// Asks the inviter for admission (M-52).
    Join {
        /// The applicant's display name, at most 32 bytes.
        name: String,
        /// The applicant's message to the voters, at most 256 bytes.
        reason: String,
        /// The token of the invitation.
        token: Token,
    },
    /// The inviter's response to a [`Join`](Self::Join), which it repeats after each change.
    JoinStatus(JoinStatus),
}

impl MembershipMessage {
    /// Decodes a message. Items and blocks are decoded later, by the state machine.
    ///
    /// # Errors
    ///
    /// Returns an error if the message is not canonical, or a field is out of range.
    pub fn decode(bytes: &Bytes) -> Result<Self, CborError> {
        let mut reader = CborReader::new(bytes);
        let r = &mut reader;

        // A message is an array of its number and its fields, so each has a fixed length. A
        // checkpoint takes two fields: its height and its id.
        let len = r.array()?;
        let number = r.uint()?;
        let message = match (number, len) {
            (STATUS, 5) => Self::Status {
                tip: read_checkpoint(r)?,
                round: in_range(r.uint()?.try_into().ok())?,
                resend: read_flag(r)?,
            },
            (HAVE, 4) => Self::Have {
                lane: read_lane(r)?,
                ids: read_ids(r)?,
                is_complete: read_flag(r)?,
            },
            (CREDIT, 3) => Self::Credit {
                lane: read_lane(r)?,
                count: read_count(r, OFFER_WINDOW)?,
            },
            (WANT, 2) => {
                let ids = read_ids(r)?;
                if ids.is_empty() {
                    return Err(CborError::OutOfRange);
                }
                Self::Want(ids)
            }
            (ITEMS, 3) => {
                let answered = read_count(r, MAX_IDS_PER_MESSAGE)?;
                let items = read_payload(r, bytes)?;
                // M-37.2: the response covers the first `answered` ids of the request. It has one
                // item for each at most, and omits those that the sender no longer holds.
                if items.len() > answered {
                    return Err(CborError::OutOfRange);
                }
                Self::Items { answered, items }
            }
            (GET_BLOCKS, 4) => Self::GetBlocks {
                from: r.uint()?,
                anchor: read_checkpoint(r)?,
            },
            (BLOCKS, 2) => Self::Blocks(read_payload(r, bytes)?),
            (JOIN, 4) => Self::Join {
                name: read_text(r, MAX_NAME_LEN)?,
                reason: read_text(r, MAX_REASON_LEN)?,
                token: Token::from_bytes(*r.byte_array()?),
            },
            (JOIN_STATUS, 3) => Self::JoinStatus(read_join_status(r)?),
            _ => return Err(CborError::OutOfRange),
        };

        reader.end()?;
        Ok(message)
    }

    /// Appends the encoding of the message to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        // A message is an array of its number and its fields.
        let w = &mut CborWriter(out);
        match self {
            Self::Status { tip, round, resend } => {
                w.array(5).uint(STATUS).uint(tip.height).bytes(&tip.id.0);
                w.uint((*round).into()).uint((*resend).into());
            }
            Self::Have {
                lane,
                ids,
                is_complete,
            } => {
                w.array(4)
                    .uint(HAVE)
                    .uint(*lane as u64)
                    .bytes(&join_ids(ids))
                    .uint((*is_complete).into());
            }
            Self::Credit { lane, count } => {
                w.array(3)
                    .uint(CREDIT)
                    .uint(*lane as u64)
                    .uint(*count as u64);
            }
            Self::Want(ids) => {
                w.array(2).uint(WANT).bytes(&join_ids(ids));
            }
            Self::Items { answered, items } => {
                write_payload(w.array(3).uint(ITEMS).uint(*answered as u64), items);
            }
            Self::GetBlocks { from, anchor } => {
                w.array(4)
                    .uint(GET_BLOCKS)
                    .uint(*from)
                    .uint(anchor.height)
                    .bytes(&anchor.id.0);
            }
            Self::Blocks(blocks) => write_payload(w.array(2).uint(BLOCKS), blocks),
            Self::Join {
                name,
                reason,
                token,
            } => {
                w.array(4)
                    .uint(JOIN)
                    .bytes(name.as_bytes())
                    .bytes(reason.as_bytes());
                w.bytes(token.as_bytes());
            }
            Self::JoinStatus(status) => {
                // M-52 assigns the codes. `number` is that of the proposal being voted on, and 0 if
                // there is none.
                let (code, number) = match *status {
                    JoinStatus::InvalidInvitation => (0, 0),
                    JoinStatus::Pending => (1, 0),
                    JoinStatus::Voting(number) => (2, number),
                    JoinStatus::Rejected => (3, 0),
                    JoinStatus::Member => (4, 0),
                    JoinStatus::Revoked => (5, 0),
                };
                w.array(3).uint(JOIN_STATUS).uint(code).uint(number);
            }
        }
    }
}

fn in_range<T>(value: Option<T>) -> Result<T, CborError> {
    value.ok_or(CborError::OutOfRange)
}

fn read_flag(reader: &mut CborReader<'_>) -> Result<bool, CborError> {
    match reader.uint()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(CborError::OutOfRange),
    }
}

/// Reads a number from 1 to `max`.
fn read_count(reader: &mut CborReader<'_>, max: usize) -> Result<usize, CborError> {
    let count = usize::try_from(reader.uint()?).ok();
    in_range(count.filter(|count| (1..=max).contains(count)))
}

fn read_lane(reader: &mut CborReader<'_>) -> Result<GossipLane, CborError> {
    let number = reader.uint()?;
    in_range(
        GossipLane::ALL
            .into_iter()
            .find(|lane| *lane as u64 == number),
    )
}

fn read_checkpoint(reader: &mut CborReader<'_>) -> Result<Checkpoint, CborError> {
    Ok(Checkpoint {
        height: reader.uint()?,
        id: BlockId(*reader.byte_array()?),
    })
}

/// Reads the code of a status and the number of a proposal, which is 0 unless one is open (M-52).
fn read_join_status(reader: &mut CborReader<'_>) -> Result<JoinStatus, CborError> {
    let code = reader.uint()?;
    let number = reader.uint()?;
    match (code, number) {
        (0, 0) => Ok(JoinStatus::InvalidInvitation),
        (1, 0) => Ok(JoinStatus::Pending),
        (2, 1..) => Ok(JoinStatus::Voting(number)),
        (3, 0) => Ok(JoinStatus::Rejected),
        (4, 0) => Ok(JoinStatus::Member),
        (5, 0) => Ok(JoinStatus::Revoked),
        _ => Err(CborError::OutOfRange),
    }
}

fn read_text(reader: &mut CborReader<'_>, max_len: usize) -> Result<String, CborError> {
    let text = core::str::from_utf8(reader.bytes()?).ok();
    in_range(
        text.filter(|text| is_valid_text(text, max_len))
            .map(String::from),
    )
}

fn read_ids(reader: &mut CborReader<'_>) -> Result<Vec<ItemId>, CborError> {
    match reader.bytes()?.as_chunks::<ITEM_ID_LEN>() {
        (ids, []) if ids.len() <= MAX_IDS_PER_MESSAGE => {
            Ok(ids.iter().copied().map(ItemId).collect())
        }
        _ => Err(CborError::OutOfRange),
    }
}

fn join_ids(ids: &[ItemId]) -> Vec<u8> {
    ids.iter().flat_map(|id| id.0).collect()
}

/// Reads an array of non-empty byte strings of at most [`MAX_PAYLOAD_LEN`] bytes in total.
fn read_payload(reader: &mut CborReader<'_>, message: &Bytes) -> Result<Vec<Bytes>, CborError> {
    let mut parts = Vec::new();
    let mut total = 0;
    for _ in 0..reader.array()? {
        let part = reader.bytes()?;
        total += part.len();
        if part.is_empty() || total > MAX_PAYLOAD_LEN {
            return Err(CborError::OutOfRange);
        }
        parts.push(message.slice_ref(part));
    }
    Ok(parts)
}

fn write_payload(writer: &mut CborWriter<'_>, parts: &[Bytes]) {
    writer.array(parts.len() as u64);
    for part in parts {
        writer.bytes(part);
    }
}

/// Returns the encoding of `value` as a part of an ITEMS or BLOCKS message.
pub(super) fn payload_part(value: &impl Codec) -> Bytes {
    value.encoded().into()
}

/// A membership message that no honest peer sends. The caller must close the link (M-38).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MembershipViolation {
    /// An item, block or genesis is not canonically encoded.
    #[error("malformed item or block")]
    Malformed(#[from] DecodeError),
    /// The message is not allowed on this link, responds to no request, or is a second request
    /// before the response to the first.
    #[error("unexpected message")]
    Unexpected,
    /// The peer has offered more ids than it has credit for, or has returned credit that this bot
    /// has not used.
    #[error("offer or credit beyond the flow control window")]
    FlowControl,
    /// A signature is invalid, or was made for another community, branch, height or round.
    #[error("invalid signature")]
    InvalidSignature,
    /// The valid round of a proposal is not earlier than its round.
    #[error("valid round of a proposal is not in the past")]
    InvalidValidRound,
    /// A gossiped operation, attestation or join request is invalid at the tip that both peers
    /// share.
    #[error(transparent)]
    InvalidTransaction(#[from] InvalidTransaction),
    /// A proposed or committed block is invalid.
    #[error(transparent)]
    InvalidBlock(#[from] InvalidBlock),
    /// The genesis is invalid.
    #[error(transparent)]
    InvalidGenesis(#[from] InvalidGenesis),
    /// The genesis creates a different community.
    #[error("genesis of another community")]
    WrongCommunity,
}
