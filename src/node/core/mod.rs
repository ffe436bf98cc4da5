//! The protocol half of a node: its links and state machines, and the router between them.
//!
//! An input only updates one of them. The node then calls [`Core::step`] until nothing has work
//! left, so state machines are polled in one place and there is no recursion.

mod advertisement;
mod router;
mod storage_watch;

use alloc::boxed::Box;
use alloc::string::String;
use core::time::Duration;

use bytes::Bytes;

use self::advertisement::Advertisement;
use self::storage_watch::StorageWatch;
use super::links::{LinkContext, Links, ReadStep};
use super::machines::{MachineId, Machines};
use super::members::Members;
use super::open::StartContext;
use super::outbox::{Outbox, QueuedOutput};
use super::settings::Settings;
use super::{Action, Event, Options, PersistId, Stats};
use crate::api::{Error, SetMembers};
use crate::crypto::{HpkeSealer, Random};
use crate::identity::{BotId, CommunityId};
use crate::ids::LinkId;
use crate::protocol::broadcast::PostDelivery;
use crate::protocol::claims::Claims;
use crate::protocol::commands::Commands;
use crate::protocol::data::{EntryStore, Replica};
use crate::protocol::link::ChannelBinding;
use crate::protocol::link_table::{AcceptError, LinkPath, OutputQueueFull};
use crate::protocol::membership::{
    Bootstrap, Invitation, InvitationOptions, InviteError, Membership, MembershipError, Token,
};
use crate::protocol::writes::AfterWrite;
use crate::storage::StorageItem;
use crate::time::{Instant, Now, WallClock};

/// How far the host's wall clock may differ from the node's extrapolation, in milliseconds, before
/// the node adopts it. Adopting it runs the timers of all state machines, so ordinary jitter must
/// stay below this limit.
const MAX_WALL_CLOCK_ERROR_MS: u64 = 100;
/// The minimum interval between two calls of one state machine's `handle_timeout`.
const TIMER_GRANULARITY: Duration = Duration::from_millis(5);

pub(super) struct Core {
    community: CommunityId,
    /// The time of the latest input.
    now: Now,
    wall_clock: WallClock,
    links: Links,
    machines: Machines,
    settings: Settings,
    outbox: Outbox,
    advertisement: Advertisement,
    /// Encrypts the calls and direct messages for one member.
    sealer: HpkeSealer,
    random: Random,
    /// For each write of a state machine, the number by which that state machine knows it.
    writes: AfterWrite<(MachineId, u64)>,
    storage_watch: StorageWatch,
    /// The time of each state machine's latest `handle_timeout`, indexed by [`MachineId`].
    last_timeouts: [Instant; MachineId::ALL.len()],
    /// `true` if work was put off, mostly because the output queue is too full. [`Self::wake_at`]
    /// then asks for a timer to continue it.
    is_deferred: bool,
    /// `true` while this bot is leaving without a submitted exit.
    is_awaiting_departure: bool,
}

/// Start and shutdown.
impl Core {
    /// Restores the links and state machines from the storage items in `start`.
    ///
    /// `bootstrap` says where the ledger comes from, and is `None` if the member list is fixed.
    pub(super) fn restore(
        options: &Options,
        bootstrap: Option<Bootstrap>,
        settings: Settings,
        mut start: StartContext<'_>,
    ) -> Result<Box<Self>, Error> {
        let identity = start.identity;
        let now = start.now;
        let mut core = Box::new(Self {
            community: start.community,
            now,
            wall_clock: WallClock {
                sampled_at: now.instant,
                sample: now.wall,
            },
            advertisement: Advertisement::restore(options, &mut start)?,
            machines: Machines::restore(options, bootstrap, &mut start)?,
            links: Links::restore(options, &mut start),
            settings,
            outbox: Outbox::new(options.limits.max_queued_outputs),
            sealer: HpkeSealer::new(
                start.crypto.clone(),
                start.community.as_bytes(),
                (identity.id().as_bytes(), identity.seed()),
                start.random("sealing").secret(),
            ),
            random: start.random("requests"),
            writes: AfterWrite::default(),
            storage_watch: StorageWatch::default(),
            last_timeouts: Default::default(),
            is_deferred: false,
            is_awaiting_departure: false,
        });

        // A fixed member list and its quota come from the owner, and may be mistaken. Check them
        // before `propagate_members` applies them to the stored data.
        if !core.machines.is_voted() {
            core.settings.check_keeps(core.store())?;
        }

        // The parts above have skipped the damaged items that they can do without, and listed them.
        if !start.corrupted_keys.is_empty() {
            core.outbox.notify(Event::StorageCorrupted {
                keys: start.corrupted_keys,
            });
        }

        core.propagate_members();
        core.publish_info();
        Ok(core)
    }

