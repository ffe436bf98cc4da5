//! What one machine is told of another's state: who is a member, how joining goes, and what HEADs
//! and cards say. The router calls these when that state has changed, and so do the few methods of
//! the host that concern two machines.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Node;
use super::machines::Machines;
use crate::identity::BotId;
use crate::protocol::OpenLink;
use crate::protocol::commands::CommandName;
use crate::protocol::data::Members;
use crate::protocol::data::replica::SyncState;
use crate::protocol::heads::{BotInfo, CommandInfo, Epoch, Freshness, HeadEntry};
use crate::protocol::ledger::{Application, Ask, Place, Presence, StatementId, WishError};
use crate::protocol::link::{Capabilities, CloseCode, PeerParams};
use crate::protocol::link_table::LinkEntry;
use crate::protocol::overlay::{Contact, MAX_ADDRESS_LEN};
use crate::time::{Instant, Now};

impl Node {
    // ---- members ----

    /// Whether the members are those of a ledger, also while its genesis is fetched.
    pub(super) const fn has_ledger(&self) -> bool {
        self.machines.ledger.is_some() || self.machines.applicant.is_some()
    }

    /// At the start, and when the members are others or the ledger is one height on: links with
    /// others are closed, and all machines hear whose word counts.
    pub(super) fn propagate_members(&mut self, now: Instant) {
        let (own_id, clocks) = (self.id(), self.clocks(now));
        let mut epoch = Epoch::default();
        if let Some(ledger) = &self.machines.ledger {
            // Nobody, before this bot is one of them.
            let members = ledger
                .state()
                .members()
                .filter(|_| ledger.state().get(&own_id).is_some());
            self.members = Arc::new(members.map(|(key, _)| *key).collect());
            let Place { height, header } = ledger.state().place();
            let epoch_height = u32::try_from(height.0).unwrap_or(u32::MAX);
            epoch = Epoch {
                height: epoch_height,
                id: core::array::from_fn(|at| header.0[at]),
            };
            // From now on this bot says on its links where it stands.
            let params = PeerParams {
                epoch_height,
                epoch_id: header.0,
                ..self.handshake_config.params().clone()
            };
            self.handshake_config = Arc::new(
                self.handshake_config
                    .with_params(params)
                    .expect("no more than before"),
            );
        }
        self.disconnect_non_members(now);
        let mut members = (*self.members).clone();
        if !self.has_ledger() {
            members.insert(own_id);
            epoch = Epoch::of_list(&members);
        }
        let Machines {
            ledger,
            data,
            broadcast,
            heads,
            commands,
            overlay,
            ..
        } = &mut self.machines;
        if let Some(data) = data {
            let all = match ledger {
                // Also of those who were, up to the height that took them out.
                Some(ledger) => {
                    let current = Members::new(ledger.state().members().map(|(key, _)| *key));
                    ledger
                        .former_members()
                        .fold(current, |all, (principal, until)| {
                            all.with_former(principal, until)
                        })
                }
                None => Members::new(members.iter().copied()),
            };
            data.set_members(clocks, all);
        }
        broadcast.set_members(self.members.clone());
        commands.set_members(clocks, members.iter().copied());
        heads.set_members(clocks, epoch, members.iter().copied().collect());
        overlay
            .iter_mut()
            .for_each(|overlay| overlay.set_members(now, Arc::new(members.clone())));
    }

