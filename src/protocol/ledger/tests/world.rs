//! Ledgers of one community in virtual time: links that come and go, disks, clocks, and members
//! that lie.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::BytesMut;

use super::*;
use crate::crypto::Random;
use crate::ids::LinkId;

/// When every world begins.
const DAWN: u64 = 1_700_000_000_000;
/// How often a world moves: half of the shortest view.
pub(super) const STEP: u64 = U / 16;

type BotDisk = BTreeMap<Bytes, Bytes>;

pub(super) struct LedgerBot {
    pub(super) ledger: Option<Ledger>,
    pub(super) disk: BotDisk,
    backup: BotDisk,
    /// Who is in one group can be linked.
    pub(super) group: u8,
    /// How far its clock is from the world's, in ms.
    pub(super) skew: i64,
    pub(super) events: Vec<LedgerEvent>,
    /// How its owner answers everything, if at all.
    pub(super) habit: Option<Vote>,
    /// Writes until its power fails, if it does.
    pub(super) writes_left: Option<u64>,
}

pub(super) struct LedgerWorld {
    pub(super) now: u64,
    pub(super) bots: Vec<LedgerBot>,
    genesis: Genesis,
    pub(super) random: Random,
    links: BTreeSet<(usize, usize)>,
    mail: VecDeque<(usize, usize, LedgerMessage)>,
    /// Whether all are linked with the first member that is up alone, as the first of a village is
    /// dialled by everybody.
    pub(super) is_star: bool,
    /// What is taken away from all of them.
    pub(super) weakness: Weakness,
    /// Members that sign whatever they see.
    pub(super) liars: BTreeSet<usize>,
    starts: u64,
    /// What everybody has to have, by height.
    pub(super) chain: Vec<Bytes>,
    /// What that comes to.
    pub(super) newest: LedgerState,
}

impl LedgerWorld {
    pub(super) fn new(rules: Rules, founders: usize, bots: usize, seed: u64) -> Self {
        let genesis = found(rules, founders);
        let mut world = Self {
            now: 0,
            bots: Vec::new(),
            newest: genesis.state(),
            genesis,
            random: Random::derive(&crate::crypto::sha256(&[&seed.to_be_bytes()]), "world"),
            links: BTreeSet::new(),
            mail: VecDeque::new(),
            is_star: false,
            weakness: Weakness::Nothing,
            liars: BTreeSet::new(),
            starts: 0,
            chain: Vec::new(),
        };
        for bot in 0..bots {
            let (disk, backup, events) = Default::default();
            world.bots.push(LedgerBot {
                ledger: None,
                disk,
                backup,
                group: 0,
                skew: 0,
                events,
                habit: None,
                writes_left: None,
            });
            world.begin(
                bot,
                if bot < founders {
                    Journal::New
                } else {
                    Journal::Lost
                },
            );
        }
        world
    }

    pub(super) fn clock(&self, bot: usize) -> UnixMillis {
        UnixMillis((DAWN + self.now).saturating_add_signed(self.bots[bot].skew))
    }

    fn seed(&mut self) -> [u8; 32] {
        self.starts += 1;
        crate::crypto::sha256(&[&self.starts.to_be_bytes()])
    }

    /// Starts a bot without records.
    pub(super) fn begin(&mut self, bot: usize, journal: Journal) {
        let (seed, now) = (self.seed(), self.clock(bot));
        let ledger = Ledger::new(
            Arc::new(InsecureCrypto),
            identity(bot),
            &self.genesis,
            journal,
            seed,
            now,
        );
        self.bots[bot].disk.clear();
        self.bots[bot].ledger = Some(ledger);
        self.ledger(bot).weakness = self.weakness;
        self.attend(bot);
    }

    pub(super) fn stop(&mut self, bot: usize) {
        self.bots[bot].ledger = None;
        self.relink();
    }

    pub(super) fn start(&mut self, bot: usize) {
        let (seed, now, disk) = (self.seed(), self.clock(bot), self.bots[bot].disk.clone());
        let ledger = Ledger::restore(Arc::new(InsecureCrypto), identity(bot), seed, now, disk)
            .expect("good records");
        self.bots[bot].ledger = Some(ledger);
        self.ledger(bot).weakness = self.weakness;
        self.attend(bot);
        self.relink();
    }

    pub(super) fn back_up(&mut self, bot: usize) {
        self.bots[bot].backup = self.bots[bot].disk.clone();
    }

