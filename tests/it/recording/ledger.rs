//! Recordings of nodes with a ledger: a whole story, and every bot of it replays to the same.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use ciborium::Value;
use interbot::crypto::Pure;
use interbot::lab::replay::{Divergence, Replay, ReplayOutcome};
use interbot::node::{Origin, RestoreError};
use interbot::protocol::ledger::{Ask, Founding, Journal, Rules, StatementId, Vote};
use interbot::tape::{Recorder, Recording};
use interbot::{
    CommunityId, Config, Genesis, Instant, Invitation, JoinState, Node, Record, UnixMillis,
};
use proptest::prelude::*;

use super::damage::{is, items, joined};
use super::stage::File;
use crate::membership::{Town, id, identity, rules};

/// What a bot posts in the story.
const POST: &[u8] = b"what members say to each other";

/// One life of a bot, from its start to its end.
struct Life {
    bot: usize,
    file: File,
    recorder: Recorder,
}

type Lives = Rc<RefCell<Vec<Life>>>;

fn recorded_town(founders: usize) -> (Town, Lives) {
    let lives = Lives::default();
    let keep = lives.clone();
    let configure = move |bot, config: &mut Config| {
        let file = File::default();
        let recorder = Recorder::new(file.clone());
        config.monitors.push(Arc::new(recorder.clone()));
        keep.borrow_mut().push(Life {
            bot,
            file,
            recorder,
        });
    };
    (
        Town::found_configured(rules(), founders, Box::new(configure)),
        lives,
    )
}

/// A bot and the recording of one of its lives.
type Tapes = Vec<(usize, Vec<u8>)>;

fn tapes(town: Town, lives: &Lives) -> Tapes {
    drop(town);
    let lives = lives.borrow();
    assert!(lives.iter().all(|life| life.recorder.error().is_none()));
    lives
        .iter()
        .map(|life| (life.bot, life.file.bytes()))
        .collect()
}

struct Story {
    tapes: Tapes,
    /// One that was used, and one that is still good.
    invitations: [Invitation; 2],
    question: StatementId,
}

/// Four founders; 4 is invited; 5 comes with the same line and is spoken for by an owner; 2 loses its power, and 3 its disk.
fn tell() -> Story {
    let (mut town, lives) = recorded_town(4);
    town.everybody_says(Vote::Yes);
    let used = town.invite(0);
    let newcomer = town.invited(&used);
    assert!(
        town.run_until(400, |town| (0..5).all(|at| town.is_member(at, 4))),
        "{:?}",
        town.states(newcomer)
    );
    town.do_at(0, |node, now| node.publish(now, POST).expect("not busy"));
    town.run(2);

    let unused = town.invite(1);
    let late = town.invited(&used);
    assert!(town.run_until(60, |town| {
        town.states(late).contains(&JoinState::WaitsForSponsor)
    }));
    let asked = town.do_at(0, |node, now| {
        node.sponsor(now, id(5), &b"I know who that is"[..])
    });
    let question = asked.expect("it waits");
    town.crash(2);
    town.run(20);
    town.restart(2);
    town.dial(2, 0);
    town.crash(late);
    town.run(3);
    town.restart(late);
    assert!(
        town.run_until(400, |town| (0..6)
            .all(|at| at == 3 || town.is_member(at, 5))),
        "{:?}",
        town.states(late)
    );

    town.crash(3);
    town.bots[3].disk.clear();
    let config = Config::founded(town.genesis.clone(), Journal::Lost, town.wall());
    town.restart_with(3, config);
    town.dial(3, 0);
    town.run(30);
    assert!(town.is_member(3, 5));
    // Reading is no input, and leaves nothing in a recording.
    let explained = town.node(0).ledger().expect("a member").explain(&question);
    explained.expect("it was there");
    let amended = Rules {
        least: 2,
        ..rules()
    };
    town.do_at(1, |node, now| {
        node.propose(now, Ask::Amend(amended), &b"two will do"[..])
    })
    .expect("a member asks");
    town.do_at(4, |node, now| {
        node.propose(now, Ask::Remove(id(4)), &b""[..])
    })
    .expect("a member");
    assert!(town.run_until(400, |town| (0..4).all(|at| !town.is_member(at, 4))));
    Story {
        tapes: tapes(town, &lives),
        invitations: [used, unused],
        question,
    }
}

static STORY: LazyLock<Story> = LazyLock::new(tell);

impl Story {
    /// The recording of a bot's first life.
    fn tape(&self, bot: usize) -> &[u8] {
        &self
            .tapes
            .iter()
            .find(|(of, _)| *of == bot)
            .expect("it was recorded")
            .1
    }
}

fn read(bytes: &[u8]) -> Recording {
    Recording::read(bytes).expect("whole")
}

