#![doc = include_str!("README.md")]

mod admissions;
mod applicant;
mod commands;
mod data;
mod heads;
mod ledger;
mod live;
mod neighbours;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::error::Error;
use core::time::Duration;

use bytes::{Bytes, BytesMut};
use zeroize::Zeroizing;

use super::Node;
use super::config::Config;
use crate::commands::Commands;
use crate::crypto::{Providers, Random};
use crate::data::Replica;
use crate::heads::Heads;
use crate::identity::{BotId, Identity};
use crate::ids::LinkId;
use crate::join::{Admissions, Applicant};
use crate::ledger::{Ledger, RestoreError};
use crate::link::{Fault, LinkKind};
use crate::live::Live;
use crate::neighbours::Neighbours;
use crate::node::interface::Input;
use crate::record::Records;
use crate::time::{Instant, Now};
use crate::wire::MessageKind;

/// All machines, the most urgent first.
pub(super) const ALL: [Machine; 8] = [
    ledger::MACHINE,
    applicant::MACHINE,
    admissions::MACHINE,
    live::MACHINE,
    heads::MACHINE,
    neighbours::MACHINE,
    commands::MACHINE,
    data::MACHINE,
];

/// A machine as the loop sees it.
pub(super) struct Machine {
    /// What the messages are about that it hears.
    pub(super) hears: &'static [MessageKind],
    /// Whether it also hears of links with applicants, and with the inviter of this one.
    pub(super) is_for_applicants: bool,
    /// A link is open.
    pub(super) link_up: fn(&mut Machines, Now, &OpenLink),
    /// A link is closed, perhaps one that it never heard of.
    pub(super) link_down: fn(&mut Machines, Now, LinkId),
    /// Takes a member's message. Says what it cost besides the one post that each message costs, or why the link is to be closed.
    pub(super) hear: fn(&mut Node, Now, LinkId, MessageKind, &Bytes) -> Result<usize, Fault>,
    /// Writes its next message for a link that has room; whether there was one.
    pub(super) next_message: fn(&mut Machines, Now, LinkId, &mut BytesMut) -> bool,
    /// When it wants to be told the time.
    pub(super) wake_at: fn(&Machines, Now) -> Option<Instant>,
    /// Tells it the time.
    pub(super) tick: fn(&mut Node, Now),
    /// This write of its own, and all before it, are durable.
    pub(super) persisted: fn(&mut Machines, Now, u64),
    /// Does the next thing that it asks for; whether there was one.
    pub(super) act: fn(&mut Node, Instant) -> bool,
}

impl Machine {
    /// One that does nothing yet.
    const fn new(hears: &'static [MessageKind]) -> Self {
        Self {
            hears,
            is_for_applicants: false,
            link_up: |_, _, _| {},
            link_down: |_, _, _| {},
            hear: |_, _, _, _, _| Err(Fault::BadMessage),
            next_message: |_, _, _, _| false,
            wake_at: |_, _| None,
            tick: |_, _| {},
            persisted: |_, _, _| {},
            act: |_, _| false,
        }
    }
}

/// An open link.
pub(super) struct OpenLink {
    pub(super) id: LinkId,
    pub(super) peer: BotId,
    pub(super) kind: LinkKind,
    /// The height at which the peer said that it stands.
    pub(super) height: u32,
    /// Whether this bot dialled.
    pub(super) is_own: bool,
    /// Whether the host wants it, whatever happens.
    pub(super) is_fixed: bool,
    /// How long its first answer took.
    pub(super) round_trip: Duration,
}

/// What a node is made of, besides its links.
pub(super) struct Machines {
    /// Nothing when the members stay who they are, and while an applicant fetches the genesis.
    pub(super) ledger: Option<Box<Ledger>>,
    /// This bot's way into the community; nothing for a member.
    pub(super) applicant: Option<Box<Applicant>>,
    pub(super) admissions: Box<Admissions>,
    pub(super) live: Box<Live>,
    pub(super) heads: Box<Heads>,
    /// Nothing in a bot that dials only whom it is told to.
    pub(super) neighbours: Option<Box<Neighbours>>,
    pub(super) commands: Box<Commands>,
    /// Nothing in a bot that shares no data.
    pub(super) data: Option<Box<Replica>>,
}

