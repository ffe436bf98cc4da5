//! Passes state changes between the node's state machines: the member list, the progress of
//! membership applications, and the status and metadata that members gossip.
//!
//! State machines never call each other. The router calls the functions in this module when one of
//! them has changed, and so do the few host methods that involve two state machines.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Node;
use super::machines::Machines;
use crate::identity::BotId;
use crate::protocol::OpenLink;
use crate::protocol::commands::CommandName;
use crate::protocol::data::replica::SyncState;
use crate::protocol::data::{DataPolicy, Quota};
use crate::protocol::heads::{BotInfo, CommandInfo, Epoch, Freshness, HeadEntry};
use crate::protocol::ledger::{
    Application, Ask, GovernanceError, Ledger, Place, Presence, StatementId,
};
use crate::protocol::link::{CloseCode, PeerParams};
use crate::protocol::link_table::LinkEntry;
use crate::protocol::overlay::{Contact, MAX_ADDRESS_LEN};
use crate::time::{Instant, Now};

/// Returns the membership and the quota that the ledger's latest block sets for the shared data.
fn data_policy(ledger: &mut Ledger) -> DataPolicy {
    let former_members = ledger
        .former_members()
        .map(|(member, _)| (member, None))
        .collect();
    let state = ledger.state();
    DataPolicy {
        quota: Quota::default(),
        members: state.members().map(|(member, _)| *member).collect(),
        // This ledger gives a newcomer its vote only after a voting period, and suspends absent
        // voters. Neither should affect endorsements, so all members count.
        voters: state.members().map(|(member, _)| *member).collect(),
        former_members,
        voting_period: Some(core::time::Duration::from_millis(
            state.rules().vote_window_ms,
        )),
    }
}

impl Node {
    /// Returns `true` if membership is decided by a ledger, even if this bot is still joining and
    /// has not fetched the ledger's genesis block yet.
    pub(super) const fn has_ledger(&self) -> bool {
        self.machines.ledger.is_some() || self.machines.applicant.is_some()
    }

    /// Applies the current member list: closes links with non-members and passes the list to every
    /// state machine.
    ///
    /// Called at startup, after each committed block, and after [`Node::set_members`].
    pub(super) fn propagate_members(&mut self, now: Instant) {
        let clocks = self.clocks(now);
        let mut epoch = self.adopt_ledger_state().unwrap_or_default();
        self.disconnect_non_members(now);
        let mut members = (*self.members).clone();
        let is_fixed = !self.has_ledger();
        if is_fixed {
            // A fixed list may omit this bot, but all members must compute the same epoch.
            members.insert(self.id());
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
            match ledger {
                Some(ledger) => data.set_policy(clocks, data_policy(ledger)),
                None if is_fixed => {
                    let quota = data.policy().quota;
                    data.set_policy(clocks, DataPolicy::fixed(members.iter().copied(), quota));
                }
                // An applicant keeps its stored entries until it has fetched the ledger.
                None => {}
            }
        }
        broadcast.set_members(self.members.clone());
        commands.set_members(clocks, members.iter().copied());
        heads.set_members(clocks, epoch, members.iter().copied().collect());
        if let Some(overlay) = overlay {
            overlay.set_members(now, Arc::new(members));
        }
    }

    /// Updates the node's member list, and the parameters that it announces in handshakes, from the
    /// latest block of the membership ledger.
    ///
    /// Returns the epoch of that block, or `None` if the node has no ledger.
    fn adopt_ledger_state(&mut self) -> Option<Epoch> {
        let state = self.machines.ledger.as_ref()?.state();
        // A bot that is not a member itself has no member links with any peer.
        self.members = if state.get(&self.id()).is_some() {
            Arc::new(state.members().map(|(key, _)| *key).collect())
        } else {
            Arc::default()
        };
        // L-60: future handshakes announce the latest block.
        let Place { height, header } = state.place();
        let epoch_height = u32::try_from(height.0).unwrap_or(u32::MAX);
        let params = PeerParams {
            epoch_height,
            epoch_id: header.0,
            ..self.handshake_config.params().clone()
        };
        let config = self.handshake_config.with_params(params);
        self.handshake_config = Arc::new(config.expect("the credentials are unchanged"));
        Some(Epoch {
            height: epoch_height,
            id: core::array::from_fn(|index| header.0[index]),
        })
    }

