//! Four bots on a network that loses, repeats, disorders and replays, that stop between any two outputs, forget what was not
//! durable, and have wrong clocks; against what their hosts saw.

use proptest::prelude::*;

use super::steps::{CommandStep, step};
use super::*;

pub(super) const BOTS: usize = 4;

struct CommandHost {
    commands: Commands,
    disk: BTreeMap<Bytes, Bytes>,
    /// Writes that are not confirmed.
    cache: Vec<(u64, Bytes, Bytes)>,
    running: Vec<Invocation>,
    /// By how much its wall clock is wrong.
    off_ms: i64,
    /// Calls that it waits for.
    waits: Vec<CallId>,
}

#[derive(Clone, Copy)]
struct SentMessage {
    from: usize,
    to: usize,
    which: usize,
}

/// What the hosts saw, as nobody else does.
#[derive(Default)]
struct Truth {
    /// Who is to run each call.
    calls: BTreeMap<InvocationId, CallTarget>,
    begun: BTreeMap<(usize, InvocationId), Option<HandlerResult>>,
    heard: Vec<(usize, InvocationId, CallStatus)>,
    results: u64,
}

struct CommandTown {
    hosts: Vec<CommandHost>,
    now_ms: u64,
    /// Everything that was ever sent.
    letters: Vec<CommandMessage>,
    wire: Vec<SentMessage>,
    sent: Vec<SentMessage>,
    truth: Truth,
    starts: u8,
}

fn name_of(name: u8) -> CommandName {
    CommandName::new(["uptime", "say"][usize::from(name)]).unwrap()
}

fn place(of: BotId) -> usize {
    (0..BOTS)
        .find(|bot| id(*bot as u8) == of)
        .expect("one of the town")
}

impl CommandTown {
    fn new() -> Self {
        let hosts = (0..BOTS).map(|_| CommandHost {
            commands: bot(0),
            disk: BTreeMap::new(),
            cache: Vec::new(),
            running: Vec::new(),
            off_ms: 0,
            waits: Vec::new(),
        });
        let mut town = Self {
            hosts: hosts.collect(),
            now_ms: 1,
            letters: Vec::new(),
            wire: Vec::new(),
            sent: Vec::new(),
            truth: Truth::default(),
            starts: 0,
        };
        (0..BOTS).for_each(|member| town.start(member));
        town
    }

    fn now(&self, member: usize) -> Now {
        now(self.now_ms, self.hosts[member].off_ms)
    }

    fn start(&mut self, member: usize) {
        self.starts = self.starts.wrapping_add(1);
        let now = self.now(member);
        let host = &mut self.hosts[member];
        let (mut commands, damaged) =
            Commands::restore(id(member as u8), [self.starts; 32], now, host.disk.clone());
        assert!(damaged.is_empty(), "{damaged:?}");
        // A small memory forgets early: one run at a time for each caller, and two for all.
        (
            commands.dedup.max_bytes_per_caller,
            commands.dedup.max_total_bytes,
        ) = (18_000, 35_000);
        commands.set_members(now, (0..BOTS as u8).map(id));
        for name in 0..2 {
            commands.register_command(name_of(name), "help");
            commands.grant(Principal::AnyMember, CommandScope::Named(name_of(name)));
            for other in (0..BOTS).filter(|other| *other != member) {
                commands.set_remote_commands(id(other as u8), [0, 1].map(name_of));
            }
        }
        host.commands = commands;
        host.waits.clear();
        host.running.clear();
    }

