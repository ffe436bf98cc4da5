//! Messages of the overlay protocol and their encoding.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::fmt;

use bytes::BytesMut;

use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId};
use crate::macros::redacted_debug;
use crate::util::address_list::AddressList;
use crate::wire::number::overlay::{CONTACTS, POSITION, REFUSE, ROLE};
use crate::wire::{CborError, CborReader, CborWriter};

/// Maximum number of members on the path from the spanning tree's root to a bot, including both.
/// This is far above the depth of a tree with fan-out 8.
pub const MAX_PATH_LEN: usize = 32;
/// Maximum number of member addresses in one CONTACTS message.
pub(crate) const MAX_CONTACTS: usize = 8;

/// Domain separation string for the signatures on root heartbeats.
const DOMAIN: &[u8] = b"interbot heartbeat 1\0";

/// The first 8 bytes of a bot id, used in tree paths and in the address book to save space.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShortId(pub(super) [u8; 8]);

impl From<&BotId> for ShortId {
    fn from(id: &BotId) -> Self {
        Self(id.as_bytes().first_chunk().copied().unwrap_or_default())
    }
}

impl ShortId {
    /// Returns the member whose id starts with this prefix, or `None` if there is none.
    pub(super) fn resolve(self, members: &BTreeSet<BotId>) -> Option<BotId> {
        let mut first = [0; 32];
        first[..8].copy_from_slice(&self.0);
        members
            .range(BotId::from_bytes_unchecked(first)..)
            .next()
            .copied()
            .filter(|id| Self::from(id) == self)
    }
}

impl fmt::Debug for ShortId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

/// The role that a bot has for a linked peer in the overlay, such as being its parent in the
/// spanning tree or its mesh neighbour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// The bot has no overlay role for its peer. If neither of two linked bots has one, their link
    /// is temporary and serves only peer discovery.
    #[default]
    Discovery,
    /// The role of a backup parent in the spanning tree (hub mode), which can immediately replace a
    /// failed parent.
    Standby,
    /// The role of a neighbour in the random mesh (p2p mode). This role is symmetric: mesh
    /// neighbours have it for each other.
    Mesh,
    /// The role of a bot's parent in the spanning tree (hub mode).
    Parent,
}

impl Role {
    /// All overlay link roles, indexed by their number on the wire.
    const ALL: [Self; 4] = [Self::Discovery, Self::Standby, Self::Mesh, Self::Parent];
}

/// Signed evidence that the overlay root, the elected leader of a network partition, is alive
/// (N-1).
///
/// Only the root can sign its heartbeat, so other members can neither keep a failed root alive nor
/// supersede a live one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RootHeartbeat {
    /// The member that is the root of the network partition.
    pub root: BotId,
    /// Heartbeat counter, which the root increases every minute. 0 if the root has no neighbours,
    /// in which case the heartbeat is unsigned.
    pub count: u32,
    signature: [u8; 64],
}

impl RootHeartbeat {
    /// Creates an unsigned heartbeat of the root `root`.
    #[must_use]
    pub const fn new(root: BotId, count: u32) -> Self {
        Self {
            root,
            count,
            signature: [0; 64],
        }
    }

    /// Returns this heartbeat with a signature by `signer`, which must hold the key of the overlay
    /// root that issues it.
    #[must_use]
    pub fn signed(self, community: &CommunityId, signer: &dyn Signer) -> Self {
        Self {
            signature: signer.sign(&self.signed_bytes(community)),
            ..self
        }
    }

    /// Returns `true` if the heartbeat carries a valid signature of the overlay root that it names,
    /// or has count 0 and needs none.
    #[must_use]
    pub fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        self.count == 0
            || crypto.verify(
                self.root.as_bytes(),
                &self.signed_bytes(community),
                &self.signature,
            )
    }

    fn signed_bytes(&self, community: &CommunityId) -> Vec<u8> {
        [DOMAIN, community.as_bytes(), &self.count.to_be_bytes()].concat()
    }
}

redacted_debug!(RootHeartbeat: root, count);

/// A bot's position in the overlay: its network partition, its path from the root of the spanning
/// tree, and its free capacity (N-2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The latest heartbeat of the root of the sender's network partition.
    pub heartbeat: RootHeartbeat,
    /// The members on the spanning tree path from the root to the sender, inclusive: at most
    /// [`MAX_PATH_LEN`]. Empty in p2p mode.
    pub path: Vec<ShortId>,
    /// Number of further children or mesh neighbours that the sender accepts.
    pub free_slots: u8,
}

impl Position {
    /// Returns `true` if two positions have the same heartbeat and path. Their free slots may
    /// differ.
    pub(super) fn has_same_route(&self, other: &Self) -> bool {
        self.heartbeat == other.heartbeat && self.path == other.path
    }
}

