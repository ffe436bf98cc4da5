//! Runs a recording against this code: the same inputs, the recorded answers of crypto and chance, and every output compared.
//!
//! ```
//! use interbot::sim::replay::{ReplayOutcome, Replay};
//! use interbot::recording::{Recorder, Recording};
//! # use interbot::{CommunityId, Config, Identity, Instant, Node, Output, UnixMillis};
//! # use std::io::Write;
//! # use std::sync::{Arc, Mutex};
//! # #[derive(Clone, Default)]
//! # struct MemoryFile(Arc<Mutex<Vec<u8>>>);
//! # impl Write for MemoryFile {
//! #     fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> { self.0.lock().expect("alone").write(bytes) }
//! #     fn flush(&mut self) -> std::io::Result<()> { Ok(()) }
//! # }
//! # let (ann, bob) = (Identity::from_seed([1; 32]), Identity::from_seed([2; 32]));
//! # let mut config = Config::new(CommunityId::from_name("example"), vec![bob.id()], UnixMillis(1_700_000_000_000));
//! # let file = MemoryFile::default();
//! config.monitors.push(Arc::new(Recorder::new(file.clone())));
//! let mut node = Node::new(config, &ann, [3; 32], Instant::ZERO);
//! node.dial(Instant::from_millis(5), bob.id(), "bob's address")?;
//! while let Output::Do(_) = node.poll() {}
//! drop(node);
//!
//! # let bytes = file.0.lock().expect("alone").clone();
//! let recording = Recording::read(&bytes)?;
//! let outcome = Replay::new(recording).run();
//! assert_eq!(outcome, ReplayOutcome::Identical { inputs: 1, outputs: 4 });
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;
use core::iter::Peekable;
use std::sync::mpsc;

use crate::identity::Identity;
use crate::node::{Config, Input, Node, RestoreError};
use crate::recording::{
    CryptoResponse, RecordedStart, Recorder, Recording, RecordingEntry, input_line, output_line,
};
use crate::time::Instant;
use crate::trace::{TraceEvent, Tracer};

/// Inputs that a divergence shows: 8, so that they fit a screen with it.
const CONTEXT_INPUTS: usize = 8;

/// A recording that is run, input by input.
pub struct Replay {
    start: Box<RecordedStart>,
    player: Recorder,
    events: mpsc::Receiver<TraceEvent>,
    /// Nothing before the first step, which starts it.
    node: Option<Node>,
    entries: Peekable<alloc::vec::IntoIter<RecordingEntry>>,
    is_started: bool,
    inputs: u64,
    outputs: u64,
    recent_inputs: VecDeque<String>,
    divergence: Option<Divergence>,
}

/// One input of a replay, and what the node does now.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayStep {
    /// Its number, from 1; 0 is the node's start.
    pub number: u64,
    /// When it happened, on the host's clock.
    pub at: Instant,
    /// The input.
    pub input: String,
    /// What it came to and what was polled after it, up to the first difference.
    pub outputs: Vec<String>,
    /// The trace of it.
    pub events: Vec<TraceEvent>,
    /// Whether the recording breaks off inside this step.
    pub is_truncated: bool,
    /// The first difference, if it is in this step; no step follows it then.
    pub divergence: Option<Divergence>,
}

impl fmt::Display for ReplayStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", format_input(self.number, self.at, &self.input))?;
        for line in &self.outputs {
            write!(f, "\n            {line}")?;
        }
        if self.is_truncated {
            f.write_str("\n            (the recording breaks off here)")?;
        }
        match &self.divergence {
            Some(divergence) => write!(f, "\n{divergence}"),
            None => Ok(()),
        }
    }
}

/// Where a replay first does something else than the recording.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Divergence {
    /// When the input came, on the host's clock.
    pub at: Instant,
    /// The input's number, from 1; 0 is the node's start.
    pub input: u64,
    /// What was recorded.
    pub expected: String,
    /// What happens now.
    pub actual: String,
    /// The last inputs, this one last.
    pub recent_inputs: Vec<String>,
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "the node diverges from its recording at {:?}, input {}",
            self.at, self.input
        )?;
        for line in &self.recent_inputs {
            writeln!(f, "  {line}")?;
        }
        write!(f, "- {}\n+ {}", self.expected, self.actual)
    }
}

