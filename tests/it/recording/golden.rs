//! Tests that each golden flight recording in `tests/recordings` still replays identically. Add
//! recordings of bugs there. `INTERBOT_WRITE_GOLDEN=1` regenerates the recordings whose scenarios
//! this file defines.

use std::path::PathBuf;
use std::time::Duration;

use interbot::recording::Recording;
use interbot::sim::replay::{Replay, ReplayOutcome};
use interbot::{Instant, Node, StorageItem};

use super::harness::{Harness, TLS, author, config, id, identity, message, seed};
use super::membership::founder_and_applicant;

const T0: Instant = Instant::from_millis(1_000);

fn directory() -> PathBuf {
    [crate::ROOT, "tests", "recordings"].iter().collect()
}

/// Runs a test scenario on a node, and returns the node's flight recording. If `stored` is given,
/// the node starts from that persisted state.
pub(crate) fn record(
    stored: Option<Vec<StorageItem>>,
    scenario: impl FnOnce(&mut Harness),
) -> Vec<u8> {
    let (config, file, recorder) = config();
    let node = match stored {
        Some(stored) => Node::restore(config, &identity(1), seed("node"), T0, stored)
            .expect("the stored state is valid"),
        None => Node::new(config, &identity(1), seed("node"), T0),
    };
    let mut harness = Harness::new(node, T0);
    scenario(&mut harness);
    drop(harness);
    assert_eq!(recorder.error(), None);
    file.bytes()
}

/// Drives a node through the test scenario from which a golden flight recording is generated: it
/// accepts a link, exchanges posts and a keepalive, and shuts down gracefully.
pub(crate) fn handshake_and_posts(harness: &mut Harness) {
    harness.connect_from(2);
    harness.exchange(64);
    let mut sequencer = author(2, 1);
    for body in [&b"a first post"[..], b"a second post"] {
        harness.send(&message(&sequencer.sign(crate::POST_TIME, "", body)));
    }
    harness.exchange(50);
    harness
        .node
        .publish(harness.now, b"a post of its own")
        .expect("publishing is not blocked");
    harness.exchange(4096);
    harness.wait(10_000);
    harness.exchange(4096);
    harness.node.shut_down(harness.now);
    harness.exchange(4096);
}

fn refused_non_member(harness: &mut Harness) {
    harness.connect_from(8);
    harness.exchange(4096);
}

fn bad_message(harness: &mut Harness) {
    harness.connect_from(2);
    harness.connect_from(3);
    harness.exchange(4096);
    let good = message(&author(2, 1).sign(crate::POST_TIME, "", b"a private post body"));
    harness.send(&[&good[..], b"and more than that"].concat());
    harness.exchange(4096);
}

/// Drives a node through the test scenario from which a golden flight recording is generated: it
/// dials two peers with TLS channel binding, and one of them is unreachable.
fn dials(harness: &mut Harness) {
    harness.binding = TLS;
    harness
        .node
        .dial(harness.now, id(3), "somewhere")
        .expect("the bot is a member");
    harness
        .node
        .dial(harness.now, id(4), "nowhere")
        .expect("the bot is a member");
    harness.exchange(4096);
    harness.node.disconnect(harness.now, id(3));
    for _ in 0..5 {
        harness.wait(2_000);
        harness.exchange(4096);
    }
}

fn after_restart(harness: &mut Harness) {
    harness.connect_from(2);
    harness.exchange(4096);
    // The first post was already delivered in the previous incarnation.
    let mut sequencer = author(2, 1);
    for body in [&b"again"[..], b"new"] {
        harness.send(&message(&sequencer.sign(crate::POST_TIME, "", body)));
    }
    harness
        .node
        .publish(harness.now, b"the numbers go on")
        .expect("publishing is not blocked");
    harness.exchange(4096);
}

fn stored_items() -> Vec<StorageItem> {
    let mut node = Node::new(config().0, &identity(1), seed("previous incarnation"), T0);
    node.publish(T0, b"number one")
        .expect("publishing is not blocked");
    let mut harness = Harness::new(node, T0);
    harness.connect_from(2);
    harness.exchange(4096);
    harness.send(&message(&author(2, 1).sign(crate::POST_TIME, "", b"again")));
    harness.exchange(4096);
    harness.disk.into_values().collect()
}

