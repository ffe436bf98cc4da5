//! What a ledger keeps across restarts.
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::super::certificate::{Certificate, Genesis};
use super::super::ids::{Height, StatementId};
use super::super::layout::{put_list, read_known_key, read_list};
use super::super::statement::{Statement, Vote};
use super::pool::number;
use super::{Ledger, LedgerAction, Lost};
use crate::crypto::CryptoProvider;
use crate::identity::{BotId, Identity};
use crate::storage::{self, ItemError};
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

pub(super) const FORK: &[u8] = b"ledger/fork";
const CLOCK: &[u8] = b"ledger/clock";
const SELF: &[u8] = b"ledger/self";
pub(super) const CERTIFICATE: &str = "ledger/certificate/";
const STATEMENT: &str = "ledger/statement/";
pub(super) const PROOF: &str = "ledger/proof/";

/// Why a bot cannot go on from its records.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// A record's value cannot be read.
    #[error(
        "the record `{0}` is damaged: start without records, and where members are voted in, with an \
         invitation; with an older copy this bot would break its word"
    )]
    Damaged(String),
    /// A record of the ledger is not there.
    #[error("the record `{0}` is missing: start without records, by an invitation of a member")]
    Missing(String),
    /// The records are of another community.
    #[error("these records are of another community: give each community a place of its own")]
    OtherCommunity,
    /// There is nothing to go on from.
    #[error("there are no records of the community: start with its genesis, or with an invitation")]
    NoLedger,
    /// The records were written by another bot.
    #[error("these records belong to {0}, not to this bot: give each bot a place of its own")]
    OtherBot(BotId),
}

impl RestoreError {
    /// That a machine cannot go on from the record with this key.
    pub(crate) fn of(key: &[u8], why: ItemError) -> Self {
        match why {
            ItemError::Corrupted => Self::Damaged(name(key)),
            ItemError::WrongIdentity(bot) => Self::OtherBot(bot),
        }
    }
}

