//! The `iroh://` addresses of relays.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use interbot::BotId;
use interbot::api::{Error, ErrorKind};
use interbot_host::Address;

const DEFAULT_PORT: u16 = 443;
/// Length in bytes of the hash of a relay's key. Impersonation requires a second preimage.
const KEY_HASH_LEN: usize = 16;
/// Length in bytes of the hash of the operator's id.
const OPERATOR_HASH_LEN: usize = 14;

/// Identifies a member's relay: a hash of its certificate's key, and a hash of the id of its
/// operator, the member that runs it.
///
/// Both sides confirm that they belong together. The relay's certificate has the operator's hash as
/// its name, and the operator has the pin among its signed addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RelayPin([u8; KEY_HASH_LEN + OPERATOR_HASH_LEN]);

impl RelayPin {
    /// Creates the pin of the relay whose certificate has the DER-encoded `public_key`.
    #[cfg(any(test, feature = "relay"))]
    pub(crate) fn new(public_key: &[u8], operator: &BotId) -> Self {
        let mut pin = [0; KEY_HASH_LEN + OPERATOR_HASH_LEN];
        pin[..KEY_HASH_LEN].copy_from_slice(&hash_key(public_key)[..KEY_HASH_LEN]);
        pin[KEY_HASH_LEN..].copy_from_slice(&hash_operator(operator)[..OPERATOR_HASH_LEN]);
        Self(pin)
    }

    /// Returns the hash of the pin, to which the credentials of applicants are bound.
    pub(crate) fn digest(&self) -> [u8; 32] {
        blake3::hash(&self.0).into()
    }

    pub(crate) fn matches_key(&self, public_key: &[u8]) -> bool {
        hash_key(public_key).starts_with(&self.0[..KEY_HASH_LEN])
    }

    pub(crate) fn matches_operator(&self, member: &BotId) -> bool {
        hash_operator(member).starts_with(&self.0[KEY_HASH_LEN..])
    }

    /// Returns the DNS name with which the relay's certificate names its operator.
    pub(crate) fn certificate_name(&self) -> String {
        hex::encode(&self.0[KEY_HASH_LEN..]) + ".invalid"
    }
}

fn hash_key(public_key: &[u8]) -> [u8; 32] {
    blake3::derive_key("interbot relay pin 1", public_key)
}

fn hash_operator(operator: &BotId) -> [u8; 32] {
    blake3::derive_key("interbot relay operator 1", operator.as_bytes())
}

/// Parses `text`, if it is an `iroh://` URL.
pub(crate) fn iroh_url(text: &str) -> Option<Address> {
    text.parse()
        .ok()
        .filter(|url: &Address| url.scheme() == "iroh")
}

/// The address of a relay, which is also the address of every bot that can be reached through it.
///
/// | form | relay | certificate | UDP port |
/// | --- | --- | --- | --- |
/// | `iroh://HOST:PORT/PIN` | a member's | must match the pin, which has 40 characters | `PORT` |
/// | `iroh://NAME[:PORT]` | a standalone `iroh-relay` | must be issued by one of Mozilla's or the system's authorities | 7842 |
///
/// The TCP port defaults to 443.
///
/// # Examples
///
/// ```
/// use interbot_iroh::RelayAddress;
///
/// let text = "iroh://bot.example.org:7701/3q2-7wAAAAAAAAAAAAAAAKvN3q2-7wAAAAAAAKvN";
/// let address: RelayAddress = text.parse()?;
/// assert!(address.is_pinned());
/// assert!("iroh://192.0.2.7:7701".parse::<RelayAddress>().is_err());
/// # Ok::<(), interbot::api::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RelayAddress {
    /// A DNS name in lower case, or an IP address without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) pin: Option<RelayPin>,
}

impl RelayAddress {
    /// Returns `true` if the address has a pin, as that of a member's relay does.
    #[must_use]
    pub const fn is_pinned(&self) -> bool {
        self.pin.is_some()
    }

