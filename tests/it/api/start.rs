//! How a node decides to start, what it remembers, and what waits for its admission.

use interbot::api::{self, ErrorKind, Event, JoinPhase, WarningKind};
use interbot::{Input, Start};

use super::harness::*;

const SETTINGS_KEY: &[u8] = b"node/settings";

fn open_error(hosts: &mut Hosts, bot: usize, start: Start) -> ErrorKind {
    hosts
        .open(bot, options(bot, start))
        .expect_err("the bot does not start")
        .kind
}

#[test]
fn resume_without_stored_state_fails() {
    assert_eq!(
        open_error(&mut Hosts::default(), ANN, Start::Resume),
        ErrorKind::NoCommunity
    );
}

#[test]
fn create_with_stored_community_resumes_it() {
    let mut hosts = Hosts::founder();
    hosts.ok(ANN, put("tea", json("hot")));
    let community = hosts.ok(ANN, api::GetStatus::new()).community;
    for start in [create(), Start::Resume] {
        hosts.start(ANN, start);
        hosts.ok(ANN, api::Ready::default());
        assert_eq!(hosts.ok(ANN, api::GetStatus::new()).community, community);
        assert_eq!(hosts.value(ANN, "tea"), Some(json("hot")));
    }
}

#[test]
fn founder_that_has_lost_its_state_decides_nothing_until_a_member_returns_or_it_resumes() {
    for (mut hosts, members) in [(Hosts::founder(), 1), (Hosts::pair(), 2)] {
        let ledger = hosts.net.node(at(ANN)).ledger().expect("Ann has a ledger");
        let genesis = Box::new(ledger.genesis().clone());
        hosts.crash(BOB);
        hosts.net.replace_disk(at(ANN), true);
        for mark in interbot::StorageItem::restore_marks(&id(ANN)) {
            hosts.net.overwrite_item(at(ANN), mark);
        }

        hosts.start(ANN, Start::Genesis(genesis));
        hosts.run(60 * SECOND);
        let refusal = hosts.error(ANN, super::invite_voter());
        assert_eq!(refusal.kind, ErrorKind::NoQuorum);

        if members == 1 {
            hosts.ok(ANN, api::Resume::new());
        } else {
            hosts.start(BOB, Start::Resume);
        }
        hosts.run(60 * SECOND);
        assert_eq!(hosts.ok(ANN, api::GetStatus::new()).members, members);
        hosts.ok(ANN, super::invite_voter());
    }
}

#[test]
fn start_in_another_community_is_refused() {
    let mut hosts = Hosts::founder();
    let invitation = hosts.ok(ANN, super::invite_voter());
    hosts.start(BOB, create());
    hosts.start(CAT, fixed(3));
    hosts.run(SECOND);
    let other_list = Start::Fixed {
        community: "other".into(),
        members: Vec::new(),
    };
    for (bot, start) in [
        (BOB, join(&invitation)),
        (BOB, fixed(3)),
        (CAT, join(&invitation)),
        (CAT, other_list),
    ] {
        assert_eq!(
            open_error(&mut hosts, bot, start),
            ErrorKind::WrongCommunity
        );
    }
    hosts.net.replace_disk(at(BOB), true);
    let items: Vec<_> = hosts.net.stored_items(at(ANN)).cloned().collect();
    for item in items {
        hosts.net.overwrite_item(at(BOB), item);
    }
    assert_eq!(
        open_error(&mut hosts, BOB, Start::Resume),
        ErrorKind::WrongCommunity
    );
}

#[test]
fn application_without_ledger_is_replaced_by_invitation_to_another_community() {
    let mut hosts = Hosts::founder();
    hosts.start(CAT, create());
    let [first, second] = [CAT, ANN].map(|bot| hosts.ok(bot, super::invite_voter()));
    hosts.crash(CAT);
    hosts.start(BOB, join(&first));
    hosts.run(SECOND);
    hosts.start(BOB, join(&second));
    hosts.ok(BOB, api::Ready::default());
    assert_eq!(hosts.ok(BOB, api::GetMember::new("ann")).id, id(ANN));
}

