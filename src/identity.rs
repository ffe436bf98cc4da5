//! Bot identities and community ids (section 2 of the [specification](crate::manual::protocol)).

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use core::fmt;
use core::str::FromStr;

use bech32::{Bech32m, ByteIterExt, Fe32IterExt, Hrp};
use ed25519_dalek::pkcs8::{DecodePrivateKey, DecodePublicKey};
use ed25519_dalek::{SigningKey, VerifyingKey};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::crypto::{CryptoProvider, Signer, is_canonical, is_small_order};

const ID_PREFIX: Hrp = Hrp::parse_unchecked("bot");
const SECRET_PREFIX: Hrp = Hrp::parse_unchecked("botsecret");

/// The identifier of a bot, which is its Ed25519 public key.
///
/// Parsing and [`from_bytes`](Self::from_bytes) accept only canonical encodings of points of prime
/// order. The text form is Bech32m (BIP 350) with the prefix `bot`. It has 62 lower-case letters
/// and digits, which chat clients leave unchanged, and its checksum detects typing errors.
///
/// Deserialising validates an id too, except for the author of an `api::Entry` or `api::LogRecord`.
/// The bot that returns those has validated it, so only its checksum and encoding are checked, and
/// that it is not of small order.
///
/// ```
/// let identity = interbot::Identity::from_seed([7; 32]);
/// let text = identity.id().to_string();
/// assert_eq!(text.len(), 62);
/// assert_eq!(text.parse::<interbot::BotId>(), Ok(identity.id()));
/// let cut = text[..50].parse::<interbot::BotId>().unwrap_err();
/// assert_eq!(cut.to_string(), "a bot id must have 62 characters, found 50");
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "String", into = "String"))]
pub struct BotId([u8; 32]);

/// An error from decoding a [`BotId`] or the secret key of an [`Identity`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdError {
    /// The text form of the id or key has the wrong length. It was probably truncated when it was
    /// copied.
    #[error("{what} must have {expected} characters, found {found}")]
    InvalidLength {
        /// The kind of id or key that failed to parse, such as "a bot id", for the error message.
        what: &'static str,
        /// The number of characters that the text form of the id or key must have.
        expected: usize,
        /// The number of characters in the text that failed to parse.
        found: usize,
    },
    /// The text does not start with the required Bech32m prefix.
    #[error("{what} must start with `{prefix}1`")]
    InvalidPrefix {
        /// The kind of id or key that failed to parse, such as "a bot id", for the error message.
        what: &'static str,
        /// The required Bech32m prefix, without the separator `1`.
        prefix: &'static str,
    },
    /// The Bech32m text has a wrong checksum or an invalid character. It was probably mistyped.
    #[error("invalid character or checksum in {what}")]
    InvalidChecksum {
        /// The kind of id or key that failed to parse, such as "a bot id", for the error message.
        what: &'static str,
    },
    /// The text is not a [`CommunityId`].
    #[error("a community id must have 64 hexadecimal digits")]
    InvalidCommunityId,
    /// The bytes are a non-canonical encoding of an Ed25519 point.
    #[error("Ed25519 public key is not canonically encoded")]
    NotCanonical,
    /// The bytes do not encode a point on the Ed25519 curve.
    #[error("Ed25519 public key is not a point on the curve")]
    NotOnCurve,
    /// The Ed25519 public key has small or mixed order, so its signatures do not identify a single
    /// signer. Normal key generation never produces such a key; do not admit it as a member.
    #[error("Ed25519 public key has small or mixed order")]
    WeakKey,
    /// The text is not an unencrypted Ed25519 key of the expected kind in PEM format. Keys of other
    /// algorithms, such as RSA, cannot be used.
    #[error(
        "expected an unencrypted Ed25519 key between the lines `-----BEGIN {label}-----` and \
         `-----END {label}-----`"
    )]
    InvalidPem {
        /// The required PEM label: `PUBLIC KEY` or `PRIVATE KEY`.
        label: &'static str,
    },
}

impl BotId {
    /// Length of the text form of a bot id: `bot1`, 52 data characters and 6 checksum characters.
    pub const TEXT_LEN: usize = 62;

    /// Validates an Ed25519 public key and returns it as a bot id (rule L-5).
    ///
    /// # Errors
    ///
    /// Returns an error if the encoding is not canonical, is not a point on the curve, or is a
    /// point of small or mixed order.
    pub fn from_bytes(bytes: [u8; 32]) -> Result<Self, IdError> {
        if !is_canonical(&bytes) {
            return Err(IdError::NotCanonical);
        }
        let key = VerifyingKey::from_bytes(&bytes).map_err(|_| IdError::NotOnCurve)?;
        if is_small_order(&bytes) || !key.to_edwards().is_torsion_free() {
            return Err(IdError::WeakKey);
        }
        Ok(Self(bytes))
    }

