//! Integration tests of whole nodes, in virtual time.
//!
//! They form one test binary so that the library is linked once. `cargo test --test it tutorial::`
//! runs the tests of one module.

mod accidents;
mod api;
mod backpressure;
mod client;
mod crypto;
mod determinism;
mod diagram;
mod fixed;
mod fuzzing;
mod garbage;
mod host;
mod host_check;
mod hostile;
mod hpke;
mod link;
mod links;
mod machines;
mod manual;
mod membership;
mod memory;
mod messaging;
mod modules;
mod overlay;
mod postponed_writes;
mod posts;
mod presence;
mod serialisation;
mod sim;
mod sim_app;
mod sim_faults;
mod soak;
mod storage;
mod swarm;
mod tutorial;
mod upgrades;

/// The root of the repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The time in the posts that tests sign themselves. It is after the start of every test node.
const POST_TIME: interbot::UnixMillis = interbot::UnixMillis(2_000_000_000_000);

/// A body that is too large for flooding, so that its post follows the broadcast tree (S-11).
const TREE_BODY: &[u8] = &[b'1'; 1_025];

/// Makes a simulated bot advertise no address, so that it has only the links that a test dials.
fn unadvertised(options: &mut interbot::Options) {
    options.addresses.clear();
}