/// How a replay ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a replay that diverged found something"]
#[non_exhaustive]
pub enum ReplayOutcome {
    /// Nothing differed.
    Identical {
        /// Inputs that were replayed; the start is none.
        inputs: u64,
        /// Lines that were compared.
        outputs: u64,
    },
    /// Something did.
    Diverged(Box<Divergence>),
}

impl fmt::Display for ReplayOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Identical { inputs, outputs } => {
                write!(f, "the same: {inputs} inputs, {outputs} outputs")
            }
            Self::Diverged(divergence) => divergence.fmt(f),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LineKind {
    Result,
    Output,
}

/// What stands between two inputs.
#[derive(Default)]
struct Segment {
    crypto_results: Vec<CryptoResponse>,
    /// What the input came to, and the outputs.
    lines: Vec<(LineKind, String)>,
}

impl Replay {
    /// Prepares a replay; the first step starts the node.
    #[must_use]
    pub fn new(recording: Recording) -> Self {
        Self::with_config(recording, |_| {})
    }

    /// Prepares a replay with other members, limits or another beginning of the ledger, to see where that makes a difference.
    /// Crypto stays on the recording.
    #[must_use]
    pub fn with_config(recording: Recording, change: impl FnOnce(&mut Config)) -> Self {
        let Recording { mut start, entries } = recording;
        change(&mut start.config);
        let (player, (sender, events)) = (Recorder::player(), mpsc::channel());
        let tracer = Tracer::new(move |event| drop(sender.send(event)));
        start.config.monitors = vec![Arc::new(player.clone()), Arc::new(tracer)];
        Self {
            start,
            player,
            events,
            node: None,
            entries: entries.into_iter().peekable(),
            is_started: false,
            inputs: 0,
            outputs: 0,
            recent_inputs: VecDeque::new(),
            divergence: None,
        }
    }

    /// Runs the next input; nothing at the end, and after a divergence.
    pub fn step(&mut self) -> Option<ReplayStep> {
        if self.divergence.is_some() {
            return None;
        }
        let input = if self.is_started {
            match self.entries.next()? {
                RecordingEntry::Input(at, input) => Some((at, input)),
                // A segment takes all that is no input.
                _ => None,
            }
        } else {
            None
        };
        let number = if self.is_started { self.inputs + 1 } else { 0 };
        let at = input.as_ref().map_or(self.start.now, |(at, _)| *at);
        let text = input
            .as_ref()
            .map_or_else(|| "start".to_string(), |(_, input)| input_line(input));
        if self.recent_inputs.len() == CONTEXT_INPUTS {
            self.recent_inputs.pop_front();
        }
        self.recent_inputs
            .push_back(format_input(number, at, &text));
        let mut step = ReplayStep {
            number,
            at,
            input: text,
            outputs: Vec::new(),
            events: Vec::new(),
            is_truncated: false,
            divergence: None,
        };
        self.run_step(&mut step, input.map(|(_, input)| input));
        step.events.extend(self.events.try_iter());
        self.is_started = true;
        self.inputs = number;
        self.divergence.clone_from(&step.divergence);
        Some(step)
    }

    /// Runs all inputs up to this instant, or up to a divergence.
    pub fn run_until(&mut self, at: Instant) -> Vec<ReplayStep> {
        let mut steps = Vec::new();
        while self.next_at().is_some_and(|next| next <= at) {
            steps.extend(self.step());
        }
        steps
    }

    /// Runs all that is left.
    pub fn run(&mut self) -> ReplayOutcome {
        while self.step().is_some() {}
        match &self.divergence {
            Some(divergence) => ReplayOutcome::Diverged(Box::new(divergence.clone())),
            None => ReplayOutcome::Identical {
                inputs: self.inputs,
                outputs: self.outputs,
            },
        }
    }

