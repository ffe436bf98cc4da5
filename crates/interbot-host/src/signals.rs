//! Signals by which the system asks a process to stop.

use std::future::{Future, poll_fn};
use std::io;

/// Waits until the process is terminated or its terminal is closed, unless it runs under `nohup`;
/// where there are no such signals, for ever. From this call on they no longer end the process by
/// themselves.
///
/// # Errors
/// The system's: signals cannot be received.
///
/// # Panics
/// Outside of a runtime.
pub fn termination() -> io::Result<impl Future<Output = ()> + Send> {
    #[cfg(unix)]
    {
        use std::task::Poll;

        use tokio::signal::unix::{SignalKind, signal};
        let hangup = Some(SignalKind::hangup()).filter(|_| !ignores_hangup());
        let all = [SignalKind::terminate()]
            .into_iter()
            .chain(hangup)
            .map(signal);
        let mut all = all.collect::<io::Result<Vec<_>>>()?;
        Ok(poll_fn(move |cx| {
            if all.iter_mut().any(|it| it.poll_recv(cx).is_ready()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        }))
    }
    #[cfg(not(unix))]
    Ok(poll_fn(|_| std::task::Poll::Pending))
}

/// Whether whoever started this process had it ignore SIGHUP, as Linux tells.
#[cfg(unix)]
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & 1 != 0)
}
