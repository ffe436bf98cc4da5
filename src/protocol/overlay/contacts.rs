//! CONTACTS, with which an inviter gives its applicant the addresses of other members (M-54).

use alloc::vec::Vec;

use bytes::BytesMut;

use crate::identity::BotId;
use crate::util::address_list::AddressList;
use crate::wire::number::contacts::CONTACTS;
use crate::wire::{CborError, CborReader, CborWriter};

/// A member and its addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// The member that listens at the addresses.
    pub id: BotId,
    /// At least one address.
    pub addresses: AddressList,
}

/// A CONTACTS message, which lists at most [`Self::MAX_LEN`] members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contacts(pub Vec<Contact>);

impl Contacts {
    /// Maximum number of members in one message.
    pub const MAX_LEN: usize = 8;

    /// Decodes a canonically encoded message.
    ///
    /// # Errors
    ///
    /// Returns [`CborError`] if `bytes` is malformed or is another kind of message.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        let mut reader = CborReader::new(bytes);
        let items = reader.array()?;
        let number = reader.uint()?;
        // Each contact adds two items to the message number: its id and its addresses.
        if number != CONTACTS || items % 2 != 1 || items / 2 > Self::MAX_LEN as u64 {
            return Err(CborError::OutOfRange);
        }

        let mut contacts = Vec::new();
        for _ in 0..items / 2 {
            contacts.push(Contact {
                id: BotId::from_bytes_unchecked(*reader.byte_array()?),
                addresses: AddressList::decode(reader.bytes()?).ok_or(CborError::OutOfRange)?,
            });
        }

        reader.end()?;
        Ok(Self(contacts))
    }

    /// Appends the encoded message to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut writer = CborWriter(out);
        writer.array(1 + 2 * self.0.len() as u64).uint(CONTACTS);
        for Contact { id, addresses } in &self.0 {
            writer.bytes(id.as_bytes()).bytes(addresses.as_bytes());
        }
    }
}