    fn step(&mut self, step: &CommandStep) {
        match *step {
            CommandStep::Call {
                who: member,
                target,
                name,
                timeout_ms,
            } => self.call(member, target, name, timeout_ms),
            CommandStep::Work { who: member, most } => {
                (0..most).all(|_| self.drain_and_persist(member));
            }
            CommandStep::Deliver(index) if !self.wire.is_empty() => {
                let letter = self.wire.remove(index.index(self.wire.len()));
                self.hand_in(letter);
            }
            CommandStep::Lose(index) if !self.wire.is_empty() => {
                self.wire.remove(index.index(self.wire.len()));
            }
            CommandStep::Replay(index, to) if !self.sent.is_empty() => {
                self.hand_in(SentMessage {
                    to,
                    ..self.sent[index.index(self.sent.len())]
                });
            }
            CommandStep::Deliver(_) | CommandStep::Lose(_) | CommandStep::Replay(..) => {}
            CommandStep::Sync(member) => self.sync(member),
            CommandStep::Finish { who: member, how } => self.finish(member, how),
            CommandStep::Wait { ms } => self.wait(ms),
            CommandStep::Clock { who: member, by_ms } => self.hosts[member].off_ms += by_ms,
            CommandStep::Restart {
                who: member,
                survivors,
            } => {
                let host = &mut self.hosts[member];
                for (at, (_, key, value)) in host.cache.drain(..).enumerate() {
                    if survivors >> (at % 64) & 1 == 1 {
                        host.disk.insert(key, value);
                    }
                }
                self.start(member);
            }
            CommandStep::Allow {
                who: member,
                name,
                is_allowed,
            } => {
                let (commands, which) = (
                    &mut self.hosts[member].commands,
                    CommandScope::Named(name_of(name)),
                );
                if is_allowed {
                    commands.grant(Principal::AnyMember, which);
                } else {
                    commands.revoke(Principal::AnyMember, which);
                }
            }
            CommandStep::Offer {
                who: member,
                name,
                is_offered,
            } => {
                let commands = &mut self.hosts[member].commands;
                if is_offered {
                    commands.register_command(name_of(name), "")
                } else {
                    commands.unregister_command(name_of(name).as_str())
                }
            }
            CommandStep::Round => {
                self.round();
            }
        }
    }

    fn call(&mut self, member: usize, target: u8, name: u8, timeout_ms: u64) {
        let target = match target {
            4 => CallTarget::All,
            one @ 0..4 => CallTarget::One(id(one)),
            _ => CallTarget::Any,
        };
        let timeout = Duration::from_millis(timeout_ms);
        let request = CallRequest {
            timeout,
            ..CallRequest::new(target, name_of(name), NULL)
        };
        let now = self.now(member);
        let host = &mut self.hosts[member];
        if let Ok(call) = host.commands.call(now, request) {
            host.waits.push(call);
            self.truth.calls.insert(
                InvocationId {
                    caller: id(member as u8),
                    call,
                },
                target,
            );
        }
    }

    /// Does one action of a bot.
    fn drain_and_persist(&mut self, member: usize) -> bool {
        let Some(action) = self.hosts[member].commands.poll() else {
            return false;
        };
        match action {
            CommandAction::Send { to, message } => {
                let to = match to {
                    Some(to) => [place(to)].into(),
                    None => (0..BOTS).filter(|to| *to != member).collect::<Vec<_>>(),
                };
                let letters = to.iter().map(|to| SentMessage {
                    from: member,
                    to: *to,
                    which: self.letters.len(),
                });
                let letters: Vec<SentMessage> = letters.collect();
                self.wire.extend(&letters);
                self.sent.extend(&letters);
                self.letters.push(message);
            }
            CommandAction::Persist { write, key, value } => {
                self.hosts[member].cache.push((write, key, value))
            }
            CommandAction::Notify(CommandEvent::Invocation(run)) => {
                assert_eq!(
                    self.truth.begun.insert((member, run.id), None),
                    None,
                    "it began a second time"
                );
                let target = self.truth.calls[&run.id];
                assert!(
                    !matches!(target, CallTarget::One(one) if one != id(member as u8)),
                    "another one was called"
                );
                self.hosts[member].running.push(run);
            }
            CommandAction::Notify(CommandEvent::Status { call, from, status }) => {
                self.truth.heard.push((
                    place(from),
                    InvocationId {
                        caller: id(member as u8),
                        call,
                    },
                    status,
                ));
            }
            CommandAction::Notify(CommandEvent::Ended { call, .. }) => {
                let waits = &mut self.hosts[member].waits;
                let at = waits
                    .iter()
                    .position(|wait| *wait == call)
                    .expect("each call ends once");
                waits.remove(at);
            }
        }
        true
    }

    fn hand_in(&mut self, letter: SentMessage) {
        let (now, message) = (self.now(letter.to), self.letters[letter.which].clone());
        let mut bytes = bytes::BytesMut::new();
        message.encode(&mut bytes);
        assert_eq!(
            CommandMessage::decode(&bytes.freeze()).as_ref(),
            Ok(&message)
        );
        self.hosts[letter.to]
            .commands
            .handle_message(now, id(letter.from as u8), message);
    }

