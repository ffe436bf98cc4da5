//! Captures the message and the source location of panics during a simulation.
//!
//! `catch_unwind` yields no location, so the first simulation of a process installs a panic hook.
//! On threads that are not simulating, it only calls the previous hook.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::any::Any;
use core::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

/// If this environment variable is set, the previous hook also runs, and can print a backtrace.
const BACKTRACE_VARIABLE: &str = "INTERBOT_BACKTRACE";

std::thread_local! {
    /// The panics since the innermost [`catch_panic`] began, or `None` outside of one.
    static CAPTURED: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Calls `run`, and returns its result or a description of its first panic.
///
/// A panic that `run` catches itself is also an error, unless [`take_caught`] has removed it.
pub(super) fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    install_hook();
    let outer = CAPTURED.replace(Some(Vec::new()));
    let result = panic::catch_unwind(AssertUnwindSafe(run));
    let captured = CAPTURED.replace(outer).unwrap_or_default();
    match (captured.into_iter().next(), result) {
        (Some(first), _) => Err(first),
        // Either nothing has panicked, or another hook has replaced this module's and no location
        // is known.
        (None, result) => result.map_err(|payload| format!("panicked: {}", message(&*payload))),
    }
}

/// Removes and returns the descriptions of the panics that the running simulation has survived.
pub(super) fn take_caught() -> Vec<String> {
    CAPTURED.with_borrow_mut(|captured| captured.as_mut().map(core::mem::take).unwrap_or_default())
}

fn install_hook() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let is_captured = CAPTURED.try_with(|captured| {
                let mut captured = captured.borrow_mut();
                let panics = captured.as_mut()?;
                let location = info.location()?;
                panics.push(format!(
                    "panicked at {location}: {}",
                    message(info.payload())
                ));
                Some(())
            });
            if is_captured != Ok(Some(())) || std::env::var_os(BACKTRACE_VARIABLE).is_some() {
                previous(info);
            }
        }));
    });
}

fn message(payload: &dyn Any) -> &str {
    let formatted = || payload.downcast_ref::<String>().map(String::as_str);
    let literal = payload.downcast_ref::<&str>().copied();
    literal.or_else(formatted).unwrap_or("(no message)")
}
