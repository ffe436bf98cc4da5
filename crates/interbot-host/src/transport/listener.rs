//! Admission control: bounds what unauthenticated peers can cost before the node sees them.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use interbot::address::source_networks;
use tokio::sync::{Mutex, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Interval, MissedTickBehavior, interval, sleep, timeout};

use super::{Connection, Incoming, Transport};

/// Minimum time between the starts of two handshakes. It limits them to a few percent of a core.
const HANDSHAKE_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of connections in their handshake. The last of them waits 2.6 s for the limiter.
const MAX_PENDING_HANDSHAKES: usize = 256;
/// Pause after a failed accept, which usually means that the process is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Limits the inbound handshakes of a transport to 100 per second, in order of arrival.
#[derive(Clone, Debug)]
pub struct HandshakeLimiter {
    slots: Arc<Mutex<Interval>>,
    forwarded_for: ForwardedFor,
}

/// The source of one connection according to a reverse proxy, once it is known.
type ForwardedFor = Arc<OnceLock<IpAddr>>;

impl HandshakeLimiter {
    fn new() -> Self {
        let mut slots = interval(HANDSHAKE_INTERVAL);
        slots.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            slots: Arc::new(Mutex::new(slots)),
            forwarded_for: ForwardedFor::default(),
        }
    }

    /// Counts this connection towards `source`, in place of the [source](super::Incoming::new) that
    /// it came from. Use it for the client's address that a trusted reverse proxy reports, or else
    /// all its clients are one source. Only the first call has an effect.
    pub fn set_source(&self, source: IpAddr) {
        let _ = self.forwarded_for.set(source);
    }

    /// Waits until the handshake may proceed. Dropping the future gives its slot to the next one.
    pub async fn wait(self) {
        self.slots.lock().await.tick().await;
    }
}

/// Accepts connections from `transport`, and sends those that complete its handshake to `accepted`.
///
/// It applies the limits in the [module documentation](super), and never returns. Call it only if
/// you use a transport without a [`Builder`](crate::Builder).
pub async fn serve(transport: Arc<dyn Transport>, accepted: mpsc::Sender<Connection>) {
    let name = transport.name();
    let deliver = move |source, connection| async move {
        let connection = Connection {
            source,
            transport: name,
            ..connection
        };
        let _ = accepted.send(connection).await;
    };
    serve_with(|| transport.accept(), transport.connect_timeout(), deliver).await;
}

/// Applies the limits of [`serve`] to a listener that is not a transport, such as a relay's.
///
/// Calls `accept` for each connection, and runs its handshake for at most `time_limit`. If that
/// succeeds, passes the connection's source and the result to `deliver`. Never returns.
pub async fn serve_with<T, A, D>(
    mut accept: impl FnMut() -> A,
    time_limit: Duration,
    deliver: impl FnOnce(Option<IpAddr>, T) -> D + Clone + Send + 'static,
) where
    T: Send + 'static,
    A: Future<Output = io::Result<Incoming<T>>>,
    D: Future<Output = ()> + Send,
{
    let limiter = HandshakeLimiter::new();
    let mut tasks = JoinSet::new();
    // In order of arrival.
    let mut pending: Vec<PendingHandshake> = Vec::new();
    loop {
        let Ok(incoming) = accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };

        // If there is no room, evict a pending handshake. Refusing the new connection instead would
        // let a few idle attackers lock everyone out.
        while tasks.try_join_next().is_some() {}
        pending.retain(|handshake| !handshake.task.is_finished());
        if pending.len() >= MAX_PENDING_HANDSHAKES {
            let sources: Vec<_> = pending.iter().map(PendingHandshake::client).collect();
            if let Some(index) = eviction_candidate(&sources) {
                pending.remove(index).task.abort();
            }
        }

        // All connections share the limiter's slots, but each has its own forwarded source. That is
        // the client's address as a reverse proxy reports it during the handshake, and it decides
        // evictions from then on.
        let forwarded_for = ForwardedFor::default();
        let handshake = (incoming.handshake)(HandshakeLimiter {
            slots: limiter.slots.clone(),
            forwarded_for: forwarded_for.clone(),
        });
        let handshake = timeout(time_limit, handshake);
        let deliver = deliver.clone();
        let source = incoming.source;
        let task = tasks.spawn(async move {
            // A handshake that fails or times out just closes its connection.
            if let Ok(Ok(result)) = handshake.await {
                deliver(source, result).await;
            }
        });
        pending.push(PendingHandshake {
            source,
            forwarded_for,
            task,
        });
    }
}

/// An inbound connection whose task is still running.
struct PendingHandshake {
    source: Option<IpAddr>,
    forwarded_for: ForwardedFor,
    task: AbortHandle,
}

impl PendingHandshake {
    /// Returns the address towards which the connection counts: the one that a reverse proxy has
    /// reported, or else its source.
    fn client(&self) -> Option<IpAddr> {
        self.forwarded_for.get().copied().or(self.source)
    }
}

/// Returns the index of the oldest connection among those whose networks are the most crowded.
/// `sources` is in order of arrival.
///
/// The measure is the product of the numbers of connections from each [network](source_networks)
/// of the source. Choosing the widest network first would let a few neighbours of an honest peer
/// make it the target, and counting only hosts would let one IPv6 site pose as hundreds.
fn eviction_candidate(sources: &[Option<IpAddr>]) -> Option<usize> {
    let networks = |source: Option<IpAddr>| {
        let networks = source.map(source_networks);
        [0, 1, 2].map(|level| (level, networks.map(|networks| networks[level])))
    };
    let mut counts = HashMap::<_, usize>::new();
    for network in sources.iter().copied().flat_map(networks) {
        *counts.entry(network).or_default() += 1;
    }

    // `max_by_key` returns the last of equal elements, which in reverse order is the oldest.
    (0..sources.len()).rev().max_by_key(|&index| {
        let counts = networks(sources[index]).map(|network| counts[&network]);
        counts.into_iter().product::<usize>()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_picks_the_oldest_connection_of_the_busiest_source() {
        let candidate = |all: &[&str]| {
            let sources: Vec<_> = all.iter().map(|text| text.parse().ok()).collect();
            eviction_candidate(&sources)
        };
        assert_eq!(candidate(&[]), None);
        assert_eq!(candidate(&["192.0.2.1", "192.0.2.2", "192.0.2.3"]), Some(0));
        assert_eq!(
            candidate(&["192.0.2.1", "192.0.2.2", "::ffff:192.0.2.2"]),
            Some(1)
        );
        assert_eq!(
            candidate(&[
                "2001:db8::1",
                "192.0.2.1",
                "2001:db8:0:1::1",
                "2001:db8:0:1::2"
            ]),
            Some(2)
        );
        assert_eq!(candidate(&["192.0.2.1", "unknown", "unknown"]), Some(1));
    }

    #[test]
    fn flood_from_many_addresses_of_one_network_evicts_only_itself() {
        for (honest, flood) in [
            ("2001:db8:1::1", "2001:db8:2:N::1"),
            ("2001:db9::1", "2001:db8:N::1"),
            ("192.0.2.1", "2001:db8:2:N::1"),
            ("198.51.0.1", "198.51.100.N"),
            ("192.0.2.1", "198.51.N.1"),
        ] {
            let flood = (0..254).map(|number| flood.replace('N', &number.to_string()));
            let all = [honest.into(), honest.into()].into_iter().chain(flood);
            let sources: Vec<_> = all.map(|text| Some(text.parse().unwrap())).collect();
            assert_eq!(eviction_candidate(&sources), Some(2), "{honest}");
        }
    }
}
