//! `membership-ledgers.json`: thresholds, geneses, and ledgers with their states (M-1 to M-23).

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use interbot::crypto::RustCrypto;
use interbot::internal::protocol::membership::consensus::{Statement, VoteKind};
use interbot::internal::protocol::membership::*;
use interbot::internal::wire::Codec;
use interbot::membership::Choice::{No, Yes};
use interbot::membership::MemberRole::{Learner, Reader, Voter};
use interbot::membership::*;
use interbot::{BotId, UnixMillis};
use interbot_testkit::vectors::{changed, check, hex, with};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::super::fixture::{Chain, KEYS, key, number_of, remove, set_role, signatures, signer};
use super::super::subject::Subject;
use super::{mixed_order_key, padded};

/// Returns the default rules after `edit`.
fn rules(edit: impl FnOnce(&mut Rules)) -> Rules {
    let mut rules = Rules::default();
    edit(&mut rules);
    rules
}

fn thresholds() -> Vec<Value> {
    let presets = [
        ("default", Rules::default()),
        ("simple majority", Rules::simple_majority()),
        (
            "fixed threshold, X = 75, N = 5",
            Rules::fixed_threshold(75, 5),
        ),
    ];

    let mut vectors = Vec::new();
    for (name, rules) in presets {
        for n in [1, 2, 3, 4, 5, 6, 7, 10, 100] {
            let thresholds = rules.thresholds(n);
            let result = json!({ "f": thresholds.max_faulty, "q": thresholds.quorum, "minimum": thresholds.min_yes });
            vectors.push(
                json!({ "name": name, "rules": hex(&rules.encoded()),  "n": n, "result": result }),
            );
        }
    }
    vectors
}

/// Encodes and signs a genesis without validating it. A founder is a key number and a name.
fn raw_genesis(rules: &[u8], description: &[u8], founders: &[(usize, &str)]) -> Vec<u8> {
    let entries: Vec<(BotId, String)> = founders
        .iter()
        .map(|&(number, name)| (key(number), name.into()))
        .collect();
    let draft = [
        rules,
        &[7; 16],
        &description.to_vec().encoded(),
        &entries.encoded(),
    ]
    .concat();
    let community = Sha256::digest([&b"interbot genesis 2\0"[..], &draft].concat());
    let message = [&b"interbot founder 1\0"[..], &community[..]].concat();
    let signatures: Vec<Signature> = founders
        .iter()
        .map(|(number, _)| signer(*number).sign(&message))
        .collect();
    [draft, signatures.encoded()].concat()
}

