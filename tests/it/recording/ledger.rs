//! Tests of recording and replaying nodes that have a membership ledger. Most share one long
//! scenario of admissions and removals.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use ciborium::Value;
use interbot::crypto::RustCrypto;
use interbot::node::{Origin, RestoreError};
use interbot::protocol::ledger::{Ask, Founding, Journal, StatementId, Vote};
use interbot::recording::{Recorder, Recording};
use interbot::sim::replay::{Divergence, Replay, ReplayOutcome};
use interbot::{
    CommunityId, Config, Genesis, Instant, Invitation, JoinState, Node, StorageItem, UnixMillis,
};
use proptest::prelude::*;

use super::corruption::{is_kind, items, joined};
use super::harness::MemoryFile;
use crate::membership::{VotingNetwork, id, identity, rules};

/// The body of a post that is published in the recorded test scenario, and must not appear in any
/// flight recording.
const POST: &[u8] = b"a members-only post body";

/// The flight recording of one run of a simulated bot, from its start until it stops.
struct RecordedRun {
    bot: usize,
    file: MemoryFile,
    recorder: Recorder,
}

type RecordedRuns = Rc<RefCell<Vec<RecordedRun>>>;

fn recorded_network(founders: usize) -> (VotingNetwork, RecordedRuns) {
    let runs = RecordedRuns::default();
    let keep = runs.clone();
    let configure = move |bot, config: &mut Config| {
        let file = MemoryFile::default();
        let recorder = Recorder::new(file.clone());
        config.monitors.push(Arc::new(recorder.clone()));
        keep.borrow_mut().push(RecordedRun {
            bot,
            file,
            recorder,
        });
    };
    (
        VotingNetwork::found_configured(rules(), founders, Box::new(configure)),
        runs,
    )
}

/// The completed flight recordings of a test, each with the index of the recorded bot. A bot has
/// one recording for each time it was started.
type BotRecordings = Vec<(usize, Vec<u8>)>;

fn finish_recordings(network: VotingNetwork, runs: &RecordedRuns) -> BotRecordings {
    drop(network);
    let runs = runs.borrow();
    assert!(runs.iter().all(|run| run.recorder.error().is_none()));
    runs.iter().map(|run| (run.bot, run.file.bytes())).collect()
}

struct MembershipScenario {
    recordings: BotRecordings,
    /// Two invitations to the community that were issued in the test scenario: one that was used,
    /// and one that is still valid.
    invitations: [Invitation; 2],
    proposal: StatementId,
    /// The free-text description of the test community, as stored in its genesis block.
    description: Bytes,
}

/// Runs the membership scenario that the replay tests share, and returns the flight recordings of
/// all bots. Of four founding members, one crashes and one loses its stored state. Two more bots
/// join: one by invitation, and one by a member's proposal after presenting a used invitation.
fn run_scenario() -> MembershipScenario {
    let (mut network, runs) = recorded_network(4);
    network.set_default_vote(Vote::Yes);
    let used = network.invite(0);
    let applicant = network.invited(&used);
    assert!(
        network.run_until(400, |network| (0..5)
            .all(|index| network.is_member(index, 4))),
        "{:?}",
        network.states(applicant)
    );
    network.do_at(0, |node, now| {
        node.publish(now, POST).expect("publishing is not blocked")
    });
    network.run(2);

    let unused = network.invite(1);
    let late = network.invited(&used);
    assert!(network.run_until(60, |network| {
        network.states(late).contains(&JoinState::WaitsForSponsor)
    }));
    let proposed = network.do_at(0, |node, now| {
        node.sponsor(now, id(5), &b"I know who that is"[..])
    });
    let proposal = proposed.expect("the applicant is waiting");
    network.crash(2);
    network.run(20);
    network.restart(2);
    network.dial(2, 0);
    network.crash(late);
    network.run(3);
    network.restart(late);
    assert!(
        network.run_until(400, |network| (0..6)
            .all(|index| index == 3 || network.is_member(index, 5))),
        "{:?}",
        network.states(late)
    );

    network.crash(3);
    network.bots[3].disk.clear();
    let config = Config::from_genesis(network.genesis.clone(), Journal::Lost, network.wall());
    network.restart_with(3, config);
    network.dial(3, 0);
    network.run(30);
    assert!(network.is_member(3, 5));
    // Reading the ledger is not an input, and must leave no trace in the recording.
    let explained = network
        .node(0)
        .ledger()
        .expect("the bot is a member")
        .explain(&proposal);
    explained.expect("the proposal was decided");
    let amended = rules().with_min_voters(2);
    network
        .do_at(1, |node, now| {
            node.propose(now, Ask::Amend(amended), &b"two will do"[..])
        })
        .expect("the request is accepted");
    network
        .do_at(4, |node, now| {
            node.propose(now, Ask::Remove(id(4)), &b""[..])
        })
        .expect("the bot is a member");
    assert!(network.run_until(400, |network| {
        (0..4).all(|index| !network.is_member(index, 4))
    }));
    MembershipScenario {
        description: network.genesis.founding().text.clone(),
        recordings: finish_recordings(network, &runs),
        invitations: [used, unused],
        proposal,
    }
}

