//! Friends talk to each other. One calls, with an address and a password that are sealed to the other, and the other connects; where neither
//! can reach the other, the controllers carry what they say.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;

use super::directory::{address_bytes, read_address};
use super::events::{ClusterError, ClusterEvent, MAX_FRIENDS};
use super::links::LinkErrand;
use super::message::{ClusterMessage, MAX_TEXT};
use super::{Cluster, FRIEND, Timer};
use interbot::BotId;
use interbot::LinkId;
use interbot::Now;
use interbot::crypto;
use interbot::protocol::link::Code;
use interbot::storage;
use interbot::util::replay_window::SeenWindow;
use interbot::wire::{FixedReader, LayoutError};

/// How long a call waits for its answer.
const CALL: Duration = Duration::from_secs(60);
/// How long a friend may say nothing whom only the controllers reach.
const CARRIED: Duration = Duration::from_secs(600);
/// Wrong passwords of a friend before its call is void.
const MAX_FAILURES: u8 = 3;
/// So many calls may have left that were not written down: the bot crashed, or has an old copy of its records.
const FORGOTTEN: u64 = 1 << 16;

/// What a friend has to show that comes.
type Password = [u8; 16];

#[derive(Debug, PartialEq)]
enum TalkStage {
    /// The friend may come.
    Waiting,
    Direct(LinkId),
    /// How many texts were sent, and which ones came.
    Carried {
        sent: u32,
        taken: SeenWindow,
    },
}

/// A friend that is called, or talked to.
pub(super) struct Talk {
    /// What the friend has to show. Each call has another.
    pub(super) password: Password,
    pub(super) failures: u8,
    /// The friend's own.
    theirs: Option<Password>,
    /// Whether that came as the answer to this call. Else it may be an old one, and worth nothing.
    is_answered: bool,
    stage: TalkStage,
}

impl Talk {
    /// Whether the friend may connect now.
    pub(super) fn may_come(&self) -> bool {
        self.stage == TalkStage::Waiting && self.failures < MAX_FAILURES
    }
}

/// The numbers of the last calls to a friend and from it. Each call has a greater one, so that none counts twice.
#[derive(Clone, Copy, Default)]
pub(super) struct LastCalls {
    sent: u64,
    taken: u64,
}

/// What a parcel holds: its author ‖ its kind ‖ this ‖ the author's signature, under which its receiver stands, too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SealedNote {
    /// Connect to this address and show this password. `taken` is the number of the receiver's last call that its author took, and `answers`
    /// the password of the call to which this is the answer.
    Call {
        address: SocketAddr,
        password: Password,
        number: u64,
        taken: u64,
        answers: Option<Password>,
    },
    /// The receiver's password, a number from 1 on, and what is said.
    Text {
        password: Password,
        number: u32,
        text: Bytes,
    },
}

const CALLS: u8 = 1;
const ANSWERS: u8 = 2;
const SAYS: u8 = 3;

impl SealedNote {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Call {
                address,
                password,
                number,
                taken,
                answers,
            } => {
                let (kind, answers) = answers
                    .as_ref()
                    .map_or((CALLS, &[][..]), |answers| (ANSWERS, answers));
                let numbers = [number.to_be_bytes(), taken.to_be_bytes()].concat();
                [
                    &[kind],
                    &address_bytes(address)[..],
                    password,
                    &numbers,
                    answers,
                ]
                .concat()
            }
            Self::Text {
                password,
                number,
                text,
            } => [&[SAYS], &password[..], &number.to_be_bytes(), text].concat(),
        }
    }

    fn read(bytes: &[u8]) -> Result<Self, LayoutError> {
        let mut r = FixedReader::new(bytes);
        let kind = r.u8()?;
        if kind == SAYS {
            let (password, number, text) = (*r.array()?, r.u32()?, r.rest());
            let text =
                Bytes::copy_from_slice(text.get(..text.len().min(MAX_TEXT)).unwrap_or_default());
            return Ok(Self::Text {
                password,
                number,
                text,
            });
        }
        let (address, password, number, taken) =
            (read_address(&mut r)?, *r.array()?, r.u64()?, r.u64()?);
        let answers = match kind {
            CALLS => None,
            ANSWERS => Some(*r.array()?),
            _ => return Err(LayoutError),
        };
        r.end()?;
        Ok(Self::Call {
            address,
            password,
            number,
            taken,
            answers,
        })
    }
}