    /// Starts a bot from its last copy.
    pub(super) fn bring_back(&mut self, bot: usize) {
        self.stop(bot);
        self.bots[bot].disk = self.bots[bot].backup.clone();
        if self.bots[bot].disk.is_empty() {
            self.begin(bot, Journal::Lost)
        } else {
            self.start(bot)
        }
        self.relink();
    }

    fn can_link(&self, one: usize, other: usize) -> bool {
        let group = self.bots[one].group;
        let is_up =
            |bot: &usize| self.bots[*bot].ledger.is_some() && self.bots[*bot].group == group;
        let is_member = |bot: &usize| is_up(bot) && self.newest.get(&id(*bot)).is_some();
        let is_first = || {
            (0..self.bots.len())
                .find(is_member)
                .is_some_and(|first| first == one || first == other)
        };
        // Everybody visits everybody else for an hour a day.
        let is_visiting = || (one + other) as u64 % 24 == self.now / U % 24;
        is_up(&one) && is_up(&other) && (!self.is_star || is_first() || is_visiting())
    }

    /// Links whoever can be linked, and nobody else.
    pub(super) fn relink(&mut self) {
        for (one, other) in
            (0..self.bots.len()).flat_map(|one| (0..one).map(move |other| (one, other)))
        {
            let can = self.can_link(one, other);
            if !can && self.links.remove(&(one, other)) {
                for (from, to) in [(one, other), (other, one)] {
                    if let Some(ledger) = &mut self.bots[from].ledger {
                        ledger.handle_link_down(LinkId(to as u64));
                    }
                    self.mail.retain(|(by, at, _)| (*by, *at) != (from, to));
                }
            }
        }
        for (one, other) in
            (0..self.bots.len()).flat_map(|one| (0..one).map(move |other| (one, other)))
        {
            let can = self.can_link(one, other);
            if can && self.links.insert((one, other)) {
                for (from, to) in [(one, other), (other, one)] {
                    let now = self.clock(from);
                    if let Some(ledger) = &mut self.bots[from].ledger {
                        ledger.handle_link_up(now, LinkId(to as u64), id(to));
                    }
                    self.attend(from);
                }
            }
        }
    }

    pub(super) fn ledger(&mut self, bot: usize) -> &mut Ledger {
        self.bots[bot].ledger.as_mut().expect("it runs")
    }

    /// Does what a bot asks until it asks nothing.
    pub(super) fn attend(&mut self, bot: usize) {
        while let Some(ledger) = &mut self.bots[bot].ledger {
            let Some(action) = ledger.poll() else { break };
            match action {
                LedgerAction::Persist { .. } if self.bots[bot].writes_left == Some(0) => {
                    self.bots[bot].writes_left = None;
                    self.bots[bot].ledger = None;
                }
                LedgerAction::Persist { write, key, value } => {
                    self.bots[bot].writes_left = self.bots[bot].writes_left.map(|left| left - 1);
                    assert!(key.len() <= 64, "{key:?}");
                    let disk = &mut self.bots[bot].disk;
                    if value.is_empty() {
                        drop(disk.remove(&key))
                    } else {
                        drop(disk.insert(key, value))
                    }
                    self.ledger(bot).persisted(write);
                }
                LedgerAction::HasMessages(link) => {
                    let to = link.0 as usize;
                    while let Some(message) = self.ledger(bot).next_message(link) {
                        let mut out = BytesMut::new();
                        message.encode(&mut out);
                        assert_eq!(LedgerMessage::decode(&out.freeze()).as_ref(), Ok(&message));
                        self.mail.push_back((bot, to, message));
                    }
                }
                LedgerAction::Notify(event) => {
                    self.follow(bot, &event);
                    self.bots[bot].events.push(event);
                }
            }
        }
    }

    /// There is one header for each height, whoever tells it.
    fn follow(&mut self, bot: usize, event: &LedgerEvent) {
        assert!(!matches!(event, LedgerEvent::Forked(_)), "{bot}: {event:?}");
        match event {
            LedgerEvent::Height(header) if !self.liars.contains(&bot) => {
                let (at, bytes) = (header.height.0 as usize - 1, Bytes::from(header.to_bytes()));
                if at == self.chain.len() {
                    self.chain.push(bytes.clone());
                    self.newest = self.ledger(bot).state().clone();
                }
                assert_eq!(self.chain[at], bytes, "two headers for height {}", at + 1);
            }
            LedgerEvent::Proposed(question) => {
                if let Some(answer) = self.bots[bot].habit {
                    let _ = self.vote(bot, &question.id, answer);
                }
            }
            _ => {}
        }
    }

