//! The inputs, actions and events of the state machines that run without a node.

use std::sync::Arc;
use std::time::Duration;

use arbitrary::{Result, Unstructured};
use interbot::bytes::Bytes;
use interbot::crypto::RustCrypto;
use interbot::heads::{BotInfo, CommandInfo, Epoch, Head, HeadEvent, HeadGossip};
use interbot::link::{CloseCode, CloseReason, LinkAction, LinkKind, PeerError};
use interbot::machine::{GossipAction, GossipInput};
use interbot::membership::{
    Change, Departure, Genesis, InvalidRules, InvalidTransaction, Rules, SubmissionId, Voting,
    VotingEvent,
};
use interbot::merkle::{
    EntryHash, EntryVersion, ReceivedEntry, SyncAction, SyncOutcome, SyncReply, TreeEntry, TreeKey,
};
use interbot::{CommunityId, DecodeError, Now, Output, StorageItem, UnixMillis};
use proptest::prelude::*;

use super::{assert_survives, entropy};
use crate::host::{T0, WALL_T0, id, identity};

fn at(second: u64) -> Now {
    Now {
        instant: T0 + Duration::from_secs(second),
        wall: UnixMillis(WALL_T0.0 + 1_000 * second),
    }
}

fn bytes(u: &mut Unstructured<'_>) -> Result<Bytes> {
    u.arbitrary().map(Bytes::copy_from_slice)
}

fn link_kind(u: &mut Unstructured<'_>) -> Result<LinkKind> {
    u.choose(&[LinkKind::Member, LinkKind::Restricted]).copied()
}

fn close_reason(u: &mut Unstructured<'_>) -> Result<CloseReason> {
    let code = CloseCode::from_wire(u.int_in_range(0..=20)?);
    let retry_after = u.arbitrary()?;
    let reasons = [
        CloseReason::Local(code),
        CloseReason::Peer { code, retry_after },
        CloseReason::UnauthenticatedReject { code, retry_after },
        CloseReason::PeerError(PeerError::BadFrame),
        CloseReason::Disconnected,
        CloseReason::Unreachable,
    ];
    u.choose(&reasons).copied()
}

/// Returns the first HEAD of a bot with this random seed.
fn head(seed: [u8; 32]) -> Head {
    let community = CommunityId::from_name("test");
    let mut bot = HeadGossip::open(
        Arc::new(RustCrypto),
        &identity(1),
        community,
        seed,
        at(0),
        [],
    );
    assert_eq!(bot.set_members(at(0), []), Ok(()));
    while let Output::Do(action) = bot.poll() {
        if let GossipAction::Persist { id, .. } = action {
            assert_eq!(bot.handle(at(0), GossipInput::Persisted(id)), Ok(()));
        }
    }
    assert_eq!(bot.handle(at(1), GossipInput::Timeout), Ok(()));
    bot.head(&id(1)).expect("the first write is durable").head
}

