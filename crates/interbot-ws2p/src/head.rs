//! Parses, signs and verifies HEADs, the signed announcements of a node's current block (WS-18,
//! WS-34).

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Write as _;

use interbot::crypto::{CryptoProvider, Signer};
use serde::Deserialize;

use crate::text::{
    Blockstamp, PubKey, Ws2pId, encode_signature, looks_like_key, parse_number, parse_signature,
};

/// The fields of one signed text line of a HEAD, with which a Duniter node announces its chain tip.
///
/// The line has four format versions. Formats 0 to 2 are used by WS2P version 1, and each extends
/// the previous one. Format 3 is used by WS2P version 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadLine<'a> {
    /// The API field of a Duniter node's chain tip announcement. It is `WS2P` followed by codes for
    /// the networks, such as Tor, on which the node dials (`O…`) and listens (`I…`). In format
    /// version 3, the field holds the currency name instead.
    pub api: &'a str,
    /// The format version of the chain tip announcement (HEAD), from 0 to 3.
    pub version: u8,
    /// The node's public key in Base58.
    pub pubkey: &'a str,
    /// The number and hash of the block at the tip of the announcing node's blockchain.
    pub stamp: Blockstamp,
    /// The id (WS2PID) that distinguishes the announcing node from others with its key, or 0 in
    /// format version 0.
    pub node: Ws2pId,
    /// The name and the version of the node's software. Both are empty in version 0.
    pub software: [&'a str; 2],
    /// The prefix that the announcing node puts on its proof-of-work nonces, from 1 to 899. It is 0
    /// in announcement formats 0 and 3, which lack this field.
    pub pow_prefix: u16,
    /// How many more inbound links the announcing node accepts from members of the currency, and
    /// from non-members. `None` in announcement formats before version 2.
    pub free_slots: Option<[u64; 2]>,
    /// Bit sets of the network features, such as TLS and Tor, of the links that the node dials and
    /// of those that it accepts. `None` before format version 3.
    pub api_conf: Option<[u8; 2]>,
}

impl<'a> HeadLine<'a> {
    /// Parses a text line of a chain tip announcement (HEAD) without verifying its signature.
    /// Returns `None` if it is malformed.
    #[must_use]
    pub fn parse(line: &'a str) -> Option<Self> {
        if line.starts_with("3:") {
            return Self::parse_v3(line);
        }

        // Version 0 has no version field, so its third field is already the key.
        let mut parts = line.split(':');
        let api = parts.next()?;
        let kind = parts.next()?;
        let third = parts.next()?;
        let version = match third {
            "1" => 1,
            "2" => 2,
            _ => 0,
        };
        let pubkey = if version == 0 { third } else { parts.next()? };
        let stamp = parts.next()?.parse().ok()?;
        let is_api_valid = if version == 0 {
            api == "WS2P"
        } else {
            is_api(api)
        };
        if kind != "HEAD" || !looks_like_key(pubkey) || !is_api_valid {
            return None;
        }

        let mut head = Self {
            api,
            version,
            pubkey,
            stamp,
            node: Ws2pId(0),
            software: [""; 2],
            pow_prefix: 0,
            free_slots: None,
            api_conf: None,
        };

        if version > 0 {
            head.node = parts.next()?.parse().ok()?;
            head.software = [parts.next()?, parts.next()?];
            let prefix = parse_number(parts.next()?).filter(|prefix| (1..=899).contains(prefix))?;
            head.pow_prefix = u16::try_from(prefix).ok()?;
        }
        if version == 2 {
            head.free_slots = Some([parse_number(parts.next()?)?, parse_number(parts.next()?)?]);
            // The optional timestamp is validated and then ignored.
            if parts
                .next()
                .is_some_and(|time| parse_number(time).is_none_or(|time| time == 0))
            {
                return None;
            }
        }

        let is_token = |token: &str| {
            let is_allowed = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'z' | b'.' | b'_' | b'-');
            (2..=15).contains(&token.len()) && token.bytes().all(is_allowed)
        };
        let is_valid =
            parts.next().is_none() && (version == 0 || head.software.into_iter().all(is_token));
        is_valid.then_some(head)
    }

    fn parse_v3(line: &'a str) -> Option<Self> {
        let parts: [&str; 11] = line.split(':').collect::<Vec<_>>().try_into().ok()?;
        let [
            _,
            currency,
            dials,
            accepts,
            members,
            others,
            node,
            pubkey,
            stamp,
            software,
            release,
        ] = parts;

        let byte = |text| u8::try_from(parse_number(text)?).ok();
        let is_allowed =
            |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.');
        let is_token =
            |token: &str, max| (1..=max).contains(&token.len()) && token.bytes().all(is_allowed);

        // In version 3 the WS2PID has no leading zeros.
        let id = Ws2pId(
            u32::from_str_radix(node, 16)
                .ok()
                .filter(|id| format!("{id:x}") == node)?,
        );

        let is_valid = is_token(currency, 256)
            && looks_like_key(pubkey)
            && is_token(software, 32)
            && is_token(release, 32);
        is_valid.then_some(Self {
            api: currency,
            version: 3,
            pubkey,
            stamp: stamp.parse().ok()?,
            node: id,
            software: [software, release],
            pow_prefix: 0,
            free_slots: Some([byte(members)?.into(), byte(others)?.into()]),
            api_conf: Some([byte(dials)?, byte(accepts)?]),
        })
    }

    /// Returns whether two format versions of one chain tip announcement agree on the public key,
    /// the block and the node id.
    fn is_consistent_with(&self, other: &Self) -> bool {
        // Version 0 has no WS2PID.
        let is_same_node = self.node == other.node || self.version == 0 || other.version == 0;
        self.pubkey == other.pubkey && self.stamp == other.stamp && is_same_node
    }
}

