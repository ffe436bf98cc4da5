//! Members, proposals and invitations.

mod recovery;

use interbot::api::{Presence, ProposalOutcome};
use interbot::crypto::RustCrypto;
use interbot::membership::Proof;
use interbot_testkit::vectors::unhex;

use super::*;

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
    let invitation = hosts.ok(BOB, invite_voter());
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
    assert_eq!(hosts.status(CAT).bot, named(CAT));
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
        let role = hosts.status(bot).status;
        let message = hosts.ok(ANN, rename(old, new)).message;
        assert!(message.contains("proposes to rename"), "{message}");
        hosts.run(10 * SECOND);
        let status = hosts.status(bot);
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
    assert_eq!(hosts.error(ANN, invite_voter()).kind, ErrorKind::NoQuorum);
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
    hosts.ok(BOB, invite_voter());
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
fn member_is_found_by_a_long_name_or_by_eight_characters_of_its_id() {
    let mut hosts = Hosts::fixed(1);
    let bob = api::NamedBot {
        name: "robert the bot".into(),
        ..named(BOB)
    };
    hosts.ok(ANN, api::SetMembers::new(vec![bob, id(CAT).into()]));
    let text = id(BOB).to_string();
    for name in ["robert the bot", &text[..8]] {
        assert_eq!(hosts.ok(ANN, api::GetMember::new(name)).id, id(BOB));
    }
    for name in ["", &text[..7]] {
        assert_eq!(hosts.error(ANN, api::GetMember::new(name)).kind, NotFound);
    }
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

#[test]
fn change_must_suit_its_subject() {
    let mut hosts = Hosts::founder();
    let bob = id(BOB).to_string();
    hosts.ok(ANN, admission(BOB));
    hosts.ok(ANN, api::Propose::new(ProposedChange::remove(&bob, None)));
    let cutoff = Some(Network::START_TIME);
    let seconds = Some(UnixMillis(Network::START_TIME.0 / 1_000));
    for (change, expected) in [
        (admission(ANN).change, Some(InvalidState)),
        (ProposedChange::remove(&bob, None), Some(InvalidState)),
        (ProposedChange::remove(&bob, cutoff), None),
        (ProposedChange::remove(&bob, Some(UnixMillis(0))), None),
        (ProposedChange::remove(&bob, seconds), Some(InvalidArgument)),
        (ProposedChange::rename("ann", ""), Some(InvalidArgument)),
        (
            ProposedChange::set_role("ann", MemberRole::Learner, cutoff),
            Some(InvalidArgument),
        ),
    ] {
        let request = hosts.send(ANN, api::CheckProposal::new(change.clone()));
        assert_eq!(hosts.failure(ANN, request), expected, "{change:?}");
    }
    assert_eq!(
        hosts.error(ANN, api::SetMembers::new(Vec::new())).kind,
        InvalidState
    );
}

#[test]
fn sole_voter_removes_without_a_cutoff_but_demotes_with_one() {
    let bob = id(BOB).to_string();
    for (change, is_cut_off) in [
        (ProposedChange::remove(&bob, None), false),
        (
            ProposedChange::set_role(&bob, MemberRole::Reader, None),
            true,
        ),
    ] {
        let mut hosts = Hosts::founder();
        hosts.ok(ANN, admission(BOB));
        let number = hosts.ok(ANN, api::Propose::new(change)).proposal.unwrap();
        let cutoff = match hosts
            .ok(ANN, api::GetProposal::new(number.to_string()))
            .change
        {
            api::ProposalSubject::Remove { cutoff_at, .. } => cutoff_at,
            api::ProposalSubject::SetRole { cutoff_at, .. } => cutoff_at.unwrap(),
            other => panic!("{other:?}"),
        };
        match is_cut_off {
            true => assert!(cutoff <= hosts.ok(ANN, api::GetTime::new()).wall),
            false => assert_eq!(cutoff, UnixMillis(u64::MAX)),
        }
    }
}

#[test]
fn removal_keeps_the_cutoff_of_a_reader_and_the_largest_json_integer_means_none() {
    let mut hosts = Hosts::founder();
    let bob = id(BOB).to_string();
    hosts.ok(ANN, admission(BOB));
    let earlier = Network::START_TIME.0 - 5;
    let demotion = ProposedChange::set_role(&bob, MemberRole::Reader, Some(UnixMillis(earlier)));
    hosts.ok(ANN, api::Propose::new(demotion));
    for (given, expected) in [(None, earlier), (Some(UnixMillis((1 << 53) - 1)), u64::MAX)] {
        let receipt = hosts.ok(ANN, api::Propose::new(ProposedChange::remove(&bob, given)));
        let proposal = hosts.ok(
            ANN,
            api::GetProposal::new(receipt.proposal.unwrap().to_string()),
        );
        let api::ProposalSubject::Remove { cutoff_at, .. } = proposal.change else {
            panic!("{proposal:?}")
        };
        assert_eq!(cutoff_at.0, expected);
    }
}

#[test]
fn submission_that_is_not_committed_in_ten_seconds_gets_a_pending_receipt() {
    let mut hosts = Hosts::pair();
    let feed = hosts.subscribe(ANN, api::Events::new());
    let settings = hosts.stored_settings();
    hosts.net.set_disk_stalled(at(BOB), true);
    assert_eq!(hosts.time_to_answer(ANN, admission(CAT)), 10 * SECOND);
    hosts.net.set_disk_stalled(at(BOB), false);
    hosts.run(10 * SECOND);
    assert_eq!(
        hosts.event_names(ANN, feed, "submission"),
        ["submission_ended"]
    );
    assert_eq!(
        hosts.stored_settings(),
        settings,
        "the submission is forgotten"
    );
}

#[test]
fn bot_that_accepts_no_links_cannot_invite_despite_its_address() {
    let mut hosts = Hosts::default();
    let mut options = options(ANN, create());
    options.capabilities = interbot::link::Capabilities::CLIENT_ONLY;
    hosts.open(ANN, options).unwrap();
    assert_eq!(hosts.error(ANN, api::Invite::new()).kind, InvalidState);
}

#[test]
fn outdated_bot_refuses_what_needs_other_members() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    let mut upgraded = options(ANN, Start::Resume);
    upgraded.simulate_next_version = true;
    hosts.open(ANN, upgraded).unwrap();
    let mut rules = hosts.ok(ANN, api::GetRules::new());
    rules.protocol_version += 1;
    hosts.ok(ANN, api::Propose::new(ProposedChange::amend(rules)));
    hosts.run(10 * SECOND);

    hosts.start(BOB, Start::Resume);
    let started = hosts.net.now();
    hosts.ok(BOB, api::Ready::new());
    let requests = requests![
        api::Connect::new("ann", "ann"),
        api::Invite::new(),
        api::Vote::new("1", Choice::No),
        api::Withdraw::new("1"),
        call(Some("ann")),
    ];
    hosts.assert_all_fail(BOB, UnsupportedVersion, &requests);
    assert_eq!(hosts.net.now(), started);
}

