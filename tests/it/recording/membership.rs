//! Tests of recording and replaying nodes that have a membership ledger. Most share one scenario of
//! admissions, restarts, a departure and a recovery.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ciborium::Value;
use interbot::membership::{Bootstrap, InvitationOptions, ProposalOutcome, Rules};
use interbot::recording::{Recorder, Recording};
use interbot::sim::Network;
use interbot::sim::replay::{Divergence, Replay, ReplayOutcome};
use interbot::{
    Action, Change, CommunityId, Config, Instant, Invitation, JoinState, Node, Output,
    RestoreError, StorageItem,
};
use proptest::prelude::*;

use super::corruption::{is_kind, items, joined};
use super::harness::MemoryFile;
use crate::voting_fixture::{DESCRIPTION, JOIN_REASON, VotingFixture, genesis};

/// The body of a post that is published in the recorded scenario, and must not appear in any flight
/// recording.
const POST: &[u8] = b"a members-only post body";
const AMENDMENT_REASON: &str = "we need more room";

struct MembershipScenario {
    /// The flight recordings of each bot, one per start.
    recordings: Vec<Vec<Vec<u8>>>,
    /// An invitation that was used, and one that is still valid.
    invitations: [Invitation; 2],
}

/// Runs the scenario that the replay tests share. Of four founders, one crashes and one loses its
/// stored state. A fifth bot joins and leaves, and a sixth presents a used invitation.
fn run_scenario() -> MembershipScenario {
    let mut fixture = VotingFixture::new(4, |_, _| {});
    let bots = fixture.bots.clone();
    let used = fixture.invite(bots[0]);
    let applicant = fixture.join(&used);
    fixture.run(15);
    assert!(fixture.is_validator(bots[3], applicant));
    fixture
        .net
        .publish(bots[0], POST)
        .expect("publishing is not blocked");

    let unused = fixture.invite(bots[1]);
    let late = fixture.join(&used);
    fixture.net.replace_disk(bots[3], true);
    for bot in [bots[2], bots[3]] {
        fixture.net.restart(bot);
        fixture.net.dial(bot, bots[0]);
    }
    fixture.run(8);
    assert_eq!(
        fixture.net.node(late).join_state(),
        Some(JoinState::InvalidInvitation)
    );

    let mut rules = Rules::default();
    rules.max_entries *= 2;
    let proposed = fixture.net.with_node(bots[1], |node, now| {
        node.propose(now, Change::Amend(rules), AMENDMENT_REASON)
    });
    proposed.expect("the bot is a voter");
    fixture.run(4);
    fixture
        .net
        .with_node(applicant, |node, now| node.leave(now))
        .expect("the bot is a member");
    fixture.run(8);
    assert!(!fixture.is_validator(bots[3], applicant));

    let checkpoint = fixture.net.with_node(bots[0], |node, now| {
        let preview = node
            .prepare_recovery(now, [node.id()], None)
            .expect("the bot is a member");
        node.confirm_checkpoint(now, preview.checkpoint)
            .expect("the preview is current");
        preview.checkpoint
    });
    let fetching = fixture.net.with_node(bots[1], |node, now| {
        node.fetch_checkpoint(now, checkpoint, None)
    });
    fetching.expect("the checkpoint is new");
    fixture.run(2);
    let confirmed = fixture.net.with_node(bots[1], |node, now| {
        node.confirm_checkpoint(now, checkpoint)
    });
    confirmed.expect("the checkpoint was fetched");
    fixture.run(1);
    MembershipScenario {
        recordings: fixture.finish(),
        invitations: [used, unused],
    }
}

static SCENARIO: LazyLock<MembershipScenario> = LazyLock::new(run_scenario);

impl MembershipScenario {
    /// Returns the flight recording of a simulated bot's first run, before any restart.
    fn recording(&self, bot: usize) -> &[u8] {
        &self.recordings[bot][0]
    }
}

fn read(bytes: &[u8]) -> Recording {
    Recording::read(bytes).expect("the recording is valid")
}

fn assert_replays_identically(bytes: &[u8]) {
    let outcome = Replay::new(read(bytes)).run();
    assert!(
        matches!(outcome, ReplayOutcome::Identical { .. }),
        "{outcome}"
    );
}

fn contains(file: &[u8], needle: &[u8]) -> bool {
    file.windows(needle.len()).any(|window| window == needle)
}

#[test]
fn membership_scenario_replays_identically_for_every_bot() {
    let starts: Vec<usize> = SCENARIO.recordings.iter().map(Vec::len).collect();
    assert_eq!(starts, [1, 1, 2, 2, 1, 1]);
    for bytes in SCENARIO.recordings.iter().flatten() {
        assert_replays_identically(bytes);
    }
}