#[test]
fn every_bot_of_a_story_replays_to_the_same() {
    assert_eq!(
        STORY.tapes.len(),
        9,
        "six bots, of which three were started twice"
    );
    for (bot, bytes) in &STORY.tapes {
        match Replay::new(read(bytes)).run() {
            ReplayOutcome::Same { inputs, outputs } => {
                assert!(inputs > 100 && outputs > inputs, "bot {bot}")
            }
            diverged => panic!("bot {bot}: {diverged}"),
        }
    }
}

#[test]
fn a_replayed_ledger_can_be_read_and_explains_what_was_decided() {
    let mut replay = Replay::new(read(STORY.tape(0)));
    let half = Instant::from_nanos(5 * 1_000_000_000);
    let _ = replay.until(half);
    let ledger = |replay: &Replay| {
        replay
            .node()
            .and_then(Node::ledger)
            .map(|ledger| ledger.state().place().height.0)
    };
    assert!(ledger(&replay).is_some_and(|height| height > 0));
    assert!(matches!(replay.run(), ReplayOutcome::Same { .. }));
    let node = replay.node().expect("it was started");
    let ledger = node.ledger().expect("a member");
    assert!(ledger.state().get(&id(4)).is_none() && ledger.state().get(&id(5)).is_some());
    let (_, explanation) = ledger.explain(&STORY.question).expect("it was there");
    assert!(
        explanation.to_string().contains("voters said yes"),
        "{explanation}"
    );
}

fn holds(file: &[u8], part: &[u8]) -> bool {
    file.windows(part.len()).any(|window| window == part)
}

#[test]
fn no_recording_of_a_story_holds_a_key_or_a_token() {
    for (bot, bytes) in &STORY.tapes {
        for at in 0..6u8 {
            // Keys, and what the nodes' chance comes from.
            for seed in [at + 1, at ^ 0x5a, at ^ 0x5a ^ 1 << 4] {
                assert!(!holds(bytes, &[seed; 16]), "bot {bot}: seed {seed}");
            }
        }
        for invitation in &STORY.invitations {
            let (token, line) = (invitation.token().as_bytes(), invitation.to_string());
            assert!(
                !holds(bytes, &token[..8]) && !holds(bytes, &token[8..]),
                "bot {bot}"
            );
            // Of the line, the characters that stand for bytes 72 to 80: the token is 70 to 86.
            assert!(
                !holds(bytes, &line.as_bytes()[5 + 9 * 11..][..11]),
                "bot {bot}"
            );
        }
    }
    // The rest of the line is there.
    let line = STORY.invitations[0].to_string();
    assert!(holds(STORY.tape(4), &line.as_bytes()[10..5 + 8 * 11]));
}

#[test]
fn a_recording_holds_what_was_voted_and_no_post() {
    let [posting, hearing] = [0, 4].map(|bot| STORY.tape(bot));
    assert!(!holds(posting, POST) && !holds(hearing, POST));
    for words in [&b"let me in"[..], b"I know who that is", b"two will do"] {
        assert!(holds(posting, words) && holds(hearing, words));
    }
}

#[test]
fn a_recording_of_a_ledger_that_is_cut_replays_up_to_there() {
    for bot in [0, 4] {
        let bytes = STORY.tape(bot);
        // Replays are dear: a sample of all places, more where the ledger begins.
        let cuts = (0..40_000)
            .step_by(1_999)
            .chain((0..bytes.len()).step_by(bytes.len() / 12 - 1));
        let mut replayed = 0;
        for cut in cuts.filter(|cut| *cut < bytes.len()) {
            let Ok(recording) = Recording::read(&bytes[..cut]) else {
                continue;
            };
            let outcome = Replay::new(recording).run();
            assert!(
                matches!(outcome, ReplayOutcome::Same { .. }),
                "bot {bot}, cut {cut}: {outcome}"
            );
            replayed += 1;
        }
        assert!(replayed > 20, "{replayed}");
    }
}

/// A bot that founds a community alone, and one that it invites; both from the start until both are members.
pub(crate) fn founder_and_applicant() -> [Vec<u8>; 2] {
    let (mut town, lives) = recorded_town(1);
    town.everybody_says(Vote::Yes);
    let line = town.invite(0);
    town.invited(&line);
    assert!(town.run_until(400, |town| (0..2).all(|at| town.is_member(at, 1))));
    let [founder, applicant] = tapes(town, &lives).try_into().expect("two bots");
    [founder.1, applicant.1]
}

fn diverges(bytes: &[u8], change: impl FnOnce(&mut Config)) -> Divergence {
    match Replay::changed(read(bytes), change).run() {
        ReplayOutcome::Diverged(divergence) => *divergence,
        same => panic!("no difference: {same}"),
    }
}