fn geneses() -> Vec<Value> {
    let default = Rules::default().encoded();
    let with_rules = |edit: fn(&mut Rules)| raw_genesis(&rules(edit).encoded(), b"", &[(0, "")]);
    let with_founders = |founders: &[(usize, &str)]| raw_genesis(&default, b"", founders);
    let with_description = |description: &[u8]| raw_genesis(&default, description, &[(0, "")]);
    let pair = raw_genesis(&default, b"#rust bots", &[(0, "ann"), (1, "bob")]);
    let end = pair.len();
    let crowd: Vec<_> = (0..101).map(|number| (number, "")).collect();
    let cases = [
        ("two founders", true, pair.clone()),
        (
            "the longest texts",
            true,
            raw_genesis(&default, &[b'd'; 256], &[(0, &"é".repeat(16))]),
        ),
        (
            "the neighbours of forbidden characters",
            true,
            with_description(" ~\u{a0}\u{2027}\u{202f}\u{2065}\u{206a}".as_bytes()),
        ),
        (
            "W of 1 s",
            true,
            with_rules(|rules| rules.voting_period = Duration::from_secs(1)),
        ),
        (
            "W of 366 days",
            true,
            with_rules(|rules| rules.voting_period = Duration::from_hours(366 * 24)),
        ),
        (
            "X of 51",
            true,
            with_rules(|rules| rules.early_threshold = Some(51)),
        ),
        (
            "X and N of 100",
            true,
            with_rules(|rules| *rules = Rules::fixed_threshold(100, 100)),
        ),
        (
            "W of 999 ms",
            false,
            with_rules(|rules| rules.voting_period = Duration::from_millis(999)),
        ),
        (
            "W of 366 days and 1 ms",
            false,
            with_rules(|rules| rules.voting_period = Duration::from_millis(366 * 86_400_000 + 1)),
        ),
        (
            "X of 50",
            false,
            with_rules(|rules| rules.early_threshold = Some(50)),
        ),
        (
            "X of 101",
            false,
            with_rules(|rules| rules.early_threshold = Some(101)),
        ),
        (
            "min_yes of 0",
            false,
            with_rules(|rules| rules.min_yes = Some(0)),
        ),
        ("N of 0", false, with_rules(|rules| rules.min_available = 0)),
        (
            "N of 101",
            false,
            with_rules(|rules| rules.min_available = 101),
        ),
        (
            "max_entries of 0",
            false,
            with_rules(|rules| rules.max_entries = 0),
        ),
        (
            "max_bytes of 0",
            false,
            with_rules(|rules| rules.max_bytes = 0),
        ),
        (
            "fault model 2",
            false,
            raw_genesis(&changed(&default, 10, 2), b"", &[(0, "")]),
        ),
        (
            "an option with tag 2",
            false,
            raw_genesis(&changed(&default, 11, 2), b"", &[(0, "")]),
        ),
        (
            "a flag of 2",
            false,
            raw_genesis(&changed(&default, 16, 2), b"", &[(0, "")]),
        ),
        (
            "version 0",
            false,
            with_rules(|rules| rules.protocol_version = 0),
        ),
        (
            "version 2",
            false,
            with_rules(|rules| rules.protocol_version = 2),
        ),
        ("version 2 with another layout", false, vec![0, 2, 0xff]),
        ("no founder", false, with_founders(&[])),
        ("101 founders", false, with_founders(&crowd)),
        (
            "founders out of order",
            false,
            with_founders(&[(1, ""), (0, "")]),
        ),
        ("a founder twice", false, with_founders(&[(0, ""), (0, "")])),
        (
            "a name of 17 characters and 34 bytes",
            false,
            with_founders(&[(0, &"é".repeat(17))]),
        ),
        (
            "a description of 257 bytes",
            false,
            with_description(&[b'd'; 257]),
        ),
        ("invalid UTF-8", false, with_description(&[0xc0, 0xaf])),
        ("a tab", false, with_description(b"\t")),
        ("U+009F", false, with_description("\u{9f}".as_bytes())),
        ("U+202E", false, with_description("\u{202e}".as_bytes())),
        ("U+2066", false, with_description("\u{2066}".as_bytes())),
        (
            "a missing signature",
            false,
            changed(&pair[..end - 64], end - 129, 1),
        ),
        (
            "swapped signatures",
            false,
            [
                &pair[..end - 128],
                &pair[end - 64..],
                &pair[end - 128..end - 64],
            ]
            .concat(),
        ),
        ("a trailing byte", false, padded(&pair)),
    ];
    let to_json = |(name, is_valid, bytes): (&str, bool, Vec<u8>)| {
        let decoded = Genesis::from_bytes(&bytes, &RustCrypto);
        let result = decoded.clone().ok().map(|genesis| {
            let community = genesis.community();
            json!({ "community_id": hex(community.as_bytes()), "genesis_id": hex(&Ledger::new(genesis).tip().id.0) })
        });
        assert_eq!(result.is_some(), is_valid, "{name}");
        let mut vector = json!({ "name": name, "genesis": hex(&bytes), "result": result });
        if let Err(InvalidGenesis::UnsupportedVersion(version)) = decoded {
            vector["needs_version"] = version.into();
        }
        vector
    };
    cases.into_iter().map(to_json).collect()
}

