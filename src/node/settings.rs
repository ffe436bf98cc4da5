//! What a node stores so that it can resume without the options of its first start.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::api::{Error, ErrorKind, FormerBot, NamedBot};
use crate::identity::{BotId, CommunityId};
use crate::protocol::data::{DataPolicy, EntryStore, Quota, RemovalCutoff};
use crate::protocol::membership::MAX_NAME_LEN;
use crate::storage::{self, ItemError};
use crate::time::UnixMillis;
use crate::wire::{CborError, CborReader, CborWriter};

/// Maximum number of stored addresses. The oldest that is not pinned makes room for a new one.
const MAX_KNOWN_PEERS: usize = 256;
/// The earliest cutoff other than 0. It is in 1973, and as a number of seconds in the year 5138.
const MIN_CUTOFF: u64 = 100_000_000_000;

/// An address of another bot that came from the owner, and not from the network.
#[derive(Clone, Debug, PartialEq, Eq)]
struct KnownPeer {
    id: BotId,
    address: String,
    /// `true` if the owner wants a permanent link.
    is_pinned: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Settings {
    /// The name that this bot was last started with.
    name: String,
    /// The community, if its member list is fixed. A ledger identifies its community itself.
    fixed_community: Option<CommunityId>,
    /// The fixed member list, including this bot, with the members' names.
    fixed_members: BTreeMap<BotId, String>,
    /// The bots that have been taken off the fixed list, with their cutoffs.
    former_members: BTreeMap<BotId, Option<UnixMillis>>,
    /// The quota that goes with the fixed list.
    quota: Quota,
    /// The known addresses, oldest first.
    peers: Vec<KnownPeer>,
    /// The submissions whose receipts said that an event would report the result.
    pending_submissions: BTreeSet<u64>,
}

impl Settings {
    pub(super) const STORAGE_KEY: &[u8] = b"node/settings";

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn set_name(&mut self, name: String) {
        self.name = name;
    }

    /// Checks that `name` can be the name of a member.
    pub(super) fn check_name(name: &str) -> Result<(), Error> {
        if name.len() <= MAX_NAME_LEN && !name.chars().any(char::is_control) {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::InvalidArgument,
            format!(
                "invalid name {name:?}: expected at most {MAX_NAME_LEN} bytes without control \
                 characters"
            ),
        ))
    }

    pub(super) const fn fixed_community(&self) -> Option<CommunityId> {
        self.fixed_community
    }

    pub(super) const fn set_fixed_community(&mut self, community: CommunityId) {
        self.fixed_community = Some(community);
    }

    /// Replaces the fixed member list, and adds this bot to it. Changes nothing on error.
    pub(super) fn set_fixed_members(
        &mut self,
        local_id: BotId,
        members: Vec<NamedBot>,
        former_members: &[FormerBot],
    ) -> Result<(), Error> {
        for FormerBot { id, cutoff_at } in former_members {
            check_cutoff(*cutoff_at)?;
            if *id == local_id || members.iter().any(|member| member.id == *id) {
                let message = format!("{id} is listed as a former member, but is a member");
                return Err(Error::new(ErrorKind::InvalidArgument, message));
            }
        }
        for member in &members {
            Self::check_name(&member.name)?;
        }

        self.fixed_members = members
            .into_iter()
            .map(|member| (member.id, member.name))
            .collect();
        self.fixed_members.entry(local_id).or_default();
        let former = former_members.iter();
        self.former_members = former.map(|bot| (bot.id, bot.cutoff_at)).collect();
        Ok(())
    }

    pub(super) const fn set_fixed_quota(&mut self, quota: Quota) {
        self.quota = quota;
    }

    /// Returns the rules of the shared data if the member list is fixed.
    pub(super) fn fixed_policy(&self) -> DataPolicy {
        DataPolicy {
            former_members: self
                .former_members
                .iter()
                .map(|(id, cutoff)| (*id, cutoff.map(RemovalCutoff::from_time)))
                .collect(),
            ..DataPolicy::fixed(self.fixed_ids(), self.quota)
        }
    }

