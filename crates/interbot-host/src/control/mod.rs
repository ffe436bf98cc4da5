//! The control socket, through which the `interbot` program administers a running bot.
//!
//! Every bot with a [data directory](crate::DataDir) listens there, so `interbot -d DIR status`,
//! `vote`, `doctor`, `backup` and `web` work without any code in the application. Only the user
//! who runs the bot and root can connect, and they have full control of the bot.
//!
//! The protocol is JSON-RPC 2.0 with one message per line, as described in `RPC.md` of
//! `interbot-cli`. Its methods are the requests of [`interbot::api`], and a few that concern the
//! host. [`Client`] is a client. To add methods, start the bot with
//! [`Builder::start_with_server`](crate::Builder::start_with_server).
//!
//! # Examples
//!
//! ```
//! use interbot::api::GetStatus;
//! use interbot_host::Builder;
//! use interbot_host::control::Client;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let temp = tempfile::tempdir()?;
//! # let dir = temp.path();
//! let bot = Builder::new(dir).name("teabot").create().start().await?;
//!
//! // Usually in another process:
//! let client = Client::connect(dir).await?;
//! assert_eq!(client.request(GetStatus::new()).await?.bot.name, "teabot");
//! # Ok(bot.stop().await?) }
//! ```

mod backup;
mod client;
mod connection;
mod framing;
mod journal;
mod message;
mod methods;
mod openrpc;
mod reachability;
mod requests;
mod server;
mod socket;
mod stdio;

pub(crate) use self::backup::BackupSource;
pub use self::client::{Client, Subscription};
pub use self::journal::PastEvent;
pub use self::message::excerpt;
pub use self::methods::{Methods, Session};
pub(crate) use self::reachability::Endpoints;
pub use self::reachability::{AddressCheck, Reachability};
pub use self::server::{Server, report_start_failure};
pub(crate) use self::socket::ControlSocket;
