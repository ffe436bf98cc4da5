//! The network settings of a [`Builder`](super::Builder), and the transports that they yield.

use std::net::SocketAddr;
use std::sync::Arc;

use interbot::api::{Error, ErrorKind};

use crate::control::Endpoints;
use crate::transport::socket::{Listener, Route};
#[cfg(feature = "websocket")]
use crate::transport::websocket::{CertificateFiles, ServerCertificate, WebSocketTransport};
use crate::transport::{BuiltinTransport, Proxy, TcpTransport, Transport};
use crate::{Address, ListenAddress};

/// The settings of the built-in transports.
#[derive(Debug, Default)]
pub(super) struct NetworkSettings {
    /// The addresses to bind, which have not been checked yet.
    pub(super) listen: Vec<String>,
    /// Sockets that the program has bound, for TCP with TLS.
    pub(super) sockets: Vec<std::net::TcpListener>,
    pub(super) proxy: Option<Proxy>,
    pub(super) disabled: Vec<BuiltinTransport>,
    #[cfg(feature = "websocket")]
    pub(super) certificate: Option<CertificateFiles>,
}

/// Settings that are consistent, and whose sockets have not been bound yet.
pub(super) struct NetworkPlan {
    settings: NetworkSettings,
    listen: Vec<ListenAddress>,
    /// The addresses that the owner chose to advertise, as URLs.
    pub(super) advertised: Vec<String>,
    #[cfg(feature = "websocket")]
    certificate: Option<Arc<ServerCertificate>>,
}

fn invalid(message: impl std::fmt::Display, hint: &str) -> Error {
    Error::new(ErrorKind::InvalidArgument, message).with_hint(hint)
}

impl NetworkSettings {
    /// Checks the settings, without any side effect. Blocks, to read the certificate.
    ///
    /// If `has_custom_transports` is `true`, the `advertised` addresses may have unknown schemes.
    pub(super) fn check(
        self,
        advertised: Vec<String>,
        has_custom_transports: bool,
    ) -> Result<NetworkPlan, Error> {
        if has_custom_transports && self.proxy.is_some() {
            let message = "a custom transport would bypass the proxy";
            return Err(invalid(message, "use the built-in transports with a proxy"));
        }

        // Every listener needs an enabled transport.
        let listen = self.listen.iter().map(|text| text.parse());
        let listen: Vec<ListenAddress> = listen.collect::<Result<_, _>>()?;
        let schemes = listen.iter().map(|address| address.scheme);
        let schemes: Vec<_> = schemes.chain(self.sockets.iter().map(|_| "tcp")).collect();
        if let Some(scheme) = schemes.iter().find(|scheme| !self.is_enabled(scheme)) {
            let message = format!("cannot listen for {scheme}://, because its transport is off");
            return Err(invalid(
                message,
                "enable the transport, or drop the listener",
            ));
        }

        // Every advertised address must lead to a listener. A URL that cannot be parsed here is
        // accepted as it is if it may belong to a custom transport.
        let check = |text: String| match text.parse::<Address>() {
            Ok(address) => self.check_advertised(&address, &schemes, has_custom_transports),
            Err(_) if has_custom_transports && text.contains("://") => Ok(text),
            Err(error) => Err(error),
        };
        let advertised: Vec<_> = advertised
            .into_iter()
            .map(check)
            .collect::<Result<_, _>>()?;

        // Without an advertised address the bot would announce its IP address, but clients verify
        // the certificate of a wss:// listener against the host that they dial.
        let has_wss = schemes.contains(&"wss");
        if has_wss && advertised.is_empty() {
            let message = "a wss:// listener needs an advertised address";
            let hint = "advertise wss://NAME:PORT, with the name in its certificate";
            return Err(invalid(message, hint));
        }

        Ok(NetworkPlan {
            #[cfg(feature = "websocket")]
            certificate: has_wss.then(|| self.open_certificate()).transpose()?,
            settings: self,
            listen,
            advertised,
        })
    }

