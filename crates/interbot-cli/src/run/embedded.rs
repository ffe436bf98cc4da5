//! The behaviour of `--embedded`, with which the bot lives exactly as long as its application.

use std::time::Duration;

use interbot::api::ErrorKind;
use tokio::time::{Instant, sleep};

use crate::error::{Context, Result};
use crate::output::Output;

/// How long a start waits for the directory and the ports. A predecessor that is stopping spends up
/// to 5 s on open requests, and 5 s more on queued posts.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Repeats `start` while the bot of the application's previous run may still be stopping.
pub(super) async fn after_predecessor<T>(start: impl AsyncFn() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + PREDECESSOR_TIMEOUT;
    loop {
        match start().await {
            Err(error) if error.kind == ErrorKind::InUse && Instant::now() < deadline => {
                sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}

/// Ignores the signals that would stop the bot.
///
/// A service manager signals all processes of a service at once, and the application may still
/// need its bot to save its last state.
pub(super) fn ignore_signals(output: Output) -> Result<()> {
    let next_signal = || interbot_host::shutdown_signal().context("cannot handle signals");
    let mut signal = next_signal()?;
    tokio::spawn(async move {
        loop {
            signal.await;
            output.note("interbot ignores a signal, and stops when its application does.");
            // A handler stays installed for the life of the process, even without a listener.
            let Ok(next) = next_signal() else { return };
            signal = next;
        }
    });
    Ok(())
}

/// Returns a future that completes when the current parent process has ended.
///
/// The end of standard input does not suffice, because a fork of the parent keeps it open.
#[cfg(unix)]
pub(super) fn parent_exit() -> impl Future<Output = ()> {
    // `PR_SET_PDEATHSIG` exists only on Linux, and fires when the spawning *thread* ends.
    const POLL_INTERVAL: Duration = Duration::from_millis(500);

    let parent = rustix::process::getppid();
    async move {
        while rustix::process::getppid() == parent {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Without `fork`, the end of standard input shows that the parent process has ended.
#[cfg(not(unix))]
pub(super) fn parent_exit() -> impl Future<Output = ()> {
    std::future::pending()
}
