//! Feeds a node's recorded inputs to the current code, and checks that it produces the recorded
//! outputs.
//!
//! A [`Replay`] feeds the recorded inputs to a new node, answers its crypto and randomness requests
//! from the recording, and compares each output with the recorded one. It stops at the first
//! difference. No secret key is needed.
//!
//! Recordings come from a [`Recorder`] on a real node, or from the simulator:
//!
//! ```
//! use std::time::Duration;
//!
//! use interbot::recording::Recording;
//! use interbot::sim::Network;
//! use interbot::sim::replay::{Replay, ReplayOutcome};
//!
//! let mut net = Network::new(1);
//! net.enable_recording();
//! let bots = net.add_members("example", 2);
//! net.dial(bots[1], bots[0]);
//! net.run_for(Duration::from_secs(1));
//! net.stop(bots[1]);
//!
//! let recording = Recording::read(&net.recordings(bots[1])[0])?;
//! let outcome = Replay::new(recording).run();
//! assert!(matches!(outcome, ReplayOutcome::Identical { .. }), "{outcome}");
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

/// Number of recent inputs that a [`Divergence`] shows as context.
const CONTEXT_INPUTS: usize = 8;

/// Replays a [`Recording`] on a new node, one input at a time.
pub struct Replay {
    start: Box<RecordedStart>,
    player: Recorder,
    events: mpsc::Receiver<TraceEvent>,
    /// The node that receives the recorded inputs, or `None` until the first replay step starts it.
    node: Option<Node>,
    entries: Peekable<alloc::vec::IntoIter<RecordingEntry>>,
    is_started: bool,
    inputs: u64,
    outputs: u64,
    recent_inputs: VecDeque<String>,
    divergence: Option<Divergence>,
}

/// One replayed input and the node's response.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayStep {
    /// The position of the replayed input in the recording, counted from 1. Number 0 stands for the
    /// start of the node.
    pub number: u64,
    /// The recorded time of the replayed input, on the host's monotonic clock.
    pub at: Instant,
    /// A human-readable description of the replayed input.
    pub input: String,
    /// The replayed node's return value and outputs for one input, as lines of text. The list stops
    /// at the first difference from the recording.
    pub outputs: Vec<String>,
    /// The trace events that the input caused.
    pub events: Vec<TraceEvent>,
    /// Whether the recording was cut off in the middle of this input's outputs.
    pub is_truncated: bool,
    /// The first difference between the replay and the recording, if it occurred in this step. No
    /// further step follows.
    pub divergence: Option<Divergence>,
}

impl fmt::Display for ReplayStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", format_input(self.number, self.at, &self.input))?;
        for line in &self.outputs {
            write!(f, "\n            {line}")?;
        }
        if self.is_truncated {
            f.write_str("\n            (the recording is truncated here)")?;
        }
        match &self.divergence {
            Some(divergence) => write!(f, "\n{divergence}"),
            None => Ok(()),
        }
    }
}

/// The first difference between a replay and its recording.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Divergence {
    /// The time of the input at which the replay diverged from the recording, on the host's
    /// monotonic clock.
    pub at: Instant,
    /// The position in the recording of the input at which the replay diverged, counted from 1, or
    /// 0 for the start of the node.
    pub input: u64,
    /// A description of what the node did according to the recording.
    pub expected: String,
    /// A description of what the node did instead during the replay.
    pub actual: String,
    /// Descriptions of the last few replayed inputs, ending with the one at which the replay
    /// diverged from the recording.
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

/// The result of a complete replay.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the replay may have diverged"]
#[non_exhaustive]
pub enum ReplayOutcome {
    /// The replayed node produced exactly the recorded outputs.
    Identical {
        /// Number of inputs replayed, not counting the start of the node.
        inputs: u64,
        /// Number of return values and outputs that were compared with the recording.
        outputs: u64,
    },
    /// The replayed node's behaviour differed from the recording.
    Diverged(Box<Divergence>),
}

impl fmt::Display for ReplayOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Identical { inputs, outputs } => {
                write!(
                    f,
                    "replay matches the recording: {inputs} inputs, {outputs} outputs"
                )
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

/// The part of a recording between one input and the next: the node's response to that input.
#[derive(Default)]
struct RecordedStep {
    crypto_results: Vec<CryptoResponse>,
    /// The recorded return value and outputs of one input, as lines of text that are each tagged as
    /// a return value or an output.
    lines: Vec<(LineKind, String)>,
}

impl Replay {
    /// Prepares to replay `recording`. The node is not started until the first step.
    #[must_use]
    pub fn new(recording: Recording) -> Self {
        Self::with_config(recording, |_| {})
    }

