#![doc = include_str!("README.md")]

mod admissions;
mod applicant;
mod broadcast;
mod commands;
mod data;
mod heads;
mod ledger;
mod overlay;

use alloc::boxed::Box;

use super::start::StartContext;
use super::{Config, RestoreError};
use crate::protocol::StateMachine;
use crate::protocol::broadcast::Broadcast;
use crate::protocol::commands::Commands;
use crate::protocol::data::Replica;
use crate::protocol::heads::Heads;
use crate::protocol::join::{Admissions, Applicant};
use crate::protocol::ledger::Ledger;
use crate::protocol::overlay::Overlay;

/// Names a machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MachineId {
    Ledger,
    Applicant,
    Admissions,
    Broadcast,
    Heads,
    Overlay,
    Commands,
    Data,
}

impl MachineId {
    /// All of them, the most urgent first.
    pub(super) const ALL: &[Self] = &[
        Self::Ledger,
        Self::Applicant,
        Self::Admissions,
        Self::Broadcast,
        Self::Heads,
        Self::Overlay,
        Self::Commands,
        Self::Data,
    ];
}

/// What a node is made of, besides its links.
pub(super) struct Machines {
    /// Nothing when the members stay who they are, and while an applicant fetches the genesis.
    pub(super) ledger: Option<Box<Ledger>>,
    /// This bot's way into the community; nothing for a member.
    pub(super) applicant: Option<Box<Applicant>>,
    pub(super) admissions: Box<Admissions>,
    pub(super) broadcast: Box<Broadcast>,
    pub(super) heads: Box<Heads>,
    /// Nothing in a bot that dials only whom it is told to.
    pub(super) overlay: Option<Box<Overlay>>,
    pub(super) commands: Box<Commands>,
    /// Nothing in a bot that shares no data.
    pub(super) data: Option<Box<Replica>>,
}

impl Machines {
    pub(super) fn init(
        config: &mut Config,
        start: &mut StartContext<'_>,
    ) -> Result<Self, RestoreError> {
        let (ledger, applicant) = match config.ledger.take() {
            Some(origin) => {
                let (community, seed, wall) =
                    (config.community, start.seed("ledger"), start.now.wall);
                origin.begin(
                    community,
                    start.identity,
                    &start.crypto,
                    seed,
                    wall,
                    &mut start.stored,
                )?
            }
            None => (None, None),
        };
        let admissions = admissions::init(start)?;
        let heads = heads::init(config, start);
        let broadcast = broadcast::init(config, start, heads.version().incarnation)?;
        let commands = commands::init(start);
        let overlay = overlay::init(config, start);
        let data = data::init(config, start);
        Ok(Self {
            ledger,
            applicant,
            admissions,
            broadcast,
            heads,
            overlay,
            commands,
            data,
        })
    }

    /// Tells all that this bot has.
    pub(super) fn for_each(&mut self, mut notify: impl FnMut(&mut dyn StateMachine)) {
        MachineId::ALL
            .iter()
            .for_each(|id| self.get(*id).into_iter().for_each(&mut notify));
    }

    /// A machine, if this bot has it.
    pub(super) fn get(&mut self, id: MachineId) -> Option<&mut dyn StateMachine> {
        Some(match id {
            MachineId::Ledger => self.ledger.as_deref_mut()?,
            MachineId::Applicant => self.applicant.as_deref_mut()?,
            MachineId::Admissions => &mut *self.admissions,
            MachineId::Broadcast => &mut *self.broadcast,
            MachineId::Heads => &mut *self.heads,
            MachineId::Overlay => self.overlay.as_deref_mut()?,
            MachineId::Commands => &mut *self.commands,
            MachineId::Data => self.data.as_deref_mut()?,
        })
    }
}
