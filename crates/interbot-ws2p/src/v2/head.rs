//! The binary forms in which WS2P version 2 links carry chain tip announcements (HEADs).

use alloc::format;
use alloc::string::{String, ToString};

use serde::{Deserialize, Serialize};

use super::message::{Sig, WireKey, WireStamp};
use crate::head::{HeadLine, SignedHead};
use crate::text::{Blockstamp, PubKey, Ws2pId, encode_signature, parse_signature};

/// A Duniter node's signed announcement of its chain tip (HEAD), in format version 3. The signature
/// covers the announcement's text form, [`line`](Self::line), followed by a line feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HeadV3 {
    pub(super) currency_name: String,
    pub(super) api_outgoing_conf: u8,
    pub(super) api_incoming_conf: u8,
    pub(super) free_member_rooms: u8,
    pub(super) free_mirror_rooms: u8,
    pub(super) node_id: u32,
    pub(super) pubkey: WireKey,
    pub(super) blockstamp: WireStamp,
    pub(super) software: String,
    pub(super) soft_version: String,
    pub(super) signature: Option<Sig>,
    pub(super) step: u8,
}

impl HeadV3 {
    pub(super) fn new(head: &SignedHead) -> Option<Self> {
        let line = head.line();
        let [outgoing, incoming] = line.api_conf?;
        let [members, others] = line.free_slots?;
        let byte = |number: u64| u8::try_from(number).unwrap_or(u8::MAX);
        Some(Self {
            currency_name: line.api.into(),
            api_outgoing_conf: outgoing,
            api_incoming_conf: incoming,
            free_member_rooms: byte(members),
            free_mirror_rooms: byte(others),
            node_id: line.node.0,
            pubkey: line.pubkey.parse::<PubKey>().ok()?.into(),
            blockstamp: line.stamp.into(),
            software: line.software[0].into(),
            soft_version: line.software[1].into(),
            signature: parse_signature(&head.signature).map(Into::into),
            step: byte(head.step()?.into()).saturating_add(1),
        })
    }

    pub(super) fn line(&self) -> String {
        let Self {
            currency_name,
            api_outgoing_conf: outgoing,
            api_incoming_conf: incoming,
            free_member_rooms: members,
            free_mirror_rooms: others,
            node_id,
            software,
            soft_version,
            ..
        } = self;
        let key = PubKey::from(self.pubkey);
        let stamp = Blockstamp::from(self.blockstamp);
        format!(
            "3:{currency_name}:{outgoing}:{incoming}:{members}:{others}:{node_id:x}:{key}:{stamp}:\
             {software}:{soft_version}"
        )
    }

    pub(super) fn to_head(&self) -> Option<SignedHead> {
        let signature = encode_signature(&self.signature?.content).into();
        Some(SignedHead {
            line: self.line().into(),
            signature,
            v2: None,
            step: Some(self.step.into()),
        })
    }
}

/// The binary encoding of a chain tip announcement (HEAD) in format version 2, which WS2P version 1
/// nodes produce. It includes both of the announcement's signed text lines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HeadV2 {
    message: HeadFields,
    sig: Sig,
    message_v2: HeadFields,
    sig_v2: Sig,
    step: u32,
    uid: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct HeadFields {
    /// An enum discriminant that is always 0. It exists only to match the binary encoding of the
    /// Dunitrust implementation.
    kind: u32,
    api: String,
    version: u64,
    pubkey: WireKey,
    blockstamp: WireStamp,
    ws2p_id: u32,
    software: String,
    soft_version: String,
    prefix: u64,
    free_member_room: Option<u64>,
    free_mirror_room: Option<u64>,
}

impl HeadFields {
    /// Converts one signed text line of a chain tip announcement (HEAD) to binary form. Returns
    /// `None` if converting it back would not give exactly the same text, which would break the
    /// signature.
    fn new(text: &str) -> Option<Self> {
        let HeadLine {
            api,
            version,
            pubkey,
            stamp,
            node,
            software: [software, soft_version],
            pow_prefix,
            free_slots: free,
            ..
        } = HeadLine::parse(text)?;

        let line = Self {
            kind: 0,
            api: api.into(),
            version: version.into(),
            pubkey: pubkey.parse::<PubKey>().ok()?.into(),
            blockstamp: stamp.into(),
            ws2p_id: node.0,
            software: software.into(),
            soft_version: soft_version.into(),
            prefix: pow_prefix.into(),
            free_member_room: free.map(|[members, _]| members),
            free_mirror_room: free.map(|[_, others]| others),
        };
        (line.to_string() == text).then_some(line)
    }
}

impl core::fmt::Display for HeadFields {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let Self {
            api,
            version,
            software,
            soft_version,
            prefix,
            ..
        } = self;
        let key = PubKey::from(self.pubkey);
        let stamp = Blockstamp::from(self.blockstamp);
        if *version == 0 {
            return write!(f, "{api}:HEAD:{key}:{stamp}");
        }

        let node = Ws2pId(self.ws2p_id);
        write!(
            f,
            "{api}:HEAD:{version}:{key}:{stamp}:{node}:{software}:{soft_version}:{prefix}"
        )?;
        if let (Some(members), Some(others)) = (self.free_member_room, self.free_mirror_room) {
            write!(f, ":{members}:{others}")?;
        }
        Ok(())
    }
}

impl HeadV2 {
    pub(super) fn new(head: &SignedHead) -> Option<Self> {
        let [line_v2, sig_v2] = head.v2.as_ref()?;
        Some(Self {
            message: HeadFields::new(&head.line)?,
            sig: parse_signature(&head.signature)?.into(),
            message_v2: HeadFields::new(line_v2)?,
            sig_v2: parse_signature(sig_v2)?.into(),
            step: head.step()?.saturating_add(1),
            uid: None,
        })
    }

    pub(super) fn to_head(&self) -> SignedHead {
        let sig = |sig: &Sig| encode_signature(&sig.content).into();
        let v2 = Some([self.message_v2.to_string().into(), sig(&self.sig_v2)]);
        SignedHead {
            line: self.message.to_string().into(),
            signature: sig(&self.sig),
            v2,
            step: Some(self.step),
        }
    }
}