    /// Closes links with whoever is no member, and forgets what concerns them.
    pub(super) fn disconnect_non_members(&mut self, now: Instant) {
        let inviter = self
            .machines
            .applicant
            .as_ref()
            .map(|applicant| applicant.inviter());
        let (members, ledger) = (&self.members, self.machines.ledger.as_ref());
        let is_further = |peer: &BotId| ledger.is_some_and(|ledger| ledger.is_further(peer));
        // A peer at a later height may be a member again: this bot keeps the link to read that
        // height.
        let goes = |peer: &BotId| !members.contains(peer) && !is_further(peer);
        self.links
            .targets
            .retain(|peer, _| !goes(peer) || Some(*peer) == inviter);
        let is_members = |entry: &LinkEntry| entry.applicant.is_none() && entry.link().is_some();
        for id in self
            .links
            .ids_where(|entry| is_members(entry) && entry.peer().as_ref().is_some_and(goes))
        {
            self.close_link(now, id, CloseCode::UnknownMember);
        }
        let members = &self.members;
        self.received_challenges
            .retain(|peer, _| members.contains(peer));
        self.links.departed.retain(|peer, _| members.contains(peer));
    }

    // ---- joining ----

    /// A link between an applicant and a member is open; the peer says that it stands at this
    /// height.
    pub(super) fn notify_applicant_link_up(&mut self, now: Now, link: &OpenLink, height: u32) {
        let Machines {
            ledger, applicant, ..
        } = &mut self.machines;
        ledger
            .iter_mut()
            .for_each(|ledger| ledger.handle_link_up(now.wall, link.id, link.peer));
        if let Some(applicant) = applicant
            .as_mut()
            .filter(|it| link.is_outbound && link.peer == it.inviter())
        {
            applicant.handle_link_up(link.id, height, ledger.as_deref());
        }
        self.work.join_state_changed |= link.is_outbound;
    }

    /// What an applicant, and a member that lets others apply, make of the ledger now.
    pub(super) fn propagate_join_state(&mut self) {
        let Machines {
            ledger,
            applicant,
            admissions,
            ..
        } = &mut self.machines;
        applicant
            .iter_mut()
            .for_each(|applicant| applicant.follow(ledger.as_deref()));
        ledger.iter().for_each(|ledger| admissions.follow(ledger));
    }

    pub(super) fn propose_admission(
        &mut self,
        now: Instant,
        application: Application,
        reason: Bytes,
    ) -> Result<StatementId, WishError> {
        let wall = self.wall_clock.at(now);
        let Machines {
            ledger, admissions, ..
        } = &mut self.machines;
        let ledger = ledger.as_mut().ok_or(WishError::NoLedger)?;
        let applicant = application.key;
        let result = ledger.propose(wall, Ask::Admit(application), reason.clone());
        admissions.handle_asked(applicant, reason, result, ledger);
        result
    }

    /// Takes this bot's question back; an applicant for whom it was asked hears of it.
    pub(super) fn withdraw_own_proposal(&mut self, now: Instant) -> Result<(), WishError> {
        let (own_id, wall) = (self.id(), self.wall_clock.at(now));
        let ledger = self.machines.ledger.as_mut().ok_or(WishError::NoLedger)?;
        let open = ledger
            .questions()
            .into_iter()
            .find(|open| open.author == own_id);
        ledger.withdraw(wall)?;
        if let Some(open) = open {
            self.machines.admissions.handle_withdrawn(open.id);
            self.work.join_state_changed = true;
        }
        Ok(())
    }

    // ---- HEADs and cards ----

    /// When this bot started, by its HEADs.
    pub(super) fn incarnation(&self) -> u64 {
        self.machines.heads.version().incarnation
    }

    /// Where the shared data stand, for the next HEAD: the beginning of their root, by which bots
    /// see that they have the same, and whether this bot has all; zeros without data.
    pub(super) fn propagate_data_root(&mut self, now: Instant) {
        let clocks = self.clocks(now);
        let Machines { heads, data, .. } = &mut self.machines;
        let status = data.as_mut().map(|data| data.status());
        let root = status.as_ref().map_or([0; 16], |status| {
            core::array::from_fn(|at| status.root.0[at])
        });
        let is_synchronised =
            status.is_some_and(|status| matches!(status.state, SyncState::Synchronised { .. }));
        heads.set_data(clocks, root, is_synchronised);
    }

