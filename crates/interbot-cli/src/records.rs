//! The bot's records: the library's, and what this program remembers besides: which community the
//! bot is in, and whom it dials.

use std::path::Path;

use interbot::{BotId, CommunityId, StorageItem};
use interbot_host::{RecordFile, RecordFileError, StoreError};

use crate::files::keep_private;
use crate::{CliError, PeerAddress};

const COMMUNITY: &[u8] = b"community";
/// How the keys of dialled bots begin; the bot's 32 bytes follow. The library's host has the same
/// notes, so that both can run a bot.
const DIAL: &[u8] = b"inviter/";

/// The open file.
#[derive(Clone)]
pub(crate) struct OpenRecords(RecordFile);

impl OpenRecords {
    pub(crate) fn open(file: &Path) -> Result<Self, CliError> {
        let opened = RecordFile::open(file).map_err(|error| match error {
            RecordFileError::Damaged(_, why) => damaged(file, &why),
            error => CliError::System(error.to_string()),
        })?;
        // Unused invitations are in it.
        keep_private(file);
        Ok(Self(opened))
    }

    /// Everything that the library stored.
    pub(crate) fn read(&self) -> Result<Vec<StorageItem>, StoreError> {
        self.0.records()
    }

    /// The community that this bot founded or was invited to.
    pub(crate) fn community(&self) -> Result<Option<CommunityId>, StoreError> {
        let found = self
            .0
            .notes()?
            .into_iter()
            .find(|note| note.key == COMMUNITY);
        found
            .map(|note| Ok(CommunityId::from_bytes(note.value[..].try_into()?)))
            .transpose()
    }

    pub(crate) fn set_community(&self, community: &CommunityId) -> Result<(), StoreError> {
        self.0.set_note(COMMUNITY, community.as_bytes())
    }

    /// Whom this bot dials, now and after every start.
    pub(crate) fn dials(&self) -> Result<Vec<PeerAddress>, StoreError> {
        let mut dials = Vec::new();
        for note in self.0.notes()? {
            if let Some(id) = note.key.strip_prefix(DIAL) {
                let address = String::from_utf8(note.value.to_vec())?;
                dials.push(PeerAddress {
                    id: BotId::from_bytes(id.try_into()?)?,
                    address,
                });
            }
        }
        Ok(dials)
    }

    /// Remembers an address; without one the bot is forgotten.
    pub(crate) fn set_dial(&self, id: &BotId, address: &str) -> Result<(), StoreError> {
        self.0
            .set_note(&[DIAL, id.as_bytes()].concat(), address.as_bytes())
    }

    /// What the host writes to.
    pub(crate) fn store(&self) -> RecordFile {
        self.0.clone()
    }
}

/// The advice for a bot whose stored state is corrupted.
pub(crate) const START_ANEW: &str = "move the file away and keep the key. In a community with voting, ask a member to type \
    `invite rejoin`, and run `interbot join` with that invitation. With a fixed member list, start the bot again";

fn damaged(file: &Path, why: &str) -> CliError {
    CliError::Input(format!(
        "the records {} are damaged: {why}; {START_ANEW}",
        file.display()
    ))
}
