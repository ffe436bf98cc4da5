//! Duniter's signed documents (WS-15).
//!
//! A document is sent as JSON, but its signature covers a line-based text that the receiver
//! rebuilds from the JSON fields.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::Write as _;

use interbot::crypto::{CryptoProvider, Signer};
use interbot::internal::crypto::sha256;
use serde_json::{Map, Value, json};

use crate::block::content_hash;
use crate::frame::{count_containers, parse_json};
use crate::query::{MAX_BODY_CONTAINERS, MAX_BODY_LEN};
use crate::text::{
    Blockstamp, PubKey, encode_signature, is_single_line, parse_hash, parse_signature,
};

/// The type of a document. The discriminants are Duniter's type ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum DocumentKind {
    /// A peer document, in which a Duniter node lists its network endpoints.
    Peer = 0,
    /// A transfer of currency.
    Transaction = 1,
    /// A request to join, renew or leave the web of trust.
    Membership = 2,
    /// A certification, with which a member of Duniter's web of trust vouches for an identity.
    Certification = 3,
    /// An identity in Duniter's web of trust, which binds a user name to a public key.
    Identity = 4,
    /// A block of the Duniter blockchain.
    Block = 5,
}

impl DocumentKind {
    /// All types of Duniter document. To find the type of the document in a received JSON message,
    /// the decoder tries each type's JSON key in this order.
    pub(super) const ALL: [Self; 6] = [
        Self::Block,
        Self::Identity,
        Self::Certification,
        Self::Membership,
        Self::Transaction,
        Self::Peer,
    ];

    /// Returns the `name` field of the message that pushes this type of document to a peer, such as
    /// `BLOCK`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        NAMES[self as usize][0]
    }

    /// Returns the JSON key under which a message holds this type of document, such as `block`.
    #[must_use]
    pub const fn json_key(self) -> &'static str {
        NAMES[self as usize][1]
    }

    /// Returns the names of the fields that Duniter reads, separated by spaces: those of the
    /// scalars, and those of the lists of strings. A block also has a list of transactions.
    const fn field_names(self) -> [&'static str; 2] {
        match self {
            Self::Peer => [
                "version currency pubkey pub issuer blockstamp block block_number block_hash \
                 signature sig status statusTS member",
                "endpoints",
            ],
            Self::Transaction => [
                "version currency blockstamp blockstampTime locktime comment hash",
                "issuers inputs unlocks outputs signatures",
            ],
            Self::Membership => [
                "version currency issuer pubkey blockstamp block block_number block_hash type \
                 membership userid certts signature sig",
                "",
            ],
            Self::Certification => [
                "version currency pubkey issuer from buid blockstamp block_number block_hash \
                 idty_issuer to idty_uid idty_buid idty_sig sig signature",
                "",
            ],
            Self::Identity => [
                "version currency pubkey issuer pub buid blockstamp block_number block_hash uid \
                 sig signature revocation_sig",
                "",
            ],
            Self::Block => [
                "version currency number powMin time medianTime dividend unitbase issuer \
                 issuersFrame issuersFrameVar issuersCount previousHash previousIssuer parameters \
                 membersCount inner_hash nonce signature hash monetaryMass len",
                "identities joiners actives leavers revoked excluded certifications",
            ],
        }
    }

    /// Returns the maximum length of a document as JSON. Duniter's limit for blocks adapts to the
    /// traffic, so any block is accepted that this node can serve.
    const fn max_len(self) -> usize {
        match self {
            Self::Block => MAX_BODY_LEN,
            _ => MAX_DOCUMENT_LEN,
        }
    }
}

/// The three names of each Duniter document type: the `name` of the JSON message that carries it,
/// its key in that message, and the `Type` line of its signed text.
const NAMES: [[&str; 3]; 6] = [
    ["PEER", "peer", "Peer"],
    ["TRANSACTION", "transaction", "Transaction"],
    ["MEMBERSHIP", "membership", "Membership"],
    ["CERTIFICATION", "certification", "Certification"],
    ["IDENTITY", "identity", "Identity"],
    ["BLOCK", "block", "Block"],
];

