//! The applicant's side of joining: it checks the community's history, and then applies.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::invitation::Invitation;
use super::message::{JoinMessage, Receipt};
use crate::crypto::CryptoProvider;
use crate::identity::{BotId, Identity};
use crate::ids::LinkId;
use crate::macros::redacted_debug;
use crate::protocol::StateMachine;
use crate::protocol::ledger::{
    Application, Assembly, Genesis, Header, Journal, Ledger, LedgerMessage, MAX_TEXT, StatementId,
    Whole,
};
use crate::storage::{self, ItemError};
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

/// It comes again this part of a unit later.
const POLLS_A_UNIT: u64 = 8;
const SOONEST: Duration = Duration::from_secs(1);
const LATEST: Duration = Duration::from_secs(600);

const JOINING: &[u8] = b"join/applicant";

/// How far a bot has come on its way into the community.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum JoinState {
    /// The inviter is dialled. A bot that was a member stays one until the inviter's history says
    /// otherwise.
    Dialling,
    /// Its history is read and checked, from the genesis.
    Reading {
        /// The newest height that was checked.
        height: u64,
    },
    /// Its owner has to decide whether it speaks for this bot, or has another question open.
    WaitsForSponsor,
    /// The members are asked.
    Asked {
        /// The question.
        question: StatementId,
    },
    /// The inviter's owner does not speak for this bot.
    Declined,
    /// The members decided, and this bot is not in.
    Refused,
    /// The inviter's history does not match the invitation: its genesis or checkpoint differs. Ask
    /// somebody else.
    OtherHistory,
    /// This bot is a member.
    Member,
}

impl JoinState {
    /// The state in a word.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Dialling => "dialling",
            Self::Reading { .. } => "reading",
            Self::WaitsForSponsor => "waits for sponsor",
            Self::Asked { .. } => "asked",
            Self::Declined => "declined",
            Self::Refused => "refused",
            Self::OtherHistory => "other history",
            Self::Member => "member",
        }
    }

    /// The same in words for the owner, with what can be done.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) const fn words(&self) -> &'static str {
        match self {
            Self::Dialling => "the inviter is dialled",
            Self::Reading { .. } => {
                "the community's history is read and checked, from its founding on"
            }
            Self::WaitsForSponsor => {
                "the inviter has another question open, or no vote yet, and asks the members after that"
            }
            Self::Asked { .. } => "the members vote",
            Self::Declined => {
                "the inviter's owner does not speak for this bot: ask another member for an invitation"
            }
            Self::Refused => {
                "the members did not let this bot in: to be asked for again takes a new invitation"
            }
            Self::OtherHistory => {
                "the inviter tells another history than the one that it invited to: do not join, and ask somebody else"
            }
            Self::Member => "this bot is a member",
        }
    }
}

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApplicantAction {
    /// Send a message to the inviter.
    Send {
        /// The link.
        link: LinkId,
        /// The message.
        bytes: Bytes,
    },
    /// Store the value in place of an older one with its key.
    Persist {
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
    },
    /// Start the ledger from this genesis with [`Applicant::begin_ledger`], and tell it of the link
    /// with the inviter.
    Begin(Box<Genesis>),
    /// Tell the application.
    Notify(JoinState),
    /// There is nothing more to be had from the inviter: close the link with it, and dial it no
    /// more.
    Leave,
    /// The invitation has done what it can: this machine is not needed any more. Whether the bot is
    /// a member by it.
    End {
        /// Whether it is.
        has_joined: bool,
    },
}

/// What became of an application, as far as it is remembered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Prospect {
    Unknown,
    Asked(StatementId),
    Refused,
    /// The invitation has done what it can. It is remembered, so that a start with the same one
    /// does not follow it again.
    Over,
}

/// The open link with the inviter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct InviterLink {
    link: LinkId,
    /// The height at which it said that it stands.
    height: u64,
    has_applied: bool,
}

/// One bot's way into a community.
pub struct Applicant {
    invitation: Invitation,
    words: Bytes,
    identity: Identity,
    crypto: Arc<dyn CryptoProvider>,
    /// Which of the addresses is tried now.
    address: usize,
    genesis: Assembly,
    inviter_link: Option<InviterLink>,
    /// Whether the inviter's history was read to its end since the start.
    is_read: bool,
    is_other_history: bool,
    fate: Prospect,
    receipt: Option<Receipt>,
    told: Option<JoinState>,
    outbox: VecDeque<ApplicantAction>,
}

