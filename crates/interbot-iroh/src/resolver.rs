//! Resolves the host of a relay, and filters the results.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, Mutex};

use interbot::address::is_public;
use interbot_host::AddressFilter;
use interbot_host::transport::BoxFuture;
use iroh::dns::{BoxIter, DnsError, Resolver, TxtRecordData};

use crate::{RelayAddress, lock};

type Lookup<T> = BoxFuture<'static, Result<BoxIter<T>, DnsError>>;

/// The IP addresses at which a relay may be contacted, from the narrowest to the widest set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Public,
    /// Also private networks.
    Private,
    /// Also this computer.
    Loopback,
    /// Any address, for a relay that the owner has named.
    Trusted,
}

impl Scope {
    /// Returns the scope for other members' relays if the owner has named a relay at `host`.
    pub(crate) fn around(host: &str) -> Self {
        match host.parse::<IpAddr>() {
            Ok(ip) if ip.to_canonical().is_loopback() => Self::Loopback,
            Ok(ip) if !is_public(ip) => Self::Private,
            _ if host == "localhost" => Self::Loopback,
            _ => Self::Public,
        }
    }

    const fn filter(self) -> AddressFilter {
        match self {
            Self::Public | Self::Private => AddressFilter::Untrusted,
            Self::Loopback => AddressFilter::UntrustedLocal,
            Self::Trusted => AddressFilter::Trusted,
        }
    }
}

/// Answers every query with the permitted addresses of one relay, from the system's resolver.
///
/// iroh resolves the name again for each connection. If the addresses were checked only in advance,
/// a later lookup could return a forbidden one (DNS rebinding).
///
/// iroh waits only 3 s, while glibc loses 5 s to each dead name server. So a query gets the latest
/// addresses at once, and renews them for the next one.
#[derive(Clone, Debug)]
pub(crate) struct RelayResolver {
    relay: RelayAddress,
    scope: Scope,
    latest: Arc<Mutex<Vec<IpAddr>>>,
}

impl RelayResolver {
    /// Looks up the relay, for as long as the system takes. Fails with
    /// [`io::ErrorKind::PermissionDenied`] if no address is within the scope.
    pub(crate) async fn new(relay: RelayAddress, scope: Scope) -> io::Result<Self> {
        let resolver = Self {
            relay,
            scope,
            latest: Arc::default(),
        };
        resolver.clone().renew().await?;
        Ok(resolver)
    }

    /// Returns at least one address.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        lock(&self.latest).clone()
    }

    async fn renew(self) -> io::Result<()> {
        let resolved = tokio::net::lookup_host((self.relay.host.as_str(), self.relay.port)).await?;
        let in_scope = resolved.filter(|it| self.scope > Scope::Public || is_public(it.ip()));
        let permitted = self.scope.filter().select(in_scope).map_err(|error| {
            let message = "another member supplied this address, and it is local or private; \
                           if you trust it, name it as this bot's relay";
            io::Error::new(error.kind(), message)
        })?;
        *lock(&self.latest) = permitted.iter().map(|it| it.ip().to_canonical()).collect();
        Ok(())
    }

    fn lookup<T: 'static>(&self, of_family: fn(IpAddr) -> Option<T>) -> Lookup<T> {
        let addresses = self.addresses().into_iter().filter_map(of_family);
        tokio::spawn(self.clone().renew());
        Box::pin(async { Ok(Box::new(addresses) as BoxIter<T>) })
    }
}

impl Resolver for RelayResolver {
    fn lookup_ipv4(&self, _host: String) -> Lookup<Ipv4Addr> {
        self.lookup(|ip| match ip {
            IpAddr::V4(ip) => Some(ip),
            IpAddr::V6(_) => None,
        })
    }

    fn lookup_ipv6(&self, _host: String) -> Lookup<Ipv6Addr> {
        self.lookup(|ip| match ip {
            IpAddr::V4(_) => None,
            IpAddr::V6(ip) => Some(ip),
        })
    }

    fn lookup_txt(&self, _host: String) -> Lookup<TxtRecordData> {
        Box::pin(async { Ok(Box::new(std::iter::empty()) as BoxIter<_>) })
    }

    fn clear_cache(&self) {}

    fn reset(&self) -> Box<dyn Resolver> {
        Box::new(self.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_scope_permits_only_its_addresses() {
        use Scope::{Loopback, Private, Public, Trusted};
        for (host, narrowest) in [
            ("198.51.100.7", Public),
            ("192.168.1.1", Private),
            ("100.64.0.1", Private),
            ("fd00::1", Private),
            ("::ffff:10.0.0.1", Private),
            ("127.0.0.1", Loopback),
            ("localhost", Loopback),
            ("169.254.169.254", Trusted),
            ("224.0.0.1", Trusted),
        ] {
            for scope in [Public, Private, Loopback, Trusted] {
                let relay = RelayAddress {
                    host: host.into(),
                    port: 1,
                    pin: None,
                };
                let result = RelayResolver::new(relay, scope).await;
                assert_eq!(result.is_ok(), scope >= narrowest, "{host} in {scope:?}");
            }
        }
    }
}
