//! Members, voting and recovery.

use interbot::Start;
use interbot::api::{
    self, Choice, ErrorKind, Event, InvitedRole, MemberRole, Presence, ProposalOutcome,
    ProposedChange,
};
use interbot::crypto::RustCrypto;
use interbot::membership::Proof;
use interbot::sim::Network;
use interbot_testkit::vectors::unhex;

use super::harness::*;

fn vote(proposal: &(impl ToString + ?Sized)) -> api::Vote {
    api::Vote::new(proposal.to_string(), Choice::Yes)
}

fn amendment() -> api::Propose {
    let mut rules = api::Rules::default();
    rules
        .set("voting-period", "36h")
        .expect("the rule is valid");
    api::Propose::new(ProposedChange::amend(rules)).with_reason("faster")
}

fn find(hosts: &mut Hosts, member: &str) -> Result<interbot::BotId, ErrorKind> {
    let member = hosts.call(ANN, api::GetMember::new(member));
    member.map(|member| member.id).map_err(|error| error.kind)
}

#[test]
fn third_bot_is_invited_by_second_and_voted_in() {
    let mut hosts = Hosts::pair();
    let events = hosts.subscribe(ANN, api::Events::new());
    let invitation = hosts.ok(BOB, super::invite_voter());
    hosts.start(CAT, join(&invitation));
    let ready = hosts.send(CAT, api::Ready::default());
    hosts.run(20 * SECOND);
    assert_eq!(hosts.response(CAT, ready), None);

    let [proposal] = &hosts.ok(ANN, api::ListProposals::default())[..] else {
        panic!("one proposal is open");
    };
    let summary = format!("admit {} (\"cat\") as a voter", &id(CAT).to_string()[..20]);
    assert_eq!(
        (&proposal.summary, &proposal.reason[..]),
        (&summary, "hello")
    );
    assert_eq!(
        (&proposal.yes[..], proposal.own_vote),
        (&[named(BOB)][..], None)
    );
    let receipt = hosts.ok(ANN, vote(&proposal.number));
    assert_eq!((receipt.proposal, receipt.pending), (Some(2), None));
    assert_eq!(
        receipt.message,
        format!("This bot votes yes on proposal 2: {summary}.")
    );
    assert_eq!(hosts.failure(CAT, ready), None);
    // Cat is ready as a learner. A later block promotes her.
    hosts.run(SECOND);

    let events = hosts.events(ANN, events);
    let names = events
        .iter()
        .map(Event::name)
        .filter(|name| !name.starts_with(['l', 's']) && *name != "presence_changed");
    assert_eq!(
        names.collect::<Vec<_>>(),
        [
            "proposed",
            "voted",
            "voted",
            "decided",
            "member_added",
            "member_changed"
        ]
    );
    assert!(events.contains(&Event::MemberAdded { member: named(CAT) }));
    assert_eq!(hosts.error(BOB, vote("2")).kind, ErrorKind::InvalidState);
}

#[test]
fn join_request_of_learner_supplies_name_and_reason() {
    let mut hosts = Hosts::pair();
    hosts.ok(BOB, api::Resign::new());
    let invitation = hosts.ok(BOB, api::Invite::new().with_role(InvitedRole::Learner));
    hosts.start(CAT, join(&invitation));
    hosts.run(5 * SECOND);
    let request = hosts.ok(ANN, api::ListJoinRequests::new()).remove(0);
    assert_eq!(
        (request.applicant, request.sponsor),
        (named(CAT), named(BOB))
    );

    let change = ProposedChange::admit(id(CAT), Some(MemberRole::Learner), "");
    let propose = api::Propose::new(change);
    assert_eq!(
        hosts.error(BOB, propose.clone()).kind,
        ErrorKind::PermissionDenied
    );
    hosts.ok(ANN, propose);
    hosts.ok(CAT, api::Ready::default());
    assert_eq!(hosts.ok(CAT, api::GetStatus::new()).bot, named(CAT));
    assert_eq!(hosts.ok(ANN, api::GetProposal::new("2")).reason, "hello");
}

#[test]
fn member_is_renamed_by_vote_and_keeps_its_role() {
    let mut hosts = Hosts::founder();
    let invite = api::Invite::new().with_role(InvitedRole::Learner);
    let invitation = hosts.ok(ANN, invite);
    hosts.start(BOB, join(&invitation));
    hosts.ok(BOB, api::Ready::default());
    let rename = |member: &str, name: &str| api::Propose::new(ProposedChange::rename(member, name));
    for (bot, old, new) in [(BOB, "bob", "rob"), (ANN, "ann", "anna")] {
        let role = hosts.ok(bot, api::GetStatus::new()).status;
        let message = hosts.ok(ANN, rename(old, new)).message;
        assert!(message.contains("proposes to rename"), "{message}");
        hosts.run(10 * SECOND);
        let status = hosts.ok(bot, api::GetStatus::new());
        assert_eq!((&status.bot.name[..], status.status), (new, role));
    }
    let refused = ["", "rob"].map(|name| hosts.error(ANN, rename("rob", name)).kind);
    assert_eq!(
        refused,
        [ErrorKind::InvalidArgument, ErrorKind::InvalidState]
    );
}

