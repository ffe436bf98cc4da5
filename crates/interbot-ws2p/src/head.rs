//! HEADs: what a node signs about itself and its newest block, in the three versions that travel.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Write as _;

use serde::Deserialize;

use super::text::{
    Blockstamp, PubKey, Ws2pId, is_key, read_number, read_signature, signature_text,
};
use interbot::crypto::{Crypto, Signer};

/// What one signed line of a HEAD says. Versions 0, 1 and 2 say more and more; version 3 belongs to the second version of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadLine<'a> {
    /// `WS2P` and letters for how the node dials (`O…`) and is dialled (`I…`); in version 3 the currency.
    pub api: &'a str,
    /// 0, 1, 2 or 3.
    pub version: u8,
    /// Whose it is, in Base58.
    pub pubkey: &'a str,
    /// Its newest block.
    pub stamp: Blockstamp,
    /// Which node of its key; 0 in version 0.
    pub node: Ws2pId,
    /// The software's name and version; empty in version 0.
    pub software: [&'a str; 2],
    /// The first digits of its nonces, 1 to 899; 0 in versions 0 and 3.
    pub pow_prefix: u16,
    /// How many more members, and others, it accepts; from version 2 on.
    pub free: Option<[u64; 2]>,
    /// Which links the node makes, and which it accepts, as bits; only in version 3.
    pub conf: Option<[u8; 2]>,
}

impl<'a> HeadLine<'a> {
    /// Reads a line, if it is one of a HEAD. Its signature is another matter.
    #[must_use]
    pub fn parse(line: &'a str) -> Option<Self> {
        if line.starts_with("3:") {
            return Self::parse_v3(line);
        }
        let mut parts = line.split(':');
        let (api, kind, third) = (parts.next()?, parts.next()?, parts.next()?);
        let version = match third {
            "1" => 1,
            "2" => 2,
            _ => 0,
        };
        let pubkey = if version == 0 { third } else { parts.next()? };
        let stamp = parts.next()?.parse().ok()?;
        let is_head = kind == "HEAD"
            && is_key(pubkey)
            && if version == 0 {
                api == "WS2P"
            } else {
                is_api(api)
            };
        let (node, software) = (Ws2pId(0), [""; 2]);
        let mut head = Self {
            api,
            version,
            pubkey,
            stamp,
            node,
            software,
            pow_prefix: 0,
            free: None,
            conf: None,
        };
        if version > 0 {
            head.node = parts.next()?.parse().ok()?;
            head.software = [parts.next()?, parts.next()?];
            let prefix = read_number(parts.next()?).filter(|prefix| (1..=899).contains(prefix))?;
            head.pow_prefix = u16::try_from(prefix).ok()?;
        }
        if version == 2 {
            head.free = Some([read_number(parts.next()?)?, read_number(parts.next()?)?]);
            // The time is optional, and of no use.
            if parts
                .next()
                .is_some_and(|time| read_number(time).is_none_or(|time| time == 0))
            {
                return None;
            }
        }
        let is_word = |word: &str| {
            let is_letter =
                |letter| matches!(letter, b'0'..=b'9' | b'a'..=b'z' | b'.' | b'_' | b'-');
            (2..=15).contains(&word.len()) && word.bytes().all(is_letter)
        };
        let is_whole = is_head
            && parts.next().is_none()
            && (version == 0 || head.software.into_iter().all(is_word));
        is_whole.then_some(head)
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
        let byte = |text| u8::try_from(read_number(text)?).ok();
        let is_letter =
            |letter: u8| letter.is_ascii_alphanumeric() || matches!(letter, b'_' | b'-' | b'.');
        let is_word =
            |word: &str, most| (1..=most).contains(&word.len()) && word.bytes().all(is_letter);
        // Here the node's id has no zeros before it.
        let id = Ws2pId(
            u32::from_str_radix(node, 16)
                .ok()
                .filter(|id| format!("{id:x}") == node)?,
        );
        let is_whole = is_word(currency, 256)
            && is_key(pubkey)
            && is_word(software, 32)
            && is_word(release, 32);
        is_whole.then_some(Self {
            api: currency,
            version: 3,
            pubkey,
            stamp: stamp.parse().ok()?,
            node: id,
            software: [software, release],
            pow_prefix: 0,
            free: Some([byte(members)?.into(), byte(others)?.into()]),
            conf: Some([byte(dials)?, byte(accepts)?]),
        })
    }

    /// Whether two lines are of one HEAD.
    fn agrees(&self, other: &Self) -> bool {
        // Version 0 does not know its node.
        let is_one_node = self.node == other.node || self.version == 0 || other.version == 0;
        self.pubkey == other.pubkey && self.stamp == other.stamp && is_one_node
    }
}

fn is_api(api: &str) -> bool {
    let Some(mut rest) = api.strip_prefix("WS2P") else {
        return false;
    };
    if let Some(out) = rest.strip_prefix("OC").or_else(|| rest.strip_prefix("OT")) {
        rest = out.strip_prefix(['S', 'A', 'M']).unwrap_or(out);
    }
    matches!(rest, "" | "IC" | "IT")
}

/// How HEADs are checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HeadRules {
    /// Both signatures verify, and both lines name the same key, block and node.
    #[default]
    Strict,
    /// As Duniter does. It differs from [`HeadRules::Strict`] in three ways: the signature of version 2 may be wrong, both lines need
    /// not agree, and a HEAD of an unknown block counts when it comes a second time.
    Lax,
}

/// A HEAD as it travels: its line in version 0, 1 or 3, the same in version 2 if there is one, their signatures, and how many nodes
/// it came through.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedHead {
    pub(super) line: Box<str>,
    pub(super) signature: Box<str>,
    pub(super) newer: Option<[Box<str>; 2]>,
    pub(super) step: Option<u32>,
}

