//! Text sessions between friends, which are bots that have added each other's public keys (G-21 to
//! G-23, G-30).
//!
//! The caller sends its address and a one-time password through the controllers, signed and then
//! encrypted to the callee. The callee dials that address and presents the password. If the dial
//! fails, the callee calls back. If that fails too, the controllers route the encrypted texts.

use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;
use interbot::internal::protocol::link::CloseCode;
use interbot::internal::storage;
use interbot::internal::util::replay_window::ReplayWindow;
use interbot::internal::wire::{DecodeError, FixedReader};
use interbot::macros::debug;
use interbot::{BotId, LinkId, Now};

use super::directory::{address_bytes, read_address, sanitize_name};
use super::events::{ClusterError, ClusterEvent, MAX_FRIENDS};
use super::links::LinkPurpose;
use super::message::{ClusterMessage, MAX_TEXT_LEN, SEALED_INFO};
use super::{Cluster, FRIEND_KEY_PREFIX, Timer};

/// How long a bot waits for a friend to connect after sending it a call (a connection request).
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Idle timeout of a messaging session between two bots that is relayed by the cluster controllers
/// instead of using a direct link.
const ROUTED_IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Number of times that a friend may present a wrong one-time password before this bot's pending
/// connection request to it becomes invalid.
const MAX_PASSWORD_FAILURES: u8 = 3;
/// The amount by which the anti-replay sequence number of outgoing connection requests is increased
/// after a restart. It skips numbers that were used but then lost in a crash or a storage rollback
/// (G-30).
const RESTART_NUMBER_GAP: u64 = 1 << 16;

/// A one-time password that a bot sends to a friend in a connection request, and that the friend
/// presents in the handshake when it connects.
type Password = [u8; 16];

/// How the texts of a session with a friend are transported.
#[derive(Debug, PartialEq)]
enum SessionState {
    /// The messaging session with a friend has no link yet, and waits until one of the two bots
    /// succeeds in dialling the other.
    Waiting,
    /// The session's text messages travel over this direct link to the friend.
    Direct(LinkId),
    /// The session's text messages are routed through the cluster controllers. `sent` is the last
    /// outgoing sequence number, and `accepted` is the replay window for incoming ones.
    Routed { sent: u32, accepted: ReplayWindow },
}

/// A pending or established text messaging session with a bot on the friend list.
pub(super) struct FriendSession {
    /// The one-time password that the friend must present when it connects to this bot. Each
    /// connection request has a new one.
    pub(super) password: Password,
    /// The number of wrong one-time passwords that the friend has presented in this session.
    pub(super) failures: u8,
    /// The one-time password that this bot presents when it connects to the friend.
    peer_password: Option<Password>,
    /// Whether the one-time password for connecting to the friend arrived in reply to this bot's
    /// current connection request. If not, the password may come from an old, delayed request and
    /// be stale.
    is_callback_received: bool,
    state: SessionState,
}

impl FriendSession {
    /// Returns `true` if the session currently accepts an inbound connection from the friend with
    /// its one-time password.
    pub(super) fn accepts_connection(&self) -> bool {
        self.state == SessionState::Waiting && self.failures < MAX_PASSWORD_FAILURES
    }
}

/// The sequence numbers of the latest calls (connection requests) sent to and accepted from a
/// friend. They increase strictly, which prevents replay (G-30).
#[derive(Clone, Copy, Default)]
pub(super) struct CallNumbers {
    sent: u64,
    accepted: u64,
}

/// The plaintext of an end-to-end encrypted (SEALED) message between friends, without the sender's
/// id and signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FriendMessage {
    /// A connection request, which asks the recipient to dial the sender at `address` and to
    /// present the one-time `password`.
    ///
    /// `accepted` is the sequence number of the latest request that the sender accepted from the
    /// recipient. If this request answers one from the recipient, `reply_to` is that request's
    /// password.
    Call {
        address: SocketAddr,
        password: Password,
        number: u64,
        accepted: u64,
        reply_to: Option<Password>,
    },
    /// A text message that the cluster controllers relay between two friends. It carries the
    /// recipient's session password, and an anti-replay sequence number that starts at 1.
    Text {
        password: Password,
        number: u32,
        text: Bytes,
    },
}

// The first byte of an encoded `FriendMessage`.
const KIND_CALL: u8 = 1;
const KIND_CALLBACK: u8 = 2;
const KIND_TEXT: u8 = 3;