static SCENARIO: LazyLock<MembershipScenario> = LazyLock::new(run_scenario);

impl MembershipScenario {
    /// Returns the flight recording of a simulated bot's first run, before any restart.
    fn recording(&self, bot: usize) -> &[u8] {
        &self
            .recordings
            .iter()
            .find(|(of, _)| *of == bot)
            .expect("the bot was recorded")
            .1
    }
}

fn read(bytes: &[u8]) -> Recording {
    Recording::read(bytes).expect("the recording is valid")
}

#[test]
fn membership_scenario_replays_identically_for_every_bot() {
    assert_eq!(
        SCENARIO.recordings.len(),
        9,
        "six bots, of which three were started twice"
    );
    for (bot, bytes) in &SCENARIO.recordings {
        match Replay::new(read(bytes)).run() {
            ReplayOutcome::Identical { inputs, outputs } => {
                assert!(inputs > 100 && outputs > inputs, "bot {bot}")
            }
            diverged => panic!("bot {bot}: {diverged}"),
        }
    }
}

#[test]
fn ledger_of_replayed_node_explains_outcome_of_vote() {
    let mut replay = Replay::new(read(SCENARIO.recording(0)));
    let half = Instant::from_nanos(5 * 1_000_000_000);
    let _ = replay.run_until(half);
    let ledger = |replay: &Replay| {
        replay
            .node()
            .and_then(Node::ledger)
            .map(|ledger| ledger.state().place().height.0)
    };
    assert!(ledger(&replay).is_some_and(|height| height > 0));
    assert!(matches!(replay.run(), ReplayOutcome::Identical { .. }));
    let node = replay.node().expect("the node has started");
    let ledger = node.ledger().expect("the bot is a member");
    assert!(ledger.state().get(&id(4)).is_none() && ledger.state().get(&id(5)).is_some());
    let (_, explanation) = ledger
        .explain(&SCENARIO.proposal)
        .expect("the proposal was decided");
    assert!(
        explanation.to_string().contains("voters said yes"),
        "{explanation}"
    );
}

fn contains(file: &[u8], needle: &[u8]) -> bool {
    file.windows(needle.len()).any(|window| window == needle)
}

#[test]
fn recordings_of_membership_changes_contain_no_secret_key_or_invitation_token() {
    for (bot, bytes) in &SCENARIO.recordings {
        for index in 0..6u8 {
            // The identity seeds and the random seeds of the nodes.
            for seed in [index + 1, index ^ 0x5a, index ^ 0x5a ^ 1 << 4] {
                assert!(!contains(bytes, &[seed; 16]), "bot {bot}: seed {seed}");
            }
        }
        for invitation in &SCENARIO.invitations {
            let (token, line) = (invitation.token().as_bytes(), invitation.to_string());
            assert!(
                !contains(bytes, &token[..8]) && !contains(bytes, &token[8..]),
                "bot {bot}"
            );
            // The characters that encode bytes 72 to 80 of the invitation. The token is bytes 70 to
            // 86.
            assert!(
                !contains(bytes, &line.as_bytes()[5 + 9 * 11..][..11]),
                "bot {bot}"
            );
        }
    }
    // The rest of the invitation is recorded.
    let line = SCENARIO.invitations[0].to_string();
    assert!(contains(
        SCENARIO.recording(4),
        &line.as_bytes()[10..5 + 8 * 11]
    ));
}

#[test]
fn ledger_recording_contains_proposals_but_no_post_bodies() {
    let [author, receiver] = [0, 4].map(|bot| SCENARIO.recording(bot));
    assert!(!contains(author, POST) && !contains(receiver, POST));
    for reason in [&b"let me in"[..], b"I know who that is", b"two will do"] {
        assert!(contains(author, reason) && contains(receiver, reason));
    }
}

#[test]
fn truncated_ledger_recording_replays_up_to_truncation() {
    for bot in [0, 4] {
        let bytes = SCENARIO.recording(bot);
        // Replays are slow, so sample the truncation points, more densely near the start.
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
                matches!(outcome, ReplayOutcome::Identical { .. }),
                "bot {bot}, cut {cut}: {outcome}"
            );
            replayed += 1;
        }
        assert!(replayed > 20, "{replayed}");
    }
}

