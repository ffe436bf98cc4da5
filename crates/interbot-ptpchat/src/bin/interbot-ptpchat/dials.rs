//! The addresses given with `--dial`: resolving them, and noticing when one does not respond.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use interbot::api::{Error, ErrorKind};
use interbot_ptpchat::Ptpchat;

/// How long a dialled node may be silent before the user is told.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// One node that the user has asked to stay connected to.
pub(crate) struct Dial {
    /// The address as the user typed it.
    pub(crate) target: String,
    pub(crate) addresses: Vec<SocketAddr>,
    /// When the node was last connected, or `None` if its silence has been reported.
    silent_since: Option<Instant>,
}

impl Dial {
    /// Returns `true` once for each period in which no address of the node responds.
    pub(crate) fn has_timed_out(&mut self, node: &Ptpchat) -> bool {
        if self
            .addresses
            .iter()
            .any(|address| node.is_connected(*address))
        {
            self.silent_since = Some(Instant::now());
        }
        self.silent_since
            .take_if(|since| since.elapsed() >= RESPONSE_TIMEOUT)
            .is_some()
    }
}

/// Resolves each target to its addresses in the family of the local address.
pub(crate) async fn resolve(targets: &[String], local: SocketAddr) -> Result<Vec<Dial>, Error> {
    let mut dials = Vec::new();
    for target in targets {
        let invalid = |reason: &dyn std::fmt::Display| {
            Error::new(
                ErrorKind::InvalidArgument,
                format!("cannot dial {target}: {reason}"),
            )
        };
        let found = tokio::net::lookup_host(target).await.map_err(|error| {
            invalid(&error).with_hint("write HOST:PORT, such as chat.example.org:9001")
        })?;

        let addresses: Vec<_> = found
            .filter(|found| found.is_ipv4() == local.is_ipv4())
            .collect();
        if addresses.is_empty() {
            let reason = format!("it has no address in the family of {}", local.ip());
            return Err(invalid(&reason).with_hint("change --listen to the other IP version"));
        }

        dials.push(Dial {
            target: target.clone(),
            addresses,
            silent_since: Some(Instant::now()),
        });
    }
    Ok(dials)
}
