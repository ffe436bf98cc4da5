//! Tests of the flight recorder with truncated or corrupted recordings, files of the wrong type or
//! version, and write errors.

use std::io::{self, Write};
use std::sync::Arc;

use ciborium::Value;
use interbot::recording::{Recorder, RecorderError, Recording, RecordingError, SCHEMA};
use interbot::sim::replay::{Replay, ReplayOutcome};
use interbot::{Config, Instant, Node, Output};
use proptest::prelude::*;

use super::golden::{handshake_and_posts, record};
use super::harness::{config, identity, seed};

fn recorded() -> Vec<u8> {
    record(None, handshake_and_posts)
}

/// Splits a flight recording into its top-level CBOR items: the file header, the node's start
/// arguments, and the recorded events.
pub(crate) fn items(mut bytes: &[u8]) -> Vec<Value> {
    std::iter::from_fn(|| ciborium::from_reader(&mut bytes).ok()).collect()
}

/// Reassembles a recording from its CBOR items.
pub(crate) fn joined(items: &[Value]) -> Vec<u8> {
    let mut out = Vec::new();
    for item in items {
        ciborium::into_writer(item, &mut out).expect("writing to memory succeeds");
    }
    out
}

/// Builds the CBOR value that serde produces for the enum variant `name` with the payload `item`.
fn variant(name: &str, item: impl Into<Value>) -> Value {
    Value::Map(vec![(name.into(), item.into())])
}

/// Returns `true` if the CBOR value `entry` from a flight recording encodes the enum variant named
/// `kind`.
pub(crate) fn is_kind(entry: &Value, kind: &str) -> bool {
    entry
        .as_map()
        .is_some_and(|items| items[0].0 == kind.into())
}

#[test]
fn altered_output_in_recording_makes_replay_diverge() {
    let mut all = items(&recorded());
    assert_eq!(joined(&all), recorded());
    let text = |entry: &Value| Some(entry.as_map()?[0].1.as_text()?.to_string());
    let line = |(index, entry)| {
        Some((
            index,
            text(entry).filter(|line| line.starts_with("Post { "))?,
        ))
    };
    let (index, old) = all
        .iter()
        .enumerate()
        .find_map(line)
        .expect("the recording contains a post");
    let new = old.replace("Post", "Envelope");
    all[index] = variant("Output", new.clone());
    let changed = Recording::read(&joined(&all)).expect("the entries are well-formed");
    let ReplayOutcome::Diverged(divergence) = Replay::new(changed).run() else {
        panic!("the replay did not diverge")
    };
    assert_eq!((&divergence.expected, &divergence.actual), (&new, &old));
    assert_eq!(
        (divergence.at, divergence.recent_inputs.len()),
        (Instant::from_millis(1_000), 8)
    );
    assert!(
        divergence.recent_inputs[7].ends_with("  Persisted(PersistId(3))"),
        "{divergence}"
    );
}

#[test]
fn missing_extra_or_wrong_recorded_crypto_result_makes_replay_diverge() {
    let all = items(&recorded());
    // Skip the last input, where a missing response looks like a crash of the host.
    let last = all
        .iter()
        .rposition(|entry| is_kind(entry, "Input"))
        .expect("the recording has inputs");
    let responses: Vec<usize> = (0..last)
        .filter(|index| is_kind(&all[*index], "Crypto"))
        .collect();
    assert!(responses.len() > 8);
    for index in responses {
        // Substitute a successful key agreement, or a successful comparison if that is the
        // original.
        let [agreed, tag] = ["Agree", "Compare"].map(|request| {
            let yes = vec![
                ("request".into(), request.into()),
                ("output".into(), Value::Bytes(vec![])),
            ];
            variant("Crypto", Value::Map(yes))
        });
        let other = if agreed == all[index] { tag } else { agreed };
        let (mut without, mut twice, mut instead) = (all.clone(), all.clone(), all.clone());
        without.remove(index);
        twice.insert(index, other.clone());
        instead[index] = other;
        for changed in [without, twice, instead] {
            let recording =
                Recording::read(&joined(&changed)).expect("the entries are well-formed");
            let outcome = Replay::new(recording).run();
            assert!(
                matches!(outcome, ReplayOutcome::Diverged(_)),
                "entry {index}"
            );
        }
    }
}

#[test]
fn truncated_recording_replays_up_to_truncation() {
    let bytes = recorded();
    // Replays are slow, so sample the truncation points.
    for cut in (0..bytes.len()).step_by(37) {
        match Recording::read(&bytes[..cut]) {
            Ok(recording) => {
                let outcome = Replay::new(recording).run();
                assert!(
                    matches!(outcome, ReplayOutcome::Identical { .. }),
                    "cut {cut}: {outcome}"
                );
            }
            Err(error) => assert!(
                cut < 2_000 && error == RecordingError::NotARecording,
                "cut {cut}: {error}"
            ),
        }
    }
}