/// Maximum length of a document other than a block, as JSON. Duniter's longest transaction has 100
/// lines of 2,000 bytes.
const MAX_DOCUMENT_LEN: usize = 256 << 10;
/// Maximum length of a field that is not a list, as JSON. Duniter's longest is a comment of 255
/// characters, each of which may need an escape.
const MAX_SCALAR_LEN: usize = 512;
/// Maximum number of issuers of a transaction, which bounds the cost of verifying it.
const MAX_ISSUERS: usize = 100;

/// The reason why a document is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DocumentError {
    /// The named field is missing or malformed.
    #[error("missing or invalid document field `{0}`")]
    InvalidField(&'static str),
    /// The document has more than 256 KiB of JSON, or 7 MiB if it is a block, or too many arrays
    /// and objects to fit into a response.
    #[error("document is too long")]
    TooLong,
    /// The signed document belongs to a Duniter currency other than this node's.
    #[error("document belongs to another currency")]
    CurrencyMismatch,
    /// The Duniter document has an invalid signature, or it is a block whose stated hash is wrong.
    #[error("document has an invalid signature or hash")]
    BadSignature,
}

/// A Duniter document, such as a block or a transaction, whose signatures have been verified.
///
/// It has not been checked against the rules of the currency.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    kind: DocumentKind,
    issuer: PubKey,
    stamp: Blockstamp,
    signed_text: String,
    hash: [u8; 32],
    previous_hash: Option<[u8; 32]>,
    is_content_verified: bool,
    json: String,
}

impl Document {
    /// Parses a document from its JSON object and verifies its signatures. Fields that Duniter
    /// does not read are discarded.
    ///
    /// # Errors
    ///
    /// Returns a [`DocumentError`] if the document is malformed or too long, belongs to a currency
    /// other than `currency`, or has an invalid signature.
    pub fn from_json(
        kind: DocumentKind,
        json: &str,
        currency: &str,
        crypto: &dyn CryptoProvider,
    ) -> Result<Self, DocumentError> {
        let mut value = parse_json(json).ok_or(DocumentError::InvalidField(kind.json_key()))?;
        Self::from_value(kind, &mut value, currency, crypto)
    }

    /// Removes the padding from parsed JSON, builds a document from it, and verifies that.
    pub(super) fn from_value(
        kind: DocumentKind,
        value: &mut Value,
        currency: &str,
        crypto: &dyn CryptoProvider,
    ) -> Result<Self, DocumentError> {
        remove_padding(kind, value);
        let json = value.to_string();
        if json.len() > kind.max_len() || count_containers(&json) > MAX_BODY_CONTAINERS {
            return Err(DocumentError::TooLong);
        }

        let object = value
            .as_object()
            .ok_or(DocumentError::InvalidField(kind.json_key()))?;
        let stated_currency = object.get("currency");
        if stated_currency.is_some_and(|name| name.as_str() != Some(currency)) {
            return Err(DocumentError::CurrencyMismatch);
        }

        let fields = JsonFields(object);
        let DocumentParts {
            issuers,
            signatures,
            stamp,
            signed,
        } = fields.parts(kind, currency)?;
        let is_signed = |(issuer, signature): (&PubKey, &&str)| {
            parse_signature(signature).is_some_and(|signature| {
                crypto.verify(issuer.as_bytes(), signed.as_bytes(), &signature)
            })
        };
        let is_count_valid =
            issuers.len() == signatures.len() && (1..=MAX_ISSUERS).contains(&issuers.len());
        if !is_count_valid || !issuers.iter().zip(&signatures).all(is_signed) {
            return Err(DocumentError::BadSignature);
        }

        let signatures = signatures
            .iter()
            .fold(String::new(), |text, signature| text + signature + "\n");
        let hash = sha256(&[signed.as_bytes(), signatures.as_bytes()]);

        // A block's signature covers only its inner hash and nonce. Its own hash and its content
        // are checked separately.
        let mut previous_hash = None;
        let mut is_content_verified = true;
        if kind == DocumentKind::Block {
            if hash != stamp.hash {
                return Err(DocumentError::BadSignature);
            }
            if stamp.number > 0 {
                previous_hash = Some(fields.hash("previousHash")?);
            }
            is_content_verified = content_hash(object) == Some(fields.hash("inner_hash")?);
        }

        Ok(Self {
            kind,
            issuer: issuers[0],
            stamp,
            signed_text: signed,
            hash,
            previous_hash,
            is_content_verified,
            json,
        })
    }

