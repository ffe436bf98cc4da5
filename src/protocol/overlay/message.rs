//! Messages about who is linked with whom, and their encoding.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::BytesMut;

use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId};
use crate::macros::redacted_debug;
use crate::wire::number::neighbour::{CONTACTS, PLACE, REFUSE, ROLE};
use crate::wire::{CborError, CborReader, CborWriter};

/// Most members between one and its root, both included: far above the depth of a tree whose nodes
/// have eight children.
pub const MAX_PATH_LEN: usize = 32;
/// Most records in one message: enough to go on with, in less than a kilobyte.
pub const MAX_CONTACTS: usize = 8;
/// Most bytes of an address: the longest host name, and a port.
pub const MAX_ADDRESS_LEN: usize = 260;

const DOMAIN: &[u8] = b"interbot heartbeat 1\0";

/// The first 8 bytes of a bot's id: enough to find oneself in a path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShortId(pub(super) [u8; 8]);

impl From<&BotId> for ShortId {
    fn from(id: &BotId) -> Self {
        Self(id.as_bytes().first_chunk().copied().unwrap_or_default())
    }
}

impl ShortId {
    /// The member that it is short for.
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

/// What one end of a link is to the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Nothing yet: it only asks its way.
    #[default]
    Discovery,
    /// Somebody to turn to when others fail.
    Standby,
    /// A neighbour among equals.
    Mesh,
    /// The one through whom all live messages come and go.
    Parent,
}

impl Role {
    /// By their numbers in messages.
    const ALL: [Self; 4] = [Self::Discovery, Self::Standby, Self::Mesh, Self::Parent];
}

/// A root's word that it lives. It alone can sign it, so nobody keeps a dead root alive, or
/// silences a living one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RootHeartbeat {
    /// The member after whom a part of the community is named.
    pub root: BotId,
    /// Grows while the root lives; 0 for a root that has nobody yet, which needs no signature.
    pub count: u32,
    signature: [u8; 64],
}

impl RootHeartbeat {
    /// A beat to be signed.
    #[must_use]
    pub const fn new(root: BotId, count: u32) -> Self {
        Self {
            root,
            count,
            signature: [0; 64],
        }
    }

    /// The same with its signature, by the root's key.
    #[must_use]
    pub fn signed(self, community: &CommunityId, signer: &dyn Signer) -> Self {
        Self {
            signature: signer.sign(&self.signed_bytes(community)),
            ..self
        }
    }

    /// Whether it is its root's own.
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

/// Which part of the community a bot is in, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The part, and that its root lives.
    pub heartbeat: RootHeartbeat,
    /// From the root to the sender, both included; at most [`MAX_PATH_LEN`]. Empty among equals.
    pub path: Vec<ShortId>,
    /// How many more the sender takes.
    pub free_slots: u8,
}

impl Position {
    /// Whether the way from the root is the same, and its last beat.
    pub(super) fn has_same_route(&self, other: &Self) -> bool {
        self.heartbeat == other.heartbeat && self.path == other.path
    }
}

/// How a member can be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// Who it is.
    pub id: BotId,
    /// Where, as the host's `Dial` takes it; at most [`MAX_ADDRESS_LEN`] bytes.
    pub address: String,
    /// How many more it takes, as far as is known.
    pub free_slots: u8,
}

/// A message about neighbourhood.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OverlayMessage {
    /// Where the sender is: when a link opens, and when it changes.
    Position(Position),
    /// What the receiver is to the sender from now on.
    Role(Role),
    /// The receiver's last role for the sender is not accepted: there is no room.
    Refuse,
    /// Some members and their addresses; the sender's own first, if it can be dialled.
    Contacts(Vec<Contact>),
}

impl OverlayMessage {
    /// Reads a message in its one encoding.
    ///
    /// # Errors
    /// [`CborError`], also for a message of another kind.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        let mut r = CborReader::new(bytes);
        let message = match (r.array()?, r.uint()?) {
            (6, PLACE) => Self::Position(Position {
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

    /// Writes the message at the end of `out`.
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
                    .uint(PLACE)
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
                for Contact {
                    id,
                    address,
                    free_slots,
                } in contacts
                {
                    w.bytes(id.as_bytes())
                        .bytes(address.as_bytes())
                        .uint((*free_slots).into());
                }
            }
        }
    }
}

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

pub(super) fn read_contact(r: &mut CborReader<'_>) -> Result<Contact, CborError> {
    let id = BotId::from_bytes_unchecked(*r.byte_array()?);
    let address = core::str::from_utf8(r.bytes()?).map_err(|_| CborError::OutOfRange)?;
    if address.is_empty() || address.len() > MAX_ADDRESS_LEN {
        return Err(CborError::OutOfRange);
    }
    Ok(Contact {
        id,
        address: address.into(),
        free_slots: r.u8()?,
    })
}
