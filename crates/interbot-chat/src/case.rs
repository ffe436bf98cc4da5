//! Case folding, by the rules of Unicode or of an IRC server.

use caseless::Caseless;
use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization;

/// The characters that a server treats as equal in nicknames, channel names and masks.
///
/// An IRC server announces it as `CASEMAPPING` in `RPL_ISUPPORT`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schemars",
    derive(schemars::JsonSchema),
    schemars(rename = "ChatCaseMapping")
)]
#[serde(rename_all = "kebab-case")]
pub enum CaseMapping {
    /// `A` to `Z` equal `a` to `z`.
    Ascii,
    /// As `ascii`, and `[`, `]`, `\` and `~` equal `{`, `}`, `|` and `^`.
    #[default]
    Rfc1459,
    /// As `rfc1459`, but `~` and `^` differ.
    #[serde(alias = "rfc1459-strict")]
    StrictRfc1459,
    /// Unicode case folding.
    #[serde(alias = "rfc7613")]
    Rfc8265,
}

impl CaseMapping {
    /// Returns the form of `text` that is the same for all texts that the server treats as equal.
    #[must_use]
    pub fn fold(self, text: &str) -> String {
        if self == Self::Rfc8265 {
            return fold(text);
        }
        let lower = |character: char| match (character, self) {
            ('[', Self::Rfc1459 | Self::StrictRfc1459) => '{',
            (']', Self::Rfc1459 | Self::StrictRfc1459) => '}',
            ('\\', Self::Rfc1459 | Self::StrictRfc1459) => '|',
            ('~', Self::Rfc1459) => '^',
            _ => character.to_ascii_lowercase(),
        };
        text.chars().map(lower).collect()
    }
}

/// Applies Unicode full case folding and normalisation.
pub(crate) fn fold(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    text.nfd().default_case_fold().nfc().collect()
}
