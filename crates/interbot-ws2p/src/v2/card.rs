//! Peer cards, the signed endpoint lists of WS2P version 2, and the third-party endorsements
//! (certifiers) in them (WS-33).

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use interbot::Identity;
use interbot::crypto::{CryptoProvider, Signer};
use serde::{Deserialize, Serialize};

use super::endpoint::EndpointV2;
use super::message::{Sig, WireKey};
use crate::endpoint::Reachability;
use crate::peers::MAX_ENDPOINTS;
use crate::text::{
    Blockstamp, ParseError, PubKey, Ws2pId, encode_signature, is_single_line, parse_signature,
};

/// Maximum length in bytes of a peer card's signed endpoint list, so that the card fits into the
/// opening handshake message.
const MAX_CARD_LEN: usize = 2_048;

/// A third party's endorsement of a Duniter node. The endorser signs the node's public key together
/// with a recent block's number and hash, which act as a timestamp.
///
/// The WS2P version 2 drafts call these endorsements certifiers, but define no format. This crate
/// adds the line `CERTIFIER key blockstamp signature` to the node's signed endpoint list, where the
/// Dunitrust implementation preserves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certifier {
    key: PubKey,
    stamp: Blockstamp,
    signature: [u8; 64],
}

impl Certifier {
    /// Signs an endorsement of the public key `node` with `identity`. `stamp` is the current
    /// blockchain tip, which dates the signature.
    #[must_use]
    pub fn sign(
        crypto: &dyn CryptoProvider,
        identity: &Identity,
        currency: &str,
        node: PubKey,
        stamp: Blockstamp,
    ) -> Self {
        let signature = identity
            .signer(crypto)
            .sign(Self::signed_text(currency, node, stamp).as_bytes());
        Self {
            key: PubKey::from_identity(identity),
            stamp,
            signature,
        }
    }

    /// Returns the public key of the third party that signed this endorsement of a node.
    #[must_use]
    pub const fn key(&self) -> PubKey {
        self.key
    }

    fn signed_text(currency: &str, node: PubKey, stamp: Blockstamp) -> String {
        format!("CERTIFIER:{currency}:{node}:{stamp}\n")
    }
}

impl FromStr for Certifier {
    type Err = ParseError;

    fn from_str(line: &str) -> Result<Self, ParseError> {
        let read = || {
            let [key, stamp, signature]: [&str; 3] = line
                .strip_prefix("CERTIFIER ")?
                .split(' ')
                .collect::<Vec<_>>()
                .try_into()
                .ok()?;
            Some(Self {
                key: key.parse().ok()?,
                stamp: stamp.parse().ok()?,
                signature: parse_signature(signature)?,
            })
        };
        read().ok_or(ParseError("certifier line"))
    }
}

impl fmt::Display for Certifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "CERTIFIER {} {} {}",
            self.key,
            self.stamp,
            encode_signature(&self.signature)
        )
    }
}

/// A node's signed list of version 2 endpoints, also known as version 11 of the peer document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerCard {
    currency_name: String,
    issuer: WireKey,
    node_id: u32,
    created_on: u32,
    endpoints: Vec<EndpointV2>,
    /// The entries of a node's signed endpoint list that are kept as unparsed text: endpoints of
    /// APIs other than WS2P, and third-party endorsements of the node.
    endpoints_str: Vec<String>,
    signature: Option<Sig>,
}

impl PeerCard {
    pub(super) fn sign(
        signer: &dyn Signer,
        currency: &str,
        (key, node): (PubKey, Ws2pId),
        created_on: u64,
        endpoints: &[EndpointV2],
        certifiers: &[Certifier],
    ) -> Self {
        let mut card = Self {
            currency_name: currency.into(),
            issuer: key.into(),
            node_id: node.0,
            created_on: u32::try_from(created_on).unwrap_or(u32::MAX),
            endpoints: endpoints.iter().take(MAX_ENDPOINTS).cloned().collect(),
            endpoints_str: certifiers.iter().map(ToString::to_string).collect(),
            signature: None,
        };

        // Drop certifiers until the card fits, or peers would reject all of it.
        while card.signed_text().len() > MAX_CARD_LEN && card.endpoints_str.pop().is_some() {}
        card.signature = Some(signer.sign(card.signed_text().as_bytes()).into());
        card
    }

