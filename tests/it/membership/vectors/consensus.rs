//! `membership-consensus.json`: gossip items, and traces of one voter (M-24 to M-38).

use std::time::Duration;

use interbot::internal::protocol::membership::consensus::VoteKind::{self, Precommit, Prevote};
use interbot::internal::protocol::membership::*;
use interbot::internal::wire::Codec;
use interbot::membership::*;
use interbot_testkit::vectors::{changed, check, hex, with};
use serde_json::{Value, json};

use super::super::fixture::{Chain, KEYS, key, remove};
use super::super::subject::Subject;
use super::{mixed_order_key, padded};
use Name::{A, B, C};

fn gossip() -> Value {
    let chain = Chain::with_open_proposal();
    let (block, open) = (
        chain.block_by(2),
        chain.open_proposal().expect("one is open"),
    );
    let mut valid = chain.sample_items();
    valid.push((
        "polka with other prevotes and the same id",
        chain.polka_item(1, &[0, 2, 3, 4], &block),
    ));
    valid.push((
        "prevote that is dropped for its round",
        chain.vote_item(Prevote, u32::MAX, 1, None),
    ));

    let other = Chain::new(5, Rules::simple_majority());
    let empty = Block {
        body: BlockBody::Transactions(Vec::new()),
        ..block.clone()
    };
    let invalid = [
        (
            "operation by an outsider",
            GossipItem::Operation(chain.sign_propose(5, remove(9, 0), "")),
        ),
        (
            "operation with a wrong stamp",
            GossipItem::Operation(chain.sign(
                1,
                Operation::Leave {
                    stamp: 1,
                    departure: Departure::Resign,
                },
            )),
        ),
        (
            "operation of another community",
            GossipItem::Operation(other.sign_propose(1, remove(9, 0), "")),
        ),
        (
            "attestation by an outsider",
            chain.attestation_item(5, open),
        ),
        (
            "attestation for an unknown proposal",
            chain.attestation_item(1, ProposalId { number: 2, ..open }),
        ),
        (
            "attestation of another community",
            other.attestation_item(1, open),
        ),
        (
            "join request by an outsider",
            chain.join_item(5, key(9), ""),
        ),
        (
            "join request for a key of mixed order",
            chain.join_item(1, mixed_order_key(), ""),
        ),
        (
            "join request with a line break",
            chain.join_item(1, key(9), "\n"),
        ),
        (
            "join request of another community",
            other.join_item(1, key(9), ""),
        ),
        (
            "block proposal with its round as the valid round",
            chain.proposal_item(1, Some(1), &block),
        ),
        (
            "block proposal of an invalid block",
            chain.proposal_item(0, None, &empty),
        ),
        (
            "block proposal of a recovery block",
            chain.proposal_item(0, None, &chain.recovery(&[1]).block),
        ),
        (
            "prevote of another community",
            other.vote_item(Prevote, 0, 1, None),
        ),
        (
            "polka with q - 1 prevotes",
            chain.polka_item(0, &[1, 2, 3], &block),
        ),
        (
            "polka with q + 1 prevotes",
            chain.polka_item(0, &[0, 1, 2, 3, 4], &block),
        ),
    ];
    // The item tag, message tag, step, round, nil and voter index precede the signature.
    let vote = chain.vote_item(Prevote, 0, 1, None).encoded();
    let edited = [
        ("item tag 4", changed(&vote, 0, 4)),
        ("consensus message tag 3", changed(&vote, 1, 3)),
        ("vote with step 0", changed(&vote, 2, 0)),
        ("prevote presented as a precommit", changed(&vote, 2, 2)),
        (
            "prevote presented for another round",
            with(&vote, 3, &1_u32.to_be_bytes()),
        ),
        (
            "prevote presented for another validator",
            changed(&vote, 9, 2),
        ),
        ("prevote with a validator index of n", changed(&vote, 9, 5)),
        ("prevote with a trailing byte", padded(&vote)),
    ];

    let valid = valid
        .into_iter()
        .map(|(name, item)| (name, item.encoded(), Some(item.id())));
    let invalid = invalid
        .map(|(name, item)| (name, item.encoded()))
        .into_iter()
        .chain(edited);
    let items = valid.chain(invalid.map(|(name, bytes)| (name, bytes, None))).map(|(name, bytes, id)| {
        let verdict = Subject::new(&chain, 0).offer(bytes.clone());
        assert_eq!(verdict.is_ok(), id.is_some(), "{name}: {verdict:?}");
        json!({ "name": name, "item": hex(&bytes), "result": id.map(|id| json!({ "id": hex(&id.0) })) })
    });
    let blocks: Value = chain
        .ledger
        .blocks_after(0)
        .map(|committed| hex(&committed.encoded()))
        .collect();
    json!({ "genesis": hex(&chain.ledger.genesis().encoded()), "blocks": blocks, "seed": hex(&KEYS[0].0), "items": items.collect::<Value>() })
}