    /// Parses an Ed25519 public key in PEM format (RFC 8410), as written by
    /// `openssl pkey -pubout`. White space, a byte order mark and text around the key are ignored.
    ///
    /// # Errors
    ///
    /// Returns an error if the text is not such a key, or the key is not valid by
    /// [`from_bytes`](Self::from_bytes).
    pub fn from_pem(pem: &str) -> Result<Self, IdError> {
        let label = "PUBLIC KEY";
        let key = VerifyingKey::from_public_key_pem(&strict_pem(pem, label))
            .map_err(|_| IdError::InvalidPem { label })?;
        Self::from_bytes(key.to_bytes())
    }

    /// Creates a bot id without validating the key.
    ///
    /// Use this only for a key that has just verified a signature, or that comes from local
    /// storage. Signature verification does not exclude mixed-order keys; the lookup in the member
    /// list does.
    #[doc(hidden)]
    pub const fn from_bytes_unchecked(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Parses the id of a member that a bot has reported, and so has validated itself.
    ///
    /// This omits the arithmetic of [`from_bytes`](Self::from_bytes). It still refuses the keys of
    /// small order, for which anyone can sign.
    #[cfg(all(feature = "node", feature = "serde"))]
    pub(crate) fn parse_reported(text: &str) -> Result<Self, IdError> {
        let bytes = *decode(text, "a bot id", "bot")?;
        let is_valid = crate::crypto::is_wire_key(&bytes);
        is_valid.then_some(Self(bytes)).ok_or(IdError::WeakKey)
    }

    /// Returns the encoded Ed25519 public key.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the first 12 characters of the id's text form, as used in logs.
    #[must_use]
    pub fn short(&self) -> String {
        let data = self.0.iter().copied().bytes_to_fes();
        let encoder = data.with_checksum::<Bech32m>(&ID_PREFIX);
        encoder.chars().take(12).collect()
    }
}

/// Returns the first block with `label` in the strict form of RFC 7468, which the parser requires.
/// Like OpenSSL, this accepts lines of any length, blanks, and other text around the block.
fn strict_pem(text: &str, label: &str) -> Zeroizing<String> {
    const LINE_LEN: usize = 64;
    let begin = format!("-----BEGIN {label}-----");
    let end = format!("-----END {label}-----");

    let is_blank = |it: char| it.is_whitespace() || it == '\u{feff}';
    let lines = text.split(['\r', '\n']).map(|it| it.trim_matches(is_blank));
    let block = lines.skip_while(|line| *line != begin).skip(1);
    let base64 = block.take_while(|line| *line != end).flat_map(str::chars);

    // A string that grows would leave copies of the secret behind.
    let max_len = begin.len() + text.len() + text.len() / LINE_LEN + end.len() + 2;
    let mut pem = Zeroizing::new(String::with_capacity(max_len));
    pem.push_str(&begin);
    for (index, character) in base64.filter(|it| !is_blank(*it)).enumerate() {
        if index % LINE_LEN == 0 {
            pem.push('\n');
        }
        pem.push(character);
    }
    pem.push('\n');
    pem.push_str(&end);
    pem
}

/// Encodes 32 bytes as Bech32m (rule L-7).
fn encode(prefix: Hrp, data: &[u8; 32]) -> String {
    bech32::encode::<Bech32m>(prefix, data)
        .expect("32 bytes and a short prefix fit a Bech32m string")
}

/// Decodes 32 bytes from Bech32m (rule L-8). `what` names the kind of id or key in errors.
fn decode(
    text: &str,
    what: &'static str,
    prefix: &'static str,
) -> Result<Zeroizing<[u8; 32]>, IdError> {
    let text = text.trim();

    // The prefix and the length are checked before the checksum, so that the error can tell another
    // kind of key, or a truncated one, from a typing error. In Bech32m, a `1` separates the prefix
    // from the data.
    let has_prefix = text.get(..prefix.len() + 1).is_some_and(|head| {
        head.as_bytes()[prefix.len()] == b'1' && head[..prefix.len()].eq_ignore_ascii_case(prefix)
    });
    if !has_prefix {
        return Err(IdError::InvalidPrefix { what, prefix });
    }

    // The prefix is followed by the separator, 52 data characters and 6 checksum characters.
    let expected = prefix.len() + 59;
    let found = text.chars().count();
    if found != expected {
        return Err(IdError::InvalidLength {
            what,
            expected,
            found,
        });
    }

    let checked = bech32::primitives::decode::CheckedHrpstring::new::<Bech32m>(text)
        .map_err(|_| IdError::InvalidChecksum { what })?;
    let mut out = Zeroizing::new([0; 32]);
    let mut filled = 0;
    for byte in checked.byte_iter() {
        *out.get_mut(filled)
            .ok_or(IdError::InvalidChecksum { what })? = byte;
        filled += 1;
    }

    // L-8: 52 characters hold four bits more than 32 bytes, and these must be zero.
    if filled != 32 || checked.validate_segwit_padding().is_err() {
        return Err(IdError::InvalidChecksum { what });
    }
    Ok(out)
}

impl FromStr for BotId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        Self::from_bytes(*decode(text, "a bot id", "bot")?)
    }
}