/// The same as it comes, not copied yet: most HEADs are known.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct RawWs2pHead<'a> {
    message: &'a str,
    sig: &'a str,
    /// Empty when there is no version 2.
    #[serde(default, rename = "messageV2")]
    newer: &'a str,
    #[serde(default, rename = "sigV2")]
    newer_sig: &'a str,
    pub(super) step: Option<u32>,
}

impl<'a> RawWs2pHead<'a> {
    /// What the newest line says.
    pub(super) fn parse(&self) -> Option<HeadLine<'a>> {
        HeadLine::parse(if self.newer.is_empty() {
            self.message
        } else {
            self.newer
        })
    }

    /// Checks the rest, and the signatures last.
    pub(super) fn verify(
        &self,
        key: &PubKey,
        newest: &HeadLine<'_>,
        rules: HeadRules,
        crypto: &dyn Crypto,
    ) -> bool {
        let Some(line) = HeadLine::parse(self.message).filter(|line| line.version != 2) else {
            return false;
        };
        if line.version == 3 {
            // The end of its line is signed, too.
            let text = format!("{}\n", self.message);
            let signature = read_signature(self.sig).filter(|_| self.newer.is_empty());
            return signature.is_some_and(|signature| {
                crypto.verify(key.as_bytes(), text.as_bytes(), &signature)
            });
        }
        let is_signed = |line: &str, signature: &str| {
            read_signature(signature)
                .is_some_and(|signature| crypto.verify(key.as_bytes(), line.as_bytes(), &signature))
        };
        let is_letter =
            |letter: u8| letter.is_ascii_alphanumeric() || matches!(letter, b'+' | b'/' | b'=');
        let has_form = |signature: &str| {
            matches!(signature.len(), 87 | 88) && signature.bytes().all(is_letter)
        };
        let is_strict = rules == HeadRules::Strict;
        let is_good = |sig| {
            if is_strict {
                newest.agrees(&line) && is_signed(self.newer, sig)
            } else {
                has_form(sig)
            }
        };
        let has_newer = self.newer.is_empty() || newest.version == 2 && is_good(self.newer_sig);
        has_newer && is_signed(self.message, self.sig)
    }

    pub(super) fn to_head(self) -> SignedHead {
        SignedHead {
            line: self.message.into(),
            signature: self.sig.into(),
            newer: (!self.newer.is_empty()).then(|| [self.newer, self.newer_sig].map(Into::into)),
            step: self.step,
        }
    }
}

impl SignedHead {
    /// Signs what a node says of itself: how it dials and is dialled, who and where it is, and how many it still accepts.
    pub(super) fn sign(
        signer: &dyn Signer,
        api: &str,
        (key, node): (PubKey, Ws2pId),
        stamp: Blockstamp,
        [members, others]: [usize; 2],
    ) -> Self {
        // It makes no blocks, so the prefix of its nonces means nothing.
        let software = concat!("interbot:", env!("CARGO_PKG_VERSION"), ":1");
        let line = |version| format!("{api}:HEAD:{version}:{key}:{stamp}:{node}:{software}");
        let (line, newer) = (line(1), format!("{}:{members}:{others}", line(2)));
        let sign = |line: &str| signature_text(&signer.sign(line.as_bytes())).into();
        let (signature, newer) = (sign(&line), Some([newer.as_str().into(), sign(&newer)]));
        Self {
            line: line.into(),
            signature,
            newer,
            step: Some(0),
        }
    }

    /// Signs the same in version 3: which links a node makes and accepts, as bits of [`EndpointV2`](super::EndpointV2).
    pub(super) fn sign_v3(
        signer: &dyn Signer,
        (currency, [dials, accepts]): (&str, [u8; 2]),
        (key, node): (PubKey, Ws2pId),
        stamp: Blockstamp,
        free: [usize; 2],
    ) -> Self {
        let [members, others] = free.map(|free| free.min(255));
        let software = concat!("interbot:", env!("CARGO_PKG_VERSION"));
        let line = format!(
            "3:{currency}:{dials}:{accepts}:{members}:{others}:{:x}:{key}:{stamp}:{software}\n",
            node.0
        );
        let signature = signature_text(&signer.sign(line.as_bytes())).into();
        Self {
            line: line.trim_end().into(),
            signature,
            newer: None,
            step: Some(0),
        }
    }

    /// The same, as it would come.
    pub(super) fn as_raw(&self) -> RawWs2pHead<'_> {
        let [newer, newer_sig] = self
            .newer
            .as_ref()
            .map_or([""; 2], |newer| newer.each_ref().map(|text| &**text));
        RawWs2pHead {
            message: &self.line,
            sig: &self.signature,
            newer,
            newer_sig,
            step: self.step,
        }
    }

    /// What it says, in the newest version that it has.
    #[must_use]
    pub fn line(&self) -> HeadLine<'_> {
        let newest = self.newer.as_ref().map_or(&self.line, |[line, _]| line);
        HeadLine::parse(newest).expect("it was read before it was kept")
    }

    /// How many nodes it came through, by their word.
    #[must_use]
    pub const fn step(&self) -> Option<u32> {
        self.step
    }

    /// Writes what goes to the next node. Nothing in it needs escapes.
    pub(super) fn write(&self, out: &mut String) {
        let Self {
            line,
            signature,
            newer,
            step,
        } = self;
        let _ = write!(out, r#"{{"message":"{line}","sig":"{signature}""#);
        if let Some([line, signature]) = newer {
            let _ = write!(out, r#","messageV2":"{line}","sigV2":"{signature}""#);
        }
        if let Some(step) = step {
            let _ = write!(out, r#","step":{}"#, step.saturating_add(1));
        }
        out.push('}');
    }
}