    /// Stops dialling, and lets the state machines queue their last messages.
    pub(super) fn begin_shutdown(&mut self) {
        self.links.begin_shutdown();
        let machines = &mut self.machines;
        let now = self.now;
        if let Some(membership) = &mut machines.membership {
            membership.shut_down(now);
        }
        machines.claims.shut_down(now);
        // S-2: push own posts over lazy links too, because this bot cannot answer a GRAFT later.
        machines.broadcast.flush_own_posts();
        machines.heads.shut_down(now);
    }

    pub(super) fn probe_posts(&mut self) {
        self.links.probe_posts(self.now.instant);
    }

    pub(super) fn close_all_links(&mut self) {
        self.with_links(Links::close_all);
        self.save_post_cursors();
    }
}

/// The host's inputs and outputs.
impl Core {
    /// Advances the monotonic clock. It never decreases, and stays below the maximum `Instant` so
    /// that a deadline which has saturated there never fires.
    pub(super) fn advance_time(&mut self, now: Instant) {
        let instant = self.now.instant.max(now).min(Instant::LATEST_READING);
        self.now = Now {
            instant,
            wall: self.wall_clock.at(instant),
        };
        self.machines.heads.advance_time(self.now);
    }

    /// Adopts the host's wall clock if it has been set, and then returns `true`.
    pub(super) fn follow_wall_clock(&mut self, now: Now) -> bool {
        // A reading from before the latest input says nothing about the present time.
        if now.instant < self.now.instant {
            return false;
        }
        let expected = self.now.wall;
        if expected.0.abs_diff(now.wall.0) <= MAX_WALL_CLOCK_ERROR_MS {
            return false;
        }

        self.now.wall = now.wall;
        self.wall_clock = WallClock {
            sampled_at: self.now.instant,
            sample: now.wall,
        };

        // Whatever waits for a time on the wall clock may be due now.
        self.machines.heads.handle_clock_set(self.now, expected);
        for &id in MachineId::ALL {
            self.dispatch_timeout(id);
        }
        true
    }

    pub(super) fn accept(&mut self, binding: ChannelBinding) -> Result<LinkId, AcceptError> {
        self.with_links(|links, cx| links.accept(cx, binding))
    }

    pub(super) fn handle_dialled(&mut self, link: LinkId, binding: ChannelBinding) {
        self.with_links(|links, cx| links.handle_dialled(cx, link, binding));
    }

    /// Accounts for `len` received bytes, before [`Self::read_next`] processes them.
    pub(super) fn admit_bytes(&mut self, link: LinkId, len: usize) -> Result<(), OutputQueueFull> {
        if self.outbox.is_full() {
            return Err(OutputQueueFull);
        }
        self.with_links(|links, cx| links.count_received(cx, link, len));
        Ok(())
    }

