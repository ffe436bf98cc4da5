//! Passes recorded inputs to the current code, and compares its outputs with the recorded ones.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use super::file::{Entry, summarise};
use super::{OpenArguments, Recording};
use crate::crypto::{CryptoProvider, RustCrypto};
use crate::macros::redacted_debug;
use crate::node::{Input, Node};
use crate::time::Instant;

/// Number of recent inputs that a [`Divergence`] shows as context.
const CONTEXT_INPUTS: usize = 8;
/// Number of characters after which the description of an input is truncated.
const MAX_INPUT_CHARS: usize = 120;

/// Replays a [`Recording`] on a new node, one input at a time.
pub struct Replay {
    arguments: Box<OpenArguments>,
    crypto: Arc<dyn CryptoProvider>,
    entries: VecDeque<Entry>,
    /// `None` until the first step has opened it.
    node: Option<Node>,
    steps: u64,
    outputs: u64,
    recent_inputs: VecDeque<String>,
    divergence: Option<Divergence>,
}

redacted_debug!(Replay: node, steps);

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
    /// The outputs that followed the input, up to the first that differs from the recording.
    pub outputs: Vec<String>,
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
        /// Number of outputs that were compared with the recording.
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

impl Replay {
    /// Prepares to replay `recording`. The first step opens the node.
    #[must_use]
    pub fn new(recording: Recording) -> Self {
        Self::with_crypto(recording, Arc::new(RustCrypto))
    }

    /// Prepares to replay the recording of a node whose crypto provider does not implement the real
    /// algorithms, such as that of the simulator.
    #[must_use]
    pub fn with_crypto(recording: Recording, crypto: Arc<dyn CryptoProvider>) -> Self {
        Self {
            arguments: recording.arguments,
            crypto,
            entries: recording.entries.into(),
            node: None,
            steps: 0,
            outputs: 0,
            recent_inputs: VecDeque::new(),
            divergence: None,
        }
    }

    /// Replays the next recorded input. Returns `None` at the end of the recording, or once the
    /// node has diverged from it.
    pub fn step(&mut self) -> Option<ReplayStep> {
        if self.divergence.is_some() {
            return None;
        }
        let mut step = match self.steps {
            0 => self.open(),
            _ => self.apply_next_input()?,
        };
        while let Some(node) = &mut self.node
            && let Some(Entry::Output(expected)) = self.entries.front()
        {
            let actual = summarise(&node.poll());
            if actual != *expected {
                self.diverge(&mut step, expected.clone(), actual);
                break;
            }
            self.entries.pop_front();
            self.outputs += 1;
            step.outputs.push(actual);
        }
        Some(step)
    }

    /// Replays all remaining inputs.
    pub fn run(&mut self) -> ReplayOutcome {
        while self.step().is_some() {}
        match &self.divergence {
            Some(divergence) => ReplayOutcome::Diverged(Box::new(divergence.clone())),
            None => ReplayOutcome::Identical {
                inputs: self.steps - 1,
                outputs: self.outputs,
            },
        }
    }

    fn open(&mut self) -> ReplayStep {
        let mut step = self.begin_step(self.arguments.now.instant, "start".into());
        match self.arguments.open(self.crypto.clone()) {
            Ok(node) => self.node = Some(node),
            // The recorded node failed to start as well.
            Err(error) if self.entries.is_empty() => step.outputs.push(error.message),
            Err(error) => self.diverge(&mut step, "the node starts".into(), error.message),
        }
        step
    }

    fn apply_next_input(&mut self) -> Option<ReplayStep> {
        let Entry::Input(now, input) = self.entries.pop_front()? else {
            return None;
        };
        let step = self.begin_step(now.instant, describe(&input));
        // If the recorded node refused the input and this one does not, their outputs will differ.
        let _ = self.node.as_mut()?.handle(now, input);
        Some(step)
    }

    fn begin_step(&mut self, at: Instant, input: String) -> ReplayStep {
        let number = self.steps;
        self.steps += 1;
        if self.recent_inputs.len() == CONTEXT_INPUTS {
            self.recent_inputs.pop_front();
        }
        self.recent_inputs
            .push_back(format_input(number, at, &input));
        ReplayStep {
            number,
            at,
            input,
            outputs: Vec::new(),
            divergence: None,
        }
    }

    fn diverge(&mut self, step: &mut ReplayStep, expected: String, actual: String) {
        step.divergence = Some(Divergence {
            at: step.at,
            input: step.number,
            expected,
            actual,
            recent_inputs: self.recent_inputs.iter().cloned().collect(),
        });
        self.divergence.clone_from(&step.divergence);
    }
}

fn describe(input: &Input) -> String {
    let mut line = match input {
        Input::Bytes(link, bytes) => format!("Bytes({link:?}, {} bytes)", bytes.len()),
        Input::Request(request) => format!("{request:?}"),
        input => format!("{input:?}"),
    };
    if let Some((end, _)) = line.char_indices().nth(MAX_INPUT_CHARS) {
        line.replace_range(end.., "…");
    }
    line
}

fn format_input(number: u64, at: Instant, input: &str) -> String {
    format!("{number:>8}  {at:?}  {input}")
}
