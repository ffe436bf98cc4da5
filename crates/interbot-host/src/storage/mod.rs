//! The storage interface of a host, and its implementations on disk and in memory.

mod batch;
mod file;
mod memory;

use std::io;

use interbot::StorageItem;
use interbot::bytes::Bytes;

pub use self::batch::StorageBatch;
pub use self::file::FileStorage;
pub(crate) use self::file::{check_state_format, for_each_stored};
pub use self::memory::MemoryStorage;

/// A durable key-value map for the stored state of one bot.
///
/// Implement it to keep the state in a database that your program already has. All methods may
/// block: the tokio host calls them on a dedicated thread. The items are secret, because they
/// include unused invitations.
pub trait Storage: Send + 'static {
    /// Returns all items, in any order. It is called before the node starts.
    ///
    /// The values of keys that start with [`StorageItem::BLOB_PREFIX`] should be replaced by any
    /// non-empty placeholder. They can be large, and the node [reads](Self::read) them on demand.
    ///
    /// # Errors
    ///
    /// An error prevents the start.
    fn load(&mut self) -> io::Result<Vec<StorageItem>>;

    /// Returns the latest value that was written under `key`, or `None` if there is none.
    ///
    /// # Errors
    ///
    /// An error stops the bot.
    fn read(&mut self, key: &[u8]) -> io::Result<Option<Bytes>>;

    /// Applies `items` in order and atomically, and returns once they are durable. An item with an
    /// empty value deletes its key.
    ///
    /// # Errors
    ///
    /// An error stops the bot.
    fn write(&mut self, items: &[StorageItem]) -> io::Result<()>;

    /// Passes the key and the whole value of every item to `visit`, for a [backup](crate::Backup).
    /// It must neither change nor repair anything.
    ///
    /// The default implementation calls [`load`](Self::load) again, and [reads](Self::read) the
    /// large values.
    ///
    /// # Errors
    ///
    /// Fails if `visit` fails, and with [`io::ErrorKind::InvalidData`] if an item is damaged. That
    /// fails the backup, and the bot keeps running.
    fn for_each(&mut self, visit: Visit<'_>) -> io::Result<()> {
        for StorageItem { key, mut value } in self.load()? {
            if key.starts_with(StorageItem::BLOB_PREFIX.as_bytes()) {
                value = self.read(&key)?.ok_or_else(|| {
                    let message = format!("item `{}` is missing", key.escape_ascii());
                    io::Error::new(io::ErrorKind::InvalidData, message)
                })?;
            }
            visit(&key, &value)?;
        }
        Ok(())
    }

    /// Removes and returns messages for the bot's owner about damage that was found and repaired.
    /// The host calls it after each of the other methods.
    fn take_damage_reports(&mut self) -> Vec<String> {
        Vec::new()
    }
}

/// The callback of [`Storage::for_each`], which gets the key and the value of an item.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>;
