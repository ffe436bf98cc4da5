//! The sessions of a bot: those with its home relays, and those that dials have opened.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::RelayAddress;
use crate::client::RelayClient;
use crate::policy::Policy;
use crate::resolver::Scope;
use crate::session::{Session, SessionContext, SessionStatus};

/// Number of relays through which a bot can be reached, including its own. With two, it stays
/// reachable if one fails, without having to announce a new address first.
pub(crate) const HOME_RELAYS: usize = 2;
/// Maximum number of candidates for a home relay that are tried at once.
const MAX_CANDIDATES: usize = 16;
/// Number of sessions at which dials open no more. Each has several sockets.
const MAX_SESSIONS: usize = 48;
/// Maximum number of other sessions that are kept while no connection or dial uses them.
const MAX_IDLE_SESSIONS: usize = 4;
/// How long such a session is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a home relay may be down before it is reported and no longer advertised.
const OUTAGE_GRACE: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Entry {
    session: Arc<Session>,
    used_at: Instant,
    /// `true` if the owner has been told of the current outage.
    is_reported: bool,
}

/// The result of [`SessionTable::choose_homes`].
#[derive(Debug, Default)]
pub(crate) struct Homes {
    /// The relays to advertise.
    pub(crate) advertised: Vec<RelayAddress>,
    /// The candidates that have a session, each with the reason if it is not connected.
    pub(crate) tried: Vec<(RelayClient, Option<String>)>,
    /// A message for the owner about each relay that has newly failed.
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Default)]
pub(crate) struct SessionTable(Vec<Entry>);

impl SessionTable {
    /// Returns the session for a dial on the terms of `client`, and starts it if there is none.
    pub(crate) fn for_dial(
        &mut self,
        client: RelayClient,
        context: &SessionContext,
    ) -> io::Result<Arc<Session>> {
        if let Some(session) = self.connected(&client.address) {
            return Ok(session);
        }
        if self.0.len() >= MAX_SESSIONS && self.position(&client).is_none() {
            return Err(io::Error::other("this bot uses too many relays already"));
        }
        Ok(self.entry(client, context).session.clone())
    }

    /// Returns a connected session with the relay at `address`, under any of its names.
    ///
    /// A relay delivers packets only to the newest connection of a key, so a second session would
    /// cut off the first.
    fn connected(&self, address: &RelayAddress) -> Option<Arc<Session>> {
        let sessions = self.0.iter().map(|entry| &entry.session);
        let mut usable = sessions.filter(|it| !it.is_retired() && it.status().is_connected);
        usable
            .find(|it| it.client.address.is_same_relay(address))
            .cloned()
    }

    /// Returns the index of a session that can serve `client`.
    fn position(&self, client: &RelayClient) -> Option<usize> {
        // A session with a narrower scope might refuse the relay's IP address although `client`
        // permits it. If that session is connected, it evidently has not.
        let is_match = |entry: &Entry| {
            let existing = &entry.session.client;
            existing.address == client.address
                && (existing.scope >= client.scope || entry.session.status().is_connected)
        };
        self.0.iter().position(is_match)
    }

    fn entry(&mut self, client: RelayClient, context: &SessionContext) -> &mut Entry {
        let index = self.position(&client).unwrap_or_else(|| {
            self.0.push(Entry {
                session: Arc::new(Session::spawn(client, context.clone())),
                used_at: Instant::now(),
                is_reported: false,
            });
            self.0.len() - 1
        });
        self.0[index].used_at = Instant::now();
        &mut self.0[index]
    }

    /// Retires the sessions that `policy` no longer allows, so that they end with their links.
    ///
    /// If a relay's operator has signed another host, the session with the old one is closed at
    /// once. The relay delivers packets only to the newest connection of a key, so that session
    /// could take them from the one with the signed host.
    pub(crate) fn enforce(&mut self, policy: &Policy<'_>) {
        self.0.retain(|Entry { session, .. }| {
            let RelayClient { address, scope, .. } = &session.client;
            if *scope == Scope::Trusted {
                return true;
            }

            let terms = policy.terms(address);
            session.set_retired(terms.is_err());
            match terms {
                Ok(terms) => terms.address == *address,
                Err(_) => true,
            }
        });
    }

