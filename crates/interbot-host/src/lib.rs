//! Runs an [`interbot`] bot on tokio, with TCP, TLS 1.3 and crash-safe storage.
//!
//! The `interbot` crate is sans-IO: it implements the protocol, and leaves sockets, disks and
//! clocks to a *host*. This crate is such a host. A [`Builder`] starts a bot and returns its
//! [`Bot`](interbot::client::Bot) handle, through which the program does everything else.
//!
//! ```no_run
//! use interbot::prelude::*;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Error> {
//!     // The first start creates a community, or joins one if an invitation is given.
//!     // Later starts resume from the directory `state`.
//!     let bot = interbot_host::Builder::new("state")
//!         .name("teabot")
//!         .listen("0.0.0.0:7700")
//!         .create_or_join(std::env::args().nth(1))
//!         .stop_on_signals()
//!         .start()
//!         .await?;
//!     bot.ready().await?;
//!     println!("invitation for one more bot: {}", bot.invite().await?);
//!
//!     let facts = bot.map::<String>("facts");
//!     let mut changes = facts.watch("");
//!     facts.put("tea", &"hot".into()).await?;
//!     while let Some(change) = changes.next().await {
//!         println!("{change:?}");
//!     }
//!     bot.stop().await
//! }
//! ```
//!
//! | to | use |
//! | --- | --- |
//! | administer the bot with the `interbot` program | nothing; see [`control`] |
//! | run a bot without `async` | [`blocking`] |
//! | keep the state in your own database, or in memory | [`Storage`], [`MemoryStorage`] |
//! | run behind a reverse proxy, or over Tor | [`Builder::listen`], [`Builder::proxy`] |
//! | connect in your own way | [`transport`] |
//! | restore a bot from one file | [`Backup`] |
//! | move a bot to another community | [`Migration`] |
//!
//! # Custom runtimes
//!
//! Without the feature `tokio`, the crate offers the parts that every host needs: the [`DataDir`]
//! with the key and the [`FileStorage`], the [`StorageBatch`], the [`TlsConfig`] with non-blocking
//! [`TlsStreams`], the [`AddressFilter`], and the [`Clock`]. `examples/mio_host.rs` builds a
//! member from them, and the [host guide](interbot::manual::host) lists a host's obligations.
//!
//! # Features
//!
//! | feature | effect |
//! | --- | --- |
//! | `aws-lc-rs` (default) | Uses aws-lc-rs for TLS, which then prefers the post-quantum key exchange X25519MLKEM768. Adds `AwsLcCrypto`, the node's cryptography. |
//! | `ring` | Uses *ring* for TLS, without a post-quantum key exchange. The node keeps its pure-Rust cryptography. |
//! | `tokio` (default) | Adds [`Builder`], [`Migration`], [`blocking`], [`control`], [`transfer`] and [`transport`]. |
//! | `websocket` | Adds the transport for `ws://` and `wss://` addresses. |
//! | `tracing` (default) | Logs links, warnings and dropped messages through the `tracing` crate. Install a subscriber to see them. |
//!
//! One of `aws-lc-rs` and `ring` is required, and with both the crate uses aws-lc-rs. Each enables
//! that provider in rustls. If rustls has both, its `ClientConfig::builder` panics until the program
//! calls `CryptoProvider::install_default`, so choose the one that the rest of your program uses.
//! Bots with different providers link with each other.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(feature = "tokio"), allow(rustdoc::broken_intra_doc_links))]

mod address;
mod backup;
#[cfg(feature = "tokio")]
pub mod blocking;
#[cfg(feature = "tokio")]
pub mod control;
#[cfg(feature = "aws-lc-rs")]
mod crypto;
mod data_dir;
mod files;
mod key_file;
#[cfg(feature = "tokio")]
mod migration;
mod proxy_mark;
#[cfg(feature = "tokio")]
mod runtime;
mod storage;
mod tls;
#[cfg(feature = "tokio")]
pub mod transfer;
#[cfg(feature = "tokio")]
pub mod transport;
mod url;

pub use address::{AddressFilter, check_address, reachable_address, reachable_addresses};
pub use backup::Backup;
#[cfg(feature = "aws-lc-rs")]
pub use crypto::AwsLcCrypto;
pub use data_dir::DataDir;
/// The `interbot` crate, whose types appear in this API.
pub use interbot;
#[doc(inline)]
pub use interbot_os::{Clock, has_aes, random_seed};
pub use key_file::{read_key, write_key};
#[cfg(feature = "tokio")]
pub use migration::{Migration, MigrationOutcome, MigrationReport, ValueKey, wait_for_admission};
#[cfg(feature = "tokio")]
pub use runtime::{Builder, parse_invitation, shutdown_signal};
/// The `rustls` crate, whose types appear in [`TlsConfig`].
pub use rustls;
pub use storage::{FileStorage, MemoryStorage, Storage, StorageBatch, Visit};
pub use tls::{TlsConfig, TlsStreams};
pub use url::{Address, ListenAddress};

/// Maximum number of bytes in one read from a stream, and in one write. The node detects slow peers
/// from the progress of writes.
const IO_CHUNK_LEN: usize = 8 * 1024;
