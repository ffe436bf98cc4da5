//! A transport for [`interbot`] bots behind NATs, built on [iroh](https://www.iroh.computer).
//!
//! Bots that cannot accept connections meet at a *relay*. They open a QUIC connection through it,
//! and then try to find a direct path by hole punching. If their routers do not allow that, the
//! relay keeps forwarding the encrypted packets, over TCP if UDP is blocked.
//!
//! One member with a public address runs the relay inside its bot, with the feature `relay`:
//!
//! ```no_run
//! use interbot_iroh::IrohConfig;
//!
//! # #[cfg(feature = "relay")]
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! // The firewall must admit both TCP and UDP on this port.
//! let iroh = IrohConfig::new().serve_relay("0.0.0.0:7701".parse()?);
//! let bot = interbot_host::Builder::new("state")
//!     .transport(|identity| iroh.open(identity))
//!     .create()
//!     .start()
//!     .await?;
//! println!("{}", bot.invite().await?);
//! # Ok(()) }
//! ```
//!
//! The other members need no configuration. They become reachable through the relay in their
//! invitation, and can then invite bots themselves:
//!
//! ```no_run
//! # async fn run(invitation: &str) -> Result<(), interbot::api::Error> {
//! let bot = interbot_host::Builder::new("state")
//!     .transport(|identity| interbot_iroh::IrohConfig::new().open(identity))
//!     .join(invitation)
//!     .start()
//!     .await?;
//! bot.ready().await
//! # }
//! ```
//!
//! # Choice of relays
//!
//! A bot stays connected to two *home relays*, and advertises their [addresses](RelayAddress) as
//! its own. They are the first two that work among these:
//!
//! 1. The relay that the bot runs itself.
//! 2. The relays in its [configuration](IrohConfig::relay).
//! 3. The members' relays in the invitation with which it joined.
//! 4. The relays that other members run, according to their signed addresses.
//!
//! To dial a member, the bot also connects to that member's home relays. A relay that fails is
//! reported in a [warning](interbot::api::WarningKind::Network), and is tried again every few
//! seconds. Links with a direct path do not depend on a relay.
//!
//! **The transport contacts no third party unless the owner has configured it,** even if it is in
//! the invitation. It uses no address lookup service, port mapping or name server of its
//! own, and opens no UDP socket until a relay has admitted the bot. The [threat
//! model](interbot::manual::threats#relays) says what relays and peers can do.
//!
//! # Differences from plain iroh
//!
//! An iroh endpoint has one home relay, which it picks by latency, even if that relay refuses it.
//! This transport instead binds one endpoint for each relay, all with the bot's key. So a bot can
//! have several home relays, and each has its own certificate pin and address filter.
//!
//! # Features
//!
//! | feature | effect |
//! | --- | --- |
//! | `aws-lc-rs` (default), `ring` | Select the provider of cryptography here and in [`interbot_host`](interbot_host#features). One is required. |
//! | `relay` | Adds the relay server, [`IrohConfig::serve_relay`]. |
//!
//! iroh's relay server always enables *ring* in rustls. A program with `relay` and `aws-lc-rs` thus
//! has both providers, and must choose one before it makes TLS connections of its own:
//!
//! ```
//! let provider = std::sync::Arc::unwrap_or_clone(interbot_host::TlsConfig::crypto_provider());
//! provider.install_default().expect("no provider is installed yet");
//! ```
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(feature = "relay"), allow(rustdoc::broken_intra_doc_links))]

mod address;
mod client;
mod config;
mod monitor;
mod policy;
mod protocol;
mod resolver;
#[cfg(feature = "relay")]
mod server;
mod session;
mod table;
mod tls;
mod transport;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use address::RelayAddress;
pub use client::check_relay;
pub use config::IrohConfig;
pub use monitor::{RelayMonitor, RelayReport};
pub use transport::IrohTransport;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
