//! The settings for iroh and its relays. A program without the feature `iroh` rejects them.

use interbot::Invitation;
use interbot_host::Builder;
#[cfg(feature = "iroh")]
use {
    interbot_host::Address,
    interbot_iroh::{IrohConfig, RelayAddress},
};

use crate::config::{Settings, TransportName};
use crate::error::{Result, invalid};

const BUILD_HINT: &str = "use a packaged program, or install it with `--features iroh`";

/// Returns `true` if `address` is that of a relay.
pub(crate) fn is_relay(address: &str) -> bool {
    address.starts_with("iroh://")
}

/// Relay settings that have been checked.
#[derive(Clone, Default)]
pub(super) struct Relays {
    /// The configurations for a node that only uses relays and for one that may also run one, or
    /// `None` if iroh is off.
    #[cfg(feature = "iroh")]
    configs: Option<(IrohConfig, IrohConfig)>,
}

impl Relays {
    pub(super) fn new(settings: &Settings) -> Result<Self> {
        let is_advertised = settings.advertise.iter().any(|address| is_relay(address));
        if is_advertised && settings.serve_relay.is_none() {
            let message = "an iroh:// address is advertised, but this bot runs no relay";
            return Err(invalid(message).with_hint("add --serve-relay, or use --relay instead"));
        }
        #[cfg(feature = "iroh")]
        if settings.uses(TransportName::Iroh) {
            let configs = Some(configs(settings)?);
            return Ok(Self { configs });
        }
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

    /// Adds the iroh transport, if it is on. Only one node of the program can `serve` the relay.
    #[cfg(feature = "iroh")]
    pub(super) fn apply(&self, builder: Builder, serve: bool) -> Builder {
        let Some((client, server)) = &self.configs else {
            return builder;
        };
        let config = if serve { server } else { client }.clone();
        builder.transport(|identity| config.open(identity))
    }

    #[cfg(not(feature = "iroh"))]
    pub(super) fn apply(&self, builder: Builder, _serve: bool) -> Builder {
        builder
    }
}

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
        return Ok((client.clone(), client));
    };
    let mut server = client.clone().serve_relay(local);
    let advertised = settings.advertise.iter().map(|address| address.parse());
    let advertised: Vec<Address> = advertised.collect::<Result<_>>()?;
    let with_scheme = |scheme| advertised.iter().find(|one| one.scheme() == scheme);
    // The host of a WebSocket address is usually a reverse proxy, which does not forward the relay.
    match (with_scheme("iroh"), with_scheme("tcp")) {
        (Some(relay), _) => server = server.advertise_relay(relay.host(), relay.port()),
        (None, Some(tcp)) if local.port() != 0 && !tcp.is_onion() => {
            server = server.advertise_relay(tcp.host(), local.port());
        }
        _ => {}
    }
    Ok((client, server))
}

/// Returns why iroh is off, and how to turn it on.
fn obstacle(settings: &Settings) -> (&'static str, &'static str) {
    if settings.proxy.is_some() {
        let cause = "iroh uses UDP, which cannot go through the proxy";
        (cause, "a bot cannot have both a proxy and a relay")
    } else if cfg!(feature = "iroh") {
        ("iroh is turned off", "add iroh to --transports")
    } else {
        ("this program was built without iroh", BUILD_HINT)
    }
}

/// Returns a warning if the inviter may be reachable only through a relay, and iroh is off.
pub(super) fn invitation_warning(settings: &Settings, invitation: &str) -> Option<String> {
    let invitation: Invitation = invitation.trim().parse().ok()?;
    let relay = invitation.addresses().find(|address| is_relay(address))?;
    let is_public = |address| !is_relay(address) && !interbot_host::is_private_address(address);
    if settings.uses(TransportName::Iroh) || invitation.addresses().any(is_public) {
        return None;
    }
    let (cause, hint) = obstacle(settings);
    Some(format!(
        "the inviter's only public address is the relay {relay}, but {cause}; {hint}"
    ))
}

/// Returns the reason if the relay at `address` cannot be reached from this computer.
#[cfg(feature = "iroh")]
pub(crate) async fn problem(address: &str) -> Option<String> {
    let result = interbot_iroh::check_relay(&address.parse().ok()?).await;
    result.err().map(|error| error.to_string())
}

#[cfg(not(feature = "iroh"))]
pub(crate) async fn problem(_address: &str) -> Option<String> {
    None
}