impl FriendMessage {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Call {
                address,
                password,
                number,
                accepted,
                reply_to,
            } => {
                let (kind, reply_to) = reply_to
                    .as_ref()
                    .map_or((KIND_CALL, &[][..]), |reply_to| (KIND_CALLBACK, reply_to));
                let numbers = [number.to_be_bytes(), accepted.to_be_bytes()].concat();
                [
                    &[kind],
                    &address_bytes(address)[..],
                    password,
                    &numbers,
                    reply_to,
                ]
                .concat()
            }
            Self::Text {
                password,
                number,
                text,
            } => [&[KIND_TEXT], &password[..], &number.to_be_bytes(), text].concat(),
        }
    }

    fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = FixedReader::new(bytes);
        let kind = r.u8()?;
        if kind == KIND_TEXT {
            let (password, number, text) = (*r.array()?, r.u32()?, r.rest());
            let text = Bytes::copy_from_slice(&text[..text.len().min(MAX_TEXT_LEN)]);
            return Ok(Self::Text {
                password,
                number,
                text,
            });
        }
        let (address, password, number, accepted) =
            (read_address(&mut r)?, *r.array()?, r.u64()?, r.u64()?);
        let reply_to = match kind {
            KIND_CALL => None,
            KIND_CALLBACK => Some(*r.array()?),
            _ => return Err(DecodeError),
        };
        r.end()?;
        Ok(Self::Call {
            address,
            password,
            number,
            accepted,
            reply_to,
        })
    }
}

impl Cluster {
    /// Adds the public key `key` to the persistent friend list, so that this bot can send
    /// connection requests to that bot and accepts requests from it.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError::InvalidFriend`] if the list is full or `key` is this bot's own.
    pub fn add_friend(&mut self, now: Now, key: BotId) -> Result<(), ClusterError> {
        self.add_named_friend(now, key, "")
    }

    /// Like [`add_friend`](Self::add_friend), but also stores a name for the friend, or replaces
    /// it. Only its first [`MAX_NAME_LEN`](crate::MAX_NAME_LEN) ASCII letters and digits are kept.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError::InvalidFriend`] if the list is full or `key` is this bot's own.
    pub fn add_named_friend(
        &mut self,
        now: Now,
        key: BotId,
        name: &str,
    ) -> Result<(), ClusterError> {
        self.advance_clock(now);
        let is_full = self.friends.len() >= MAX_FRIENDS && !self.friends.contains_key(&key);
        if is_full || key == self.own_id {
            return Err(ClusterError::InvalidFriend);
        }
        self.friends.entry(key).or_default();
        self.friend_names.insert(key, sanitize_name(name));
        self.persist_friend(&key);
        Ok(())
    }

    /// Removes `key` from the friend list, and ends any session with it.
    pub fn remove_friend(&mut self, now: Now, key: &BotId) {
        self.advance_clock(now);
        if self.friends.remove(key).is_some() {
            self.friend_names.remove(key);
            self.end_session(key);
            self.persist_friend(key);
        }
    }

    /// Asks a friend anywhere in the network to open a text session. Does nothing if a direct link
    /// is already open.
    ///
    /// The result is reported as [`ClusterEvent::FriendConnected`] or
    /// [`ClusterEvent::FriendUnreachable`].
    ///
    /// # Errors
    ///
    /// - [`ClusterError::InvalidFriend`] if `friend` is not on the friend list.
    /// - [`ClusterError::NoController`] if this bot has no link to a controller.
    /// - [`ClusterError::RateLimited`] if this bot sends too much via its controller.
    pub fn call(&mut self, now: Now, friend: BotId) -> Result<(), ClusterError> {
        self.advance_clock(now);
        if !self.is_direct(&friend) {
            let password = self.new_password();
            self.send_call(friend, password, None)?;
            self.start_session(friend, password, None);
        }
        self.drive();
        Ok(())
    }