#[test]
fn state_of_newer_version_is_refused() {
    let mut hosts = Hosts::founder();
    hosts.run(SECOND);
    let contents = [
        &[interbot::StorageItem::FORMAT_VERSION + 1][..],
        id(ANN).as_bytes(),
    ]
    .concat();
    let checksum =
        interbot::internal::crypto::sha256(&[b"interbot storage item\0future\0", &contents]);
    let item = interbot::StorageItem {
        key: "future".into(),
        value: [&contents, &checksum[..8]].concat().into(),
    };
    hosts.net.overwrite_item(at(ANN), item);
    assert_eq!(
        open_error(&mut hosts, ANN, Start::Resume),
        ErrorKind::UnsupportedVersion
    );
}

#[test]
fn corrupted_settings_cost_a_voted_community_only_a_warning() {
    let mut hosts = Hosts::pair();
    hosts.corrupt(BOB, SETTINGS_KEY);
    hosts.start(BOB, Start::Resume);
    let events = hosts.subscribe(BOB, api::Events::new());
    let events = hosts.events(BOB, events);
    assert!(
        matches!(&events[0], Event::Warning(warning) if warning.kind == WarningKind::StorageCorrupted)
    );
    assert!(hosts.ok(BOB, api::GetStatus::new()).is_member);
}

#[test]
fn corrupted_member_list_is_not_replaced_by_a_new_community() {
    let mut hosts = Hosts::fixed(2);
    hosts.corrupt(BOB, SETTINGS_KEY);
    assert_eq!(
        open_error(&mut hosts, BOB, create()),
        ErrorKind::StorageCorrupted
    );
    hosts.start(BOB, fixed(2));
}

#[test]
fn resumed_bot_remembers_members_and_trusts_owner_supplied_address() {
    for mut hosts in [Hosts::pair(), Hosts::fixed(2)] {
        // Bob has only the address of Ann that his owner has given.
        hosts.net.erase_items(at(BOB), b"addresses/");
        hosts.crash(ANN);
        hosts
            .open(BOB, interbot::Options::default())
            .expect("the bot resumes");
        hosts.start(ANN, Start::Resume);
        hosts.ok(BOB, api::Ready::default());
        assert_eq!(hosts.dials(BOB)[0], ("ann".into(), false));
        assert_eq!(hosts.ok(BOB, api::GetStatus::new()).bot, named(BOB));
        assert!(hosts.ok(BOB, api::GetMember::new("ann")).is_linked);
    }
}

#[test]
fn address_from_gossip_is_untrusted() {
    let mut hosts = Hosts::fixed(3);
    hosts.run(30 * SECOND);
    let dials = [ANN, BOB, CAT].into_iter().flat_map(|bot| hosts.dials(bot));
    let learnt: Vec<_> = dials.filter(|(address, _)| address != "ann").collect();
    assert!(!learnt.is_empty() && learnt.iter().all(|(_, is_untrusted)| *is_untrusted));
}

#[test]
fn writes_right_after_join_wait_for_admission_and_keep_their_order() {
    let mut hosts = Hosts::founder();
    let invitation = hosts.ok(ANN, super::invite_voter());
    hosts.start(BOB, join(&invitation));
    let writes = ["cold", "warm", "hot"].map(|value| hosts.send(BOB, put("tea", json(value))));
    let invite = hosts.send(BOB, super::invite_voter());
    for request in writes.into_iter().chain([invite]) {
        assert_eq!(hosts.failure(BOB, request), None);
    }
    hosts.run(5 * SECOND);
    assert_eq!(hosts.value(ANN, "tea"), Some(json("hot")));
}

