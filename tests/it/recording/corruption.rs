//! Recordings that are cut, altered, of another version, or something else; writers that fail.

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

/// The items of a recording: what it is, the node's start, and the entries.
pub(crate) fn items(mut bytes: &[u8]) -> Vec<Value> {
    std::iter::from_fn(|| ciborium::from_reader(&mut bytes).ok()).collect()
}

/// Puts a recording together again.
pub(crate) fn joined(items: &[Value]) -> Vec<u8> {
    let mut out = Vec::new();
    items
        .iter()
        .for_each(|item| ciborium::into_writer(item, &mut out).expect("memory"));
    out
}

/// A variant of an enum that holds something.
fn variant(name: &str, item: impl Into<Value>) -> Value {
    Value::Map(vec![(name.into(), item.into())])
}

/// Whether an entry is of this kind.
pub(crate) fn is_kind(entry: &Value, kind: &str) -> bool {
    entry
        .as_map()
        .is_some_and(|items| items[0].0 == kind.into())
}

#[test]
fn altered_output_line_causes_divergence() {
    let mut all = items(&recorded());
    assert_eq!(joined(&all), recorded());
    let text = |entry: &Value| Some(entry.as_map()?[0].1.as_text()?.to_string());
    let line = |(index, entry)| {
        Some((
            index,
            text(entry).filter(|line| line.starts_with("Post { "))?,
        ))
    };
    let (index, old) = all.iter().enumerate().find_map(line).expect("a post came");
    let new = old.replace("Post", "Letter");
    all[index] = variant("Output", new.clone());
    let changed = Recording::read(&joined(&all)).expect("good entries");
    let ReplayOutcome::Diverged(divergence) = Replay::new(changed).run() else {
        panic!("no difference")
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
fn missing_extra_or_wrong_crypto_response_causes_divergence() {
    let all = items(&recorded());
    // At the very end a missing one may be the host's crash.
    let last = all
        .iter()
        .rposition(|entry| is_kind(entry, "Input"))
        .expect("inputs");
    let responses: Vec<usize> = (0..last)
        .filter(|index| is_kind(&all[*index], "Answer"))
        .collect();
    assert!(responses.len() > 8);
    for index in responses {
        // An exchange went well; where it did, a tag was good.
        let [agreed, tag] = ["Agree", "Compare"].map(|to| {
            let yes = vec![
                ("to".into(), to.into()),
                ("said".into(), Value::Bytes(vec![])),
            ];
            variant("Answer", Value::Map(yes))
        });
        let other = if agreed == all[index] { tag } else { agreed };
        let (mut without, mut twice, mut instead) = (all.clone(), all.clone(), all.clone());
        without.remove(index);
        twice.insert(index, other.clone());
        instead[index] = other;
        for changed in [without, twice, instead] {
            let recording = Recording::read(&joined(&changed)).expect("good entries");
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
    // Replays are dear: a sample of all places.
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
fn foreign_file_and_other_schema_are_reported() {
    let error = |bytes: &[u8]| Recording::read(bytes).expect_err("none").to_string();
    assert_eq!(error(b""), "this is no recording of a node");
    assert_eq!(error(b"interval\n"), "this is no recording of a node");
    let version = env!("CARGO_PKG_VERSION");
    for schema in [1, 99] {
        let name = Value::Array(vec!["interbot tape".into(), schema.into(), version.into()]);
        let expected = format!(
            "interbot {version} wrote this recording with schema {schema}, this is {version} with schema {SCHEMA}: replay it with that version"
        );
        assert_eq!(error(&joined(&[name])), expected);
    }
}

#[test]
fn invalid_entry_is_reported_as_malformed() {
    let all = items(&recorded());
    for invalid in [
        all[0].clone(),
        all[1].clone(),
        "Nothing known".into(),
        variant("Input", Value::Array(vec![1.into()])),
        variant("Input", Value::Array(vec![1.into(), "NoInput".into()])),
        variant("Input", Value::Array(vec![1.into(), variant("Timeout", 1)])),
        variant("Answer", variant("Verify", 2)),
        variant("Output", Value::Bytes([0xff].into())),
    ] {
        let error = Recording::read(&joined(&[all[0].clone(), all[1].clone(), invalid]))
            .expect_err("nonsense");
        let begins = joined(&all[..2]).len();
        assert!(
            matches!(error, RecordingError::Malformed { offset, .. } if offset >= begins),
            "{error}"
        );
    }
}

/// Fails after some bytes.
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
            .expect("not busy");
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
fn recorder_refuses_second_node() {
    let (config, file, recorder) = config();
    let first = Node::new(config.clone(), &identity(1), seed("node"), Instant::ZERO);
    let second = Node::new(config, &identity(1), seed("other"), Instant::ZERO);
    assert_eq!(recorder.error(), Some(RecorderError::AlreadyUsed));
    drop((second, first));
    let recording = Recording::read(&file.bytes()).expect("whole");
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
        node.publish(Instant::ZERO, b"the last words")
            .expect("not busy");
        std::panic::resume_unwind(Box::new("the host's bug"));
    }));
    assert!(node.is_err());
    let recording = Recording::read(&file.bytes()).expect("a beginning");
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
