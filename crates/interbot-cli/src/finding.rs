//! The result of a check, for `doctor`, the dashboard and the warnings at a start.

use std::fmt::{self, Display};

use serde::Serialize;

use crate::output::{complete_commands, escape};

/// In the order in which the checks are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Failed,
    Warning,
    Ok,
}

/// The result of one check. Its texts are safe to display.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) outcome: Outcome,
    pub(crate) message: String,
    /// The next step, with the dangerous remedy last.
    pub(crate) advice: Option<String>,
}

impl Finding {
    pub(crate) fn new(outcome: Outcome, message: impl Display) -> Self {
        Self {
            outcome,
            message: escape(&complete_commands(&message.to_string())),
            advice: None,
        }
    }

    pub(crate) fn ok(message: impl Display) -> Self {
        Self::new(Outcome::Ok, message)
    }

    pub(crate) fn warning(message: impl Display) -> Self {
        Self::new(Outcome::Warning, message)
    }

    pub(crate) fn failed(message: impl Display) -> Self {
        Self::new(Outcome::Failed, message)
    }

    pub(crate) fn advise(mut self, advice: impl Display) -> Self {
        self.advice = Some(escape(&complete_commands(&advice.to_string())));
        self
    }
}

impl Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match &self.advice {
            Some(advice) => write!(f, "; {advice}"),
            None => Ok(()),
        }
    }
}