impl Cluster {
    // ---- what the host wishes ----

    /// Keeps somebody's key for good: it may call this bot, and be called.
    ///
    /// # Errors
    /// [`ClusterError::NoFriend`].
    pub fn befriend(&mut self, now: Now, key: BotId) -> Result<(), ClusterError> {
        self.tell_time(now);
        if self.friends.len() >= MAX_FRIENDS || key == self.own {
            return Err(ClusterError::NoFriend);
        }
        self.friends.entry(key).or_default();
        self.store_friend(&key);
        Ok(())
    }

    /// Forgets a friend's key, and ends what is said.
    pub fn unfriend(&mut self, now: Now, key: &BotId) {
        self.tell_time(now);
        if self.friends.remove(key).is_some() {
            self.end_call(key);
            self.store_friend(key);
        }
    }

    /// Calls a friend, wherever it is. [`ClusterEvent::Reached`] or [`ClusterEvent::Lost`] says what came of it.
    ///
    /// # Errors
    /// [`ClusterError::NoFriend`], [`ClusterError::NoController`], [`ClusterError::TooFast`].
    pub fn call(&mut self, now: Now, friend: BotId) -> Result<(), ClusterError> {
        self.tell_time(now);
        if !self.is_direct(&friend) {
            let password = self.password();
            self.send_call(friend, password, None)?;
            self.wait_for(friend, password, None);
        }
        self.settle();
        Ok(())
    }

    /// Says something to a friend that was [reached](ClusterEvent::Reached).
    ///
    /// # Errors
    /// [`ClusterError::NotReached`], [`ClusterError::TooLong`], [`ClusterError::NoController`], [`ClusterError::TooFast`].
    pub fn say(&mut self, now: Now, friend: &BotId, text: &[u8]) -> Result<(), ClusterError> {
        self.tell_time(now);
        if text.len() > MAX_TEXT {
            return Err(ClusterError::TooLong);
        }
        let text = Bytes::copy_from_slice(text);
        let call = self.calls.get_mut(friend).ok_or(ClusterError::NotReached)?;
        match (&mut call.stage, call.theirs) {
            (&mut TalkStage::Direct(link), _) => self.send(link, &ClusterMessage::Text(text)),
            (TalkStage::Carried { sent, .. }, Some(password)) => {
                *sent += 1;
                let number = *sent;
                self.write_to(
                    friend,
                    &SealedNote::Text {
                        password,
                        number,
                        text,
                    },
                )?;
            }
            _ => return Err(ClusterError::NotReached),
        }
        self.settle();
        Ok(())
    }

    /// The friends.
    pub fn friends(&self) -> impl Iterator<Item = &BotId> {
        self.friends.keys()
    }

    // ---- calls ----

    pub(super) fn password(&mut self) -> Password {
        *self
            .random
            .secret()
            .first_chunk()
            .expect("a secret has 32 bytes")
    }

    /// Writes a friend down, or that it is none any more.
    fn store_friend(&mut self, friend: &BotId) {
        let key = storage::key(FRIEND, friend.as_bytes());
        let value = self.friends.get(friend).map(|LastCalls { sent, taken }| {
            let body = [
                &friend.as_bytes()[..],
                &sent.to_be_bytes(),
                &taken.to_be_bytes(),
            ]
            .concat();
            storage::close(&self.own, &key, &body)
        });
        self.persist(key, value.unwrap_or_default());
    }

    /// Goes on with a friend that was written down.
    pub(super) fn restore_friend(&mut self, body: &[u8]) -> Result<(), LayoutError> {
        let mut r = FixedReader::new(body);
        let (friend, sent, taken) = (BotId::proved(*r.array()?), r.u64()?, r.u64()?);
        self.friends.insert(
            friend,
            LastCalls {
                sent: sent.saturating_add(FORGOTTEN),
                taken,
            },
        );
        Ok(())
    }

