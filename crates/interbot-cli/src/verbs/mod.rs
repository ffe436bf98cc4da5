//! The subcommands that send a few requests to the running bot and print the results.
//!
//! With `--json`, each prints the result of its request in the form that JSON-RPC uses.

mod collections;
mod data;
mod membership;
mod messaging;
mod proof;
mod recovery;
mod status;

use std::path::Path;

use clap::Args;
use interbot::api::{ErrorKind, Json};
use interbot::data::MAX_VALUE_LEN;

pub(crate) use self::data::DataVerb;
#[cfg(feature = "dashboard")]
pub(crate) use self::data::stored_entry;
pub(crate) use self::membership::MembershipVerb;
#[cfg(feature = "dashboard")]
pub(crate) use self::membership::parse_cutoff;
pub(crate) use self::messaging::MessagingVerb;
pub(crate) use self::proof::VerifyArgs;
pub(crate) use self::status::StatusVerb;
use crate::error::Result;
use crate::files::read_text;

/// An application value on the command line.
#[derive(Args)]
pub(crate) struct ValueArg {
    /// The value, or - to read it from standard input. It is a JSON string unless --parse is given
    #[arg(allow_negative_numbers = true)]
    value: String,
    /// Parse the value as JSON, such as 42 or '{"text": "hot"}'
    #[arg(short, long)]
    parse: bool,
}

impl ValueArg {
    fn read(&self) -> Result<Json> {
        read_value(&self.value, self.parse)
    }
}

/// Converts an argument to a JSON string or, if `parse` is `true`, parses it. `-` denotes standard
/// input.
fn read_value(argument: &str, parse: bool) -> Result<Json> {
    let text = if argument == "-" {
        read_text(Path::new("-")).map_err(|error| match error.kind {
            ErrorKind::TooLarge => {
                error.context(format_args!("no value may exceed {MAX_VALUE_LEN} bytes"))
            }
            _ => error,
        })?
    } else {
        argument.into()
    };
    if !parse {
        return Json::encode(&text);
    }
    Json::parse(&text).map_err(|error| error.with_hint("omit --parse to pass it as a string"))
}
