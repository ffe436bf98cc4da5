//! Why an item of an import or of a ban list was not stored.

use serde::{Deserialize, Serialize};

/// An item that cannot be imported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schemars",
    derive(schemars::JsonSchema),
    schemars(rename = "ChatRejection")
)]
pub struct Rejection {
    /// The key, the mask or the position in the file.
    pub item: String,
    /// The reason, in English.
    pub message: String,
}

impl Rejection {
    pub(crate) fn new(item: &str, message: impl ToString) -> Self {
        Self {
            item: crate::text::excerpt(item, 140),
            message: message.to_string(),
        }
    }
}