impl Applicant {
    /// Follows an invitation. `words` are what the members' owners read about this bot, in UTF-8,
    /// of which the first [`MAX_TEXT`] bytes count.
    #[must_use]
    pub fn new(
        invitation: Invitation,
        words: Bytes,
        identity: &Identity,
        crypto: Arc<dyn CryptoProvider>,
    ) -> Self {
        let mut applicant = Self::silent(invitation, words, identity, crypto);
        applicant.write();
        applicant
    }

    fn silent(
        invitation: Invitation,
        words: Bytes,
        identity: &Identity,
        crypto: Arc<dyn CryptoProvider>,
    ) -> Self {
        // An application with anything else in it is not taken.
        let words = words.slice(..words.len().min(MAX_TEXT));
        let end = core::str::from_utf8(&words).map_or_else(|error| error.valid_up_to(), str::len);
        Self {
            invitation,
            words: words.slice(..end),
            identity: identity.duplicate(),
            crypto,
            address: 0,
            genesis: Assembly::default(),
            inviter_link: None,
            is_read: false,
            is_other_history: false,
            fate: Prospect::Unknown,
            receipt: None,
            told: None,
            outbox: VecDeque::new(),
        }
    }

    // ---- what happened ----

    /// Tells that a link with the inviter is open on which this bot applies, and at which height
    /// the inviter stands.
    pub fn handle_link_up(&mut self, link: LinkId, height: u32, ledger: Option<&Ledger>) {
        self.inviter_link = Some(InviterLink {
            link,
            height: height.into(),
            has_applied: false,
        });
        if ledger.is_none() {
            let mut bytes = BytesMut::new();
            LedgerMessage::AskCertificates { after: None }.encode(&mut bytes);
            self.outbox.push_back(ApplicantAction::Send {
                link,
                bytes: bytes.freeze(),
            });
        }
    }

    /// Tells that a link with the inviter ended, whether it was ever open, and whether this bot
    /// applied on it. The next attempt may go to the inviter's next [address](Self::address).
    pub fn handle_link_down(&mut self, link: LinkId, was_open: bool, was_to_apply: bool) {
        let it = self.inviter_link.take_if(|it| it.link == link);
        let was_of_use = !was_to_apply || it.is_some_and(|it| it.has_applied);
        self.genesis = Assembly::default();
        // Whoever holds the inviter's key and tells no history may not be where the next address
        // leads.
        if !was_open || !was_of_use {
            self.address = self.address.wrapping_add(1);
        }
    }

    /// Takes the inviter's word on the application.
    pub fn handle_receipt(&mut self, receipt: Receipt) {
        self.receipt = Some(receipt);
        if let Receipt::Asked(question) = receipt
            && self.fate != Prospect::Asked(question)
        {
            self.fate = Prospect::Asked(question);
            self.write();
        }
    }

    /// Takes the inviter's message about the ledger, as long as this bot has none: only the genesis
    /// counts.
    pub fn handle_message(&mut self, message: &LedgerMessage) {
        let LedgerMessage::Part {
            whole: Whole::Genesis,
            at,
            of,
            bytes,
        } = message
        else {
            return;
        };
        let Some(bytes) = self.genesis.take(Whole::Genesis, *at, *of, bytes) else {
            return;
        };
        let community = self.invitation.community();
        match Genesis::from_bytes(&bytes, &*self.crypto) {
            Ok(genesis) if genesis.founding().community() == community => {
                self.outbox
                    .push_back(ApplicantAction::Begin(Box::new(genesis)));
            }
            // The handshake proved that the inviter knows the community: this is its own history.
            _ => self.is_other_history = true,
        }
    }

    /// Tells that the community is one height on, which may say what became of the application.
    pub fn handle_height(&mut self, header: &Header) {
        let Prospect::Asked(question) = self.fate else {
            return;
        };
        if header
            .decisions
            .iter()
            .any(|decision| decision.question == question && decision.change.is_none())
        {
            self.fate = Prospect::Refused;
            self.write();
        }
    }