/// Returns whether `api` is a valid API field of a chain tip announcement: `WS2P`, followed by
/// codes for the networks on which the node dials and listens.
fn is_api(api: &str) -> bool {
    let Some(mut rest) = api.strip_prefix("WS2P") else {
        return false;
    };
    if let Some(out) = rest.strip_prefix("OC").or_else(|| rest.strip_prefix("OT")) {
        rest = out.strip_prefix(['S', 'A', 'M']).unwrap_or(out);
    }
    matches!(rest, "" | "IC" | "IT")
}

/// How strictly received chain tip announcements (HEADs) are validated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HeadValidation {
    /// Validate chain tip announcements strictly. If an announcement carries its content in two
    /// separately signed formats, both signatures must be valid, and both must name the same public
    /// key, block and node id.
    #[default]
    Strict,
    /// Validate chain tip announcements (HEADs) only as strictly as Duniter does.
    ///
    /// An announcement may carry its content in two separately signed formats. In this mode the
    /// signature of the newer format may be invalid, the two may disagree, and an announcement of
    /// an unknown block is accepted when it is received a second time.
    Lax,
}

/// A verified HEAD: a Duniter node's signed announcement of its chain tip.
///
/// It consists of a signed text line in format version 0, 1 or 3, optionally a second signed line
/// in format version 2, and a hop count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedHead {
    pub(super) line: Box<str>,
    pub(super) signature: Box<str>,
    pub(super) v2: Option<[Box<str>; 2]>,
    pub(super) step: Option<u32>,
}

/// An unverified chain tip announcement (HEAD) whose fields borrow from the received frame. This
/// avoids copying duplicates, which most announcements are.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct RawHead<'a> {
    message: &'a str,
    sig: &'a str,
    /// The chain tip announcement's signed text in format version 2, or an empty string if it has
    /// none.
    #[serde(default, rename = "messageV2")]
    message_v2: &'a str,
    #[serde(default, rename = "sigV2")]
    sig_v2: &'a str,
    pub(super) step: Option<u32>,
}

impl<'a> RawHead<'a> {
    /// Parses the chain tip announcement. If it carries its content in several format versions, the
    /// newest is used.
    pub(super) fn parse(&self) -> Option<HeadLine<'a>> {
        HeadLine::parse(if self.message_v2.is_empty() {
            self.message
        } else {
            self.message_v2
        })
    }

    /// Verifies the signatures of a chain tip announcement. `newest` is the result of
    /// [`parse`](Self::parse), and `key` is the public key that it names.
    pub(super) fn verify(
        &self,
        key: &PubKey,
        newest: &HeadLine<'_>,
        validation: HeadValidation,
        crypto: &dyn CryptoProvider,
    ) -> bool {
        let Some(line) = HeadLine::parse(self.message).filter(|line| line.version != 2) else {
            return false;
        };

        if line.version == 3 {
            // WS-34: the signature includes the trailing LF.
            let text = format!("{}\n", self.message);
            let signature = parse_signature(self.sig).filter(|_| self.message_v2.is_empty());
            return signature.is_some_and(|signature| {
                crypto.verify(key.as_bytes(), text.as_bytes(), &signature)
            });
        }

        let is_signed = |line: &str, signature: &str| {
            parse_signature(signature)
                .is_some_and(|signature| crypto.verify(key.as_bytes(), line.as_bytes(), &signature))
        };
        let is_allowed =
            |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'=');
        let is_well_formed = |signature: &str| {
            matches!(signature.len(), 87 | 88) && signature.bytes().all(is_allowed)
        };

        let is_v2_valid = match validation {
            _ if self.message_v2.is_empty() => true,
            _ if newest.version != 2 => false,
            HeadValidation::Strict => {
                newest.is_consistent_with(&line) && is_signed(self.message_v2, self.sig_v2)
            }
            HeadValidation::Lax => is_well_formed(self.sig_v2),
        };
        is_v2_valid && is_signed(self.message, self.sig)
    }

    pub(super) fn to_head(self) -> SignedHead {
        SignedHead {
            line: self.message.into(),
            signature: self.sig.into(),
            v2: (!self.message_v2.is_empty())
                .then(|| [self.message_v2, self.sig_v2].map(Into::into)),
            step: self.step,
        }
    }
}

