//! Restricts the relay to members and invited applicants.
//!
//! Only an inviter knows whether its invitation is still unused, so the relay asks it. That adds no
//! dependency, because an applicant needs its inviter to be online anyway.

use std::collections::HashMap;
use std::fmt;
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

use crate::address::RelayPin;
use crate::lock;
use crate::protocol::{Purpose, Referral, bot_id};
use crate::session::Session;

/// Maximum number of connections with one key. Dead ones linger for up to 25 s.
const MAX_CONNECTIONS_PER_KEY: usize = 8;
/// Maximum number of connections of one member's applicants.
const MAX_CONNECTIONS_PER_INVITER: usize = 32;
/// Minimum time between two questions to inviters about new clients. Any non-member can cause such
/// a question by connecting, so their rate is limited.
const REFERRAL_INTERVAL: Duration = Duration::from_millis(100);
/// How long an inviter may take to respond.
const REFERRAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an inviter's confirmation is valid.
const REFERRAL_LIFETIME: Duration = Duration::from_secs(30);
/// How long after its last confirmation an applicant is disconnected if its inviter is unreachable.
const UNCONFIRMED_GRACE: Duration = Duration::from_secs(60);
/// How often the clients are compared with the members.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a bot remains connected after its removal, so that it learns of it (rule M-48).
const REMOVAL_GRACE: Duration = Duration::from_secs(5);

/// Why a client is refused or disconnected. A refused client receives the text.
#[derive(Clone, Copy, Debug)]
enum Refusal {
    NotAMember,
    InvalidInvitation,
    InvitationInUse,
    InviterUnreachable,
    TooManyConnections,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotAMember => "it is not a member",
            Self::InvalidInvitation => "its invitation has expired or was already used",
            Self::InvitationInUse => "another bot is connected with the same invitation",
            Self::InviterUnreachable => "its inviter is not connected to this relay",
            Self::TooManyConnections => "it has too many connections",
        })
    }
}

#[derive(Clone, Copy, Debug)]
struct Client {
    key: EndpointId,
    /// `None` if the client is admitted because of its key.
    referral: Option<Referral>,
    /// When the client was last found to be entitled to the relay.
    confirmed_at: Instant,
}

impl Client {
    /// Applies the `result` of a repeated check, and fails if the client is to be disconnected: it
    /// has been refused, and its last confirmation is older than the grace period for that refusal.
    fn review(&mut self, now: Instant, result: Authorisation) -> Result<(), Refusal> {
        let grace = match result {
            Ok(referral) => {
                self.referral = referral;
                self.confirmed_at = now;
                return Ok(());
            }
            Err(Refusal::InviterUnreachable) => UNCONFIRMED_GRACE,
            // The last confirmation can be one check older than the removal.
            Err(_) => REMOVAL_GRACE + CHECK_INTERVAL,
        };
        if now < self.confirmed_at + grace {
            return Ok(());
        }
        result.map(drop)
    }
}

/// The referral on which a client's admission depends, or the reason for refusing it.
type Authorisation = Result<Option<Referral>, Refusal>;

/// Why a client is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Occasion {
    /// The client is asking to be admitted.
    Connection,
    /// The client is already connected. This check does not queue with those of new clients, or a
    /// flood of non-members could delay it until the client is disconnected.
    Review,
}

#[derive(Debug)]
pub(super) struct MemberAccess {
    bot: BotHandle,
    /// The operator's own session with this relay, through which it reaches inviters.
    session: Arc<Session>,
    pin: RelayPin,
    clients: Mutex<HashMap<ConnectionId, Client>>,
    /// Held for [`REFERRAL_INTERVAL`] with each question about a new client.
    pace: AsyncMutex<()>,
}

impl MemberAccess {
    pub(super) fn new(bot: BotHandle, session: Arc<Session>, pin: RelayPin) -> Self {
        Self {
            bot,
            session,
            pin,
            clients: Mutex::default(),
            pace: AsyncMutex::default(),
        }
    }

    /// Decides whether the client with `key` may use the relay.
    async fn authorise(
        &self,
        key: &EndpointId,
        referral: Option<Referral>,
        occasion: Occasion,
    ) -> Authorisation {
        let peer = bot_id(key).map_err(|_| Refusal::NotAMember)?;
        // The operator, the members, and bots with an open application are known by their keys.
        if peer == self.bot.id() || self.bot.expects(peer, None).await {
            return Ok(None);
        }

        // Any other client needs an invitation, which only its inviter can confirm.
        let referral = referral.ok_or(Refusal::NotAMember)?;
        let is_valid = if referral.inviter == self.bot.id() {
            referral.is_valid(&self.bot, peer, &self.pin).await
        } else if self.bot.expects(referral.inviter, None).await {
            let answer = self.ask(referral, peer, occasion).await;
            answer.ok_or(Refusal::InviterUnreachable)?
        } else {
            // The alleged inviter is not a member.
            false
        };
        if !is_valid {
            return Err(Refusal::InvalidInvitation);
        }
        Ok(Some(referral))
    }