    /// `theirs` is the password of a friend that called; without one this bot called.
    fn wait_for(&mut self, friend: BotId, password: Password, theirs: Option<Password>) {
        let talk = Talk {
            password,
            failures: 0,
            theirs,
            is_answered: false,
            stage: TalkStage::Waiting,
        };
        self.calls.insert(friend, talk);
        self.timers
            .set(Timer::Call(friend), Some(self.now.instant + CALL));
    }

    /// Tells a friend where to connect, and what to show there. The number grows whatever this bot's clock says; by its clock it goes on
    /// above the old ones when it lost its records.
    fn send_call(
        &mut self,
        friend: BotId,
        password: Password,
        answers: Option<Password>,
    ) -> Result<(), ClusterError> {
        let LastCalls { sent, taken } = *self.friends.get(&friend).ok_or(ClusterError::NoFriend)?;
        let address = self.address.ok_or(ClusterError::NoController)?;
        let number = self.now.wall.0.max(sent.saturating_add(1));
        self.write_to(
            &friend,
            &SealedNote::Call {
                address,
                password,
                number,
                taken,
                answers,
            },
        )?;
        self.friends.insert(
            friend,
            LastCalls {
                sent: number,
                taken,
            },
        );
        self.store_friend(&friend);
        Ok(())
    }

    /// Signs a letter, seals it, and sends it on its way.
    fn write_to(&mut self, friend: &BotId, letter: &SealedNote) -> Result<(), ClusterError> {
        let text = [&self.own.as_bytes()[..], &letter.to_bytes()].concat();
        let signature = self.sign("letter", &[friend.as_bytes(), &text[..]].concat());
        let text = [&text[..], &signature].concat();
        let sealed = crypto::seal(&*self.crypto, &mut self.random, friend.as_bytes(), &text);
        let sealed = sealed.ok_or(ClusterError::NoFriend)?.into();
        self.send_note(&ClusterMessage::Parcel {
            to: *friend,
            sealed,
        })
    }

    /// A parcel for this bot came. What cannot be read, or was not signed for it, is nothing.
    pub(super) fn open_parcel(&mut self, sealed: &[u8]) {
        let Some(text) = crypto::open(&*self.crypto, self.identity.seed(), sealed) else {
            return;
        };
        let Some((text, signature)) = text.split_last_chunk() else {
            return;
        };
        let Some((from, letter)) = text.split_first_chunk() else {
            return;
        };
        let from = BotId::proved(*from);
        if !self.is_signed(
            &from,
            "letter",
            &[self.own.as_bytes(), text].concat(),
            signature,
        ) {
            return;
        }
        if !self.friends.contains_key(&from) {
            if self.strangers.try_take(self.now.instant) {
                self.notify(ClusterEvent::Stranger(from));
            }
            return;
        }
        match SealedNote::read(letter) {
            Ok(SealedNote::Call {
                address,
                password,
                number,
                taken,
                answers,
            }) if self.is_new(&from, number, taken) => {
                self.take_call(from, address, password, answers);
            }
            Ok(SealedNote::Text {
                password,
                number,
                text,
            }) => self.take_letter(from, password, number, text),
            _ => {}
        }
    }

    /// Whether this is no old call of a friend that somebody sends again. The friend says which one it took last: this bot's next one is above
    /// that, whatever it forgot.
    fn is_new(&mut self, from: &BotId, number: u64, sent: u64) -> bool {
        let Some(last) = self
            .friends
            .get_mut(from)
            .filter(|last| last.taken < number)
        else {
            return false;
        };
        *last = LastCalls {
            sent: last.sent.max(sent),
            taken: number,
        };
        self.store_friend(from);
        true
    }

    /// A friend calls: this bot connects to it.
    fn take_call(
        &mut self,
        from: BotId,
        address: SocketAddr,
        theirs: Password,
        answers: Option<Password>,
    ) {
        let is_direct = self.is_direct(&from);
        let open = self
            .calls
            .get_mut(&from)
            .filter(|call| call.stage == TalkStage::Waiting);
        match (open, answers) {
            (Some(call), answers) if answers.is_none_or(|answers| answers == call.password) => {
                (call.theirs, call.is_answered) = (Some(theirs), answers.is_some());
            }
            // An answer to an older call is worth nothing.
            (_, Some(_)) => return,
            // This may be one that was on its way for long: the talk goes on until the friend lets this bot in.
            (_, None) if is_direct => {}
            (_, None) => {
                self.end_call(&from);
                let password = self.password();
                self.wait_for(from, password, Some(theirs));
            }
        }
        self.dial(from, address, LinkErrand::Friend, &theirs);
    }