/// Returns `state` in the format of the vectors.
fn state_to_json(state: &MembershipState) -> Value {
    let members = state.members().map(|(key, member)| {
        let since = if member.status.is_voter() {
            member.voter_since
        } else {
            0
        };
        let cutoff = member
            .cutoff
            .map(|cutoff| format!(":{}", cutoff.0))
            .unwrap_or_default();
        let status = if member.status.is_voter() {
            "validator"
        } else {
            member.status.name()
        };
        format!(
            "{} {status}{cutoff} {} {since} {}",
            number_of(&key),
            member.stamp,
            member.name
        )
    });
    let former = state
        .former_members()
        .map(|(key, former)| format!("{} {} {}", number_of(&key), former.cutoff.0, former.height));
    let proposals = state.proposal_slots().map(|proposal| {
        let (id, state) = (proposal.id, if proposal.is_void { "void" } else { "open" });
        let mut line = format!(
            "{} {} {} {state}",
            id.number,
            hex(&id.hash.0),
            number_of(&proposal.author)
        );
        for (key, vote) in &proposal.votes {
            line += &format!(
                " {}:{}:{}",
                number_of(key),
                if vote.choice == Yes { "yes" } else { "no" },
                vote.revision
            );
        }
        line
    });
    json!({
        "block_id": hex(&state.tip().id.0),
        "branch_id": hex(&state.branch().0),
        "rules": hex(&state.rules().encoded()),
        "members": members.collect::<Value>(),
        "former_members": former.collect::<Value>(),
        "proposals": proposals.collect::<Value>(),
    })
}

/// A [`Chain`] that records each block that is tried on it, with the result.
struct Recorder {
    chain: Chain,
    blocks: Vec<Value>,
}

impl Deref for Recorder {
    type Target = Chain;

    fn deref(&self) -> &Chain {
        &self.chain
    }
}

impl DerefMut for Recorder {
    fn deref_mut(&mut self) -> &mut Chain {
        &mut self.chain
    }
}

impl Recorder {
    /// Runs `script` on a new community, and returns the vector of its ledger.
    fn record(name: &str, founders: usize, rules: Rules, script: fn(&mut Self)) -> Value {
        let mut recorder = Self {
            chain: Chain::new(founders, rules),
            blocks: Vec::new(),
        };
        script(&mut recorder);
        json!({ "name": name, "genesis": hex(&recorder.ledger.genesis().encoded()), "blocks": recorder.blocks })
    }

    #[track_caller]
    fn accept_block(&mut self, name: &str, committed: CommittedBlock) {
        let (before, bytes) = (state_to_json(self.ledger.state()), committed.encoded());
        self.append(CommittedBlock::decode_exact(&bytes).expect("a canonical encoding"));
        let mut changes = state_to_json(self.ledger.state());
        changes
            .as_object_mut()
            .expect("an object")
            .retain(|field, value| before[field] != *value);
        self.blocks
            .push(json!({ "name": name, "block": hex(&bytes), "result": changes }));
    }

    #[track_caller]
    fn refuse_bytes(&mut self, name: &str, bytes: &[u8]) {
        if let Ok(committed) = CommittedBlock::decode_exact(bytes) {
            let result = self.ledger.append_below_checkpoint(committed, &RustCrypto);
            assert!(result.is_err(), "{name}");
        }
        self.blocks
            .push(json!({ "name": name, "block": hex(bytes), "result": null }));
    }

    /// Certifies the block under construction, which must be valid.
    #[track_caller]
    fn accept(&mut self, name: &str) {
        let block = self.take_block();
        self.accept_block(name, self.certify(block));
    }

    /// Certifies the block under construction, which must be invalid.
    #[track_caller]
    fn refuse(&mut self, name: &str) {
        let block = self.take_block();
        self.refuse_bytes(name, &self.certify(block).encoded());
    }
}