    /// Creates and signs a peer document, in which this node lists its network endpoints.
    pub(super) fn sign_peer(
        currency: &str,
        key: PubKey,
        signer: &dyn Signer,
        stamp: Blockstamp,
        endpoints: &[String],
    ) -> Self {
        let lines = endpoints
            .iter()
            .fold(String::new(), |text, line| text + line + "\n");
        let signed = format!(
            "Version: 10\nType: Peer\nCurrency: {currency}\nPublicKey: {key}\nBlock: {stamp}\n\
             Endpoints:\n{lines}"
        );
        let signature = encode_signature(&signer.sign(signed.as_bytes()));
        let hash = sha256(&[signed.as_bytes(), signature.as_bytes(), b"\n"]);

        let json = json!({
            "version": 10,
            "currency": currency,
            "pubkey": key.to_string(),
            "blockstamp": stamp.to_string(),
            "endpoints": endpoints,
            "signature": signature,
            "status": "UP",
        });
        let json = json.to_string();

        Self {
            kind: DocumentKind::Peer,
            issuer: key,
            stamp,
            signed_text: signed,
            hash,
            previous_hash: None,
            is_content_verified: true,
            json,
        }
    }

    /// Returns the type of the document.
    #[must_use]
    pub const fn kind(&self) -> DocumentKind {
        self.kind
    }

    /// Returns the signer's key, or that of the first signer of a transaction.
    #[must_use]
    pub const fn issuer(&self) -> PubKey {
        self.issuer
    }

    /// Returns the number and hash of the blockchain block that serves as this Duniter document's
    /// timestamp. If the document is itself a block, returns its own number and hash.
    #[must_use]
    pub const fn stamp(&self) -> Blockstamp {
        self.stamp
    }

    /// Returns the hash of a block's parent, or `None` for the genesis block and other documents.
    #[must_use]
    pub const fn previous_hash(&self) -> Option<[u8; 32]> {
        self.previous_hash
    }

    /// Returns whether the signature authenticates the document's content.
    ///
    /// This is `false` only for a block whose content does not match its signed inner hash. Such a
    /// block was tampered with, or comes from a test network with made-up content.
    #[must_use]
    pub const fn is_content_verified(&self) -> bool {
        self.is_content_verified
    }

    /// Returns the text that the document's issuer signed. For a Duniter block, that is only its
    /// content hash and proof-of-work nonce.
    #[must_use]
    pub fn signed_text(&self) -> &str {
        &self.signed_text
    }

    /// Returns the document's id: the SHA-256 hash of its signed text and signatures.
    #[must_use]
    pub const fn hash(&self) -> &[u8; 32] {
        &self.hash
    }

    /// Returns the document as a JSON object, as it is sent to peers.
    #[must_use]
    pub fn json(&self) -> &str {
        &self.json
    }

    /// Returns the network endpoints that a Duniter peer document lists, one text line each. Other
    /// document types have none.
    pub(super) fn endpoint_lines(&self) -> impl Iterator<Item = &str> {
        let lines = self
            .signed_text
            .split_once("\nEndpoints:\n")
            .map_or("", |(_, lines)| lines);
        lines.lines().filter(|_| self.kind == DocumentKind::Peer)
    }
}