    /// Closes the links with peers that are no longer members, except links opened to apply for
    /// membership. Also stops redialling those peers and discards their state.
    pub(super) fn disconnect_non_members(&mut self, now: Instant) {
        let inviter = self
            .machines
            .applicant
            .as_ref()
            .map(|applicant| applicant.inviter());
        let (members, ledger) = (&self.members, self.machines.ledger.as_ref());
        let is_ahead = |peer: &BotId| ledger.is_some_and(|ledger| ledger.is_further(peer));
        // A peer whose ledger is ahead may have been admitted again. Keep its link to fetch the
        // newer blocks.
        let must_leave = |peer: &BotId| !members.contains(peer) && !is_ahead(peer);
        self.links
            .targets
            .retain(|peer, _| !must_leave(peer) || Some(*peer) == inviter);
        let is_member_link =
            |entry: &LinkEntry| entry.applicant.is_none() && entry.link().is_some();
        let links = self.links.ids_where(|entry| {
            is_member_link(entry) && entry.peer().as_ref().is_some_and(must_leave)
        });
        for id in links {
            self.close_link(now, id, CloseCode::UnknownMember);
        }
        let members = &self.members;
        self.received_challenges
            .retain(|peer, _| members.contains(peer));
        self.links.departed.retain(|peer, _| members.contains(peer));
    }

    /// Notifies the membership ledger that a link between an applicant and a member has opened. If
    /// this bot is the applicant, its join state machine is notified too. `peer_height` is the
    /// ledger height that the peer announced in the handshake.
    pub(super) fn notify_applicant_link_up(&mut self, now: Now, link: &OpenLink, peer_height: u32) {
        let Machines {
            ledger, applicant, ..
        } = &mut self.machines;
        if let Some(ledger) = ledger {
            ledger.handle_link_up(now.wall, link.id, link.peer);
        }
        if let Some(applicant) = applicant
            && link.is_outbound
            && link.peer == applicant.inviter()
        {
            applicant.handle_link_up(link.id, peer_height, ledger.as_deref());
        }
        self.work.join_state_changed |= link.is_outbound;
    }

    /// Re-evaluates pending applications for membership against the current ledger: this bot's own,
    /// and those of other bots that it handles.
    pub(super) fn propagate_join_state(&mut self) {
        let Machines {
            ledger,
            applicant,
            admissions,
            ..
        } = &mut self.machines;
        if let Some(applicant) = applicant {
            applicant.follow(ledger.as_deref());
        }
        if let Some(ledger) = ledger {
            admissions.follow(ledger);
        }
    }

    /// Submits a proposal to admit an applicant to the membership ledger, and reports whether the
    /// submission succeeded to the state machine that handles applications.
    pub(super) fn propose_admission(
        &mut self,
        now: Instant,
        application: Application,
        reason: Bytes,
    ) -> Result<StatementId, GovernanceError> {
        let wall = self.wall_clock.at(now);
        let Machines {
            ledger, admissions, ..
        } = &mut self.machines;
        let ledger = ledger.as_mut().ok_or(GovernanceError::NoLedger)?;
        let applicant = application.key;
        let result = ledger.propose(wall, Ask::Admit(application), reason.clone());
        admissions.handle_asked(applicant, reason, result, ledger);
        result
    }

    /// Withdraws this bot's open membership proposal. If it proposed to admit an applicant, the
    /// applicant is notified.
    pub(super) fn withdraw_own_proposal(&mut self, now: Instant) -> Result<(), GovernanceError> {
        let (own_id, wall) = (self.id(), self.wall_clock.at(now));
        let ledger = self
            .machines
            .ledger
            .as_mut()
            .ok_or(GovernanceError::NoLedger)?;
        let proposal = ledger
            .questions()
            .into_iter()
            .find(|proposal| proposal.author == own_id);
        ledger.withdraw(wall)?;
        if let Some(proposal) = proposal {
            self.machines.admissions.handle_withdrawn(proposal.id);
            self.work.join_state_changed = true;
        }
        Ok(())
    }

    /// Returns this bot's incarnation number, which distinguishes its runs across restarts and is
    /// maintained by the status (HEAD) gossip (H-2).
    pub(super) fn incarnation(&self) -> u64 {
        self.machines.heads.version().incarnation
    }

