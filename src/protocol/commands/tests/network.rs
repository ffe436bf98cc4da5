//! A property test of remote command calls among four simulated bots, with random message loss,
//! replays, restarts and clock jumps.
//!
//! The network loses, duplicates, reorders and replays messages. Bots have wrong clocks, crash
//! between any two actions, and lose writes that are not durable. The statuses that callers receive
//! are checked against what the handlers really did.

use interbot_testkit::network::{Input, Simulation, TestNetwork};
use proptest::prelude::*;

use super::steps::{BOTS, COMMANDS, Response, Step, any_step};
use super::*;

struct Bot {
    commands: Commands,
    /// The incoming calls to which the simulated application has not responded yet.
    running: Vec<Invocation>,
    /// The simulated bot's outgoing calls that are still in progress.
    open_calls: Vec<CallId>,
}

/// The history of calls on all simulated bots, as a global observer sees it.
#[derive(Default)]
struct History {
    targets: BTreeMap<InvocationId, CallTarget>,
    /// The calls that each simulated bot started to execute, with their results.
    started: BTreeMap<(usize, InvocationId), Option<HandlerResult>>,
    /// The call statuses that the simulated callers received, each with the callee that reported
    /// it.
    statuses: Vec<(usize, InvocationId, CallStatus)>,
    /// The calls that have ended because their callees were offline.
    given_up: BTreeSet<InvocationId>,
    /// Every command message sent in the simulation, with the indices of its sender and recipient.
    sent: Vec<(usize, usize, Bytes)>,
    /// A counter of the handlers' responses so far, used to give each call a unique result.
    responses: u64,
}

struct CommandSim {
    net: TestNetwork<Bytes>,
    bots: Vec<Bot>,
    history: History,
    /// The commands that the owner of each bot currently does not allow.
    forbidden: BTreeSet<(usize, CommandName)>,
}

fn bot_id(bot: usize) -> BotId {
    id(bot as u8)
}

fn index_of(member: BotId) -> usize {
    (0..BOTS).find(|bot| bot_id(*bot) == member).unwrap()
}

impl Simulation for CommandSim {
    type Message = Bytes;
    type Event = ();

    fn network(&mut self) -> &mut TestNetwork<Bytes> {
        &mut self.net
    }

    fn handle(&mut self, bot: usize, input: Input<Bytes>) {
        let now = self.clock(bot);
        match input {
            Input::Start => self.restore(bot),
            Input::Crash => {
                self.bots[bot].running.clear();
                self.bots[bot].open_calls.clear();
            }
            Input::Datagram { from, message } => {
                let message = CommandMessage::decode(&message).unwrap();
                let commands = &mut self.bots[bot].commands;
                match message {
                    CommandMessage::Call(call)
                        if self.forbidden.contains(&(bot, call.name.clone())) =>
                    {
                        commands.handle_forbidden_call(now, bot_id(from), call)
                    }
                    message => commands.handle_message(now, bot_id(from), message),
                }
            }
            Input::Persisted { write } => self.bots[bot].commands.handle_persisted(now, write),
            other => unreachable!("{other:?}"),
        }
    }

    /// Does nothing: in this test the random schedule, not the simulated network, decides when a
    /// bot's actions are executed and its timers fire.
    fn poll(&mut self, _bot: usize) -> Option<Duration> {
        None
    }
}

impl CommandSim {
    fn new() -> Self {
        let bots = (0..BOTS as u8).map(|seed| Bot {
            commands: bot(seed),
            running: Vec::new(),
            open_calls: Vec::new(),
        });
        let mut sim = Self {
            net: TestNetwork::new(BOTS, 0),
            bots: bots.collect(),
            history: History::default(),
            forbidden: BTreeSet::new(),
        };
        sim.start_all();
        sim
    }

    fn clock(&self, bot: usize) -> Now {
        Now {
            instant: Instant::ZERO + self.net.now(),
            wall: UnixMillis(self.net.wall_clock_ms(bot, WALL)),
        }
    }

    fn restore(&mut self, bot: usize) {
        let now = self.clock(bot);
        let mut seed = [0; 32];
        self.net.rng.fill(&mut seed);
        let items = self.net.disk(bot).items.clone();
        let (mut commands, corrupted) = Commands::restore(bot_id(bot), seed, now, items);
        assert!(corrupted.is_empty(), "{corrupted:?}");
        // Force early evictions: these limits fit one running call per caller, and two in total.
        commands.dedup.max_bytes_per_caller = 18_000;
        commands.dedup.max_total_bytes = 35_000;
        commands.set_members(now, (0..BOTS).map(bot_id));
        for command in COMMANDS.map(name) {
            commands.register_command(command, "help");
        }
        for other in (0..BOTS).filter(|other| *other != bot) {
            commands.set_remote_commands(bot_id(other), COMMANDS.map(name));
        }
        self.bots[bot].commands = commands;
    }