    /// Processes the next handshake step or message in `input`. Returns `false` if the input is
    /// used up or the link is gone.
    pub(super) fn read_next(&mut self, link: LinkId, input: &mut &[u8]) -> bool {
        match self.with_links(|links, cx| links.read(cx, link, input)) {
            ReadStep::Done => return false,
            ReadStep::Handled => {}
            ReadStep::Message(message) => {
                let result = self.dispatch_message(link, message.kind, &message.bytes);
                self.with_links(|links, cx| links.finish_message(cx, link, &message, result));
            }
        }
        true
    }

    /// Returns `true` if messages were waiting for room in the send window.
    pub(super) fn handle_written(&mut self, link: LinkId, bytes: usize) -> bool {
        self.with_links(|links, cx| links.handle_written(cx, link, bytes))
    }

    pub(super) fn handle_stream_end(&mut self, link: LinkId, cause: Option<String>) {
        self.with_links(|links, cx| links.handle_stream_end(cx, link, cause));
    }

    pub(super) fn handle_unsupported(&mut self, link: LinkId, cause: String) {
        self.with_links(|links, cx| links.handle_unsupported(cx, link, cause));
    }

    pub(super) fn handle_path(&mut self, link: LinkId, path: LinkPath) {
        self.links.set_path(link, path);
    }

    pub(super) fn handle_persisted(&mut self, id: PersistId) {
        let was_durable = self.outbox.last_durable();
        self.outbox.confirm(id);
        if self.outbox.last_durable() > was_durable {
            let are_all_durable = self.outbox.last_durable() == self.outbox.last_write();
            self.storage_watch
                .handle_persisted(self.now.instant, are_all_durable);
        }

        // A confirmation covers all earlier writes, so each state machine is told only of its
        // latest durable one.
        let mut latest = [None; MachineId::ALL.len()];
        while let Some((machine, write)) = self.writes.pop(self.outbox.last_durable()) {
            latest[machine as usize] = Some(write);
        }
        for &id in MachineId::ALL {
            if let (Some(write), Some(machine)) = (latest[id as usize], self.machines.get(id)) {
                machine.handle_persisted(self.now, write);
            }
        }
    }

    pub(super) fn handle_loaded(&mut self, key: &Bytes, value: Option<Bytes>) {
        self.storage_watch.handle_loaded(key);
        self.machines.data.handle_loaded(self.now, key, value);
    }

    /// Fires the timers that are due.
    pub(super) fn handle_timeout(&mut self) {
        for &id in MachineId::ALL {
            if self
                .deadline_of(id)
                .is_some_and(|at| at <= self.now.instant)
            {
                self.dispatch_timeout(id);
            }
        }

        self.with_links(Links::handle_timeout);

        let flush_at = self.outbox.flush_at();
        if flush_at.is_some_and(|at| at <= self.now.instant) {
            self.outbox.flush();
        }

        if let Some(event) = self.storage_watch.handle_timeout(self.now.instant) {
            self.outbox.notify(event);
        }
    }

    pub(super) fn wake_at(&mut self) -> Option<Instant> {
        let links = self.links.wake_at();
        let flush = self.outbox.flush_at();
        let storage = self.storage_watch.wake_at();
        let deferred = self
            .is_deferred
            .then(|| self.now.instant + TIMER_GRANULARITY);

        let machines = MachineId::ALL.iter().filter_map(|id| self.deadline_of(*id));
        let others = [links, deferred, flush, storage];
        machines.chain(others.into_iter().flatten()).min()
    }

    pub(super) fn poll_action(&mut self) -> Option<Action> {
        loop {
            match self.outbox.pop()? {
                QueuedOutput::Action(action) => {
                    self.storage_watch.handle_polled(self.now.instant, &action);
                    return Some(*action);
                }
                QueuedOutput::Send(link) => {
                    if let Some(bytes) = self.links.take_output(link) {
                        return Some(Action::Send { link, bytes });
                    }
                }
            }
        }
    }

    fn deadline_of(&mut self, id: MachineId) -> Option<Instant> {
        let earliest = self.last_timeouts[id as usize] + TIMER_GRANULARITY;
        Some(self.machines.get(id)?.wake_at(self.now)?.max(earliest))
    }