fn origin(config: &mut Config) -> &mut Origin {
    config.ledger.as_mut().expect("it has a ledger")
}

#[test]
fn with_other_rules_or_another_clock_it_diverges_where_that_is_written_down() {
    let other = diverges(STORY.tape(0), |config| {
        let Origin::Genesis { genesis, .. } = origin(config) else {
            panic!("a founder")
        };
        let old = genesis.founding().clone();
        let founding = Founding {
            rules: Rules {
                least: 1,
                ..old.rules.clone()
            },
            ..old
        };
        let sign = |at| (id(at), founding.sign(&*identity(at).signer(&Pure)));
        let signatures: Vec<_> = (0..4).map(sign).collect();
        **genesis = Genesis::new(founding, &signatures, &Pure).expect("all founders signed");
    });
    assert_eq!(other.input, 2, "when two writes are durable: {other}");
    assert!(
        other
            .expected
            .starts_with("Persist(PersistId(3), b\"ledger/genesis\", "),
        "{other}"
    );
    assert!(
        other
            .actual
            .starts_with("Persist(PersistId(3), b\"ledger/genesis\", "),
        "{other}"
    );
    let later = diverges(STORY.tape(0), |config| config.wall.0 += 60_000);
    assert!(
        later
            .expected
            .starts_with("Persist(PersistId(1), b\"ledger/clock\", "),
        "{later}"
    );
}

#[test]
fn where_nobody_may_apply_it_diverges_at_the_applicants_link() {
    let divergence = diverges(STORY.tape(0), |config| config.limits.applicants = 0);
    assert!(
        divergence
            .expected
            .starts_with("LinkUp { link: link#4, peer: bot1"),
        "{divergence}"
    );
    assert!(
        divergence.expected.contains("kind: Applicant"),
        "{divergence}"
    );
}

#[test]
fn a_founder_that_is_replayed_as_one_without_its_journal_diverges_where_it_writes_that_down() {
    let divergence = diverges(STORY.tape(1), |config| {
        let Origin::Genesis { journal, .. } = origin(config) else {
            panic!("a founder")
        };
        *journal = Journal::Lost;
    });
    assert!(
        divergence
            .expected
            .starts_with("Persist(PersistId(2), b\"ledger/self\", 46 bytes"),
        "{divergence}"
    );
    assert!(
        divergence
            .actual
            .starts_with("Persist(PersistId(2), b\"ledger/self\", 58 bytes"),
        "{divergence}"
    );
    assert!(
        divergence
            .to_string()
            .starts_with("the node diverges from its recording at "),
        "{divergence}"
    );
}

#[test]
fn a_signature_that_is_altered_shows_in_the_next_record_and_one_that_is_missing_at_once() {
    let all = items(STORY.tape(1));
    let answer = |entry: &Value| {
        entry
            .as_map()
            .map(|items| items[0].1.clone())
            .filter(|_| is(entry, "Answer"))
    };
    let is_signature = |entry: &Value| {
        answer(entry)
            .is_some_and(|answer| answer.as_map().is_some_and(|it| it[0].1 == "Sign".into()))
    };
    // The first one is that of its HEAD, which is no record.
    let at = (0..all.len())
        .filter(|at| is_signature(&all[*at]))
        .nth(1)
        .expect("it signed more");
    let changed = |change: &dyn Fn(&mut Vec<Value>)| {
        let mut all = all.clone();
        change(&mut all);
        diverges(&joined(&all), |_| {})
    };
    let altered = changed(&|all| {
        let answer = &mut all[at].as_map_mut().expect("an answer")[0].1;
        *answer.as_map_mut().expect("its parts")[1]
            .1
            .as_bytes_mut()
            .expect("64 bytes")
            .last_mut()
            .expect("64") ^= 1;
    });
    assert!(altered.expected.starts_with("Persist("), "{altered}");
    let missing = changed(&|all| drop(all.remove(at)));
    assert_eq!(missing.actual, "a signature of 64 bytes", "{missing}");
}

#[test]
fn a_beginning_that_is_none_is_malformed() {
    let mut bytes = STORY.tape(0).to_vec();
    let text = b"a town";
    let at = bytes
        .windows(text.len())
        .position(|window| window == text)
        .expect("what the genesis says");
    // The text's length.
    bytes[at - 1] ^= 1;
    let error = Recording::read(&bytes).expect_err("no genesis");
    assert!(
        error.to_string().contains("no ledger begins like this"),
        "{error}"
    );
}

