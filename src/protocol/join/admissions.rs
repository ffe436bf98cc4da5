//! The inviter's side of joining: invitations, applicants, and what they are told.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::invitation::{Invitation, InviteError};
use super::message::{JoinMessage, Receipt};
use super::tokens::{Invitations, Token, TokenName};
use crate::crypto::CryptoProvider;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::redacted_debug;
use crate::protocol::StateMachine;
use crate::protocol::ledger::{
    Application, Ask, Header, InvalidStatement, Ledger, StatementId, WishError,
};
use crate::protocol::link::{CloseCode, PeerError};
use crate::storage::{self, ItemError};
use crate::time::{Instant, Now, UnixMillis};
use crate::wire::DecodeError;

/// Applications without an invitation that wait for this bot's owner: as many as may be linked at a
/// time.
const MAX_WAITING: usize = 8;
/// Those whom the owner declined and who are not shown to it again: 64, some names a year.
const MAX_DECLINED: usize = 64;
/// How long an applicant for whom nobody speaks keeps its link, and its place among those who wait,
/// from another.
const GRACE: Duration = Duration::from_secs(15);

const INVITATIONS: &[u8] = b"join/invitations";

/// Why no invitation is made; nothing is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InviteWishError {
    /// There is no ledger, or this bot is no member.
    #[error("only a member invites: this bot is none")]
    NotAMember,
    /// It takes no links.
    #[error("this bot takes no links: let another member invite")]
    ClientOnly,
    /// It cannot be written down.
    #[error(transparent)]
    Line(#[from] InviteError),
    /// It would be of no use.
    #[error("the invitation has expired already: give it a later end")]
    Expired,
    /// As many are open as are remembered.
    #[error(
        "{} invitations are open: wait until one is used or expires",
        Invitations::MAX
    )]
    Full,
}

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdmissionAction {
    /// Tell an applicant how its matter stands.
    Send {
        /// The link.
        link: LinkId,
        /// The message.
        message: JoinMessage,
    },
    /// Store the value in place of an older one with its key.
    Persist {
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
    },
    /// Ask the members to admit somebody for whom this bot speaks, and say with
    /// [`Admissions::handle_asked`] what came of it.
    Ask {
        /// What it applied with.
        application: Application,
        /// What the members' owners read besides.
        words: Bytes,
    },
    /// Tell the owner of somebody who came without an invitation.
    Applied {
        /// Its key.
        applicant: BotId,
        /// Its words, in UTF-8 and unfiltered.
        words: Bytes,
    },
}

/// Somebody who asked this bot to speak for it.
struct Case {
    application: Application,
    /// By which it was invited; without one the owner decides.
    token: Option<TokenName>,
    /// What the members' owners read besides, once this bot speaks for it.
    words: Option<Bytes>,
    /// The question to the members, while it is open.
    question: Option<StatementId>,
    /// When it applied last; it does so again on every link.
    heard_at: Instant,
}

impl Case {
    /// Whether the owner has still to decide.
    const fn is_strange(&self) -> bool {
        self.words.is_none()
    }

    const fn receipt(&self) -> Receipt {
        match self.question {
            Some(question) => Receipt::Asked(question),
            None if self.is_strange() => Receipt::Waiting,
            None => Receipt::Later,
        }
    }
}

/// An open link with an applicant.
struct ApplicantPeer {
    peer: BotId,
    opened_at: Instant,
    /// Whether its handshake showed an invitation that is open.
    is_invited: bool,
    /// How its matter stood when it was told last.
    told: Option<Receipt>,
}

/// Whom a member lets apply, and for whom it speaks.
pub struct Admissions {
    own: BotId,
    crypto: Arc<dyn CryptoProvider>,
    invitations: Invitations,
    cases: BTreeMap<BotId, Case>,
    /// Whom the owner does not speak for, the newest last.
    declined: VecDeque<BotId>,
    linked: BTreeMap<LinkId, ApplicantPeer>,
    /// Whether the ledger is to be asked, and was not yet.
    is_asking: bool,
    outbox: VecDeque<AdmissionAction>,
}

