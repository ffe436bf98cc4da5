//! The signals by which the system asks a process to end.

use std::io;

/// Returns a future that completes when the process receives SIGINT, SIGTERM or SIGHUP, or Ctrl-C
/// on Windows.
///
/// From this call on, these signals no longer end the process. On Linux, SIGHUP stays ignored if it
/// was, as under `nohup`.
///
/// # Errors
///
/// Fails if the signal handlers cannot be installed.
///
/// # Panics
///
/// Panics outside a tokio runtime.
pub fn shutdown_signal() -> io::Result<impl Future<Output = ()> + Send> {
    let mut signals = listen()?;
    Ok(std::future::poll_fn(move |cx| {
        let is_signalled = signals
            .iter_mut()
            .any(|signal| signal.poll_recv(cx).is_ready());
        if is_signalled {
            std::task::Poll::Ready(())
        } else {
            std::task::Poll::Pending
        }
    }))
}

#[cfg(unix)]
fn listen() -> io::Result<Vec<tokio::signal::unix::Signal>> {
    use tokio::signal::unix::{SignalKind, signal};
    let hangup = (!is_hangup_ignored()).then(SignalKind::hangup);
    [SignalKind::interrupt(), SignalKind::terminate()]
        .into_iter()
        .chain(hangup)
        .map(signal)
        .collect()
}

#[cfg(windows)]
fn listen() -> io::Result<Vec<tokio::signal::windows::CtrlC>> {
    Ok(vec![tokio::signal::windows::ctrl_c()?])
}

/// Returns `true` if the process ignores SIGHUP, as under `nohup`. Installing a handler would undo
/// that. The result is `false` on systems without Linux's `/proc`.
#[cfg(unix)]
fn is_hangup_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // SIGHUP is signal 1, the lowest bit.
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 != 0)
}
