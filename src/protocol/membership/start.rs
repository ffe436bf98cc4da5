//! Starting the state machine, and fetching what the bot may have signed before (rule M-33).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Membership;
use super::applicant::{Applicant, Application};
use super::bootstrap::Bootstrap;
use super::branches::BranchClaims;
use super::engine::{Engine, LocalKey, Reconciliation};
use super::genesis::Genesis;
use super::gossip::GossipLink;
use super::ledger::Ledger;
use super::rules::PROTOCOL_VERSION;
use super::store::{self, ActionQueue, StoredMembership};
use super::sync::Fetch;
use crate::crypto::CryptoProvider;
use crate::identity::{BotId, Identity};
use crate::storage::RestoreError;
use crate::time::Now;

impl Membership {
    /// Starts the state machine from its storage `items`, or from `bootstrap` if there are none.
    ///
    /// Also returns the keys of corrupted items without which it was able to start.
    ///
    /// # Errors
    ///
    /// Returns an error if the stored ledger is corrupted or incomplete, or belongs to another bot
    /// or community, or if `bootstrap` requires stored state and there is none.
    pub fn start(
        now: Now,
        bootstrap: Bootstrap,
        identity: &Identity,
        crypto: &Arc<dyn CryptoProvider>,
        items: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Result<(Self, Vec<String>), RestoreError> {
        Self::start_as(PROTOCOL_VERSION, now, bootstrap, identity, crypto, items)
    }

    /// Starts like a bot that implements the protocol up to `version`.
    pub(crate) fn start_as(
        version: u16,
        now: Now,
        bootstrap: Bootstrap,
        identity: &Identity,
        crypto: &Arc<dyn CryptoProvider>,
        items: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Result<(Self, Vec<String>), RestoreError> {
        let community = bootstrap.community();
        let id = identity.id();
        let key = LocalKey {
            id,
            signer: identity.signer(&**crypto).into(),
            crypto: crypto.clone(),
            version,
        };

        let mut stored = StoredMembership::decode(&id, items)?;
        let corrupted_keys = core::mem::take(&mut stored.corrupted_keys);
        let mut application = stored.application.take();
        let is_restored = stored.is_restored;

        let stored_communities = [
            stored.genesis.as_ref().map(Genesis::community),
            application
                .as_ref()
                .map(|application| application.invitation.community()),
        ];
        if stored_communities
            .into_iter()
            .flatten()
            .any(|other| other != community)
        {
            return Err(RestoreError::WrongCommunity);
        }

        // Continue from the stored ledger, if there is one.
        let mut out = ActionQueue::new(id);
        let mut engine = match stored.genesis.take() {
            Some(genesis) => Some(Engine::restore(
                now,
                key.clone(),
                genesis,
                stored,
                &mut out,
            )?),
            // The local state is written after the genesis, so this is not an interrupted first
            // start. The genesis has been lost.
            None if stored.local.is_some() => {
                return Err(RestoreError::Missing(
                    String::from_utf8_lossy(store::GENESIS_KEY).into(),
                ));
            }
            None => None,
        };

        // `bootstrap` supplies what the storage lacks: the first ledger, or an application.
        match bootstrap {
            Bootstrap::Storage(_) if engine.is_none() && application.is_none() => {
                return Err(RestoreError::NoLedger);
            }
            Bootstrap::Genesis(genesis) if engine.is_none() => {
                engine = Some(Engine::create(
                    now,
                    key.clone(),
                    Ledger::new(*genesis),
                    is_restored,
                    &mut out,
                ));
            }
            // M-54: a new invitation takes effect even on a member, which may have been removed
            // while it was offline.
            Bootstrap::Invitation {
                invitation,
                name,
                reason,
            } => {
                // The host may pass the same invitation at every start. Its stored application is
                // then kept, with the record of whether it has completed.
                let is_known = application
                    .as_ref()
                    .is_some_and(|known| known.invitation == *invitation);
                if !is_known {
                    let new = application.insert(Application::new(*invitation, &name, &reason));
                    out.persist(store::APPLICATION_KEY, new);
                }
            }
            Bootstrap::Storage(_) | Bootstrap::Genesis(_) => {}
        }

        let invitation_addresses = application
            .iter()
            .flat_map(|application| application.invitation.addresses().map(Into::into))
            .collect();

        // A completed application is not repeated, unless there is no ledger to continue from.
        let application =
            application.filter(|application| !application.is_complete || engine.is_none());

        // M-54.1: an applicant first downloads the ledger up to its invitation's checkpoint.
        let mut fetch = None;
        if let Some(application) = &application {
            let checkpoint = application.invitation.checkpoint();
            let has_checkpoint = engine
                .as_ref()
                .is_some_and(|engine| engine.ledger.contains(checkpoint));
            if !has_checkpoint {
                // The download has no deadline, because an applicant keeps trying.
                fetch = Some(Fetch::new(checkpoint, None));
            }
        }

        let mut membership = Self {
            key,
            community,
            fetch,
            engine,
            peers: BTreeMap::new(),
            last_tip: None,
            present: BTreeSet::new(),
            branches: BranchClaims::default(),
            is_reachable_stale: true,
            applicant: application.map(Applicant::new),
            invitation_addresses,
            inviter_failure: None,
            source: None,
            staged: None,
            target: None,
            next_offer_at: now.instant,
            link_deadline: None,
            out,
        };
        membership.run(now);
        Ok((membership, corrupted_keys))
    }

    /// Returns how far a starting bot has fetched what its peers hold (M-33).
    pub(super) fn reconciliation(&self) -> Reconciliation {
        let Some(engine) = self.engine.as_ref().filter(|engine| engine.is_starting()) else {
            return Reconciliation::None;
        };
        let reconciled = self.reconciled(engine);
        if self.unheard(engine, &reconciled).is_empty() {
            Reconciliation::Complete
        } else if reconciled.is_empty() {
            Reconciliation::None
        } else {
            Reconciliation::Partial
        }
    }

    /// Returns the peers that have supplied all that they hold, each with its round.
    pub(super) fn reconciled(&self, engine: &Engine) -> BTreeMap<BotId, u32> {
        let mut reconciled = BTreeMap::new();
        for peer in self.peers.values() {
            let Some(round) = peer.round_at(engine.ledger.tip()) else {
                continue;
            };

            // A peer in a later round holds messages that this bot has yet to fetch.
            let has_caught_up = round <= engine.driver.round();
            if has_caught_up && peer.gossip.as_ref().is_some_and(GossipLink::is_reconciled) {
                reconciled.insert(peer.id, round);
            }
        }
        reconciled
    }

    /// Returns the members that may know earlier messages of this bot which it lacks (M-33.1).
    pub(super) fn unheard(&self, engine: &Engine, reconciled: &BTreeMap<BotId, u32>) -> Vec<BotId> {
        let mut members: Vec<BotId> = match engine.state().voters() {
            // A sole voter has no other voter to ask, and any member may hold blocks that it lacks.
            [sole] if *sole == self.key.id => {
                engine.state().members().map(|(key, _)| key).collect()
            }
            voters => voters.to_vec(),
        };

        // A peer does not offer messages that are more than one round above this bot's (M-36.1).
        // One that is beyond round 0 may have left some out, so it does not count as heard.
        members.retain(|key| *key != self.key.id && reconciled.get(key) != Some(&0));
        members
    }
}