impl Admissions {
    /// Begins without open invitations.
    #[must_use]
    pub fn new(own: BotId, crypto: Arc<dyn CryptoProvider>) -> Self {
        Self {
            own,
            crypto,
            invitations: Invitations::default(),
            cases: BTreeMap::new(),
            declined: VecDeque::new(),
            linked: BTreeMap::new(),
            is_asking: false,
            outbox: VecDeque::new(),
        }
    }

    /// Goes on from a record that the host stored; other ones are ignored.
    ///
    /// # Errors
    /// The record is damaged, or another bot's.
    pub(crate) fn restore(&mut self, key: &[u8], value: &Bytes) -> Result<(), ItemError> {
        if key == INVITATIONS {
            let body = storage::decode_item(&self.own, key, value)?;
            self.invitations =
                Invitations::from_bytes(&body).map_err(|DecodeError| ItemError::Corrupted)?;
        }
        Ok(())
    }

    // ---- what happened ----

    /// Whether an applicant may be linked now, when `most` others may; then these links are to be
    /// closed first. `credentials` are what its handshake showed.
    pub fn handle_link_up(
        &mut self,
        now: Now,
        link: LinkId,
        peer: BotId,
        credentials: &[u8],
        most: usize,
    ) -> Option<Vec<(LinkId, CloseCode)>> {
        let same = self
            .linked
            .iter()
            .filter(|(_, applicant)| applicant.peer == peer);
        let mut goes: Vec<(LinkId, CloseCode)> =
            same.map(|(link, _)| (*link, CloseCode::Replaced)).collect();
        let is_invited = self.is_invited(now.wall, peer, credentials);
        if self.linked.len() - goes.len() >= most {
            let idle = |(link, applicant): &(&LinkId, &ApplicantPeer)| {
                let is_old = now.instant.since(applicant.opened_at) >= GRACE;
                // Who shows an invitation comes before who has none, at once.
                let yields = is_old || is_invited && !applicant.is_invited;
                yields
                    && !self.is_spoken_for(&applicant.peer)
                    && goes.iter().all(|(other, _)| other != *link)
            };
            let idlest = self.linked.iter().find(idle).map(|(link, _)| *link)?;
            goes.push((idlest, CloseCode::LowerPriority));
        }
        self.linked.insert(
            link,
            ApplicantPeer {
                peer,
                opened_at: now.instant,
                is_invited,
                told: None,
            },
        );
        Some(goes)
    }

    /// Tells that a link is closed.
    pub fn handle_link_down(&mut self, link: LinkId) {
        self.linked.remove(&link);
    }

    /// Takes an applicant's message.
    ///
    /// # Errors
    /// [`PeerError`]: close the link.
    pub fn handle_message(
        &mut self,
        now: Now,
        link: LinkId,
        message: JoinMessage,
        ledger: &Ledger,
    ) -> Result<(), PeerError> {
        let JoinMessage::Apply { application, token } = message else {
            return Err(PeerError::BadMessage);
        };
        let Some(applicant) = self.linked.get_mut(&link) else {
            return Err(PeerError::BadMessage);
        };
        let peer = applicant.peer;
        if application.key != peer || application.by != self.own {
            return Err(PeerError::BadMessage);
        }
        // Each Apply is answered, also when nothing changed.
        applicant.told = None;
        let token = self.name_of(&token);
        if !application.verify(ledger.state().community(), ledger.crypto()) {
            return Err(PeerError::BadSignature);
        }
        // Whoever shows one that is not good is as welcome as without any.
        let token = Some(token).filter(|token| self.invitations.lets_in(now.wall, *token, &peer));
        let known = self
            .cases
            .get_mut(&peer)
            .filter(|case| case.application == application);
        if let Some(known) = known.filter(|case| token.is_none() || case.token == token) {
            known.heard_at = now.instant;
            self.answer();
            return Ok(());
        }
        if token.is_none() && self.declined.contains(&peer) {
            self.tell(link, Receipt::Declined);
            return Ok(());
        }
        let is_known = self.cases.contains_key(&peer);
        if token.is_none() && !is_known && !self.makes_room(now.instant) {
            self.tell(link, Receipt::Later);
            return Ok(());
        }
        // One for whom this bot asked before it was started again.
        let is_its = |ask: &Ask| matches!(ask, Ask::Admit(of) if *of == application);
        let open = ledger
            .questions()
            .into_iter()
            .find(|open| open.author == self.own && is_its(&open.ask));
        let question = open.map(|open| open.id);
        let words = (token.is_some() || question.is_some()).then(Bytes::new);
        let (is_strange, text) = (words.is_none(), application.text.clone());
        self.cases.insert(
            peer,
            Case {
                application,
                token,
                words,
                question,
                heard_at: now.instant,
            },
        );
        if let Some(token) = token {
            // It was good when the applicant came, and is this one's from now on.
            self.invitations.keep_for(token, &peer);
            self.declined.retain(|key| *key != peer);
            self.write();
        } else if is_strange && !is_known {
            self.outbox.push_back(AdmissionAction::Applied {
                applicant: peer,
                words: text,
            });
        }
        self.follow(ledger);
        Ok(())
    }