    /// Does what is to be done next, going by the ledger: call it after each of the above, and when
    /// the ledger did something.
    pub fn follow(&mut self, ledger: Option<&Ledger>) {
        let checkpoint = self.invitation.checkpoint();
        let place = ledger.and_then(|ledger| ledger.place_at(checkpoint.height));
        self.is_other_history |= place.is_some_and(|place| place != checkpoint);
        if let Some(ledger) = ledger {
            self.apply(ledger);
        }
        let state = self.state(ledger);
        if self.told.as_ref() == Some(&state) {
            return;
        }
        self.told = Some(state.clone());
        let is_member =
            ledger.is_some_and(|ledger| ledger.state().get(&self.identity.id()).is_some());
        self.outbox
            .push_back(ApplicantAction::Notify(state.clone()));
        match state {
            JoinState::OtherHistory | JoinState::Refused | JoinState::Declined => {
                self.outbox.push_back(ApplicantAction::Leave);
                // A member loses nothing by a false invitation.
                if state == JoinState::OtherHistory && is_member {
                    self.end(false);
                }
            }
            JoinState::Member => self.end(true),
            _ => {}
        }
    }

    /// Signs and sends the application, once on each link, as soon as the history is read.
    fn apply(&mut self, ledger: &Ledger) {
        let Some(it) = &mut self.inviter_link else {
            return;
        };
        let is_read = ledger.state().place().height.0 >= it.height;
        self.is_read |= is_read;
        let own = self.identity.id();
        let is_over = ledger.state().get(&own).is_some()
            || self.fate == Prospect::Refused
            || self.is_other_history;
        if it.has_applied || !is_read || is_over {
            return;
        }
        it.has_applied = true;
        let (community, signer) = (
            self.invitation.community(),
            self.identity.signer(&*self.crypto),
        );
        let application = Application::new(
            &community,
            own,
            self.inviter(),
            self.words.clone(),
            &*signer,
        );
        let token = self.invitation.token().clone();
        let mut bytes = BytesMut::new();
        JoinMessage::Apply { application, token }.encode(&mut bytes);
        let link = self.inviter_link.map_or(LinkId(0), |it| it.link);
        self.outbox.push_back(ApplicantAction::Send {
            link,
            bytes: bytes.freeze(),
        });
    }

