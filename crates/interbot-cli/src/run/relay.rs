//! The settings for iroh and its relays. A program without the feature `iroh` rejects them.
//!
//! iroh is a transport over QUIC for bots behind NAT. A *relay* is a server with a public address,
//! through which such bots reach each other.

use interbot::Invitation;
use interbot::address::is_private_address;
use interbot_host::Builder;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
#[cfg(feature = "iroh")]
use {
    interbot_host::Address,
    interbot_iroh::{IrohConfig, RelayAddress, RelayMonitor},
    tokio::sync::watch,
};

use crate::config::{Settings, TransportName, is_relay};
use crate::error::{Result, invalid};

const BUILD_HINT: &str = "use a packaged program, or install it with `--features iroh`";

/// The condition of a relay that the bot runs, uses or has failed to use.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
pub(crate) struct RelayCheck {
    /// The relay's `iroh://` address.
    pub(crate) address: String,
    /// `true` if the bot runs this relay.
    pub(crate) is_own: bool,
    /// Why the bot is not connected to the relay, or `None` if it is. For its own relay: why it
    /// cannot reach the advertised address.
    pub(crate) error: Option<String>,
    /// The relay's UDP port, if only TCP works.
    pub(crate) blocked_udp_port: Option<u16>,
}

/// Relay settings that have been checked.
#[derive(Clone, Default)]
pub(crate) struct Relays {
    /// The configurations for a node that only dials and for the one that other bots dial, or
    /// `None` if iroh is off.
    #[cfg(feature = "iroh")]
    configs: Option<(IrohConfig, IrohConfig)>,
    /// The monitor of the latest node that other bots dial.
    #[cfg(feature = "iroh")]
    monitor: watch::Sender<RelayMonitor>,
}

impl Relays {
    pub(super) fn new(settings: &Settings) -> Result<Self> {
        // An iroh:// address in --advertise only says where this bot's own relay is. The relay of
        // another bot belongs in --relay.
        let is_advertised = settings.advertise.iter().any(|address| is_relay(address));
        if is_advertised && settings.serve_relay.is_none() {
            let message = "an iroh:// address is advertised, but this bot runs no relay";
            return Err(invalid(message).with_hint("add --serve-relay, or use --relay instead"));
        }

        #[cfg(feature = "iroh")]
        if settings.uses(TransportName::Iroh) {
            let configs = Some(configs(settings)?);
            return Ok(Self {
                configs,
                ..Self::default()
            });
        }

        // iroh is off, so an option that needs it is an error.
        let options = [
            ("--serve-relay", settings.serve_relay.is_some()),
            ("--relay", !settings.relay.is_empty()),
            ("--public-relays", settings.public_relays),
        ];
        match options.into_iter().find(|(_, is_set)| *is_set) {
            Some((option, _)) => {
                let (cause, hint) = obstacle(settings);
                Err(invalid(format_args!("{option} needs iroh, but {cause}")).with_hint(hint))
            }
            None => Ok(Self::default()),
        }
    }
}

#[cfg(feature = "iroh")]
impl Relays {
    /// Adds the iroh transport, if it is on. Only one node of the program can be reachable,
    /// because all have the same key.
    pub(super) fn apply(&self, builder: Builder, is_reachable: bool) -> Builder {
        let Some((dialling, reachable)) = self.configs.clone() else {
            return builder;
        };
        if !is_reachable {
            return builder.transport(|identity| dialling.open(identity));
        }
        let monitor = self.monitor.clone();
        builder.transport(|identity| {
            let transport = reachable.open(identity);
            async move {
                let transport = transport.await?;
                monitor.send_replace(transport.monitor());
                Ok(transport)
            }
        })
    }

    /// Returns the condition of the relays that the reachable node runs, uses or has failed to use.
    pub(crate) async fn check(&self) -> Vec<RelayCheck> {
        let monitor = self.monitor.borrow().clone();
        let reports = monitor.check().await.into_iter();
        let checks = reports.map(|report| RelayCheck {
            address: report.address.to_string(),
            is_own: report.is_own,
            error: report.error,
            blocked_udp_port: report.blocked_udp_port,
        });
        checks.collect()
    }