    fn sync(&mut self, member: usize) {
        let now = self.now(member);
        let host = &mut self.hosts[member];
        let last = host.cache.last().map(|(write, ..)| *write);
        host.disk
            .extend(host.cache.drain(..).map(|(_, key, value)| (key, value)));
        if let Some(write) = last {
            host.commands.handle_persisted(now, write);
        }
    }

    fn finish(&mut self, member: usize, how: u8) {
        let now = self.now(member);
        if let Some(run) = self.hosts[member].running.pop() {
            self.truth.results += 1;
            let text = ShortText::new(&format!("{}", self.truth.results));
            let result = match how {
                0 => HandlerResult::Failed(text),
                1 => HandlerResult::Refused(text),
                _ => HandlerResult::Done(
                    [&[0x1b][..], &self.truth.results.to_be_bytes()]
                        .concat()
                        .into(),
                ),
            };
            let done = self.hosts[member]
                .commands
                .respond(now, &run.id, result.clone());
            if done.is_ok() {
                self.truth.begun.insert((member, run.id), Some(result));
            } else {
                assert!(run.deadline <= now.instant, "{done:?} though it runs");
            }
        }
    }

    fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        for member in 0..BOTS {
            let now = self.now(member);
            self.hosts[member].commands.handle_timeout(now);
            assert!(
                self.hosts[member].commands.wake_at() > now.instant,
                "the host would spin"
            );
        }
    }

    /// Everybody does what is to be done; returns whether there was anything.
    fn round(&mut self) -> bool {
        let mut is_busy = false;
        for member in 0..BOTS {
            while self.drain_and_persist(member) {
                is_busy = true;
            }
            self.sync(member);
        }
        for letter in core::mem::take(&mut self.wire) {
            is_busy = true;
            self.hand_in(letter);
        }
        is_busy
    }

    /// Nothing goes wrong until nobody has anything to do.
    fn calm(&mut self) {
        while self.round() || self.hosts.iter().any(|host| !host.running.is_empty()) {
            for member in 0..BOTS {
                while !self.hosts[member].running.is_empty() {
                    self.finish(member, 2);
                }
            }
        }
    }

    fn check(&self) {
        for (run, _) in self
            .truth
            .calls
            .iter()
            .filter(|(_, target)| **target == CallTarget::Any)
        {
            let begun = self
                .truth
                .begun
                .keys()
                .filter(|(_, begun)| begun == run)
                .count();
            assert!(begun <= 1, "{begun} of several ran it");
        }
        for (member, run, status) in &self.truth.heard {
            let begun = self.truth.begun.get(&(*member, *run));
            let is_true = match status {
                CallStatus::Accepted => begun.is_some(),
                CallStatus::Done(result) => {
                    begun == Some(&Some(HandlerResult::Done(result.clone())))
                }
                CallStatus::Failed(text) => {
                    begun == Some(&Some(HandlerResult::Failed(text.clone())))
                }
                CallStatus::Refused(text) => {
                    begun == Some(&Some(HandlerResult::Refused(text.clone())))
                }
                CallStatus::UnknownCommand | CallStatus::NotAllowed => begun.is_none(),
                CallStatus::Busy
                | CallStatus::ClockSkew
                | CallStatus::Interrupted
                | CallStatus::Expired => true,
            };
            assert!(is_true, "{status:?} was said of {begun:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, ..ProptestConfig::default() })]
    #[test]
    fn call_runs_at_most_once_with_truthful_status_under_random_faults(steps in prop::collection::vec(step(), 0..200)) {
        let mut town = CommandTown::new();
        steps.iter().for_each(|step| town.step(step));
        town.calm();
        // All calls end by themselves.
        for _ in 0..2 {
            town.wait(MAX_CALL_TIMEOUT_MS);
            town.calm();
        }
        prop_assert!(town.hosts.iter().all(|host| host.waits.is_empty()), "somebody waits for ever");
        // A year later the clocks are right, and somebody sends everything again.
        town.hosts.iter_mut().for_each(|host| host.off_ms = 0);
        town.wait(365 * MAX_CALL_TIMEOUT_MS);
        let begun = town.truth.begun.len();
        for letter in town.sent.clone() {
            town.hand_in(letter);
            town.calm();
        }
        prop_assert_eq!(town.truth.begun.len(), begun, "something old began");
        town.check();
    }
}