    /// Tells that the community is one height on: whose question is decided needs this bot no more,
    /// and its invitation is used.
    pub fn handle_height(&mut self, header: &Header) {
        let is_decided = |question| {
            header
                .decisions
                .iter()
                .any(|decision| Some(decision.question) == question)
        };
        let decided = self
            .cases
            .iter()
            .filter(|(_, case)| is_decided(case.question))
            .map(|(key, _)| *key);
        let decided: Vec<BotId> = decided.collect();
        let tokens = decided
            .iter()
            .filter_map(|key| self.cases.remove(key)?.token);
        if tokens
            .filter(|token| self.invitations.spend(*token))
            .count()
            > 0
        {
            self.write();
        }
    }

    /// Tells that the owner took this question back: if it was about an applicant, that one is
    /// declined.
    pub fn handle_withdrawn(&mut self, question: StatementId) {
        let asked = self
            .cases
            .iter()
            .filter(|(_, case)| case.question == Some(question))
            .map(|(key, _)| *key);
        let asked: Vec<BotId> = asked.collect();
        asked.into_iter().for_each(|key| self.dismiss(key));
    }

    /// Tells what came of asking the members to admit an applicant, with these words, also when the
    /// owner asked.
    pub fn handle_asked(
        &mut self,
        applicant: BotId,
        words: Bytes,
        asked: Result<StatementId, WishError>,
        ledger: &Ledger,
    ) {
        self.is_asking = false;
        let Some(case) = self.cases.get_mut(&applicant) else {
            return self.follow(ledger);
        };
        match asked {
            Ok(question) => (case.words, case.question) = (Some(words), Some(question)),
            // Its owner may ask again, and a member without a vote asks when it has one.
            Err(_) if case.is_strange() => {}
            Err(WishError::Question(InvalidStatement::Author)) => {}
            // It is a member already, or this bot is none.
            Err(_) => {
                self.cases.remove(&applicant);
                return self.follow(ledger);
            }
        }
        self.answer();
    }

