//! Past decisions with everything that was counted, kept to explain them.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use super::super::certificate::{Certificate, Genesis};
use super::super::ids::{Height, StatementId};
use super::super::proof::{Explanation, Proof};
use super::{Ledger, records};
use crate::identity::BotId;
use crate::time::UnixMillis;

/// Most bytes of proofs that are kept: some twenty heights of a hundred members, or one of a
/// thousand with long words.
const MAX_KEPT: usize = 4 << 20;

/// The heights of which proofs are kept, the oldest first.
pub(super) type Proofs = VecDeque<(Height, Bytes)>;

/// Who left, as far as the heights were looked through.
#[derive(Default)]
pub(super) struct FormerMembers {
    left: BTreeMap<BotId, UnixMillis>,
    heights: usize,
}

impl Ledger {
    /// The proof of a decision, for anybody to verify offline, and what it says. Those of the last
    /// heights at which this bot took part are kept, 4 MiB together; nothing for any other
    /// question.
    #[must_use]
    pub fn explain(&self, question: &StatementId) -> Option<(Proof, Explanation)> {
        let proofs = self
            .proofs
            .iter()
            .rev()
            .filter_map(|(_, bytes)| Proof::from_bytes(bytes).ok());
        let proof = proofs
            .into_iter()
            .find_map(|proof| proof.about(*question))?;
        let before = Height(proof.height().0.checked_sub(1)?);
        // Where the height before is at hand, the walk from the genesis is not needed.
        let explained = match self.state_at(before) {
            Some(before) => proof.verify(before, &*self.crypto),
            None => {
                let history = self
                    .certificates
                    .iter()
                    .map_while(|bytes| Certificate::from_bytes(bytes).ok());
                let genesis = Genesis::from_bytes(&self.genesis, &*self.crypto).ok()?;
                proof.verify_from_genesis(&genesis, &history.collect::<Vec<_>>(), &*self.crypto)
            }
        };
        Some((proof, explained.ok()?))
    }

    /// Who was a member and left, with the date of the last height that took it out.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn former_members(&mut self) -> impl Iterator<Item = (BotId, UnixMillis)> {
        let new = self.certificates.iter().skip(self.former.heights);
        for Certificate { header, .. } in
            new.filter_map(|bytes| Certificate::from_bytes(bytes).ok())
        {
            self.former.left.extend(
                header
                    .removed()
                    .chain(&header.silent)
                    .map(|key| (*key, header.date)),
            );
        }
        self.former.heights = self.certificates.len();
        // Whoever was only silent, or came back, is a member.
        let left = self
            .former
            .left
            .iter()
            .filter(|(key, _)| self.state.get(key).is_none());
        left.map(|(key, date)| (*key, *date))
    }

    /// Keeps what a height was made of, as far as this bot holds it.
    pub(super) fn keep_proof(&mut self, certificate: &Certificate) {
        let header = &certificate.header;
        let Some(listing) = self.listing_of(&header.id(self.state.community())).cloned() else {
            return;
        };
        let statement = |id: &StatementId| self.pool.get(id).map(|held| &*held.statement);
        let Some(proof) = Proof::new(
            *self.state.community(),
            certificate.clone(),
            listing,
            statement,
        ) else {
            return;
        };
        let bytes = Bytes::from(proof.to_bytes());
        self.persist(
            records::height_key(records::PROOF, header.height),
            bytes.clone(),
        );
        self.proofs.push_back((header.height, bytes));
        while self
            .proofs
            .iter()
            .map(|(_, bytes)| bytes.len())
            .sum::<usize>()
            > MAX_KEPT
        {
            let Some((height, _)) = self.proofs.pop_front() else {
                break;
            };
            self.persist(records::height_key(records::PROOF, height), Bytes::new());
        }
    }
}