/// Records the inputs and results of one voter at height 1.
struct Trace {
    chain: Chain,
    subject: Subject,
    steps: Vec<Value>,
}

/// The name of a block, for which A, B and C have one proposal by key 1, 2 and 3.
#[derive(Clone, Copy, Debug)]
enum Name {
    A = 1,
    B,
    C,
}

impl Trace {
    fn record(name: &str, voters: usize, local: usize, script: fn(&mut Self)) -> Value {
        let chain = Chain::new(voters, Rules::default());
        let mut trace = Self {
            subject: Subject::new(&chain, local),
            chain,
            steps: Vec::new(),
        };
        script(&mut trace);
        assert_eq!(trace.subject.ledger().tip().height, 1, "{name}");
        let genesis = trace.chain.ledger.genesis().encoded();
        json!({ "name": name, "genesis": hex(&genesis), "seed": hex(&KEYS[local].0), "steps": trace.steps })
    }

    /// Completes `step` with what the voter has done since the previous one.
    fn push(&mut self, mut step: Value) {
        let signed: Value = self
            .subject
            .signed
            .drain(..)
            .map(|message| hex(&message.encoded()))
            .collect();
        let announced = self
            .subject
            .sent
            .iter()
            .rev()
            .find_map(|(_, message)| match message {
                MembershipMessage::Status { round, .. } => Some(*round),
                _ => None,
            });
        step["result"] = match self.subject.ledger().blocks_after(0).next() {
            Some(CommittedBlock { block, certificate }) => {
                let round = certificate.as_ref().map(|certificate| certificate.round);
                json!({ "signed": signed, "round": round, "committed": hex(&block.id().0) })
            }
            None => json!({ "signed": signed, "round": announced }),
        };
        self.steps.push(step);
    }

    fn receive(&mut self, name: String, item: &GossipItem) {
        assert_eq!(self.subject.offer(item.encoded()), Ok(()), "{name}");
        self.push(json!({ "name": name, "item": hex(&item.encoded()) }));
    }

    fn block(&self, name: Name) -> Block {
        self.chain.block_by(name as usize)
    }

    fn operation(&mut self, name: Name) {
        let signed = self.chain.sign_propose(name as usize, remove(9, 0), "");
        self.receive(
            format!("the operation of block {name:?}"),
            &GossipItem::Operation(signed),
        );
    }

    fn proposal(&mut self, round: u32, valid_round: Option<u32>, name: Name) {
        let suffix = valid_round
            .map(|round| format!(" with valid round {round}"))
            .unwrap_or_default();
        let item = self
            .chain
            .proposal_item(round, valid_round, &self.block(name));
        self.receive(
            format!("round {round}: proposal of {name:?}{suffix}"),
            &item,
        );
    }

    fn votes(&mut self, kind: VoteKind, round: u32, voters: &[usize], name: Option<Name>) {
        let verb = if kind == Prevote {
            "prevotes"
        } else {
            "precommits"
        };
        let value = name.map_or("nil".into(), |name| format!("{name:?}"));
        for &voter in voters {
            let item = self.chain.vote_item(
                kind,
                round,
                voter,
                name.map(|name| self.block(name)).as_ref(),
            );
            self.receive(
                format!("round {round}: validator {voter} {verb} {value}"),
                &item,
            );
        }
    }

    fn wait(&mut self, name: &str, millis: u64) {
        self.subject.wait(Duration::from_millis(millis));
        self.push(json!({ "name": name, "wait": millis }));
    }

    /// Waits for a timer in two steps, which fix the millisecond at which it expires.
    fn expire(&mut self, timer: &str, millis: u64) {
        self.wait(&format!("the {timer} timer runs"), millis - 1);
        self.wait(&format!("the {timer} timer expires"), 1);
    }