impl SignedHead {
    /// Signs this node's chain tip announcement (HEAD) in format versions 1 and 2.
    pub(super) fn sign(
        signer: &dyn Signer,
        api: &str,
        (key, node): (PubKey, Ws2pId),
        stamp: Blockstamp,
        [members, others]: [usize; 2],
    ) -> Self {
        // This node mines no blocks, so its proof-of-work prefix is a constant.
        let software = concat!("interbot:", env!("CARGO_PKG_VERSION"), ":1");
        let format_line = |version| format!("{api}:HEAD:{version}:{key}:{stamp}:{node}:{software}");
        let line = format_line(1);
        let line_v2 = format!("{}:{members}:{others}", format_line(2));
        let sign = |line: &str| encode_signature(&signer.sign(line.as_bytes())).into();

        Self {
            line: line.as_str().into(),
            signature: sign(&line),
            v2: Some([line_v2.as_str().into(), sign(&line_v2)]),
            step: Some(0),
        }
    }

    /// Signs this node's chain tip announcement (HEAD) in format version 3. `dials` and `accepts`
    /// are the network feature flags (see [`EndpointV2`](super::EndpointV2)) of the node's outbound
    /// and inbound links.
    pub(super) fn sign_v3(
        signer: &dyn Signer,
        (currency, [dials, accepts]): (&str, [u8; 2]),
        (key, node): (PubKey, Ws2pId),
        stamp: Blockstamp,
        free_slots: [usize; 2],
    ) -> Self {
        let [members, others] = free_slots.map(|count| count.min(255));
        let software = concat!("interbot:", env!("CARGO_PKG_VERSION"));
        let line = format!(
            "3:{currency}:{dials}:{accepts}:{members}:{others}:{:x}:{key}:{stamp}:{software}\n",
            node.0
        );
        let signature = encode_signature(&signer.sign(line.as_bytes())).into();
        Self {
            line: line.trim_end().into(),
            signature,
            v2: None,
            step: Some(0),
        }
    }

    /// Borrows this verified chain tip announcement in its unverified wire form, a [`RawHead`].
    pub(super) fn as_raw(&self) -> RawHead<'_> {
        let [line_v2, sig_v2] = self
            .v2
            .as_ref()
            .map_or([""; 2], |line_v2| line_v2.each_ref().map(|text| &**text));
        RawHead {
            message: &self.line,
            sig: &self.signature,
            message_v2: line_v2,
            sig_v2,
            step: self.step,
        }
    }

    /// Returns the parsed fields of the chain tip announcement, from the newest format version that
    /// it carries.
    #[must_use]
    pub fn line(&self) -> HeadLine<'_> {
        let newest = self.v2.as_ref().map_or(&self.line, |[line, _]| line);
        HeadLine::parse(newest).expect("the line was validated when the HEAD was created")
    }

    /// Returns the number of hops that the chain tip announcement has travelled from its author, if
    /// the sender reported it. The number is not authenticated.
    #[must_use]
    pub const fn step(&self) -> Option<u32> {
        self.step
    }

    /// Appends the chain tip announcement to `out` as JSON, with its hop count increased by
    /// `extra_steps`. No field needs escaping.
    pub(super) fn write_json(&self, extra_steps: u32, out: &mut String) {
        let Self {
            line,
            signature,
            v2: line_v2,
            step,
        } = self;

        let _ = write!(out, r#"{{"message":"{line}","sig":"{signature}""#);
        if let Some([line, signature]) = line_v2 {
            let _ = write!(out, r#","messageV2":"{line}","sigV2":"{signature}""#);
        }
        if let Some(step) = step {
            let _ = write!(out, r#","step":{}"#, step.saturating_add(extra_steps));
        }
        out.push('}');
    }
}
