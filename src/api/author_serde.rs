//! Serialises the author of an item in a bot's response.
//!
//! A scan repeats the same few authors in thousands of items. Validating each as a curve point
//! would cost a client ten times as much as everything else, and merely converting each to and from
//! its text a fifth. So with `std`, each thread remembers the latest conversions. That changes no
//! result, and the node itself never serialises.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::NamedBot;
use crate::identity::BotId;

/// A [`NamedBot`] whose id is a text.
#[derive(Serialize, Deserialize)]
#[serde(rename = "NamedBot")]
struct Author<T> {
    id: T,
    #[serde(default)]
    name: T,
}

pub(super) fn serialize<S: Serializer>(bot: &NamedBot, to: S) -> Result<S::Ok, S::Error> {
    let id = with_known(|known| match known.iter().find(|(id, _)| *id == bot.id) {
        Some((_, text)) => text.clone(),
        None => known.push_mut((bot.id, bot.id.into())).1.clone(),
    });
    let name = bot.name.as_str();
    Author { id: &*id, name }.serialize(to)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<NamedBot, D::Error> {
    let Author::<String> { id: text, name } = Author::deserialize(from)?;
    with_known(|known| {
        if let Some(&(id, _)) = known.iter().find(|(_, known)| *known == text) {
            return Ok(NamedBot { id, name });
        }
        // The text may be in upper case, which must not be written back.
        let id = BotId::parse_reported(&text).map_err(de::Error::custom)?;
        known.push((id, id.into()));
        Ok(NamedBot { id, name })
    })
}

/// Passes `convert` the remembered ids with their texts, to which it may add one.
#[cfg(feature = "std")]
fn with_known<T>(convert: impl FnOnce(&mut Vec<(BotId, String)>) -> T) -> T {
    use core::cell::RefCell;

    const MAX_REMEMBERED: usize = 16;
    std::thread_local! {
        static KNOWN: RefCell<Vec<(BotId, String)>> = RefCell::default();
    }
    KNOWN.with_borrow_mut(|known| {
        if known.len() > MAX_REMEMBERED {
            known.clear();
        }
        convert(known)
    })
}

#[cfg(not(feature = "std"))]
fn with_known<T>(convert: impl FnOnce(&mut Vec<(BotId, String)>) -> T) -> T {
    convert(&mut Vec::new())
}
