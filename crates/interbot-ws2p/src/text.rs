//! Keys, signatures and stamps, as Duniter writes them.

use alloc::string::String;
use core::fmt;
use core::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use interbot::Identity;
use interbot::crypto::sha256;

/// Why a text was not read: it is not written as Duniter writes such a thing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not {0}, as Duniter writes it")]
pub struct ParseError(pub &'static str);

/// An Ed25519 public key, in Base58 as text: 43 or 44 letters and digits.
///
/// Whether it can sign is seen when a signature is checked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PubKey([u8; 32]);

impl PubKey {
    pub(super) const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// The key of an identity.
    #[must_use]
    pub fn from_identity(identity: &Identity) -> Self {
        Self(*identity.id().as_bytes())
    }

    /// The key's 32 bytes.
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
            Err(ParseError("a public key"))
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

/// Whether a text has a key's length and letters; what it says is read where it is needed.
pub(super) fn looks_like_key(text: &str) -> bool {
    let is_allowed =
        |byte: u8| byte.is_ascii_alphanumeric() && !matches!(byte, b'0' | b'I' | b'O' | b'l');
    matches!(text.len(), 43 | 44) && text.bytes().all(is_allowed)
}

/// Reads a signature in its one encoding: Base64 with padding, 88 letters.
pub(super) fn parse_signature(text: &str) -> Option<[u8; 64]> {
    let mut out = [0; 66];
    let length = if text.len() == 88 {
        STANDARD.decode_slice(text, &mut out).ok()
    } else {
        None
    };
    length
        .filter(|length| *length == 64)
        .and_then(|_| out.first_chunk().copied())
}

pub(super) fn encode_signature(signature: &[u8; 64]) -> String {
    STANDARD.encode(signature)
}

/// A block's number and hash: `42-0000ABCD…`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Blockstamp {
    /// Its place in the chain.
    pub number: u64,
    /// SHA-256, by the block's author.
    pub hash: [u8; 32],
}

impl Blockstamp {
    /// What stands for a block before there is one: number 0 and the hash of nothing.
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
            .ok_or(ParseError("a blockstamp"))
    }
}

impl fmt::Display for Blockstamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.number, HashText(&self.hash))
    }
}

impl fmt::Debug for Blockstamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}-{:02X}{:02X}{:02X}…",
            self.number, self.hash[0], self.hash[1], self.hash[2]
        )
    }
}

/// A hash in upper-case hex.
pub(super) struct HashText<'a>(pub(super) &'a [u8; 32]);

impl fmt::Display for HashText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02X}"))
    }
}

/// Reads a hash of 64 digits, the letters in upper case.
pub(super) fn parse_hash(text: &str) -> Option<[u8; 32]> {
    let mut hash = [0; 32];
    let has_length = text.len() == 2 * hash.len();
    for (index, byte) in text.bytes().enumerate().filter(|_| has_length) {
        let digit = char::from(byte)
            .to_digit(16)
            .filter(|_| !byte.is_ascii_lowercase())?;
        hash[index / 2] = hash[index / 2] << 4 | digit as u8;
    }
    has_length.then_some(hash)
}

/// Reads a number of at most 19 digits without zeros before it.
pub(super) fn parse_number(text: &str) -> Option<u64> {
    let is_number = (1..=19).contains(&text.len())
        && text.bytes().all(|digit| digit.is_ascii_digit())
        && (text == "0" || !text.starts_with('0'));
    if is_number { text.parse().ok() } else { None }
}

/// A node's WS2PID: it tells the nodes of one key apart. Eight lower-case hex digits as text.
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
            .ok_or(ParseError("a WS2PID"))
    }
}

impl fmt::Display for Ws2pId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// Reads Duniter's key file, PubSec version 1: the lines `pub: …` and `sec: …`, of which the second is the seed and the key.
///
/// # Errors
/// [`Malformed`] when a line is missing or damaged, or the two do not belong together.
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
        .ok_or(ParseError("the secret of a PubSec file"))?;
    let is_consistent = secret.is_some_and(|secret| secret.ends_with(identity.id().as_bytes()));
    let matches_public_key =
        line("pub:").is_some_and(|key| key.parse() == Ok(PubKey::from_identity(&identity)));
    if is_consistent && matches_public_key {
        Ok(identity)
    } else {
        Err(ParseError("a PubSec file of one key"))
    }
}

/// Whether a name can stand in a signed line: currencies, user names and comments cannot have lines of their own.
pub(super) fn is_single_line(text: &str) -> bool {
    !text.chars().any(char::is_control)
}
