//! Where a bot begins in a community that votes: with its records, with the genesis, or with an
//! invitation.

use alloc::boxed::Box;

use bytes::Bytes;

use super::{Applicant, Invitation};
use crate::crypto::CryptoProviders;
use crate::identity::{CommunityId, Identity};
use crate::protocol::ledger::{Genesis, Journal, Ledger, RestoreError};
use crate::storage::StoredState;
use crate::time::UnixMillis;

/// What a bot knows of its community before it has records. Records of the same community that it
/// is started with go before it.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(
    feature = "serde",
    serde(
        try_from = "super::saved::SavedOrigin",
        into = "super::saved::SavedOrigin"
    )
)]
#[non_exhaustive]
pub enum Origin {
    /// Nothing: it has records.
    Records {
        /// The community that they must be of.
        community: CommunityId,
    },
    /// How everything began.
    Genesis {
        /// Signed by all founders.
        genesis: Box<Genesis>,
        /// Whether this bot may have promised anything before.
        journal: Journal,
    },
    /// A line from a member.
    Invitation {
        /// Whom to dial, and which history is true.
        invitation: Box<Invitation>,
        /// What the members' owners read about this bot, in UTF-8.
        words: Bytes,
    },
}

/// A ledger, and the way into its community.
type LedgerAndApplicant = (Option<Box<Ledger>>, Option<Box<Applicant>>);

impl Origin {
    /// The community.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn community(&self) -> CommunityId {
        match self {
            Self::Records { community } => *community,
            Self::Genesis { genesis, .. } => genesis.founding().community(),
            Self::Invitation { invitation, .. } => invitation.community(),
        }
    }

    /// Goes on from the records, or begins where the host says: a ledger, and the way into its
    /// community.
    pub(crate) fn begin(
        self,
        community: CommunityId,
        identity: &Identity,
        CryptoProviders { links, other: rest }: &CryptoProviders,
        seed: [u8; 32],
        wall: UnixMillis,
        records: &mut StoredState,
    ) -> Result<LedgerAndApplicant, RestoreError> {
        let kept = records.take(b"ledger/");
        let has_ledger = kept
            .iter()
            .any(|(key, value)| key == Ledger::GENESIS && !value.is_empty());
        let mut ledger = if has_ledger {
            Some(Ledger::restore(rest.clone(), identity, seed, wall, kept)?)
        } else {
            None
        };
        let mut applicant = None;
        for (key, value) in records.iter(b"join/") {
            let read = Applicant::restore(key, value, identity, rest);
            applicant = read
                .map_err(|why| RestoreError::of(key, why))?
                .or(applicant);
        }
        let used = applicant.take_if(|it| it.is_over());
        let other = ledger
            .as_ref()
            .is_some_and(|ledger| *ledger.state().community() != community)
            || applicant
                .as_ref()
                .is_some_and(|applicant| applicant.invitation().community() != community);
        if other {
            return Err(RestoreError::OtherCommunity);
        }
        match self {
            Self::Records { .. } if ledger.is_none() && applicant.is_none() => {
                return Err(RestoreError::NoLedger);
            }
            Self::Genesis { genesis, journal } if ledger.is_none() => {
                ledger = Some(Ledger::new(
                    rest.clone(),
                    identity,
                    &genesis,
                    journal,
                    seed,
                    wall,
                ));
            }
            Self::Invitation { invitation, words } => {
                let is_member = ledger
                    .as_ref()
                    .is_some_and(|ledger| ledger.state().get(&identity.id()).is_some());
                // A new one is followed, whatever the records say: the members may have removed
                // this bot while it was off.
                let known = applicant.as_ref().or(used.as_ref().filter(|_| is_member));
                if !known.is_some_and(|known| {
                    links.observe_comparison(*known.invitation() == *invitation)
                }) {
                    applicant = Some(Applicant::new(*invitation, words, identity, rest.clone()));
                }
            }
            Self::Records { .. } | Self::Genesis { .. } => {}
        }
        Ok((ledger.map(Box::new), applicant.map(Box::new)))
    }
}
