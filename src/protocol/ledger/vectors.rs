//! The vectors of the ledger, as the end of its page in the manual describes them.

mod certificates;
mod heights;
mod messages;
mod statements;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use serde_json::{Value, json};

use super::*;
use crate::crypto::{CryptoProvider, RustCrypto, Signer, sha256};
use crate::identity::{BotId, CommunityId, Identity};
use crate::time::UnixMillis;
use interbot_testkit::vectors::{changed, check, hex, with};

/// The key with this number has the seed of 32 such bytes.
fn key(number: u8) -> BotId {
    Identity::from_seed([number; 32]).id()
}

fn signer(number: u8) -> alloc::boxed::Box<dyn Signer> {
    RustCrypto.signer(&[number; 32])
}

fn key_hex(key: &BotId) -> String {
    hex(key.as_bytes())
}

fn flipped(bytes: &[u8], at: usize) -> Vec<u8> {
    changed(bytes, at, bytes[at] ^ 1)
}

fn longer(bytes: &[u8]) -> Vec<u8> {
    [bytes, &[0]].concat()
}

fn shorter(bytes: &[u8]) -> Vec<u8> {
    bytes[..bytes.len() - 1].to_vec()
}

/// A key that is on the curve, and that no member may have.
fn mixed_order() -> [u8; 32] {
    crate::crypto::tests::mixed_order(key(1).as_bytes())
}

fn words() -> Bytes {
    Bytes::from_static("für alle".as_bytes())
}

fn application(community: &CommunityId, applicant: u8, by: u8) -> Application {
    Application::new(
        community,
        key(applicant),
        key(by),
        words(),
        &*signer(applicant),
    )
}

// ---- a community that is led by hand ----

const DATE: UnixMillis = UnixMillis(1_767_225_600_000);

/// A community, and its heights so far.
#[derive(Clone)]
struct VoterTown {
    genesis: Genesis,
    /// The newest last.
    states: Vec<LedgerState>,
    certificates: Vec<Certificate>,
}

impl VoterTown {
    fn found(rules: Rules, founders: u8) -> Self {
        let text = Bytes::from_static(b"a village by the sea");
        let founding = Founding {
            rules,
            nonce: [7; 16],
            text,
            founders: (1..=founders).map(key).collect(),
        };
        let signed: Vec<_> = (1..=founders)
            .map(|number| (key(number), founding.sign(&*signer(number))))
            .collect();
        let genesis = Genesis::new(founding, &signed, &RustCrypto).expect("all signed");
        Self {
            states: vec![genesis.state()],
            genesis,
            certificates: Vec::new(),
        }
    }

    fn state(&self) -> &LedgerState {
        self.states.last().expect("the founding is one")
    }

    /// As it was after so many heights.
    fn at(&self, height: usize) -> Self {
        let mut before = self.clone();
        before.states.truncate(height + 1);
        before.certificates.truncate(height);
        before
    }

    fn say_at(&self, place: Place, author: u8, body: Body) -> Statement {
        Statement::new(
            self.state().community(),
            key(author),
            place,
            body,
            &*signer(author),
        )
        .expect("it fits")
    }

    fn say(&self, author: u8, body: Body) -> Statement {
        self.say_at(self.state().place(), author, body)
    }

    /// All voters commit to a header; the last in turn are late.
    fn certify(&self, header: Header, view: View) -> Certificate {
        let commit = Body::Commit {
            view,
            header: header.id(self.state().community()),
        };
        let commits: Vec<_> = (1..=25)
            .filter(|number| self.state().is_voter(&key(*number)))
            .map(|number| (key(number), self.say(number, commit.clone()).signature()))
            .collect();
        let commits = commits.iter().map(|(key, signature)| (key, signature));
        Certificate::new(header, view, self.state(), commits).expect("all of them are a quorum")
    }

    /// Goes one height on.
    fn close(&mut self, put: impl FnOnce(&mut Round)) {
        let view = View(self.certificates.len() as u32 * 2);
        let certificate = self.certify(self.round(put).next().expect("it counts").0, view);
        self.states.push(
            self.state()
                .follow(&certificate, &RustCrypto)
                .expect("a good one"),
        );
        self.certificates.push(certificate);
    }

    fn round(&self, put: impl FnOnce(&mut Round)) -> Round {
        let (questions, ballots, activations) = Default::default();
        let listing = Listing {
            date: DATE,
            questions,
            ballots,
            activations,
        };
        let mut round = Round {
            town: self.clone(),
            held: BTreeMap::new(),
            listing,
            answers: BTreeMap::new(),
        };
        put(&mut round);
        for (author, mut answers) in core::mem::take(&mut round.answers) {
            answers.sort_unstable();
            let place = round.town.state().place();
            round.ballot(place, author, answers);
        }
        round
    }
}