    /// Checks that the fixed member lists and the quota allow `store` to keep all its entries.
    ///
    /// A forgotten member or a mistyped quota would otherwise remove data by accident.
    pub(super) fn check_keeps(&self, store: &EntryStore) -> Result<(), Error> {
        let error = |message| Error::new(ErrorKind::InvalidArgument, message);
        for (author, usage) in store.usage_by_author() {
            let is_listed = self.fixed_members.contains_key(&author)
                || self.former_members.contains_key(&author);
            if !is_listed {
                let message = format!(
                    "the shared data has entries of {author}, which is neither a member nor a \
                     former member"
                );
                return Err(error(message).with_hint(
                    "list it as a former member; its entries then stay, unless a cutoff voids them",
                ));
            }

            // A replica accepts up to twice the quota from each author, and evicts the oldest
            // entries beyond that (E-4.2). The quota therefore has to cover half of what is stored.
            let entries = usage.entries.div_ceil(2);
            let bytes = usage.bytes.div_ceil(2);
            let exceeds_quota = entries > self.quota.max_entries || bytes > self.quota.max_bytes;
            // With a cutoff of 0, the owner has asked for all these entries to be void, so evicting
            // them loses nothing.
            let is_void = self.former_members.get(&author) == Some(&Some(UnixMillis(0)));
            if exceeds_quota && !is_void {
                let message = format!("the quota is too small for the stored entries of {author}");
                return Err(error(message).with_hint(format_args!(
                    "use the same quota as the other members, of at least {entries} entries and \
                     {bytes} bytes"
                )));
            }
        }
        Ok(())
    }

    pub(super) fn fixed_ids(&self) -> impl Iterator<Item = BotId> {
        self.fixed_members.keys().copied()
    }

    /// Returns the name of `id` in the fixed member list, or `None` if it has none.
    pub(super) fn fixed_name(&self, id: &BotId) -> Option<&str> {
        self.fixed_members
            .get(id)
            .map(String::as_str)
            .filter(|name| !name.is_empty())
    }

    pub(super) fn is_pinned(&self, id: &BotId) -> bool {
        self.peers
            .iter()
            .any(|peer| peer.id == *id && peer.is_pinned)
    }

    /// Returns the addresses that the owner has supplied for `peer`, the latest first.
    pub(super) fn addresses_of(&self, peer: &BotId) -> impl Iterator<Item = &str> {
        let known = self.peers.iter().rev().filter(move |one| one.id == *peer);
        known.map(|one| one.address.as_str())
    }

    /// Returns `true` if the owner has supplied this address for `id`.
    fn is_known(&self, id: &BotId, address: &str) -> bool {
        self.peers
            .iter()
            .any(|peer| peer.id == *id && peer.address == address)
    }

    /// Adds an address from the owner, unless it is known already.
    pub(super) fn add_peer(&mut self, id: BotId, address: String) {
        if self.is_known(&id, &address) {
            return;
        }
        if self.peers.len() >= MAX_KNOWN_PEERS {
            let oldest = self.peers.iter().position(|peer| !peer.is_pinned);
            self.peers.remove(oldest.unwrap_or(0));
        }
        self.peers.push(KnownPeer {
            id,
            address,
            is_pinned: false,
        });
    }

    /// Makes `address` the only known address of `id`, and asks for a permanent link.
    pub(super) fn pin_peer(&mut self, id: BotId, address: String) {
        self.peers.retain(|peer| peer.id != id);
        self.add_peer(id, address);
        self.set_pinned(&id, true);
    }

    pub(super) fn set_pinned(&mut self, id: &BotId, is_pinned: bool) {
        for peer in self.peers.iter_mut().filter(|peer| peer.id == *id) {
            peer.is_pinned = is_pinned;
        }
    }

    /// Returns `true` if the result of `submission` has to be reported in an event, because its
    /// request was answered before the commit.
    pub(super) fn is_deferred(&self, submission: u64) -> bool {
        self.pending_submissions.contains(&submission)
    }

    pub(super) fn set_deferred(&mut self, submission: u64, is_deferred: bool) {
        if is_deferred {
            self.pending_submissions.insert(submission);
        } else {
            self.pending_submissions.remove(&submission);
        }
    }

