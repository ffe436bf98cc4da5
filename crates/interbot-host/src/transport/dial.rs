//! Races the addresses of a peer over all transports ("Happy Eyeballs", RFC 8305).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use interbot::LinkPath;
use tokio::time::timeout;

use super::{Connection, DialTarget, Transport};

/// How long a connection attempt runs alone before the next one starts (RFC 8305, section 5).
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The reason why no address of a peer led to a connection. The text names each address.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DialError {
    /// No transport supports any of the addresses.
    Unsupported(String),
    /// All attempts have failed.
    Failed(String),
}

/// Connects to one of `targets`, each with the first of `transports` that supports its address.
/// Returns the connection that opens first, with its transport and address.
pub(crate) async fn dial(
    transports: Arc<[Arc<dyn Transport>]>,
    targets: Vec<DialTarget>,
) -> Result<(Connection, LinkPath), DialError> {
    let attempts = targets.into_iter().map(|target| {
        let transports = Arc::clone(&transports);
        let address = target.address.clone();
        async move {
            attempt(&transports, target)
                .await
                .map_err(|error| (address, error))
        }
    });

    first_success(attempts.collect()).await.map_err(|errors| {
        let causes: Vec<_> = errors
            .iter()
            .map(|(address, error)| format!("{address}: {error}"))
            .collect();

        // The node stops dialling a member whose addresses are all unsupported. The operating
        // system can report that kind too, but its errors may be temporary, so they do not count.
        let is_permanent = |(_, error): &(_, io::Error)| {
            error.kind() == io::ErrorKind::Unsupported && error.raw_os_error().is_none()
        };
        if errors.iter().all(is_permanent) {
            DialError::Unsupported(causes.join("; "))
        } else {
            DialError::Failed(causes.join("; "))
        }
    })
}

async fn attempt(
    transports: &[Arc<dyn Transport>],
    target: DialTarget,
) -> io::Result<(Connection, LinkPath)> {
    let address = target.address.clone();
    let Some(transport) = transports.iter().find(|one| one.supports(&address)) else {
        let message = "this bot has no transport for that kind of address";
        return Err(io::Error::new(io::ErrorKind::Unsupported, message));
    };
    let connection = timeout(transport.connect_timeout(), transport.dial(target))
        .await
        .map_err(|_| io::ErrorKind::TimedOut)??;
    let mut path = LinkPath::new(transport.name());
    path.address = Some(address);
    Ok((connection, path))
}

/// Returns the result of the first of `attempts` that succeeds, or the error of the last one to
/// fail. Each starts when another has failed, or after a short delay.
pub(crate) async fn race<T>(attempts: Vec<impl Future<Output = io::Result<T>>>) -> io::Result<T> {
    let outcome = first_success(attempts).await;
    outcome.map_err(|mut errors| errors.pop().unwrap_or(io::ErrorKind::NotFound.into()))
}

/// Works like [`race`], but returns all errors in the order in which they occurred.
async fn first_success<T, E>(
    attempts: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<T, Vec<E>> {
    let mut attempts = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        // Each round starts one more attempt, if any is left, and ends with a result or the delay.
        running.extend(attempts.next());
        match timeout(CONNECTION_ATTEMPT_DELAY, running.next()).await {
            Ok(Some(Ok(winner))) => return Ok(winner),
            Ok(Some(Err(error))) => errors.push(error),
            Ok(None) => return Err(errors),
            Err(_elapsed) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use interbot::{ChannelBinding, Identity};
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::AddressFilter;
    use crate::transport::BoxFuture;

    /// Dials `open:MILLISECONDS` and `refuse:MILLISECONDS`, with that result after that time.
    struct Scripted;

    impl Transport for Scripted {
        fn name(&self) -> &'static str {
            "scripted"
        }

        fn supports(&self, address: &str) -> bool {
            address.starts_with("open:") || address.starts_with("refuse:")
        }

        fn dial(&self, target: DialTarget) -> BoxFuture<'_, io::Result<Connection>> {
            Box::pin(async move {
                let (result, delay) = target.address.split_once(':').unwrap();
                sleep(Duration::from_millis(delay.parse().unwrap())).await;
                match result {
                    "open" => Ok(Connection::new(tokio::io::empty(), ChannelBinding::None)),
                    _ => Err(io::ErrorKind::ConnectionRefused.into()),
                }
            })
        }
    }

    /// Returns the address that wins or the error, and the milliseconds that the dial takes.
    async fn outcome(addresses: &str) -> (Result<String, DialError>, u128) {
        let (peer, start) = (Identity::from_seed([1; 32]).id(), Instant::now());
        let target = |address: &str| DialTarget::new(peer, address.into(), AddressFilter::Trusted);
        let targets = addresses.split(' ').map(target).collect();
        let result = dial(Arc::new([Arc::new(Scripted) as _]), targets).await;
        let winner = result.map(|(_, path)| path.address.unwrap());
        (winner, start.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn next_address_starts_after_a_failure_or_the_attempt_delay() {
        for (addresses, winner, millis) in [
            ("open:200 open:1", "open:200", 200),
            ("open:9000 open:10", "open:10", 260),
            ("other:1 refuse:20 open:10", "open:10", 30),
            ("open:900 refuse:1", "open:900", 900),
        ] {
            assert_eq!(outcome(addresses).await, (Ok(winner.into()), millis));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failed_dial_names_every_address_with_its_cause() {
        let unsupported = "other:1: this bot has no transport for that kind of address";
        let expected = DialError::Unsupported(unsupported.into());
        assert_eq!(outcome("other:1").await, (Err(expected), 0));
        let causes = format!("{unsupported}; refuse:1: connection refused; open:99999: timed out");
        assert_eq!(
            outcome("other:1 open:99999 refuse:1").await,
            (Err(DialError::Failed(causes)), 10_000)
        );
    }
}