    /// Sends `text` to a [connected](ClusterEvent::FriendConnected) friend.
    ///
    /// # Errors
    ///
    /// - [`ClusterError::TextTooLong`] if `text` exceeds [`MAX_TEXT_LEN`] bytes.
    /// - [`ClusterError::NotConnected`] if there is no session with `friend`.
    /// - [`ClusterError::NoController`] or [`ClusterError::RateLimited`] if the session is routed
    ///   and the controller cannot be used now.
    pub fn send_text(&mut self, now: Now, friend: &BotId, text: &[u8]) -> Result<(), ClusterError> {
        self.advance_clock(now);
        if text.len() > MAX_TEXT_LEN {
            return Err(ClusterError::TextTooLong);
        }
        let text = Bytes::copy_from_slice(text);
        let session = self
            .sessions
            .get_mut(friend)
            .ok_or(ClusterError::NotConnected)?;
        match (&mut session.state, session.peer_password) {
            (&mut SessionState::Direct(link), _) => self.send(link, &ClusterMessage::Text(text)),
            (SessionState::Routed { sent, .. }, Some(password)) => {
                *sent += 1;
                let number = *sent;
                self.send_sealed(
                    friend,
                    &FriendMessage::Text {
                        password,
                        number,
                        text,
                    },
                )?;
            }
            _ => return Err(ClusterError::NotConnected),
        }
        self.drive();
        Ok(())
    }

    /// Returns the keys on the friend list.
    pub fn friends(&self) -> impl Iterator<Item = &BotId> {
        self.friends.keys()
    }

    /// Returns the name under which `friend` was added, or `None` if it is not a friend.
    #[must_use]
    pub fn friend_name(&self, friend: &BotId) -> Option<&str> {
        self.friend_names.get(friend).map(String::as_str)
    }

    /// Generates a random one-time password, which lets a friend or the voters in a public key
    /// lookup connect to this bot.
    pub(super) fn new_password(&mut self) -> Password {
        *self
            .random
            .secret()
            .first_chunk()
            .expect("a secret has 32 bytes")
    }

    /// Persists the anti-replay counters for the connection requests exchanged with a friend, or
    /// deletes them from storage if that bot is no longer on the friend list.
    fn persist_friend(&mut self, friend: &BotId) {
        let key = storage::item_key(FRIEND_KEY_PREFIX, friend.as_bytes());
        let value = self
            .friends
            .get(friend)
            .map(|CallNumbers { sent, accepted }| {
                let body = [
                    &friend.as_bytes()[..],
                    &sent.to_be_bytes(),
                    &accepted.to_be_bytes(),
                    self.friend_name(friend).unwrap_or_default().as_bytes(),
                ]
                .concat();
                storage::encode_item(&self.own_id, &key, &body)
            });
        self.persist(key, value.unwrap_or_default());
    }

    /// Restores one entry of the friend list, with its anti-replay counters, from the body of its
    /// storage item.
    pub(super) fn restore_friend(&mut self, body: &[u8]) -> Result<(), DecodeError> {
        let mut r = FixedReader::new(body);
        let (friend, sent, accepted) =
            (BotId::from_bytes_unchecked(*r.array()?), r.u64()?, r.u64()?);
        self.friend_names
            .insert(friend, sanitize_name(&String::from_utf8_lossy(r.rest())));
        self.friends.insert(
            friend,
            CallNumbers {
                sent: sent.saturating_add(RESTART_NUMBER_GAP),
                accepted,
            },
        );
        Ok(())
    }

    /// Creates the state of a messaging session with a friend, before any link exists.
    /// `peer_password` is the friend's one-time password if the friend initiated the session, and
    /// `None` if this bot did.
    fn start_session(
        &mut self,
        friend: BotId,
        password: Password,
        peer_password: Option<Password>,
    ) {
        let session = FriendSession {
            password,
            failures: 0,
            peer_password,
            is_callback_received: false,
            state: SessionState::Waiting,
        };
        self.sessions.insert(friend, session);
        self.timers.set(
            Timer::Session(friend),
            Some(self.now.instant + CALL_TIMEOUT),
        );
    }

    /// Sends a friend a connection request that asks it to dial this bot: either an initial request
    /// (a call), or one in reply to the friend's own request (a callback).
    ///
    /// The request's anti-replay sequence number increases even if the wall clock goes back. It is
    /// never less than the wall clock time, so that it exceeds earlier numbers even after a loss of
    /// state (G-30).
    fn send_call(
        &mut self,
        friend: BotId,
        password: Password,
        reply_to: Option<Password>,
    ) -> Result<(), ClusterError> {
        let CallNumbers { sent, accepted } = *self
            .friends
            .get(&friend)
            .ok_or(ClusterError::InvalidFriend)?;
        let address = self.address.ok_or(ClusterError::NoController)?;
        let number = self.now.wall.0.max(sent.saturating_add(1));
        self.send_sealed(
            &friend,
            &FriendMessage::Call {
                address,
                password,
                number,
                accepted,
                reply_to,
            },
        )?;
        self.friends.insert(
            friend,
            CallNumbers {
                sent: number,
                accepted,
            },
        );
        self.persist_friend(&friend);
        Ok(())
    }