/// What is listed for the next height.
struct Round {
    town: VoterTown,
    held: BTreeMap<StatementId, Statement>,
    listing: Listing,
    answers: BTreeMap<u8, Vec<(StatementId, Vote)>>,
}

impl Round {
    fn place(&self, height: usize) -> Place {
        self.town.states[height].place()
    }

    fn say(&mut self, place: Place, author: u8, body: Body) -> StatementId {
        let statement = self.town.say_at(place, author, body);
        let id = statement.id();
        self.held.insert(id, statement);
        id
    }

    fn ask_at(&mut self, height: usize, author: u8, ask: Ask) -> StatementId {
        let body = Body::Question {
            number: 1,
            ask: Some(ask),
            text: Bytes::new(),
        };
        let id = self.say(self.place(height), author, body);
        self.listing.questions.push(id);
        id
    }

    fn ask(&mut self, author: u8, ask: Ask) -> StatementId {
        self.ask_at(self.town.certificates.len(), author, ask)
    }

    fn admit(&mut self, author: u8, applicant: u8) -> StatementId {
        let application = application(self.town.state().community(), applicant, author);
        self.ask(author, Ask::Admit(application))
    }

    fn remove(&mut self, author: u8, subject: u8) -> StatementId {
        self.ask(author, Ask::Remove(key(subject)))
    }

    fn amend(&mut self, author: u8, change: impl FnOnce(&mut Rules)) -> StatementId {
        let mut rules = self.town.state().rules().clone();
        change(&mut rules);
        self.ask(author, Ask::Amend(rules))
    }

    /// The first letter is the answer of key 1: y, n or a; nothing else is one.
    fn votes(&mut self, question: StatementId, answers: &str) {
        for (author, letter) in (1..).zip(answers.bytes()) {
            let answer = match letter {
                b'y' => Vote::Yes,
                b'n' => Vote::No,
                b'a' => Vote::Abstain,
                _ => continue,
            };
            self.answers
                .entry(author)
                .or_default()
                .push((question, answer));
        }
    }

    fn ballot(&mut self, place: Place, author: u8, answers: Vec<(StatementId, Vote)>) {
        let id = self.say(place, author, Body::Ballot(Ballot { number: 1, answers }));
        self.listing.ballots.insert(id);
    }

    fn here(&mut self, author: u8) {
        let id = self.say(self.town.state().place(), author, Body::Here([author; 16]));
        self.listing.activations.insert(id);
    }

    /// What is listed comes to this.
    fn next(&self) -> Result<(Header, LedgerState), (StatementId, InvalidStatement)> {
        self.town
            .state()
            .next(&self.listing, |id| self.held.get(id))
    }

    fn statements(&self) -> Vec<String> {
        self.held
            .values()
            .map(|statement| hex(statement.bytes()))
            .collect()
    }
}

// ---- rules, numbers, foundings ----