fn certificates(c: &mut Recorder) {
    c.refuse("no transaction");
    c.propose(0, remove(9, 0));
    c.activate(1);
    c.refuse("an invalid transaction after a valid one");

    let proposal = c.propose(0, set_role(4, Voter, "eve"));
    let (block, state) = (c.take_block(), c.ledger.state().clone());
    let tip = state.tip();
    for (name, parent) in [
        ("a wrong parent height", Checkpoint { height: 1, ..tip }),
        (
            "a wrong parent id",
            Checkpoint {
                id: block.id(),
                ..tip
            },
        ),
    ] {
        c.refuse_bytes(
            name,
            &c.certify(Block {
                parent,
                ..block.clone()
            })
            .encoded(),
        );
    }
    let certified = |indices: &[usize], statement: Statement, parent: BlockId| {
        let signatures = signatures(
            &state,
            indices.iter().copied(),
            &statement.signed_bytes(parent),
        );
        CommittedBlock {
            block: block.clone(),
            certificate: Some(Certificate {
                round: 7,
                signatures,
            }),
        }
    };
    let (precommit, quorum) = (Statement::precommit(7, block.id()), &[0, 2, 3]);
    let valid = certified(quorum, precommit, tip.id);
    for (name, committed) in [
        (
            "no certificate",
            CommittedBlock {
                certificate: None,
                ..valid.clone()
            },
        ),
        ("q - 1 precommits", certified(&[0, 2], precommit, tip.id)),
        (
            "q + 1 precommits",
            certified(&[0, 1, 2, 3], precommit, tip.id),
        ),
        (
            "precommits of another round",
            certified(quorum, Statement::precommit(6, block.id()), tip.id),
        ),
        (
            "precommits for another block",
            certified(quorum, Statement::precommit(7, tip.id), tip.id),
        ),
        (
            "precommits above another parent",
            certified(quorum, precommit, block.id()),
        ),
        (
            "prevotes",
            certified(
                quorum,
                Statement::vote(VoteKind::Prevote, 7, Some(block.id())),
                tip.id,
            ),
        ),
    ] {
        c.refuse_bytes(name, &committed.encoded());
    }
    let bytes = valid.encoded();
    // The encoding ends with the entries of the signature map, which have 66 bytes each.
    let (second, third) = (bytes.len() - 132, bytes.len() - 66);
    c.refuse_bytes(
        "one precommit twice",
        &with(&bytes, third, &bytes[second..third]),
    );
    c.refuse_bytes(
        "precommits out of order",
        &[&bytes[..second], &bytes[third..], &bytes[second..third]].concat(),
    );
    c.refuse_bytes("a validator index of n", &with(&bytes, third, &[0, 4]));
    c.refuse_bytes("a trailing byte", &padded(&bytes));
    c.accept_block("a proposal, committed in round 7", valid);

    c.vote(&[0, 1, 2], proposal, Yes);
    c.activate(4);
    c.accept("a new validator does not certify the block that activates it");
    c.leave(0, Departure::Exit);
    c.accept("a validator certifies the block in which it leaves");
}