    /// Returns the public key and the node id (WS2PID) of the node that signed this endpoint list.
    #[must_use]
    pub fn node(&self) -> (PubKey, Ws2pId) {
        (self.issuer.into(), Ws2pId(self.node_id))
    }

    /// Returns the height of the node's blockchain at the time when it signed this endpoint list.
    #[must_use]
    pub const fn created_on(&self) -> u32 {
        self.created_on
    }

    /// Returns the node's endpoints.
    #[must_use]
    pub fn endpoints(&self) -> &[EndpointV2] {
        &self.endpoints
    }

    /// Returns the well-formed third-party endorsements in this peer card (a node's signed endpoint
    /// list).
    pub fn certifiers(&self) -> impl Iterator<Item = Certifier> {
        self.endpoints_str
            .iter()
            .filter_map(|line| line.parse().ok())
    }

    /// Returns the text form of the node's endpoint list, which its signature covers.
    #[must_use]
    pub fn signed_text(&self) -> String {
        let Self {
            currency_name,
            created_on,
            ..
        } = self;
        let (key, node) = self.node();

        let endpoints = self.endpoints.iter().map(ToString::to_string);
        let lines = endpoints
            .chain(self.endpoints_str.iter().cloned())
            .fold(String::new(), |text, line| text + &line + "\n");
        format!(
            "11:{currency_name}:{:x}:{key}:{created_on}\n{lines}",
            node.0
        )
    }

    /// Rebuilds the structured fields of a node's signed endpoint list (peer card) from the signed
    /// text, so that no unsigned data remains in them.
    ///
    /// Different field values can yield the same text, so a relaying peer could otherwise alter a
    /// card without invalidating its signature.
    pub(crate) fn canonicalize(mut self) -> Self {
        let text = self.signed_text();
        let lines = text.lines().skip(1);
        self.endpoints = lines
            .clone()
            .map_while(|line| line.parse().ok())
            .take(MAX_ENDPOINTS)
            .collect();
        self.endpoints_str = lines.skip(self.endpoints.len()).map(Into::into).collect();
        self
    }

    /// Returns whether this signed endpoint list is well-formed, belongs to `currency`, and has
    /// valid signatures from its node and from all third parties that endorse it.
    pub(crate) fn verify(&self, currency: &str, crypto: &dyn CryptoProvider) -> bool {
        let text = self.signed_text();
        let (key, _) = self.node();
        let is_endpoint =
            |endpoint: &EndpointV2| endpoint.to_string().parse::<EndpointV2>().is_ok();
        let is_valid_certifier = |line: &String| {
            let verifies = |certifier: Certifier| {
                let text = Certifier::signed_text(currency, key, certifier.stamp);
                crypto.verify(
                    certifier.key.as_bytes(),
                    text.as_bytes(),
                    &certifier.signature,
                )
            };
            !line.starts_with("CERTIFIER") || line.parse().is_ok_and(verifies)
        };

        self.currency_name == currency
            && text.len() <= MAX_CARD_LEN
            && self.endpoints.len() <= MAX_ENDPOINTS
            && self.endpoints.iter().all(is_endpoint)
            && self.endpoints_str.iter().all(|line| is_single_line(line))
            && self
                .signature
                .is_some_and(|sig| crypto.verify(key.as_bytes(), text.as_bytes(), &sig.content))
            && self.endpoints_str.iter().all(is_valid_certifier)
    }

    /// Returns the URL to dial and whether it is a Tor endpoint, or `None` if no endpoint is
    /// reachable.
    pub(crate) fn address(&self, reachability: Reachability) -> Option<(String, bool)> {
        let is_tor = |endpoint: &EndpointV2| endpoint.network() & EndpointV2::TOR != 0;
        let usable = |via_tor| {
            self.endpoints
                .iter()
                .find(move |endpoint| endpoint.is_supported() && is_tor(endpoint) == via_tor)
        };
        let endpoint = reachability.select(usable)?;
        Some((endpoint.url()?, is_tor(endpoint)))
    }
}