    /// Signs `message`, encrypts it to `friend`, and sends it via the controller.
    fn send_sealed(&mut self, friend: &BotId, message: &FriendMessage) -> Result<(), ClusterError> {
        let text = [&self.own_id.as_bytes()[..], &message.to_bytes()].concat();
        let signature = self.sign("sealed", &[friend.as_bytes(), &text[..]].concat());
        let text = [&text[..], &signature].concat();
        let sealed =
            self.crypto
                .hpke_seal(friend.as_bytes(), SEALED_INFO, &text, &self.random.secret());
        let sealed = sealed.ok_or(ClusterError::InvalidFriend)?.into();
        self.send_via_controller(&ClusterMessage::Sealed {
            to: *friend,
            sealed,
        })
    }

    /// Handles an end-to-end encrypted (SEALED) message addressed to this bot. Drops the message
    /// unless it decrypts and its signature names this bot as the recipient.
    pub(super) fn handle_sealed(&mut self, sealed: &[u8]) {
        let Some(text) = self
            .crypto
            .hpke_open(self.identity.seed(), SEALED_INFO, sealed)
        else {
            debug!("dropping SEALED that does not decrypt");
            return;
        };
        let Some((text, signature)) = text.split_last_chunk() else {
            debug!("dropping SEALED without a signature");
            return;
        };
        let Some((from, message)) = text.split_first_chunk() else {
            debug!("dropping SEALED without a sender");
            return;
        };
        let from = BotId::from_bytes_unchecked(*from);
        if !self.verify(
            &from,
            "sealed",
            &[self.own_id.as_bytes(), text].concat(),
            signature,
        ) {
            debug!(%from, "dropping SEALED with an invalid signature");
            return;
        }
        if !self.friends.contains_key(&from) {
            // G-23: report the sender to the application, but do not respond.
            debug!(%from, "dropping SEALED from a bot that is not a friend");
            if self.unknown_sender_limit.try_consume(self.now.instant) {
                self.notify(ClusterEvent::UnknownSender(from));
            }
            return;
        }
        match FriendMessage::read(message) {
            Ok(FriendMessage::Call {
                address,
                password,
                number,
                accepted,
                reply_to,
            }) if self.accept_call_number(&from, number, accepted) => {
                self.handle_call(from, address, password, reply_to);
            }
            Ok(FriendMessage::Text {
                password,
                number,
                text,
            }) => self.handle_routed_text(from, password, number, text),
            Ok(FriendMessage::Call { number, .. }) => {
                debug!(%from, number, "dropping replayed call")
            }
            Err(DecodeError) => debug!(%from, "dropping SEALED with a malformed payload"),
        }
    }

    /// Records the sequence number of a friend's connection request. Returns `false` if the request
    /// is a replay (G-30).
    ///
    /// Also raises this bot's own outgoing sequence number to `peer_accepted`, the latest one that
    /// the friend has seen, in case this bot has lost state.
    fn accept_call_number(&mut self, from: &BotId, number: u64, peer_accepted: u64) -> bool {
        let Some(numbers) = self
            .friends
            .get_mut(from)
            .filter(|numbers| numbers.accepted < number)
        else {
            return false;
        };
        *numbers = CallNumbers {
            sent: numbers.sent.max(peer_accepted),
            accepted: number,
        };
        self.persist_friend(from);
        true
    }

    /// Handles a friend's connection request (a call or callback) by dialling the friend.
    fn handle_call(
        &mut self,
        from: BotId,
        address: SocketAddr,
        peer_password: Password,
        reply_to: Option<Password>,
    ) {
        let is_direct = self.is_direct(&from);
        let waiting = self
            .sessions
            .get_mut(&from)
            .filter(|session| session.state == SessionState::Waiting);
        match (waiting, reply_to) {
            (Some(session), reply_to)
                if reply_to.is_none_or(|reply_to| reply_to == session.password) =>
            {
                session.peer_password = Some(peer_password);
                session.is_callback_received = reply_to.is_some();
            }
            (_, Some(_)) => {
                debug!(%from, "dropping callback to an earlier call");
                return;
            }
            // G-21: this call may have been delayed, so keep the open link until the friend accepts
            // the new one.
            (_, None) if is_direct => {}
            (_, None) => {
                self.end_session(&from);
                let password = self.new_password();
                self.start_session(from, password, Some(peer_password));
            }
        }
        self.dial(from, address, LinkPurpose::Friend, &peer_password);
    }

