//! The members as owners see them: their names, lookup by name or id, and presence.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::machines::Machines;
use super::settings::Settings;
use crate::api::text::name_in_ledger;
use crate::api::{Error, ErrorKind, NamedBot, Presence};
use crate::identity::BotId;
use crate::protocol::heads::Freshness;
use crate::protocol::membership::fold_case;

/// The start of every id's text form.
const ID_PREFIX: &str = "bot1";
/// Minimum length of a prefix that denotes an id. Shorter texts, such as `bot12`, are names.
const MIN_ID_PREFIX_LEN: usize = ID_PREFIX.len() + 4;

/// Returns `true` if `text` can only be meant as the start of an id.
pub(super) fn is_id_prefix(text: &str) -> bool {
    text.len() >= MIN_ID_PREFIX_LEN && text.to_lowercase().starts_with(ID_PREFIX)
}

/// A view of the members, derived from the ledger or the fixed list.
#[derive(Clone, Copy)]
pub(super) struct Members<'a> {
    machines: &'a Machines,
    settings: &'a Settings,
}

impl<'a> Members<'a> {
    pub(super) const fn new(machines: &'a Machines, settings: &'a Settings) -> Self {
        Self { machines, settings }
    }

    /// Returns the ids of all members in ascending order, even if this bot is not among them.
    pub(super) fn ids(self) -> Vec<BotId> {
        match self.machines.ledger() {
            Some(ledger) => ledger.state().members().map(|(key, _)| key).collect(),
            None => self.machines.members().iter().copied().collect(),
        }
    }

    fn name_of(self, id: &BotId) -> &'a str {
        let listed = match self.machines.ledger() {
            Some(ledger) => name_in_ledger(ledger, id),
            None => self.settings.fixed_name(id),
        };
        match listed {
            Some(name) => name,
            None if *id == self.machines.local_id() => self.settings.name(),
            None => "",
        }
    }

    /// Returns `id` together with its name, which is empty if the bot has never been a member.
    pub(super) fn named(self, id: BotId) -> NamedBot {
        NamedBot {
            id,
            name: self.name_of(&id).into(),
        }
    }

    pub(super) fn all_named(self, ids: &[BotId]) -> Vec<NamedBot> {
        ids.iter().map(|id| self.named(*id)).collect()
    }

    /// Returns the member that `text` denotes: its id, its name, or a prefix of its id.
    pub(super) fn find(self, text: &str) -> Result<BotId, Error> {
        self.find_among(&self.ids(), text)
    }

    pub(super) fn find_current_or_former(self, text: &str) -> Result<BotId, Error> {
        match (self.find(text), self.machines.ledger()) {
            (Err(error), Some(ledger)) if error.kind == ErrorKind::NotFound => {
                let former = ledger.state().former_members().map(|(key, _)| key);
                self.find_among(&former.collect::<Vec<_>>(), text)
            }
            (result, _) => result,
        }
    }

    fn find_among(self, bots: &[BotId], text: &str) -> Result<BotId, Error> {
        // The owner may have copied an abbreviated id together with its ellipsis.
        let wanted = fold_case(text.trim_end_matches('…'));
        let bots = bots.iter().copied();
        let matches: Vec<BotId> = if wanted.len() >= BotId::TEXT_LEN {
            let id: BotId = text.parse()?;
            bots.filter(|bot| *bot == id).collect()
        } else if is_id_prefix(&wanted) {
            // Bots choose their own names, so a name must not be able to imitate an id.
            bots.filter(|bot| bot.to_string().starts_with(&wanted))
                .collect()
        } else {
            bots.filter(|bot| !wanted.is_empty() && fold_case(self.name_of(bot)) == wanted)
                .collect()
        };

        match matches[..] {
            [bot] => Ok(bot),
            [] => Err(Error::new(
                ErrorKind::NotFound,
                format!("no member has the name or id {text:?}"),
            )),
            _ => {
                let message = format!("{text:?} matches {} members", matches.len());
                Err(Error::new(ErrorKind::Ambiguous, message).with_hint("use the member's id"))
            }
        }
    }

    pub(super) fn presence(self, member: &BotId) -> Presence {
        if *member == self.machines.local_id() || self.machines.heads.is_online(member) {
            return Presence::Online;
        }
        match self.machines.heads.get(member) {
            None => Presence::Unknown,
            Some(_) if !self.machines.heads.has_links() => Presence::Offline,
            Some(entry) if entry.freshness() == Freshness::Stale && !entry.has_departed() => {
                Presence::Stale
            }
            Some(_) => Presence::Offline,
        }
    }
}
