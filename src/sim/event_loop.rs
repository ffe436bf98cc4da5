//! The discrete-event loop, which feeds inputs to nodes and executes their actions.
//!
//! A *stream* is a simulated connection. Its two *sides*, 0 and 1, each have an end at a host and a
//! pipe for the bytes that they write. To *drain* a bot is to poll it and execute its actions until
//! it is idle.

use bytes::Bytes;

use super::adversary::Actor;
use super::bots::Delivered;
use super::host::{FaultPoint, SimHost};
use super::network::{BotRef, Network};
use super::observation::SimObservation;
use super::queue::SimEvent;
use super::random_index;
use super::stream::{Pipe, Stream, StreamEnd};
use crate::node::{Action, Input, LinkId, Output, PersistId};
use crate::protocol::link::ChannelBinding;
use crate::storage::StorageItem;
use crate::time::{Instant, Now, UnixMillis};

impl Network {
    pub(super) fn run_until(&mut self, end: Instant) {
        while let Some(at) = self.queue.next_at()
            && at <= end
        {
            self.inject_spurious_wakeup(at);
            let Some((at, event)) = self.queue.pop(self.now) else {
                break;
            };
            self.now = self.now.max(at);
            self.dispatch(at, event);
        }
        self.now = self.now.max(end);
    }

    /// Returns the time of the next event, or `None` if nothing will ever happen.
    pub(super) fn next_event_at(&self) -> Option<Instant> {
        self.queue.next_at().map(|at| self.now.max(at))
    }

    pub(super) fn schedule(&mut self, at: Instant, event: SimEvent) {
        self.queue.push(at, event);
    }

    fn dispatch(&mut self, at: Instant, event: SimEvent) {
        match event {
            SimEvent::WriteDone { bot } => self.on_write_done(bot as usize),
            SimEvent::DialDone { bot } => self.on_dial_done(bot as usize),
            SimEvent::Timer { bot } => self.on_timer(at, bot as usize),
            SimEvent::Resume { bot } => self.on_resume(bot as usize),
            SimEvent::Arrival { stream, side } => self.deliver(stream as usize, usize::from(side)),
        }
    }

    fn on_resume(&mut self, bot: usize) {
        // The pause was extended after this event was scheduled.
        if self.hosts[bot].cold.paused_until > self.now {
            return;
        }

        self.hosts[bot].paused = false;
        self.disturb();

        // Catch up on what the host has missed. Buffered input comes before the timer, which
        // `drain` arms, so that live links do not time out.
        self.deliver_pending(bot);
        self.on_write_done(bot);
        self.on_dial_done(bot);
        self.drain(bot);
    }

    fn on_write_done(&mut self, bot: usize) {
        let now = self.now;
        if self.is_disk_full(BotRef(bot)) {
            return;
        }

        let is_due = |host: &SimHost| {
            let oldest = host.cold.pending_writes.first();
            !host.paused && oldest.is_some_and(|(at, ..)| *at <= now)
        };
        while is_due(&self.hosts[bot]) {
            self.finish_write(bot);
        }
    }

    /// Completes a simulated host's oldest pending disk write, and crashes the host if a fault was
    /// set to trigger at that write.
    pub(super) fn finish_write(&mut self, bot: usize) {
        let (_, id, item) = self.hosts[bot].cold.pending_writes.remove(0);
        let len = item.value.len();
        let torn = self.hosts[bot].cold.crash_at == Some(FaultPoint::TornWrite);
        let stored_len = if torn {
            random_index(&mut self.rng, len)
        } else {
            len
        };
        self.hosts[bot].store(item, stored_len);

        if torn {
            self.observe(bot, SimObservation::StorageLost);
        }
        if torn || self.hosts[bot].cold.crash_at == Some(FaultPoint::AfterPersist) {
            return self.power_off(bot);
        }

        self.input(bot, Input::Persisted(id));
        self.drain(bot);
    }

    fn on_dial_done(&mut self, bot: usize) {
        let now = self.now;
        while !self.hosts[bot].paused {
            let dials = &mut self.hosts[bot].cold.pending_dials;
            let Some(index) = dials.iter().position(|dial| dial.done_at <= now) else {
                return;
            };
            let dial = dials.remove(index);
            self.finish_dial(bot, dial);
        }
    }

