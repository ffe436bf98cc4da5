//! The directory: a cluster's member list, signed by its controller and replicated to all members.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv6Addr, SocketAddr};

use bytes::Bytes;
use interbot::DecodeError;
use interbot::internal::crypto::{is_wire_key, sha256};
use interbot::internal::wire::FixedReader;
use interbot::{BotId, CommunityId};

use super::election::Term;

/// Maximum number of members in a cluster. The controller keeps a link to each of them.
pub const MAX_CLUSTER_SIZE: usize = 64;
/// Maximum length of a bot's name, in ASCII letters and digits.
pub const MAX_NAME_LEN: usize = 32;

/// The id of a cluster: 16 random bytes chosen by the bot that created it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub [u8; 16]);

impl core::fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let [a, b, c, d, ..] = self.0;
        write!(f, "ClusterId({:08x}…)", u32::from_be_bytes([a, b, c, d]))
    }
}

/// The version of a directory (a cluster's signed member list). Versions are ordered by term and
/// then by index, like Raft log positions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DirectoryVersion {
    /// The election term of the controller that signed this version of the member list.
    pub term: Term,
    /// The sequence number of the member list within its election term, starting at 0.
    pub index: u32,
}

impl DirectoryVersion {
    pub(super) const LEN: usize = 12;

    pub(super) fn to_bytes(self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        bytes[..8].copy_from_slice(&self.term.0.to_be_bytes());
        bytes[8..].copy_from_slice(&self.index.to_be_bytes());
        bytes
    }

    pub(super) fn read(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            term: Term(r.u64()?),
            index: r.u32()?,
        })
    }
}

/// The key, address and name of one member in a cluster's directory (its member list).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMember {
    /// The member's public key.
    pub key: BotId,
    /// The address at which the cluster member listens: the IP address that peers observed, and the
    /// port that the member reported.
    pub address: SocketAddr,
    /// A display name of at most [`MAX_NAME_LEN`] ASCII letters and digits. It need not be unique.
    pub name: String,
}

impl ClusterMember {
    /// Returns the member's [`handle`].
    #[must_use]
    pub fn handle(&self) -> String {
        handle(&self.name, &self.key)
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let length = u8::try_from(self.name.len()).unwrap_or(0);
        [
            self.key.as_bytes(),
            &address_bytes(&self.address)[..],
            &[length],
            self.name.as_bytes(),
        ]
        .concat()
    }

    pub(super) fn read(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let key = *r.array()?;
        let address = read_address(r)?;
        let length = usize::from(r.u8()?);
        let name = core::str::from_utf8(r.bytes(length)?).map_err(|_| DecodeError)?;

        if is_wire_key(&key) && sanitize_name(name) == name {
            Ok(Self {
                key: BotId::from_bytes_unchecked(key),
                address,
                name: name.into(),
            })
        } else {
            Err(DecodeError)
        }
    }

    /// Decodes a concatenation of at most `max` members.
    pub(super) fn read_all(bytes: &[u8], max: usize) -> Result<Vec<Self>, DecodeError> {
        let mut r = FixedReader::new(bytes);
        let mut members = Vec::new();
        while !r.rest().is_empty() {
            members.push(Self::read(&mut r)?);
        }
        if members.len() <= max {
            Ok(members)
        } else {
            Err(DecodeError)
        }
    }
}

/// Returns a bot's handle, such as `ann#70tm60gc`: its name and the first eight characters of its
/// id.
#[must_use]
pub fn handle(name: &str, id: &BotId) -> String {
    format!("{name}#{}", id.short().trim_start_matches("bot1"))
}

/// Keeps the first [`MAX_NAME_LEN`] ASCII letters and digits of `text`.
pub(super) fn sanitize_name(text: &str) -> String {
    text.chars()
        .filter(char::is_ascii_alphanumeric)
        .take(MAX_NAME_LEN)
        .collect()
}

/// Encodes an address as 16 bytes of IPv6, with IPv4 in mapped form, followed by the port.
pub(super) fn address_bytes(address: &SocketAddr) -> Vec<u8> {
    let ip = match address.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    [&ip.octets()[..], &address.port().to_be_bytes()].concat()
}

pub(super) fn read_address(r: &mut FixedReader<'_>) -> Result<SocketAddr, DecodeError> {
    let ip = IpAddr::V6(Ipv6Addr::from(*r.array::<16>()?)).to_canonical();
    Ok(SocketAddr::new(ip, r.u16()?))
}

/// The members of a cluster, with its controller and backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The version of this member list: an election term and a sequence number.
    pub version: DirectoryVersion,
    /// The cluster's elected controller, which signs this member list.
    pub controller: BotId,
    /// The backup controller, which stands for election first if the cluster's controller fails.
    /// `None` if the controller is the only member.
    pub backup: Option<BotId>,
    /// All members in the order of admission, at most [`MAX_CLUSTER_SIZE`].
    pub members: Vec<ClusterMember>,
}

impl Directory {
    /// Returns the cluster member with the public key `key`, or `None` if there is none.
    #[must_use]
    pub fn get(&self, key: &BotId) -> Option<&ClusterMember> {
        self.members.iter().find(|member| member.key == *key)
    }

    /// Returns the keys of all members, in the order of admission.
    #[must_use]
    pub fn keys(&self) -> Vec<BotId> {
        self.members.iter().map(|member| member.key).collect()
    }

    /// Returns `true` if `key` belongs to the cluster's controller or backup controller, the two
    /// bots to which every member keeps a link.
    pub(super) fn is_controller_or_backup(&self, key: &BotId) -> bool {
        self.controller == *key || self.backup == Some(*key)
    }