    /// Prepares to replay a recording with a modified node configuration, to find the first input
    /// at which the modification changes the node's behaviour.
    ///
    /// Crypto results still come from the recording.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn with_config(recording: Recording, change: impl FnOnce(&mut Config)) -> Self {
        let Recording { mut start, entries } = recording;
        change(&mut start.config);
        let player = Recorder::player();
        let (sender, events) = mpsc::channel();
        let tracer = Tracer::new(move |event| {
            // Sending fails only while the replay is being dropped.
            let _ = sender.send(event);
        });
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

    /// Replays the next recorded input. Returns `None` at the end of the recording, or once the
    /// node's behaviour has diverged from it.
    pub fn step(&mut self) -> Option<ReplayStep> {
        if self.divergence.is_some() {
            return None;
        }
        let input = if self.is_started {
            match self.entries.next()? {
                RecordingEntry::Input(at, input) => Some((at, input)),
                // Unreachable: `next_segment` consumed all entries up to the next input.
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

    /// Replays all recorded inputs up to and including the time `at`, stopping early if the node's
    /// behaviour diverges from the recording.
    pub fn run_until(&mut self, at: Instant) -> Vec<ReplayStep> {
        let mut steps = Vec::new();
        while self.next_at().is_some_and(|next| next <= at) {
            steps.extend(self.step());
        }
        steps
    }

    /// Replays all remaining inputs.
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

    /// Returns the time of the next recorded input, or `None` if the recording has ended or the
    /// replay has diverged from it.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn next_at(&mut self) -> Option<Instant> {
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

    /// Returns the replayed node, or `None` if it has not started.
    #[must_use]
    #[cfg(feature = "internals")]
    pub const fn node(&self) -> Option<&Node> {
        self.node.as_ref()
    }

    fn run_step(&mut self, step: &mut ReplayStep, input: Option<Input>) {
        let segment = self.next_segment();
        // The host may have crashed during the last input.
        let may_be_truncated = self.entries.peek().is_none() && segment.lines.is_empty();
        self.player.load_responses(segment.crypto_results);
        match (&mut self.node, input) {
            (Some(node), Some(input)) => {
                // The player captures the return value.
                let _ = node.apply(step.at, input);
            }
            (Some(_), None) => {}
            (None, _) => match start_node(&self.start) {
                Ok(started) => self.node = Some(started),
                // The recorded node failed to start as well.
                Err(_) if may_be_truncated => return,
                Err(error) => {
                    return self.diverge(
                        step,
                        "the node starts",
                        format!("the node fails to start: {error}"),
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
                None if may_be_truncated => step.is_truncated = true,
                None => self.diverge(
                    step,
                    "(no further crypto request)",
                    mismatch.requested.clone(),
                ),
                Some(recorded) => self.diverge(step, recorded, mismatch.requested.clone()),
            }
            return;
        }
        for (kind, expected) in segment.lines {
            let actual = match (&mut self.node, kind) {
                (Some(node), LineKind::Output) => output_line(&node.poll()),
                _ => returned
                    .take()
                    .unwrap_or_else(|| "(no return value)".into()),
            };
            if actual != expected {
                return self.diverge(step, &expected, actual);
            }
            self.outputs += 1;
            step.outputs.push(actual);
        }
        if let Some(mismatch) = mismatch {
            let recorded = mismatch.recorded.unwrap_or_default();
            self.diverge(step, &recorded, "(not requested)".into());
        } else if let Some(actual) = returned {
            if may_be_truncated {
                step.is_truncated = true;
            } else {
                self.diverge(step, "(no return value)", actual);
            }
        }
    }

    /// Reads from the recording everything that the node did in response to the current input,
    /// stopping before the next input.
    fn next_segment(&mut self) -> RecordedStep {
        let mut segment = RecordedStep::default();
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
        Some(items) => Node::restore(config, &identity, [0; 32], start.now, items.iter().cloned()),
        None => Ok(Node::new(config, &identity, [0; 32], start.now)),
    }
}