    fn on_timer(&mut self, at: Instant, bot: usize) {
        let host = &mut self.hosts[bot];
        // An event cannot be removed from the queue, so one that `arm_timer` has replaced with an
        // earlier one still fires.
        if host.timer_at != Some(at) {
            return;
        }
        host.timer_at = None;
        if host.paused {
            return;
        }

        if host.wake_at.is_some_and(|at| at <= self.now) {
            self.input(bot, Input::Timeout);
            self.drain(bot);
        } else {
            // The node has postponed or cancelled its deadline since this event was scheduled.
            self.arm_timer(bot);
        }
    }

    /// Schedules a timer event for a simulated bot's next deadline, unless one is already scheduled
    /// at or before that time.
    fn arm_timer(&mut self, bot: usize) {
        let host = &mut self.hosts[bot];
        if let Some(at) = host.wake_at
            && host.timer_at.is_none_or(|armed| at < armed)
        {
            host.timer_at = Some(at);
            self.schedule(at, SimEvent::timer(bot));
        }
    }

    /// Retries the delivery of buffered bytes on the simulated connections that match `filter`.
    pub(super) fn wake_streams(&mut self, filter: impl Fn(&Stream) -> bool) {
        for stream in self.streams.indices() {
            if self.streams.get(stream).is_some_and(&filter) {
                for side in 0..2 {
                    self.schedule(self.now, SimEvent::arrival(stream, side));
                }
            }
        }
    }

    /// Delivers the bytes that have arrived for `bot` on any of its connections.
    fn deliver_pending(&mut self, bot: usize) {
        for stream in self.streams.indices() {
            for side in 0..2 {
                let is_to_bot = |stream: &Stream| stream.ends[1 - side].bot == bot;
                if self.streams.get(stream).is_some_and(is_to_bot) {
                    self.deliver(stream, side);
                }
            }
        }
    }

    /// Returns `true` if the bytes that endpoint `side` of a simulated connection has written can
    /// be delivered to the other endpoint now.
    fn can_deliver(&self, stream: &Stream, side: usize) -> bool {
        let from = stream.ends[side];
        let to = stream.ends[1 - side];
        let host = &self.hosts[to.bot];
        let reads = !to.paused
            && !host.paused
            && (host.reads_paused_from.is_empty() || !host.reads_paused_from.contains(&from.bot));
        to.alive && reads && self.topology.is_reachable(from.bot, to.bot)
    }

    /// Delivers the bytes that have arrived from endpoint `side` of a simulated connection to the
    /// other endpoint, followed by EOF if the writer has closed.
    fn deliver(&mut self, index: usize, side: usize) {
        let now = self.now;
        // The reader acts on each segment, and may pause, close the stream or crash. The conditions
        // are therefore checked again for the next one.
        while let Some(stream) = self.streams.get(index)
            && self.can_deliver(stream, side)
        {
            let to = stream.ends[1 - side];
            let Some(stream) = self.streams.get_mut(index) else {
                return;
            };
            let Some(segment) = stream.pipes[side].pop_arrived(now) else {
                // Nothing more has arrived. If the writer has closed and no bytes are left in
                // flight, the reader gets EOF.
                if stream.pipes[side].has_ended(now) {
                    self.on_eof(index, side);
                }
                return;
            };

            // A stream does not preserve write boundaries, so split the segment at random. An
            // offset of 0 means a single read, and is always chosen in fast mode.
            let cut = self.aids.split_offset(&mut self.rng, segment.bytes.len());
            let mut rest = segment.bytes;
            if cut > 0 {
                self.feed_bytes(to, rest.split_to(cut));
            }
            self.feed_bytes(to, rest);

            // The delivery has made room in the socket buffer for writes that were waiting, so move
            // them there. There are no new bytes to add to them (`None`). The writer is told how
            // many were accepted, and must then be drained.
            let has_backlog = |stream: &Stream| stream.pipes[side].has_backlog();
            if self.streams.get(index).is_some_and(has_backlog)
                && let Some(writer) = self.pump(index, side, None)
            {
                self.drain(writer);
            }
        }
    }

