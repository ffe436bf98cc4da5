//! Copies the intact items of damaged files into a new database.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use super::database::{Database, Failure, Lookup};
use super::frame::{self, Frame, Marker};

/// Size in bytes of the values that a salvage writes in one transaction.
const BATCH_LEN: usize = 8 << 20;
/// The item that marks a graceful shutdown. It vouches for the delivery cursors (P-20), which may
/// be outdated after a salvage.
const SHUTDOWN_KEY: &[u8] = b"posts/shutdown";

/// Copies the newest intact version of each item in the file at `path`, if it exists, to `target`.
///
/// If the current version of an item is damaged, an older one may be found in a free page, and so
/// may an item that was deleted. The protocol tolerates both, as it tolerates a restored backup.
pub(super) fn salvage(path: &Path, marker: Marker, target: &mut Database) -> Result<(), Failure> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    let mut batch = Batch::default();
    frame::scan(&file, marker, |frame| {
        let known = match batch.items.get(frame.key) {
            Some((sequence, _)) => *sequence,
            None => match target.get(frame.key)? {
                Lookup::Found { sequence, .. } => sequence,
                Lookup::Missing | Lookup::Damaged => 0,
            },
        };
        if frame.sequence > known && frame.key != SHUTDOWN_KEY {
            batch.len += frame.value.len();
            batch
                .items
                .insert(frame.key.into(), (frame.sequence, frame.value.into()));
        }
        if batch.len >= BATCH_LEN {
            std::mem::take(&mut batch).write(target)?;
        }
        Ok::<_, Failure>(())
    })?;
    batch.write(target)
}

/// Salvaged items that have not been written yet.
#[derive(Default)]
struct Batch {
    /// The sequence number and the value of each item, by key.
    items: BTreeMap<Vec<u8>, (u64, Vec<u8>)>,
    len: usize,
}

impl Batch {
    fn write(self, target: &mut Database) -> Result<(), Failure> {
        target.write(self.items.iter().map(|(key, (sequence, value))| Frame {
            sequence: *sequence,
            key,
            value,
        }))
    }
}
