//! Benchmarks the membership ledger.
//!
//! The first part measures what it costs an applicant to verify a year of blocks: the time relative
//! to the bare signature verifications, the download size and the peak memory. The second part,
//! which needs the feature `sim`, measures one decision among 1,000 members and takes minutes. With
//! `--test`, it uses 100 members.
//!
//! Prints `ratio NAME VALUE` and `figure NAME VALUE` lines.

#[cfg(feature = "sim")]
#[path = "support/decision.rs"]
mod decision;

use bytes::Bytes;
use interbot::crypto::{CryptoProvider, RustCrypto, Signer};
use interbot::protocol::ledger::{
    Body, Certificate, Change, ContentsId, Decision, Founding, Header, LedgerState, Preset, Rules,
    Statement, StatementId, View,
};
use interbot::{BotId, Genesis, Identity, UnixMillis};
use interbot_testkit::timing::{self, Case, take_turns};

/// The number of membership ledger blocks in a simulated year, at one block per week.
const BLOCKS_PER_YEAR: usize = 52;

/// One signature to verify in the benchmark, as the signer's id, the signed bytes and the
/// signature.
type SignedMessage = (BotId, Vec<u8>, [u8; 64]);

/// A generated membership ledger history for the benchmark: one encoded commit certificate per
/// block, and the signatures in those certificates.
struct Chain {
    genesis: Genesis,
    certificates: Vec<Bytes>,
    signed_messages: Vec<SignedMessage>,
}

/// Returns the deterministic seed from which the key pair of benchmark member `n` is derived.
fn seed(n: usize) -> [u8; 32] {
    let mut seed = [3; 32];
    seed[..8].copy_from_slice(&(n as u64).to_be_bytes());
    seed
}

fn id(n: usize) -> BotId {
    Identity::from_seed(seed(n)).id()
}

impl Chain {
    /// Generates a membership ledger of `blocks` blocks. Each block removes one member and admits a
    /// new one as a voter.
    fn new(members: usize, blocks: usize) -> Self {
        let founders = members.min(100);
        let founding = Founding {
            rules: Rules::preset(Preset::Bft),
            founders: (0..founders).map(id).collect(),
            nonce: [1; 16],
            text: Bytes::from_static(b"a year"),
        };
        let keys: std::collections::BTreeMap<BotId, [u8; 32]> =
            (0..members + blocks).map(|n| (id(n), seed(n))).collect();
        let signer = |key: &BotId| -> Box<dyn Signer> { RustCrypto.signer(&keys[key]) };
        let signatures: Vec<_> = founding
            .founders
            .iter()
            .map(|key| (*key, founding.sign(&*signer(key))))
            .collect();
        let genesis =
            Genesis::new(founding, &signatures, &RustCrypto).expect("all founders have signed");
        let mut state = genesis.state();
        let (mut certificates, mut signed_messages) = (Vec::new(), Vec::new());
        // A genesis has at most 100 founders. The other initial members are admitted by an extra
        // block, which is not measured.
        if members > founders {
            let changes = (founders..members)
                .map(|n| Change::Admitted(id(n)))
                .collect();
            let (certificate, _) = certify(
                &state,
                changes,
                (founders..members).map(id).collect(),
                &signer,
            );
            state = state
                .follow(&certificate, &RustCrypto)
                .expect("the certificate is valid");
        }
        for height in 0..blocks {
            let removed = state
                .members()
                .nth(height % members)
                .map(|(key, _)| *key)
                .expect("the member count is constant");
            let admitted = id(members + height);
            let changes = [Change::Removed(removed), Change::Admitted(admitted)].into();
            let (certificate, signed) = certify(&state, changes, [admitted].into(), &signer);
            state = state
                .follow(&certificate, &RustCrypto)
                .expect("the certificate is valid");
            certificates.push(certificate.to_bytes().into());
            signed_messages.extend(signed);
        }
        Self {
            genesis,
            certificates,
            signed_messages,
        }
    }

    /// Returns the total size in bytes of the ledger's commit certificates, which a joining bot
    /// must download.
    fn bytes(&self) -> usize {
        self.certificates.iter().map(Bytes::len).sum()
    }

