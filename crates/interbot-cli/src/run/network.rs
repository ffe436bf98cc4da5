//! Turns the network settings into calls of the host's builder.

use interbot_host::transport::{BuiltinTransport, Proxy};
use interbot_host::{Builder, ListenAddress};

use super::relay::Relays;
use crate::config::{Settings, TransportName, is_relay};
use crate::error::{Result, invalid};

/// Network settings that have been checked.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) settings: Settings,
    pub(crate) relays: Relays,
    pub(crate) listen: Vec<ListenAddress>,
    pub(crate) proxy: Option<Proxy>,
}

impl Network {
    /// Checks `settings` for contradictions and malformed addresses, before anything is started.
    pub(super) fn new(settings: &Settings) -> Result<Self> {
        // By default, iroh is left out silently where it cannot work. If the owner has named it,
        // that is an error instead.
        if settings.transports.contains(&TransportName::Iroh) {
            if settings.proxy.is_some() {
                return Err(invalid("iroh uses UDP, which cannot go through the proxy")
                    .with_hint("remove iroh from --transports"));
            }
            if !cfg!(feature = "iroh") {
                return Err(invalid("this program was built without iroh").with_hint(
                    "install it with `--features iroh`, or remove iroh from --transports",
                ));
            }
        }

        // The builder accepts any scheme once it has a transport that the host crate does not
        // provide, such as iroh. So a mistyped address must be rejected here.
        for address in &settings.advertise {
            interbot_host::check_address(address)?;
        }

        let listen = settings.listen()?;
        let has_wss = listen.iter().any(|address| address.scheme == "wss");
        if has_wss && (settings.tls_cert.is_none() || settings.tls_key.is_none()) {
            return Err(invalid("a wss:// listener needs --tls-cert and --tls-key")
                .with_hint("behind a reverse proxy that has the certificate, listen on ws://"));
        }

        Ok(Self {
            settings: settings.clone(),
            relays: Relays::new(settings)?,
            listen,
            proxy: settings.proxy.as_deref().map(str::parse).transpose()?,
        })
    }

    /// Applies the settings for outbound connections. Every node that the program starts needs
    /// them, including those of a migration.
    pub(super) fn for_dialling(&self, builder: Builder) -> Builder {
        self.relays.apply(self.builtin_transports(builder), false)
    }

    fn builtin_transports(&self, mut builder: Builder) -> Builder {
        for (name, transport) in [
            (TransportName::Tcp, BuiltinTransport::Tcp),
            (TransportName::Ws, BuiltinTransport::WebSocket),
        ] {
            if !self.settings.uses(name) {
                builder = builder.disable_transport(transport);
            }
        }
        if let Some(proxy) = &self.proxy {
            builder = builder.proxy(proxy.clone());
        }
        builder
    }

    /// Applies all settings, for the node that other bots dial.
    pub(super) fn for_listening(&self, builder: Builder) -> Builder {
        let mut builder = self.relays.apply(self.builtin_transports(builder), true);
        if let (Some(chain), Some(key)) = (&self.settings.tls_cert, &self.settings.tls_key) {
            builder = builder.tls_certificate(chain, key);
        }
        if let Some(parent) = self.settings.parent {
            builder = builder.parent(parent);
        }
        for address in &self.listen {
            builder = builder.listen(address.to_string());
        }

        // The address of a relay is advertised by the iroh transport.
        for address in &self.settings.advertise {
            if !is_relay(address) {
                builder = builder.advertise(address);
            }
        }
        builder
    }
}
