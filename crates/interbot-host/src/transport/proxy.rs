//! Outbound connections through a SOCKS5 proxy (RFC 1928), such as Tor's.

use std::str::FromStr;
use std::time::Duration;
use std::{fmt, io};

use interbot::api::{Error, ErrorKind};
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;
use tokio_socks::tcp::Socks5Stream;

use super::{race, socket};
use crate::{Address, AddressFilter};

/// How long connecting to the proxy itself may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A SOCKS5 proxy, which is parsed from `socks5://[USER:PASSWORD@]HOST:PORT`.
///
/// The proxy always resolves the names of destinations, so `socks5h://` means the same. Only the
/// proxy's own name is resolved locally. `USER` and `PASSWORD` are percent-encoded, and have 1 to
/// 255 bytes each (RFC 1929). They never appear in `Display`, `Debug` or errors.
#[derive(Clone)]
pub struct Proxy {
    address: Address,
    credentials: Option<(String, String)>,
}

impl Proxy {
    /// Opens a TCP connection to the host and port of `destination`.
    ///
    /// # Errors
    ///
    /// Fails if the proxy cannot be reached, or refuses. The message names the proxy.
    pub async fn connect(&self, destination: &Address) -> io::Result<TcpStream> {
        let stream = self.connect_to_proxy().await?;
        let target = (destination.host(), destination.port());
        let tunnel = match &self.credentials {
            Some((user, password)) => {
                Socks5Stream::connect_with_password_and_socket(stream, target, user, password).await
            }
            None => Socks5Stream::connect_with_socket(stream, target).await,
        };

        tunnel.map(Socks5Stream::into_inner).map_err(|error| {
            use tokio_socks::Error as Socks;
            io::Error::other(match error {
                Socks::PasswordAuthFailure(_) => {
                    format!("the proxy {self} refuses the user name or password")
                }
                Socks::NoAcceptableAuthMethods | Socks::AuthorizationRequired => {
                    format!("the proxy {self} requires authentication")
                }
                Socks::InvalidResponseVersion => format!("{self} is not a SOCKS5 proxy"),
                // tokio-socks gives this name to every reply code that RFC 1928 does not define.
                Socks::UnknownAuthMethod => format!(
                    "the proxy {self} reports a nonstandard error, as Tor does for an onion \
                     service that it cannot reach"
                ),
                error => format!("the proxy {self} reports: {error}"),
            })
        })
    }

    /// Checks that the proxy accepts TCP connections. It is not asked to connect anywhere.
    ///
    /// # Errors
    ///
    /// Fails if it refuses, or does not respond within 10 s. The message names the proxy.
    pub async fn check(&self) -> io::Result<()> {
        self.connect_to_proxy().await.map(drop)
    }

    async fn connect_to_proxy(&self) -> io::Result<TcpStream> {
        let connect = async {
            let resolved = tokio::net::lookup_host(self.address.lookup_name()?).await?;
            let candidates = AddressFilter::Trusted.select(resolved)?.into_iter();
            race(candidates.map(|ip| socket::connect(ip, None)).collect()).await
        };
        let result = tokio::time::timeout(CONNECT_TIMEOUT, connect).await;
        result
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|error| {
                let message = format!("cannot connect to the proxy {self}: {error}");
                io::Error::new(error.kind(), message)
            })
    }

    fn parse(text: &str) -> Option<Self> {
        let rest = (text.strip_prefix("socks5://")).or_else(|| text.strip_prefix("socks5h://"))?;

        let decode = |part| {
            let decoded = percent_decode_str(part).decode_utf8().ok()?;
            (1..=255).contains(&decoded.len()).then(|| decoded.into())
        };
        let (credentials, authority) = match rest.rsplit_once('@') {
            Some((credentials, authority)) => {
                let (user, password) = credentials.split_once(':')?;
                (Some((decode(user)?, decode(password)?)), authority)
            }
            None => (None, rest),
        };

        let url = format!("tcp://{}", authority.trim_end_matches('/'));
        Some(Self {
            address: url.parse().ok()?,
            credentials,
        })
    }
}

impl FromStr for Proxy {
    type Err = Error;

    /// Fails with [`ErrorKind::InvalidArgument`]. The error does not quote `text`, which may
    /// contain a password.
    fn from_str(text: &str) -> Result<Self, Error> {
        Self::parse(text).ok_or_else(|| {
            Error::new(ErrorKind::InvalidArgument, "the proxy's URL is malformed").with_hint(
                "write socks5://HOST:PORT or socks5://USER:PASSWORD@HOST:PORT; Tor is usually at \
                 socks5://127.0.0.1:9050",
            )
        })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "socks5://{}", self.address.authority())
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proxy({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_decoded_and_never_shown() {
        let proxy: Proxy = "socks5h://ann:se@cret%3A@[::1]:1080/".parse().unwrap();
        assert_eq!(proxy.credentials, Some(("ann".into(), "se@cret:".into())));
        assert_eq!(format!("{proxy:?}"), "Proxy(socks5://[::1]:1080)");
        for invalid in [
            "http://ann:secret@a:1",
            "ann:secret@a:1",
            "socks5://ann:secret@a",
            "socks5://secret@a:1",
            "socks5://:secret@a:1",
            "socks5://ann:secret@ws://a:1",
        ] {
            let error = invalid.parse::<Proxy>().unwrap_err();
            assert!(!format!("{error:?}").contains("secret"), "{error:?}");
        }
    }
}