#[test]
fn unreachable_inviter_is_named_in_events_and_errors() {
    let mut hosts = Hosts::founder();
    let invitation = hosts.ok(ANN, super::invite_voter());
    hosts.crash(ANN);
    hosts.start(BOB, join(&invitation));
    let events = hosts.send(BOB, api::Events::new());
    let write = hosts.error(BOB, put("tea", json("hot")));
    let ready = hosts.error(BOB, api::Ready::new().with_timeout_ms(1_000));
    assert_eq!(
        (write.kind, ready.kind),
        (ErrorKind::NotAMember, ErrorKind::Timeout)
    );
    let progress = hosts
        .events(BOB, events)
        .into_iter()
        .filter_map(|event| match event {
            Event::JoinProgress(progress) if progress.phase == JoinPhase::Connecting => {
                Some(progress.message)
            }
            _ => None,
        });
    let texts: Vec<String> = progress.chain(write.hint).chain(ready.hint).collect();
    assert_eq!(texts.len(), 3);
    assert!(
        texts
            .iter()
            .all(|text| text.contains("ann refused the connection")),
        "{texts:?}"
    );
}

#[test]
fn ready_fails_if_invitation_has_expired() {
    let mut hosts = Hosts::founder();
    let invitation = hosts.ok(ANN, api::Invite::new().with_lifetime_ms(1));
    hosts.run(SECOND);
    hosts.start(BOB, join(&invitation));
    assert_eq!(
        hosts.error(BOB, api::Ready::default()).kind,
        ErrorKind::NotAMember
    );
}

#[test]
fn ready_implies_that_existing_data_has_arrived() {
    let mut hosts = Hosts::founder();
    hosts.ok(ANN, put("tea", blob('t')));
    let invitation = hosts.ok(ANN, super::invite_voter());
    hosts.start(BOB, join(&invitation));
    hosts.ok(BOB, api::Ready::default());
    assert_eq!(hosts.value(BOB, "tea"), Some(blob('t')));
}

#[test]
fn restarted_member_is_ready_while_all_others_are_offline() {
    let mut hosts = Hosts::pair();
    hosts.crash(ANN);
    hosts.crash(BOB);
    hosts.start(BOB, Start::Resume);
    let within = |timeout_ms| api::Ready::new().with_timeout_ms(timeout_ms);
    assert_eq!(hosts.error(BOB, within(5_000)).kind, ErrorKind::Timeout);
    hosts.ok(BOB, within(10_000));
}

#[test]
fn connect_reports_cause_of_failure_and_survives_restart() {
    let mut hosts = Hosts::default();
    hosts.start(ANN, fixed(2));
    let connect = api::Connect::new("bob", "bob");
    let error = hosts.error(ANN, connect.clone());
    assert_eq!(
        error.message,
        "cannot connect to bob: bob refused the connection"
    );

    hosts.start(BOB, fixed(2));
    hosts.start(ANN, Start::Resume);
    hosts.ok(ANN, api::Ready::default());
    hosts.ok(ANN, connect);
    let [outbound, inbound] = [ANN, BOB].map(|bot| hosts.ok(bot, api::ListPeers::new()).remove(0));
    assert_eq!(
        (outbound.address.as_deref(), inbound.address),
        (Some("bob"), None)
    );
    assert!(outbound.challenge.is_some() && outbound.challenge == inbound.challenge);
    assert_eq!(outbound.sent_bytes, inbound.received_bytes);
}

#[test]
fn new_addresses_reach_invitations_and_other_members() {
    let mut hosts = Hosts::pair();
    let addresses = vec!["ann.example.org:7700".to_string(), "a".repeat(100)];
    hosts.ok(ANN, api::SetAddresses::new(addresses.clone()));
    assert_eq!(hosts.ok(ANN, super::invite_voter()).addresses, addresses);
    hosts.run(3 * SECOND);
    assert_eq!(
        hosts.ok(BOB, api::GetMember::new("ann")).addresses,
        addresses
    );

    hosts.ok(ANN, api::SetAddresses::new(Vec::new()));
    assert_eq!(
        hosts.error(ANN, super::invite_voter()).kind,
        ErrorKind::InvalidState
    );
}

#[test]
fn wall_clock_follows_the_host() {
    let mut hosts = Hosts::founder();
    hosts.net.set_clock_offset(at(ANN), 3_600_000);
    let expected = interbot::Now {
        instant: hosts.net.now(),
        wall: interbot::UnixMillis(interbot::sim::Network::START_TIME.0 + 3_600_000),
    };
    assert_eq!(hosts.ok(ANN, api::GetTime::new()), expected);
}