    fn is_direct(&self, friend: &BotId) -> bool {
        self.calls
            .get(friend)
            .is_some_and(|call| matches!(call.stage, TalkStage::Direct(_)))
    }

    /// A link with a friend is open: each has shown that it is who the other called.
    pub(super) fn reach(&mut self, link: LinkId, friend: BotId) {
        let Some(call) = self.calls.get_mut(&friend) else {
            return self.close(link, Code::GoingAway);
        };
        if let TalkStage::Direct(old) = core::mem::replace(&mut call.stage, TalkStage::Direct(link))
        {
            self.close(old, Code::Replaced);
        }
        self.timers.set(Timer::Call(friend), None);
        self.notify(ClusterEvent::Reached {
            friend,
            is_direct: true,
        });
    }

    /// A friend's link is closed, or could not be opened. Then the friend is asked to try, and if that fails too, the controllers carry
    /// what is said.
    pub(super) fn lose_friend(&mut self, friend: BotId) {
        let is_tried = self
            .links
            .values()
            .any(|bond| bond.peer == friend && bond.errand == LinkErrand::Friend);
        if is_tried {
            return;
        }
        if self.is_direct(&friend) {
            return self.lose_call(friend);
        }
        let Some(call) = self.calls.get_mut(&friend) else {
            return;
        };
        let (Some(theirs), password, TalkStage::Waiting) =
            (call.theirs, call.password, &call.stage)
        else {
            return;
        };
        let is_sent = if call.is_answered {
            call.stage = TalkStage::Carried {
                sent: 1,
                taken: SeenWindow::default(),
            };
            self.timers
                .set(Timer::Call(friend), Some(self.now.instant + CARRIED));
            self.notify(ClusterEvent::Reached {
                friend,
                is_direct: false,
            });
            self.write_to(
                &friend,
                &SealedNote::Text {
                    password: theirs,
                    number: 1,
                    text: Bytes::new(),
                },
            )
        } else {
            self.send_call(friend, password, Some(theirs))
        };
        if is_sent.is_err() {
            self.lose_call(friend);
        }
    }

    /// The controllers bring what a friend says. The first one is empty, and tells that there is no other way.
    fn take_letter(&mut self, from: BotId, password: Password, number: u32, text: Bytes) {
        let Some(call) = self
            .calls
            .get_mut(&from)
            .filter(|call| call.password == password)
        else {
            return;
        };
        if call.stage == TalkStage::Waiting {
            call.stage = TalkStage::Carried {
                sent: 0,
                taken: SeenWindow::default(),
            };
            self.notify(ClusterEvent::Reached {
                friend: from,
                is_direct: false,
            });
        }
        let Some(Talk {
            stage: TalkStage::Carried { taken, .. },
            ..
        }) = self.calls.get_mut(&from)
        else {
            return;
        };
        if taken.take(number.into()) {
            self.timers
                .set(Timer::Call(from), Some(self.now.instant + CARRIED));
            self.take_text(from, text);
        }
    }

    pub(super) fn take_text(&mut self, friend: BotId, text: Bytes) {
        if !text.is_empty() {
            self.notify(ClusterEvent::Text { friend, text });
        }
    }

    /// A friend did not come, or is gone.
    pub(super) fn lose_call(&mut self, friend: BotId) {
        self.end_call(&friend);
        self.notify(ClusterEvent::Lost(friend));
    }

    fn end_call(&mut self, friend: &BotId) {
        self.timers.set(Timer::Call(*friend), None);
        if let Some(Talk {
            stage: TalkStage::Direct(link),
            ..
        }) = self.calls.remove(friend)
        {
            self.close(link, Code::GoingAway);
        }
    }
}
