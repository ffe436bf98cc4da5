//! Measures the traffic and CPU time per member of one membership decision in a large community,
//! from the proposal to the committed block.
//!
//! The ledger state machines run in virtual time with [`InsecureCrypto`], and are linked as a tree.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use interbot::crypto::CryptoProvider;
use interbot::protocol::ledger::{
    Application, Ask, Body, Certificate, Change, ContentsId, Decision, Founding, Header, Journal,
    Ledger, LedgerAction, LedgerMessage, LedgerState, Preset, Refusal, Rules, Statement,
    StatementId, View, Vote, Whole,
};
use interbot::sim::InsecureCrypto;
use interbot::{BotId, Genesis, Identity, LedgerEvent, LinkId, UnixMillis};

use super::{seed, timing};

/// The number of children of each inner node in the tree topology that connects the simulated
/// members.
const CHILDREN: usize = 8;
/// The maximum number of founding members in the benchmark's genesis block. Any others are admitted
/// in the next block.
const FOUNDERS: usize = 100;

fn identity(n: usize) -> Identity {
    Identity::from_seed(seed(n))
}

fn id(n: usize) -> BotId {
    identity(n).id()
}

/// Returns the encoded commit certificate of a ledger block that admits all remaining members as
/// voters at once. This is a benchmark shortcut that real votes could not produce.
fn bulk_admission(state: &LedgerState, members: usize) -> Bytes {
    let admit = |n| {
        let change = Some(Change::Admitted(id(n)));
        Decision {
            question: StatementId([1; 32]),
            author: id(0),
            change,
        }
    };
    let mut activations: Vec<_> = (FOUNDERS..members).map(|n| (id(n), [1; 16])).collect();
    activations.sort_unstable();
    let header = Header {
        height: state.place().height.next(),
        previous: state.place().header,
        date: UnixMillis(0),
        contents: ContentsId([1; 32]),
        decisions: (FOUNDERS..members).map(admit).collect(),
        silent: Vec::new(),
        activations,
    };
    let body = Body::Commit {
        view: View(0),
        header: header.id(state.community()),
    };
    let commit = |n: usize| {
        let signer = InsecureCrypto.signer(&seed(n));
        let statement = Statement::new(
            state.community(),
            id(n),
            state.place(),
            body.clone(),
            &*signer,
        );
        (
            id(n),
            statement
                .expect("a commit is within the size limit")
                .signature(),
        )
    };
    let commits: Vec<_> = (0..FOUNDERS.min(members)).map(commit).collect();
    let commits = commits.iter().map(|(key, signature)| (key, signature));
    Certificate::new(header, View(0), state, commits)
        .expect("a quorum has signed")
        .to_bytes()
        .into()
}

/// A simulated network of all members' ledger state machines, connected without latency. A link's
/// id is the peer's index.
struct Network {
    /// The virtual time in milliseconds.
    now: u64,
    ledgers: Vec<Ledger>,
    /// Ledger messages that have been sent but not yet delivered, as `(sender, receiver, message)`.
    in_flight: VecDeque<(usize, usize, LedgerMessage)>,
    frames: u64,
    bytes: u64,
    /// The number of signed ledger statements, such as proposals and votes, sent over all links
    /// together.
    statements: u64,
}

impl Network {
    /// Performs the pending actions of one simulated member's ledger, and makes that member vote
    /// yes on every proposal.
    fn drain(&mut self, index: usize) {
        while let Some(action) = self.ledgers[index].poll() {
            match action {
                LedgerAction::Persist { write, .. } => self.ledgers[index].persisted(write),
                LedgerAction::HasMessages(link) => {
                    while let Some(message) = self.ledgers[index].next_message(link) {
                        let mut out = BytesMut::new();
                        message.encode(&mut out);
                        self.frames += 1;
                        self.bytes += out.len() as u64;
                        if let LedgerMessage::Statements(statements) = &message {
                            self.statements += statements.len() as u64;
                        }
                        self.in_flight.push_back((index, link.0 as usize, message));
                    }
                }
                LedgerAction::Notify(LedgerEvent::Proposed(proposal)) => {
                    self.ledgers[index]
                        .vote(UnixMillis(self.now), &proposal.id, Vote::Yes)
                        .expect("the proposal is open");
                }
                LedgerAction::Notify(_) => {}
            }
        }
    }

