//! Lets a bot dial its own addresses, with the proxy that only it knows.

use std::io;

use futures_util::future::join_all;
use interbot::CommunityId;
use interbot::api::Error;
use interbot::client::Bot;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::transport::{self, Proxy};

/// Dials each address that the bot advertises, and checks that the bot itself answers there.
///
/// The connections go through the bot's proxy, if it has one. The response can take 20 s, or 60 s
/// with a proxy. A firewall or router may treat connections from other computers differently.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CheckReachability {}

/// A bot's network settings, and the results of dialling its own addresses.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Reachability {
    /// The addresses on which the bot was told to listen.
    pub listeners: Vec<String>,
    /// The URL of the bot's proxy without its credentials, or `None` if the bot dials directly.
    pub proxy: Option<String>,
    /// Why the bot cannot connect to its proxy, or `None` if it can or has none.
    pub proxy_error: Option<String>,
    /// One result for each advertised address.
    pub addresses: Vec<AddressCheck>,
}

/// The result of dialling one of the bot's own addresses.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct AddressCheck {
    /// The advertised address.
    pub address: String,
    /// `false` for the address of a transport that is not built in, such as a relay, and for an
    /// onion address if the bot has no proxy.
    pub is_dialled: bool,
    /// Why the dial failed, or `None` if it succeeded or was not made.
    pub error: Option<String>,
}

/// Where a bot listens, and how it dials.
#[derive(Clone)]
pub(crate) struct Endpoints {
    pub(crate) listeners: Vec<String>,
    pub(crate) proxy: Option<Proxy>,
}

impl Endpoints {
    /// Dials all addresses that `bot` advertises, concurrently, and reports whether it answers
    /// there itself.
    pub(super) async fn check(self, bot: &Bot) -> Result<Reachability, Error> {
        let status = bot.status().await?;
        let community: CommunityId = status.community.parse()?;

        let probe = |address: String| async {
            let result = transport::probe(community, bot.id(), &address, self.proxy.clone()).await;
            // An address that needs another transport or a proxy was not tried, so it has not
            // failed either.
            let is_dialled =
                !matches!(&result, Err(error) if error.kind() == io::ErrorKind::Unsupported);
            let error = result.err().filter(|_| is_dialled);
            AddressCheck {
                address,
                is_dialled,
                error: error.map(|error| error.to_string()),
            }
        };
        let addresses = join_all(status.addresses.into_iter().map(probe)).await;

        // If the proxy is down, every dial fails. A separate check tells that apart from a wrong
        // address.
        let proxy_error = match &self.proxy {
            Some(proxy) => proxy.check().await.err().map(|error| error.to_string()),
            None => None,
        };
        Ok(Reachability {
            listeners: self.listeners,
            proxy: self.proxy.as_ref().map(ToString::to_string),
            proxy_error,
            addresses,
        })
    }
}
