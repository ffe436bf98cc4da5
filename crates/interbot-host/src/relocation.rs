//! A bot that founded a community alone goes over to another one.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::clock::wall_clock;
use super::community::{Community, CommunityError};
use super::driver::Happened;
use interbot::membership::Invitation;
use interbot::node::{Node, StorageItem};
use interbot::protocol::data::replica::SyncState;
use interbot::protocol::data::store::ValueSource;
use interbot::{BotId, CommunityId};

/// The host notes what a newcomer has taken along: behind this stand whether each member has its
/// own, the namespace, a zero, and the key.
const LUGGAGE: &[u8] = b"host/luggage/";
/// How often a newcomer looks whether it is a member and may write.
const LOOK: Duration = Duration::from_millis(500);

/// Why a bot stays where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RelocationError {
    /// The invitation has expired.
    #[error("the invitation has expired; ask for a new one")]
    Expired,
    /// It is there already.
    #[error("this bot is a member of that community already")]
    Here,
    /// Others count on it.
    #[error(
        "this bot is in a community with {0} others: start a second bot, with a folder of its own, for that one, or leave this one first"
    )]
    NotAlone(usize),
}

/// A value on its way into another community.
#[derive(Clone, Debug)]
pub(super) struct TakenValue {
    /// This bot, where each member has its own.
    owner: Option<BotId>,
    namespace: String,
    key: String,
    value: Bytes,
}

impl TakenValue {
    pub(super) fn to_note(&self) -> StorageItem {
        let name = [
            &[u8::from(self.owner.is_some())],
            self.namespace.as_bytes(),
            &[0],
            self.key.as_bytes(),
        ]
        .concat();
        // A record without a value is deleted, and this one may have none.
        StorageItem {
            key: [LUGGAGE, &name].concat().into(),
            value: [&[0], &self.value[..]].concat().into(),
        }
    }

    pub(super) fn from_note(note: &StorageItem, own: BotId) -> Option<Self> {
        let (is_own, name) = note.key.strip_prefix(LUGGAGE)?.split_first()?;
        note.value.first()?;
        let (namespace, key) = str::from_utf8(name).ok()?.split_once('\0')?;
        let owner = (*is_own != 0).then_some(own);
        Some(Self {
            owner,
            namespace: namespace.to_owned(),
            key: key.to_owned(),
            value: note.value.slice(1..),
        })
    }

    /// Puts it where the bot is now, unless somebody has said something else there; false if that
    /// cannot be now.
    async fn arrives(&self, village: &Community) -> bool {
        match village.fetch(self.owner, &self.namespace, &self.key).await {
            Ok(None) => village
                .put(&self.namespace, &self.key, self.value.clone())
                .await
                .is_ok(),
            found => found.is_ok(),
        }
    }
}

/// What a bot takes along on its way into another community; made by [`Community::relocate`].
#[derive(Debug)]
#[must_use = "the bot goes nowhere before it starts again with it"]
pub struct Relocation {
    pub(super) invitation: Invitation,
    pub(super) values: Vec<TakenValue>,
}

impl Community {
    /// Prepares this bot to leave a community in which it is alone, or to which it is still on its
    /// way, for the one of an invitation. Then [stop](Community::stop) it, and start it with
    /// [`CommunityBuilder::relocate`](super::CommunityBuilder::relocate): its key stays, and what
    /// it had put in these namespaces is put there once it knows what the others have, unless
    /// somebody has said something else there.
    ///
    /// # Errors
    /// [`CommunityError::Relocation`].
    pub async fn relocate(
        &self,
        invitation: Invitation,
        namespaces: &[&str],
    ) -> Result<Relocation, CommunityError> {
        let there = invitation.community();
        if invitation.expires_at() <= wall_clock() {
            return Err(RelocationError::Expired.into());
        }
        let here = self.community();
        self.with(move |node, _| may_leave(node, here, there))
            .await??;
        // An earlier invitation may have led nowhere.
        let mut values = self.luggage().clone();
        // Who comes back has its records.
        for namespace in namespaces.iter().filter(|_| here != there) {
            let name = super::namespace(namespace)?;
            let keys = self.with(move |node, _| {
                let said = node
                    .data()
                    .into_iter()
                    .flat_map(|data| super::list_values(data, wall_clock(), name));
                let own = said.filter(
                    |(_, _, reading)| matches!(reading.source, ValueSource::Member(who, _) if who == node.id()),
                );
                own.map(|(owner, key, _)| (owner, key.to_owned()))
                    .collect::<Vec<_>>()
            });
            for (owner, key) in keys.await? {
                let value = self.fetch(owner, namespace, &key).await?;
                let taken = |value| TakenValue {
                    owner,
                    namespace: (*namespace).to_owned(),
                    key,
                    value,
                };
                values.extend(value.map(taken));
            }
        }
        Ok(Relocation { invitation, values })
    }

    fn luggage(&self) -> MutexGuard<'_, Vec<TakenValue>> {
        self.0
            .luggage
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts what it has taken along where it is now, as soon as it may. Each value stays noted
    /// until then.
    pub(super) fn unpack(&self, values: Vec<TakenValue>, host: mpsc::Sender<Happened>) {
        *self.luggage() = values;
        let village = Arc::downgrade(&self.0);
        tokio::spawn(async move {
            // This task does not keep the bot running.
            while let Some(village) = village.upgrade().map(Self) {
                if village.luggage().is_empty() {
                    return;
                }
                let Ok((mut goes, knows_others)) = village
                    .with(|node, _| (is_member(node), knows_others(node)))
                    .await
                else {
                    return;
                };
                while goes {
                    let next = village
                        .luggage()
                        .iter()
                        .position(|value| value.owner.is_some() || knows_others);
                    let Some(next) = next else { break };
                    let value = village.luggage().remove(next);
                    goes = value.arrives(&village).await;
                    if goes {
                        let _ = host
                            .send(Happened::Noted(StorageItem {
                                value: Bytes::new(),
                                ..value.to_note()
                            }))
                            .await;
                    } else {
                        // Its budget is spent for now: the others are tried before it next time.
                        village.luggage().push(value);
                    }
                }
                drop(village);
                sleep(LOOK).await;
            }
        });
    }
}

fn is_member(node: &Node) -> bool {
    node.heads().members().contains(&node.id())
}

/// Whether this bot has what the others have: before that, it would overwrite what it has not
/// heard.
fn knows_others(node: &mut Node) -> bool {
    let state = node.data_status().map(|status| status.state);
    matches!(state, Some(SyncState::Synchronised { confirmations: witnesses }) if witnesses > 0)
}

fn may_leave(node: &Node, here: CommunityId, there: CommunityId) -> Result<(), RelocationError> {
    let members = node.heads().members();
    match members.len() {
        _ if !is_member(node) => Ok(()),
        _ if here == there => Err(RelocationError::Here),
        1 => Ok(()),
        all => Err(RelocationError::NotAlone(all - 1)),
    }
}