#[test]
fn reading_recording_reports_wrong_file_type_or_schema_version() {
    let error = |bytes: &[u8]| {
        Recording::read(bytes)
            .expect_err("the bytes are rejected")
            .to_string()
    };
    assert_eq!(error(b""), "not an interbot recording");
    assert_eq!(error(b"interval\n"), "not an interbot recording");
    let version = env!("CARGO_PKG_VERSION");
    for schema in [1, 99] {
        let name = Value::Array(vec![
            "interbot recording".into(),
            schema.into(),
            version.into(),
        ]);
        let expected = format!(
            "unsupported recording schema {schema} from interbot {version} (expected {SCHEMA})"
        );
        assert_eq!(error(&joined(&[name])), expected);
    }
}

#[test]
fn invalid_recording_entry_is_reported_as_malformed() {
    let all = items(&recorded());
    for invalid in [
        all[0].clone(),
        all[1].clone(),
        "UnknownEntry".into(),
        variant("Input", Value::Array(vec![1.into()])),
        variant("Input", Value::Array(vec![1.into(), "NoInput".into()])),
        variant("Input", Value::Array(vec![1.into(), variant("Timeout", 1)])),
        variant("Crypto", variant("Verify", 2)),
        variant("Output", Value::Bytes([0xff].into())),
    ] {
        let error = Recording::read(&joined(&[all[0].clone(), all[1].clone(), invalid]))
            .expect_err("the entry is invalid");
        let begins = joined(&all[..2]).len();
        assert!(
            matches!(error, RecordingError::Malformed { offset, .. } if offset >= begins),
            "{error}"
        );
    }
}

/// A test writer that simulates a full disk, by failing once the given number of bytes has been
/// written.
struct FullDisk(usize);

impl Write for FullDisk {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self
            .0
            .checked_sub(bytes.len())
            .ok_or(io::ErrorKind::StorageFull)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn outputs(config: Config) -> Vec<Output> {
    let mut node = Node::new(config, &identity(1), seed("node"), Instant::ZERO);
    let mut outputs = Vec::new();
    for millis in 0..20 {
        node.publish(Instant::from_millis(millis), b"one of many")
            .expect("publishing is not blocked");
        outputs.push(node.poll());
    }
    outputs
}

#[test]
fn write_error_stops_recording_but_not_node() {
    let (mut config, _, _) = config();
    config.monitors.clear();
    let undisturbed = outputs(config.clone());
    for capacity in [0, 10, 1_500] {
        let recorder = Recorder::new(FullDisk(capacity));
        config.monitors = vec![Arc::new(recorder.clone())];
        assert_eq!(outputs(config.clone()), undisturbed);
        assert_eq!(
            recorder.error(),
            Some(RecorderError::Write(io::ErrorKind::StorageFull)),
            "{capacity}"
        );
    }
}

#[test]
fn flight_recorder_cannot_be_reused_for_second_node() {
    let (config, file, recorder) = config();
    let first = Node::new(config.clone(), &identity(1), seed("node"), Instant::ZERO);
    let second = Node::new(config, &identity(1), seed("other"), Instant::ZERO);
    assert_eq!(recorder.error(), Some(RecorderError::AlreadyUsed));
    drop((second, first));
    let recording = Recording::read(&file.bytes()).expect("the recording is valid");
    assert_eq!(
        Replay::new(recording).run(),
        ReplayOutcome::Identical {
            inputs: 0,
            outputs: 0
        }
    );
}

#[test]
fn recording_survives_host_panic() {
    let (config, file, _) = config();
    let node = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        let mut node = Node::new(config, &identity(1), seed("node"), Instant::ZERO);
        node.publish(Instant::ZERO, b"last post")
            .expect("publishing is not blocked");
        std::panic::resume_unwind(Box::new("the host's bug"));
    }));
    assert!(node.is_err());
    let recording = Recording::read(&file.bytes()).expect("the recording is readable");
    assert_eq!(
        Replay::new(recording).run(),
        ReplayOutcome::Identical {
            inputs: 1,
            outputs: 1
        }
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn corrupted_recording_never_panics(
        index in any::<proptest::sample::Index>(),
        mask in 1u8..,
    ) {
        let mut bytes = recorded();
        *index.get_mut(&mut bytes) ^= mask;
        if let Ok(recording) = Recording::read(&bytes) {
            let _ = Replay::new(recording).run();
        }
    }
}