fn operations(c: &mut Recorder) {
    c.propose(4, remove(9, 0));
    c.refuse("a proposal by an outsider");
    let forged = SignedOperation {
        author: key(1),
        ..c.sign_propose(0, remove(9, 0), "")
    };
    c.push(Transaction::Signed(forged));
    c.refuse("the signature of another member");
    c.operate(
        0,
        Operation::Propose {
            stamp: 1,
            change: remove(9, 0),
            reason: String::new(),
        },
    );
    c.refuse("a future stamp");
    let small_order = BotId::decode_exact(&[0; 32]).expect("32 bytes");
    for (name, change, reason) in [
        ("a reason of 257 bytes", remove(9, 0), "r".repeat(257)),
        ("a reason with a line break", remove(9, 0), "a\nb".into()),
        (
            "a name of 33 bytes",
            set_role(9, Voter, &"n".repeat(33)),
            String::new(),
        ),
        (
            "a subject of small order",
            Change::Remove {
                key: small_order,
                cutoff: UnixMillis(0),
            },
            String::new(),
        ),
        (
            "a subject of mixed order",
            Change::SetRole {
                key: mixed_order_key(),
                role: Voter,
                name: String::new(),
            },
            String::new(),
        ),
        (
            "invalid rules",
            Change::Amend(Rules::fixed_threshold(50, 1)),
            String::new(),
        ),
    ] {
        let signed = c.sign_propose(0, change, &reason);
        c.push(Transaction::Signed(signed));
        c.refuse(name);
    }
    c.activate(0);
    c.refuse("Activate by a validator");

    let first = c.sign_propose(1, remove(8, 0), "A reason");
    c.push(Transaction::Signed(first.clone()));
    let [proposal, other, ..] =
        [4, 5, 6, 7].map(|subject| c.propose(0, set_role(subject, Learner, "")));
    c.accept("four proposals by one voter");
    c.push(Transaction::Signed(first));
    c.refuse("a replayed proposal");

    let vote = |c: &mut Recorder, choice, revision| {
        c.operate(
            1,
            Operation::Vote {
                proposal,
                choice,
                revision,
            },
        )
    };
    c.vote(
        &[1],
        ProposalId {
            hash: other.hash,
            ..proposal
        },
        Yes,
    );
    c.refuse("a vote with the hash of another proposal");
    vote(c, No, 0);
    c.refuse("revision 0");
    vote(c, No, 4);
    c.refuse("revision 4");
    vote(c, No, 2);
    c.accept("a first vote with revision 2");
    vote(c, Yes, 2);
    c.refuse("the same revision again");
    vote(c, Yes, 3);
    c.vote(&[2], proposal, Yes);
    c.accept("a changed vote");

    c.operate(1, Operation::Withdraw { proposal });
    c.refuse("Withdraw by another voter");
    c.operate(0, Operation::Withdraw { proposal });
    c.accept("Withdraw by the author");
    c.operate(0, Operation::Withdraw { proposal });
    c.refuse("a second Withdraw");
    c.vote(&[3], proposal, Yes);
    c.refuse("a vote on a void proposal");
    c.propose(0, remove(9, 0));
    c.refuse("a fifth proposal while one is void");
    c.end_period(ProposalId {
        hash: other.hash,
        ..proposal
    });
    c.refuse("PeriodOver with the hash of another proposal");
    c.end_period(proposal);
    c.propose(0, remove(9, 0));
    c.accept("PeriodOver frees the slot of a void proposal, without a tally");
    c.end_period(proposal);
    c.refuse("a second PeriodOver");
}

fn tallies(c: &mut Recorder) {
    let proposal = c.approve(&[0, 1], set_role(4, Learner, "eve"));
    c.accept("2 of 4 votes are less than 66 percent");
    c.vote(&[2, 3], proposal, No);
    c.end_period(proposal);
    c.accept("a tie is rejected");
    let proposal = c.approve(&[0], set_role(4, Learner, "eve"));
    c.end_period(proposal);
    c.accept("1 to 0 is below the minimum");
    let proposal = c.approve(&[0, 1], set_role(4, Learner, "eve"));
    c.vote(&[2], proposal, No);
    c.end_period(proposal);
    c.accept("2 to 1 admits a learner");

    let open = c.approve(&[3], set_role(5, Learner, ""));
    c.accept("a proposal with one vote");
    c.vote(&[4], open, Yes);
    c.refuse("a vote by a learner");
    c.propose(4, remove(9, 0));
    c.refuse("a proposal by a learner");
    c.activate(4);
    c.refuse("Activate by a learner");
    c.leave(4, Departure::Resign);
    c.refuse("the resignation of a learner");
    c.approve(&[0, 1, 2], set_role(4, Voter, ""));
    c.accept("a promotion makes a candidate, and an empty name keeps the old one");
    c.vote(&[4], open, Yes);
    c.refuse("a vote by a candidate");
    c.approve(&[0, 1, 2], set_role(1, Voter, "bob"));
    c.accept("SetRole for a voter changes its name and not its stamp");

    c.propose(1, set_role(3, Learner, ""));
    c.approve(&[3, 0, 1], remove(3, 1000));
    c.accept("a removal counts the vote of its subject, and voids the other proposal about it");
    c.vote(&[0], open, Yes);
    c.accept("the vote of a former member does not count");
    c.approve(&[0, 1], remove(3, 500));
    c.approve(&[0, 1], remove(9, 500));
    c.accept("Remove changes the cutoff of a former member, and does nothing to an outsider");
    c.approve(&[0, 1], set_role(3, Voter, ""));
    c.approve(&[0, 1], set_role(4, Learner, ""));
    c.approve(&[0, 1], set_role(4, Learner, ""));
    c.accept("a readmission, a demotion, and a rename that keeps the stamp");
    c.approve(&[0, 1], Change::Amend(Rules::simple_majority()));
    c.accept("an amendment voids all other proposals");
}

