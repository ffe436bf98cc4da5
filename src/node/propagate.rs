//! Passes state changes between the node's state machines: the member list, which members
//! are online, and the status and metadata that members gossip.
//!
//! State machines never call each other. The router calls the functions in this module when one of
//! them has changed, and so do the few host methods that involve two state machines.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::Node;
use super::machines::Machines;
use crate::identity::BotId;
use crate::protocol::commands::CommandName;
use crate::protocol::data::{DataPolicy, Quota};
use crate::protocol::heads::{BotInfo, CommandInfo, Epoch, Freshness, HeadEntry};
use crate::protocol::link::{CloseCode, CloseReason, PeerError, PeerParams};
use crate::protocol::link_table::LinkEntry;
use crate::protocol::membership::{Checkpoint, MembershipState};
use crate::time::Instant;

/// Returns the membership and the quota that the ledger's latest block sets for the shared data.
fn data_policy(state: &MembershipState) -> DataPolicy {
    let rules = state.rules();
    DataPolicy {
        quota: Quota::new(rules.max_entries, rules.max_bytes),
        members: state.members().map(|(member, _)| member).collect(),
        voters: state.voters().collect(),
        former_members: state
            .former_members()
            .map(|(member, former)| (member, Some(former.cutoff)))
            .collect(),
        voting_period: Some(rules.voting_period),
    }
}

impl Node {
    /// Returns `true` if membership is decided by a ledger, even if this bot is still joining and
    /// has not downloaded it yet.
    pub(super) const fn has_ledger(&self) -> bool {
        self.machines.membership.is_some()
    }