    fn with_links<R>(&mut self, call: impl FnOnce(&mut Links, &mut LinkContext<'_>) -> R) -> R {
        let mut cx = LinkContext {
            now: self.now,
            machines: &mut self.machines,
            settings: &self.settings,
            outbox: &mut self.outbox,
        };
        call(&mut self.links, &mut cx)
    }
}

/// The node's loop.
impl Core {
    /// Does one piece of pending work. Returns `false` if there is none.
    pub(super) fn step(&mut self) -> bool {
        MachineId::ALL
            .iter()
            .any(|id| self.poll_machine(*id).is_some())
            || self.fill_next_link()
            || self.machines.refresh_presence(self.now)
            || self.with_links(Links::follow_targets)
    }

    pub(super) fn poll_event(&mut self) -> Option<Event> {
        self.outbox.pop_event()
    }

    /// Returns `true` if the state machines have new work.
    pub(super) fn update_flow_control(&mut self) -> bool {
        self.with_links(Links::update_flow_control)
    }

    /// Returns `true` if the state machines have new work.
    pub(super) fn release_posts(&mut self, has_subscriber: impl Fn(&PostDelivery) -> bool) -> bool {
        self.machines
            .broadcast
            .release_posts(self.now.instant, has_subscriber)
    }

    pub(super) const fn set_deferred(&mut self, is_deferred: bool) {
        self.is_deferred = is_deferred;
    }

    #[cfg(feature = "arbitrary")]
    pub(super) fn send_unchecked(&mut self, mut message: Bytes) {
        message.truncate(crate::protocol::link::MAX_MESSAGE_LEN);
        let open = self
            .links
            .iter()
            .filter(|(_, entry)| entry.is_open() && !message.is_empty());
        for link in open.map(|(link, _)| link).collect::<alloc::vec::Vec<_>>() {
            self.links
                .send(self.now.instant, link, message.clone(), None);
        }
    }
}

/// What requests can see and do.
impl Core {
    pub(super) const fn id(&self) -> BotId {
        self.machines.local_id()
    }

    pub(super) const fn community(&self) -> CommunityId {
        self.community
    }

    pub(super) const fn now(&self) -> Now {
        self.now
    }

    pub(super) const fn machines(&self) -> &Machines {
        &self.machines
    }

    pub(super) const fn links(&self) -> &Links {
        &self.links
    }

    pub(super) const fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    pub(super) const fn members(&self) -> Members<'_> {
        Members::new(&self.machines, &self.settings)
    }

    pub(super) fn store(&self) -> &EntryStore {
        self.machines.data.store()
    }

    pub(super) fn stats(&self) -> Stats {
        self.links.stats(self.machines.broadcast.stats())
    }

    /// Returns `true` if a quorum of voters is reachable.
    pub(super) fn can_decide(&self) -> bool {
        self.machines
            .health(self.now)
            .is_some_and(|health| health.can_decide())
    }

    /// Returns `true` if a departure could lose what this bot writes now (M-49.7).
    pub(super) fn is_leaving(&self) -> bool {
        self.is_awaiting_departure || self.machines.has_pending_exit()
    }

    /// Notes whether this bot is leaving without a submitted exit. If so, its claims end.
    pub(super) fn set_awaiting_departure(&mut self, is_awaiting_departure: bool) {
        self.is_awaiting_departure = is_awaiting_departure;
        if is_awaiting_departure {
            self.machines.claims.abort_all(self.now);
        }
    }

    /// Passes the postponed writes to the host.
    pub(super) fn flush(&mut self) {
        self.outbox.flush();
    }

    /// Returns the number of the latest write that is not postponed, or `None` if a state machine
    /// still holds some back.
    pub(super) fn last_write(&self) -> Option<u64> {
        (!self.is_deferred).then(|| self.outbox.last_write())
    }