fn fixed_threshold(c: &mut Recorder) {
    let [first, second, third] =
        [5, 6, 7].map(|subject| c.approve(&[0, 1, 2], set_role(subject, Learner, "")));
    c.end_period(third);
    c.accept("3 to 0 among 5 voters is rejected");
    c.leave(4, Departure::Resign);
    c.accept("a resignation causes no tally");
    c.vote(&[3], first, No);
    c.accept("a no vote causes a tally, and exactly 75 percent pass");
    c.end_period(second);
    c.accept("75 percent pass at PeriodOver, although they are below the minimum");
}

fn attestations(c: &mut Recorder) {
    let proposal = c.propose(0, remove(9, 0));
    c.accept("a proposal");
    c.attest_by(4, proposal);
    c.refuse("q - 1 attestations");
    c.attest_by(6, proposal);
    c.refuse("q + 1 attestations");
    c.leave(0, Departure::Resign);
    c.end_period(proposal);
    c.accept("PeriodOver uses the quorum and the indices that a resignation has left");
}

fn last_voter(c: &mut Recorder) {
    c.leave(1, Departure::Resign);
    c.accept("one voter remains");
    c.leave(0, Departure::Resign);
    c.refuse("the resignation of the last voter");
    c.leave(0, Departure::Exit);
    c.refuse("the exit of the last voter");
    c.propose(0, set_role(0, Learner, ""));
    c.approve(&[0], remove(0, 0));
    c.accept("the removal of the last voter only voids the other proposal about it");
}

fn non_voters(c: &mut Recorder) {
    let admission = c.approve(&[0, 1, 2, 3, 4], set_role(5, Voter, ""));
    let removal = c.approve(&[0, 1], remove(4, 1000));
    c.vote(&[2], removal, No);
    c.accept("without X, a unanimous proposal stays open");
    c.end_period(admission);
    c.activate(5);
    c.end_period(removal);
    c.accept("non-voter 3 is removed, 4 keeps the decided cutoff, and the new voter 5 stays");
    let proposal = c.propose(0, remove(9, 0));
    c.end_period(proposal);
    c.accept("if nobody votes, nobody is removed");
    let proposal = c.approve(&[0], remove(9, 0));
    c.operate(0, Operation::Withdraw { proposal });
    c.end_period(proposal);
    c.accept("a void proposal removes nobody");
    let proposal = c.approve(&[0, 1, 2], Change::Amend(Rules::default()));
    c.end_period(proposal);
    c.accept("the amendment that ends the removal of non-voters still removes one");
}

