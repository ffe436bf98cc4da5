//! Deserialises the author of an item in a bot's response.
//!
//! A scan repeats the same few authors in thousands of items. Validating each as a curve point
//! would cost a client ten times as much as everything else.

use alloc::string::String;

use serde::de::{Deserialize, Deserializer, Error};

use super::NamedBot;
use crate::identity::BotId;

/// A [`NamedBot`] whose id has not been parsed.
#[derive(serde::Deserialize)]
#[serde(rename = "NamedBot")]
struct Author {
    id: String,
    #[serde(default)]
    name: String,
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<NamedBot, D::Error> {
    let Author { id, name } = Author::deserialize(from)?;
    let id = BotId::parse_reported(&id).map_err(D::Error::custom)?;
    Ok(NamedBot { id, name })
}
