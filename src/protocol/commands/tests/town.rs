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
    running: Vec<Run>,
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
    calls: BTreeMap<RunId, Target>,
    begun: BTreeMap<(usize, RunId), Option<Outcome>>,
    heard: Vec<(usize, RunId, Answer)>,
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
        (0..BOTS).for_each(|who| town.start(who));
        town
    }

    fn now(&self, who: usize) -> Now {
        now(self.now_ms, self.hosts[who].off_ms)
    }

    fn start(&mut self, who: usize) {
        self.starts = self.starts.wrapping_add(1);
        let now = self.now(who);
        let host = &mut self.hosts[who];
        let (mut commands, damaged) =
            Commands::restore(id(who as u8), [self.starts; 32], now, host.disk.clone());
        assert!(damaged.is_empty(), "{damaged:?}");
        // A small memory forgets early: one run at a time for each caller, and two for all.
        (commands.memory.most_of_one, commands.memory.most_of_all) = (18_000, 35_000);
        commands.set_members(now, (0..BOTS as u8).map(id));
        for name in 0..2 {
            commands.offer(name_of(name), "help");
            commands.allow(Who::Everybody, Which::One(name_of(name)));
            for other in (0..BOTS).filter(|other| *other != who) {
                commands.set_offers_of(id(other as u8), [0, 1].map(name_of));
            }
        }
        host.commands = commands;
        host.waits.clear();
        host.running.clear();
    }

    fn step(&mut self, step: &CommandStep) {
        match *step {
            CommandStep::Call {
                who,
                target,
                name,
                span_ms,
            } => self.call(who, target, name, span_ms),
            CommandStep::Work { who, most } => {
                (0..most).all(|_| self.work(who));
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
            CommandStep::Sync(who) => self.sync(who),
            CommandStep::Finish { who, how } => self.finish(who, how),
            CommandStep::Wait { ms } => self.wait(ms),
            CommandStep::Clock { who, by_ms } => self.hosts[who].off_ms += by_ms,
            CommandStep::Restart { who, survivors } => {
                let host = &mut self.hosts[who];
                for (at, (_, key, value)) in host.cache.drain(..).enumerate() {
                    if survivors >> (at % 64) & 1 == 1 {
                        host.disk.insert(key, value);
                    }
                }
                self.start(who);
            }
            CommandStep::Allow {
                who,
                name,
                is_allowed,
            } => {
                let (commands, which) = (&mut self.hosts[who].commands, Which::One(name_of(name)));
                if is_allowed {
                    commands.allow(Who::Everybody, which);
                } else {
                    commands.forbid(Who::Everybody, which);
                }
            }
            CommandStep::Offer {
                who,
                name,
                is_offered,
            } => {
                let commands = &mut self.hosts[who].commands;
                if is_offered {
                    commands.offer(name_of(name), "")
                } else {
                    commands.withdraw(name_of(name).as_str())
                }
            }
            CommandStep::Round => {
                self.round();
            }
        }
    }

    fn call(&mut self, who: usize, target: u8, name: u8, span_ms: u64) {
        let target = match target {
            4 => Target::All,
            one @ 0..4 => Target::One(id(one)),
            _ => Target::Any,
        };
        let within = Duration::from_millis(span_ms);
        let request = Request {
            within,
            ..Request::new(target, name_of(name), NULL)
        };
        let now = self.now(who);
        let host = &mut self.hosts[who];
        if let Ok(call) = host.commands.call(now, request) {
            host.waits.push(call);
            self.truth.calls.insert(
                RunId {
                    caller: id(who as u8),
                    call,
                },
                target,
            );
        }
    }

    /// Does one action of a bot.
    fn work(&mut self, who: usize) -> bool {
        let Some(action) = self.hosts[who].commands.poll() else {
            return false;
        };
        match action {
            CommandAction::Send { to, message } => {
                let to = match to {
                    Some(to) => [place(to)].into(),
                    None => (0..BOTS).filter(|to| *to != who).collect::<Vec<_>>(),
                };
                let letters = to.iter().map(|to| SentMessage {
                    from: who,
                    to: *to,
                    which: self.letters.len(),
                });
                let letters: Vec<SentMessage> = letters.collect();
                self.wire.extend(&letters);
                self.sent.extend(&letters);
                self.letters.push(message);
            }
            CommandAction::Persist { write, key, value } => {
                self.hosts[who].cache.push((write, key, value))
            }
            CommandAction::Notify(CommandEvent::Run(run)) => {
                assert_eq!(
                    self.truth.begun.insert((who, run.id), None),
                    None,
                    "it began a second time"
                );
                let target = self.truth.calls[&run.id];
                assert!(
                    !matches!(target, Target::One(one) if one != id(who as u8)),
                    "another one was called"
                );
                self.hosts[who].running.push(run);
            }
            CommandAction::Notify(CommandEvent::Answer { call, from, answer }) => {
                self.truth.heard.push((
                    place(from),
                    RunId {
                        caller: id(who as u8),
                        call,
                    },
                    answer,
                ));
            }
            CommandAction::Notify(CommandEvent::Ended { call, .. }) => {
                let waits = &mut self.hosts[who].waits;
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

    fn sync(&mut self, who: usize) {
        let now = self.now(who);
        let host = &mut self.hosts[who];
        let last = host.cache.last().map(|(write, ..)| *write);
        host.disk
            .extend(host.cache.drain(..).map(|(_, key, value)| (key, value)));
        if let Some(write) = last {
            host.commands.persisted(now, write);
        }
    }

    fn finish(&mut self, who: usize, how: u8) {
        let now = self.now(who);
        if let Some(run) = self.hosts[who].running.pop() {
            self.truth.results += 1;
            let words = Words::new(&format!("{}", self.truth.results));
            let outcome = match how {
                0 => Outcome::Failed(words),
                1 => Outcome::Refused(words),
                _ => Outcome::Done(
                    [&[0x1b][..], &self.truth.results.to_be_bytes()]
                        .concat()
                        .into(),
                ),
            };
            let done = self.hosts[who]
                .commands
                .finish(now, &run.id, outcome.clone());
            if done.is_ok() {
                self.truth.begun.insert((who, run.id), Some(outcome));
            } else {
                assert!(run.until <= now.instant, "{done:?} though it runs");
            }
        }
    }

    fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        for who in 0..BOTS {
            let now = self.now(who);
            self.hosts[who].commands.handle_tick(now);
            assert!(
                self.hosts[who].commands.wake_at() > now.instant,
                "the host would spin"
            );
        }
    }

    /// Everybody does what is to be done; returns whether there was anything.
    fn round(&mut self) -> bool {
        let mut is_busy = false;
        for who in 0..BOTS {
            while self.work(who) {
                is_busy = true;
            }
            self.sync(who);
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
            for who in 0..BOTS {
                while !self.hosts[who].running.is_empty() {
                    self.finish(who, 2);
                }
            }
        }
    }

    fn check(&self) {
        for (run, _) in self
            .truth
            .calls
            .iter()
            .filter(|(_, target)| **target == Target::Any)
        {
            let begun = self
                .truth
                .begun
                .keys()
                .filter(|(_, begun)| begun == run)
                .count();
            assert!(begun <= 1, "{begun} of several ran it");
        }
        for (who, run, answer) in &self.truth.heard {
            let begun = self.truth.begun.get(&(*who, *run));
            let is_true = match answer {
                Answer::Accepted => begun.is_some(),
                Answer::Done(result) => begun == Some(&Some(Outcome::Done(result.clone()))),
                Answer::Failed(words) => begun == Some(&Some(Outcome::Failed(words.clone()))),
                Answer::Refused(words) => begun == Some(&Some(Outcome::Refused(words.clone()))),
                Answer::NotOffered | Answer::NotAllowed => begun.is_none(),
                Answer::Busy | Answer::ClocksApart | Answer::Interrupted | Answer::Late => true,
            };
            assert!(is_true, "{answer:?} was said of {begun:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, ..ProptestConfig::default() })]
    #[test]
    fn a_call_runs_at_most_once_and_what_its_caller_hears_is_true(steps in prop::collection::vec(step(), 0..200)) {
        let mut town = CommandTown::new();
        steps.iter().for_each(|step| town.step(step));
        town.calm();
        // All calls end by themselves.
        for _ in 0..2 {
            town.wait(MAX_SPAN_MS);
            town.calm();
        }
        prop_assert!(town.hosts.iter().all(|host| host.waits.is_empty()), "somebody waits for ever");
        // A year later the clocks are right, and somebody sends everything again.
        town.hosts.iter_mut().for_each(|host| host.off_ms = 0);
        town.wait(365 * MAX_SPAN_MS);
        let begun = town.truth.begun.len();
        for letter in town.sent.clone() {
            town.hand_in(letter);
            town.calm();
        }
        prop_assert_eq!(town.truth.begun.len(), begun, "something old began");
        town.check();
    }
}