/// Returns the actions with which a sole voter proposes and decides `change`.
fn decide(change: Change) -> Vec<GossipAction<VotingEvent>> {
    let founders = [(&identity(1), "ann")];
    let genesis = Genesis::create(Rules::default(), [0; 16], "", &founders, &RustCrypto);
    let genesis = genesis.expect("the genesis is valid");
    assert_survives(&genesis);

    let bot = Voting::open(Arc::new(RustCrypto), &identity(1), genesis, at(0), []);
    let mut bot = bot.expect("there are no items");
    bot.propose(at(0), change, "a reason").expect("it is valid");

    let mut actions = Vec::new();
    for now in (0..10).map(at) {
        assert_eq!(bot.handle(now, GossipInput::Timeout), Ok(()));
        while let Output::Do(action) = bot.poll() {
            if let GossipAction::Persist { id, .. } = action {
                assert_eq!(bot.handle(now, GossipInput::Persisted(id)), Ok(()));
            }
            actions.push(action);
        }
    }
    actions
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn link_actions_survive(entropy in entropy()) {
        let u = &mut Unstructured::new(&entropy);
        let peer = u.arbitrary()?;
        let kind = link_kind(u)?;
        assert_survives(&[
            LinkAction::Closed(close_reason(u)?),
            LinkAction::PeerAuthenticated { peer, kind },
            LinkAction::Open { peer, kind },
            LinkAction::Send(bytes(u)?),
            LinkAction::Message(bytes(u)?),
        ]);
    }

    #[test]
    fn sync_actions_and_replies_survive(entropy in entropy()) {
        let u = &mut Unstructured::new(&entropy);
        let outcomes = [SyncOutcome::Converged, SyncOutcome::Diverged, SyncOutcome::Aborted];
        let entry = TreeEntry {
            key: TreeKey(u.arbitrary()?),
            version: EntryVersion(u.arbitrary()?),
            hash: EntryHash(u.arbitrary()?),
        };
        let entries = vec![ReceivedEntry { entry, payload: bytes(u)? }];

        assert_survives(&outcomes.map(|outcome| SyncAction::Finished(Ok(outcome))));
        assert_survives(&[
            SyncAction::Send(bytes(u)?),
            SyncAction::Merge(entries.clone()),
            SyncAction::Finished(Err(DecodeError)),
        ]);
        assert_survives(&[
            SyncReply::Send(bytes(u)?),
            SyncReply::Merge(entries),
            SyncReply::Reject(DecodeError),
        ]);
    }

    #[test]
    fn gossip_inputs_and_actions_survive(entropy in entropy()) {
        let u = &mut Unstructured::new(&entropy);
        let link = u.arbitrary()?;
        assert_survives(&[
            GossipInput::LinkUp { link, peer: u.arbitrary()?, kind: link_kind(u)? },
            GossipInput::LinkDown(link),
            GossipInput::Persisted(u.arbitrary()?),
            GossipInput::Message(link, bytes(u)?),
            GossipInput::Timeout,
            GossipInput::ShutDown,
        ]);

        let item = StorageItem { key: bytes(u)?, value: bytes(u)? };
        assert_survives(&[
            GossipAction::<HeadEvent>::CloseLink { link, reason: close_reason(u)? },
            GossipAction::Persist { id: u.arbitrary()?, item },
            GossipAction::Send { link, message: bytes(u)? },
        ]);
    }

    #[test]
    fn head_events_and_bot_info_survive(entropy in entropy()) {
        let u = &mut Unstructured::new(&entropy);
        let member = u.arbitrary()?;
        let epoch = Epoch { height: u.arbitrary()?, id: u.arbitrary()? };
        let heads = [head(u.arbitrary()?), head(u.arbitrary()?)];
        let events = [
            HeadEvent::PresenceChanged { member },
            HeadEvent::InfoAvailable { member },
            HeadEvent::MembershipMismatch { member, epoch },
            HeadEvent::Equivocation { member, proof: Box::new(heads) },
            HeadEvent::RollbackDetected { head: Box::new(heads[0]) },
            HeadEvent::DuplicateIdentity { member, reporter: u.arbitrary()? },
            HeadEvent::ClockSkew { member, ahead_secs: u.arbitrary()? },
        ];
        assert_survives(&events.map(GossipAction::Notify));

        let mut info = BotInfo::default();
        info.software = u.arbitrary()?;
        info.endpoints = u.arbitrary()?;
        info.commands.push(CommandInfo { name: u.arbitrary()?, help: u.arbitrary()? });
        assert_survives(&info);
    }

    #[test]
    fn voting_events_and_arguments_survive(entropy in entropy()) {
        let u = &mut Unstructured::new(&entropy);
        let key = id(2);
        let admission = Change::SetRole { key, role: u.arbitrary()?, name: "bob".into() };
        let actions = decide(admission);
        let is_decision = |action| matches!(action, &GossipAction::Notify(VotingEvent::Decided(_)));
        prop_assert!(actions.iter().any(is_decision));
        assert_survives(&actions);

        // These need a peer or an accident.
        let submission = SubmissionId(u.arbitrary()?);
        let errors = [
            InvalidTransaction::NotAVoter,
            InvalidTransaction::ProposalNotOpen(u.arbitrary()?),
            InvalidTransaction::InvalidRules(InvalidRules::ZeroQuota),
        ];
        assert_survives(&[
            VotingEvent::SubmissionEnded { submission, result: Err(*u.choose(&errors)?) },
            VotingEvent::MemberChanged { member: key, status: None },
            VotingEvent::Misbehaviour(key),
            VotingEvent::StorageCorrupted(u.arbitrary()?),
        ]);

        let cutoff = u.arbitrary()?;
        assert_survives(&[
            Change::Remove { key, cutoff },
            Change::Restrict { key, cutoff },
            Change::Amend(Rules::simple_majority()),
        ]);
        assert_survives(&[Departure::Resign, Departure::Exit]);
    }
}

#[test]
fn head_with_a_wrong_length_or_an_invalid_author_is_refused() {
    let read = |bytes: &[u8]| serde_json::from_value::<Head>(bytes.into()).ok();
    let head = head([1; 32]);
    assert_eq!(read(head.as_bytes()), Some(head));
    assert_eq!(read(&head.as_bytes()[1..]), None);

    let mut of_low_order = *head.as_bytes();
    of_low_order[..32].fill(0);
    assert_eq!(read(&of_low_order), None);
}