/// A member's id and the addresses at which it can be dialled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// The member that listens at the addresses.
    pub id: BotId,
    /// The member's addresses, at least one.
    pub addresses: AddressList,
    /// Last reported number of further links that the member accepts.
    pub free_slots: u8,
}

/// A message of the overlay protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OverlayMessage {
    /// POSITION: reports the sender's partition, tree path and free capacity when a link opens and
    /// whenever they change.
    Position(Position),
    /// ROLE: asks the receiver to become the sender's parent, standby parent or mesh neighbour in
    /// the overlay, or to give up such a role.
    Role(Role),
    /// REFUSE: the sender declines the receiver's latest request to become its parent, standby
    /// parent or mesh neighbour.
    Refuse,
    /// CONTACTS: lists member addresses, starting with the sender's own if it has one.
    Contacts(Vec<Contact>),
}

impl OverlayMessage {
    /// Decodes a canonically encoded overlay message without verifying any signature.
    ///
    /// # Errors
    ///
    /// Returns [`CborError`] if `bytes` is malformed or is another kind of message.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        let mut r = CborReader::new(bytes);
        let message = match (r.array()?, r.uint()?) {
            (6, POSITION) => Self::Position(Position {
                heartbeat: read_heartbeat(&mut r)?,
                path: read_path(r.bytes()?)?,
                free_slots: r.u8()?,
            }),
            (2, ROLE) => Self::Role(
                *Role::ALL
                    .get(usize::from(r.u8()?))
                    .ok_or(CborError::OutOfRange)?,
            ),
            (1, REFUSE) => Self::Refuse,
            (items, CONTACTS) if items % 3 == 1 && items <= 1 + 3 * MAX_CONTACTS as u64 => {
                let contacts: Result<_, _> = (0..items / 3).map(|_| read_contact(&mut r)).collect();
                Self::Contacts(contacts?)
            }
            _ => return Err(CborError::OutOfRange),
        };
        r.end()?;
        Ok(message)
    }

    /// Appends the encoded overlay message to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut w = CborWriter(out);
        match self {
            Self::Position(Position {
                heartbeat:
                    RootHeartbeat {
                        root,
                        count,
                        signature,
                    },
                path,
                free_slots,
            }) => {
                let path: Vec<u8> = path.iter().flat_map(|id| id.0).collect();
                let signature: &[u8] = if *count == 0 { &[] } else { signature };
                w.array(6)
                    .uint(POSITION)
                    .bytes(root.as_bytes())
                    .uint((*count).into())
                    .bytes(signature);
                w.bytes(&path).uint((*free_slots).into());
            }
            Self::Role(role) => {
                w.array(2).uint(ROLE).uint(*role as u64);
            }
            Self::Refuse => {
                w.array(1).uint(REFUSE);
            }
            Self::Contacts(contacts) => {
                w.array(1 + 3 * contacts.len() as u64).uint(CONTACTS);
                for contact in contacts {
                    write_contact(&mut w, contact);
                }
            }
        }
    }
}

/// Decodes the heartbeat of a root, whose signature must be empty if and only if its counter is 0.
fn read_heartbeat(r: &mut CborReader<'_>) -> Result<RootHeartbeat, CborError> {
    let (root, count) = (BotId::from_bytes_unchecked(*r.byte_array()?), r.uint()?);
    let signature = match (count, r.bytes()?) {
        (0, []) => [0; 64],
        (1.., signature) => signature.try_into().map_err(|_| CborError::OutOfRange)?,
        _ => return Err(CborError::OutOfRange),
    };
    Ok(RootHeartbeat {
        root,
        count: u32::try_from(count).map_err(|_| CborError::OutOfRange)?,
        signature,
    })
}

fn read_path(bytes: &[u8]) -> Result<Vec<ShortId>, CborError> {
    let (ids, rest) = bytes.as_chunks();
    if rest.is_empty() && ids.len() <= MAX_PATH_LEN {
        Ok(ids.iter().copied().map(ShortId).collect())
    } else {
        Err(CborError::OutOfRange)
    }
}

pub(super) fn write_contact(w: &mut CborWriter<'_>, contact: &Contact) {
    w.bytes(contact.id.as_bytes())
        .bytes(contact.addresses.as_bytes())
        .uint(contact.free_slots.into());
}

pub(super) fn read_contact(r: &mut CborReader<'_>) -> Result<Contact, CborError> {
    let id = BotId::from_bytes_unchecked(*r.byte_array()?);
    Ok(Contact {
        id,
        addresses: AddressList::decode(r.bytes()?).ok_or(CborError::OutOfRange)?,
        free_slots: r.u8()?,
    })
}
