//! The authors of the rows in a file.

use std::cell::RefCell;
use std::collections::HashMap;

use interbot::BotId;
use serde::{Serialize, Serializer};

/// Returns the id in `text`, or `None` if it is not a valid one.
///
/// Validating an id costs much more than the rest of a row, so each distinct text is parsed only
/// once. The table is bounded by the file, which is in memory too.
pub(super) fn parse_author(text: String) -> Option<BotId> {
    thread_local! {
        static PARSED: RefCell<HashMap<String, Option<BotId>>> = RefCell::default();
    }
    PARSED.with_borrow_mut(|ids| *ids.entry(text).or_insert_with_key(|text| text.parse().ok()))
}

/// Writes an id, and likewise converts each distinct one only once.
#[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
pub(super) fn serialize_author<S: Serializer>(
    id: &Option<BotId>,
    to: S,
) -> Result<S::Ok, S::Error> {
    thread_local! {
        static TEXTS: RefCell<HashMap<BotId, String>> = RefCell::default();
    }
    TEXTS.with_borrow_mut(|texts| {
        id.map(|id| texts.entry(id).or_insert_with(|| id.to_string()))
            .serialize(to)
    })
}