impl From<BotId> for String {
    fn from(id: BotId) -> Self {
        encode(ID_PREFIX, &id.0)
    }
}

impl TryFrom<String> for BotId {
    type Error = IdError;

    fn try_from(text: String) -> Result<Self, IdError> {
        text.parse()
    }
}

impl fmt::Display for BotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&encode(ID_PREFIX, &self.0))
    }
}

impl fmt::Debug for BotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.short())
    }
}

/// A bot's Ed25519 key pair. Anyone who has the secret key can impersonate the bot.
///
/// Use an identity in only one running bot at a time. Two processes with the same key block each
/// other's links.
pub struct Identity {
    seed: Zeroizing<[u8; 32]>,
    id: BotId,
}

impl Identity {
    /// Creates an identity from an Ed25519 seed (RFC 8032).
    ///
    /// The seed must come from a cryptographically secure random number generator.
    #[must_use]
    pub fn from_seed(seed: [u8; 32]) -> Self {
        let seed = Zeroizing::new(seed);
        let id = BotId(SigningKey::from_bytes(&seed).verifying_key().to_bytes());
        Self { seed, id }
    }

    /// Creates a bot identity that has an id but no matching secret key, to test invalid keys.
    #[cfg(all(test, feature = "sim"))]
    pub(crate) fn without_secret(id: BotId) -> Self {
        Self {
            seed: Zeroizing::new([0; 32]),
            id,
        }
    }

    /// Returns a copy of the identity. `Clone` is not implemented, to keep copies of the key
    /// explicit.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        Self {
            seed: self.seed.clone(),
            id: self.id,
        }
    }

    /// Parses the output of [`Identity::secret_text`], ignoring surrounding whitespace.
    ///
    /// # Errors
    ///
    /// Returns an error if the prefix, the length or the checksum is wrong.
    pub fn from_secret_text(text: &str) -> Result<Self, IdError> {
        Ok(Self::from_seed(*decode(
            text,
            "a bot's secret key",
            "botsecret",
        )?))
    }

    /// Parses an unencrypted Ed25519 private key in PKCS #8 PEM format (RFC 8410), as written by
    /// `openssl genpkey -algorithm ed25519`. White space, a byte order mark and text around the key
    /// are ignored.
    ///
    /// # Errors
    ///
    /// Returns an error if the text is not such a key.
    pub fn from_pem(pem: &str) -> Result<Self, IdError> {
        let label = "PRIVATE KEY";
        let key = SigningKey::from_pkcs8_pem(&strict_pem(pem, label))
            .map_err(|_| IdError::InvalidPem { label })?;
        Ok(Self::from_seed(key.to_bytes()))
    }

    /// Returns the secret key as Bech32m text with the prefix `botsecret`, for storing in a key
    /// file.
    #[must_use]
    pub fn secret_text(&self) -> Zeroizing<String> {
        Zeroizing::new(encode(SECRET_PREFIX, &self.seed))
    }

    /// Returns the bot id, which is the public key of this identity.
    #[must_use]
    pub const fn id(&self) -> BotId {
        self.id
    }

    /// Returns a signer for this identity's key, with which a founder can, for example, sign the
    /// genesis block of a community.
    #[must_use]
    pub fn signer(&self, crypto: &dyn CryptoProvider) -> Box<dyn Signer> {
        crypto.signer(&self.seed)
    }

    /// Returns the secret Ed25519 seed.
    #[doc(hidden)]
    pub fn seed(&self) -> &[u8; 32] {
        &self.seed
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// The 32-byte identifier of a community.
///
/// Links never transmit the id, but every link key depends on it. A peer that does not know the id
/// gets no response to its handshake, and cannot tell which community a bot belongs to. The id does
/// not prove membership, because every bot that was ever invited knows it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct CommunityId(
    #[cfg_attr(feature = "serde", serde(with = "crate::ids::as_bytes"))] [u8; 32],
);