#[test]
fn golden_recordings_replay_identically() {
    if std::env::var_os("INTERBOT_WRITE_GOLDEN").is_some() {
        let [founder, applicant] = founder_and_applicant();
        for (name, bytes) in [
            ("founder", founder),
            ("applicant", applicant),
            ("handshake_and_posts", record(None, handshake_and_posts)),
            ("refused_non_member", record(None, refused_non_member)),
            ("bad_message", record(None, bad_message)),
            ("dials", record(None, dials)),
            ("after_restart", record(Some(stored_items()), after_restart)),
        ] {
            std::fs::write(directory().join(name).with_extension("rec"), bytes)
                .expect("the directory is writable");
        }
    }
    let mut replayed = 0;
    for entry in
        std::fs::read_dir(directory()).expect("tests/recordings; INTERBOT_WRITE_GOLDEN=1 writes it")
    {
        let path = entry.expect("the directory entry is readable").path();
        if path.extension().is_none_or(|extension| extension != "rec") {
            continue;
        }
        let bytes = std::fs::read(&path).expect("the file is readable");
        let recording =
            Recording::read(&bytes).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        match Replay::new(recording).run() {
            ReplayOutcome::Identical { inputs, outputs } => {
                assert!(inputs > 0 && outputs > inputs, "{}", path.display())
            }
            diverged => panic!("{}: {diverged}", path.display()),
        }
        replayed += 1;
    }
    assert!(replayed >= 7, "{replayed}");
}

#[test]
fn replay_supports_stepping_and_yields_trace_events() {
    let bytes = record(None, handshake_and_posts);
    let all = Replay::new(Recording::read(&bytes).expect("the recording is valid")).run();
    let mut replay = Replay::new(Recording::read(&bytes).expect("the recording is valid"));
    let start = replay.step().expect("the replay has a start");
    assert_eq!(
        (start.number, &*start.input, start.at, start.events.len()),
        (0, "start", T0, 1)
    );
    let first = replay.step().expect("the replay has an input");
    let expected = concat!(
        "       1  1.000000s  Accepted(None)\n",
        "            returned link#1\n",
        "            Persist(PersistId(1), b\"heads/incarnation\", 77 bytes, ",
    );
    assert!(
        first.number == 1 && first.to_string().starts_with(expected) && first.divergence.is_none(),
        "{first}"
    );
    let before = replay.run_until(T0 + Duration::from_secs(5));
    let text = before
        .iter()
        .map(|step| format!("{step}\n"))
        .collect::<String>();
    assert!(
        text.contains("       4  1.000000s  Bytes(link#1, 64 bytes)\n            returned ()\n"),
        "{text}"
    );
    assert!(
        text.contains("LinkUp { link: link#1, ") && text.contains("Post { post: "),
        "{text}"
    );
    assert!(
        before
            .iter()
            .flat_map(|step| &step.events)
            .any(|event| event.fields["message"] == "post")
    );
    assert_eq!(replay.next_at(), Some(T0 + Duration::from_secs(10)));
    assert_eq!((replay.run(), replay.step()), (all, None));
    assert_eq!(
        replay
            .node()
            .map(|node| (node.links().count(), node.stats().broadcast.posts)),
        Some((0, 2))
    );
}

#[test]
fn replay_with_lower_link_limit_diverges_from_recording_when_link_opens() {
    let bytes = record(None, handshake_and_posts);
    let mut replay = Replay::with_config(
        Recording::read(&bytes).expect("the recording is valid"),
        |config| config.limits.max_inbound_links = 0,
    );
    let ReplayOutcome::Diverged(divergence) = replay.run() else {
        panic!("the replay did not diverge")
    };
    assert!(
        divergence
            .expected
            .starts_with("LinkUp { link: link#1, peer: bot1"),
        "{divergence}"
    );
    assert_eq!(divergence.actual, "Send(link#1, 280 bytes)");
    let shown = divergence.to_string();
    assert!(
        shown.starts_with("the node diverges from its recording at 1.000000s, input "),
        "{shown}"
    );
    assert!(
        shown.ends_with("\n+ Send(link#1, 280 bytes)")
            && shown.contains("\n- LinkUp { link: link#1, "),
        "{shown}"
    );
}
