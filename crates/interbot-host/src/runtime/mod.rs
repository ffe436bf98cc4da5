//! The tokio host: one task for the node and its links, and one thread for its storage.

mod addresses;
mod builder;
mod event_loop;
mod network;
mod paths;
mod storage_thread;
mod streams;

use interbot::api::Error;
pub use interbot_os::shutdown_signal;

pub(crate) use self::builder::io_error;
pub use self::builder::{Builder, parse_invitation};
pub(crate) use self::storage_thread::StorageHandle;

/// Runs blocking `work` outside the executor, and propagates its panic.
pub(crate) async fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_runtime_has_ended) => Err(Error::stopped()),
        },
    }
}