    /// Keeps sessions with the first `wanted` of `candidates` that work, and with the failed ones
    /// before them. Closes the other sessions once they are idle.
    pub(crate) fn choose_homes(
        &mut self,
        candidates: &[RelayClient],
        wanted: usize,
        context: &SessionContext,
    ) -> Homes {
        let mut homes = Homes::default();
        // `close_idle` spares a session to which there is another reference.
        let mut kept = Vec::new();
        let mut working = 0;
        for client in candidates.iter().take(MAX_CANDIDATES) {
            if working == wanted {
                break;
            }
            // One relay can be a candidate under several names. A later one is tried only if no
            // earlier one is advertised.
            let is_in_use = |other: &RelayAddress| other.is_same_relay(&client.address);
            if homes.advertised.iter().any(is_in_use) {
                continue;
            }

            // Start the session if necessary. One that is still connecting counts as working, so
            // the next candidate is tried only after a failure.
            let entry = self.entry(client.clone(), context);
            kept.push(entry.session.clone());
            let SessionStatus {
                is_connected,
                error,
                lost_at,
                ..
            } = entry.session.status();
            if error.is_none() {
                working += 1;
            }

            let problem = match &error {
                Some(error) => Some(error.clone()),
                None if is_connected => None,
                None => Some("this bot is still connecting".to_owned()),
            };
            homes.tried.push((client.clone(), problem));

            // Report each outage once, unless it is so recent that the relay may be back soon.
            if is_connected {
                entry.is_reported = false;
            }
            let address = &client.address;
            let is_in_grace = lost_at.is_some_and(|at| at.elapsed() < OUTAGE_GRACE);
            if let Some(error) = error
                && !is_in_grace
            {
                if !entry.is_reported {
                    entry.is_reported = true;
                    homes.warnings.push(format!(
                        "Cannot use the relay {address}: {error}. This bot keeps trying, and uses \
                         other relays if it knows any."
                    ));
                }
                continue;
            }

            // The owner's relays are advertised even before they are connected, so that an
            // invitation that is created right after the start has them.
            let is_presumed_up = client.scope == Scope::Trusted && !entry.is_reported;
            if is_connected || is_in_grace || is_presumed_up {
                homes.advertised.push(address.clone());
            }
        }

        self.close_idle();
        homes
    }

    /// Closes the sessions that nothing uses, except for a few recent, healthy ones, which a later
    /// dial may need again.
    fn close_idle(&mut self) {
        self.0.sort_by_key(|entry| std::cmp::Reverse(entry.used_at));
        let mut idle = 0;
        self.0.retain(|entry| {
            if Arc::strong_count(&entry.session) > 1 || entry.session.has_connections() {
                return true;
            }

            idle += 1;
            idle <= MAX_IDLE_SESSIONS
                && !entry.session.is_retired()
                && entry.used_at.elapsed() < IDLE_TIMEOUT
                && entry.session.status().error.is_none()
        });
    }

    /// Removes and returns all sessions.
    pub(crate) fn take(&mut self) -> Vec<Arc<Session>> {
        self.0.drain(..).map(|entry| entry.session).collect()
    }
}

#[cfg(test)]
mod tests {
    use interbot::Identity;
    use interbot_host::transport::{
        BotHandle, BoxFuture, Connection, DialTarget, Roster, Transport,
    };
    use interbot_host::{Builder, MemoryStorage};
    use tokio::sync::mpsc;

    use super::*;
    use crate::address::RelayPin;

    /// Passes on the handle of its bot.
    struct Capture(mpsc::Sender<BotHandle>);

    impl Transport for Capture {
        fn name(&self) -> &'static str {
            "capture"
        }

        fn start(&self, bot: BotHandle) {
            self.0.try_send(bot).unwrap();
        }

        fn supports(&self, _address: &str) -> bool {
            false
        }

        fn dial(&self, _target: DialTarget) -> BoxFuture<'_, io::Result<Connection>> {
            unreachable!()
        }
    }

    async fn context() -> SessionContext {
        let (sender, mut handles) = mpsc::channel(1);
        let builder = Builder::with_storage(Identity::from_seed([0; 32]), MemoryStorage::default());
        let builder = builder.transport(|_| async { Ok(Capture(sender)) });
        builder.create().start().await.unwrap();
        SessionContext {
            key: iroh::SecretKey::from_bytes(&[0; 32]),
            bot: handles.recv().await.unwrap(),
            inbound: mpsc::channel(1).0,
            changed: Arc::default(),
        }
    }

    /// Returns the terms for a relay that the scope keeps from being contacted.
    fn client(port: u16) -> RelayClient {
        let pin = Some(RelayPin::new(b"key", &Identity::from_seed([1; 32]).id()));
        let host = "127.0.0.1".into();
        RelayClient::new(RelayAddress { host, port, pin }, Scope::Public)
    }

    #[tokio::test]
    async fn flood_of_dials_opens_a_bounded_number_of_sessions() {
        let (context, mut table) = (context().await, SessionTable::default());
        let opened = (1..200).filter(|port| table.for_dial(client(*port), &context).is_ok());
        assert_eq!(opened.count(), MAX_SESSIONS);
        table.for_dial(client(1), &context).unwrap();
    }

    #[tokio::test]
    async fn session_in_use_is_closed_if_its_operator_signs_another_host_and_retired_if_removed() {
        let (context, mut table) = (context().await, SessionTable::default());
        let _leases = [1, 2].map(|port| table.for_dial(client(port), &context).unwrap().lease());
        let mut enforce = |members| {
            let mut roster = Roster::default();
            (roster.is_member, roster.members) = (true, members);
            table.enforce(&Policy::new(context.bot.id(), &[], None, &roster));
            let sessions = table.0.iter().map(|entry| &entry.session);
            Vec::from_iter(sessions.map(|it| (it.client.address.port, it.is_retired())))
        };
        let (operator, signed) = (
            Identity::from_seed([1; 32]).id(),
            client(2).address.to_string(),
        );
        assert_eq!(enforce(vec![(operator, vec![])]), [(1, false), (2, false)]);
        assert_eq!(enforce(vec![(operator, vec![signed])]), [(2, false)]);
        assert_eq!(enforce(vec![]), [(2, true)]);
    }
}