    /// Returns `true` if no honest controller can have signed both directories, because they belong
    /// to one term and differ by more than one member for each version between them (G-10).
    ///
    /// A member that was offline misses versions, so it cannot demand a difference of at most one.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        if self.cluster != other.cluster
            || self.version.term != other.version.term
            || self.controller != other.controller
        {
            return false;
        }

        let steps = self.version.index.abs_diff(other.version.index);
        if steps == 0 {
            return self != other;
        }

        let mut changed = BTreeSet::from_iter(self.keys());
        changed.extend(other.keys());
        changed.retain(|key| self.get(key) != other.get(key));
        changed.len() as u64 > u64::from(steps)
    }

    /// Returns a member's rank in the order in which members stand for election: 0 for the backup
    /// controller, and then by id (G-14).
    pub(super) fn rank(&self, key: &BotId) -> u32 {
        if self.backup == Some(*key) {
            return 0;
        }
        let before = self
            .members
            .iter()
            .filter(|member| member.key < *key && member.key != self.controller);
        1 + u32::try_from(before.count()).unwrap_or(u32::MAX)
    }

    fn to_bytes(&self) -> Vec<u8> {
        let backup = self.backup.as_ref().map_or(&[0; 32], BotId::as_bytes);
        let mut out = [
            &self.cluster.0[..],
            &self.version.to_bytes(),
            self.controller.as_bytes(),
            backup,
        ]
        .concat();
        out.extend(self.members.iter().flat_map(ClusterMember::to_bytes));
        out
    }

    fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = FixedReader::new(bytes);
        let cluster = ClusterId(*r.array()?);
        let version = DirectoryVersion::read(&mut r)?;
        let controller = BotId::from_bytes_unchecked(*r.array()?);
        let backup = *r.array()?;
        let backup = (backup != [0; 32]).then_some(BotId::from_bytes_unchecked(backup));
        let members = ClusterMember::read_all(r.rest(), MAX_CLUSTER_SIZE)?;
        let directory = Self {
            cluster,
            version,
            controller,
            backup,
            members,
        };

        let keys: BTreeSet<BotId> = directory.keys().into_iter().collect();
        let is_valid = keys.len() == directory.members.len()
            && keys.contains(&controller)
            && backup.is_none_or(|backup| backup != controller && keys.contains(&backup));
        if is_valid {
            Ok(directory)
        } else {
            Err(DecodeError)
        }
    }
}

/// A voter's id and its signature, which any member can verify.
pub(super) type SignedVote = (BotId, [u8; 64]);

/// A cluster's member list with its encoding, the controller's signature and the votes that elected
/// the controller, as it is sent and stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SignedDirectory {
    pub(super) directory: Directory,
    pub(super) bytes: Bytes,
    /// The controller's signature over the encoded member list in `bytes`.
    pub(super) signature: [u8; 64],
    /// The signed votes that elected the cluster's controller. Empty in the first election term,
    /// whose controller is the cluster's creator.
    pub(super) votes: Vec<SignedVote>,
}

/// Returns the input to a signature over `bytes`, with `label` and the network id included for
/// domain separation.
pub(super) fn signing_input(label: &str, network: &CommunityId, bytes: &[u8]) -> Vec<u8> {
    [
        b"interbot cluster ",
        label.as_bytes(),
        b" 1\0",
        network.as_bytes(),
        bytes,
    ]
    .concat()
}

/// Returns the bytes that a member signs to vote for `candidate` in `term`.
pub(super) fn vote_bytes(cluster: &ClusterId, term: Term, candidate: &BotId) -> Vec<u8> {
    [&cluster.0[..], &term.0.to_be_bytes(), candidate.as_bytes()].concat()
}

impl SignedDirectory {
    pub(super) fn new(
        directory: Directory,
        votes: Vec<SignedVote>,
        sign: impl FnOnce(&[u8]) -> [u8; 64],
    ) -> Self {
        let bytes = directory.to_bytes();
        Self {
            signature: sign(&bytes),
            directory,
            bytes: bytes.into(),
            votes,
        }
    }

    /// Decodes a signed member list without verifying any signature.
    pub(super) fn read(
        bytes: &[u8],
        signature: [u8; 64],
        votes: &[u8],
    ) -> Result<Self, DecodeError> {
        let (votes, rest) = votes.as_chunks::<96>();
        if !rest.is_empty() || votes.len() > MAX_CLUSTER_SIZE {
            return Err(DecodeError);
        }

        let vote = |vote: &[u8; 96]| {
            let mut r = FixedReader::new(vote);
            Ok((BotId::from_bytes_unchecked(*r.array()?), *r.array()?))
        };
        let votes = votes.iter().map(vote).collect::<Result<_, _>>()?;
        Ok(Self {
            directory: Directory::read(bytes)?,
            bytes: Bytes::copy_from_slice(bytes),
            signature,
            votes,
        })
    }

    pub(super) fn votes_bytes(&self) -> Vec<u8> {
        self.votes
            .iter()
            .flat_map(|(key, signature)| key.as_bytes().iter().chain(signature))
            .copied()
            .collect()
    }

    /// Returns the first 8 bytes of the SHA-256 hash of the member list. Members compare this
    /// digest to detect an equivocating controller.
    pub(super) fn digest(&self) -> [u8; 8] {
        sha256(&[&self.bytes])
            .first_chunk()
            .copied()
            .unwrap_or_default()
    }
}