    fn restart(&mut self) {
        self.subject.restart();
        self.push(json!({ "name": "restart", "restart": true }));
    }
}

fn first_round(t: &mut Trace) {
    t.operation(B);
    t.votes(Prevote, 0, &[0], Some(B));
    t.restart();
    // The prevote came after the voter's last message, so it was not logged.
    t.votes(Prevote, 0, &[2, 0], Some(B));
    t.votes(Precommit, 0, &[0, 3], Some(B));
}

fn six_rounds(t: &mut Trace) {
    // Round 0 starts with an operation and not with a vote. Its leader is silent.
    t.votes(Prevote, 0, &[2], None);
    t.wait("the validator is idle", 10_000);
    t.operation(A);
    t.expire("propose", 2000);
    t.votes(Prevote, 0, &[3], None);
    t.votes(Precommit, 0, &[2, 3], None);
    t.expire("precommit", 500);
    // In round 1 the voter locks A, but the others do not.
    t.proposal(1, None, A);
    t.votes(Prevote, 1, &[1, 2], Some(A));
    t.votes(Precommit, 1, &[1, 2], None);
    t.expire("precommit", 1000);
    // In round 2 the lock makes it prevote nil.
    t.proposal(2, None, B);
    t.votes(Prevote, 2, &[1], Some(B));
    t.votes(Prevote, 2, &[2], None);
    t.expire("prevote", 1500);
    t.restart();
    // Two distinct voters move it to round 3, which it leads with the lock from its log.
    t.votes(Prevote, 3, &[1], None);
    t.votes(Precommit, 3, &[1, 2], None);
    // Round 5 is too far ahead.
    t.votes(Prevote, 5, &[1, 2], None);
    // In round 4 a later polka releases the lock. It has a second prevote of voter 2.
    t.votes(Prevote, 4, &[1, 2], Some(B));
    t.proposal(4, Some(2), B);
    let polka = t.chain.polka_item(2, &[1, 2, 3], &t.block(B));
    t.receive(
        "round 2: polka for B by validators 1, 2 and 3".into(),
        &polka,
    );
    // In round 5 an earlier polka does not release the lock, and round 4 decides after all.
    t.votes(Precommit, 5, &[1, 2], None);
    t.proposal(5, Some(1), A);
    t.votes(Precommit, 4, &[1, 2], Some(B));
}

fn equivocation(t: &mut Trace) {
    for name in [A, B, C] {
        t.proposal(0, None, name);
    }
    t.votes(Prevote, 0, &[1], None);
    t.votes(Prevote, 0, &[1, 2], Some(A));
    t.votes(Precommit, 0, &[1, 2, 3], Some(B));
}

fn late_polka(t: &mut Trace) {
    t.proposal(0, None, A);
    t.votes(Prevote, 0, &[1], Some(A));
    t.votes(Prevote, 0, &[3], None);
    t.expire("prevote", 500);
    t.votes(Prevote, 0, &[0], Some(A));
    t.votes(Precommit, 0, &[0, 1], None);
    t.expire("precommit", 500);
    t.votes(Prevote, 1, &[0, 1], Some(A));
    t.votes(Precommit, 1, &[0, 1], Some(A));
}

fn three_voters(t: &mut Trace) {
    t.operation(A);
    t.votes(Prevote, 1, &[1, 2], Some(A));
    t.expire("propose", 3000);
    t.proposal(1, None, A);
    t.votes(Precommit, 1, &[1], Some(A));
}

#[test]
fn membership_consensus_matches_test_vectors() {
    let traces = [
        Trace::record(
            "the leader restarts, and commits in round 0",
            4,
            1,
            first_round,
        ),
        Trace::record(
            "six rounds with timeouts, locks and a restart",
            4,
            0,
            six_rounds,
        ),
        Trace::record("the leader equivocates", 4, 0, equivocation),
        Trace::record("a late polka sets the valid value", 4, 2, late_polka),
        Trace::record(
            "one of three validators cannot skip a round",
            3,
            0,
            three_voters,
        ),
    ];
    check(
        "membership-consensus.json",
        &json!({ "gossip": gossip(), "traces": traces }),
    );
}
