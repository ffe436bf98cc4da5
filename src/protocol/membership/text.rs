//! The text form of invitations and checkpoints: Bech32m (BIP 350), read in a way that tolerates
//! what chat clients do to a line (rule M-51).

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use bech32::primitives::decode::CheckedHrpstring;
use bech32::{Bech32m, Checksum, Hrp};

use crate::wire::DecodeError;

/// The IRC control code that introduces a colour.
const IRC_COLOUR: char = '\x03';
/// The IRC control codes for bold, reset, monospace, reverse, italics, strikethrough and underline.
const IRC_STYLES: [char; 7] = ['\x02', '\x0f', '\x11', '\x16', '\x1d', '\x1e', '\x1f'];

/// The reason why a text is not a valid invitation or checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseCodeError {
    /// The text does not start with the required prefix, so it is something else.
    #[error("expected a code that starts with `{0}`")]
    WrongPrefix(&'static str),
    /// The checksum is wrong. Copy the code again, completely and without any text after it.
    #[error("invalid checksum: the code was cut off or mistyped")]
    InvalidChecksum,
    /// The checksum is correct but the contents are not. Ask the sender for a new code.
    #[error("the code has invalid contents")]
    Malformed(#[from] DecodeError),
}

/// Bech32m without its limit of 1,023 characters, which an invitation with many addresses exceeds.
///
/// In a longer text, an error goes undetected with a probability of about 2^-30.
enum LongBech32m {}

impl Checksum for LongBech32m {
    type MidstateRepr = u32;
    type CorrectionField = <Bech32m as Checksum>::CorrectionField;
    const ROOT_GENERATOR: Self::CorrectionField = Bech32m::ROOT_GENERATOR;
    const ROOT_EXPONENTS: RangeInclusive<usize> = Bech32m::ROOT_EXPONENTS;
    const CODE_LENGTH: usize = 2_048;
    const CHECKSUM_LENGTH: usize = Bech32m::CHECKSUM_LENGTH;
    const GENERATOR_SH: [u32; 5] = Bech32m::GENERATOR_SH;
    const TARGET_RESIDUE: u32 = Bech32m::TARGET_RESIDUE;
}

/// Encodes up to 1,200 `bytes` as Bech32m.
pub(super) fn encode(prefix: Hrp, bytes: &[u8]) -> String {
    bech32::encode::<LongBech32m>(prefix, bytes).expect("the code has fewer than 2,048 characters")
}

/// Decodes Bech32m text, ignoring case, IRC formatting and all characters other than ASCII letters
/// and digits. `start` is `prefix` followed by the separator `1`.
pub(super) fn decode(
    prefix: Hrp,
    start: &'static str,
    text: &str,
) -> Result<Vec<u8>, ParseCodeError> {
    let mut code = strip_irc_formatting(text);
    code.retain(|character| character.is_ascii_alphanumeric());
    code.make_ascii_lowercase();

    if !code.starts_with(start) {
        return Err(ParseCodeError::WrongPrefix(start));
    }

    let checked =
        CheckedHrpstring::new::<LongBech32m>(&code).map_err(|_| ParseCodeError::InvalidChecksum)?;
    let bytes: Vec<u8> = checked.byte_iter().collect();

    // The decoder ignores the padding bits, which must be zero (M-51). They are if encoding the
    // bytes again gives the same text.
    if !bech32::encode::<LongBech32m>(prefix, &bytes).is_ok_and(|canonical| canonical == code) {
        return Err(DecodeError.into());
    }
    Ok(bytes)
}

/// Returns `text` without IRC formatting codes, including the digits of colour codes.
#[must_use]
pub(crate) fn strip_irc_formatting(text: &str) -> String {
    let mut segments = text.split(IRC_COLOUR);
    let mut plain = String::from(segments.next().unwrap_or_default());
    plain.extend(segments.map(skip_colours));
    plain.retain(|character| !IRC_STYLES.contains(&character));
    plain
}

/// Skips the foreground colour and the optional background colour at the start of `text`.
fn skip_colours(text: &str) -> &str {
    let Some(rest) = skip_colour_number(text) else {
        return text;
    };
    rest.strip_prefix(',')
        .and_then(skip_colour_number)
        .unwrap_or(rest)
}

/// Skips one or two leading digits, or returns `None` if `text` does not start with a digit.
fn skip_colour_number(text: &str) -> Option<&str> {
    let digits = text.bytes().take(2).take_while(u8::is_ascii_digit).count();
    (digits > 0).then(|| &text[digits..])
}