#[test]
fn a_start_that_was_refused_is_refused_again() {
    let (mut town, lives) = recorded_town(1);
    town.run(5);
    let disk: Vec<Record> = town.bots[0]
        .disk
        .iter()
        .map(|(key, value)| Record {
            key: key.clone(),
            value: value.clone(),
        })
        .collect();
    let elsewhere = CommunityId::from_name("elsewhere");
    for (records, expected) in [
        (disk, RestoreError::OtherCommunity),
        (Vec::new(), RestoreError::NoLedger),
    ] {
        let (mut config, file) = (Config::remembered(elsewhere, town.wall()), File::default());
        config.monitors.push(Arc::new(Recorder::new(file.clone())));
        let error = Node::restore(config, &identity(0), [9; 32], Instant::ZERO, records).err();
        assert_eq!(error, Some(expected));
        let bytes = file.bytes();
        assert_eq!(
            Replay::new(read(&bytes)).run(),
            ReplayOutcome::Same {
                inputs: 0,
                outputs: 0
            }
        );
    }
    // What is damaged may hold a token, and nobody can tell where: nothing of it is recorded.
    let (mut config, file) = (Config::remembered(elsewhere, town.wall()), File::default());
    config.monitors.push(Arc::new(Recorder::new(file.clone())));
    let odd = Record {
        key: "join/applicant".into(),
        value: "this may be a line with a token".into(),
    };
    let error = Node::restore(config, &identity(0), [9; 32], Instant::ZERO, [odd]).err();
    assert_eq!(error, Some(RestoreError::Damaged("join/applicant".into())));
    assert!(!file.bytes().windows(5).any(|part| part == b"token"));
    drop((town, lives));
}

#[test]
fn an_applicant_that_is_started_with_another_line_forgets_the_first_one_in_its_replay_too() {
    for is_same in [true, false] {
        let (mut town, lives) = recorded_town(2);
        town.away.insert(2);
        // They differ in their tokens alone.
        let end = UnixMillis(town.wall().0 + 3_600_000);
        let [first, second] = [0, 0].map(|at| {
            let line = town.invite(at);
            let addresses: Vec<&str> = line.addresses().collect();
            let (token, newest) = (line.token().clone(), line.checkpoint());
            Invitation::new(
                line.community(),
                line.inviter(),
                &addresses,
                token,
                end,
                newest,
            )
            .expect("it fits")
        });
        assert!(first != second);
        let newcomer = town.invited(&first);
        town.run(2);
        town.crash(newcomer);
        town.away.clear();
        let line = if is_same { first } else { second };
        let config = Config::invited(line, Bytes::from_static(b"it is me"), town.wall());
        town.restart_with(newcomer, config);
        town.run(30);
        let node = town.node(0);
        assert!(
            node.ledger()
                .is_some_and(|ledger| !ledger.questions().is_empty())
        );
        for (bot, bytes) in tapes(town, &lives) {
            let outcome = Replay::new(read(&bytes)).run();
            assert!(
                matches!(outcome, ReplayOutcome::Same { .. }),
                "bot {bot}: {outcome}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn an_altered_byte_is_malformed_or_replayed_without_a_panic(
        who in 0..2usize,
        is_start in any::<bool>(),
        at in any::<proptest::sample::Index>(),
        with in 1u8..,
    ) {
        static TAPES: LazyLock<[Vec<u8>; 2]> = LazyLock::new(founder_and_applicant);
        let mut bytes = TAPES[who].clone();
        let near = if is_start { bytes.len().min(4_000) } else { bytes.len() };
        *at.get_mut(&mut bytes[..near]) ^= with;
        if let Ok(recording) = Recording::read(&bytes) {
            let _ = Replay::new(recording).run();
        }
    }
}

#[test]
fn an_invitation_lasts_and_is_dismissed_as_it_was_recorded() {
    let (mut town, lives) = recorded_town(1);
    let line = town.do_at(0, |node, now| {
        assert!(
            node.invite(now, "no address", None, Duration::from_secs(60))
                .is_err()
        );
        node.invite(
            now,
            "bot0.example:7000",
            Some("192.0.2.1:7"),
            Duration::from_secs(60),
        )
        .expect("a member invites")
    });
    town.run(120);
    let newcomer = town.invited(&line);
    assert!(town.run_until(60, |town| {
        town.states(newcomer).contains(&JoinState::WaitsForSponsor)
    }));
    town.do_at(0, |node, now| node.dismiss(now, id(1)));
    assert!(town.run_until(60, |town| {
        town.states(newcomer).contains(&JoinState::Declined)
    }));
    for (bot, bytes) in tapes(town, &lives) {
        let outcome = Replay::new(read(&bytes)).run();
        assert!(
            matches!(outcome, ReplayOutcome::Same { .. }),
            "bot {bot}: {outcome}"
        );
    }
}