fn renames(c: &mut Recorder) {
    let decide = |c: &mut Recorder, change| {
        let proposal = c.approve(&[0, 1], change);
        c.end_period(proposal);
    };
    c.propose(1, set_role(2, Voter, "cleo"));
    c.propose(1, set_role(3, Learner, ""));
    c.propose(2, remove(3, 0));
    c.propose(2, set_role(4, Voter, "eve"));
    c.accept("two renames, a demotion and a removal");
    c.leave(2, Departure::Resign);
    c.accept("a resignation voids the SetRole for its author");
    c.leave(3, Departure::Exit);
    c.accept("an exit voids the SetRole for its author, and not the Remove");
    decide(c, set_role(5, Learner, ""));
    c.accept("the removal of a non-voter voids the SetRole for it");
    c.propose(0, remove(5, 0));
    decide(c, set_role(5, Learner, "fay"));
    c.accept("a rename voids nothing, and keeps the stamp");
}

fn candidate_rename(c: &mut Recorder) {
    c.approve(&[0, 1], set_role(2, Voter, ""));
    c.propose(0, remove(2, 0));
    c.accept("a candidate, and a proposal about it");
    c.approve(&[0, 1], set_role(2, Voter, "cleo"));
    c.accept("the role voter renames a candidate, which voids nothing and keeps the stamp");
}

fn recovery(c: &mut Recorder) {
    for (subject, role) in [(3, Learner), (4, Voter), (5, Learner)] {
        c.approve(&[0, 1], set_role(subject, role, ""));
    }
    c.propose(0, remove(9, 0));
    c.accept("two learners, a candidate and an open proposal");
    for (name, voters) in [
        ("a recovery without voters", &[][..]),
        ("a recovery with voters out of order", &[3, 1]),
        ("a recovery with a voter twice", &[1, 1]),
        ("a recovery with an outsider", &[1, 9]),
    ] {
        c.refuse_bytes(name, &c.recovery(voters).encoded());
    }
    for (name, keys) in [
        ("a recovery signed by an outsider", (9, 9)),
        ("a recovery with a forged signature", (0, 1)),
    ] {
        c.refuse_bytes(name, &c.recovery_by(keys, &[1, 3]).encoded());
    }
    let (committed, old_branch) = (c.recovery(&[1, 3]), c.sign_propose(1, remove(9, 0), ""));
    c.refuse_bytes(
        "a recovery with a certificate",
        &c.certify(committed.block.clone()).encoded(),
    );
    c.accept_block("a recovery", committed);
    c.push(Transaction::Signed(old_branch));
    c.refuse("an operation of the old branch");
    let proposal = c.propose(1, remove(9, 0));
    c.accept("proposal numbers continue on the new branch");
    c.end_period(proposal);
    c.accept("attestations sign the new branch id");
}

fn readers(c: &mut Recorder) {
    let restrict = |subject, cutoff| Change::Restrict {
        key: key(subject),
        cutoff: UnixMillis(cutoff),
    };
    c.approve(&[0], set_role(1, Reader, "bob"));
    c.accept("a new reader has the cutoff 0");
    c.leave(1, Departure::Resign);
    c.refuse("the resignation of a reader");
    c.activate(1);
    c.refuse("Activate by a reader");
    c.propose(1, remove(9, 0));
    c.refuse("a proposal by a reader");
    c.approve(&[0], set_role(1, Learner, ""));
    c.accept("a promotion ends the cutoff");
    c.approve(&[0], restrict(1, 1000));
    c.approve(&[0], restrict(9, 1000));
    c.approve(&[0], restrict(0, 1000));
    c.accept("Restrict applies to a member, but not to an outsider or the last validator");
    c.approve(&[0], set_role(1, Reader, "robert"));
    c.accept("SetRole keeps the cutoff of a reader");
    c.leave(1, Departure::Exit);
    c.accept("a reader that leaves keeps its cutoff");
    c.approve(&[0], restrict(1, 500));
    c.accept("Restrict replaces the cutoff of a former member");
    c.approve(&[0], set_role(1, Reader, ""));
    c.approve(&[0], set_role(2, Learner, ""));
    c.approve(&[0], set_role(2, Reader, ""));
    c.accept("SetRole keeps the cutoff of a former member, and gives a learner 0");
    c.accept_block(
        "a reader that a recovery does not list stays one",
        c.recovery(&[2]),
    );
}