impl CommunityId {
    /// Creates a community id from 32 random bytes, or from the hash of the genesis block of the
    /// community's membership ledger.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Derives a community id from a name, as SHA-256 of `interbot community` ‖ 0x00 ‖ name.
    ///
    /// An attacker who guesses the name can recognise the community's bots.
    #[must_use]
    pub fn from_name(name: &str) -> Self {
        let mut hash = Sha256::new();
        hash.update(b"interbot community\0");
        hash.update(name.as_bytes());
        Self(hash.finalize().into())
    }

    /// Returns the bytes of the community id.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

/// Writes 64 hexadecimal digits, as the API reports the id.
impl fmt::Display for CommunityId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&hex::encode(self.0))
    }
}

/// Parses 64 hexadecimal digits of either case, ignoring surrounding whitespace.
impl FromStr for CommunityId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(text.trim(), &mut bytes).map_err(|_| IdError::InvalidCommunityId)?;
        Ok(Self(bytes))
    }
}

/// Omits the id, so that it stays out of logs.
impl fmt::Debug for CommunityId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CommunityId(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;
    use alloc::vec::Vec;

    impl Identity {
        /// Returns the test identity with the seed `[number; 32]`. Identities are cached for speed.
        pub(crate) fn numbered(number: u8) -> &'static Self {
            static ALL: std::sync::LazyLock<Vec<Identity>> = std::sync::LazyLock::new(|| {
                (0..=u8::MAX)
                    .map(|number| Identity::from_seed([number; 32]))
                    .collect()
            });
            &ALL[usize::from(number)]
        }
    }

    fn id() -> BotId {
        Identity::from_seed([1; 32]).id()
    }

    #[test]
    fn community_id_parses_from_its_text() {
        let community = CommunityId::from_name("tea");
        let text = community.to_string();
        assert_eq!(text.parse(), Ok(community));
        assert_eq!(
            alloc::format!(" {}\n", text.to_uppercase()).parse(),
            Ok(community)
        );
        for bad in ["", &text[1..], &text[2..], &text.replacen(|_| true, "g", 1)] {
            assert_eq!(bad.parse::<CommunityId>(), Err(IdError::InvalidCommunityId));
        }
    }

    #[test]
    fn bot_id_text_round_trips_ignoring_whitespace_and_case() {
        let text = id().to_string();
        assert_eq!(text.len(), BotId::TEXT_LEN);
        assert!(
            text.bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
        );
        assert_eq!(text.parse(), Ok(id()));
        assert_eq!(
            alloc::format!(" {} \r\n", text.to_ascii_uppercase()).parse(),
            Ok(id())
        );
        assert_eq!(alloc::format!("{:?}", id()), text[..12]);
    }

    #[test]
    fn checksum_detects_any_mistyped_character() {
        let text = id().to_string();
        for index in 4..text.len() {
            for wrong in "qpzry9x8gf2tvdw0s3jn54khce6mua7lb!".chars() {
                let mut typed = text.clone();
                typed.replace_range(index..=index, &wrong.to_string());
                if typed != text {
                    assert_eq!(
                        typed.parse::<BotId>(),
                        Err(IdError::InvalidChecksum { what: "a bot id" }),
                        "{typed}"
                    );
                }
            }
        }
    }

    #[test]
    fn bot_id_parsing_reports_wrong_length_or_prefix() {
        let text = id().to_string();
        for len in 4..text.len() {
            assert_eq!(
                text[..len].parse::<BotId>(),
                Err(IdError::InvalidLength {
                    what: "a bot id",
                    expected: 62,
                    found: len
                })
            );
        }
        for foreign in [
            "",
            "bot",
            "bo",
            "hello world",
            "botsecret1qqqqqq",
            "ééé1ééé",
        ] {
            assert_eq!(
                foreign.parse::<BotId>(),
                Err(IdError::InvalidPrefix {
                    what: "a bot id",
                    prefix: "bot"
                }),
                "{foreign}"
            );
        }
    }

    #[test]
    fn secret_key_round_trips_as_text_and_is_omitted_from_debug_output() {
        let identity = Identity::from_seed([9; 32]);
        let text = identity.secret_text();
        assert_eq!(
            Identity::from_secret_text(&text).map(|i| i.id()),
            Ok(identity.id())
        );
        assert_eq!(
            identity
                .id()
                .to_string()
                .parse::<BotId>()
                .err()
                .or(Identity::from_secret_text("bot1x").err()),
            Some(IdError::InvalidPrefix {
                what: "a bot's secret key",
                prefix: "botsecret"
            })
        );
        let shown = alloc::format!("{identity:?}");
        assert!(
            shown.contains(&identity.id().short()) && !shown.contains("seed"),
            "{shown}"
        );
    }

    /// A key pair that OpenSSL 3 generated for this test.
    const PRIVATE_PEM: &str = "\
-----BEGIN PRIVATE KEY-----
MC4CAQAwBQYDK2VwBCIEIEq3IrZtSKa/ogn+8jm21q3ArSzj0Z6iUnFPUFpAgsyC
-----END PRIVATE KEY-----
";
    const PUBLIC_PEM: &str = "\
-----BEGIN PUBLIC KEY-----
MCowBQYDK2VwAyEAm6mJgtEuzOSyITn6VS/ocSAbUES6oW1C4UFSHUMNe8c=
-----END PUBLIC KEY-----
";
    const X25519_PEM: &str = "\
-----BEGIN PUBLIC KEY-----
MCowBQYDK2VuAyEAjaBnDF2OFcLFiBU4pZ5DcgWRxZXlKS5FyAQJEEqFkVI=
-----END PUBLIC KEY-----
";

    #[test]
    fn openssl_key_pair_parses_to_matching_identity_and_id() {
        let id = Identity::from_pem(PRIVATE_PEM)
            .expect("the key is valid")
            .id();
        assert_eq!(BotId::from_pem(PUBLIC_PEM), Ok(id));

        let forms: [fn(&str) -> String; 7] = [
            |pem| format!("\n {}\n", pem.replace('\n', "\r\n")),
            |pem| pem.replace('\n', " \t\n  "),
            |pem| pem.replace('\n', "\n\n"),
            |pem| pem.replace("K2Vw", "K2\nVw"),
            |pem| format!("\u{feff}{pem}"),
            |pem| format!("Bob's key:\n{pem}Regards, Bob"),
            |_| [PUBLIC_PEM, PRIVATE_PEM].concat(),
        ];
        for form in forms {
            let public = form(PUBLIC_PEM);
            assert_eq!(BotId::from_pem(&public), Ok(id), "{public}");
            let identity = Identity::from_pem(&form(PRIVATE_PEM));
            assert_eq!(identity.map(|it| it.id()), Ok(id), "{public}");
        }
    }

    #[test]
    fn pem_of_other_kind_or_algorithm_is_rejected() {
        for pem in [PRIVATE_PEM, X25519_PEM, &PUBLIC_PEM[..60], ""] {
            assert_eq!(
                BotId::from_pem(pem),
                Err(IdError::InvalidPem {
                    label: "PUBLIC KEY"
                })
            );
        }
        assert_eq!(
            Identity::from_pem(PUBLIC_PEM).err(),
            Some(IdError::InvalidPem {
                label: "PRIVATE KEY"
            })
        );
    }

    #[cfg(all(feature = "node", feature = "serde"))]
    #[test]
    fn reported_id_is_refused_if_it_is_cut_or_anyone_can_sign_for_it() {
        let text = id().to_string();
        assert_eq!(BotId::parse_reported(&text), Ok(id()));
        assert!(BotId::parse_reported(&text[..61]).is_err());
        let weak = encode(ID_PREFIX, &[0; 32]);
        assert_eq!(BotId::parse_reported(&weak), Err(IdError::WeakKey));
    }

    #[test]
    fn weak_and_non_canonical_keys_are_rejected() {
        // y = 0 is a point of order 4, y = 1 is the identity, and y = p + 1 is its non-canonical
        // form.
        assert_eq!(BotId::from_bytes([0; 32]), Err(IdError::WeakKey));
        let mut one = [0; 32];
        one[0] = 1;
        assert_eq!(BotId::from_bytes(one), Err(IdError::WeakKey));
        let mut again = [0xff; 32];
        again[0] = 0xee;
        again[31] = 0x7f;
        assert_eq!(BotId::from_bytes(again), Err(IdError::NotCanonical));
        let mut off_curve = [0; 32];
        off_curve[0] = 2;
        assert_eq!(BotId::from_bytes(off_curve), Err(IdError::NotOnCurve));
        assert_eq!(
            BotId::from_bytes(crate::crypto::tests::mixed_order(id().as_bytes())),
            Err(IdError::WeakKey)
        );
    }
}