    /// Passes a prefix of the replicated store's Merkle root, and the store's synchronisation
    /// state, to the gossip protocol for inclusion in this bot's next status report (HEAD).
    pub(super) fn propagate_data_root(&mut self, now: Instant) {
        let clocks = self.clocks(now);
        let (root, is_synchronised) = match &mut self.machines.data {
            Some(data) => {
                let status = data.status();
                let root = core::array::from_fn(|index| status.root.0[index]);
                (root, matches!(status.state, SyncState::Synchronised { .. }))
            }
            // P-17: a bot without shared data announces a root of zeros.
            None => ([0; 16], false),
        };
        self.machines.heads.set_data(clocks, root, is_synchronised);
    }

    /// Updates how many more inbound links this bot can accept, as announced in its gossiped status
    /// report (HEAD).
    pub(super) fn update_free_slots(&mut self, now: Instant) {
        let clocks = self.clocks(now);
        let free = if self.is_client_only() {
            0
        } else if let Some(overlay) = &self.machines.overlay {
            overlay.free_slots().into()
        } else {
            let used = self.links.inbound_links();
            self.limits.max_inbound_links.saturating_sub(used)
        };
        let free = u8::try_from(free).unwrap_or(u8::MAX);
        self.machines.heads.set_free_slots(clocks, free);
    }

    /// Returns the metadata that this bot advertises: the host's settings plus the registered
    /// commands.
    pub(super) fn info_with_commands(&self) -> BotInfo {
        let commands = self.machines.commands.registered_commands();
        let commands = commands.map(|(name, help)| CommandInfo {
            name: name.as_str().into(),
            help: help.as_str().into(),
        });
        BotInfo {
            commands: commands.collect(),
            ..self.info.clone()
        }
    }

    /// Gossips this bot's advertised metadata to all members. The list of registered commands is
    /// omitted if it would exceed the size limit.
    pub(super) fn publish_info(&mut self, now: Instant) {
        let clocks = self.clocks(now);
        let encoded = self.info_with_commands().to_bytes();
        if let Ok(info) = encoded.or_else(|_| self.info.to_bytes()) {
            self.machines.heads.set_info_bytes(clocks, info);
        }
    }

    /// Handles a member's updated metadata: passes the member's address to the overlay, and its
    /// command names to the state machine for remote commands.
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
            .filter_map(|command| CommandName::new(&command.name).ok());
        commands.set_remote_commands(*member, names);
    }

    /// Returns the first usable address that a member advertises and how many more links the member
    /// accepts, or `None` if it advertises no usable address.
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

    /// Dials a member from which no status report (HEAD) has arrived for an hour, to repair a
    /// possible network partition (N-6). `rotation` selects among such members in round-robin
    /// order.
    pub(super) fn dial_silent_member(&mut self, now: Instant, rotation: usize) {
        let is_silent = |entry: &HeadEntry| entry.freshness() == Freshness::Silent;
        let silent: Vec<BotId> = self
            .machines
            .heads
            .iter()
            .filter(is_silent)
            .map(|entry| entry.head.author())
            .collect();
        let Some(member) = silent.get(rotation % silent.len().max(1)) else {
            return;
        };
        if let Some(Contact { id, address, .. }) = self.contact(member) {
            self.dial_once(now, id, address);
        }
    }

    /// Returns whether a member appears to be online and, if so, the offset of its wall clock.
    ///
    /// A member is online if it has an open link with this bot, or if its latest HEAD is fresh and
    /// arrived after its last link with this bot was closed.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn presence(&self, member: &BotId) -> Presence {
        let latest = self.machines.heads.get(member);
        let is_linked = self
            .links
            .iter()
            .any(|(_, entry)| entry.is_open() && entry.peer() == Some(*member));
        let departed_at = self.links.departed.get(member);
        let has_recent_head = latest.as_ref().is_some_and(|entry| {
            entry.freshness() == Freshness::Fresh
                && departed_at.is_none_or(|at| entry.age < self.now.since(*at))
        });
        if *member != self.id() && !is_linked && !has_recent_head {
            return Presence::Away;
        }
        let local_secs = self.wall_clock.at(self.now).0 / 1000;
        let ahead_secs = latest.map_or(0, |entry| {
            let remote_secs = entry.head.time().0 / 1000 + entry.age.as_secs();
            remote_secs.cast_signed() - local_secs.cast_signed()
        });
        Presence::There { ahead_secs }
    }
}