#[test]
fn only_reachable_bot_rejoins_with_an_invitation_of_one_that_cannot_be_dialled() {
    for only_dials in [true, false] {
        let mut hosts = Hosts::founder();
        hosts.ok(ANN, put("tea", json("hot")));
        let invite = |role| api::Invite::new().with_role(role);
        let invitation = hosts.ok(ANN, invite(InvitedRole::Learner));
        let mut at_home = options(BOB, join(&invitation));
        if only_dials {
            at_home.addresses.clear();
            at_home.capabilities = interbot::link::Capabilities::CLIENT_ONLY;
        } else {
            at_home.addresses = vec!["tcp://192.168.0.2:7700".into()];
        }
        hosts.open(BOB, at_home).expect("the options are valid");
        hosts.ok(BOB, api::Ready::default());
        hosts.net.replace_disk(at(ANN), true);
        hosts.run(600 * SECOND);

        if only_dials {
            let refused = hosts.error(BOB, invite(InvitedRole::Learner));
            assert_eq!(refused.kind, ErrorKind::InvalidState);
        }
        let invitation = hosts.ok(BOB, invite(InvitedRole::Rejoin));
        assert_eq!(invitation.addresses.is_empty(), only_dials);
        hosts.start(ANN, join(&invitation));
        // Ann's relay, if she runs one, must let Bob in.
        let ann = hosts.net.node(at(ANN));
        assert!(ann.expects(Network::START_TIME, id(BOB), &[]));

        hosts.run(120 * SECOND);
        assert_eq!(hosts.value(ANN, "tea"), Some(json("hot")));
        assert_eq!(hosts.ok(ANN, amendment()).pending, None);
        assert!(invitation.warning.unwrap().contains("its earlier address"));
    }
}

#[test]
fn receipt_without_quorum_is_pending_and_its_result_follows_a_restart() {
    let mut hosts = Hosts::pair();
    hosts.run(10 * SECOND);
    hosts.crash(BOB);
    let started = hosts.net.now();
    let receipt = hosts.ok(ANN, amendment());
    assert_eq!((receipt.proposal, hosts.net.now()), (None, started));
    assert_eq!(
        hosts.error(ANN, super::invite_voter()).kind,
        ErrorKind::NoQuorum
    );
    assert!(
        hosts
            .ok(ANN, api::GetHealth::new())
            .summary
            .ends_with("Unreachable: bob.")
    );

    hosts.start(ANN, Start::Resume);
    let events = hosts.subscribe(ANN, api::Events::new());
    hosts.start(BOB, Start::Resume);
    hosts.run(30 * SECOND);
    let mut events = hosts.events(ANN, events);
    events.retain(|event| matches!(event, Event::SubmissionEnded { .. }));
    let submission = receipt.pending.expect("the receipt is pending");
    assert_eq!(
        events,
        [Event::SubmissionEnded {
            submission,
            proposal: Some(2),
            error: None
        }]
    );
}

#[test]
fn invite_right_after_restart_waits_for_the_quorum() {
    let mut hosts = Hosts::pair();
    hosts.start(BOB, Start::Resume);
    hosts.ok(BOB, super::invite_voter());
}

#[test]
fn vote_needs_the_number_or_id_of_a_known_proposal() {
    let mut hosts = Hosts::pair();
    assert_eq!(hosts.error(BOB, vote("2")).kind, ErrorKind::NotFound);
    hosts.ok(ANN, amendment());
    let mut proposal = hosts.ok(ANN, api::GetProposal::new("2"));
    assert_eq!(proposal.summary, "amend the rules: voting-period 7d -> 36h");
    proposal.id.hash.0[0] ^= 1;
    assert_eq!(
        hosts.error(BOB, vote(&proposal.id)).kind,
        ErrorKind::NotFound
    );
    proposal.id.hash.0[0] ^= 1;
    hosts.ok(BOB, vote(&proposal.id));
    hosts.run(SECOND);
    assert_eq!(
        hosts.ok(ANN, api::GetRules::new()).voting_period,
        36 * 3_600 * SECOND
    );
}

#[test]
fn proof_of_withdrawn_proposal_verifies_offline() {
    let mut hosts = Hosts::pair();
    hosts.ok(ANN, amendment());
    let get_proof = api::GetProof::new("2");
    assert_eq!(
        hosts.error(ANN, get_proof.clone()).kind,
        ErrorKind::InvalidState
    );
    hosts.ok(ANN, api::Withdraw::new("2"));
    let file = hosts.ok(BOB, get_proof);
    let community = file.community.parse().expect("the id is valid");
    let proof = Proof::verify(&unhex(&file.hex), community, None, &RustCrypto);
    let proposal = proof.expect("the proof is valid").proposal();
    assert_eq!(
        (&proposal.author, proposal.outcome),
        (&named(ANN), Some(ProposalOutcome::Withdrawn))
    );
    assert_eq!(
        hosts.ok(BOB, api::ListProposals::new().with_include_closed(true))[1],
        proposal
    );
}

