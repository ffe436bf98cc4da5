//! Restricts the relay to members and invited applicants.
//!
//! Only an inviter knows whether its invitation is still unused, so the relay asks it. That adds no
//! dependency, because an applicant needs its inviter to be online anyway.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use interbot::BotId;
use interbot_host::transport::BotHandle;
use iroh::EndpointId;
use iroh_relay::server::clients::Clients;
use iroh_relay::server::{Access, AccessControl, ClientRequest, ConnectionId};
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::lock;
use crate::protocol::{Purpose, Referral, bot_id};
use crate::session::Session;

/// Maximum number of connections with one key. Dead ones linger for up to 25 s.
const MAX_CONNECTIONS_PER_KEY: usize = 8;
/// Maximum number of connections of one member's applicants.
const MAX_CONNECTIONS_PER_INVITER: usize = 32;
/// Minimum time between two questions to inviters, which non-members can cause.
const REFERRAL_INTERVAL: Duration = Duration::from_millis(100);
/// How long an inviter may take to respond.
const REFERRAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an inviter's confirmation is valid.
const REFERRAL_LIFETIME: Duration = Duration::from_secs(30);
/// How often the clients are compared with the members.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a bot remains connected after its removal, so that it learns of it (rule M-48).
const REMOVAL_GRACE: Duration = Duration::from_secs(5);

const NOT_A_MEMBER: &str = "it is not a member";
const INVALID_INVITATION: &str = "its invitation has expired or was already used";
const INVITER_UNREACHABLE: &str = "its inviter is not connected to this relay";
const TOO_MANY_CONNECTIONS: &str = "it has too many connections";

#[derive(Clone, Copy, Debug)]
struct Client {
    key: EndpointId,
    /// `None` if the client is admitted because of its key.
    referral: Option<Referral>,
    /// When the client was last found to be entitled to the relay.
    confirmed_at: Instant,
}

#[derive(Debug)]
pub(super) struct MemberAccess {
    bot: BotHandle,
    /// The operator's own session with this relay, through which it reaches inviters.
    session: Arc<Session>,
    clients: Mutex<HashMap<ConnectionId, Client>>,
    /// Held for [`REFERRAL_INTERVAL`] with each question.
    pace: AsyncMutex<()>,
}

impl MemberAccess {
    pub(super) fn new(bot: BotHandle, session: Arc<Session>) -> Self {
        Self {
            bot,
            session,
            clients: Mutex::default(),
            pace: AsyncMutex::default(),
        }
    }

    /// Returns the referral on which the admission of `key` depends, or the reason for refusing it.
    async fn authorise(
        &self,
        key: &EndpointId,
        referral: Option<Referral>,
    ) -> Result<Option<Referral>, &'static str> {
        let peer = bot_id(key).map_err(|_| NOT_A_MEMBER)?;
        if peer == self.bot.id() || self.bot.expects(peer, None).await {
            return Ok(None);
        }
        let referral = referral.ok_or(NOT_A_MEMBER)?;
        let is_valid = if referral.inviter == self.bot.id() {
            self.bot.expects(peer, Some(referral.credential)).await
        } else {
            self.bot.expects(referral.inviter, None).await
                && self.ask(referral, peer).await.ok_or(INVITER_UNREACHABLE)?
        };
        is_valid.then_some(Some(referral)).ok_or(INVALID_INVITATION)
    }

    /// Returns the inviter's answer, or `None` if there is none in time.
    async fn ask(&self, referral: Referral, applicant: BotId) -> Option<bool> {
        let exchange = async {
            let turn = self.pace.lock().await;
            sleep(REFERRAL_INTERVAL).await;
            drop(turn);
            let connection = self.session.connect(referral.inviter, Purpose::Referral);
            referral.confirm(&connection.await?, applicant).await
        };
        timeout(REFERRAL_TIMEOUT, exchange).await.ok()?.ok()
    }

    async fn admit(&self, request: &ClientRequest) -> Result<(), &'static str> {
        let key = request.endpoint_id();
        let referral = request
            .auth_token()
            .and_then(|it| Referral::from_token(&it));
        let client = Client {
            key,
            referral: self.authorise(&key, referral).await?,
            confirmed_at: Instant::now(),
        };
        let mut clients = lock(&self.clients);
        check_limits(&client, clients.values())?;
        clients.insert(request.connection_id(), client);
        Ok(())
    }

    /// Disconnects the clients that are no longer entitled to the relay. Never returns.
    pub(super) async fn enforce(self: Arc<Self>, connected: Clients) {
        // Inviters can be slow, and must not delay the checks of members.
        tokio::join!(
            self.check_clients(&connected, |client| client.referral.is_none()),
            self.check_clients(&connected, |client| {
                client.referral.is_some() && client.confirmed_at.elapsed() >= REFERRAL_LIFETIME
            }),
        );
    }

    async fn check_clients(&self, connected: &Clients, is_due: fn(&Client) -> bool) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let clients = lock(&self.clients).clone().into_iter();
            let due = clients.filter(|(_, client)| is_due(client));
            join_all(due.map(|(id, client)| self.check_client(connected, id, client))).await;
        }
    }

    async fn check_client(&self, connected: &Clients, id: ConnectionId, client: Client) {
        let referral = match self.authorise(&client.key, client.referral).await {
            Ok(referral) => referral,
            Err(INVITER_UNREACHABLE) => client.referral,
            Err(_) if client.confirmed_at.elapsed() < REMOVAL_GRACE + CHECK_INTERVAL => return,
            Err(reason) => {
                debug!(client = %client.key, reason, "disconnecting client of the relay");
                connected.disconnect(client.key, Some(id));
                return;
            }
        };
        if let Some(client) = lock(&self.clients).get_mut(&id) {
            (client.referral, client.confirmed_at) = (referral, Instant::now());
        }
    }
}