    fn end(&mut self, has_joined: bool) {
        self.fate = Prospect::Over;
        self.write();
        self.outbox.push_back(ApplicantAction::End { has_joined });
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<ApplicantAction> {
        self.outbox.pop_front()
    }

    // ---- what it knows ----

    /// How far this bot has come.
    #[must_use]
    pub fn state(&self, ledger: Option<&Ledger>) -> JoinState {
        if self.is_other_history {
            return JoinState::OtherHistory;
        }
        let Some(ledger) = ledger else {
            return JoinState::Dialling;
        };
        let reading = || match self.inviter_link {
            Some(_) => JoinState::Reading {
                height: ledger.state().place().height.0,
            },
            None => JoinState::Dialling,
        };
        match (self.fate, self.receipt) {
            _ if ledger.state().get(&self.identity.id()).is_some() => {
                if self.is_read {
                    JoinState::Member
                } else {
                    reading()
                }
            }
            (Prospect::Refused, _) => JoinState::Refused,
            (_, Some(Receipt::Declined)) => JoinState::Declined,
            (_, Some(Receipt::Waiting | Receipt::Later)) => JoinState::WaitsForSponsor,
            (Prospect::Asked(question), _) => JoinState::Asked { question },
            _ => reading(),
        }
    }

    /// Whether the inviter did not take the invitation: it was used, is over, or is none of the
    /// inviter's. Its owner is asked instead.
    #[must_use]
    pub const fn is_uninvited(&self) -> bool {
        matches!(self.receipt, Some(Receipt::Waiting))
    }

    /// Whether the inviter's history was read to its end since the start.
    #[must_use]
    pub const fn has_read(&self) -> bool {
        self.is_read
    }

    /// Whether its invitation has done what it can: then it is only remembered.
    #[must_use]
    pub(super) fn is_over(&self) -> bool {
        self.fate == Prospect::Over
    }

    /// Who is to speak for this bot.
    #[must_use]
    pub const fn inviter(&self) -> BotId {
        self.invitation.inviter()
    }

    /// The invitation that it follows.
    #[must_use]
    pub const fn invitation(&self) -> &Invitation {
        &self.invitation
    }

    /// Where to dial the inviter.
    #[must_use]
    pub fn address(&self) -> String {
        let addresses: Vec<&str> = self.invitation.addresses().collect();
        addresses[self.address % addresses.len()].to_string()
    }

    /// How long to wait before the inviter is dialled again, when it had nothing more to say.
    #[must_use]
    pub fn pause(ledger: Option<&Ledger>) -> Duration {
        let unit = ledger.map_or(0, |ledger| ledger.state().rules().unit_ms());
        Duration::from_millis(unit / POLLS_A_UNIT).clamp(SOONEST, LATEST)
    }

    /// What an applicant's handshake shows: the token's hash.
    #[must_use]
    pub fn credentials(&self) -> Bytes {
        Bytes::copy_from_slice(&self.invitation.token().name().0)
    }

    /// A ledger that begins at the genesis that [`ApplicantAction::Begin`] gave. `seed` is 32
    /// random bytes.
    #[must_use]
    pub fn begin_ledger(&self, genesis: &Genesis, seed: [u8; 32], now: UnixMillis) -> Ledger {
        // Whether this key was a member before is not known yet.
        Ledger::new(
            self.crypto.clone(),
            &self.identity,
            genesis,
            Journal::Lost,
            seed,
            now,
        )
    }

    // ---- records ----

    fn write(&mut self) {
        let body = put(self.fate, &self.invitation, &self.words);
        let value = storage::encode_item(&self.identity.id(), JOINING, &body);
        self.outbox.push_back(ApplicantAction::Persist {
            key: Bytes::from_static(JOINING),
            value,
        });
    }

    /// Goes on from a record that the host stored; nothing for another one.
    ///
    /// # Errors
    /// The record is damaged, or another bot's.
    pub(crate) fn restore(
        key: &[u8],
        value: &Bytes,
        identity: &Identity,
        crypto: &Arc<dyn CryptoProvider>,
    ) -> Result<Option<Self>, ItemError> {
        if key != JOINING {
            return Ok(None);
        }
        let body = storage::decode_item(&identity.id(), key, value)?;
        let (fate, invitation, words) = read(&body).map_err(|DecodeError| ItemError::Corrupted)?;
        Ok(Some(Self {
            fate,
            ..Self::silent(invitation, words, identity, crypto.clone())
        }))
    }

    /// A record's value as a recording has it: in what an applicant remembers, the token is zeros.
    #[cfg(feature = "trace")]
    pub(crate) fn without_token(key: &[u8], value: &Bytes) -> Bytes {
        if key != JOINING {
            return value.clone();
        }
        let hidden = storage::item_bot_id(value).and_then(|owner| {
            let (fate, invitation, words) =
                read(&storage::decode_item(&owner, JOINING, value).ok()?).ok()?;
            Some(storage::encode_item(
                &owner,
                JOINING,
                &put(fate, &invitation.without_token(), &words),
            ))
        });
        // This bot wrote it, so it can be read.
        hidden.unwrap_or_default()
    }
}

/// What a record holds.
fn put(fate: Prospect, invitation: &Invitation, words: &[u8]) -> Vec<u8> {
    let (fate, question) = match fate {
        Prospect::Unknown => (0, [0; 32]),
        Prospect::Asked(question) => (1, question.0),
        Prospect::Refused => (2, [0; 32]),
        Prospect::Over => (3, [0; 32]),
    };
    let line = invitation.to_string();
    let len = u16::try_from(line.len()).unwrap_or(u16::MAX);
    [
        &[fate],
        &question[..],
        &len.to_be_bytes(),
        line.as_bytes(),
        words,
    ]
    .concat()
}

fn read(body: &Bytes) -> Result<(Prospect, Invitation, Bytes), DecodeError> {
    let mut r = FixedReader::new(body);
    let fate = match (r.u8()?, StatementId(*r.array()?)) {
        (0, _) => Prospect::Unknown,
        (1, question) => Prospect::Asked(question),
        (2, _) => Prospect::Refused,
        (3, _) => Prospect::Over,
        _ => return Err(DecodeError),
    };
    let len = usize::from(r.u16()?);
    let line = core::str::from_utf8(r.bytes(len)?).map_err(|_| DecodeError)?;
    Ok((
        fate,
        line.parse().map_err(|_| DecodeError)?,
        body.slice_ref(r.rest()),
    ))
}

/// It has no timers, and hears only of the link with its inviter.
impl StateMachine for Applicant {}

redacted_debug!(Applicant: inviter(), fate);