    /// Passes `input` to whatever runs on the host of `bot`. The caller must drain it.
    pub(super) fn input(&mut self, bot: usize, input: Input) {
        let now = self.clocks(bot);
        match &mut self.hosts[bot].actor {
            Some(Actor::Node(node)) => node
                .handle(now, input)
                .expect("the output queue is drained after every input"),
            Some(Actor::Adversary(adversary)) => adversary.handle(now.instant, input),
            None => {}
        }
    }

    fn feed_bytes(&mut self, to: StreamEnd, bytes: Bytes) {
        self.input(to.bot, Input::Bytes(to.link, bytes));
        self.drain(to.bot);
    }

    /// Closes the other endpoint of a connection, which has read all that endpoint `side` wrote.
    fn on_eof(&mut self, index: usize, side: usize) {
        let Some(stream) = self.streams.get_mut(index) else {
            return;
        };
        let to = stream.ends[1 - side];
        stream.ends[1 - side].alive = false;
        stream.pipes[1 - side].closing = true;
        self.hosts[to.bot].streams.remove(to.link);
        self.notify_disconnected(to.bot, to.link);
        self.streams.remove_if_done(index);
    }

    fn notify_disconnected(&mut self, bot: usize, link: LinkId) {
        self.input(bot, Input::Disconnected(link));
        self.drain(bot);
    }

    /// Resets a connection: the bytes in flight are lost, and each open end is told at once.
    pub(super) fn break_stream(&mut self, index: usize) {
        let Some(stream) = self.streams.get_mut(index) else {
            return;
        };
        let ends = stream.ends;
        for end in &mut stream.ends {
            end.alive = false;
        }
        self.streams.remove_if_done(index);

        for end in ends.into_iter().filter(|end| end.alive) {
            self.hosts[end.bot].streams.remove(end.link);
            self.notify_disconnected(end.bot, end.link);
        }
    }

    /// Moves one endpoint's queued writes into the socket buffer of a simulated connection, and
    /// reports the number of accepted bytes to the writing node.
    ///
    /// Returns the writer's index if the caller must drain it.
    fn pump(&mut self, index: usize, side: usize, written: Option<Bytes>) -> Option<usize> {
        let now = self.now;
        let stream = self.streams.get_mut(index)?;
        let from = stream.ends[side];
        let mut lines = self.topology.lines(from.bot, stream.ends[1 - side].bot);
        let accepted =
            stream.pipes[side].pump(now, written, &mut lines, &mut self.rng, |arrives| {
                self.queue.push(arrives, SimEvent::arrival(index, side));
            });

        if accepted == 0 || !from.alive {
            return None;
        }
        self.input(from.bot, Input::Written(from.link, accepted));
        Some(from.bot)
    }

    /// Opens the stream of `link`. Returns `false` if `to` is down, or refuses.
    pub(super) fn connect(&mut self, from: usize, link: LinkId, to: usize) -> bool {
        let Some(accepted_link) = self.accept(to) else {
            return false;
        };

        let ends = [(from, link), (to, accepted_link)].map(|(bot, link)| StreamEnd {
            bot,
            link,
            alive: true,
            paused: false,
        });
        let pipes = [self.topology.path(from, to), self.topology.path(to, from)].map(Pipe::new);
        let index = self.streams.insert(Stream { ends, pipes });

        self.hosts[from].streams.insert(link, index, 0);
        self.hosts[to].streams.insert(accepted_link, index, 1);
        self.drain(to);
        true
    }

    fn accept(&mut self, bot: usize) -> Option<LinkId> {
        let now = self.clocks(bot);
        match self.hosts[bot].actor.as_mut()? {
            Actor::Node(node) => node.accept(now, ChannelBinding::None).ok(),
            Actor::Adversary(adversary) => {
                Some(adversary.accept(now.instant, ChannelBinding::None))
            }
        }
    }