    /// When the next input happened; nothing at the end, and after a divergence.
    #[must_use]
    pub fn next_at(&mut self) -> Option<Instant> {
        if self.divergence.is_some() {
            return None;
        }
        if !self.is_started {
            return Some(self.start.now);
        }
        self.entries.peek().map(|entry| match entry {
            RecordingEntry::Input(at, _) => *at,
            _ => Instant::ZERO,
        })
    }

    /// The node as it is now; nothing before the first step. What it is told apart from the recording makes it diverge.
    #[must_use]
    pub const fn node(&self) -> Option<&Node> {
        self.node.as_ref()
    }

    fn run_step(&mut self, step: &mut ReplayStep, input: Option<Input>) {
        let segment = self.next_segment();
        // The host may have crashed during the last input.
        let may_be_truncated = self.entries.peek().is_none() && segment.lines.is_empty();
        self.player.load_responses(segment.crypto_results);
        match (&mut self.node, input) {
            // What it came to is heard by the player.
            (Some(node), Some(input)) => drop(node.handle(step.at, input)),
            (Some(_), None) => {}
            (None, _) => match start_node(&self.start) {
                Ok(started) => self.node = Some(started),
                // It did not start when it was recorded, either.
                Err(_) if may_be_truncated => return,
                Err(error) => {
                    return self.diverge(
                        step,
                        "the node starts",
                        format!("it does not start: {error}"),
                    );
                }
            },
        }
        let (mismatch, mut returned) = (self.player.take_mismatch(), self.player.take_result());
        if let Some(mismatch) = mismatch
            .as_ref()
            .filter(|mismatch| !mismatch.has_unused_responses)
        {
            match &mismatch.recorded {
                None if may_be_truncated => return step.is_truncated = true,
                None => self.diverge(step, "no further question", mismatch.requested.clone()),
                Some(recorded) => self.diverge(step, recorded, mismatch.requested.clone()),
            }
            return;
        }
        for (kind, expected) in segment.lines {
            let actual = match (&mut self.node, kind) {
                (Some(node), LineKind::Output) => output_line(&node.poll()),
                _ => returned
                    .take()
                    .unwrap_or_else(|| "(returns nothing)".into()),
            };
            if actual != expected {
                return self.diverge(step, &expected, actual);
            }
            self.outputs += 1;
            step.outputs.push(actual);
        }
        if let Some(mismatch) = mismatch {
            let recorded = mismatch.recorded.unwrap_or_default();
            self.diverge(step, &recorded, "(is not asked for)".into());
        } else if let Some(actual) = returned {
            if may_be_truncated {
                step.is_truncated = true;
            } else {
                self.diverge(step, "(returns nothing)", actual);
            }
        }
    }

    /// Everything up to the next input.
    fn next_segment(&mut self) -> Segment {
        let mut segment = Segment::default();
        while let Some(entry) = self
            .entries
            .next_if(|entry| !matches!(entry, RecordingEntry::Input(..)))
        {
            match entry {
                RecordingEntry::Crypto(result) => segment.crypto_results.push(result),
                RecordingEntry::Result(line) => segment.lines.push((LineKind::Result, line)),
                RecordingEntry::Output(line) => segment.lines.push((LineKind::Output, line)),
                RecordingEntry::Input(..) => {}
            }
        }
        segment
    }

    fn diverge(&self, step: &mut ReplayStep, expected: &str, actual: String) {
        step.divergence = Some(Divergence {
            at: step.at,
            input: step.number,
            expected: expected.into(),
            actual,
            recent_inputs: self.recent_inputs.iter().cloned().collect(),
        });
    }
}

impl fmt::Debug for Replay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replay")
            .field("node", &self.node)
            .field("inputs", &self.inputs)
            .finish_non_exhaustive()
    }
}

fn format_input(number: u64, at: Instant, input: &str) -> String {
    format!("{number:>8}  {at:?}  {input}")
}

fn start_node(start: &RecordedStart) -> Result<Node, RestoreError> {
    let (identity, config) = (Identity::without_secret(start.node), start.config.clone());
    match &start.items {
        Some(records) => Node::restore(
            config,
            &identity,
            [0; 32],
            start.now,
            records.iter().cloned(),
        ),
        None => Ok(Node::new(config, &identity, [0; 32], start.now)),
    }
}
