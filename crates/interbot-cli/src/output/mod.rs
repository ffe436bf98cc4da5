//! Output for people and for programs.
//!
//! Results go to standard output, and errors and notes to standard error. Colour is used only on a
//! terminal, and `NO_COLOR` disables it. Names, reasons, keys and values come from other members,
//! so they must pass through [`escape`] or a [`Table`] before they reach a terminal.

mod advice;
mod events;
mod table;
mod text;
pub(crate) mod views;

use std::io::{self, IsTerminal, Write};

use anstyle::{AnsiColor, Style};
use interbot::api::{Error, ErrorKind};
use serde::Serialize;

pub(crate) use self::advice::*;
pub(crate) use self::events::describe_event;
pub(crate) use self::table::{Cell, Table, Tone};
pub(crate) use self::text::*;
use crate::error::{Context, Result, invalid};

/// The style of section headings, which matches that of clap.
pub(crate) const HEADING: Style = Style::new().bold().underline();
const ERROR: Style = AnsiColor::Red.on_default().bold();
const WARNING: Style = AnsiColor::Yellow.on_default().bold();
const HINT: Style = AnsiColor::Cyan.on_default().bold();

/// Prints in the format that the user chose.
#[derive(Clone, Copy)]
pub(crate) struct Output {
    pub(crate) json: bool,
    queues_notes: bool,
}

impl Output {
    pub(crate) const fn new(json: bool) -> Self {
        Self {
            json,
            queues_notes: false,
        }
    }

    /// Returns an output whose warnings, hints and notes never wait for their reader.
    pub(crate) const fn with_queued_notes(self) -> Self {
        Self {
            queues_notes: true,
            ..self
        }
    }

    /// Prints `value` as one line of JSON, or else the result of `text`, unless that is empty.
    ///
    /// It is no error if the reader has closed the pipe, as `head` does. The command goes on, so
    /// that its exit status still tells its outcome.
    pub(crate) fn print(self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<()> {
        check_write(self.try_print(value, text))
    }

    /// Like [`print`](Self::print), but returns every error.
    pub(crate) fn try_print(
        self,
        value: &impl Serialize,
        text: impl FnOnce() -> String,
    ) -> io::Result<()> {
        let text = if self.json {
            escape_json(&serde_json::to_string(value)?)
        } else {
            text()
        };
        if text.is_empty() {
            return Ok(());
        }

        // The stream would remove styles piece by piece, with a system call for each line.
        let mut stdout = anstream::stdout().lock();
        if stdout.current_choice() == anstream::ColorChoice::Never {
            let plain = anstream::adapter::strip_str(&text).to_string();
            return writeln!(stdout.into_inner(), "{plain}");
        }
        writeln!(stdout, "{text}")
    }

    /// Writes bytes to standard output unchanged, in either format.
    pub(crate) fn raw(self, bytes: &[u8]) -> Result<()> {
        let mut stdout = io::stdout().lock();
        check_write(stdout.write_all(bytes).and_then(|()| stdout.flush()))
    }

    pub(crate) fn error(self, error: &Error) {
        let error = complete_error(error.clone());
        if self.json {
            return write_stderr(&escape_json(
                &serde_json::json!({ "error": error }).to_string(),
            ));
        }
        write_stderr(&format!(
            "{ERROR}error:{ERROR:#} {}",
            escape_lines(&error.message)
        ));
        if let Some(hint) = &error.hint {
            self.write_note(&format!("{HINT}hint:{HINT:#} {}", escape(hint)));
        }
    }

    pub(crate) fn warning(self, message: &str) {
        let message = complete_commands(message);
        self.write_note(&if self.json {
            escape_json(&serde_json::json!({ "warning": message }).to_string())
        } else {
            format!("{WARNING}warning:{WARNING:#} {}", escape(&message))
        });
    }

    /// Prints a remark on standard error, unless the output is JSON.
    pub(crate) fn note(self, message: &str) {
        self.completed_note(&complete_commands(message));
    }

    /// Like [`note`](Self::note), for a message that has passed through [`complete_commands`].
    pub(crate) fn completed_note(self, message: &str) {
        if !self.json {
            self.write_note(message);
        }
    }

    fn write_note(self, message: &str) {
        if self.queues_notes {
            crate::diagnostics::push(format!("{message}\n").into());
        } else {
            write_stderr(message);
        }
    }

    /// Asks the user to confirm an action that cannot be undone. Fails if there is no terminal.
    pub(crate) fn confirm(self, question: &str) -> Result<()> {
        if !io::stdin().is_terminal() {
            return Err(invalid("this command needs confirmation").with_hint("add --yes"));
        }
        let _ = write!(io::stderr(), "{question} [y/N] ");
        let mut answer = String::new();
        io::stdin()
            .read_line(&mut answer)
            .context("cannot read the answer")?;
        match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(Error::new(
                ErrorKind::Cancelled,
                "cancelled; nothing has changed",
            )),
        }
    }
}

/// Applies [`complete_commands`] to the message and the hint of `error`.
pub(crate) fn complete_error(mut error: Error) -> Error {
    error.message = complete_commands(&error.message);
    error.hint = error.hint.as_deref().map(complete_commands);
    error
}

fn check_write(result: io::Result<()>) -> Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result.context("cannot write to standard output"),
    }
}

fn write_stderr(line: &str) {
    // There is nowhere left to report a failure.
    let _ = writeln!(anstream::stderr().lock(), "{line}");
}