    /// Simulates a power failure of a host: its pending disk writes are lost and its connections
    /// close.
    pub(super) fn power_off(&mut self, bot: usize) {
        if self.hosts[bot].actor.is_none() {
            return;
        }
        self.disturb();
        let streams = core::mem::take(&mut self.hosts[bot].streams);
        self.hosts[bot].power_off();

        // The bytes that are already in flight still arrive, and each peer then reads EOF.
        for (index, side) in streams.into_streams() {
            let Some(stream) = self.streams.get_mut(index) else {
                continue;
            };
            stream.ends[side].alive = false;
            stream.pipes[side].abort();
            let when = stream.pipes[side].last_arrival.max(self.now);
            self.schedule(when, SimEvent::arrival(index, side));
            self.streams.remove_if_done(index);
        }
    }

    /// Executes the actions of a bot until it is idle, then arms its timer.
    pub(super) fn drain(&mut self, bot: usize) {
        loop {
            let output = match &mut self.hosts[bot].actor {
                Some(Actor::Node(node)) => node.poll(),
                Some(Actor::Adversary(adversary)) => {
                    let events = core::mem::take(&mut adversary.events);
                    let output = adversary.poll();
                    // An adversary has no monitor, so its events go directly into the host's
                    // history. Under a `Sim`, no history is kept.
                    if !self.observations.has_sim() {
                        let timed = events.into_iter().map(|event| (self.now, event));
                        self.hosts[bot].cold.events.extend(timed);
                    }
                    output
                }
                None => return,
            };

            // The checker must see what the node's monitor has reported so far before it sees the
            // effects of the action.
            while let Some((bot, observation)) = self.observations.pop_probed() {
                self.observe(bot, observation);
            }

            match output {
                Output::Do(action) => {
                    // The actions are hashed into a transcript, by which tests compare two runs.
                    self.aids.record(bot, self.now, &action);
                    self.execute(bot, action);
                }
                Output::Idle { wake_at } => {
                    let host = &mut self.hosts[bot];
                    // The deadline is on the host's clock, which may have drifted or jumped. The
                    // event queue is in true time.
                    host.wake_at = wake_at.map(|at| host.clock.true_time(at, self.now));
                    return self.arm_timer(bot);
                }
            }
        }
    }

    /// Does what the [host guide](crate::manual::host) requires for `action`. The caller is
    /// draining `bot`, and so polls it after any input that this passes to it.
    fn execute(&mut self, bot: usize, action: Action) {
        match action {
            Action::Respond { id, result } => {
                self.observe(bot, SimObservation::Response(id, result))
            }
            Action::Deliver {
                subscription,
                event,
            } => self.observe(bot, SimObservation::Delivery(subscription, event)),
            Action::Stopped => self.observe(bot, SimObservation::Stopped),
            Action::Send { link, bytes } => {
                let Some((index, side)) = self.hosts[bot].streams.get(link) else {
                    return;
                };
                // `pump` returns the bot that must be drained, which the caller is already doing.
                let _ = self.pump(index, side, Some(bytes));
            }
            Action::CloseLink { link } => self.close_link(bot, link),
            Action::Dial {
                link, addresses, ..
            } => self.start_dial(bot, link, addresses),
            Action::PauseReading { link } => self.set_paused(bot, link, true),
            Action::ResumeReading { link } => self.set_paused(bot, link, false),
            Action::Persist { id, item } => self.start_write(bot, id, item),
            Action::Load { key } => self.start_load(bot, key),
        }
    }

    /// Cancels the dial of `link`, or closes its stream.
    fn close_link(&mut self, bot: usize, link: LinkId) {
        let host = &mut self.hosts[bot];
        host.cold.pending_dials.retain(|dial| dial.link != link);
        let Some((index, side)) = host.streams.remove(link) else {
            return;
        };
        let Some(stream) = self.streams.get_mut(index) else {
            return;
        };

        // EOF takes one latency to reach the peer, and cannot overtake the bytes in flight.
        stream.ends[side].alive = false;
        let pipe = &mut stream.pipes[side];
        pipe.closing = true;
        let latency = pipe.path.latency.sample(&mut self.rng);
        let eof_at = pipe.last_arrival.max(self.now + latency);
        pipe.last_arrival = eof_at;
        self.schedule(eof_at, SimEvent::arrival(index, side));
        self.streams.remove_if_done(index);
    }

