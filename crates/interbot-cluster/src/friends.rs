//! Friends talk to each other. One calls, with an address and a password that are sealed to the other, and the other connects; where neither
//! can reach the other, the controllers carry what they say.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;

use super::directory::{address_bytes, read_address};
use super::events::{ClusterError, ClusterEvent, MAX_FRIENDS};
use super::links::LinkPurpose;
use super::message::{ClusterMessage, MAX_TEXT_LEN};
use super::{Cluster, FRIEND_KEY_PREFIX, Timer};
use interbot::BotId;
use interbot::LinkId;
use interbot::Now;
use interbot::crypto;
use interbot::protocol::link::CloseCode;
use interbot::storage;
use interbot::util::replay_window::ReplayWindow;
use interbot::wire::{DecodeError, FixedReader};

/// How long a call waits for its answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a friend may say nothing whom only the controllers reach.
const ROUTED_IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Wrong passwords of a friend before its call is void.
const MAX_PASSWORD_FAILURES: u8 = 3;
/// So many calls may have left that were not written down: the bot crashed, or has an old copy of its records.
const RESTART_NUMBER_GAP: u64 = 1 << 16;

/// What a friend has to show that comes.
type Password = [u8; 16];

#[derive(Debug, PartialEq)]
enum SessionState {
    /// The friend may come.
    Waiting,
    Direct(LinkId),
    /// How many texts were sent, and which ones came.
    Routed {
        sent: u32,
        accepted: ReplayWindow,
    },
}

/// A friend that is called, or talked to.
pub(super) struct FriendSession {
    /// What the friend has to show. Each call has another.
    pub(super) password: Password,
    pub(super) failures: u8,
    /// The friend's own.
    peer_password: Option<Password>,
    /// Whether that came as the answer to this call. Else it may be an old one, and worth nothing.
    is_callback_received: bool,
    state: SessionState,
}

impl FriendSession {
    /// Whether the friend may connect now.
    pub(super) fn accepts_connection(&self) -> bool {
        self.state == SessionState::Waiting && self.failures < MAX_PASSWORD_FAILURES
    }
}

/// The numbers of the last calls to a friend and from it. Each call has a greater one, so that none counts twice.
#[derive(Clone, Copy, Default)]
pub(super) struct CallNumbers {
    sent: u64,
    accepted: u64,
}