    /// Encodes the storage item [`Self::STORAGE_KEY`] as a sequence of CBOR items, in the order of
    /// the fields. An array header gives the number of records that follow it.
    pub(super) fn encode(&self, local_id: &BotId) -> Bytes {
        let mut body = BytesMut::new();
        let mut writer = CborWriter(&mut body);

        // Text is written as byte strings of UTF-8. For the community, an empty one stands for
        // `None`.
        let community = self.fixed_community.as_ref();
        writer.bytes(self.name.as_bytes());
        writer.bytes(community.map_or(&[], |community| community.as_bytes()));

        writer.array(self.fixed_members.len() as u64);
        for (id, name) in &self.fixed_members {
            writer.bytes(id.as_bytes()).bytes(name.as_bytes());
        }

        // `u64::MAX` stands for "no removal cutoff".
        writer.array(self.former_members.len() as u64);
        for (id, cutoff) in &self.former_members {
            writer
                .bytes(id.as_bytes())
                .uint(cutoff.map_or(u64::MAX, |cutoff| cutoff.0));
        }

        writer
            .uint(self.quota.max_entries)
            .uint(self.quota.max_bytes);

        writer.array(self.peers.len() as u64);
        for KnownPeer {
            id,
            address,
            is_pinned,
        } in &self.peers
        {
            writer
                .bytes(id.as_bytes())
                .bytes(address.as_bytes())
                .uint((*is_pinned).into());
        }

        writer.array(self.pending_submissions.len() as u64);
        for submission in &self.pending_submissions {
            writer.uint(*submission);
        }

        // The wrapper lets `decode` detect damage, and the item of another bot.
        storage::encode_item(local_id, Self::STORAGE_KEY, &body)
    }

    /// Decodes the storage item [`Self::STORAGE_KEY`] of the bot `local_id`.
    pub(super) fn decode(local_id: &BotId, value: &Bytes) -> Result<Self, ItemError> {
        let body = storage::decode_item(local_id, Self::STORAGE_KEY, value)?;
        Self::read(CborReader::new(&body)).map_err(|_| ItemError::Corrupted)
    }

    /// Reads the sequence that [`Self::encode`] writes.
    fn read(mut reader: CborReader<'_>) -> Result<Self, CborError> {
        let text = |reader: &mut CborReader<'_>| {
            String::from_utf8(reader.bytes()?.into()).map_err(|_| CborError::OutOfRange)
        };
        // The ids come from local storage, so their keys need not be validated again.
        let id = |reader: &mut CborReader<'_>| {
            reader
                .byte_array()
                .map(|id| BotId::from_bytes_unchecked(*id))
        };

        let mut settings = Self {
            name: text(&mut reader)?,
            // The empty string that stands for `None` fails the conversion to an id.
            fixed_community: reader.bytes()?.try_into().ok().map(CommunityId::from_bytes),
            ..Self::default()
        };

        for _ in 0..reader.array()? {
            settings
                .fixed_members
                .insert(id(&mut reader)?, text(&mut reader)?);
        }

        for _ in 0..reader.array()? {
            let id = id(&mut reader)?;
            let cutoff = reader.uint()?;
            // `u64::MAX` stands for "no removal cutoff".
            let cutoff = (cutoff < u64::MAX).then_some(UnixMillis(cutoff));
            settings.former_members.insert(id, cutoff);
        }

        settings.quota = Quota::new(reader.uint()?, reader.uint()?);

        for _ in 0..reader.array()? {
            settings.peers.push(KnownPeer {
                id: id(&mut reader)?,
                address: text(&mut reader)?,
                is_pinned: reader.uint()? != 0,
            });
        }

        for _ in 0..reader.array()? {
            settings.pending_submissions.insert(reader.uint()?);
        }

        reader.end()?;
        Ok(settings)
    }
}

/// Refuses a cutoff that was given in seconds, which would void all of a member's entries.
pub(super) fn check_cutoff(cutoff: Option<UnixMillis>) -> Result<(), Error> {
    let Some(UnixMillis(time @ 1..MIN_CUTOFF)) = cutoff else {
        return Ok(());
    };
    let message = format!("the cutoff {time} is before 1974, and would void all entries");
    Err(Error::new(ErrorKind::InvalidArgument, message)
        .with_hint("give the time in milliseconds since 1970, not in seconds; 0 voids all"))
}