    /// Returns the host if it is an IP address.
    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Returns `true` if both addresses denote one relay, possibly under different names.
    pub(crate) fn is_same_relay(&self, other: &Self) -> bool {
        self == other || (self.is_pinned() && self.pin == other.pin)
    }

    /// Returns `true` if the pin names `bot` as the relay's operator.
    pub(crate) fn names_operator(&self, bot: &BotId) -> bool {
        self.pin.is_some_and(|pin| pin.matches_operator(bot))
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let url = iroh_url(text).ok_or("it is not an iroh:// URL with a valid host and port")?;

        let pin = match url.path().trim_matches('/') {
            "" => None,
            pin => {
                let bytes = URL_SAFE_NO_PAD.decode(pin).unwrap_or_default();
                let bytes = bytes.try_into().map_err(|_| "its pin is malformed")?;
                Some(RelayPin(bytes))
            }
        };
        let address = Self {
            host: url.host().into(),
            port: url.port(),
            pin,
        };

        // iroh reads a host such as `0x7f.1` as an IP address, and does not resolve it. Here it
        // would count as a name, so the address that iroh dials would escape the filter.
        let last_label = url.host().trim_end_matches('.').rsplit('.').next();
        let is_number = last_label.is_some_and(|it| it.starts_with(|c: char| c.is_ascii_digit()));
        if address.ip().is_none() && is_number {
            Err("its IP address is malformed")
        } else if address.ip().is_some() && pin.is_none() {
            Err("its pin is missing")
        } else if url.is_onion() {
            Err("a relay cannot be reached through Tor")
        } else {
            Ok(address)
        }
    }
}

impl FromStr for RelayAddress {
    type Err = Error;

    /// Fails with [`ErrorKind::InvalidArgument`] and a message that names the address.
    fn from_str(text: &str) -> Result<Self, Error> {
        Self::parse(text).map_err(|problem| {
            let text = text.escape_debug();
            let message = format!("`{text}` is not the address of a relay: {problem}");
            Error::new(ErrorKind::InvalidArgument, message)
                .with_hint("copy the whole iroh:// address from the status of the relay's bot")
        })
    }
}

impl fmt::Display for RelayAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip() {
            Some(IpAddr::V6(ip)) => write!(f, "iroh://[{ip}]")?,
            _ => write!(f, "iroh://{}", self.host)?,
        }
        if self.port != DEFAULT_PORT {
            write!(f, ":{}", self.port)?;
        }
        match self.pin {
            Some(pin) => write!(f, "/{}", URL_SAFE_NO_PAD.encode(pin.0)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIN: &str = "3q2-7wAAAAAAAAAAAAAAAKvN3q2-7wAAAAAAAKvN";

    #[test]
    fn address_is_normalised_and_round_trips() {
        for (text, expected) in [
            ("Relay.Example.org:443/", "relay.example.org"),
            ("192.0.2.7:7701/PIN", "192.0.2.7:7701/PIN"),
            ("[2001:DB8:0::7]:1/PIN", "[2001:db8::7]:1/PIN"),
        ] {
            let [text, expected] =
                [text, expected].map(|rest| format!("iroh://{}", rest.replace("PIN", PIN)));
            let address: RelayAddress = text.parse().unwrap();
            assert_eq!(address.to_string(), expected);
            assert_eq!(expected.parse(), Ok(address));
        }
        "IROH://example.org".parse::<RelayAddress>().unwrap();
    }

    #[test]
    fn malformed_address_is_named_in_the_error() {
        for text in [
            "https://example.org",
            "iroh://",
            "iroh://192.0.2.7:7701",
            "iroh://0x7f.1:1/PIN",
            "iroh://example.org:0",
            "iroh://example.org:65536",
            "iroh://0.0.0.0:1/PIN",
            "iroh://example.org/PINA",
            "iroh://example.org/PIN?token=1",
            "iroh://user@example.org",
            "iroh://example.ONION./PIN",
        ] {
            let text = text.replace("PIN", PIN);
            let error = text.parse::<RelayAddress>().unwrap_err();
            assert!(error.to_string().contains(&text), "{error}");
        }
    }
}