    fn apply(&mut self, step: &Step) {
        let in_flight = self.net.in_flight().count();
        match *step {
            Step::Call {
                bot,
                target,
                command,
                timeout_ms,
            } => self.call(bot, target, COMMANDS[command], timeout_ms),
            Step::Execute { bot, count } => {
                for _ in 0..count {
                    self.execute_action(bot);
                }
            }
            Step::Deliver(index) if in_flight > 0 => self.deliver_in_flight(index.index(in_flight)),
            Step::Drop(index) if in_flight > 0 => self.net.drop_in_flight(index.index(in_flight)),
            Step::Replay(index, to) if !self.history.sent.is_empty() => {
                let (from, _, message) = index.get(&self.history.sent).clone();
                self.dispatch(to, Input::Datagram { from, message });
            }
            Step::Deliver(_) | Step::Drop(_) | Step::Replay(..) => {}
            Step::SyncDisk(bot) => self.sync_disk(bot),
            Step::Respond { bot, response } => self.respond(bot, response),
            Step::Wait { ms } => self.wait(ms),
            Step::JumpClock { bot, by_ms } => {
                let offset_ms = self.net.clock_offset_ms(bot) + by_ms;
                self.net.set_clock_offset_ms(bot, offset_ms);
            }
            Step::Restart { bot, survivors } => {
                self.crash_keeping_writes(bot, |position| survivors >> (position % 64) & 1 == 1);
                self.start(bot);
            }
            Step::SetGranted {
                bot,
                command,
                is_granted,
            } => {
                let command = (bot, name(COMMANDS[command]));
                if is_granted {
                    self.forbidden.remove(&command);
                } else {
                    self.forbidden.insert(command);
                }
            }
            Step::SetRegistered {
                bot,
                command,
                is_registered,
            } => {
                let commands = &mut self.bots[bot].commands;
                if is_registered {
                    commands.register_command(name(COMMANDS[command]), "");
                } else {
                    commands.unregister_command(COMMANDS[command]);
                }
            }
            Step::SetOnline { bot, online } => {
                let now = self.clock(bot);
                let is_online = |member: &BotId| online >> index_of(*member) & 1 == 1;
                self.bots[bot].commands.set_online(now, is_online);
            }
            Step::Round => {
                self.run_round();
            }
        }
    }

    fn call(&mut self, bot: usize, target: usize, command: &str, timeout_ms: u64) {
        let target = match target {
            0..BOTS => CallTarget::One(bot_id(target)),
            BOTS => CallTarget::All,
            _ => CallTarget::Any,
        };
        let request = CallRequest {
            timeout: Duration::from_millis(timeout_ms),
            ..CallRequest::new(target, name(command), NULL)
        };
        let now = self.clock(bot);
        if let Ok(call) = self.bots[bot].commands.call(now, request) {
            self.bots[bot].open_calls.push(call);
            let caller = bot_id(bot);
            self.history
                .targets
                .insert(InvocationId { caller, call }, target);
        }
    }

    /// Executes the next pending output action of the simulated `bot`. Returns `false` if there is
    /// none.
    fn execute_action(&mut self, bot: usize) -> bool {
        let Some(action) = self.bots[bot].commands.poll() else {
            return false;
        };
        match action {
            CommandAction::Send { to, message } => {
                let bytes = encode(&message);
                assert_eq!(CommandMessage::decode(&bytes), Ok(message));
                let recipients: Vec<usize> = match to {
                    Some(to) => [index_of(to)].into(),
                    None => (0..BOTS).filter(|other| *other != bot).collect(),
                };
                for to in recipients {
                    self.net
                        .send_datagram(bot, to, Duration::MAX, bytes.clone());
                    self.history.sent.push((bot, to, bytes.clone()));
                }
            }
            CommandAction::Persist { write, key, value } => {
                self.net.persist(bot, write, key, value);
            }
            CommandAction::Notify(CommandEvent::Invocation(invocation)) => {
                let previous = self.history.started.insert((bot, invocation.id), None);
                assert_eq!(previous, None, "call ran twice on one bot");
                if let CallTarget::One(target) = self.history.targets[&invocation.id] {
                    assert_eq!(target, bot_id(bot), "call ran on the wrong bot");
                }
                self.bots[bot].running.push(invocation);
            }
            CommandAction::Notify(CommandEvent::Status { call, from, status }) => {
                let caller = bot_id(bot);
                let id = InvocationId { caller, call };
                self.history.statuses.push((index_of(from), id, status));
            }
            CommandAction::Notify(CommandEvent::Ended {
                call, are_offline, ..
            }) => {
                if are_offline {
                    let caller = bot_id(bot);
                    self.history.given_up.insert(InvocationId { caller, call });
                }
                let open_calls = &mut self.bots[bot].open_calls;
                let index = open_calls.iter().position(|open| *open == call);
                open_calls.remove(index.expect("call ended twice"));
            }
        }
        true
    }