    /// Applies the current member list: closes links with non-members and passes the list to every
    /// state machine.
    ///
    /// Called at startup, after each committed block, and after [`Node::set_members`].
    pub(super) fn propagate_members(&mut self, now: Instant) {
        let clocks = self.clocks(now);
        let mut epoch = self.adopt_ledger_state().unwrap_or_default();
        self.disconnect_non_members(now);
        self.demote_consensus_links(now);
        self.update_voter_addresses();
        let mut members = (*self.members).clone();
        let is_fixed = !self.has_ledger();
        if is_fixed {
            // A fixed list may omit this bot, but all members must compute the same epoch.
            members.insert(self.id());
            epoch = Epoch::of_list(&members);
        }
        let Machines {
            membership,
            data,
            broadcast,
            heads,
            commands,
            claims,
            overlay,
            ..
        } = &mut self.machines;
        if let Some(data) = data {
            match membership
                .as_ref()
                .and_then(|membership| membership.ledger())
            {
                Some(ledger) => data.set_policy(clocks, data_policy(ledger.state())),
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
        claims.set_members(clocks, members.iter().copied());
        heads.set_members(clocks, epoch, members.iter().copied().collect());
        if let Some(overlay) = overlay {
            overlay.set_members(now, Arc::new(members));
        }
        self.handle_members_changed(now);
    }

    /// Updates the node's member list, and the parameters that it announces in handshakes, from the
    /// latest block of the membership ledger.
    ///
    /// Returns the epoch of that block, or `None` if the node has no ledger.
    fn adopt_ledger_state(&mut self) -> Option<Epoch> {
        let state = self.machines.membership.as_ref()?.ledger()?.state();
        // A bot that is not a member itself has no member links with any peer.
        self.members = if state.member(&self.id()).is_some() {
            Arc::new(state.members().map(|(key, _)| key).collect())
        } else {
            Arc::default()
        };
        // L-60: future handshakes announce the latest block.
        let tip = state.tip();
        let epoch = epoch_of(tip);
        let params = PeerParams {
            epoch_height: epoch.height,
            epoch_id: tip.id.0,
            ..self.handshake_config.params().clone()
        };
        let config = self.handshake_config.with_params(params);
        self.handshake_config = Arc::new(config.expect("the credentials are unchanged"));
        self.work.presence_changed = true;
        Some(epoch)
    }

    /// Ends the member links with peers that are no longer members, stops redialling those peers
    /// and discards their state.
    fn disconnect_non_members(&mut self, now: Instant) {
        let members = self.members.clone();
        let restricted_target = self.restricted_target;
        self.links
            .targets
            .retain(|peer, _| members.contains(peer) || Some(*peer) == restricted_target);
        let links = self.links.ids_where(|entry| {
            let needs_membership = entry.restricted.is_none() && entry.link().is_some();
            needs_membership && entry.peer().is_some_and(|peer| !members.contains(&peer))
        });
        for id in links {
            // M-48: the peer may still need the block that has removed it or this bot.
            if self.has_ledger() && self.links.get(id).is_some_and(LinkEntry::is_open) {
                self.demote_link(now, id);
            } else {
                self.close_link(now, id, CloseCode::UnknownMember);
            }
        }
        self.rejected_by.retain(|peer| members.contains(peer));
        self.received_challenges
            .retain(|peer, _| members.contains(peer));
        self.dial_history.retain(|peer, _| members.contains(peer));
        self.departed.retain(|peer, _| members.contains(peer));
    }

    /// Reports the members that appear to be online to the membership state machine (M-39).
    pub(super) fn propagate_presence(&mut self, now: Instant) {
        let (clocks, present) = (self.clocks(now), self.present_members());
        if let Some(membership) = &mut self.machines.membership {
            membership.set_present(clocks, present);
        }
    }

    /// Returns the members that have a recent HEAD which refers to a block of this bot's ledger
    /// (M-39).
    pub(super) fn present_members(&self) -> BTreeSet<BotId> {
        let Some(ledger) = self.ledger() else {
            return BTreeSet::new();
        };
        let is_on_ledger = |entry: &HeadEntry| {
            let epoch = entry.head.state().epoch;
            ledger.checkpoint_at(epoch.height.into()).map(epoch_of) == Some(epoch)
                && !ledger.is_before_recovery(epoch.height.into())
        };
        // The first relay of a HEAD can overstate its age, but not change its signing time.
        let wall = self.wall_clock.at(self.now);
        let is_recent = |entry: &HeadEntry| {
            let offset = Duration::from_millis(wall.0.abs_diff(entry.head.time().0));
            self.has_recent_head(entry)
                || offset < Freshness::MAX_FRESH_AGE && !self.has_departed(entry)
        };
        let heads = self.machines.heads.iter();
        heads
            .filter(|entry| is_recent(entry) && is_on_ledger(entry))
            .map(|entry| entry.head.author())
            .collect()
    }

    /// Returns this bot's incarnation number, which distinguishes its runs across restarts and is
    /// maintained by the status (HEAD) gossip (H-2).
    pub(super) fn incarnation(&self) -> u64 {
        self.machines.heads.version().incarnation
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
            self.max_inbound_links().saturating_sub(used)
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

    /// Handles a member's updated metadata: passes the member's addresses to the overlay, and its
    /// command names to the state machine for remote commands.
    pub(super) fn propagate_member_info(&mut self, now: Instant, member: &BotId) {
        self.store_voter_addresses(member);
        self.adopt_signed_addresses(now, member);
        let Machines {
            heads, commands, ..
        } = &mut self.machines;
        let info = heads.info(member).unwrap_or_default();
        let names = info
            .commands
            .iter()
            .filter_map(|command| CommandName::new(&command.name).ok());
        commands.set_remote_commands(*member, names);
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
        if self.has_address(member) {
            self.dial_once(now, *member);
        }
    }

    /// Returns `true` if `member` is this bot, has an open member link with it, or has a
    /// HEAD that is less than ten minutes old and newer than the loss of its last link.
    #[doc(hidden)]
    #[must_use]
    pub fn is_online(&self, member: &BotId) -> bool {
        *member == self.id()
            || self.is_linked(member)
            || self
                .machines
                .heads
                .get(member)
                .is_some_and(|entry| self.has_recent_head(&entry))
    }

    /// Notes that the link with `peer` has ended in a way which suggests that the peer is offline.
    pub(super) fn note_departure(&mut self, peer: BotId, reason: &CloseReason) {
        let has_departed = matches!(
            reason,
            CloseReason::Disconnected
                | CloseReason::PeerError(PeerError::IdleTimeout)
                | CloseReason::Peer {
                    code: CloseCode::GoingAway,
                    ..
                }
        );
        if has_departed && let Some(entry) = self.machines.heads.get(&peer) {
            self.departed.insert(peer, entry.head.version());
        }
    }

    /// Returns `true` if a HEAD is fresh, and arrived after its author's last link with this bot
    /// was lost.
    fn has_recent_head(&self, entry: &HeadEntry) -> bool {
        entry.freshness() == Freshness::Fresh && !self.has_departed(entry)
    }

    /// Returns `true` if the author's link with this bot was lost after this HEAD arrived.
    pub(super) fn has_departed(&self, entry: &HeadEntry) -> bool {
        self.departed.get(&entry.head.author()) == Some(&entry.head.version())
    }
}

/// Returns the abbreviated form in which HEADs refer to a block of the ledger.
fn epoch_of(block: Checkpoint) -> Epoch {
    Epoch {
        height: u32::try_from(block.height).unwrap_or(u32::MAX),
        id: core::array::from_fn(|index| block.id.0[index]),
    }
}