fn name(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

pub(super) fn height_key(kind: &str, height: Height) -> Bytes {
    alloc::format!("{kind}{:016x}", height.0).into()
}

pub(super) fn statement_key(id: &StatementId) -> Bytes {
    storage::item_key(STATEMENT, &id.0[..20])
}

impl Ledger {
    /// Goes on from the records that the host stored, in any order; those of other keys are
    /// ignored. `seed` is 32 random bytes, new ones at each start.
    ///
    /// # Errors
    /// [`RestoreError`] names the record; nothing is changed.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn restore(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        seed: [u8; 32],
        now: UnixMillis,
        records: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Result<Self, RestoreError> {
        let mut ours: BTreeMap<Bytes, Bytes> = BTreeMap::new();
        for (key, value) in records {
            if key.starts_with(b"ledger/") && !value.is_empty() {
                let body = storage::decode_item(&identity.id(), &key, &value)
                    .map_err(|why| RestoreError::of(&key, why))?;
                ours.insert(key, body);
            }
        }
        let find = |key: &[u8]| {
            ours.get(key)
                .ok_or_else(|| RestoreError::Missing(name(key)))
        };
        let damaged = |key: &[u8]| RestoreError::Damaged(name(key));
        let genesis = Genesis::from_bytes(find(Self::GENESIS)?, &*crypto)
            .map_err(|_| damaged(Self::GENESIS))?;
        let mut ledger = Self::start(crypto, identity, &genesis, seed, now);
        let certificates = ours
            .keys()
            .filter(|key| key.starts_with(CERTIFICATE.as_bytes()))
            .count();
        let newest = u64::try_from(certificates).unwrap_or(u64::MAX);
        for key in (1..=newest).map(|height| height_key(CERTIFICATE, Height(height))) {
            let (since, bytes) = find(&key)?
                .split_first_chunk()
                .ok_or_else(|| damaged(&key))?;
            ledger.clock.elapsed = u64::from_be_bytes(*since);
            let certificate = Certificate::from_bytes(bytes).map_err(|_| damaged(&key))?;
            ledger.follow(&certificate).map_err(|_| damaged(&key))?;
        }
        for (key, body) in ours
            .iter()
            .filter(|(key, _)| key.starts_with(PROOF.as_bytes()))
        {
            let height = core::str::from_utf8(&key[PROOF.len()..])
                .ok()
                .and_then(|it| u64::from_str_radix(it, 16).ok());
            ledger
                .proofs
                .push_back((Height(height.ok_or_else(|| damaged(key))?), body.clone()));
        }
        let mut clock = FixedReader::new(find(CLOCK)?);
        let mut read = || clock.u64().map_err(|_| damaged(CLOCK));
        let (wall, elapsed) = (UnixMillis(read()?), read()?);
        (ledger.clock.wall, ledger.clock.elapsed) = (wall, elapsed.max(ledger.clock.elapsed));
        let mut said = Vec::new();
        for (key, body) in ours
            .iter()
            .filter(|(key, _)| key.starts_with(STATEMENT.as_bytes()))
        {
            let since = FixedReader::new(body).u64().map_err(|_| damaged(key))?;
            let statement = Statement::read(ledger.state.community(), body.slice(8..))
                .map_err(|_| damaged(key))?;
            said.push((since, statement));
        }
        // In the order in which they came, but offers first: what they list is kept.
        said.sort_by_key(|(_, statement)| (statement.listing().is_none(), number(statement)));
        for (since, statement) in said {
            let id = statement.id();
            // It came before the clock was written.
            ledger.clock.elapsed = ledger.clock.elapsed.max(since);
            if ledger.counts(&statement) {
                ledger.put(Arc::new(statement), since, None);
            }
            if ledger.pool.get(&id).is_none() {
                ledger.forget_record(&id);
            }
        }
        // Behind all that it speaks about.
        ledger
            .restore_self(find(SELF)?)
            .map_err(|_| damaged(SELF))?;
        ledger.sweep();
        ledger.recall_promises();
        if let Some(bytes) = ours.get(FORK) {
            let theirs = Certificate::from_bytes(bytes).map_err(|_| damaged(FORK))?;
            ledger.look_for_fork(theirs).map_err(|_| damaged(FORK))?;
        }
        // What followed from the records is known already, but for statements that a crash left
        // behind.
        let is_cleaning = |action: &LedgerAction| matches!(action, LedgerAction::Persist { key, value, .. } if value.is_empty() && key.starts_with(STATEMENT.as_bytes()));
        ledger.outbox.retain(is_cleaning);
        // They may be an older copy.
        ledger.is_unsure = true;
        ledger.clock.saved = ledger.clock.elapsed;
        ledger.reminded_at = ledger.clock.elapsed;
        ledger.tell_time(now);
        ledger.started_at = ledger.clock.elapsed;
        Ok(ledger)
    }

    pub(super) fn persist(&mut self, key: Bytes, body: Bytes) {
        let value = if body.is_empty() {
            body
        } else {
            storage::encode_item(&self.own, &key, &body)
        };
        self.writes += 1;
        self.outbox.push_back(LedgerAction::Persist {
            write: self.writes,
            key,
            value,
        });
    }

    pub(super) fn write_clock(&mut self) {
        self.clock.saved = self.clock.elapsed;
        let body = [self.clock.wall.0, self.clock.elapsed]
            .map(u64::to_be_bytes)
            .concat();
        self.persist(CLOCK.into(), body.into());
    }

    /// Writes a certificate or a statement, and since when it is known.
    pub(super) fn write_since(&mut self, key: Bytes, since: u64, bytes: &Bytes) {
        self.persist(key, [&since.to_be_bytes()[..], bytes].concat().into());
    }

    pub(super) fn forget_record(&mut self, id: &StatementId) {
        self.persist(statement_key(id), Bytes::new());
    }

    /// What no statement tells: whether the records were lost, of whom the members were asked, and
    /// the owner's answers.
    pub(super) fn write_self(&mut self) {
        if self.clock.saved == 0 {
            self.write_clock();
        }
        let mut body = Vec::new();
        body.push(u8::from(self.lost.is_some()));
        if let Some(Lost { at, activations }) = &self.lost {
            body.extend(at.to_be_bytes());
            put_list(&mut body, activations.iter(), |body, nonce| {
                body.extend(nonce)
            });
        }
        put_list(&mut body, self.accused.iter(), |body, key| {
            body.extend(key.as_bytes())
        });
        for (question, answer) in &self.will {
            body.extend(question.0);
            body.push(*answer as u8);
        }
        self.persist(SELF.into(), body.into());
    }

    fn restore_self(&mut self, body: &[u8]) -> Result<(), DecodeError> {
        let mut r = FixedReader::new(body);
        if r.bool()? {
            let (at, activations) = (r.u64()?, read_list(&mut r, |r| r.array().copied())?);
            self.lost = Some(Lost {
                at,
                activations: activations.into_iter().collect(),
            });
        }
        self.accused = read_list(&mut r, read_known_key)?.into_iter().collect();
        while !r.rest().is_empty() {
            let (question, answer) = (
                StatementId(*r.array()?),
                Vote::from_number(r.u8()?).ok_or(DecodeError)?,
            );
            self.will.insert(question, answer);
        }
        Ok(())
    }
}