    /// Does what is to be done next, going by the ledger: call it after each of the above, and when
    /// the ledger did something.
    pub fn follow(&mut self, ledger: &Ledger) {
        self.ask_for_next(ledger);
        self.answer();
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<AdmissionAction> {
        self.outbox.pop_front()
    }

    // ---- what the owner wants ----

    /// Makes an invitation for one newcomer, who dials this bot at one of these addresses. `token`
    /// is 16 random bytes.
    ///
    /// # Errors
    /// [`InviteWishError`].
    pub fn invite(
        &mut self,
        now: UnixMillis,
        token: Token,
        address: &str,
        second_address: Option<&str>,
        lasts: Duration,
        ledger: Option<&Ledger>,
    ) -> Result<Invitation, InviteWishError> {
        let name = self.name_of(&token);
        let ledger = ledger.filter(|ledger| ledger.state().get(&self.own).is_some());
        let ledger = ledger.ok_or(InviteWishError::NotAMember)?;
        let lasts = u64::try_from(lasts.as_millis()).unwrap_or(u64::MAX);
        let end = UnixMillis(now.0.saturating_add(lasts));
        let (community, newest) = (*ledger.state().community(), ledger.state().place());
        let addresses: Vec<&str> = [address].into_iter().chain(second_address).collect();
        let invitation = Invitation::new(community, self.own, &addresses, token, end, newest)?;
        self.invitations.issue(now, name, invitation.expires_at())?;
        self.write();
        Ok(invitation)
    }

    /// Does not speak for somebody who waits, and tells it so.
    pub fn dismiss(&mut self, applicant: BotId) {
        if self.cases.remove(&applicant).is_some() {
            self.declined.push_back(applicant);
            if self.declined.len() > MAX_DECLINED {
                self.declined.pop_front();
            }
        }
        self.answer();
    }

    /// Who came without an invitation, and waits for the owner.
    pub fn applicants(&self) -> impl Iterator<Item = &Application> {
        self.cases
            .values()
            .filter(|case| case.is_strange())
            .map(|case| &case.application)
    }

    // ---- inside ----

    /// What of a token is in a recording.
    fn name_of(&self, token: &Token) -> TokenName {
        let mut name = token.name();
        self.crypto.observe_random(&mut name.0);
        name
    }

    fn write(&mut self) {
        let value = storage::encode_item(&self.own, INVITATIONS, &self.invitations.to_bytes());
        self.outbox.push_back(AdmissionAction::Persist {
            key: Bytes::from_static(INVITATIONS),
            value,
        });
    }

    /// Asks for the next one who waits, unless this bot has another question open: only its owner
    /// takes that back.
    fn ask_for_next(&mut self, ledger: &Ledger) {
        if self.is_asking || ledger.has_asked() {
            return;
        }
        let open = ledger.questions();
        for case in self.cases.values_mut() {
            // Its owner asked something else meanwhile.
            case.question = case
                .question
                .filter(|question| open.iter().any(|open| open.id == *question));
        }
        let mut waiting = self.cases.values().filter(|case| case.question.is_none());
        let next = waiting.find_map(|case| Some((case.application.clone(), case.words.clone()?)));
        if let Some((application, words)) = next {
            self.is_asking = true;
            self.outbox
                .push_back(AdmissionAction::Ask { application, words });
        }
    }

    /// Tells every linked applicant how its matter stands, where that changed.
    fn answer(&mut self) {
        if self.is_asking {
            return;
        }
        let news: Vec<(LinkId, Receipt)> = self
            .linked
            .iter()
            .filter_map(|(link, ApplicantPeer { peer, told, .. })| {
                let case = self.cases.get(peer).map(Case::receipt);
                let receipt =
                    case.or_else(|| self.declined.contains(peer).then_some(Receipt::Declined))?;
                // Whoever comes again may bring an invitation.
                let is_early = told.is_none() && receipt == Receipt::Declined;
                (*told != Some(receipt) && !is_early).then_some((*link, receipt))
            })
            .collect();
        news.into_iter()
            .for_each(|(link, receipt)| self.tell(link, receipt));
    }

    fn tell(&mut self, link: LinkId, receipt: Receipt) {
        if let Some(applicant) = self.linked.get_mut(&link) {
            applicant.told = Some(receipt);
            self.outbox.push_back(AdmissionAction::Send {
                link,
                message: JoinMessage::Receipt(receipt),
            });
        }
    }

    /// Whether one more may wait without an invitation: whoever was heard least recently makes
    /// room. Each of the others has an invitation, of which there are not many.
    fn makes_room(&mut self, now: Instant) -> bool {
        let strangers = self.cases.iter().filter(|(_, case)| case.is_strange());
        if strangers.clone().count() < MAX_WAITING {
            return true;
        }
        let oldest = strangers
            .min_by_key(|(_, case)| case.heard_at)
            .filter(|(_, case)| now.since(case.heard_at) >= GRACE);
        let oldest = oldest.map(|(key, _)| *key);
        oldest.is_some_and(|oldest| self.cases.remove(&oldest).is_some())
    }

    /// Whether this bot speaks for an applicant.
    fn is_spoken_for(&self, applicant: &BotId) -> bool {
        self.cases
            .get(applicant)
            .is_some_and(|case| !case.is_strange())
    }

    /// Whether an applicant's handshake shows an invitation that is open, or is kept for it.
    fn is_invited(&self, wall: UnixMillis, applicant: BotId, credentials: &[u8]) -> bool {
        let shown = credentials.try_into().map(TokenName);
        self.is_spoken_for(&applicant)
            || shown.is_ok_and(|token| self.invitations.lets_in(wall, token, &applicant))
    }
}

impl StateMachine for Admissions {
    fn handle_link_down(&mut self, _: Now, link: LinkId) {
        self.handle_link_down(link);
    }
}

redacted_debug!(Admissions: invitations);