    /// Delivers ledger messages between the simulated members until none is in flight.
    fn deliver(&mut self) {
        while let Some((from, to, message)) = self.in_flight.pop_front() {
            let result =
                self.ledgers[to].handle_message(UnixMillis(self.now), LinkId(from as u64), message);
            // Signatures that arrive after the quorum is complete are refused as unwanted.
            assert!(
                matches!(result, Ok(()) | Err(Refusal::Unwanted)),
                "{to} rejected a message from {from}: {result:?}"
            );
            self.drain(to);
        }
    }
}

/// Simulates a unanimous vote of `members` members to admit an applicant, and prints the traffic
/// and CPU time per member.
pub(crate) fn report(members: usize) {
    let founders = FOUNDERS.min(members);
    let founding = Founding {
        rules: Rules::preset(Preset::Bft),
        nonce: [1; 16],
        text: Bytes::new(),
        founders: (0..founders).map(id).collect(),
    };
    let sign = |n| (id(n), founding.sign(&*InsecureCrypto.signer(&seed(n))));
    let signatures: Vec<_> = (0..founders).map(sign).collect();
    let genesis =
        Genesis::new(founding, &signatures, &InsecureCrypto).expect("all founders have signed");
    let start = |n| {
        Ledger::new(
            Arc::new(InsecureCrypto),
            &identity(n),
            &genesis,
            Journal::New,
            seed(n),
            UnixMillis(0),
        )
    };
    let ledgers = (0..members).map(start).collect();
    let mut net = Network {
        now: 0,
        ledgers,
        in_flight: VecDeque::new(),
        frames: 0,
        bytes: 0,
        statements: 0,
    };
    if members > founders {
        let bytes = bulk_admission(&genesis.state(), members);
        for index in 0..members {
            // Deliver the certificate over a temporary link.
            net.ledgers[index].handle_link_up(UnixMillis(0), LinkId(u64::MAX), id(0));
            let fragment = LedgerMessage::Part {
                whole: Whole::Certificate,
                at: 0,
                of: 1,
                bytes: bytes.clone(),
            };
            net.ledgers[index]
                .handle_message(UnixMillis(0), LinkId(u64::MAX), fragment)
                .expect("the certificate extends the genesis");
            net.ledgers[index].handle_link_down(LinkId(u64::MAX));
            while net.ledgers[index].poll().is_some() {}
        }
    }
    for index in 1..members {
        for (one, other) in [
            ((index - 1) / CHILDREN, index),
            (index, (index - 1) / CHILDREN),
        ] {
            net.ledgers[one].handle_link_up(UnixMillis(0), LinkId(other as u64), id(other));
            net.drain(one);
        }
    }
    net.deliver();
    let before = net.ledgers[0].state().place().height;
    (net.frames, net.bytes, net.statements) = (0, 0, 0);
    let cpu = timing::cpu_nanos();
    let signer = InsecureCrypto.signer(&seed(members));
    let application = Application::new(
        genesis.state().community(),
        id(members),
        id(0),
        Bytes::from_static(b"hello"),
        &*signer,
    );
    net.ledgers[0]
        .propose(UnixMillis(net.now), Ask::Admit(application), Bytes::new())
        .expect("a member may propose");
    net.drain(0);
    net.deliver();
    while net
        .ledgers
        .iter()
        .any(|ledger| ledger.state().place().height == before)
    {
        assert!(
            net.now < 24 * 3_600_000,
            "no block was committed within a day"
        );
        net.now += 60_000;
        for index in 0..members {
            net.ledgers[index].handle_tick(UnixMillis(net.now));
            net.drain(index);
        }
        net.deliver();
    }
    let cpu = timing::cpu_nanos() - cpu;
    let per_member = |total: u64| total as f64 / members as f64;
    println!(
        "figure ledger_decision_n{members}_frames {:.1}",
        per_member(net.frames)
    );
    println!(
        "figure ledger_decision_n{members}_statements {:.1}",
        per_member(net.statements)
    );
    println!(
        "figure ledger_decision_n{members}_kb {:.1}",
        per_member(net.bytes) / 1000.0
    );
    println!(
        "figure ledger_decision_n{members}_cpu_ms {:.2}",
        cpu / 1e6 / members as f64
    );
    println!(
        "figure ledger_decision_n{members}_minutes {}",
        net.now / 60_000
    );
}