#[test]
fn warnings_wait_for_the_first_subscriber_within_a_limit() {
    let mut hosts = Hosts::founder();
    let warning = |number: u32| api::Warning {
        kind: WarningKind::Network,
        member: None,
        message: number.to_string(),
    };
    for number in 0..100 {
        hosts.net.inject(at(ANN), Input::Warning(warning(number)));
    }
    let events = hosts.subscribe(ANN, api::Events::new());
    let expected: Vec<_> = (36..100).map(warning).map(Event::Warning).collect();
    assert_eq!(hosts.events(ANN, events), expected);
}

#[test]
fn observer_does_not_take_warnings_from_the_first_subscriber() {
    let mut hosts = Hosts::founder();
    let warnings = ["before", "after"].map(|message| api::Warning {
        kind: WarningKind::Network,
        member: None,
        message: message.into(),
    });
    hosts
        .net
        .inject(at(ANN), Input::Warning(warnings[0].clone()));
    let observer = hosts.subscribe(ANN, api::ObserveEvents::new());
    hosts
        .net
        .inject(at(ANN), Input::Warning(warnings[1].clone()));
    let [first, second] = [(); 2].map(|()| hosts.subscribe(ANN, api::Events::new()));
    let expected = warnings.map(Event::Warning);
    assert_eq!(hosts.events(ANN, observer), expected);
    assert_eq!(hosts.events(ANN, first), expected);
    assert_eq!(hosts.events(ANN, second), []);
}

#[test]
fn bot_without_advertised_address_accepts_the_bots_that_dial_it() {
    let mut hosts = Hosts::default();
    for bot in [ANN, BOB, CAT] {
        let mut options = options(bot, fixed(3));
        (options.addresses, options.peers) = (Vec::new(), vec![(id(ANN), "ann".into())]);
        hosts.open(bot, options).expect("the options are valid");
    }
    hosts.run(90 * SECOND);
    assert_eq!(hosts.ok(ANN, api::GetStatus::new()).links, 2);
    assert_eq!([BOB, CAT].map(|bot| hosts.dials(bot).len()), [1, 1]);
}

#[test]
fn fixed_list_must_name_every_author_and_keeps_the_data_of_former_members() {
    let mut hosts = Hosts::fixed(2);
    hosts.ok(BOB, put("tea", json("hot")));
    // Ann stores the value after 30 s.
    hosts.run(31 * SECOND);
    hosts.crash(BOB);
    let refusal = hosts.error(ANN, api::SetMembers::new(Vec::new()));
    assert!(refusal.message.contains(&id(BOB).to_string()), "{refusal}");
    assert_eq!(hosts.ok(ANN, api::ListMembers::new()).len(), 2);
    assert_eq!(
        open_error(&mut hosts, ANN, fixed(1)),
        ErrorKind::InvalidArgument
    );

    for (cutoff_at, value) in [
        (None, Some(json("hot"))),
        (Some(interbot::UnixMillis(0)), None),
    ] {
        let mut options = options(ANN, fixed(1));
        options.former_members = vec![api::FormerBot::new(id(BOB)).with_cutoff_at(cutoff_at)];
        hosts.open(ANN, options).expect("every author is listed");
        hosts.run(SECOND);
        hosts.start(ANN, Start::Resume);
        assert_eq!(hosts.value(ANN, "tea"), value);
    }
}

#[test]
fn fixed_quota_is_stored_and_must_not_evict_entries() {
    let mut hosts = Hosts::fixed(1);
    for key in ["a", "b", "c"] {
        hosts.ok(ANN, put(key, json("x")));
    }
    for (max_entries, is_accepted) in [(1, false), (2, true)] {
        let mut options = options(ANN, fixed(1));
        options.quota.max_entries = max_entries;
        assert_eq!(hosts.open(ANN, options).is_ok(), is_accepted);
    }
    hosts.run(SECOND);
    hosts.start(ANN, Start::Resume);
    let quota = hosts.ok(ANN, api::GetStatus::new()).quota;
    assert_eq!((quota.entries, quota.max_entries), (3, 2));
}