#[test]
fn member_that_left_keeps_its_name_and_cannot_write() {
    let mut hosts = Hosts::pair();
    let events = hosts.subscribe(ANN, api::Events::new());
    hosts.ok(BOB, put("tea", json("hot")));
    hosts.ok(BOB, api::Leave::new());
    assert_eq!(
        hosts.ok(ANN, get("tea")).map(|entry| entry.author),
        Some(named(BOB))
    );
    assert_eq!(find(&mut hosts, "bob"), Err(ErrorKind::NotFound));
    assert_eq!(
        hosts.error(BOB, put("tea", json("cold"))).kind,
        ErrorKind::NotAMember
    );
    assert_eq!(
        hosts.error(BOB, api::Ready::default()).kind,
        ErrorKind::NotAMember
    );
    assert!(hosts.events(ANN, events).iter().any(|event| matches!(
        event,
        Event::MemberRemoved { member, message } if *member == named(BOB) && message.ends_with("has left the community.")
    )));
}

#[test]
fn recovery_is_prepared_fetched_and_confirmed() {
    let mut hosts = Hosts::pair();
    let preview = hosts.ok(ANN, api::PrepareRecovery::new(vec!["ann".into()]));
    assert_eq!(
        (&preview.voters[..], &preview.demoted[..]),
        (&[named(ANN)][..], &[named(BOB)][..])
    );
    let checkpoint = preview.checkpoint;
    let fetch = api::FetchCheckpoint::new(checkpoint).with_source(Some("ann@ann".into()));
    assert_eq!(hosts.error(BOB, fetch.clone()).kind, ErrorKind::Unavailable);
    assert_eq!(
        hosts
            .error(BOB, api::ConfirmCheckpoint::new(checkpoint))
            .kind,
        ErrorKind::InvalidState
    );

    hosts.ok(ANN, api::ConfirmCheckpoint::new(checkpoint));
    assert_eq!(hosts.ok(BOB, fetch.clone()), Some(preview));
    hosts.ok(BOB, api::ConfirmCheckpoint::new(checkpoint));
    assert_eq!(hosts.ok(BOB, api::GetHealth::new()).checkpoint, checkpoint);
    assert_eq!(hosts.ok(BOB, fetch), None);
}

#[test]
fn name_cannot_imitate_an_id() {
    let mut hosts = Hosts::fixed(3);
    let rename = |bot, name: &str| api::NamedBot {
        id: id(bot),
        name: name.into(),
    };
    let members = vec![
        rename(ANN, "bot1"),
        rename(BOB, &id(CAT).short()),
        rename(CAT, "bot1"),
    ];
    hosts.ok(ANN, api::SetMembers::new(members));
    assert_eq!(find(&mut hosts, &id(CAT).short()), Ok(id(CAT)));
    assert_eq!(find(&mut hosts, &id(BOB).to_string()), Ok(id(BOB)));
    assert_eq!(find(&mut hosts, "bot1"), Err(ErrorKind::Ambiguous));
    assert_eq!(find(&mut hosts, ""), Err(ErrorKind::NotFound));
}

#[test]
fn fixed_member_list_is_stored_and_does_not_vote() {
    let mut hosts = Hosts::fixed(3);
    hosts.ok(ANN, api::SetMembers::new(vec![named(BOB)]));
    hosts.start(ANN, Start::Resume);
    let mut names: Vec<_> = hosts
        .ok(ANN, api::ListMembers::new())
        .into_iter()
        .map(|member| member.name)
        .collect();
    names.sort();
    assert_eq!(names, ["ann", "bob"]);
    assert_eq!(hosts.error(ANN, amendment()).kind, ErrorKind::InvalidState);
    assert_eq!(
        Hosts::founder()
            .error(ANN, api::SetMembers::new(Vec::new()))
            .kind,
        ErrorKind::InvalidState
    );
}

#[test]
fn presence_follows_crash_and_restart() {
    let mut hosts = Hosts::pair();
    hosts.run(5 * SECOND);
    let events = hosts.subscribe(ANN, api::Events::new());
    hosts.crash(BOB);
    hosts.run(40 * SECOND);
    hosts.start(BOB, Start::Resume);
    hosts.run(40 * SECOND);
    let mut events = hosts.events(ANN, events);
    events.retain(|event| matches!(event, Event::PresenceChanged { .. }));
    assert_eq!(
        events,
        [Presence::Offline, Presence::Online].map(|presence| Event::PresenceChanged {
            member: named(BOB),
            presence
        })
    );
}

#[test]
fn rule_values_reproduce_every_preset_and_invalid_ones_change_nothing() {
    for preset in [
        api::Rules::simple_majority(),
        api::Rules::fixed_threshold(75, 5),
        api::Rules::default(),
    ] {
        let mut rules = api::Rules::fixed_threshold(90, 9);
        for (name, value) in preset.values() {
            assert_eq!(rules.set(name, &value), Ok(()));
        }
        for (name, value) in [
            ("threshold", "50"),
            ("min-yes", "x"),
            ("voting-period", "0s"),
            ("colour", "red"),
        ] {
            assert!(rules.set(name, value).is_err(), "{name}={value}");
        }
        assert_eq!(rules, preset);
    }
}