/// Simulates a community's only member admitting an invited bot, and returns the flight recordings
/// of both bots.
pub(crate) fn founder_and_applicant() -> [Vec<u8>; 2] {
    let (mut network, runs) = recorded_network(1);
    network.set_default_vote(Vote::Yes);
    let invitation = network.invite(0);
    network.invited(&invitation);
    assert!(network.run_until(400, |network| {
        (0..2).all(|index| network.is_member(index, 1))
    }));
    let [founder, applicant] = finish_recordings(network, &runs)
        .try_into()
        .expect("there are two recordings");
    [founder.1, applicant.1]
}

fn diverges(bytes: &[u8], change: impl FnOnce(&mut Config)) -> Divergence {
    match Replay::with_config(read(bytes), change).run() {
        ReplayOutcome::Diverged(divergence) => *divergence,
        same => panic!("the replay did not diverge: {same}"),
    }
}

fn origin(config: &mut Config) -> &mut Origin {
    config.ledger.as_mut().expect("the config has a ledger")
}

#[test]
fn replay_with_changed_voting_rules_or_clock_differs_from_recorded_storage_write() {
    let other = diverges(SCENARIO.recording(0), |config| {
        let Origin::Genesis { genesis, .. } = origin(config) else {
            panic!("the bot is a founder")
        };
        let old = genesis.founding().clone();
        let founding = Founding {
            rules: old.rules.clone().with_min_voters(1),
            ..old
        };
        let sign = |index| {
            (
                id(index),
                founding.sign(&*identity(index).signer(&RustCrypto)),
            )
        };
        let signatures: Vec<_> = (0..4).map(sign).collect();
        **genesis = Genesis::new(founding, &signatures, &RustCrypto).expect("all founders signed");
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
    let later = diverges(SCENARIO.recording(0), |config| {
        config.wall_clock.0 += 60_000
    });
    assert!(
        later
            .expected
            .starts_with("Persist(PersistId(1), b\"ledger/clock\", "),
        "{later}"
    );
}

#[test]
fn replay_with_zero_applicant_limit_diverges_when_applicant_connects() {
    let divergence = diverges(SCENARIO.recording(0), |config| {
        config.limits.max_restricted_links = 0
    });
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
fn replay_with_signing_history_marked_lost_differs_from_recorded_storage_write() {
    let divergence = diverges(SCENARIO.recording(1), |config| {
        let Origin::Genesis { journal, .. } = origin(config) else {
            panic!("the bot is a founder")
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
fn altered_or_missing_signature_makes_replay_diverge() {
    let all = items(SCENARIO.recording(1));
    let response = |entry: &Value| {
        entry
            .as_map()
            .map(|items| items[0].1.clone())
            .filter(|_| is_kind(entry, "Crypto"))
    };
    let is_signature = |entry: &Value| {
        response(entry).is_some_and(|response| {
            response
                .as_map()
                .is_some_and(|fields| fields[0].1 == "Sign".into())
        })
    };
    // Skip the first signature, which is that of a HEAD and is not persisted.
    let index = (0..all.len())
        .filter(|index| is_signature(&all[*index]))
        .nth(1)
        .expect("the recording has a second signature");
    let changed = |change: &dyn Fn(&mut Vec<Value>)| {
        let mut all = all.clone();
        change(&mut all);
        diverges(&joined(&all), |_| {})
    };
    let altered = changed(&|all| {
        let response = &mut all[index]
            .as_map_mut()
            .expect("the entry is a crypto response")[0]
            .1;
        *response.as_map_mut().expect("the response is a map")[1]
            .1
            .as_bytes_mut()
            .expect("the signature is a byte string")
            .last_mut()
            .expect("the signature is not empty") ^= 1;
    });
    assert!(altered.expected.starts_with("Persist("), "{altered}");
    let missing = changed(&|all| {
        all.remove(index);
    });
    assert_eq!(missing.actual, "signature (64 bytes)", "{missing}");
}

#[test]
fn recording_with_undecodable_genesis_is_malformed() {
    let mut bytes = SCENARIO.recording(0).to_vec();
    let text = &SCENARIO.description[..];
    let index = bytes
        .windows(text.len())
        .position(|window| window == text)
        .expect("the recording contains the genesis");
    // Corrupt the length prefix of the description.
    bytes[index - 1] ^= 1;
    let error = Recording::read(&bytes).expect_err("the genesis is malformed");
    assert!(error.to_string().contains("invalid genesis"), "{error}");
}

#[test]
fn replay_reproduces_recorded_failure_to_restore_node_from_storage() {
    let (mut network, runs) = recorded_network(1);
    network.run(5);
    let disk: Vec<StorageItem> = network.bots[0]
        .disk
        .iter()
        .map(|(key, value)| StorageItem {
            key: key.clone(),
            value: value.clone(),
        })
        .collect();
    let elsewhere = CommunityId::from_name("elsewhere");
    for (stored, expected) in [
        (disk, RestoreError::OtherCommunity),
        (Vec::new(), RestoreError::NoLedger),
    ] {
        let (mut config, file) = (
            Config::from_storage(elsewhere, network.wall()),
            MemoryFile::default(),
        );
        config.monitors.push(Arc::new(Recorder::new(file.clone())));
        let error = Node::restore(config, &identity(0), [9; 32], Instant::ZERO, stored).err();
        assert_eq!(error, Some(expected));
        let bytes = file.bytes();
        assert_eq!(
            Replay::new(read(&bytes)).run(),
            ReplayOutcome::Identical {
                inputs: 0,
                outputs: 0
            }
        );
    }
    // A corrupted item may contain a token at an unknown position, so none of its value is
    // recorded.
    let (mut config, file) = (
        Config::from_storage(elsewhere, network.wall()),
        MemoryFile::default(),
    );
    config.monitors.push(Arc::new(Recorder::new(file.clone())));
    let corrupted = StorageItem {
        key: "join/applicant".into(),
        value: "this may be an invitation with a token".into(),
    };
    let error = Node::restore(config, &identity(0), [9; 32], Instant::ZERO, [corrupted]).err();
    assert_eq!(error, Some(RestoreError::Damaged("join/applicant".into())));
    assert!(!file.bytes().windows(5).any(|needle| needle == b"token"));
    drop((network, runs));
}

#[test]
fn applicant_restarted_with_new_invitation_replays_identically() {
    for is_same in [true, false] {
        let (mut network, runs) = recorded_network(2);
        network.away.insert(2);
        // The two invitations differ only in their tokens.
        let end = UnixMillis(network.wall().0 + 3_600_000);
        let [first, second] = [0, 0].map(|index| {
            let invitation = network.invite(index);
            let addresses: Vec<&str> = invitation.addresses().collect();
            let (token, newest) = (invitation.token().clone(), invitation.checkpoint());
            Invitation::new(
                invitation.community(),
                invitation.inviter(),
                &addresses,
                token,
                end,
                newest,
            )
            .expect("the addresses fit")
        });
        assert!(first != second);
        let applicant = network.invited(&first);
        network.run(2);
        network.crash(applicant);
        network.away.clear();
        let invitation = if is_same { first } else { second };
        let config =
            Config::from_invitation(invitation, Bytes::from_static(b"it is me"), network.wall());
        network.restart_with(applicant, config);
        network.run(30);
        let node = network.node(0);
        assert!(
            node.ledger()
                .is_some_and(|ledger| !ledger.questions().is_empty())
        );
        for (bot, bytes) in finish_recordings(network, &runs) {
            let outcome = Replay::new(read(&bytes)).run();
            assert!(
                matches!(outcome, ReplayOutcome::Identical { .. }),
                "bot {bot}: {outcome}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn corrupted_recording_never_panics(
        bot in 0..2usize,
        is_start in any::<bool>(),
        index in any::<proptest::sample::Index>(),
        mask in 1u8..,
    ) {
        static RECORDINGS: LazyLock<[Vec<u8>; 2]> = LazyLock::new(founder_and_applicant);
        let mut bytes = RECORDINGS[bot].clone();
        let near = if is_start { bytes.len().min(4_000) } else { bytes.len() };
        *index.get_mut(&mut bytes[..near]) ^= mask;
        if let Ok(recording) = Recording::read(&bytes) {
            let _ = Replay::new(recording).run();
        }
    }
}

#[test]
fn recordings_of_expired_invitation_and_declined_join_request_replay_identically() {
    let (mut network, runs) = recorded_network(1);
    let invitation = network.do_at(0, |node, now| {
        assert!(
            node.invite(now, "invalid address", None, Duration::from_secs(60))
                .is_err()
        );
        node.invite(
            now,
            "bot0.example:7000",
            Some("192.0.2.1:7"),
            Duration::from_secs(60),
        )
        .expect("the invitation is valid")
    });
    network.run(120);
    let applicant = network.invited(&invitation);
    assert!(network.run_until(60, |network| {
        network
            .states(applicant)
            .contains(&JoinState::WaitsForSponsor)
    }));
    network.do_at(0, |node, now| node.decline_applicant(now, id(1)));
    assert!(network.run_until(60, |network| {
        network.states(applicant).contains(&JoinState::Declined)
    }));
    for (bot, bytes) in finish_recordings(network, &runs) {
        let outcome = Replay::new(read(&bytes)).run();
        assert!(
            matches!(outcome, ReplayOutcome::Identical { .. }),
            "bot {bot}: {outcome}"
        );
    }
}