/// Removes the fields that Duniter does not read, and those of the wrong shape (WS-15).
///
/// No signature covers them, so anybody could otherwise make a member's block so large or so deeply
/// nested that this node runs out of memory, or that its peers cannot decode it.
fn remove_padding(kind: DocumentKind, document: &mut Value) {
    let Some(fields) = document.as_object_mut() else {
        return;
    };

    let [scalars, lists] = kind.field_names();
    let is_among = |names: &str, name: &str| names.split_ascii_whitespace().any(|own| own == name);
    fields.retain(|name, value| match value {
        Value::Array(items) if kind == DocumentKind::Block && name == "transactions" => {
            for transaction in &mut *items {
                remove_padding(DocumentKind::Transaction, transaction);
            }
            items.iter().all(Value::is_object)
        }
        Value::Array(items) => is_among(lists, name) && items.iter().all(Value::is_string),
        Value::Object(_) => false,
        scalar => is_among(scalars, name) && scalar.to_string().len() <= MAX_SCALAR_LEN,
    });
}

/// The inputs of signature verification, extracted from a document's JSON.
struct DocumentParts<'a> {
    issuers: Vec<PubKey>,
    signatures: Vec<&'a str>,
    stamp: Blockstamp,
    signed: String,
}

/// Reads the fields of a JSON object, each under any of the aliases that Duniter accepts.
struct JsonFields<'a>(&'a Map<String, Value>);

