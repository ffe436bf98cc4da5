//! Endorsements from the community that this bot has moved from.
//!
//! `interbot_host::Migration` stores copies of the other members' per-author values as this bot's
//! own values. A ban that was active at the time of the move thereby stays in effect on this bot.
//! The new community has not endorsed it, so its other members ignore the copies.

use std::collections::BTreeMap;

use interbot::api::{Entry, Error, NamedBot};
use interbot::client::PerAuthor;
use serde::Deserialize;

use super::store::{BanStore, NAMESPACE, Record};

/// The JSON form of `interbot_host::InheritedValue`.
#[derive(Deserialize)]
pub(super) struct Inherited {
    pub(super) key: String,
    pub(super) value: Record,
    pub(super) author: NamedBot,
    pub(super) was_voter: bool,
    pub(super) holder_was_voter: bool,
}

impl BanStore {
    /// Returns the copies of the endorsements of the bans whose ids start with `prefix`.
    pub(super) async fn inherited(
        &self,
        prefix: &str,
    ) -> Result<BTreeMap<String, Entry<Inherited>>, Error> {
        self.own(self.copies().scan(&format!("{NAMESPACE}/{prefix}")))
            .await
    }

    /// Deletes the copies of the endorsements of the ban `id`.
    pub(super) async fn disinherit(&self, id: &str) -> Result<(), Error> {
        for key in self.inherited(id).await?.keys() {
            self.copies().delete(key).await?;
        }
        Ok(())
    }

    /// Deletes the copies whose authors have made the same move, and have then withdrawn the
    /// endorsement or let it expire.
    pub(super) async fn prune_inherited(&self) -> Result<(), Error> {
        let (members, now) = (self.bot.members().await?, self.bot.now().await?.wall);
        for (key, Entry { value: copy, .. }) in self.inherited("").await? {
            if members.iter().any(|member| member.id == copy.author.id) {
                let mut history = self
                    .records()
                    .history(&copy.key)
                    .await?
                    .into_iter()
                    .flatten();
                let latest = history.find(|revision| revision.author.id == copy.author.id);
                let has_ended = |entry: Entry<_>| entry.expires_at.is_some_and(|end| end <= now);
                if latest.is_some_and(|revision| revision.entry.is_none_or(has_ended)) {
                    self.copies().delete(&key).await?;
                }
            }
        }
        Ok(())
    }

    fn copies(&self) -> PerAuthor<Inherited> {
        self.bot.per_author("inherited-values")
    }
}
