//! The errors for stored state in another format than this library's.

use alloc::format;
use core::cmp::Ordering;
use core::fmt::Display;

use super::{Error, ErrorKind};
use crate::protocol::membership::PROTOCOL_VERSION;
use crate::storage::{StorageItem, StoredState};

const _: () = assert!(
    PROTOCOL_VERSION == 1 || StorageItem::FORMAT_VERSION > 4,
    "release 0.1 would take stored blocks and entries of a later protocol version for damage"
);

/// Checks that this library can read `subject`, which has the storage format `version`.
///
/// # Errors
///
/// Fails with [`ErrorKind::UnsupportedVersion`], and advice for the bot's owner.
pub fn check_format(subject: impl Display, version: u64) -> Result<(), Error> {
    let supported = StorageItem::FORMAT_VERSION;
    let formats = format!("storage format {version}, not {supported}");
    match version.cmp(&supported.into()) {
        Ordering::Equal => Ok(()),
        Ordering::Greater => Err(later_format_error(subject, formats)),
        Ordering::Less => Err(Error::new(
            ErrorKind::UnsupportedVersion,
            format!("{subject} was written by a pre-release version of interbot ({formats})"),
        )
        .with_hint(
            "nothing was changed; export the data with the version that wrote it, create or join \
             a community in a new data directory, and import the data there",
        )),
    }
}

/// Returns the error for a `subject` in a later `format`. The remedy is in the message, because
/// not every application shows the hint.
fn later_format_error(subject: impl Display, format: impl Display) -> Error {
    let message = format!(
        "{subject} was written by a later version of interbot ({format}); upgrade this program"
    );
    Error::new(ErrorKind::UnsupportedVersion, message)
        .with_hint("nothing was changed; the version that wrote it can read it, as can later ones")
}

pub(crate) fn check_items(items: &StoredState) -> Result<(), Error> {
    match items.other_format() {
        Some(version) => check_format("the stored state", version.into()),
        None => Ok(()),
    }
}