#[test]
fn ledger_of_replayed_node_has_decisions_made_so_far() {
    let mut replay = Replay::new(read(SCENARIO.recording(0)));
    let outcomes = |replay: &Replay| -> Vec<ProposalOutcome> {
        let ledger = replay
            .node()
            .and_then(Node::ledger)
            .expect("the bot is a founder");
        ledger
            .decisions()
            .map(|decision| decision.outcome)
            .collect()
    };
    let start = replay.next_at().expect("the recording has a start");
    let _ = replay.run_until(start + Duration::from_secs(17));
    assert_eq!(outcomes(&replay), [ProposalOutcome::Passed]);
    assert!(matches!(replay.run(), ReplayOutcome::Identical { .. }));
    assert_eq!(outcomes(&replay), [ProposalOutcome::Passed; 2]);
}

#[test]
fn recordings_of_membership_changes_contain_no_secret_key_or_invitation_token() {
    for bytes in SCENARIO.recordings.iter().flatten() {
        for index in 0..SCENARIO.recordings.len() {
            assert!(
                !contains(bytes, Network::identity_of(index).seed()),
                "key {index}"
            );
        }
        for invitation in &SCENARIO.invitations {
            let (token, line) = (invitation.token().as_bytes(), invitation.to_string());
            assert!(!contains(bytes, &token[..8]) && !contains(bytes, &token[8..]));
            // The token is bytes 64 to 80 of the invitation, at 5 bits per character.
            assert!(!contains(bytes, &line.as_bytes()[5 + 104..5 + 120]));
        }
    }
    // The rest of the invitation is recorded.
    let line = SCENARIO.invitations[0].to_string();
    assert!(contains(SCENARIO.recording(4), &line.as_bytes()[..5 + 100]));
}

#[test]
fn ledger_recording_contains_proposals_but_no_post_bodies() {
    let [author, receiver] = [0, 4].map(|bot| SCENARIO.recording(bot));
    assert!(!contains(author, POST) && !contains(receiver, POST));
    for reason in [JOIN_REASON, AMENDMENT_REASON] {
        assert!(contains(author, reason.as_bytes()) && contains(receiver, reason.as_bytes()));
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
        for cut in cuts.filter(|cut| *cut < bytes.len() && Recording::read(&bytes[..*cut]).is_ok())
        {
            assert_replays_identically(&bytes[..cut]);
            replayed += 1;
        }
        assert!(replayed > 20, "{replayed}");
    }
}

/// Simulates a community's only member admitting an invited bot, and returns the flight recordings
/// of both bots.
pub(crate) fn founder_and_applicant() -> [Vec<u8>; 2] {
    let mut fixture = VotingFixture::new(1, |_, _| {});
    let founder = fixture.bots[0];
    let invitation = fixture.invite(founder);
    let applicant = fixture.join(&invitation);
    fixture.run(3);
    assert!(fixture.is_validator(founder, applicant));
    fixture
        .finish()
        .concat()
        .try_into()
        .expect("there are two recordings")
}

fn diverges(bytes: &[u8], change: impl FnOnce(&mut Config)) -> Divergence {
    match Replay::with_config(read(bytes), change).run() {
        ReplayOutcome::Diverged(divergence) => *divergence,
        same => panic!("the replay did not diverge: {same}"),
    }
}

#[test]
fn replay_with_changed_rules_differs_from_recorded_storage_write() {
    let divergence = diverges(SCENARIO.recording(0), |config| {
        let other = genesis(4, Rules::simple_majority());
        config.membership = Some(Bootstrap::Genesis(Box::new(other)));
    });
    let write = "Persist(PersistId(1), b\"membership/anchor\", ";
    assert!(
        divergence.expected.starts_with(write) && divergence.actual.starts_with(write),
        "{divergence}"
    );
    assert!(
        divergence
            .to_string()
            .starts_with("the node diverges from its recording at ")
    );
}

#[test]
fn replay_without_restricted_links_diverges_when_applicant_connects() {
    let divergence = diverges(SCENARIO.recording(0), |config| {
        config.limits.max_restricted_links = 0
    });
    assert!(
        divergence.expected.starts_with("LinkUp { ")
            && divergence.expected.contains("kind: Restricted"),
        "{divergence}"
    );
}