    /// Returns `true` if iroh is on, and the relay at `address` is a member's or is configured.
    fn allows(&self, address: &str) -> bool {
        let config = self.configs.as_ref().zip(address.parse().ok());
        config.is_some_and(|((config, _), address)| config.allows(&address))
    }
}

#[cfg(not(feature = "iroh"))]
impl Relays {
    pub(super) fn apply(&self, builder: Builder, _is_reachable: bool) -> Builder {
        builder
    }

    pub(crate) async fn check(&self) -> Vec<RelayCheck> {
        Vec::new()
    }

    fn allows(&self, _address: &str) -> bool {
        false
    }
}

/// Returns the configurations for a node that only dials, and for the one that other bots dial.
///
/// The former is for a migration, which runs further nodes with the bot's key. A relay delivers
/// packets only to the newest connection of a key, so `dial_only` keeps these nodes from
/// registering at the bot's relay. Only the latter runs a relay of its own.
#[cfg(feature = "iroh")]
fn configs(settings: &Settings) -> Result<(IrohConfig, IrohConfig)> {
    let mut client = IrohConfig::new();
    for relay in &settings.relay {
        client = client.relay(relay.parse::<RelayAddress>()?);
    }
    if settings.public_relays {
        client = client.public_relays();
    }
    let Some(local) = settings.serve_relay else {
        return Ok((client.clone().dial_only(), client));
    };

    let mut server = client.clone().serve_relay(local);
    let advertised = settings.advertise.iter().map(|address| address.parse());
    let advertised: Vec<Address> = advertised.collect::<Result<_>>()?;
    let with_scheme = |scheme| advertised.iter().find(|one| one.scheme() == scheme);

    // Without an iroh:// address, the relay is advertised at the host of a tcp:// address. That of
    // a WebSocket address is no use: it is usually a reverse proxy, which does not forward the
    // relay.
    match (with_scheme("iroh"), with_scheme("tcp")) {
        (Some(relay), _) => server = server.advertise_relay(relay.host(), relay.port()),
        // Port 0 stands for one that is not chosen yet, and iroh cannot dial through Tor.
        (None, Some(tcp)) if local.port() != 0 && !tcp.is_onion() => {
            server = server.advertise_relay(tcp.host(), local.port());
        }
        // By default, the relay is advertised at this computer's IP address.
        _ => {}
    }
    Ok((client.dial_only(), server))
}

/// Returns why iroh is off, and how to turn it on.
fn obstacle(settings: &Settings) -> (&'static str, &'static str) {
    if settings.proxy.is_some() {
        let cause = "iroh uses UDP, which cannot go through the proxy";
        let hint = "a bot cannot have both a relay and a proxy, which stays in config.toml until \
                    you delete it";
        (cause, hint)
    } else if cfg!(feature = "iroh") {
        ("iroh is turned off", "add iroh to --transports")
    } else {
        ("this program was built without iroh", BUILD_HINT)
    }
}

/// Returns a warning if the inviter may be reachable only through relays that `settings` rule out.
pub(super) fn invitation_warning(settings: &Settings, invitation: &str) -> Option<String> {
    let invitation: Invitation = invitation.trim().parse().ok()?;
    let relay = invitation.addresses().find(|address| is_relay(address))?;
    let relays = Relays::new(settings).ok()?;

    let is_usable = |address| match is_relay(address) {
        true => relays.allows(address),
        false => !is_private_address(address),
    };
    if invitation.addresses().any(is_usable) {
        return None;
    }

    let (cause, hint) = if settings.uses(TransportName::Iroh) {
        let hint = "to use it, add --relay with that address, or --public-relays if the inviter \
                    has that option";
        ("it belongs to a third party", hint)
    } else {
        obstacle(settings)
    };
    Some(format!(
        "the inviter's only public address is the relay {relay}, but {cause}; {hint}"
    ))
}

/// Returns a warning if applying with `invitation` takes over one of the relays among the running
/// bot's `addresses`.
pub(super) fn migration_warning(addresses: &[String], invitation: &str) -> Option<String> {
    let invitation: Invitation = invitation.trim().parse().ok()?;
    let is_shared =
        |address: &&str| is_relay(address) && addresses.iter().any(|own| own == address);
    let relay = invitation.addresses().find(is_shared)?;
    Some(format!(
        "Both communities use the relay {relay}. Until the application ends, the current members \
         may be unable to reach this bot there."
    ))
}