    /// Makes the simulated application on `bot` respond to its latest incoming call, if there is
    /// one.
    fn respond(&mut self, bot: usize, response: Response) {
        let Some(invocation) = self.bots[bot].running.pop() else {
            return;
        };
        self.history.responses += 1;
        let unique = format!("{}", self.history.responses);
        let result = match response {
            Response::Done => HandlerResult::Done(unique.into()),
            Response::Failed => HandlerResult::Failed(ShortText::new(&unique)),
            Response::Refused => HandlerResult::Refused(ShortText::new(&unique)),
        };
        let now = self.clock(bot);
        let commands = &mut self.bots[bot].commands;
        match commands.respond(now, &invocation.id, result.clone()) {
            Ok(()) => {
                let key = (bot, invocation.id);
                self.history.started.insert(key, Some(result));
            }
            Err(error) => assert!(
                invocation.deadline <= now.instant,
                "{error:?} before the deadline"
            ),
        }
    }

    /// Advances the simulated time by `ms` milliseconds in one jump, so that timers can fire late.
    fn wait(&mut self, ms: u64) {
        self.run_for(Duration::from_millis(ms));
        for bot in 0..BOTS {
            let now = self.clock(bot);
            let commands = &mut self.bots[bot].commands;
            commands.handle_timeout(now);
            assert!(commands.wake_at() > now.instant, "the host would spin");
        }
    }

    /// Runs one fault-free round of the simulation: executes all actions, makes all writes durable
    /// and delivers all messages. Returns `false` if there was no action and no message.
    fn run_round(&mut self) -> bool {
        let mut made_progress = false;
        for bot in 0..BOTS {
            while self.execute_action(bot) {
                made_progress = true;
            }
            self.sync_disk(bot);
        }
        while self.net.in_flight().next().is_some() {
            self.deliver_in_flight(0);
            made_progress = true;
        }
        made_progress
    }

    /// Runs the simulation without faults, responding to every incoming call, until all bots are
    /// idle.
    fn run_until_idle(&mut self) {
        while self.run_round() || self.bots.iter().any(|bot| !bot.running.is_empty()) {
            for bot in 0..BOTS {
                while !self.bots[bot].running.is_empty() {
                    self.respond(bot, Response::Done);
                }
            }
        }
    }
}

impl History {
    /// Asserts that each anycast call (`CallTarget::Any`) ran on at most one simulated bot, and
    /// that every status reported to a caller was true.
    fn assert_consistent(&self) {
        for (id, target) in &self.targets {
            if *target == CallTarget::Any {
                let count = self.started.keys().filter(|(_, other)| other == id).count();
                assert!(count <= 1, "call to any member ran on {count} bots");
            }
        }
        for (_, id) in self.started.keys() {
            assert!(!self.given_up.contains(id), "call to offline bots ran");
        }
        for (callee, id, status) in &self.statuses {
            let actual = self.started.get(&(*callee, *id));
            let ended_with = |result| actual == Some(&Some(result));
            let is_true = match status.clone() {
                CallStatus::Accepted => actual.is_some(),
                CallStatus::Done(value) => ended_with(HandlerResult::Done(value)),
                CallStatus::Failed(text) => ended_with(HandlerResult::Failed(text)),
                CallStatus::Refused(text) => ended_with(HandlerResult::Refused(text)),
                CallStatus::UnknownCommand | CallStatus::NotAllowed => actual.is_none(),
                CallStatus::Busy
                | CallStatus::ClockSkew
                | CallStatus::Interrupted
                | CallStatus::Expired => true,
            };
            assert!(is_true, "reported {status:?}, but the result is {actual:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn call_runs_at_most_once_with_truthful_status_under_random_faults(
        steps in prop::collection::vec(any_step(), 0..200),
    ) {
        let mut sim = CommandSim::new();
        for step in &steps {
            sim.apply(step);
        }
        sim.run_until_idle();

        // Every call ends by its timeout.
        for _ in 0..2 {
            sim.wait(MAX_CALL_TIMEOUT_MS);
            sim.run_until_idle();
        }
        prop_assert!(sim.bots.iter().all(|bot| bot.open_calls.is_empty()), "a call never ended");

        // A year later all clocks are correct, and an attacker replays every message.
        for bot in 0..BOTS {
            sim.net.set_clock_offset_ms(bot, 0);
        }
        sim.wait(365 * MAX_CALL_TIMEOUT_MS);
        let started = sim.history.started.len();
        for (from, to, message) in sim.history.sent.clone() {
            sim.dispatch(to, Input::Datagram { from, message });
            sim.run_until_idle();
        }
        prop_assert_eq!(sim.history.started.len(), started, "a replayed call ran");
        sim.history.assert_consistent();
    }
}
