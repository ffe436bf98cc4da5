//! What the `interbot-host` crate and the project's programs need from the operating system.
//!
//! The feature `tokio` adds the functions that wait.

mod clock;
pub mod files;
#[cfg(feature = "tokio")]
mod signals;
pub mod stdin;
#[cfg(feature = "tokio")]
pub mod tcp;
pub mod terminal;

pub use clock::Clock;
#[cfg(feature = "tokio")]
pub use signals::{interrupt_signal, shutdown_signal, termination_signal};

/// Returns 32 bytes from the operating system's random number generator.
///
/// # Panics
///
/// Panics if the system has no such generator.
#[must_use]
pub fn random_seed() -> [u8; 32] {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).expect("the system's random number generator failed");
    seed
}

/// Returns `true` if the CPU has AES instructions, which make AES-GCM the faster cipher for links.
#[must_use]
pub fn has_aes() -> bool {
    #[cfg(any(target_arch = "x86", target_arch = "x86_64"))]
    return std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86", target_arch = "x86_64", target_arch = "aarch64")))]
    false
}