    /// Returns `address` as a URL, if a bot with listeners for `schemes` can serve it.
    fn check_advertised(
        &self,
        address: &Address,
        schemes: &[&str],
        has_custom_transports: bool,
    ) -> Result<String, Error> {
        let transport = BuiltinTransport::for_scheme(address.scheme());
        let serves = |scheme: &&str| BuiltinTransport::for_scheme(scheme) == transport;
        // A bot without listeners is not checked, so that its owner can turn them off for a while.
        let is_served =
            self.is_enabled(address.scheme()) && (schemes.is_empty() || schemes.iter().any(serves));
        let may_be_custom = transport.is_none() && has_custom_transports;
        if is_served || may_be_custom {
            return Ok(address.to_string());
        }

        let message = format!("`{address}` is advertised, but nothing listens for it");
        let hint = "a tcp:// address needs a listener on IP:PORT, and a ws:// or wss:// address one \
                    on ws://IP:PORT";
        Err(invalid(message, hint))
    }

    fn is_enabled(&self, scheme: &str) -> bool {
        BuiltinTransport::for_scheme(scheme).is_some_and(|one| !self.disabled.contains(&one))
    }

    #[cfg(feature = "websocket")]
    fn open_certificate(&self) -> Result<Arc<ServerCertificate>, Error> {
        let files = self.certificate.clone().ok_or_else(|| {
            let hint = "give a TLS certificate and key, or listen on ws:// behind a reverse proxy";
            invalid("a wss:// listener needs a certificate", hint)
        })?;
        ServerCertificate::open(files).map(Arc::new)
    }
}

/// The built-in transports of a bot.
pub(super) struct BuiltinTransports {
    /// One for each listener, and one for each enabled transport without a listener.
    pub(super) transports: Vec<Arc<dyn Transport>>,
    /// `true` if other bots can learn of a listener.
    pub(super) is_reachable: bool,
    /// The addresses to which the listeners are bound.
    pub(super) listeners: Vec<SocketAddr>,
}

impl NetworkPlan {
    pub(super) fn endpoints(&self) -> Endpoints {
        let sockets = self.settings.sockets.iter();
        let adopted = sockets.filter_map(|one| Some(format!("tcp://{}", one.local_addr().ok()?)));
        Endpoints {
            listeners: adopted
                .chain(self.listen.iter().map(ToString::to_string))
                .collect(),
            proxy: self.settings.proxy.clone(),
        }
    }

    /// Binds the listeners, decides whether they advertise the computer's IP address, and creates
    /// the built-in transports from them.
    pub(super) fn open(mut self) -> Result<BuiltinTransports, Error> {
        let adopted = self.settings.sockets.drain(..).map(Listener::adopt);
        let bound = self.listen.into_iter().map(Listener::bind);
        let mut listeners: Vec<_> = adopted.chain(bound).collect::<Result<_, _>>()?;

        // The computer's IP address is advertised only by default: not if the owner has chosen
        // addresses, and never with a proxy, which may be there to hide it.
        let advertises_ip = self.advertised.is_empty() && self.settings.proxy.is_none();
        for listener in &mut listeners {
            listener.is_advertised = advertises_ip;
        }
        // Other bots need both a listener and an address that leads to it.
        let is_reachable = !listeners.is_empty() && (advertises_ip || !self.advertised.is_empty());
        let sockets = listeners.iter().map(|one| one.address.socket).collect();

        // Each listener gets a transport of its own. An enabled scheme without a listener still
        // needs one for dialling, for which `instances` yields a single `None`. `ws` stands for
        // `wss` too. All of them dial by `route`: directly, or through the proxy.
        let route = Route::new(self.settings.proxy.clone());
        let (tcp, websocket) = listeners
            .into_iter()
            .partition(|one| one.address.scheme == "tcp");
        let instances = |scheme, listeners: Vec<Listener>| {
            let only_dials = listeners.is_empty() && self.settings.is_enabled(scheme);
            listeners
                .into_iter()
                .map(Some)
                .chain(only_dials.then_some(None))
        };

        let mut transports = Vec::<Arc<dyn Transport>>::new();
        for listener in instances("tcp", tcp) {
            transports.push(Arc::new(TcpTransport::new(listener, route.clone())?));
        }
        #[cfg(feature = "websocket")]
        for listener in instances("ws", websocket) {
            let is_tls = listener
                .as_ref()
                .is_some_and(|one| one.address.scheme == "wss");
            let certificate = self.certificate.clone().filter(|_| is_tls);
            let transport = WebSocketTransport::new(listener, certificate, route.clone());
            transports.push(Arc::new(transport));
        }
        // Without the feature, `check` has refused such listeners, so this only uses the variable.
        #[cfg(not(feature = "websocket"))]
        drop(websocket);

        Ok(BuiltinTransports {
            transports,
            is_reachable,
            listeners: sockets,
        })
    }
}