/// Checks that there is room for `new` besides the `connected` clients.
fn check_limits<'a>(
    new: &Client,
    connected: impl Iterator<Item = &'a Client>,
) -> Result<(), &'static str> {
    let (mut same_key, mut same_inviter) = (0, 0);
    for client in connected {
        same_key += usize::from(client.key == new.key);
        if let (Some(one), Some(other)) = (client.referral, new.referral) {
            // An unused invitation is valid with any key, but admits only one at a time.
            if one == other && client.key != new.key {
                return Err(INVALID_INVITATION);
            }
            same_inviter += usize::from(one.inviter == other.inviter);
        }
    }
    if same_key >= MAX_CONNECTIONS_PER_KEY || same_inviter >= MAX_CONNECTIONS_PER_INVITER {
        return Err(TOO_MANY_CONNECTIONS);
    }
    Ok(())
}

impl AccessControl for MemberAccess {
    async fn on_connect(&self, request: &ClientRequest) -> Access {
        match self.admit(request).await {
            Ok(()) => Access::Allow,
            Err(reason) => {
                debug!(client = %request.endpoint_id(), reason, "refusing client of the relay");
                let reason = Some(reason.into());
                Access::Deny { reason }
            }
        }
    }

    fn on_disconnect(&self, _key: EndpointId, connection: ConnectionId) {
        lock(&self.clients).remove(&connection);
    }
}

#[cfg(test)]
mod tests {
    use interbot::Identity;
    use iroh::SecretKey;

    use super::*;

    /// Returns how many of the clients with these keys and credentials are admitted in a row.
    fn admitted(clients: impl Iterator<Item = (u8, Option<u8>)>) -> usize {
        let mut connected = Vec::new();
        for (key, credential) in clients {
            let client = Client {
                key: SecretKey::from_bytes(&[key; 32]).public(),
                referral: credential.map(|credential| Referral {
                    inviter: Identity::from_seed([0; 32]).id(),
                    credential: [credential; 32],
                }),
                confirmed_at: Instant::now(),
            };
            if check_limits(&client, connected.iter()).is_ok() {
                connected.push(client);
            }
        }
        connected.len()
    }

    #[test]
    fn flood_of_connections_is_bounded_by_key_invitation_and_inviter() {
        assert_eq!(admitted((0..100).map(|key| (key, None))), 100);
        assert_eq!(admitted((0..100).map(|_| (1, None))), 8);
        assert_eq!(admitted((0..100).map(|key| (key, Some(1)))), 1);
        assert_eq!(admitted((0..100).map(|key| (key, Some(key)))), 32);
    }
}
