//! A newcomer, a member and what they say to each other: two ledgers, two machines, one link.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::super::*;
use crate::crypto::{CryptoProvider, InsecureCrypto};
use crate::identity::{BotId, Identity};
use crate::ids::LinkId;
use crate::protocol::ledger::{
    Ask, Founding, Genesis, Journal, Ledger, LedgerAction, LedgerEvent, LedgerMessage, Preset,
    Rules,
};
use crate::time::{Instant, Now, UnixMillis};
use crate::wire::MessageKind;

const LINK: LinkId = LinkId(1);
const START: u64 = 1_700_000_000_000;

fn identity(seed: u8) -> &'static Identity {
    Identity::numbered(seed)
}

fn id(seed: u8) -> BotId {
    identity(seed).id()
}

fn founded(text: &'static str) -> Genesis {
    let rules = Rules::preset(Preset::Bft).with_vote_window(Duration::from_secs(100));
    let founding = Founding {
        rules,
        nonce: [7; 16],
        text: text.into(),
        founders: [id(1)].into(),
    };
    let signature = founding.sign(&*InsecureCrypto.signer(identity(1).seed()));
    Genesis::new(founding, &[(id(1), signature)], &InsecureCrypto).expect("its founder signed")
}

/// Ann is a member alone; Bob comes to her.
struct Meeting {
    now: Now,
    ann: Ledger,
    admissions: Admissions,
    bob: Option<Ledger>,
    applicant: Option<Applicant>,
    is_linked: bool,
    /// What Bob's host was told.
    states: Vec<JoinState>,
    has_joined: Option<bool>,
    /// Who came without an invitation.
    applied: Vec<BotId>,
}

impl Meeting {
    fn new() -> Self {
        let (crypto, now) = (
            Arc::new(InsecureCrypto),
            Now {
                instant: Instant::ZERO,
                wall: UnixMillis(START),
            },
        );
        Self {
            now,
            ann: Ledger::new(
                crypto.clone(),
                identity(1),
                &founded("a village"),
                Journal::New,
                [1; 32],
                now.wall,
            ),
            admissions: Admissions::new(id(1), crypto),
            bob: None,
            applicant: None,
            is_linked: false,
            states: Vec::new(),
            has_joined: None,
            applied: Vec::new(),
        }
    }

    fn invite(&mut self, token: u8) -> Invitation {
        let (token, lasts) = (Token::from_bytes([token; 16]), Duration::from_secs(3_600));
        let made = self.admissions.invite(
            self.now.wall,
            token,
            "192.0.2.7:7700",
            None,
            lasts,
            Some(&self.ann),
        );
        made.expect("a member invites")
    }

    /// Bob comes with an invitation, and shows it in the handshake.
    fn arrive(&mut self, invitation: Invitation) {
        let applicant = Applicant::new(
            invitation,
            Bytes::from_static(b"hello"),
            identity(2),
            Arc::new(InsecureCrypto),
        );
        let credentials = applicant.credentials();
        let goes = self
            .admissions
            .handle_link_up(self.now, LINK, id(2), &credentials, 8);
        assert_eq!(goes, Some(Vec::new()), "there is room");
        (self.applicant, self.is_linked, self.has_joined) = (Some(applicant), true, None);
        self.states.clear();
        self.ann.handle_link_up(self.now.wall, LINK, id(2));
        self.meet();
    }

    fn meet(&mut self) {
        let height = u32::try_from(self.ann.state().place().height.0).expect("a small one");
        self.applicant
            .iter_mut()
            .for_each(|it| it.handle_link_up(LINK, height, self.bob.as_ref()));
        self.bob
            .iter_mut()
            .for_each(|bob| bob.handle_link_up(self.now.wall, LINK, id(1)));
    }

