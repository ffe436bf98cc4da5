//! Benchmarks join/leave voting.
//!
//! It measures what it costs to verify a year of blocks: the time relative to the bare signature
//! checks, which should be at most 1.3, the size of the ledger and the peak memory. With `--test`,
//! it uses fewer voters and blocks.
//!
//! Prints `ratio NAME VALUE` and `figure NAME VALUE` lines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use interbot::crypto::{Aead, CipherSuite, CryptoProvider, Ephemeral, RustCrypto, Signer};
use interbot::internal::protocol::membership::consensus::Statement;
use interbot::internal::protocol::membership::{
    Block, BlockBody, Certificate, CommittedBlock, Operation, QuorumSignatures, SignedOperation,
    Transaction,
};
use interbot::membership::{Change, Choice, Genesis, Ledger, MemberRole, Proof, Rules};
use interbot::{BotId, CommunityId, Identity, UnixMillis};
use interbot_testkit::timing::{self, Case, take_turns};
use zeroize::Zeroizing;

/// The number of proposals in the measured year.
const PROPOSALS_PER_YEAR: usize = 24;

/// Returns the identity of the bot with this number.
fn identity(number: usize) -> Identity {
    let mut seed = [3; 32];
    seed[..8].copy_from_slice(&(number as u64).to_be_bytes());
    Identity::from_seed(seed)
}

/// Returns the genesis of a community with the default rules and the first `founders` bots.
fn genesis(founders: usize, crypto: &dyn CryptoProvider) -> Genesis {
    let identities: Vec<Identity> = (0..founders).map(identity).collect();
    let founders: Vec<_> = identities
        .iter()
        .map(|founder| (founder, "founder"))
        .collect();
    Genesis::create(Rules::default(), [1; 16], "benchmark", &founders, crypto)
        .expect("the genesis is valid")
}

/// Returns the change that admits the bot with this number.
fn admission(number: usize, role: MemberRole) -> Change {
    Change::SetRole {
        key: identity(number).id(),
        role,
        name: format!("bot {number}"),
    }
}

/// Extends a ledger by one block per transaction, as happens when owners vote hours apart.
struct ChainBuilder {
    ledger: Ledger,
    signers: BTreeMap<BotId, Box<dyn Signer>>,
}

impl ChainBuilder {
    fn new(founders: usize) -> Self {
        let signers = (0..founders)
            .map(identity)
            .map(|bot| (bot.id(), bot.signer(&RustCrypto)));
        Self {
            ledger: Ledger::new(genesis(founders, &RustCrypto)),
            signers: signers.collect(),
        }
    }

    /// Commits the operation that `operation` makes from the author's stamp.
    fn commit(&mut self, author: BotId, operation: impl FnOnce(u64) -> Operation) {
        let state = self.ledger.state();
        let operation = operation(state.member(&author).expect("the author is a member").stamp);
        let signed =
            SignedOperation::sign(state.branch(), author, operation, &*self.signers[&author]);
        let block = Block {
            parent: state.tip(),
            body: BlockBody::Transactions(vec![Transaction::Signed(signed)]),
        };
        let precommit = Statement::precommit(0, block.id()).signed_bytes(block.parent.id);
        let signatures = state
            .voters()
            .iter()
            .map(|key| self.signers[key].sign(&precommit));
        let signatures =
            QuorumSignatures::collect((0..).zip(signatures), state.thresholds().quorum)
                .expect("a quorum exists");
        let certificate = Some(Certificate {
            round: 0,
            signatures,
        });
        self.ledger
            .append(CommittedBlock { block, certificate }, &RustCrypto)
            .expect("the block is valid");
    }

    /// Commits a proposal, and yes votes until it has passed.
    fn decide(&mut self, change: Change) {
        let voters: Vec<BotId> = self.ledger.state().voters().to_vec();
        self.commit(voters[0], |stamp| Operation::Propose {
            stamp,
            change,
            reason: "The reason is one ordinary sentence.".into(),
        });
        for voter in voters {
            let Some(proposal) = self
                .ledger
                .state()
                .proposals()
                .next()
                .map(|proposal| proposal.id)
            else {
                return;
            };
            self.commit(voter, |_| Operation::Vote {
                proposal,
                choice: Choice::Yes,
                revision: 1,
            });
        }
    }