fn versions(c: &mut Recorder) {
    let proposal = c.propose(0, Change::Amend(rules(|rules| rules.protocol_version = 2)));
    c.accept("a proposal of version 2");
    c.vote(&[0], proposal, Yes);
    c.accept("the first vote");
    c.vote(&[1], proposal, Yes);
    c.propose(0, Change::Amend(Rules::default()));
    c.refuse("a proposal that lowers the version");
    c.vote(&[1], proposal, Yes);
    c.propose(1, remove(8, 0));
    c.accept("the block that raises the version has version 1 to its end");

    c.approve(&[0, 1], remove(9, 0));
    let block = c.take_block();
    let later = c.certify(block).encoded();
    for (name, bytes) in [
        ("a later block in another encoding", padded(&later)),
        ("a later block that would be valid in version 1", later),
    ] {
        let mut bot = Subject::start(c.ledger.genesis(), 2, Default::default());
        let known = c.ledger.blocks_after(0).map(Codec::encoded);
        assert_eq!(
            bot.supply_blocks(known.chain([bytes.clone()]).collect()),
            Ok(())
        );
        assert_eq!(bot.ledger().tip(), c.ledger.tip(), "{name}");
        c.blocks.push(
            json!({ "name": name, "block": hex(&bytes), "result": null, "needs_version": 2 }),
        );
    }
}

fn block_size(c: &mut Recorder) {
    let fill = |c: &mut Recorder, last_reason: &str| {
        for index in 0..21 {
            let reason = if index < 20 {
                &"r".repeat(251)
            } else {
                last_reason
            };
            let signed = c.sign_propose(index / 4, remove(9, 0), reason);
            c.push(Transaction::Signed(signed));
        }
    };
    fill(c, "r");
    c.refuse("8,193 bytes");
    fill(c, "");
    c.accept("8,192 bytes");
}

fn voter_limit(c: &mut Recorder) {
    let proposals = [99, 100].map(|subject| c.approve(&[0], set_role(subject, Voter, "")));
    for proposal in proposals {
        c.end_period(proposal);
    }
    c.accept("99 voters and one candidate leave no room for another");
}

#[test]
fn membership_ledgers_match_test_vectors() {
    let default = Rules::default();
    let crash = rules(|rules| (rules.fault_model, rules.min_yes) = (FaultModel::Crash, Some(1)));
    let ledgers = [
        Recorder::record("blocks and certificates", 4, default, certificates),
        Recorder::record("operations", 4, default, operations),
        Recorder::record("tallies and effects", 4, default, tallies),
        Recorder::record(
            "fixed threshold",
            5,
            Rules::fixed_threshold(75, 5),
            fixed_threshold,
        ),
        Recorder::record("attestations", 7, default, attestations),
        Recorder::record("last voter", 2, default, last_voter),
        Recorder::record("non-voters", 5, Rules::simple_majority(), non_voters),
        Recorder::record("renames", 5, Rules::simple_majority(), renames),
        Recorder::record("recovery", 3, default, recovery),
        Recorder::record("readers", 1, default, readers),
        Recorder::record("protocol versions", 3, default, versions),
        Recorder::record("block size", 6, default, block_size),
        Recorder::record("voter limit", 99, crash, voter_limit),
        Recorder::record("rename of a candidate", 2, default, candidate_rename),
    ];
    let keys: Value = KEYS
        .iter()
        .map(|(_, identity)| hex(identity.id().as_bytes()))
        .collect();
    let vectors = json!({ "keys": keys, "thresholds": thresholds(), "geneses": geneses(), "ledgers": ledgers });
    check("membership-ledgers.json", &vectors);
}
