//! The CLAIMS and AGREE messages, and their CBOR encoding.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::BytesMut;

use crate::crypto::sha256;
use crate::ids::hash_id;
use crate::time::UnixMillis;
use crate::wire::number::claim::{AGREE, CLAIMS};
use crate::wire::{CborError, CborReader, CborWriter};

/// Maximum number of announcements in one [`ClaimMessage`].
pub(crate) const MAX_ANNOUNCEMENTS: usize = 256;
/// Maximum duration of a lease, and maximum time for which a finished task is remembered: 24 hours.
pub(crate) const MAX_CLAIM_DURATION: Duration = Duration::from_hours(24);

hash_id! {
    /// Identifies the task that members compete for, by a hash of its group and key (C-1).
    TaskId, 16
}

impl TaskId {
    /// Returns the id of the task `key` in `group`. Both may be any text.
    #[must_use]
    pub fn new(group: &str, key: &str) -> Self {
        let hash = sha256(&[
            b"interbot task 1\0",
            &(group.len() as u64).to_be_bytes(),
            group.as_bytes(),
            key.as_bytes(),
        ]);
        Self(core::array::from_fn(|index| hash[index]))
    }
}

/// What a member announces about a task. The discriminant is the number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskState {
    /// The member neither bids for the task nor holds it any more.
    Released = 0,
    /// The member takes the task unless it learns of a better claim within the bidding window.
    Bid = 1,
    /// The member holds a lease on the task.
    Held = 2,
    /// The member has finished the task.
    Done = 3,
}

/// One member's current state for one task. It replaces that member's earlier announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// The task that the announcement is about.
    pub task: TaskId,
    /// The author's state for the task.
    pub state: TaskState,
    /// How long the announcement applies after its receipt, at most [`MAX_CLAIM_DURATION`]. It is
    /// sent in whole milliseconds, rounded up.
    pub lifetime: Duration,
    /// When the author made its bid, by its wall clock. Earlier bids win (C-4). It is 0 for a task
    /// that is released or done.
    pub bid_at: UnixMillis,
}

/// A CLAIMS message: 1 to `MAX_ANNOUNCEMENTS` announcements, sent in an envelope for all members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimMessage(pub Vec<Announcement>);

impl ClaimMessage {
    /// Decodes a message from its canonical encoding.
    ///
    /// # Errors
    ///
    /// Returns a [`CborError`] if `bytes` is not exactly one canonically encoded CLAIMS message, or
    /// if a field is out of range.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        let mut reader = CborReader::new(bytes);
        let count = read_header(&mut reader, CLAIMS, 4)?;
        let announcements = (0..count).map(|_| read_announcement(&mut reader));
        let message = Self(announcements.collect::<Result<_, _>>()?);
        reader.end()?;
        Ok(message)
    }

    /// Appends the canonical encoding of the message to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut writer = CborWriter(out);
        writer.array(1 + 4 * self.0.len() as u64).uint(CLAIMS);
        for announcement in &self.0 {
            let lifetime_ms = announcement.lifetime.as_nanos().div_ceil(1_000_000);
            writer
                .bytes(&announcement.task.0)
                .uint(announcement.state as u64)
                .uint(u64::try_from(lifetime_ms).unwrap_or(u64::MAX))
                .uint(announcement.bid_at.0);
        }
    }
}

/// An AGREE message: 1 to `MAX_ANNOUNCEMENTS` bids of its recipient to which its author has no
/// objection, each named by its task and time (C-10).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Agreement(pub Vec<(TaskId, UnixMillis)>);

impl Agreement {
    /// Decodes a message from its canonical encoding.
    ///
    /// # Errors
    ///
    /// Returns a [`CborError`] if `bytes` is not exactly one canonically encoded AGREE message.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        let mut reader = CborReader::new(bytes);
        let mut bids = Vec::new();
        for _ in 0..read_header(&mut reader, AGREE, 2)? {
            bids.push((TaskId(*reader.byte_array()?), UnixMillis(reader.uint()?)));
        }
        reader.end()?;
        Ok(Self(bids))
    }

    /// Appends the canonical encoding of the message to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut writer = CborWriter(out);
        writer.array(1 + 2 * self.0.len() as u64).uint(AGREE);
        for (task, bid_at) in &self.0 {
            writer.bytes(&task.0).uint(bid_at.0);
        }
    }
}

/// Reads the start of the message `number`, and returns how many groups of `width` fields follow.
fn read_header(reader: &mut CborReader<'_>, number: u64, width: u64) -> Result<u64, CborError> {
    let fields = reader.array()?.saturating_sub(1);
    let count = fields / width;
    let is_valid_len = fields % width == 0 && (1..=MAX_ANNOUNCEMENTS as u64).contains(&count);
    if reader.uint()? != number || !is_valid_len {
        return Err(CborError::OutOfRange);
    }
    Ok(count)
}

fn read_announcement(reader: &mut CborReader<'_>) -> Result<Announcement, CborError> {
    let announcement = Announcement {
        task: TaskId(*reader.byte_array()?),
        state: match reader.uint()? {
            0 => TaskState::Released,
            1 => TaskState::Bid,
            2 => TaskState::Held,
            3 => TaskState::Done,
            _ => return Err(CborError::OutOfRange),
        },
        lifetime: Duration::from_millis(reader.uint()?),
        bid_at: UnixMillis(reader.uint()?),
    };
    if announcement.lifetime > MAX_CLAIM_DURATION {
        return Err(CborError::OutOfRange);
    }
    Ok(announcement)
}