    pub(super) fn update_free_slots(&mut self, now: Instant) {
        let clocks = self.clocks(now);
        let free = match &self.machines.overlay {
            _ if self
                .handshake_config
                .params()
                .capabilities
                .contains(Capabilities::CLIENT_ONLY) =>
            {
                0
            }
            Some(overlay) => overlay.free_slots().into(),
            None => self
                .limits
                .max_inbound_links
                .saturating_sub(self.links.inbound_links()),
        };
        self.machines
            .heads
            .set_free_slots(clocks, u8::try_from(free).unwrap_or(u8::MAX));
    }

    /// The host's card with what this bot offers.
    pub(super) fn info_with_commands(&self) -> BotInfo {
        let offers = self.machines.commands.registered_commands();
        let offers = offers.map(|(name, help)| CommandInfo {
            name: name.as_str().into(),
            help: help.as_str().into(),
        });
        BotInfo {
            commands: offers.collect(),
            ..self.info.clone()
        }
    }

    /// Tells everybody; without room for the offers the host's own card is shown.
    pub(super) fn publish_info(&mut self, now: Instant) {
        let clocks = self.clocks(now);
        if let Ok(info) = self
            .info_with_commands()
            .to_bytes()
            .or_else(|_| self.info.to_bytes())
        {
            self.machines.heads.set_info_bytes(clocks, info);
        }
    }

    /// A member's card is another one: it says where it takes links, and what it offers.
    pub(super) fn propagate_member_info(&mut self, now: Instant, member: &BotId) {
        let contact = self.contact(member);
        let Machines {
            heads,
            overlay,
            commands,
            ..
        } = &mut self.machines;
        if let (Some(contact), Some(overlay)) = (contact, overlay) {
            overlay.add_contact(now, contact);
        }
        let info = heads.info(member).unwrap_or_default();
        let names = info
            .commands
            .iter()
            .filter_map(|offer| CommandName::new(&offer.name).ok());
        commands.set_remote_commands(*member, names);
    }

    /// Where a member takes links, by its card.
    fn contact(&self, member: &BotId) -> Option<Contact> {
        let heads = &self.machines.heads;
        let (info, entry) = (heads.info(member)?, heads.get(member)?);
        let address = info
            .endpoints
            .into_iter()
            .find(|address| (1..=MAX_ADDRESS_LEN).contains(&address.len()))?;
        Some(Contact {
            id: *member,
            address,
            free_slots: entry.head.state().free_slots,
        })
    }

    pub(super) fn dial_silent_member(&mut self, now: Instant, turn: usize) {
        let is_silent = |entry: &HeadEntry| entry.freshness() == Freshness::Silent;
        let silent: Vec<BotId> = self
            .machines
            .heads
            .iter()
            .filter(is_silent)
            .map(|entry| entry.head.author())
            .collect();
        let Some(member) = silent.get(turn % silent.len().max(1)) else {
            return;
        };
        if let Some(Contact { id, address, .. }) = self.contact(member) {
            self.dial_once(now, id, address);
        }
    }

    /// How a member does: by its link, or by its last HEAD, unless that is older than the end of
    /// its link.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn presence(&self, member: &BotId) -> Presence {
        let seen = self.machines.heads.get(member);
        let is_linked = self
            .links
            .iter()
            .any(|(_, entry)| entry.is_open() && entry.peer() == Some(*member));
        let gone_for = self
            .links
            .departed
            .get(member)
            .map(|at| self.now.since(*at));
        let is_there = |seen: &HeadEntry| {
            seen.freshness() == Freshness::Fresh && gone_for.is_none_or(|gone| seen.age < gone)
        };
        if *member != self.id() && !is_linked && !seen.as_ref().is_some_and(is_there) {
            return Presence::Away;
        }
        let own_id = self.wall_clock.at(self.now).0 / 1000;
        let theirs = seen.map(|seen| seen.head.time().0 / 1000 + seen.age.as_secs());
        Presence::There {
            ahead_secs: theirs.map_or(0, |theirs| theirs.cast_signed() - own_id.cast_signed()),
        }
    }
}