/// What a parcel holds: its author ‖ its kind ‖ this ‖ the author's signature, under which its receiver stands, too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FriendMessage {
    /// Connect to this address and show this password. `taken` is the number of the receiver's last call that its author took, and `answers`
    /// the password of the call to which this is the answer.
    Call {
        address: SocketAddr,
        password: Password,
        number: u64,
        accepted: u64,
        reply_to: Option<Password>,
    },
    /// The receiver's password, a number from 1 on, and what is said.
    Text {
        password: Password,
        number: u32,
        text: Bytes,
    },
}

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
            let text = Bytes::copy_from_slice(
                text.get(..text.len().min(MAX_TEXT_LEN)).unwrap_or_default(),
            );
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
    // ---- what the host wishes ----

    /// Keeps somebody's key for good: it may call this bot, and be called.
    ///
    /// # Errors
    /// [`ClusterError::InvalidFriend`].
    pub fn add_friend(&mut self, now: Now, key: BotId) -> Result<(), ClusterError> {
        self.advance_clock(now);
        if self.friends.len() >= MAX_FRIENDS || key == self.own_id {
            return Err(ClusterError::InvalidFriend);
        }
        self.friends.entry(key).or_default();
        self.persist_friend(&key);
        Ok(())
    }

    /// Forgets a friend's key, and ends what is said.
    pub fn remove_friend(&mut self, now: Now, key: &BotId) {
        self.advance_clock(now);
        if self.friends.remove(key).is_some() {
            self.end_session(key);
            self.persist_friend(key);
        }
    }

    /// Calls a friend, wherever it is. [`ClusterEvent::FriendConnected`] or [`ClusterEvent::Lost`] says what came of it.
    ///
    /// # Errors
    /// [`ClusterError::InvalidFriend`], [`ClusterError::NoController`], [`ClusterError::RateLimited`].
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

    /// Says something to a friend that was [reached](ClusterEvent::FriendConnected).
    ///
    /// # Errors
    /// [`ClusterError::NotConnected`], [`ClusterError::TooLong`], [`ClusterError::NoController`], [`ClusterError::RateLimited`].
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

    /// The friends.
    pub fn friends(&self) -> impl Iterator<Item = &BotId> {
        self.friends.keys()
    }

    // ---- calls ----

    pub(super) fn new_password(&mut self) -> Password {
        *self
            .random
            .secret()
            .first_chunk()
            .expect("a secret has 32 bytes")
    }

    /// Writes a friend down, or that it is none any more.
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
                ]
                .concat();
                storage::encode_item(&self.own_id, &key, &body)
            });
        self.persist(key, value.unwrap_or_default());
    }

    /// Goes on with a friend that was written down.
    pub(super) fn restore_friend(&mut self, body: &[u8]) -> Result<(), DecodeError> {
        let mut r = FixedReader::new(body);
        let (friend, sent, accepted) =
            (BotId::from_bytes_unchecked(*r.array()?), r.u64()?, r.u64()?);
        self.friends.insert(
            friend,
            CallNumbers {
                sent: sent.saturating_add(RESTART_NUMBER_GAP),
                accepted,
            },
        );
        Ok(())
    }

    /// `theirs` is the password of a friend that called; without one this bot called.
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

    /// Tells a friend where to connect, and what to show there. The number grows whatever this bot's clock says; by its clock it goes on
    /// above the old ones when it lost its records.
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

    /// Signs a letter, seals it, and sends it on its way.
    fn send_sealed(&mut self, friend: &BotId, message: &FriendMessage) -> Result<(), ClusterError> {
        let text = [&self.own_id.as_bytes()[..], &message.to_bytes()].concat();
        let signature = self.sign("letter", &[friend.as_bytes(), &text[..]].concat());
        let text = [&text[..], &signature].concat();
        let sealed = crypto::seal(&*self.crypto, &mut self.random, friend.as_bytes(), &text);
        let sealed = sealed.ok_or(ClusterError::InvalidFriend)?.into();
        self.send_via_controller(&ClusterMessage::Sealed {
            to: *friend,
            sealed,
        })
    }

    /// A parcel for this bot came. What cannot be read, or was not signed for it, is nothing.
    pub(super) fn handle_sealed(&mut self, sealed: &[u8]) {
        let Some(text) = crypto::open(&*self.crypto, self.identity.seed(), sealed) else {
            return;
        };
        let Some((text, signature)) = text.split_last_chunk() else {
            return;
        };
        let Some((from, message)) = text.split_first_chunk() else {
            return;
        };
        let from = BotId::from_bytes_unchecked(*from);
        if !self.verify(
            &from,
            "letter",
            &[self.own_id.as_bytes(), text].concat(),
            signature,
        ) {
            return;
        }
        if !self.friends.contains_key(&from) {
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
            _ => {}
        }
    }

    /// Whether this is no old call of a friend that somebody sends again. The friend says which one it took last: this bot's next one is above
    /// that, whatever it forgot.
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

    /// A friend calls: this bot connects to it.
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
                (session.peer_password, session.is_callback_received) =
                    (Some(peer_password), reply_to.is_some());
            }
            // An answer to an older call is worth nothing.
            (_, Some(_)) => return,
            // This may be one that was on its way for long: the talk goes on until the friend lets this bot in.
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

    /// A link with a friend is open: each has shown that it is who the other called.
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

    /// A friend's link is closed, or could not be opened. Then the friend is asked to try, and if that fails too, the controllers carry
    /// what is said.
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

    /// The controllers bring what a friend says. The first one is empty, and tells that there is no other way.
    fn handle_routed_text(&mut self, from: BotId, password: Password, number: u32, text: Bytes) {
        let Some(session) = self
            .sessions
            .get_mut(&from)
            .filter(|session| session.password == password)
        else {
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
            return;
        };
        if accepted.insert(number.into()) {
            self.timers.set(
                Timer::Session(from),
                Some(self.now.instant + ROUTED_IDLE_TIMEOUT),
            );
            self.handle_text(from, text);
        }
    }

    pub(super) fn handle_text(&mut self, friend: BotId, text: Bytes) {
        if !text.is_empty() {
            self.notify(ClusterEvent::Text { friend, text });
        }
    }

    /// A friend did not come, or is gone.
    pub(super) fn lose_session(&mut self, friend: BotId) {
        self.end_session(&friend);
        self.notify(ClusterEvent::FriendUnreachable(friend));
    }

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