    fn deliver(&mut self) {
        // What goes round and round would never end.
        for _ in 0..100_000 {
            let Some((from, to, message)) = self.mail.pop_front() else {
                return;
            };
            let now = self.clock(to);
            if self.liars.contains(&to) {
                self.lie(to, &message);
            }
            let Some(ledger) = &mut self.bots[to].ledger else {
                continue;
            };
            let result = ledger.handle_message(now, LinkId(from as u64), message);
            let is_fault = matches!(result, Err(Refusal::Forged | Refusal::Layout));
            assert!(!is_fault, "{to} of {from}: {result:?}");
            self.attend(to);
        }
        panic!("they talk without end at {}", self.now);
    }

    /// Whatever is offered it agrees to, and commits to it; to some it says so and to others not.
    fn lie(&mut self, liar: usize, message: &LedgerMessage) {
        let LedgerMessage::Statements(statements) = message else {
            return;
        };
        let Some(ledger) = &self.bots[liar].ledger else {
            return;
        };
        let (state, signer) = (
            ledger.state().clone(),
            InsecureCrypto.signer(identity(liar).seed()),
        );
        for offer in statements
            .iter()
            .filter_map(|bytes| Statement::read(state.community(), bytes.clone()).ok())
        {
            let Body::PrePrepare { view, header, .. } = *offer.body() else {
                continue;
            };
            let later = View(view.0 + 1);
            let said = [
                Body::Prepare { view, header },
                Body::Commit { view, header },
                Body::ViewChange {
                    view: later,
                    locked: None,
                },
                Body::ViewChange {
                    view: later,
                    locked: Some((view, header)),
                },
            ];
            for body in said {
                let said =
                    Statement::new(state.community(), id(liar), offer.place(), body, &*signer);
                let bytes = said.expect("in order").bytes().clone();
                for to in 0..self.bots.len() {
                    let is_linked = self.links.contains(&(liar.max(to), liar.min(to)));
                    if is_linked && self.random.below(3) > 0 {
                        self.mail.push_back((
                            liar,
                            to,
                            LedgerMessage::Statements([bytes.clone()].into()),
                        ));
                    }
                }
            }
        }
    }

    /// Lets some time pass.
    pub(super) fn run(&mut self, span: u64) {
        let end = self.now + span;
        self.deliver();
        while self.now < end {
            self.now += STEP;
            for bot in 0..self.bots.len() {
                let now = self.clock(bot);
                let Some(ledger) = &mut self.bots[bot].ledger else {
                    continue;
                };
                if ledger.wake_at() <= now {
                    ledger.handle_tick(now);
                    self.attend(bot);
                }
            }
            self.deliver();
            if self.is_star {
                // Where the first one is out, the others look for another.
                self.relink();
            }
        }
    }

    /// Runs until something holds; whether it did in this time.
    pub(super) fn until(&mut self, within: u64, holds: impl Fn(&mut Self) -> bool) -> bool {
        let end = self.now + within;
        while self.now < end {
            if holds(self) {
                return true;
            }
            self.run(U / 4);
        }
        holds(self)
    }

    /// All honest bots are at one height, where this holds for its state.
    pub(super) fn all(&mut self, holds: impl Fn(&LedgerState) -> bool) -> bool {
        let honest = (0..self.bots.len()).filter(|bot| !self.liars.contains(bot));
        let states: Vec<&LedgerState> = honest
            .filter_map(|bot| Some(self.bots[bot].ledger.as_ref()?.state()))
            .collect();
        states
            .iter()
            .all(|state| *state == states[0] && holds(state))
    }

    pub(super) fn propose(&mut self, bot: usize, ask: Ask) -> Result<StatementId, WishError> {
        let now = self.clock(bot);
        self.ledger(bot).propose(now, ask, Bytes::new())
    }

    pub(super) fn vote(
        &mut self,
        bot: usize,
        question: &StatementId,
        answer: Vote,
    ) -> Result<(), WishError> {
        let now = self.clock(bot);
        self.ledger(bot).vote(now, question, answer)
    }

    pub(super) fn ask(&mut self, bot: usize, ask: Ask) -> StatementId {
        let asked = self.propose(bot, ask).expect("it can be asked");
        self.attend(bot);
        asked
    }

    pub(super) fn admit(&mut self, by: usize, key: usize) -> StatementId {
        let application = application(self.ledger(by).state(), key, by);
        self.ask(by, Ask::Admit(application))
    }

    pub(super) fn everybody_says(&mut self, answer: Vote) {
        self.bots
            .iter_mut()
            .for_each(|bot| bot.habit = Some(answer));
    }
}
