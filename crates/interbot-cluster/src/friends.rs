//! Text sessions between friends, which are bots that have added each other's public keys (G-21 to
//! G-23, G-30).
//!
//! The caller sends its address and a one-time password through the controllers, signed and then
//! encrypted to the callee. The callee dials that address and presents the password. If the dial
//! fails, the callee calls back. If that fails too, the controllers route the encrypted texts.
//!
//! Calls that cross can open one link in each direction. Both stay, because the friend may already
//! have sent texts on either.

use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;
use interbot::DecodeError;
use interbot::internal::storage;
use interbot::internal::wire::FixedReader;
use interbot::link::CloseCode;
use interbot::macros::debug;
use interbot::{BotId, LinkId, Now};

use super::directory::{address_bytes, read_address, sanitize_name};
use super::events::{ClusterError, ClusterEvent, MAX_FRIENDS};
use super::links::LinkPurpose;
use super::message::{ClusterMessage, SEALED_INFO};
use super::texts::{RESEND_INTERVAL, Segment, TextStream, Verdict};
use super::{Cluster, FRIEND_KEY_PREFIX, Timer};

/// How long a bot waits for a friend to connect after sending it a call (a connection request).
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(60);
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

type SessionId = [u8; 16];

/// The way that a text takes to a friend.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Path {
    Direct(LinkId),
    /// Through the controllers.
    Routed,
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
    /// The open paths, oldest first: none while the friends are dialling, and then either the
    /// routed one, or at most one link that each of them has dialled.
    paths: Vec<(Path, TextStream)>,
}

impl FriendSession {
    /// Returns `true` if the session currently accepts an inbound connection from the friend with
    /// its one-time password.
    pub(super) fn accepts_connection(&self) -> bool {
        !self.is_connected() && self.failures < MAX_PASSWORD_FAILURES
    }

    /// Returns the id in routed texts. It depends on both passwords, so that neither friend accepts
    /// a text or an acknowledgement from before the other one started counting anew.
    fn id(&self) -> Option<SessionId> {
        let peer_password = self.peer_password?;
        Some(core::array::from_fn(|index| {
            self.password[index] ^ peer_password[index]
        }))
    }

    fn is_connected(&self) -> bool {
        !self.paths.is_empty()
    }

    fn is_direct(&self) -> bool {
        matches!(self.paths[..], [(Path::Direct(_), _), ..])
    }

    fn stream(&mut self, path: Path) -> Option<&mut TextStream> {
        let (_, stream) = self.paths.iter_mut().find(|(open, _)| *open == path)?;
        Some(stream)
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
#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(Debug))] // It would show the passwords.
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
    /// A text or an acknowledgement in the routed session with this [id](FriendSession::id).
    Text {
        session: SessionId,
        segment: Segment,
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
            Self::Text { session, segment } => [
                &[KIND_TEXT],
                &session[..],
                &segment.acknowledged.to_be_bytes(),
                &segment.number.to_be_bytes(),
                &segment.text,
            ]
            .concat(),
        }
    }

    fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = FixedReader::new(bytes);
        let kind = r.u8()?;
        if kind == KIND_TEXT {
            let session = *r.array()?;
            let acknowledged = r.u32()?;
            let number = r.u32()?;
            // The limit on a SEALED bounds the text.
            let segment = Segment {
                acknowledged,
                number,
                text: Bytes::copy_from_slice(r.rest()),
            };
            return Ok(Self::Text { session, segment });
        }

