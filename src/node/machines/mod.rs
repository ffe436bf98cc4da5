#![doc = include_str!("README.md")]

mod broadcast;
mod commands;
mod data;
mod heads;
mod membership;
mod overlay;

use alloc::boxed::Box;

use super::start::StartContext;
use super::{Config, RestoreError};
use crate::protocol::StateMachine;
use crate::protocol::broadcast::Broadcast;
use crate::protocol::claims::Claims;
use crate::protocol::commands::Commands;
use crate::protocol::data::Replica;
use crate::protocol::heads::Heads;
use crate::protocol::membership::Membership;
use crate::protocol::overlay::Overlay;

/// Identifies one of the node's state machines.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MachineId {
    Membership,
    Broadcast,
    Heads,
    Overlay,
    Commands,
    Claims,
    Data,
}

impl MachineId {
    /// All state machines, in descending order of priority for polling and sending.
    pub(super) const ALL: &[Self] = &[
        Self::Membership,
        Self::Broadcast,
        Self::Heads,
        Self::Overlay,
        Self::Commands,
        Self::Claims,
        Self::Data,
    ];
}

/// The protocol state machines of a node, except for its links.
pub(super) struct Machines {
    /// Join/leave voting. `None` if the member list is fixed.
    pub(super) membership: Option<Box<Membership>>,
    pub(super) broadcast: Box<Broadcast>,
    pub(super) heads: Box<Heads>,
    /// The overlay state machine, which selects this bot's neighbours. `None` if the overlay is
    /// disabled.
    pub(super) overlay: Option<Box<Overlay>>,
    pub(super) commands: Box<Commands>,
    pub(super) claims: Box<Claims>,
    /// The replica of the shared data. `None` if shared data is disabled.
    pub(super) data: Option<Box<Replica>>,
}

impl Machines {
    /// Creates the node's protocol state machines, each with its settings from `config` and its
    /// persisted state from `start`.
    pub(super) fn init(
        config: &mut Config,
        start: &mut StartContext<'_>,
    ) -> Result<Self, RestoreError> {
        let membership = membership::init(config, start)?;
        let mut heads = heads::init(config, start);
        let broadcast = broadcast::init(config, start, heads.version().incarnation)?;
        heads.set_last_post(broadcast.sequencer().counter().next_seq - 1);
        let commands = commands::init(config, start);
        let overlay = overlay::init(config, start);
        let data = data::init(config, start);
        Ok(Self {
            membership,
            broadcast,
            heads,
            overlay,
            commands,
            claims: Box::new(Claims::new(start.identity.id(), start.now)),
            data,
        })
    }

    /// Calls `notify` on every enabled state machine, in priority order.
    pub(super) fn notify_all(&mut self, mut notify: impl FnMut(&mut dyn StateMachine)) {
        for &id in MachineId::ALL {
            if let Some(machine) = self.get(id) {
                notify(machine);
            }
        }
    }

    /// Returns the state machine `id`, or `None` if it is disabled.
    pub(super) fn get(&mut self, id: MachineId) -> Option<&mut dyn StateMachine> {
        Some(match id {
            MachineId::Membership => self.membership.as_deref_mut()?,
            MachineId::Broadcast => &mut *self.broadcast,
            MachineId::Heads => &mut *self.heads,
            MachineId::Overlay => self.overlay.as_deref_mut()?,
            MachineId::Commands => &mut *self.commands,
            MachineId::Claims => &mut *self.claims,
            MachineId::Data => self.data.as_deref_mut()?,
        })
    }
}
