#![doc = include_str!("../README.md")]

/// Applies the JSON conventions of `interbot::api`. The literal before each type is its name in a
/// JSON Schema, which it shares with the types of the core.
macro_rules! json_types {
    ($($schema_name:literal: $item:item)*) => {$(
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        #[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = $schema_name))]
        $item
    )*};
}

mod bans;
mod case;
mod catch_up;
mod commands;
mod config;
mod exclusion;
mod facts;
pub mod import;
mod karma;
mod mask;
mod message;
mod migration;
mod rate;
mod rejection;
mod session;
mod text;
#[cfg(test)]
mod vectors;

use std::future::ready;

use futures_util::{Stream, StreamExt};
use interbot::api::{Error, ErrorKind};
use interbot::client::ScanStream;

pub use bans::{Ban, BanRequest, Endorsement, Objection, Scope, ShareReport};
pub use case::CaseMapping;
pub use config::{Channel, Config, Limits, ListedBan, Offer, Protocol};
pub use facts::{
    Fact, FactVersion, Facts, ImportOptions, ImportReport, InvalidKey, Key, RevertReport, delete,
};
pub use karma::Karma;
pub use mask::{InvalidMask, MAX_MASK_LEN, Mask};
pub use message::{CALLER_PREFIX, ChannelBan, Event, Line, Message, Output, Role, Sender};
pub use migration::{last_listener_warning, migration_failure, migration_notice};
pub use session::{Chat, Events, Responder};
pub use text::MAX_LINE_LEN;

fn invalid(message: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidArgument, message)
}

/// Skips the values of the wrong type, which any member can write.
fn well_typed<T>(scan: ScanStream<T>) -> impl Stream<Item = Result<T, Error>> + Unpin {
    scan.filter(|item| ready(!matches!(item, Err(error) if error.kind == ErrorKind::InvalidValue)))
}
