//! A transport's access to its bot.

use std::fmt;

use interbot::api::{Warning, WarningKind};
use interbot::{BotId, Node, Now};
use tokio::sync::{mpsc, oneshot};

use super::Roster;

/// Number of messages that can wait for the node's task.
const QUEUE_LEN: usize = 64;

type Query = Box<dyn FnOnce(&Node, Now) + Send>;

/// A message from a [`BotHandle`] to the node's task.
pub(crate) enum HandleMessage {
    Query(Query),
    Warn(Warning),
    RefreshAddresses,
}

/// Lets a [`Transport`](super::Transport) ask its bot about the members, and report to its owner.
///
/// The handle does not keep the bot running.
#[derive(Clone)]
pub struct BotHandle {
    id: BotId,
    sender: mpsc::Sender<HandleMessage>,
}

impl BotHandle {
    pub(crate) fn channel(id: BotId) -> (Self, mpsc::Receiver<HandleMessage>) {
        let (sender, receiver) = mpsc::channel(QUEUE_LEN);
        (Self { id, sender }, receiver)
    }

    /// Returns the bot's id.
    #[must_use]
    pub const fn id(&self) -> BotId {
        self.id
    }

    /// Returns the members and their addresses, or `None` if the bot has stopped.
    pub async fn roster(&self) -> Option<Roster> {
        self.query(|node, _| node.roster()).await
    }

    /// Returns `true` if `peer` is a member, has an open application, or has the `credential` of an
    /// unused invitation of this bot; see [`Roster::application`].
    ///
    /// A bot that is not a member expects only its inviter, and one that has stopped nobody.
    pub async fn expects(&self, peer: BotId, credential: Option<[u8; 32]>) -> bool {
        let check = move |node: &Node, now: Now| {
            node.expects(now.wall, peer, credential.as_slice().as_flattened())
        };
        self.query(check).await.unwrap_or(false)
    }

    /// Returns the credentials of this bot's invitations that are neither used nor expired.
    pub async fn unused_invitations(&self) -> Vec<[u8; 32]> {
        let query = self.query(|node, now| node.unused_invitations(now.wall));
        query.await.unwrap_or_default()
    }

    /// Emits a warning of the kind [`WarningKind::Network`]. `message` consists of sentences for
    /// the bot's owner.
    pub async fn warn(&self, message: String) {
        self.send(HandleMessage::Warn(Warning {
            kind: WarningKind::Network,
            member: None,
            message,
        }))
        .await;
    }

    /// Makes the host call [`Transport::addresses`](super::Transport::addresses) at once.
    pub async fn refresh_addresses(&self) {
        self.send(HandleMessage::RefreshAddresses).await;
    }

    async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Node, Now) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        let respond = |node: &Node, now| drop(sender.send(query(node, now)));
        self.send(HandleMessage::Query(Box::new(respond))).await;
        result.await.ok()
    }

    /// Drops the message if the bot has stopped.
    async fn send(&self, message: HandleMessage) {
        let _ = self.sender.send(message).await;
    }
}

impl fmt::Debug for BotHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BotHandle").field(&self.id).finish()
    }
}