    /// Decodes and verifies the commit certificate of every ledger block, starting from the
    /// genesis.
    fn verify(&self) {
        let mut state = self.genesis.state();
        for bytes in &self.certificates {
            let certificate = Certificate::from_bytes(bytes).expect("the encoding is valid");
            state = state
                .follow(&certificate, &RustCrypto)
                .expect("the certificate is valid");
        }
        assert_eq!(state.place().height.0, self.certificates.len() as u64);
    }

    /// Verifies only the signatures in the ledger's commit certificates, as a baseline for the full
    /// [`Self::verify`].
    fn verify_signatures(&self) {
        assert!(
            self.signed_messages
                .iter()
                .all(|(key, message, signature)| RustCrypto.verify(
                    key.as_bytes(),
                    message,
                    signature
                ))
        );
    }
}

/// Builds the next ledger block from membership `changes` and voter `activations`, and has a
/// minimal quorum sign it. Returns the commit certificate and its signatures.
fn certify(
    state: &LedgerState,
    changes: Vec<Change>,
    activations: Vec<BotId>,
    signer: &dyn Fn(&BotId) -> Box<dyn Signer>,
) -> (Certificate, Vec<SignedMessage>) {
    let author = state.voters()[0];
    let decide = |(index, change)| Decision {
        question: StatementId([index as u8; 32]),
        author,
        change: Some(change),
    };
    let mut activations: Vec<_> = activations.into_iter().map(|key| (key, [7; 16])).collect();
    activations.sort_unstable();
    let header = Header {
        height: state.place().height.next(),
        previous: state.place().header,
        date: UnixMillis(1_800_000_000_000),
        contents: ContentsId([2; 32]),
        decisions: changes.into_iter().enumerate().map(decide).collect(),
        silent: Vec::new(),
        activations,
    };
    let (header_id, view) = (header.id(state.community()), View(0));
    let sign = |key: &BotId| {
        let body = Body::Commit {
            view,
            header: header_id,
        };
        let statement = Statement::new(state.community(), *key, state.place(), body, &*signer(key))
            .expect("a commit is within the size limit");
        let unsigned = &statement.bytes()[..statement.bytes().len() - 64];
        let message = [
            &b"interbot ledger\0"[..],
            state.community().as_bytes(),
            unsigned,
        ]
        .concat();
        (*key, message, statement.signature())
    };
    let signed: Vec<_> = state
        .voters()
        .iter()
        .take(state.numbers().quorum as usize)
        .map(sign)
        .collect();
    let commits = signed.iter().map(|(key, _, signature)| (key, signature));
    (
        Certificate::new(header, view, state, commits).expect("a quorum has signed"),
        signed,
    )
}

fn report(year: &Chain) {
    let rounds = take_turns(vec![
        Case::new("year", || year.verify()),
        Case::new("signatures", || year.verify_signatures()),
    ]);
    println!(
        "ratio ledger_verify_vs_signatures {:.3}",
        rounds.ratio("year", "signatures")
    );
    println!(
        "figure ledger_year_ms_n100 {:.1}",
        rounds.micros("year") / 1000.0
    );
    println!(
        "figure ledger_year_kb_n100 {:.1}",
        year.bytes() as f64 / 1000.0
    );
    println!(
        "figure ledger_year_signatures_n100 {}",
        year.signed_messages.len()
    );
    let peak = |chain: &Chain| allocation_counter::measure(|| chain.verify()).bytes_max;
    println!("figure ledger_verify_peak_bytes_n100_1y {}", peak(year));
    println!(
        "figure ledger_verify_peak_bytes_n100_2y {}",
        peak(&Chain::new(100, 2 * BLOCKS_PER_YEAR))
    );
    println!(
        "figure ledger_year_kb_n1000 {:.1}",
        Chain::new(1000, BLOCKS_PER_YEAR).bytes() as f64 / 1000.0
    );
}

fn main() {
    report(&Chain::new(100, BLOCKS_PER_YEAR));
    #[cfg(feature = "sim")]
    decision::report(if timing::is_test() { 100 } else { 1000 });
}
