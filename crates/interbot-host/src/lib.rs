//! Runs an [`interbot::Node`] on tokio, with TCP, TLS 1.3, clocks and file storage.
//!
//! The `interbot` crate is sans-IO: it implements the protocol and leaves all I/O to a host. This
//! crate is such a host. Start with [`Community`], a cloneable handle to one running bot, which
//! manages the bot's key, stored state and links.
//!
//! ```no_run
//! use interbot_host::{Community, CommunityEvent};
//!
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // The first start creates a community, or joins one if an invitation is given.
//! // Later starts resume from the directory `state`.
//! let invitation = std::env::args().nth(1);
//! let bot = Community::open("state")
//!     .listen("0.0.0.0:7700")
//!     .found_or_join(invitation)
//!     .start()
//!     .await?;
//! println!("invitation for one more bot: {}", bot.invite().await?);
//!
//! // Write and read shared data.
//! bot.put("all", "tea", "hot").await?;
//! let tea = bot.text("all", "tea").await?;
//!
//! // Register a command, and call it on another member.
//! let started = std::time::Instant::now();
//! bot.offer("uptime", move |_caller, ()| async move { Ok(started.elapsed().as_secs()) })
//!     .await?;
//! let seconds: u64 = bot.call("uptime", &()).await?;
//!
//! while let Some(event) = bot.next().await {
//!     if let CommunityEvent::Post { from, body } = event {
//!         println!("{from}: {}", String::from_utf8_lossy(&body));
//!     }
//! }
//! bot.stop().await?;
//! # Ok(()) }
//! ```
//!
//! # Other entry points
//!
//! - [`blocking`] wraps [`Community`] for programs that use threads instead of `async`.
//! - [`Host`] is the event loop underneath both. It calls back with direct access to the node.
//! - [`ChatCommands`] implements the commands that people type in a chat, such as `learn` and
//!   `vote`, independently of the chat protocol.
//! - [`voting`] parses owners' commands about membership, and describes its events.
//! - [`RecordStore`] is the storage interface. [`RecordFile`] implements it as an append-only log,
//!   and [`MemoryStore`] in memory.
//!
//! # Features
//!
//! `tracing` forwards the node's log statements and trace events to the `tracing` crate. Install
//! the subscriber before you start the bot.

mod address;
mod bans;
pub mod blocking;
mod builder;
mod chat;
mod clock;
mod community;
mod disk;
mod driver;
mod duty;
mod events;
mod format;
mod hint;
mod listener;
mod merge;
mod namespaces;
mod orders;
mod record_file;
mod relocation;
mod requests;
mod signals;
mod sockets;
mod store;
mod task;
mod tls;
pub mod voting;
mod wires;
mod writer;

pub use address::{AddressError, check_address};
pub use bans::{BAN_DAYS, BANS, BanError, BanVoice, HostMask, SharedBan};
pub use builder::{CommunityBuilder, StartError};
pub use chat::{ChatCommands, ChatLine, ChatReply};
pub use clock::{HostClock, wall_clock};
pub use community::{Community, CommunityError, HandlerError};
pub use driver::{Durability, Host, Then};
pub use duty::{DutyPlace, SpeakingTurn};
pub use events::CommunityEvent;
pub use format::{format_duration, format_duration_briefly, format_time, parse_duration};
pub use hint::Hint;
pub use merge::Merge;
pub use namespaces::{list_values, namespace, read_value};
pub use record_file::{RecordFile, RecordFileError, create_private};
pub use relocation::{Relocation, RelocationError};
pub use signals::termination;
pub use sockets::{dial, listen, own_address};
pub use store::{MemoryStore, RecordStore, StoreError};
pub use tls::{ByteStream, Tls};
pub use writer::ValueWriter;

// What a program says to its community, and shares.
pub use interbot::membership::{Change, Choice, MemberRole, Rules};
pub use interbot::protocol::data::Quota;

/// Has the node tell `tracing` all that it does, if anybody has subscribed by now. A [`Community`]
/// does so by itself.
#[cfg(feature = "tracing")]
#[cfg_attr(docsrs, doc(cfg(feature = "tracing")))]
pub fn log_to_tracing(config: &mut interbot::node::Config) {
    use tracing::level_filters::LevelFilter;
    if LevelFilter::current() != LevelFilter::OFF {
        config
            .monitors
            .push(std::sync::Arc::new(interbot::trace::Tracer::new(|event| {
                interbot::trace::emit(&event)
            })));
    }
}

/// 32 bytes from the system's generator.
///
/// # Panics
/// The system has none.
#[must_use]
pub fn random_seed() -> [u8; 32] {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).expect("the system has a random generator");
    seed
}

/// Whether this machine has AES instructions, for
/// [`Config::prefer_aes`](interbot::Config::prefer_aes).
#[must_use]
pub fn has_aes() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    false
}

/// Compiles the examples in the README.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct Readme;