    fn is_direct(&self, friend: &BotId) -> bool {
        self.sessions
            .get(friend)
            .is_some_and(|session| matches!(session.state, SessionState::Direct(_)))
    }

    /// Handles a newly opened, authenticated link to a bot on the friend list, replacing any
    /// earlier link to that bot.
    pub(super) fn handle_friend_link_up(&mut self, link: LinkId, friend: BotId) {
        let Some(session) = self.sessions.get_mut(&friend) else {
            return self.close(link, CloseCode::GoingAway);
        };
        if let SessionState::Direct(old) =
            core::mem::replace(&mut session.state, SessionState::Direct(link))
        {
            self.close(old, CloseCode::Replaced);
        }
        self.timers.set(Timer::Session(friend), None);
        self.notify(ClusterEvent::FriendConnected {
            friend,
            is_direct: true,
        });
    }

    /// Handles a closed link or a failed dial to a friend.
    ///
    /// After a failed dial, this bot asks the friend to dial it instead. If dials have failed in
    /// both directions, messages are relayed by the cluster controllers (G-22).
    pub(super) fn handle_friend_link_down(&mut self, friend: BotId) {
        let has_other_link = self.links.values().any(|link_state| {
            link_state.peer == friend && link_state.purpose == LinkPurpose::Friend
        });
        if has_other_link {
            return;
        }
        if self.is_direct(&friend) {
            return self.lose_session(friend);
        }
        let Some(session) = self.sessions.get_mut(&friend) else {
            return;
        };
        let (Some(peer_password), password, SessionState::Waiting) =
            (session.peer_password, session.password, &session.state)
        else {
            return;
        };
        // G-22: only a callback proves that the friend is online and its password is current.
        let sent = if session.is_callback_received {
            session.state = SessionState::Routed {
                sent: 1,
                accepted: ReplayWindow::default(),
            };
            self.timers.set(
                Timer::Session(friend),
                Some(self.now.instant + ROUTED_IDLE_TIMEOUT),
            );
            self.notify(ClusterEvent::FriendConnected {
                friend,
                is_direct: false,
            });
            self.send_sealed(
                &friend,
                &FriendMessage::Text {
                    password: peer_password,
                    number: 1,
                    text: Bytes::new(),
                },
            )
        } else {
            self.send_call(friend, password, Some(peer_password))
        };
        if sent.is_err() {
            self.lose_session(friend);
        }
    }

    /// Handles a text message that a friend sent via the cluster controllers. The friend's first
    /// such message is empty, and signals that it has fallen back to relaying because no direct
    /// link could be opened.
    fn handle_routed_text(&mut self, from: BotId, password: Password, number: u32, text: Bytes) {
        let Some(session) = self
            .sessions
            .get_mut(&from)
            .filter(|session| session.password == password)
        else {
            debug!(%from, "dropping routed text with a wrong password");
            return;
        };
        if session.state == SessionState::Waiting {
            session.state = SessionState::Routed {
                sent: 0,
                accepted: ReplayWindow::default(),
            };
            self.notify(ClusterEvent::FriendConnected {
                friend: from,
                is_direct: false,
            });
        }
        let Some(FriendSession {
            state: SessionState::Routed { accepted, .. },
            ..
        }) = self.sessions.get_mut(&from)
        else {
            debug!(%from, "dropping routed text because the session is direct");
            return;
        };
        if accepted.insert(number.into()) {
            self.timers.set(
                Timer::Session(from),
                Some(self.now.instant + ROUTED_IDLE_TIMEOUT),
            );
            self.handle_text(from, text);
        } else {
            debug!(%from, number, "dropping replayed routed text");
        }
    }

    /// Delivers a friend's text to the application, unless it is empty.
    pub(super) fn handle_text(&mut self, friend: BotId, text: Bytes) {
        if !text.is_empty() {
            self.notify(ClusterEvent::Text { friend, text });
        }
    }

    /// Ends the session with a friend and emits [`ClusterEvent::FriendUnreachable`].
    pub(super) fn lose_session(&mut self, friend: BotId) {
        self.end_session(&friend);
        self.notify(ClusterEvent::FriendUnreachable(friend));
    }

    /// Removes the session with a friend and closes its link, without emitting an event.
    fn end_session(&mut self, friend: &BotId) {
        self.timers.set(Timer::Session(*friend), None);
        if let Some(FriendSession {
            state: SessionState::Direct(link),
            ..
        }) = self.sessions.remove(friend)
        {
            self.close(link, CloseCode::GoingAway);
        }
    }
}