        let address = read_address(&mut r)?;
        let password = *r.array()?;
        let number = r.u64()?;
        let accepted = r.u64()?;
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
        self.unknown_senders.remove(&key);
        self.friend_names.insert(key, sanitize_name(name));
        self.persist_friend(&key);
        Ok(())
    }

    /// Removes `key` from the friend list, and ends any session with it. Texts that it has not
    /// acknowledged are reported as [`ClusterEvent::TextUnconfirmed`], and those that still wait
    /// for it as [`ClusterEvent::TextUnsent`].
    pub fn remove_friend(&mut self, now: Now, key: &BotId) {
        self.advance_clock(now);
        if self.friends.remove(key).is_some() {
            self.friend_names.remove(key);
            self.cancel_call(*key);
            self.end_session(key);
            self.persist_friend(key);
        }
    }

    /// Sends one call to a friend with which no session is open.
    pub(super) fn request_session(&mut self, friend: BotId) -> Result<(), ClusterError> {
        match self.sessions.get(&friend) {
            // The friend may already be dialling with this password.
            Some(session) if session.accepts_connection() => {
                self.send_call(friend, session.password, None)?;
                self.set_session_timer(friend, CALL_TIMEOUT);
            }
            _ => {
                let password = self.new_password();
                self.send_call(friend, password, None)?;
                self.end_session(&friend);
                self.start_session(friend, password, None);
            }
        }
        Ok(())
    }

    /// Returns `true` if the session with `friend` has a path.
    pub(super) fn is_connected(&self, friend: &BotId) -> bool {
        self.sessions
            .get(friend)
            .is_some_and(FriendSession::is_connected)
    }

    /// Returns the texts that have been sent, and neither acknowledged nor reported as
    /// [`ClusterEvent::TextUnconfirmed`] yet, each with its recipient.
    pub fn unconfirmed_texts(&self) -> impl Iterator<Item = (&BotId, &Bytes)> {
        self.sessions.iter().flat_map(|(friend, session)| {
            let streams = session.paths.iter().map(|(_, stream)| stream);
            let texts = streams.flat_map(TextStream::unconfirmed);
            texts.map(move |text| (friend, text))
        })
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
        let friend = BotId::from_bytes_unchecked(*r.array()?);
        let sent = r.u64()?;
        let accepted = r.u64()?;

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
            paths: Vec::new(),
        };
        self.sessions.insert(friend, session);
        self.set_session_timer(friend, CALL_TIMEOUT);
    }

    fn set_session_timer(&mut self, friend: BotId, timeout: Duration) {
        self.timers
            .set(Timer::Session(friend), Some(self.now.instant + timeout));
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
        // The signature covers the recipient, which therefore cannot pass the message on to a third
        // bot as if it had been sent there.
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
        let signed = [self.own_id.as_bytes(), text].concat();
        if !self.verify(&from, "sealed", &signed, signature) {
            debug!(%from, "dropping SEALED with an invalid signature");
            return;
        }

        if !self.friends.contains_key(&from) {
            // G-23: report the sender to the application, but do not respond.
            debug!(%from, "dropping SEALED from a bot that is not a friend");
            return self.report_unknown_sender(from);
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
            Ok(FriendMessage::Text { session, segment }) => {
                self.handle_routed_text(from, session, segment)
            }
            Ok(FriendMessage::Call { number, .. }) => {
                debug!(%from, number, "dropping replayed call")
            }
            Err(DecodeError) => debug!(%from, "dropping SEALED with a malformed payload"),
        }
    }

    /// Reports a sender that is not a friend, but not the repetitions of its call.
    fn report_unknown_sender(&mut self, sender: BotId) {
        let now = self.now.instant;
        self.unknown_senders
            .retain(|_, reported_at| now.since(*reported_at) < CALL_TIMEOUT);

        if !self.unknown_senders.contains_key(&sender) && self.unknown_sender_limit.try_consume(now)
        {
            self.unknown_senders.insert(sender, now);
            self.notify(ClusterEvent::UnknownSender(sender));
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
        let session = self.sessions.get_mut(&from);
        let is_answered =
            |session: &FriendSession| !session.is_connected() && reply_to == Some(session.password);
        if reply_to.is_some() && !session.as_deref().is_some_and(is_answered) {
            debug!(%from, "dropping callback to an earlier call");
            return;
        }

        match session {
            // The friend has repeated its call.
            Some(session) if session.peer_password == Some(peer_password) => {
                session.is_callback_received |= reply_to.is_some();
                // The friend may have accepted the pending dial already, so keep it.
                if session.is_connected() || self.pending_dial(&from).is_some() {
                    return;
                }
            }
            // G-21: this call may have been delayed, so keep an open link until the friend accepts
            // the new one.
            Some(session) if !session.is_connected() || session.is_direct() => {
                session.peer_password = Some(peer_password);
                session.is_callback_received = reply_to.is_some();
                if let Some(link) = self.pending_dial(&from) {
                    self.close(link, CloseCode::Replaced);
                }
            }
            // There is no session, or a routed one, whose id depends on the old passwords.
            _ => {
                self.end_session(&from);
                let password = self.new_password();
                self.start_session(from, password, Some(peer_password));
            }
        }

        self.dial(from, address, LinkPurpose::Friend, &peer_password);
    }

    fn pending_dial(&self, friend: &BotId) -> Option<LinkId> {
        let (link, _) = self.links.iter().find(|(_, link)| {
            link.peer == *friend && link.purpose == LinkPurpose::Friend && !link.is_open
        })?;
        Some(*link)
    }

    /// Handles a newly opened link to a friend. It replaces the routed path, and an earlier link
    /// that the same side dialled.
    pub(super) fn handle_friend_link_up(&mut self, link: LinkId, friend: BotId) {
        let Some(session) = self.sessions.get_mut(&friend) else {
            return self.close(link, CloseCode::GoingAway);
        };

        let was_direct = session.is_direct();
        let is_dialled = |link| self.links.get(&link).map(|link| link.is_dialled);
        let mut paths = session.paths.iter().map(|(path, _)| *path);
        let replaced = paths.find(|path| match path {
            Path::Direct(old) => is_dialled(*old) == is_dialled(link),
            Path::Routed => true,
        });

        session
            .paths
            .push((Path::Direct(link), TextStream::default()));
        if let Some(path) = replaced {
            self.close_path(friend, path, CloseCode::Replaced);
        }

        self.timers.set(Timer::Session(friend), None);
        self.wake_call(friend);
        if !was_direct {
            self.notify(ClusterEvent::FriendConnected {
                friend,
                is_direct: true,
            });
        }
    }

    /// Handles the end of an open link to a friend.
    pub(super) fn handle_friend_link_down(&mut self, link: LinkId, friend: BotId) {
        self.close_path(friend, Path::Direct(link), CloseCode::GoingAway);
        let session = self.sessions.get(&friend);
        let Some(session) = session.filter(|session| !session.is_connected()) else {
            return;
        };

        let peer_password = session.peer_password;
        if self.pending_dial(&friend).is_some() {
            // The friend has called again. This bot's password may have been used.
            let password = self.new_password();
            self.start_session(friend, password, peer_password);
            self.notify(ClusterEvent::FriendUnreachable(friend));
        } else {
            self.lose_session(friend);
        }
    }

    /// Asks the friend to dial this bot instead or, if its dial has failed too, starts routing
    /// texts through the controllers (G-22).
    pub(super) fn handle_friend_dial_failed(&mut self, friend: BotId) {
        let session = self.sessions.get(&friend);
        let Some(session) = session.filter(|session| !session.is_connected()) else {
            return;
        };

        // G-22: only a callback proves that the friend is online and its password is current.
        let sent = if session.is_callback_received {
            self.open_routed_path(friend);
            self.send_next_text(friend, Bytes::new())
        } else {
            self.send_call(friend, session.password, session.peer_password)
        };
        if sent.is_err() {
            self.lose_session(friend);
        }
    }

    fn open_routed_path(&mut self, friend: BotId) {
        let Some(session) = self.sessions.get_mut(&friend) else {
            return;
        };
        session.paths.push((Path::Routed, TextStream::default()));
        self.wake_call(friend);
        self.set_session_timer(friend, ROUTED_IDLE_TIMEOUT);
        self.notify(ClusterEvent::FriendConnected {
            friend,
            is_direct: false,
        });
    }

    /// Sends `text` on the newest path, because an older link may lead to a friend that has
    /// restarted since.
    pub(super) fn send_next_text(
        &mut self,
        friend: BotId,
        text: Bytes,
    ) -> Result<(), ClusterError> {
        let session = self.sessions.get(&friend);
        let newest = session.and_then(|session| session.paths.last());
        let (path, stream) = newest.ok_or(ClusterError::NotConnected)?;
        let path = *path;
        let segment = stream.next_segment(text.clone());
        self.send_segment(friend, path, segment.ok_or(ClusterError::TooManyTexts)?)?;

        // Only a text that was sent uses up its number and awaits an acknowledgement.
        let now = self.now.instant;
        if let Some(stream) = self.stream(&friend, path) {
            stream.push(now, text);
        }

        if path == Path::Routed {
            self.set_session_timer(friend, ROUTED_IDLE_TIMEOUT);
        }
        if self.timers.get(Timer::Texts(friend)).is_none() {
            self.timers
                .set(Timer::Texts(friend), Some(now + RESEND_INTERVAL));
        }
        Ok(())
    }

    fn send_segment(
        &mut self,
        friend: BotId,
        path: Path,
        segment: Segment,
    ) -> Result<(), ClusterError> {
        match path {
            Path::Direct(link) => {
                self.send(link, &ClusterMessage::Text(segment));
                Ok(())
            }
            Path::Routed => {
                let session = self.sessions.get(&friend).and_then(FriendSession::id);
                let session = session.ok_or(ClusterError::NotConnected)?;
                self.send_sealed(&friend, &FriendMessage::Text { session, segment })
            }
        }
    }

    fn stream(&mut self, friend: &BotId, path: Path) -> Option<&mut TextStream> {
        self.sessions.get_mut(friend)?.stream(path)
    }

    /// Handles a text that a friend sent via the controllers. The first one tells this bot that the
    /// dials have failed in both directions.
    fn handle_routed_text(&mut self, from: BotId, id: SessionId, segment: Segment) {
        let Some(session) = self.sessions.get(&from) else {
            // G-22: this bot may have restarted, and a call ends the friend's stale session. If
            // this fails, the friend repeats the text.
            let _ = self.request_session(from);
            return;
        };
        if session.id() != Some(id) {
            debug!(%from, "dropping routed text of another session");
            return;
        }

        if !session.is_connected() {
            self.open_routed_path(from);
        }
        self.handle_segment(from, Path::Routed, segment);
    }

    /// Delivers and acknowledges the texts on `path` that are in order once `segment` has arrived.
    pub(super) fn handle_segment(&mut self, friend: BotId, path: Path, segment: Segment) {
        let now = self.now.instant;
        let Some(stream) = self.stream(&friend, path) else {
            debug!(%friend, ?path, "dropping text on a path that is not open");
            return;
        };

        let was_waiting = stream.is_waiting();
        let verdict = stream.receive(now, &segment);
        let has_texts = matches!(verdict, Verdict::Deliver(_));
        let is_last_confirmed = was_waiting && !stream.is_waiting();
        let acknowledgement = stream.acknowledgement();

        // Both friends count the idle time from a text's arrival, which an outage can delay.
        // Otherwise the recipient would go on using a session that the sender has ended.
        if path == Path::Routed && (has_texts || is_last_confirmed) {
            self.set_session_timer(friend, ROUTED_IDLE_TIMEOUT);
        }

        if let Verdict::Deliver(texts) = &verdict {
            for text in texts.iter().filter(|text| !text.is_empty()).cloned() {
                self.notify(ClusterEvent::Text { friend, text });
            }
        }

        if verdict != Verdict::Ignore {
            // If this fails, the friend repeats the text.
            let _ = self.send_segment(friend, path, acknowledgement);
        }
    }

    /// Repeats overdue routed texts, and gives up the paths on which the friend has stopped
    /// acknowledging.
    pub(super) fn handle_texts_timer(&mut self, friend: BotId) {
        let Some(session) = self.sessions.get(&friend) else {
            return;
        };

        let now = self.now.instant;
        let mut overdue = Vec::new();
        let mut timed_out = Vec::new();
        for (path, stream) in &session.paths {
            if stream.has_timed_out(now) {
                timed_out.push(*path);
            } else if stream.is_waiting() {
                self.timers
                    .set(Timer::Texts(friend), Some(now + RESEND_INTERVAL));
                if *path == Path::Routed {
                    overdue.extend(stream.overdue(now));
                }
            }
        }

        for segment in overdue {
            // If this fails, the next interval brings another attempt.
            let _ = self.send_segment(friend, Path::Routed, segment);
        }

        for path in timed_out {
            match path {
                Path::Direct(link) => self.time_out_link(link),
                Path::Routed => self.lose_session(friend),
            }
        }
    }

    /// Closes one path of a session, and reports the texts that were not acknowledged on it.
    fn close_path(&mut self, friend: BotId, path: Path, code: CloseCode) {
        let Some(session) = self.sessions.get_mut(&friend) else {
            return;
        };
        let Some(index) = session.paths.iter().position(|(open, _)| *open == path) else {
            return;
        };

        let (_, stream) = session.paths.remove(index);
        for text in stream.unconfirmed().cloned() {
            self.notify(ClusterEvent::TextUnconfirmed { friend, text });
        }
        if let Path::Direct(link) = path {
            self.close(link, code);
        }
    }

    /// Ends the session with a friend and emits [`ClusterEvent::FriendUnreachable`].
    pub(super) fn lose_session(&mut self, friend: BotId) {
        self.end_session(&friend);
        self.notify(ClusterEvent::FriendUnreachable(friend));
    }

    /// Removes the session with a friend, closes its links and reports its unacknowledged texts.
    fn end_session(&mut self, friend: &BotId) {
        while let Some(session) = self.sessions.get(friend)
            && let Some((path, _)) = session.paths.first()
        {
            self.close_path(*friend, *path, CloseCode::GoingAway);
        }
        if let Some(link) = self.pending_dial(friend) {
            self.close(link, CloseCode::GoingAway);
        }

        self.sessions.remove(friend);
        self.timers.set(Timer::Session(*friend), None);
        self.timers.set(Timer::Texts(*friend), None);
    }
}