    /// Schedules the completion of a disk write, unless the host is set to crash before it.
    fn start_write(&mut self, bot: usize, id: PersistId, item: StorageItem) {
        if self.hosts[bot].cold.crash_at == Some(FaultPoint::BeforePersist) {
            return self.power_off(bot);
        }

        // Writes become durable in order, even if this one has a shorter latency than the last.
        let now = self.now;
        let latency = self.sample_disk_latency();
        let pending = &mut self.hosts[bot].cold.pending_writes;
        let previous_done_at = pending.last().map_or(now, |(at, ..)| *at);
        let done_at = previous_done_at.max(now + latency);
        pending.push((done_at, id, item));
        self.schedule(done_at, SimEvent::write_done(bot));

        if self.aids.ack_before_durable {
            self.input(bot, Input::Persisted(id));
        }
    }

    /// Answers a load at once or, if the disk is stalled, when the stall ends.
    fn start_load(&mut self, bot: usize, key: Bytes) {
        match &mut self.hosts[bot].cold.stalled_loads {
            Some(loads) => loads.push(key),
            None => {
                let value = self.hosts[bot].load(&key);
                self.input(bot, Input::Loaded(key, value));
            }
        }
    }

    /// Checks the safety invariants with `observation`, and passes it on.
    pub(super) fn observe(&mut self, bot: usize, observation: SimObservation) {
        #[cfg(test)]
        let Some(observation) = self.interceptor.pass(bot, observation) else {
            return;
        };
        let verdict = self.checker.borrow_mut().observe(self, bot, &observation);
        self.record(bot, observation);
        if let Err(violation) = verdict {
            self.record(bot, SimObservation::Violation(violation));
        }
    }

    /// Queues `observation` for the `Sim`, or else adds it to the history of `bot`.
    fn record(&mut self, bot: usize, observation: SimObservation) {
        if let Some(observations) = self.observations.sim_queue() {
            return observations.push_back((bot, observation));
        }

        let at = self.now;
        let host = &mut self.hosts[bot].cold;
        match observation {
            SimObservation::Response(id, result) => {
                host.responses.insert(id, result);
            }
            SimObservation::Delivery(subscription, event) => {
                host.delivered.push(Delivered {
                    at,
                    subscription,
                    event,
                });
            }
            SimObservation::Protocol(event) => host.events.push((at, event)),
            SimObservation::Violation(violation) => {
                let seed = self.seed();
                let cause = self.checker.get_mut().describe(&violation);
                panic!("simulation with seed {seed} failed at {at:?}: {cause}");
            }
            _ => {}
        }
    }

    fn set_paused(&mut self, bot: usize, link: LinkId, paused: bool) {
        let Some((index, side)) = self.hosts[bot].streams.get(link) else {
            return;
        };
        if let Some(stream) = self.streams.get_mut(index) {
            stream.ends[side].paused = paused;
            if !paused {
                self.schedule(self.now, SimEvent::arrival(index, 1 - side));
            }
        }
    }

    /// If spurious wake-ups are enabled, passes a timeout to a random node at a random time between
    /// now and `before`, the time of the next event. No timer is due then, so it must have no
    /// effect.
    fn inject_spurious_wakeup(&mut self, before: Instant) {
        let Some(rng) = self.aids.spurious_wakeup_rng() else {
            return;
        };
        let gap_nanos = before.as_nanos().saturating_sub(self.now.as_nanos());
        if gap_nanos == 0 {
            // A timer may be due at this instant, and would then fire out of its turn.
            return;
        }

        let bot = random_index(rng, self.hosts.len());
        // The delay is in whole milliseconds, so that both clocks advance by the same amount.
        let after_ms = rng.below((gap_nanos / 1_000_000).max(1));
        let at = self.now + core::time::Duration::from_millis(after_ms);
        let now = Now {
            instant: self.hosts[bot].clock.local_time(at),
            wall: UnixMillis(self.clocks(bot).wall.0 + after_ms),
        };

        if let Some(node) = self.hosts[bot].node_mut() {
            node.handle(now, Input::Timeout)
                .expect("a timeout cannot fail");
        }
        self.drain(bot);
    }
}