impl<'a> JsonFields<'a> {
    fn text(&self, names: &[&'static str]) -> Result<&'a str, DocumentError> {
        let found = names.iter().find_map(|name| self.0.get(*name)?.as_str());
        found
            .filter(|text| is_single_line(text))
            .ok_or(DocumentError::InvalidField(names[0]))
    }

    fn parsed<T: core::str::FromStr>(&self, names: &[&'static str]) -> Result<T, DocumentError> {
        self.text(names)?
            .parse()
            .map_err(|_| DocumentError::InvalidField(names[0]))
    }

    fn hash(&self, name: &'static str) -> Result<[u8; 32], DocumentError> {
        parse_hash(self.text(&[name])?).ok_or(DocumentError::InvalidField(name))
    }

    /// Reads an integer that is a JSON number or a numeric string.
    fn number(&self, name: &'static str) -> Result<u64, DocumentError> {
        let value = self
            .0
            .get(name)
            .and_then(|value| value.as_u64().or_else(|| value.as_str()?.parse().ok()));
        value.ok_or(DocumentError::InvalidField(name))
    }

    fn version(&self) -> Result<u64, DocumentError> {
        if self.0.contains_key("version") {
            self.number("version")
        } else {
            Ok(10)
        }
    }

    fn list(&self, name: &'static str) -> Result<Vec<&'a str>, DocumentError> {
        let items = self
            .0
            .get(name)
            .and_then(Value::as_array)
            .ok_or(DocumentError::InvalidField(name))?;
        let texts = items
            .iter()
            .map(|item| item.as_str().filter(|text| is_single_line(text)));
        texts
            .collect::<Option<_>>()
            .ok_or(DocumentError::InvalidField(name))
    }

    /// Reads a blockstamp (block number and hash) from JSON, falling back to the separate fields
    /// `block_number` and `block_hash`.
    fn stamp(&self, names: &[&'static str]) -> Result<Blockstamp, DocumentError> {
        self.parsed(names).or_else(|error| {
            let hash = self.hash("block_hash").map_err(|_| error)?;
            Ok(Blockstamp {
                number: self.number("block_number")?,
                hash,
            })
        })
    }

    /// Rebuilds the signed text of a document, and extracts its issuers and signatures.
    fn parts(
        &self,
        kind: DocumentKind,
        currency: &str,
    ) -> Result<DocumentParts<'a>, DocumentError> {
        let mut signed = String::new();
        let mut line = |name: &str, value: &dyn core::fmt::Display| {
            let _ = writeln!(signed, "{name}: {value}");
        };
        if kind != DocumentKind::Block {
            line("Version", &self.version()?);
            line("Type", &NAMES[kind as usize][2]);
            line("Currency", &currency);
        }

        let (issuer, signature, stamp) = match kind {
            DocumentKind::Identity => {
                let issuer = self.parsed(&["pubkey", "issuer", "pub"])?;
                let stamp = self.stamp(&["buid", "blockstamp"])?;
                line("Issuer", &issuer);
                line("UniqueID", &self.text(&["uid"])?);
                line("Timestamp", &stamp);
                (issuer, self.text(&["sig", "signature"])?, stamp)
            }
            DocumentKind::Certification => {
                let issuer = self.parsed(&["pubkey", "issuer", "from"])?;
                let stamp = self.stamp(&["buid", "blockstamp"])?;
                line("Issuer", &issuer);
                line(
                    "IdtyIssuer",
                    &self.parsed::<PubKey>(&["idty_issuer", "to"])?,
                );
                line("IdtyUniqueID", &self.text(&["idty_uid"])?);
                line("IdtyTimestamp", &self.parsed::<Blockstamp>(&["idty_buid"])?);
                line("IdtySignature", &self.text(&["idty_sig"])?);
                line("CertTimestamp", &stamp);
                (issuer, self.text(&["sig", "signature"])?, stamp)
            }
            DocumentKind::Membership => {
                let issuer = self.parsed(&["issuer", "pubkey"])?;
                let stamp = self.stamp(&["blockstamp", "block"])?;
                let keyword = self
                    .text(&["type", "membership"])
                    .ok()
                    .filter(|keyword| matches!(*keyword, "IN" | "OUT"));
                line("Issuer", &issuer);
                line("Block", &stamp);
                line(
                    "Membership",
                    &keyword.ok_or(DocumentError::InvalidField("type"))?,
                );
                line("UserID", &self.text(&["userid"])?);
                line("CertTS", &self.parsed::<Blockstamp>(&["certts"])?);
                (issuer, self.text(&["signature", "sig"])?, stamp)
            }
            DocumentKind::Peer => {
                let issuer = self.parsed(&["pubkey", "pub", "issuer"])?;
                let stamp = self.stamp(&["blockstamp", "block"])?;
                line("PublicKey", &issuer);
                line("Block", &stamp);
                signed.push_str("Endpoints:\n");
                for endpoint in self.list("endpoints")? {
                    signed.extend([endpoint, "\n"]);
                }
                (issuer, self.text(&["signature", "sig"])?, stamp)
            }
            DocumentKind::Block => {
                let hash = self.hash("hash")?;
                line("InnerHash", &hex::encode_upper(self.hash("inner_hash")?));
                line("Nonce", &self.number("nonce")?);
                let stamp = Blockstamp {
                    number: self.number("number")?,
                    hash,
                };
                (self.parsed(&["issuer"])?, self.text(&["signature"])?, stamp)
            }
            DocumentKind::Transaction => return self.transaction(signed),
        };

        Ok(DocumentParts {
            issuers: [issuer].into(),
            signatures: [signature].into(),
            stamp,
            signed,
        })
    }

    /// Completes the signed text of a Duniter transaction by appending its fields to the header in
    /// `signed`, and extracts its issuers and signatures.
    fn transaction(&self, mut signed: String) -> Result<DocumentParts<'a>, DocumentError> {
        let stamp: Blockstamp = self.parsed(&["blockstamp"])?;
        let _ = write!(
            signed,
            "Blockstamp: {stamp}\nLocktime: {}\n",
            self.number("locktime")?
        );
        for (title, name) in [
            ("Issuers", "issuers"),
            ("Inputs", "inputs"),
            ("Unlocks", "unlocks"),
            ("Outputs", "outputs"),
        ] {
            let _ = writeln!(signed, "{title}:");
            for line in self.list(name)? {
                signed.extend([line, "\n"]);
            }
        }
        let _ = writeln!(signed, "Comment: {}", self.text(&["comment"])?);

        let issuers: Result<_, _> = self
            .list("issuers")?
            .iter()
            .map(|key| key.parse())
            .collect();
        let issuers = issuers.map_err(|_| DocumentError::InvalidField("issuers"))?;
        Ok(DocumentParts {
            issuers,
            signatures: self.list("signatures")?,
            stamp,
            signed,
        })
    }
}
