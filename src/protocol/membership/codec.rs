//! Domain separation, and the checks on the keys and texts in encoded values (M-2, M-3).

use alloc::string::String;
use alloc::vec::Vec;

use crate::identity::BotId;
use crate::wire::Codec;

/// Maximum length of a member's name, in bytes of UTF-8.
pub const MAX_NAME_LEN: usize = 32;
/// Maximum length of a proposal's reason and of a community's description, in bytes of UTF-8.
pub const MAX_REASON_LEN: usize = 256;

/// An Ed25519 signature.
pub type Signature = [u8; 64];

/// Returns the bytes to sign or hash: the `domain` separator, a zero byte, `context` and `content`.
pub(super) fn with_domain(domain: &str, context: &[u8], content: &impl Codec) -> Vec<u8> {
    let mut bytes = [domain.as_bytes(), &[0], context].concat();
    content.encode(&mut bytes);
    bytes
}

/// Returns `true` if `key` is a canonical Ed25519 point of prime order (M-2).
pub(super) fn is_valid_key(key: &BotId) -> bool {
    BotId::from_bytes(*key.as_bytes()).is_ok()
}

/// Returns `true` for control characters, line separators and bidirectional overrides, with which
/// a text could forge the lines around it when it is displayed (M-3).
fn is_forbidden(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns `true` if `text` has at most `max_len` bytes and no forbidden character (M-3).
pub(super) fn is_valid_text(text: &str, max_len: usize) -> bool {
    text.len() <= max_len && !text.contains(is_forbidden)
}

/// Returns the form in which names are compared. Going through upper case also folds letters such
/// as `ß` and `ſ`.
pub(crate) fn fold_case(name: &str) -> String {
    name.to_uppercase().to_lowercase()
}

/// Makes `text` valid, by replacing forbidden characters with spaces and truncating it to `max_len`
/// bytes.
pub(super) fn sanitise_text(text: &str, max_len: usize) -> String {
    let mut clean = text.replace(is_forbidden, " ");
    while clean.len() > max_len {
        clean.pop();
    }
    clean
}
