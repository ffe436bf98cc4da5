//! Duniter's text formats for keys, signatures, hashes and blockstamps (block number and hash).

use alloc::string::String;
use core::fmt;
use core::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use interbot::Identity;
use interbot::internal::crypto::sha256;
use zeroize::Zeroizing;

/// A string is not in the format that Duniter uses. The field names the expected format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot parse {0}: invalid syntax")]
pub struct ParseError(pub &'static str);

/// An Ed25519 public key. Its text form is Base58, with 43 or 44 characters.
///
/// Parsing does not check that it is a valid curve point; signature verification does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PubKey([u8; 32]);

impl PubKey {
    pub(super) const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the public key of `identity`.
    #[must_use]
    pub fn from_identity(identity: &Identity) -> Self {
        Self(*identity.id().as_bytes())
    }

    /// Returns the 32 bytes of the key.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl FromStr for PubKey {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let mut key = [0; 32];
        let is_valid = looks_like_key(text) && bs58::decode(text).onto(&mut key) == Ok(32);
        if is_valid {
            Ok(Self(key))
        } else {
            Err(ParseError("public key"))
        }
    }
}

impl fmt::Display for PubKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&bs58::encode(self.0).into_string())
    }
}

impl fmt::Debug for PubKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:.8}…")
    }
}

/// Returns whether `text` has the length and the alphabet of a Base58 key, without decoding it.
pub(super) fn looks_like_key(text: &str) -> bool {
    let is_allowed =
        |byte: u8| byte.is_ascii_alphanumeric() && !matches!(byte, b'0' | b'I' | b'O' | b'l');
    matches!(text.len(), 43 | 44) && text.bytes().all(is_allowed)
}

/// Parses a signature in its canonical encoding: 88 characters of padded Base64.
pub(super) fn parse_signature(text: &str) -> Option<[u8; 64]> {
    if text.len() != 88 {
        return None;
    }
    let mut out = [0; 66];
    match STANDARD.decode_slice(text, &mut out) {
        Ok(64) => out.first_chunk().copied(),
        _ => None,
    }
}

pub(super) fn encode_signature(signature: &[u8; 64]) -> String {
    STANDARD.encode(signature)
}

/// A block's number and hash. Its text form is `42-0000ABCD…`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Blockstamp {
    /// The height of the block. The genesis block has number 0.
    pub number: u64,
    /// The SHA-256 hash of the block.
    pub hash: [u8; 32],
}

impl Blockstamp {
    /// Returns the placeholder block id that Duniter uses for an empty blockchain: number 0 and the
    /// hash of the empty string.
    #[must_use]
    pub fn before_genesis() -> Self {
        Self {
            number: 0,
            hash: sha256(&[]),
        }
    }
}

impl FromStr for Blockstamp {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let stamp = text
            .split_once('-')
            .and_then(|(number, hash)| Some((parse_number(number)?, parse_hash(hash)?)));
        stamp
            .map(|(number, hash)| Self { number, hash })
            .ok_or(ParseError("blockstamp"))
    }
}

impl fmt::Display for Blockstamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.number, hex::encode_upper(self.hash))
    }
}

impl fmt::Debug for Blockstamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}…", self.number, hex::encode_upper(&self.hash[..3]))
    }
}

/// Parses a hash of 64 upper-case hexadecimal digits.
pub(super) fn parse_hash(text: &str) -> Option<[u8; 32]> {
    let mut hash = [0; 32];
    hex::decode_to_slice(text, &mut hash).ok()?;
    (!text.bytes().any(|digit| digit.is_ascii_lowercase())).then_some(hash)
}

/// Parses a decimal number of at most 19 digits without leading zeros.
pub(super) fn parse_number(text: &str) -> Option<u64> {
    let is_number = (1..=19).contains(&text.len())
        && text.bytes().all(|digit| digit.is_ascii_digit())
        && (text == "0" || !text.starts_with('0'));
    if is_number { text.parse().ok() } else { None }
}

/// A node id (WS2PID), which distinguishes Duniter nodes that use the same public key. Its text
/// form is eight lower-case hexadecimal digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ws2pId(pub u32);

impl FromStr for Ws2pId {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let is_id = text.len() == 8
            && text
                .bytes()
                .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        u32::from_str_radix(text, 16)
            .ok()
            .filter(|_| is_id)
            .map(Self)
            .ok_or(ParseError("WS2PID"))
    }
}

impl fmt::Display for Ws2pId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// Parses a Duniter key file in the format PubSec, version 1.
///
/// The line `pub:` has the public key, and `sec:` has the seed followed by the public key, both in
/// Base58.
///
/// # Errors
///
/// Returns a [`ParseError`] if a line is missing or malformed, or if the public keys do not match
/// the seed.
pub fn parse_pubsec(text: &str) -> Result<Identity, ParseError> {
    let line = |name: &str| {
        text.lines()
            .find_map(|line| line.trim().strip_prefix(name))
            .map(str::trim)
    };

    let secret = line("sec:").and_then(|text| {
        let mut secret = Zeroizing::new([0; 64]);
        (bs58::decode(text).onto(&mut secret[..]) == Ok(64)).then_some(secret)
    });
    let seed = secret
        .as_ref()
        .and_then(|secret| secret.first_chunk().copied());
    let identity = seed
        .map(Identity::from_seed)
        .ok_or(ParseError("PubSec secret key"))?;

    let is_consistent = secret.is_some_and(|secret| secret.ends_with(identity.id().as_bytes()));
    let matches_public_key =
        line("pub:").is_some_and(|key| key.parse() == Ok(PubKey::from_identity(&identity)));
    if is_consistent && matches_public_key {
        Ok(identity)
    } else {
        Err(ParseError("PubSec key pair"))
    }
}

/// Formats a key pair as a file in Duniter's PubSec format, which [`parse_pubsec`] reads. The text
/// contains the secret key.
#[must_use]
pub fn format_pubsec(identity: &Identity) -> Zeroizing<String> {
    let key = PubKey::from_identity(identity);
    let pair = Zeroizing::new([&identity.seed()[..], key.as_bytes()].concat());
    let secret = Zeroizing::new(bs58::encode(&*pair).into_string());
    Zeroizing::new(alloc::format!(
        "Type: PubSec\nVersion: 1\npub: {key}\nsec: {}\n",
        *secret
    ))
}

/// Returns whether `text` has no control characters, so that it cannot inject lines into a signed
/// text.
pub(super) fn is_single_line(text: &str) -> bool {
    !text.chars().any(char::is_control)
}