    /// Returns the inviter's answer, or `None` if there is none in time.
    async fn ask(&self, referral: Referral, applicant: BotId, occasion: Occasion) -> Option<bool> {
        let exchange = async {
            if occasion == Occasion::Connection {
                let _turn = self.pace.lock().await;
                sleep(REFERRAL_INTERVAL).await;
            }
            let connection = self.session.connect(referral.inviter, Purpose::Referral);
            referral
                .confirm(&connection.await?, applicant, &self.pin)
                .await
        };
        timeout(REFERRAL_TIMEOUT, exchange).await.ok()?.ok()
    }

    async fn admit(&self, request: &ClientRequest) -> Result<(), Refusal> {
        let key = request.endpoint_id();
        let referral = request
            .auth_token()
            .and_then(|it| Referral::from_token(&it));
        let client = Client {
            key,
            referral: self.authorise(&key, referral, Occasion::Connection).await?,
            confirmed_at: Instant::now(),
        };

        let mut clients = lock(&self.clients);
        check_limits(&client, clients.values())?;
        clients.insert(request.connection_id(), client);
        Ok(())
    }

    /// Disconnects the clients that are no longer entitled to the relay. Never returns.
    pub(super) async fn enforce(self: Arc<Self>, connected: Clients) {
        // Applicants are checked in a loop of their own, because their inviters can be slow to
        // answer, and that must not delay the disconnection of a removed member.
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
        let Client { key, referral, .. } = client;
        let result = self.authorise(&key, referral, Occasion::Review).await;

        // The client may have disconnected during the check.
        let verdict = lock(&self.clients)
            .get_mut(&id)
            .map(|it| it.review(Instant::now(), result));
        if let Some(Err(refusal)) = verdict {
            let reason = refusal.to_string();
            debug!(client = %key, reason, "disconnecting client of the relay");
            connected.disconnect(key, Some(id));
        }
    }
}

/// Checks that there is room for `new` besides the `connected` clients.
fn check_limits<'a>(
    new: &Client,
    connected: impl Iterator<Item = &'a Client>,
) -> Result<(), Refusal> {
    let mut same_key = 0;
    let mut same_inviter = 0;
    for client in connected {
        same_key += usize::from(client.key == new.key);
        if let (Some(one), Some(other)) = (client.referral, new.referral) {
            // An unused invitation is valid with any key, but admits only one at a time.
            if one == other && client.key != new.key {
                return Err(Refusal::InvitationInUse);
            }
            same_inviter += usize::from(one.inviter == other.inviter);
        }
    }

    if same_key >= MAX_CONNECTIONS_PER_KEY || same_inviter >= MAX_CONNECTIONS_PER_INVITER {
        return Err(Refusal::TooManyConnections);
    }
    Ok(())
}

impl AccessControl for MemberAccess {
    async fn on_connect(&self, request: &ClientRequest) -> Access {
        match self.admit(request).await {
            Ok(()) => Access::Allow,
            Err(refusal) => {
                let reason = refusal.to_string();
                debug!(client = %request.endpoint_id(), reason, "refusing client of the relay");
                let reason = Some(reason);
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

    fn client(key: u8, credential: Option<u8>) -> Client {
        Client {
            key: SecretKey::from_bytes(&[key; 32]).public(),
            referral: credential.map(|credential| Referral {
                inviter: Identity::from_seed([0; 32]).id(),
                credential: [credential; 32],
            }),
            confirmed_at: Instant::now(),
        }
    }

    /// Returns how many of the clients with these keys and credentials are admitted in a row.
    fn admitted(clients: impl Iterator<Item = (u8, Option<u8>)>) -> usize {
        let mut connected = Vec::new();
        for (key, credential) in clients {
            let client = client(key, credential);
            if check_limits(&client, connected.iter()).is_ok() {
                connected.push(client);
            }
        }
        connected.len()
    }

    #[test]
    fn applicant_whose_inviter_is_unreachable_expires_a_minute_after_its_last_confirmation() {
        let mut client = client(1, Some(1));
        let (start, confirmed) = (client.confirmed_at, Ok(client.referral));
        let disconnected_at = (1..1000).find(|&second| {
            let result = if second == 45 {
                confirmed
            } else {
                Err(Refusal::InviterUnreachable)
            };
            client
                .review(start + Duration::from_secs(second), result)
                .is_err()
        });
        assert_eq!(disconnected_at, Some(105));
    }

    #[test]
    fn flood_of_connections_is_bounded_by_key_invitation_and_inviter() {
        assert_eq!(admitted((0..100).map(|key| (key, None))), 100);
        assert_eq!(admitted((0..100).map(|_| (1, None))), 8);
        assert_eq!(admitted((0..100).map(|key| (key, Some(1)))), 1);
        assert_eq!(admitted((0..100).map(|key| (key, Some(key)))), 32);
    }
}