impl Machines {
    pub(super) fn begin(config: &mut Config, start: &mut Start<'_>) -> Result<Self, RestoreError> {
        let (ledger, applicant) = match config.ledger.take() {
            Some(origin) => {
                let (community, seed, wall) = (config.community, start.seed("ledger"), start.now.wall);
                origin.begin(community, start.identity, &start.crypto, seed, wall, &mut start.records)?
            }
            None => (None, None),
        };
        let admissions = admissions::begin(start)?;
        let heads = heads::begin(config, start);
        let live = live::begin(config, start, heads.version().boot)?;
        let commands = commands::begin(start);
        let neighbours = neighbours::begin(config, start);
        let data = data::begin(config, start);
        Ok(Self { ledger, applicant, admissions, live, heads, neighbours, commands, data })
    }
}

/// What machines begin with.
pub(super) struct Start<'a> {
    pub(super) identity: &'a Identity,
    pub(super) crypto: Providers,
    pub(super) now: Now,
    pub(super) records: Records,
    /// From which each draws a seed.
    pub(super) seed: &'a Zeroizing<[u8; 32]>,
    /// Keys of records that cannot be read, and without which the bot goes on.
    pub(super) damaged: Vec<String>,
}

impl Start<'_> {
    pub(super) fn random(&self, purpose: &str) -> Random {
        Random::child(self.seed, purpose).shown_to(&self.crypto.links)
    }

    fn seed(&self, purpose: &str) -> [u8; 32] {
        let mut seed = [0; 32];
        self.random(purpose).fill(&mut seed);
        seed
    }
}

impl Node {
    /// Calls the method that an input stands for. What it returns is left out.
    ///
    /// # Errors
    /// The method's own.
    pub fn handle(&mut self, now: Instant, input: Input) -> Result<(), Box<dyn Error + Send + Sync>> {
        match input {
            Input::Accepted(binding) => drop(self.handle_accepted(now, binding)?),
            Input::Dialled(link, binding) => self.handle_dialled(now, link, binding),
            Input::Bytes(link, bytes) => self.handle_bytes(now, link, &bytes)?,
            Input::Written(link, bytes) => self.handle_written(now, link, bytes),
            Input::Ended(link) => self.handle_ended(now, link),
            Input::Loaded(key, value) => self.handle_loaded(now, &key, value),
            Input::Timeout => self.handle_timeout(now),
            Input::Persisted(id) => self.persisted(now, id),
            Input::SetWallClock(wall) => self.set_wall_clock(now, wall),
            Input::Dial(peer, address) => self.dial(now, peer, address)?,
            Input::Introduce(peer, address) => self.introduce(now, peer, address),
            Input::Forget(peer) => self.forget(now, peer),
            Input::Close(link, code) => self.close(now, link, code),
            Input::ShutDown => self.shut_down(now),
            Input::Publish(body) => drop(self.publish(now, &body)?),
            Input::Invite(address, second, lasts) => drop(self.invite(now, &address, second.as_deref(), lasts)?),
            Input::Sponsor(applicant, words) => drop(self.sponsor(now, applicant, words)?),
            Input::Dismiss(applicant) => self.dismiss(now, applicant),
            Input::Propose(ask, words) => drop(self.propose(now, ask, words)?),
            Input::Withdraw => self.withdraw(now)?,
            Input::Vote(question, answer) => self.vote(now, question, answer)?,
            Input::SetMembers(members) => self.set_members(now, members),
            Input::Put(namespace, key, value, expiry) => self.put(now, &namespace, &key, value, expiry)?,
            Input::Delete(namespace, key) => self.delete(now, &namespace, &key)?,
            Input::SetMode(namespace, mode) => self.set_mode(now, &namespace, mode),
            Input::SetOverride(namespace, owner, key, value) => {
                self.set_override(now, &namespace, owner, &key, value)?;
            }
            Input::ClearOverride(namespace, owner, key) => self.clear_override(now, &namespace, owner, &key),
            Input::Synchronise => self.synchronise(now),
            Input::Load(value) => self.load(now, value),
            Input::SetCard(card) => self.set_card(now, &card)?,
            Input::Offer(name, help) => self.offer(now, name, &help)?,
            Input::WithdrawOffer(name) => self.withdraw_offer(now, &name),
            Input::Allow(who, which) => self.allow(now, who, which),
            Input::Forbid(who, which) => self.forbid(now, who, which),
            Input::Call(request) => drop(self.call(now, request)?),
            Input::Finish(run, outcome) => self.finish(now, &run, outcome)?,
        }
        Ok(())
    }
}
