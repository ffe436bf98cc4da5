//! The two sizes of a slow test.

/// Returns `small` in `cargo test`, which is unoptimised, and `full` in `cargo test-full`.
///
/// The argument is a number of seeds, cases, bots or bytes. The test must make the same assertions
/// at both sizes. The feature `full` of this crate selects the size for the whole workspace.
pub const fn small_or_full<T: Copy>(small: T, full: T) -> T {
    if cfg!(feature = "full") { full } else { small }
}
