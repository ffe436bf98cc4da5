//! The flight recorder and the replay of its files.

use std::cell::RefCell;
use std::io::{self, Write};
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use interbot::crypto::InsecureCrypto;
use interbot::prelude::*;
use interbot::recording::{
    Recorder, RecorderError, Recording, RecordingError, Replay, ReplayOutcome,
};
use interbot::sim::Sim;
use interbot::{Identity, Instant, Node, Now, Options, Output, Start};

const NOW: Now = Now {
    instant: Instant::ZERO,
    wall: UnixMillis(1_700_000_000_000),
};

/// A file whose clones share its contents.
#[derive(Clone, Default)]
struct MemoryFile(Arc<Mutex<Vec<u8>>>);

impl MemoryFile {
    fn bytes(&self) -> Vec<u8> {
        self.0.lock().expect("not poisoned").clone()
    }
}

impl Write for MemoryFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("not poisoned").write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Opens a node that is alone in its community, and returns its outputs for one request.
fn run_alone(recorder: &Recorder) -> Vec<Output> {
    let mut options = Options::default();
    options.start = Start::Create {
        rules: api::Rules::default(),
        description: "recorded".into(),
    };
    options.monitors.push(Arc::new(recorder.clone()));
    let mut node = Node::open(options, &Identity::from_seed([1; 32]), [2; 32], NOW, [])
        .expect("the options are valid");
    node.request(
        NOW,
        api::GetCounter {
            namespace: "karma".into(),
            key: "rust".into(),
        },
    );
    std::iter::repeat_with(|| node.poll())
        .take_while(|output| matches!(output, Output::Do(_)))
        .collect()
}

fn recorded_alone() -> Vec<u8> {
    let file = MemoryFile::default();
    run_alone(&Recorder::new(file.clone()));
    file.bytes()
}

fn replay(bytes: &[u8]) -> Result<ReplayOutcome, RecordingError> {
    Ok(Replay::new(Recording::read(bytes)?).run())
}

/// Overwrites the start of the first occurrence of `old` with `new`.
fn patch(mut bytes: Vec<u8>, old: &str, new: &[u8]) -> Vec<u8> {
    let start = bytes
        .windows(old.len())
        .position(|window| window == old.as_bytes());
    bytes[start.expect("the text occurs")..][..new.len()].copy_from_slice(new);
    bytes
}

#[test]
fn recordings_of_a_community_replay_identically() {
    Sim::run(1, async |sim| {
        let files = Rc::new(RefCell::new(Vec::new()));
        let started = files.clone();
        sim.configure(move |options| {
            let file = MemoryFile::default();
            started.borrow_mut().push(file.clone());
            options.monitors.push(Arc::new(Recorder::new(file)));
        });
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let cat = sim.admit("cat", &ann).await;
        let (facts, large) = (cat.map::<String>("facts"), "t".repeat(5_000));
        facts.put("tea", &large).await.expect("cat is a member");
        sim.crash(&bob);
        sim.restart(&bob).await;
        sim.settle().await;
        let facts = sim.bot("bob").map::<String>("facts");
        assert_eq!(facts.get("tea").await, Ok(Some(large)));

        assert_eq!(files.borrow().len(), 4);
        for file in files.borrow().iter() {
            let recording = Recording::read(&file.bytes()).expect("the recording is valid");
            let outcome = Replay::with_crypto(recording, Arc::new(InsecureCrypto)).run();
            assert!(
                matches!(outcome, ReplayOutcome::Identical { inputs: 10.., .. }),
                "{outcome}"
            );
        }
    });
}

#[test]
fn replay_stops_at_the_first_output_that_differs() {
    let altered = patch(recorded_alone(), "GetCounter(0)", b"GetCounter(7)");
    let Ok(ReplayOutcome::Diverged(divergence)) = replay(&altered) else {
        panic!("the replay matches");
    };
    assert_eq!(divergence.input, 1);
    assert!(
        divergence.expected.contains("GetCounter(7)"),
        "{divergence}"
    );
    assert!(divergence.actual.contains("GetCounter(0)"), "{divergence}");
}

#[test]
fn truncated_recording_replays_up_to_the_truncation() {
    let (bytes, mut replayed) = (recorded_alone(), 0);
    for len in (0..bytes.len()).step_by(37) {
        match replay(&bytes[..len]) {
            Ok(ReplayOutcome::Identical { .. }) => replayed += 1,
            Err(RecordingError::NotARecording) if replayed == 0 => {}
            other => panic!("{len} bytes: {other:?}"),
        }
    }
    assert!(replayed > 0);
}

#[test]
fn other_files_versions_and_malformed_items_are_rejected() {
    assert_eq!(replay(b"hello"), Err(RecordingError::NotARecording));
    let newer = patch(recorded_alone(), env!("CARGO_PKG_VERSION"), b"9");
    assert!(matches!(replay(&newer), Err(RecordingError::Version(_))));
    let malformed = patch(recorded_alone(), "Output", b"?");
    assert!(matches!(
        replay(&malformed),
        Err(RecordingError::Malformed { .. })
    ));
}

#[test]
fn write_error_stops_the_recording_but_not_the_node() {
    let full = Recorder::new(io::Cursor::new([0; 16]));
    assert_eq!(run_alone(&full), run_alone(&Recorder::new(io::sink())));
    assert_eq!(
        full.error(),
        Some(RecorderError::Write(io::ErrorKind::WriteZero))
    );
}

#[test]
fn recorder_serves_only_one_node() {
    let file = MemoryFile::default();
    let recorder = Recorder::new(file.clone());
    run_alone(&recorder);
    run_alone(&recorder);
    assert_eq!(recorder.error(), Some(RecorderError::AlreadyUsed));
    assert_eq!(file.bytes(), recorded_alone());
}
