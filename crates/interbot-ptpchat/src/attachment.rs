//! File attachments of chat messages: validation and encoding (PT-24).

use alloc::string::String;
use alloc::vec::Vec;

use interbot::internal::crypto::Random;
use serde_json::{Value, json};

use crate::MessageError;
use crate::keys::ChannelKey;
use crate::message::{Message, parse_base64, to_base64};

/// Maximum number of attachments in one chat message.
pub const MAX_ATTACHMENTS: usize = 4;
/// Maximum total size in bytes of the attachments in one chat message, which must fit into one UDP
/// datagram.
pub const MAX_ATTACHMENT_BYTES: usize = 32 * 1024;
/// Maximum length in bytes of an attachment's file name, and of its media type.
const MAX_LABEL_LEN: usize = 128;
/// The media type of encrypted attachments, and of those whose type is missing or invalid.
const UNKNOWN_TYPE: &str = "application/octet-stream";
/// Names that Windows reserves for devices, with or without an extension.
const DEVICE_NAMES: [&str; 6] = ["con", "prn", "aux", "nul", "com", "lpt"];

/// A file that is attached to a chat message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    name: String,
    media_type: String,
    data: Vec<u8>,
}

impl Attachment {
    /// Creates an attachment. The name and the media type are sanitised as their accessors
    /// describe.
    #[must_use]
    pub fn new(name: &str, media_type: &str, data: Vec<u8>) -> Self {
        let is_token = |part: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+-._".contains(&byte);
            !part.is_empty() && part.bytes().all(is_allowed)
        };
        let essence = media_type.split(';').next().unwrap_or_default().trim();
        let is_valid = essence.len() <= MAX_LABEL_LEN
            && essence
                .split_once('/')
                .is_some_and(|(kind, sub)| is_token(kind) && is_token(sub));

        let media_type = if is_valid { essence } else { UNKNOWN_TYPE };
        Self {
            name: safe_file_name(name),
            media_type: media_type.into(),
            data,
        }
    }

    /// Returns the file name, which is safe to create in a directory.
    ///
    /// It has 1 to 128 bytes of letters, digits, `.`, `-` and `_`, does not start with `.` or `-`,
    /// and is not a device name. It is `attachment` if the sender gave none.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the media type that the sender claims, without parameters, such as `image/png`. It
    /// is `application/octet-stream` if the sender gave no valid one.
    #[must_use]
    pub fn media_type(&self) -> &str {
        &self.media_type
    }

    /// Returns the content of the file.
    #[must_use]
    pub fn data(&self) -> &[u8] {
        &self.data
    }

    /// Returns the attachment's JSON form in an open channel.
    pub(super) fn to_json(&self) -> Value {
        let data = to_base64(&self.data);
        json!({"attachment": data, "attachment_type": self.media_type, "filename": self.name})
    }

    /// Returns the attachment's JSON form in a closed channel, which also hides its name and type.
    pub(super) fn seal(&self, key: &mut ChannelKey, aad: &[u8], random: &mut Random) -> Value {
        let plaintext = [self.name.as_bytes(), self.media_type.as_bytes(), &self.data].join(&0);
        let sealed = key.seal(&plaintext, &associated_data(aad), random);
        json!({"attachment": to_base64(&sealed), "attachment_type": UNKNOWN_TYPE})
    }

    /// Decrypts an attachment of a closed channel. Returns `None` if authentication fails.
    pub(super) fn open(&self, key: &mut ChannelKey, aad: &[u8]) -> Option<Self> {
        let plaintext = key.open(&self.data, &associated_data(aad))?;
        let mut fields = plaintext.splitn(3, |byte| *byte == 0);
        let mut text = || core::str::from_utf8(fields.next()?).ok();
        let name = text()?;
        let media_type = text()?;
        Some(Self::new(name, media_type, fields.next()?.into()))
    }
}

/// Extends the associated data of a text, so that an attachment cannot pass for one.
fn associated_data(of_text: &[u8]) -> Vec<u8> {
    [of_text, b" attachment"].concat()
}

/// Returns `true` if the number and the total size of `attachments` are within the limits.
pub(super) fn are_within_limits(attachments: &[Attachment]) -> bool {
    let bytes: usize = attachments
        .iter()
        .map(|attachment| attachment.data.len())
        .sum();
    attachments.len() <= MAX_ATTACHMENTS && bytes <= MAX_ATTACHMENT_BYTES
}

/// Parses the attachments of a MESSAGE, without decrypting them or checking their size.
pub(super) fn parse_attachments(message: &Message) -> Result<Vec<Attachment>, MessageError> {
    let parse = |entry: &Value| {
        let text = |field: &str| entry[field].as_str().unwrap_or_default();
        let data = parse_base64(&entry["attachment"])?;
        Some(Attachment::new(
            text("filename"),
            text("attachment_type"),
            data,
        ))
    };

    let list = message.optional_field("attachment", |list| {
        let list = list
            .as_array()
            .filter(|list| list.len() <= MAX_ATTACHMENTS)?;
        list.iter().map(parse).collect()
    });
    Ok(list?.unwrap_or_default())
}

/// Reduces a name from a peer to one that has no special meaning to a file system, shell or
/// terminal.
fn safe_file_name(name: &str) -> String {
    let last_component = name.rsplit(['/', '\\']).next().unwrap_or_default();
    let mut safe = String::new();
    for c in last_component.trim_start_matches(['.', '-']).chars() {
        // One byte is reserved for the prefix below.
        if safe.len() + c.len_utf8() >= MAX_LABEL_LEN {
            break;
        }
        safe.push(if c.is_alphanumeric() || matches!(c, '.' | '-') {
            c
        } else {
            '_'
        });
    }

    let stem = safe.split('.').next().unwrap_or_default();
    let stem = stem.trim_end_matches(|c: char| c.is_numeric());
    if DEVICE_NAMES
        .iter()
        .any(|device| device.eq_ignore_ascii_case(stem))
    {
        safe.insert(0, '_');
    }

    if safe.is_empty() {
        "attachment".into()
    } else {
        safe
    }
}