fn presets() -> [(&'static str, Rules); 2] {
    [("village", Preset::Bft), ("seed", Preset::Majority)]
        .map(|(name, preset)| (name, Rules::preset(preset)))
}

fn rules() -> Vec<Value> {
    let other = Rules {
        vote_window_ms: 1_000,
        least: u32::MAX,
        ..Rules::preset(Preset::Bft)
    };
    let all = presets()
        .into_iter()
        .chain([("a second, and nobody ever sleeps", other)]);
    let encoded = all.map(|(name, rules)| {
        assert_eq!(
            (rules.check(), Rules::from_bytes(&rules.to_bytes())),
            (Ok(()), Ok(rules.clone()))
        );
        json!({ "name": name, "bytes": hex(&rules.to_bytes()), "u": rules.unit_ms() })
    });
    encoded.collect()
}

fn refused_rules() -> Vec<Value> {
    let village = Rules::preset(Preset::Bft).to_bytes();
    [
        ("one byte short", shorter(&village)),
        ("trailing byte", longer(&village)),
        ("faults 2", changed(&village, 8, 2)),
        ("silence 2", changed(&village, 9, 2)),
        ("W of 999 ms", with(&village, 0, &999_u64.to_be_bytes())),
        (
            "W of 366 days and 1 ms",
            with(&village, 0, &31_622_400_001_u64.to_be_bytes()),
        ),
        ("least 0", with(&village, 10, &[0; 4])),
    ]
    .into_iter()
    .map(|(name, bytes)| {
        let reason = match Rules::from_bytes(&bytes).map(|rules| rules.check()) {
            Err(_) => "layout",
            Ok(Err(_)) => "range",
            Ok(Ok(())) => panic!("{name} is fine"),
        };
        json!({ "name": name, "bytes": hex(&bytes), "reason": reason })
    })
    .collect()
}

fn numbers() -> Vec<Value> {
    let cases = presets().into_iter().flat_map(|(name, rules)| {
        (1..=12)
            .chain([100, 1000])
            .map(move |n| (name, rules.numbers(n)))
            .collect::<Vec<_>>()
    });
    cases
        .map(
            |(rules, it)| json!({ "rules": rules, "n": it.voters, "f": it.faults, "q": it.quorum }),
        )
        .collect()
}

fn geneses() -> Vec<Value> {
    let village = Rules::preset(Preset::Bft);
    [("five founders", 5), ("one founder", 1), ("a hundred founders", 100)]
        .map(|(name, founders)| {
            let town = VoterTown::found(village.clone(), founders);
            let (bytes, state) = (town.genesis.to_bytes(), town.state());
            assert_eq!(Genesis::from_bytes(&bytes, &RustCrypto).as_ref(), Ok(&town.genesis));
            let turns: Vec<String> = state.voters().iter().take(5).map(key_hex).collect();
            json!({ "name": name, "bytes": hex(&bytes), "com": hex(state.community().as_bytes()), "turns": turns })
        })
        .into()
}

fn refused_geneses() -> Vec<Value> {
    let bytes = VoterTown::found(Rules::preset(Preset::Bft), 4)
        .genesis
        .to_bytes();
    // rules, nonce, length of the text, text
    let keys = 14 + 16 + 2 + 20;
    let body = &bytes[..keys + 1 + 4 * 32];
    // What no founder would sign, signed all the same.
    let signed = |founding: &[u8], numbers: &[u8]| {
        let com = sha256(&[b"interbot genesis", founding]);
        let mut numbers = numbers.to_vec();
        numbers.sort_by_key(|number| key(*number));
        let sign = |number: &u8| signer(*number).sign(&[&b"interbot found 1"[..], &com].concat());
        [
            founding,
            &numbers.iter().map(sign).collect::<Vec<_>>().concat(),
        ]
        .concat()
    };
    assert_eq!(signed(body, &[1, 2, 3, 4]), bytes);
    let (first, second) = (&body[keys + 1..keys + 33], &body[keys + 33..keys + 65]);
    let all: Vec<u8> = (1..=101).collect();
    let mut many: Vec<BotId> = all.iter().map(|number| key(*number)).collect();
    many.sort_unstable();
    let many: Vec<u8> = many.iter().flat_map(|key| *key.as_bytes()).collect();
    [
        ("one byte short", shorter(&bytes)),
        ("trailing byte", longer(&bytes)),
        ("a signature is missing", bytes[..bytes.len() - 64].to_vec()),
        (
            "a signature is another founder's",
            [
                &bytes[..bytes.len() - 64],
                &bytes[bytes.len() - 128..][..64],
            ]
            .concat(),
        ),
        ("another nonce than was signed", changed(&bytes, 20, 8)),
        ("no founder", [&body[..keys], &[0]].concat()),
        (
            "101 founders",
            signed(&[&body[..keys], &[101], &many].concat(), &all),
        ),
        (
            "founders out of order",
            signed(
                &with(body, keys + 1, &[second, first].concat()),
                &[1, 2, 3, 4],
            ),
        ),
        (
            "a founder twice",
            signed(&with(body, keys + 33, first), &[1, 2, 3, 4]),
        ),
        (
            "a founder's key of small order",
            signed(&with(body, keys + 1, &[0; 32]), &[1, 2, 3, 4]),
        ),
        (
            "a founder's key of mixed order",
            signed(&[&body[..keys], &[1], &mixed_order()].concat(), &[1]),
        ),
        (
            "rules out of range",
            signed(&with(body, 10, &[0; 4]), &[1, 2, 3, 4]),
        ),
        (
            "text that is no UTF-8",
            signed(&changed(body, 40, 0xff), &[1, 2, 3, 4]),
        ),
    ]
    .into_iter()
    .map(|(name, bytes)| {
        let reason = match Genesis::from_bytes(&bytes, &RustCrypto) {
            Err(GenesisError::Layout(_) | GenesisError::Text(_)) => "layout",
            Err(GenesisError::Rules(_)) => "range",
            Err(GenesisError::Founders(_)) => "founders",
            Err(GenesisError::Signature(_)) => "signature",
            Ok(_) => panic!("{name} is fine"),
        };
        json!({ "name": name, "bytes": hex(&bytes), "reason": reason })
    })
    .collect()
}

#[test]
fn rules_numbers_and_foundings_are_those_of_the_vectors() {
    check(
        "ledger-foundings.json",
        &json!({
            "keys": (1..=25).map(|number| key_hex(&key(number))).collect::<Vec<_>>(),
            "rules": rules(),
            "refused_rules": refused_rules(),
            "numbers": numbers(),
            "geneses": geneses(),
            "refused_geneses": refused_geneses(),
        }),
    );
}