#[test]
fn stop_stores_the_elapsed_part_of_a_voting_period() {
    let mut hosts = Hosts::pair();
    hosts.ok(ANN, admission(CAT));
    hosts.run(20 * SECOND);
    let remaining = |hosts: &mut Hosts| hosts.ok(ANN, api::GetProposal::new("2")).remaining_ms;
    let before = remaining(&mut hosts);
    hosts.ok(ANN, api::Stop::new());
    hosts.start(ANN, Start::Resume);
    assert_eq!(remaining(&mut hosts), before);
}

#[test]
fn vote_waits_only_for_an_unknown_proposal_with_a_full_id() {
    let mut hosts = Hosts::pair();
    hosts.ok(ANN, admission(CAT));
    let proposals = hosts.ok(ANN, api::ListProposals::new().with_include_closed(true));
    assert_eq!(proposals[0].remaining_ms, None);
    let mut unknown = proposals[1].id;
    unknown.number = 9;
    for (proposal, seconds) in [(proposals[0].id, 0), (proposals[1].id, 0), (unknown, 10)] {
        let vote = api::Vote::new(proposal.to_string(), Choice::No);
        assert_eq!(hosts.time_to_answer(BOB, vote).as_secs(), seconds);
    }
}

#[test]
fn pending_receipt_waits_for_the_first_links_and_names_the_missing_quorum() {
    let mut hosts = Hosts::pair();
    hosts.crash(BOB);
    hosts.start(ANN, Start::Resume);
    let rejoin = api::Invite::new().with_role(InvitedRole::Rejoin);
    assert_eq!(hosts.time_to_answer(ANN, rejoin), Duration::ZERO);
    assert_eq!(hosts.time_to_answer(ANN, admission(CAT)), 10 * SECOND);
    assert!(
        hosts
            .ok(ANN, api::Resign::new())
            .message
            .contains("Too few voters")
    );
}

#[test]
fn invitations_are_listed_in_the_order_of_their_expiry() {
    let mut hosts = Hosts::founder();
    for minutes in [3, 1, 5, 2, 4] {
        hosts.ok(ANN, api::Invite::new().with_lifetime_ms(minutes * 60_000));
    }
    let invitations = hosts.ok(ANN, api::ListInvitations::new());
    assert!(invitations.is_sorted_by_key(|invitation| invitation.expires_at));
}

#[test]
fn invitation_has_only_the_warnings_that_apply_to_its_role() {
    let mut hosts = Hosts::pair();
    let warning =
        |hosts: &mut Hosts, role| hosts.ok(ANN, api::Invite::new().with_role(role)).warning;
    hosts.ok(
        ANN,
        api::SetAddresses::new(vec!["ann.example.org:7700".into()]),
    );
    assert_eq!(warning(&mut hosts, InvitedRole::Voter), None);

    for bot in 2..5 {
        hosts.ok(ANN, admission(bot));
    }
    assert!(
        warning(&mut hosts, InvitedRole::Learner)
            .unwrap()
            .contains("limit of 3 proposals")
    );
    assert_eq!(warning(&mut hosts, InvitedRole::Rejoin), None);

    hosts.ok(ANN, api::SetAddresses::new(Vec::new()));
    assert!(
        warning(&mut hosts, InvitedRole::Rejoin)
            .unwrap()
            .contains("its earlier address")
    );
}