    fn leave(&mut self) {
        if core::mem::take(&mut self.is_linked) {
            self.ann.handle_link_down(LINK);
            self.admissions.handle_link_down(LINK);
            self.bob
                .iter_mut()
                .for_each(|bob| bob.handle_link_down(LINK));
            self.applicant
                .iter_mut()
                .for_each(|it| it.handle_link_down(LINK, true, true));
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..10 * seconds {
            let wall = UnixMillis(self.now.wall.0 + 100);
            self.now = Now {
                instant: self.now.instant + Duration::from_millis(100),
                wall,
            };
            self.ann.handle_tick(wall);
            self.bob.iter_mut().for_each(|bob| bob.handle_tick(wall));
            while self.step_ann() || self.step_bob() || self.step_joining() {}
        }
    }

    fn step_ann(&mut self) -> bool {
        let Some(action) = self.ann.poll() else {
            return false;
        };
        match action {
            LedgerAction::HasMessages(_) => {
                while let Some(message) = self.ann.next_message(LINK).filter(|_| self.is_linked) {
                    match (&mut self.bob, &mut self.applicant) {
                        (Some(bob), _) => bob
                            .handle_message(self.now.wall, LINK, message)
                            .expect("an honest member"),
                        (None, Some(applicant)) => applicant.handle_message(&message),
                        (None, None) => {}
                    }
                }
            }
            LedgerAction::Persist { write, .. } => self.ann.persisted(write),
            LedgerAction::Notify(LedgerEvent::Height(header)) => {
                self.admissions.handle_height(&header)
            }
            LedgerAction::Notify(_) => {}
        }
        true
    }

    fn step_bob(&mut self) -> bool {
        let Some((bob, action)) = self
            .bob
            .as_mut()
            .and_then(|bob| bob.poll().map(|action| (bob, action)))
        else {
            return false;
        };
        match action {
            LedgerAction::HasMessages(_) => {
                while let Some(message) = bob.next_message(LINK).filter(|_| self.is_linked) {
                    self.ann
                        .handle_message(self.now.wall, LINK, message)
                        .expect("an honest applicant");
                }
            }
            LedgerAction::Persist { write, .. } => bob.persisted(write),
            LedgerAction::Notify(LedgerEvent::Height(header)) => {
                self.applicant
                    .iter_mut()
                    .for_each(|applicant| applicant.handle_height(&header));
            }
            LedgerAction::Notify(_) => {}
        }
        true
    }

    fn step_joining(&mut self) -> bool {
        self.admissions.follow(&self.ann);
        while let Some(action) = self.admissions.poll() {
            match action {
                AdmissionAction::Send {
                    message: JoinMessage::Receipt(receipt),
                    ..
                } => {
                    self.applicant
                        .iter_mut()
                        .for_each(|applicant| applicant.handle_receipt(receipt));
                }
                AdmissionAction::Ask { application, words } => {
                    let (applicant, ask) = (application.key, Ask::Admit(application));
                    let asked = self.ann.propose(self.now.wall, ask, words.clone());
                    self.admissions
                        .handle_asked(applicant, words, asked, &self.ann);
                }
                AdmissionAction::Applied { applicant, .. } => self.applied.push(applicant),
                AdmissionAction::Send { .. } | AdmissionAction::Persist { .. } => {}
            }
        }
        let Some(applicant) = &mut self.applicant else {
            return false;
        };
        applicant.follow(self.bob.as_ref());
        let Some(action) = applicant.poll() else {
            return false;
        };
        match action {
            ApplicantAction::Send { bytes, .. }
                if MessageKind::of(&bytes) == Some(MessageKind::Apply) =>
            {
                let message = JoinMessage::decode(&bytes).expect("its own message");
                self.admissions
                    .handle_message(self.now, LINK, message, &self.ann)
                    .expect("an honest applicant");
            }
            ApplicantAction::Send { bytes, .. } => {
                let message = LedgerMessage::decode(&bytes).expect("its own message");
                self.ann
                    .handle_message(self.now.wall, LINK, message)
                    .expect("an honest applicant");
            }
            ApplicantAction::Begin(genesis) => {
                self.bob = Some(applicant.begin_ledger(&genesis, [2; 32], self.now.wall));
                self.meet();
            }
            ApplicantAction::Notify(state) => self.states.push(state),
            ApplicantAction::Leave => self.leave(),
            ApplicantAction::End { has_joined } => {
                self.has_joined = Some(has_joined);
                self.applicant = None;
            }
            ApplicantAction::Persist { .. } => {}
        }
        true
    }
}

#[test]
fn an_invited_newcomer_reads_the_story_applies_and_is_a_member() {
    let mut meeting = Meeting::new();
    let invitation = meeting.invite(7);
    meeting.arrive(invitation.clone());
    meeting.run(20);
    // Ann is alone, so what she asks is decided as she asks it.
    let words: Vec<_> = meeting.states.iter().map(JoinState::name).collect();
    assert_eq!(words, ["dialling", "reading", "asked", "member"]);
    assert_eq!(meeting.has_joined, Some(true));
    assert!(meeting.ann.state().get(&id(2)).is_some() && meeting.applied.is_empty());
    // The line let one bot in, and lets in no other.
    meeting.leave();
    let name = invitation.token().name();
    let message = JoinMessage::Apply {
        application: application_of(3, &invitation),
        token: invitation.token().clone(),
    };
    assert_eq!(
        meeting
            .admissions
            .handle_link_up(meeting.now, LinkId(2), id(3), &name.0, 8),
        Some(Vec::new())
    );
    meeting
        .admissions
        .handle_message(meeting.now, LinkId(2), message, &meeting.ann)
        .expect("an honest applicant");
    let told: Vec<_> = core::iter::from_fn(|| meeting.admissions.poll()).collect();
    let refusal = AdmissionAction::Send {
        link: LinkId(2),
        message: JoinMessage::Receipt(Receipt::Waiting),
    };
    assert!(told.contains(&refusal), "{told:?}");
}

fn application_of(seed: u8, invitation: &Invitation) -> crate::protocol::ledger::Application {
    let signer = InsecureCrypto.signer(identity(seed).seed());
    crate::protocol::ledger::Application::new(
        &invitation.community(),
        id(seed),
        invitation.inviter(),
        Bytes::new(),
        &*signer,
    )
}

#[test]
fn whoever_has_no_good_invitation_waits_for_the_owner_and_is_told_its_answer() {
    for is_dismissed in [true, false] {
        let mut meeting = Meeting::new();
        let line = meeting.invite(7);
        // Ann lost her records: she knows nothing of the line.
        meeting.admissions = Admissions::new(id(1), Arc::new(InsecureCrypto));
        meeting.arrive(line);
        meeting.run(5);
        assert_eq!(meeting.states.last(), Some(&JoinState::WaitsForSponsor));
        assert_eq!(meeting.applied, [id(2)]);
        if is_dismissed {
            meeting.admissions.dismiss(id(2));
            meeting.run(5);
            assert_eq!(
                (meeting.states.last(), meeting.is_linked),
                (Some(&JoinState::Declined), false)
            );
            // A new invitation counts all the same.
            let line = meeting.invite(8);
            meeting.arrive(line);
        } else {
            let Meeting {
                admissions,
                ann,
                now,
                ..
            } = &mut meeting;
            let application = admissions.applicants().next().expect("it waits").clone();
            let (words, ask) = (Bytes::from_static(b"a friend"), Ask::Admit(application));
            let asked = ann.propose(now.wall, ask, words.clone());
            assert!(asked.is_ok());
            admissions.handle_asked(id(2), words, asked, ann);
        }
        meeting.run(20);
        assert_eq!(
            (meeting.states.last(), meeting.has_joined),
            (Some(&JoinState::Member), Some(true))
        );
    }
}

#[test]
fn an_invitation_to_another_story_is_found_out() {
    let mut meeting = Meeting::new();
    let elsewhere = founded("another village").founding().community();
    let (token, end, place) = (
        Token::from_bytes([7; 16]),
        UnixMillis(2 * START),
        meeting.ann.state().place(),
    );
    let line = Invitation::new(elsewhere, id(1), &["192.0.2.7:7700"], token, end, place);
    meeting.arrive(line.expect("it fits"));
    meeting.run(5);
    assert_eq!(
        (meeting.states.last(), meeting.is_linked),
        (Some(&JoinState::OtherHistory), false)
    );
    assert!(meeting.bob.is_none(), "nothing of it is taken");
}