    /// Removes a voter, and admits and activates the bot with this number. Takes two proposals.
    fn replace_voter(&mut self, number: usize) {
        let key = self.ledger.state().voters()[0];
        self.decide(Change::Remove {
            key,
            cutoff: UnixMillis(1_800_000_000_000),
        });
        self.decide(admission(number, MemberRole::Voter));
        let bot = identity(number);
        self.signers.insert(bot.id(), bot.signer(&RustCrypto));
        self.commit(bot.id(), |stamp| Operation::Activate { stamp });
    }
}

/// The arguments of one signature check: the key, the message and the signature.
type SignatureCheck = ([u8; 32], Vec<u8>, [u8; 64]);

/// The default provider, with a record of the signatures that it has checked.
#[derive(Debug, Default)]
struct RecordingCrypto(Mutex<Vec<SignatureCheck>>);

impl CryptoProvider for RecordingCrypto {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        RustCrypto.ephemeral(secret)
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        RustCrypto.signer(seed)
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        self.0.lock().expect("nothing panics under the lock").push((
            *key,
            message.to_vec(),
            *signature,
        ));
        RustCrypto.verify(key, message, signature)
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        RustCrypto.aead(suite, key)
    }
}

/// Decodes and verifies a whole ledger from its genesis.
fn verify(file: &[u8], community: CommunityId, crypto: &dyn CryptoProvider) {
    Proof::verify(file, community, None, crypto).expect("the proof is valid");
}

/// Measures the verification of a ledger in which `voters` voters admit `learners` learners, and
/// then replace voters with `proposals` proposals.
fn report_verification(voters: usize, learners: usize, proposals: usize) {
    let mut builder = ChainBuilder::new(voters);
    let members = voters + learners;
    for number in voters..members {
        builder.decide(admission(number, MemberRole::Learner));
    }
    for number in members..members + proposals / 2 {
        builder.replace_voter(number);
    }
    let community = builder.ledger.genesis().community();
    let file = builder
        .ledger
        .proof(1)
        .expect("the first proposal has passed");

    let recorder = RecordingCrypto::default();
    verify(&file, community, &recorder);
    let mut checks = recorder
        .0
        .into_inner()
        .expect("nothing panics under the lock");
    // A repeated check is overhead, and must not count towards the baseline.
    let mut seen = BTreeSet::new();
    checks.retain(|(.., signature)| seen.insert(*signature));
    let verify_signatures = || {
        for (key, message, signature) in &checks {
            assert!(RustCrypto.verify(key, message, signature));
        }
    };
    let verify_ledger = || verify(&file, community, &RustCrypto);
    let rounds = take_turns(vec![
        Case::new("ledger", verify_ledger),
        Case::new("signatures", verify_signatures),
    ]);

    let size = format!("v{voters}_n{members}");
    println!(
        "ratio membership_verify_vs_signatures_{size} {:.3}",
        rounds.ratio("ledger", "signatures")
    );
    println!(
        "figure membership_verify_ms_{size} {:.1}",
        rounds.micros("ledger") / 1000.0
    );
    println!(
        "figure membership_verify_peak_bytes_{size} {}",
        allocation_counter::measure(verify_ledger).bytes_max
    );
    println!(
        "figure membership_ledger_kb_{size} {:.1}",
        file.len() as f64 / 1000.0
    );
    println!(
        "figure membership_ledger_signatures_{size} {}",
        checks.len()
    );
}

fn main() {
    let is_test = timing::is_test();
    report_verification(7, 0, if is_test { 2 } else { PROPOSALS_PER_YEAR });
    if !is_test {
        report_verification(25, 0, PROPOSALS_PER_YEAR);
        report_verification(100, 0, 2);
        // Execution copies the member list for each block, which matters most with few voters.
        report_verification(7, 993, 0);
    }
}
