//! Ctrl-C in a subcommand that is a client of the running bot.
//!
//! The bot lets a request outlive its connection by some seconds, for clients that only close their
//! input. So a command that just died would still take effect. Instead, its requests are cancelled,
//! it prints their outcome, and the signal then ends the process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use interbot::api::{Error, ErrorKind};
use interbot_host::control::Client;
use tokio::signal::ctrl_c;

use crate::output::Output;

/// How long an interrupted command may take to learn and print its outcome.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(5);

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Makes Ctrl-C cancel the requests of `client`. If there are none, it ends the process at once.
pub(crate) fn cancel_on_interrupt(client: Client, output: Output) {
    // Without a handler, the signal keeps its default effect.
    let Ok(Some(interrupt)) = interbot_os::interrupt_signal() else {
        return;
    };

    // This is a task of its own, because the command may be blocked in a prompt.
    tokio::spawn(async move {
        interrupt.await;
        IS_INTERRUPTED.store(true, Ordering::SeqCst);

        let reason = Error::new(ErrorKind::Cancelled, "the command was interrupted")
            .with_hint("a write or call that the bot had already begun still takes effect");
        if client.cancel_all(reason) {
            // A second Ctrl-C ends the wait.
            let _ = tokio::time::timeout(OUTCOME_TIMEOUT, ctrl_c()).await;
            output.warning("the bot has not responded, so the command may still take effect");
        }
        exit_if_interrupted();
    });
}

/// Ends the process by SIGINT if it has received that, so that a calling script stops too.
pub(crate) fn exit_if_interrupted() {
    if IS_INTERRUPTED.load(Ordering::SeqCst) {
        let _ = signal_hook::low_level::emulate_default_handler(signal_hook::consts::SIGINT);
    }
}