    pub(super) fn is_durable(&self) -> bool {
        self.last_write() == Some(self.outbox.last_durable())
    }

    pub(super) fn replica(&mut self) -> &mut Replica {
        &mut self.machines.data
    }

    pub(super) fn commands(&mut self) -> &mut Commands {
        &mut self.machines.commands
    }

    pub(super) fn claims(&mut self) -> &mut Claims {
        &mut self.machines.claims
    }

    pub(super) fn membership(&mut self) -> Result<&mut Membership, MembershipError> {
        self.machines
            .membership
            .as_deref_mut()
            .ok_or(MembershipError::NoLedger)
    }

    pub(super) const fn sealer(&mut self) -> &mut HpkeSealer {
        &mut self.sealer
    }

    pub(super) const fn random(&mut self) -> &mut Random {
        &mut self.random
    }

    pub(super) fn push(&mut self, action: Action) {
        self.outbox.push(action);
    }

    /// Queues a storage write that no state machine waits for.
    pub(super) fn persist_item(&mut self, item: StorageItem) {
        self.outbox.persist(item.key, item.value);
    }

    pub(super) const fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Changes the settings, and stores them.
    pub(super) fn update_settings(&mut self, change: impl FnOnce(&mut Settings)) {
        change(&mut self.settings);
        self.save_settings();
    }

    pub(super) fn save_settings(&mut self) {
        let value = self.settings.encode(&self.id());
        self.outbox
            .persist(Bytes::from_static(Settings::STORAGE_KEY), value);
    }

    pub(super) fn set_fixed_members(&mut self, lists: SetMembers) -> Result<(), Error> {
        let mut settings = self.settings.clone();
        settings.set_fixed_members(self.id(), lists.members, &lists.former_members)?;
        settings.check_keeps(self.store())?;
        self.settings = settings;
        self.save_settings();
        self.propagate_members();
        Ok(())
    }

    /// Keeps a link with the member `peer` from now on, also after restarts.
    pub(super) fn pin(&mut self, peer: BotId, address: String) {
        self.update_settings(|settings| settings.pin_peer(peer, address));
        self.with_links(|links, cx| links.retry_now(cx, peer));
    }

    /// Stops redialling `peer`, and closes all links with it.
    pub(super) fn unpin(&mut self, peer: BotId) {
        self.update_settings(|settings| settings.set_pinned(&peer, false));
        self.with_links(|links, cx| links.close_links_with(cx, peer));
    }

    /// Returns `true` if a post has to wait for a new incarnation to become durable (P-4), for the
    /// host, for the links (P-10) or for the author's rate limit (P-15).
    pub(super) fn is_publish_blocked(&self) -> bool {
        let Machines {
            broadcast, heads, ..
        } = &self.machines;
        !heads.is_incarnation_durable()
            || self.outbox.is_full()
            || broadcast.blocked_until(self.now.instant).is_some()
    }

    /// The caller has checked the lengths, and that publishing is not blocked.
    pub(super) fn publish(&mut self, topic: &str, body: &[u8]) {
        let Machines {
            broadcast, heads, ..
        } = &mut self.machines;
        let id = broadcast.publish(self.now, topic, body, heads.version().incarnation);
        heads.set_last_post(id.seq);
    }

    /// Writes the delivery cursors that have passed posts without a subscription.
    pub(super) fn save_post_cursors(&mut self) {
        self.machines.broadcast.save();
    }

    pub(super) fn invite(
        &mut self,
        options: &InvitationOptions,
    ) -> Result<Invitation, InviteError> {
        self.machines.propagate_presence(self.now);
        let secret = self.random.secret();
        let token = Token::from_bytes(core::array::from_fn(|index| secret[index]));
        match &mut self.machines.membership {
            None => Err(InviteError::NotAMember),
            Some(membership) => membership.invite(self.now, token, options),
        }
    }
}