#[test]
fn receipt_names_the_new_proposal_or_says_that_it_is_unconfirmed() {
    let mut hosts = Hosts::pair();
    assert!(
        hosts
            .ok(ANN, admission(CAT))
            .message
            .ends_with("It is proposal 2.")
    );
    hosts.net.set_disk_stalled(at(BOB), true);
    let request = hosts.send(ANN, admission(4));
    hosts.send(ANN, api::Stop::new());
    let Ok(api::Response::Propose(receipt)) = hosts.wait(ANN, request) else {
        panic!("the submission is pending");
    };
    assert!(receipt.message.contains("have not confirmed"));
}

#[test]
fn check_mentions_an_open_proposal_only_if_its_details_differ() {
    let mut hosts = Hosts::pair();
    let admit_as = |name: &str| ProposedChange::admit(id(CAT), None, name);
    hosts.ok(ANN, api::Propose::new(admit_as("cat")));
    for (name, warnings) in [("cat", 0), ("kitty", 1)] {
        assert_eq!(
            hosts.ok(ANN, api::CheckProposal::new(admit_as(name))).len(),
            warnings
        );
    }
}

#[test]
fn proposals_of_a_former_voter_do_not_delay_its_applicants() {
    let mut hosts = Hosts::pair();
    for bot in 2..5 {
        hosts.ok(ANN, admission(bot));
    }
    hosts.ok(ANN, api::Resign::new());
    let warning = hosts.ok(ANN, api::Invite::new()).warning;
    assert!(!warning.unwrap_or_default().contains("proposals"));
}

#[test]
fn cancelled_submission_ends_without_an_event() {
    let mut hosts = Hosts::pair();
    let feed = hosts.subscribe(ANN, api::Events::new());
    hosts.net.set_disk_stalled(at(BOB), true);
    let request = hosts.send(ANN, admission(CAT));
    hosts.ok(ANN, api::Cancel::new(request));
    hosts.run(11 * SECOND);
    hosts.net.set_disk_stalled(at(BOB), false);
    hosts.run(10 * SECOND);
    hosts.ok(ANN, api::GetProposal::new("2"));
    assert_eq!(hosts.event_names(ANN, feed, "submission").len(), 0);
}

#[test]
fn timeout_of_a_new_voter_says_that_only_its_vote_is_missing() {
    let mut hosts = Hosts::founder();
    let invitation = hosts.ok(ANN, api::Invite::new().with_role(InvitedRole::Voter));
    hosts.net.set_disk_latency(SECOND / 2);
    hosts.start(BOB, join(&invitation));
    let ready = api::Ready::new().with_timeout_ms(200);
    let timeouts = (0..100).map_while(|_| hosts.call(BOB, ready.clone()).err());
    let message = timeouts.last().unwrap().message;
    assert!(message.contains("taken up its vote"), "{message}");
}

#[test]
fn receipt_of_a_bot_that_has_become_outdated_asks_for_an_upgrade() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    hosts.crash(BOB);
    let mut upgraded = options(ANN, Start::Resume);
    upgraded.simulate_next_version = true;
    hosts.open(ANN, upgraded).unwrap();
    let mut rules = hosts.ok(ANN, api::GetRules::new());
    rules.protocol_version += 1;
    hosts.ok(ANN, api::Propose::new(ProposedChange::amend(rules)));

    hosts.start(BOB, Start::Resume);
    let message = hosts.ok(BOB, api::Leave::new()).message;
    assert!(message.contains("after you upgrade"), "{message}");
}

#[test]
fn ambiguous_name_is_not_looked_up_among_former_members() {
    let mut hosts = Hosts::founder();
    for bot in [BOB, CAT] {
        hosts.ok(
            ANN,
            api::Propose::new(ProposedChange::admit(id(bot), None, "twin")),
        );
    }
    assert_eq!(
        hosts.error(ANN, api::PurgeHistory::new("twin")).kind,
        Ambiguous
    );
}

#[test]
fn change_of_membership_is_answered_only_when_durable() {
    let mut hosts = Hosts::pair();
    let invitation = hosts.ok(ANN, api::Invite::new());
    assert_each_waits_for_storage(
        &mut hosts,
        &requests![
            api::Invite::new(),
            api::RevokeInvitation::new(invitation.id)
        ],
    );

    hosts.crash(BOB);
    hosts.run(10 * SECOND);
    let preview = hosts.ok(ANN, api::PrepareRecovery::new(vec!["ann".into()]));
    assert_each_waits_for_storage(
        &mut hosts,
        &requests![
            admission(CAT),
            api::ConfirmCheckpoint::new(preview.checkpoint)
        ],
    );
}
