//! Recordings that are cut, altered, of another version, or something else; writers that fail.

use std::io::{self, Write};
use std::sync::Arc;

use ciborium::Value;
use interbot::lab::replay::{Replay, ReplayOutcome};
use interbot::tape::{Recorder, RecorderError, Recording, RecordingError, SCHEMA};
use interbot::{Config, Instant, Node, Output};
use proptest::prelude::*;

use super::recordings::{handshake_and_posts, record};
use super::stage::{config, identity, seed};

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
pub(crate) fn is(entry: &Value, kind: &str) -> bool {
    entry
        .as_map()
        .is_some_and(|items| items[0].0 == kind.into())
}

#[test]
fn an_expected_line_that_was_changed_is_a_divergence() {
    let mut all = items(&recorded());
    assert_eq!(joined(&all), recorded());
    let text = |entry: &Value| Some(entry.as_map()?[0].1.as_text()?.to_string());
    let line = |(at, entry)| Some((at, text(entry).filter(|line| line.starts_with("Post { "))?));
    let (at, old) = all.iter().enumerate().find_map(line).expect("a post came");
    let new = old.replace("Post", "Letter");
    all[at] = variant("Output", new.clone());
    let changed = Recording::read(&joined(&all)).expect("good entries");
    let ReplayOutcome::Diverged(divergence) = Replay::new(changed).run() else {
        panic!("no difference")
    };
    assert_eq!((&divergence.expected, &divergence.actual), (&new, &old));
    assert_eq!(
        (divergence.at, divergence.before.len()),
        (Instant::from_millis(1_000), 8)
    );
    assert!(
        divergence.before[7].ends_with("  Persisted(PersistId(3))"),
        "{divergence}"
    );
}

#[test]
fn answers_that_are_missing_too_many_or_of_another_kind_are_divergences() {
    let all = items(&recorded());
    // At the very end a missing one may be the host's crash.
    let last = all
        .iter()
        .rposition(|entry| is(entry, "Input"))
        .expect("inputs");
    let answers: Vec<usize> = (0..last).filter(|at| is(&all[*at], "Answer")).collect();
    assert!(answers.len() > 8);
    for at in answers {
        // An exchange went well; where it did, a tag was good.
        let [agreed, tag] = ["Agree", "Compare"].map(|to| {
            let yes = vec![
                ("to".into(), to.into()),
                ("said".into(), Value::Bytes(vec![])),
            ];
            variant("Answer", Value::Map(yes))
        });
        let other = if agreed == all[at] { tag } else { agreed };
        let (mut without, mut twice, mut instead) = (all.clone(), all.clone(), all.clone());
        without.remove(at);
        twice.insert(at, other.clone());
        instead[at] = other;
        for changed in [without, twice, instead] {
            let recording = Recording::read(&joined(&changed)).expect("good entries");
            let outcome = Replay::new(recording).run();
            assert!(matches!(outcome, ReplayOutcome::Diverged(_)), "entry {at}");
        }
    }
}

#[test]
fn a_cut_recording_replays_up_to_there() {
    let bytes = recorded();
    // Replays are dear: a sample of all places.
    for cut in (0..bytes.len()).step_by(37) {
        match Recording::read(&bytes[..cut]) {
            Ok(recording) => {
                let outcome = Replay::new(recording).run();
                assert!(
                    matches!(outcome, ReplayOutcome::Same { .. }),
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
fn other_files_and_other_schemas_are_named() {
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
fn nonsense_is_malformed() {
    let all = items(&recorded());
    for nonsense in [
        all[0].clone(),
        all[1].clone(),
        "Nothing known".into(),
        variant("Input", Value::Array(vec![1.into()])),
        variant("Input", Value::Array(vec![1.into(), "NoInput".into()])),
        variant("Input", Value::Array(vec![1.into(), variant("Timeout", 1)])),
        variant("Answer", variant("Verify", 2)),
        variant("Output", Value::Bytes([0xff].into())),
    ] {
        let error = Recording::read(&joined(&[all[0].clone(), all[1].clone(), nonsense]))
            .expect_err("nonsense");
        let begins = joined(&all[..2]).len();
        assert!(
            matches!(error, RecordingError::Malformed { offset, .. } if offset >= begins),
            "{error}"
        );
    }
}

/// Fails after some bytes.
struct Full(usize);

impl Write for Full {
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
fn a_writer_that_fails_stops_the_recording_and_not_the_node() {
    let (mut config, _, _) = config();
    config.monitors.clear();
    let undisturbed = outputs(config.clone());
    for room in [0, 10, 1_500] {
        let recorder = Recorder::new(Full(room));
        config.monitors = vec![Arc::new(recorder.clone())];
        assert_eq!(outputs(config.clone()), undisturbed);
        assert_eq!(
            recorder.error(),
            Some(RecorderError::Write(io::ErrorKind::StorageFull)),
            "{room}"
        );
    }
}

#[test]
fn a_second_node_with_one_recorder_is_not_recorded() {
    let (config, file, recorder) = config();
    let first = Node::new(config.clone(), &identity(1), seed("node"), Instant::ZERO);
    let second = Node::new(config, &identity(1), seed("other"), Instant::ZERO);
    assert_eq!(recorder.error(), Some(RecorderError::Used));
    drop((second, first));
    let recording = Recording::read(&file.bytes()).expect("whole");
    assert_eq!(
        Replay::new(recording).run(),
        ReplayOutcome::Same {
            inputs: 0,
            outputs: 0
        }
    );
}

#[test]
fn a_host_that_dies_leaves_a_recording() {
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
        ReplayOutcome::Same {
            inputs: 1,
            outputs: 1
        }
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn an_altered_byte_is_malformed_or_replayed_without_a_panic(
        at in any::<proptest::sample::Index>(),
        with in 1u8..,
    ) {
        let mut bytes = recorded();
        *at.get_mut(&mut bytes) ^= with;
        if let Ok(recording) = Recording::read(&bytes) {
            let _ = Replay::new(recording).run();
        }
    }
}
