//! The signals by which the system asks a process to end.

use std::io;
use std::task::Poll;
use std::time::Duration;

/// The numbers of two signals on Linux.
const SIGHUP: u32 = 1;
const SIGINT: u32 = 2;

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
    any_signal(is_ignored(SIGHUP) != Some(true))
}

/// Like [`shutdown_signal`], but ends the process if it still runs 10 s after the signal, as when
/// nobody reads its output. Outside Linux it leaves SIGHUP alone, so that `nohup` works there too.
pub fn termination_signal() -> io::Result<impl Future<Output = ()> + Send> {
    let includes_hangup = is_ignored(SIGHUP) == Some(false);
    std::thread::spawn(move || exit_after_signal(includes_hangup));
    any_signal(includes_hangup)
}

/// Like [`shutdown_signal`], but only for Ctrl-C. Returns `None` if the process ignores that on
/// Linux, as a script's background job does.
pub fn interrupt_signal() -> io::Result<Option<impl Future<Output = ()> + Send>> {
    if is_ignored(SIGINT) == Some(true) {
        return Ok(None);
    }
    #[cfg(unix)]
    let mut signal = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())?;
    #[cfg(windows)]
    let mut signal = tokio::signal::windows::ctrl_c()?;
    Ok(Some(async move { _ = signal.recv().await }))
}

/// This has a runtime of its own, because the program's may be blocked in a write.
#[tokio::main(flavor = "current_thread")]
async fn exit_after_signal(includes_hangup: bool) -> io::Result<()> {
    any_signal(includes_hangup)?.await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    std::process::exit(1)
}

fn any_signal(includes_hangup: bool) -> io::Result<impl Future<Output = ()> + Send> {
    let mut signals = listen(includes_hangup)?;
    Ok(std::future::poll_fn(move |cx| {
        let mut polls = signals.iter_mut().map(|it| it.poll_recv(cx).map(drop));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    }))
}

#[cfg(unix)]
fn listen(includes_hangup: bool) -> io::Result<Vec<tokio::signal::unix::Signal>> {
    use tokio::signal::unix::{SignalKind, signal};
    let hangup = includes_hangup.then(SignalKind::hangup);
    [SignalKind::interrupt(), SignalKind::terminate()]
        .into_iter()
        .chain(hangup)
        .map(signal)
        .collect()
}

#[cfg(windows)]
fn listen(_includes_hangup: bool) -> io::Result<Vec<tokio::signal::windows::CtrlC>> {
    Ok(vec![tokio::signal::windows::ctrl_c()?])
}

/// Returns whether the process ignores `signal`, as it does SIGHUP under `nohup`. Installing a
/// handler would undo that. The result is `None` on systems without Linux's `/proc`.
fn is_ignored(signal: u32) -> Option<bool> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))?;
    let mask = u64::from_str_radix(mask.trim(), 16).ok()?;
    // The lowest bit stands for signal 1.
    Some(mask & (1 << (signal - 1)) != 0)
}