#[test]
fn altered_or_missing_signature_makes_replay_diverge() {
    let all = items(SCENARIO.recording(1));
    let is_signature = |entry: &Value| {
        let response = entry
            .as_map()
            .filter(|_| is_kind(entry, "Crypto"))
            .map(|items| &items[0].1);
        response
            .and_then(Value::as_map)
            .is_some_and(|fields| fields[0].1 == "Sign".into())
    };
    let altered = {
        let mut all = all.clone();
        for entry in all.iter_mut().filter(|entry| is_signature(entry)) {
            let response = &mut entry.as_map_mut().expect("the entry is a crypto response")[0].1;
            let signature = &mut response.as_map_mut().expect("the response is a map")[1].1;
            signature
                .as_bytes_mut()
                .expect("the signature is a byte string")[63] ^= 1;
        }
        diverges(&joined(&all), |_| {})
    };
    // The consensus log holds this bot's signatures.
    assert!(altered.expected.contains("membership/log/"), "{altered}");

    let mut all = all;
    let index = all
        .iter()
        .rposition(is_signature)
        .expect("the recording has a signature");
    all.remove(index);
    let missing = diverges(&joined(&all), |_| {});
    assert_eq!(missing.actual, "signature (64 bytes)", "{missing}");
}

#[test]
fn recording_with_undecodable_genesis_is_malformed() {
    let mut bytes = SCENARIO.recording(0).to_vec();
    let index = bytes
        .windows(DESCRIPTION.len())
        .position(|window| window == DESCRIPTION.as_bytes())
        .expect("the recording contains the genesis");
    // Corrupt the length prefix of the description.
    bytes[index - 1] ^= 1;
    let error = Recording::read(&bytes).expect_err("the genesis is malformed");
    assert!(error.to_string().contains("invalid genesis"), "{error}");
}

/// Starts a node with a flight recorder and polls it until it is idle. Returns the items that it
/// has written or the error of the start, and the recording.
fn record_start(
    mut config: Config,
    stored: Vec<StorageItem>,
) -> (Result<Vec<StorageItem>, RestoreError>, Vec<u8>) {
    let file = MemoryFile::default();
    config.monitors.push(Arc::new(Recorder::new(file.clone())));
    let node = Node::restore(
        config,
        &Network::identity_of(9),
        [9; 32],
        Instant::ZERO,
        stored,
    );
    let written = node.map(|mut node| {
        let mut written = Vec::new();
        while let Output::Do(action) = node.poll() {
            if let Action::Persist { item, .. } = action {
                written.push(item);
            }
        }
        written
    });
    (written, file.bytes())
}

#[test]
fn replay_reproduces_recorded_failure_to_restore_node_from_storage() {
    let founder = Config::from_genesis(genesis(10, Rules::default()), Network::START_TIME);
    let disk = record_start(founder, Vec::new())
        .0
        .expect("the node starts");
    // A corrupted item may contain a token at an unknown position, so none of it is recorded.
    let corrupted = StorageItem {
        key: "membership/application".into(),
        value: "this may hold a token".into(),
    };
    for (stored, expected) in [
        (disk, RestoreError::WrongCommunity),
        (vec![corrupted], RestoreError::NoLedger),
    ] {
        let config = Config::from_storage(CommunityId::from_name("elsewhere"), Network::START_TIME);
        let (result, recording) = record_start(config, stored);
        assert_eq!(result, Err(expected));
        assert!(!contains(&recording, b"token"));
        assert_eq!(
            Replay::new(read(&recording)).run(),
            ReplayOutcome::Identical {
                inputs: 0,
                outputs: 0
            }
        );
    }
}

#[test]
fn applicant_restarted_with_same_or_new_invitation_replays_identically() {
    let mut fixture = VotingFixture::new(1, |_, _| {});
    // The two invitations differ only in their tokens, which a recording omits.
    let [first, second] = [0, 0].map(|_| fixture.invite(fixture.bots[0]));
    let config = |invitation| Config::from_invitation(invitation, "", "", Network::START_TIME);
    let disk = record_start(config(first.clone()), Vec::new())
        .0
        .expect("the node starts");
    for (invitation, is_new) in [(first, false), (second, true)] {
        let (written, recording) = record_start(config(invitation), disk.clone());
        let written = written.expect("the stored state is valid");
        assert_eq!(
            written
                .iter()
                .any(|item| item.key == "membership/application"),
            is_new
        );
        assert_replays_identically(&recording);
    }
}

#[test]
fn recordings_of_refused_and_expired_invitations_replay_identically() {
    let mut fixture = VotingFixture::new(1, |_, _| {});
    let invitation = fixture.net.with_node(fixture.bots[0], |node, now| {
        assert!(
            node.invite(now, &InvitationOptions::new("invalid address"))
                .is_err()
        );
        let mut options = InvitationOptions::new("0");
        options.lifetime = Duration::from_secs(5);
        node.invite(now, &options).expect("the options are valid")
    });
    fixture.run(10);
    let applicant = fixture.join(&invitation);
    fixture.run(3);
    assert_eq!(
        fixture.net.node(applicant).join_state(),
        Some(JoinState::InvalidInvitation)
    );
    for bytes in fixture.finish().concat() {
        assert_replays_identically(&bytes);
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
