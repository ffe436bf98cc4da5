//! Standard output, as text or as JSON lines.

use std::io::{self, Write};

use interbot::api::{Error, ErrorKind};
use interbot_os::terminal::escape_json;
use serde_json::{Value, json};

#[derive(Clone, Copy)]
pub(crate) struct Output {
    pub(crate) json: bool,
}

impl Output {
    /// Prints an event: either the object `fields` with the key `event` added, or `text`.
    pub(crate) fn emit(self, event: &str, mut fields: Value, text: &str) -> Result<(), Error> {
        fields["event"] = event.into();
        let result = if self.json {
            writeln!(io::stdout(), "{}", escape_json(&fields.to_string()))
        } else {
            writeln!(io::stdout(), "{text}")
        };
        result.map_err(|error| Error::new(ErrorKind::Io, error).context("cannot print"))
    }

    /// Prints an error after which the program continues.
    pub(crate) fn error(self, error: &Error) -> Result<(), Error> {
        let fields = json!({"message": error.message, "hint": error.hint});
        self.emit("error", fields, &format!("{error:#}"))
    }
}
