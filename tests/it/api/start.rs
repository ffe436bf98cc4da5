//! How a node decides to start, what it remembers, and what waits for its admission.

use interbot::api::JoinPhase;

use super::*;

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
    let community = hosts.status(ANN).community;
    for start in [create(), Start::Resume] {
        hosts.start(ANN, start);
        hosts.ok(ANN, api::Ready::default());
        assert_eq!(hosts.status(ANN).community, community);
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
        for mark in StorageItem::restore_marks(&id(ANN)) {
            hosts.net.overwrite_item(at(ANN), mark);
        }

        hosts.start(ANN, Start::Genesis(genesis));
        hosts.run(60 * SECOND);
        let refusal = hosts.error(ANN, invite_voter());
        assert_eq!(refusal.kind, ErrorKind::NoQuorum);

        if members == 1 {
            hosts.ok(ANN, api::Resume::new());
        } else {
            hosts.start(BOB, Start::Resume);
        }
        hosts.run(60 * SECOND);
        assert_eq!(hosts.status(ANN).members, members);
        hosts.ok(ANN, invite_voter());
    }
}

#[test]
fn start_in_another_community_is_refused() {
    let mut hosts = Hosts::founder();
    let invitation = hosts.ok(ANN, invite_voter());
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
    let [first, second] = [CAT, ANN].map(|bot| hosts.ok(bot, invite_voter()));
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
    let contents = [&[StorageItem::FORMAT_VERSION + 1][..], id(ANN).as_bytes()].concat();
    let checksum =
        interbot::internal::crypto::sha256(&[b"interbot storage item\0future\0", &contents]);
    let item = StorageItem {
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
fn invalid_option_prevents_the_start() {
    let changes: [fn(&mut Options); 5] = [
        |options| options.name = "n".repeat(33),
        |options| options.name = "a\nb".into(),
        |options| options.addresses = vec!["a b".into()],
        |options| options.peers = vec![(id(BOB), "a b".into())],
        |options| options.former_members = vec![api::FormerBot::new(id(BOB))],
    ];
    let mut hosts = Hosts::default();
    assert_eq!(
        changes.map(|change| open_with(&mut hosts, change)),
        [Some(InvalidArgument); 5]
    );
    assert_eq!(
        open_with(&mut hosts, |it| it.software = "s".repeat(256)),
        Some(TooLarge)
    );
    assert_eq!(open_with(&mut hosts, |it| it.name = "n".repeat(32)), None);
}

#[test]
fn each_limit_has_a_minimum() {
    let mut hosts = Hosts::default();
    let mut check = |minimum: u32, set: fn(&mut Options, u32)| {
        let failures = [minimum - 1, minimum].map(|n| open_with(&mut hosts, |it| set(it, n)));
        assert_eq!(failures, [Some(InvalidArgument), None]);
    };
    check(1, |it, n| it.limits.max_pending_handshakes = n as usize);
    check(1, |it, n| it.limits.handshake_rate.burst = n);
    check(1, |it, n| it.limits.link_message_rate.per_second = n);
    check(100, |it, n| it.limits.link_message_rate.burst = n);
    check(2, |it, n| it.limits.max_author_posts = n as usize);
    check(1, |it, n| it.limits.max_queued_outputs = n as usize);
    check(1, |it, n| it.command_limits.call_rate.burst = n);
    check(1, |it, n| it.command_limits.broadcast_rate.burst = n);
    check(1, |it, n| {
        it.command_limits.max_running_per_caller = n as usize
    });
    check(1, |it, n| it.command_limits.max_running = n as usize);
}

#[test]
fn invalid_member_list_is_refused() {
    let former = |bot| vec![api::FormerBot::new(id(bot))];
    let misnamed = api::NamedBot {
        name: "\n".into(),
        ..named(BOB)
    };
    let in_seconds = api::FormerBot::new(id(BOB)).with_cutoff_at(UnixMillis(1_700_000_000));
    let requests = requests![
        api::SetMembers::new(Vec::new()).with_former_members(vec![in_seconds]),
        api::SetMembers::new(Vec::new()).with_former_members(former(ANN)),
        api::SetMembers::new(vec![named(BOB)]).with_former_members(former(BOB)),
        api::SetMembers::new(vec![misnamed]),
    ];
    Hosts::fixed(1).assert_all_fail(ANN, InvalidArgument, &requests);
}

#[test]
fn byte_quota_must_cover_the_stored_entries_unless_they_are_void() {
    let mut hosts = Hosts::fixed(2);
    hosts.ok(BOB, put("tea", blob('t')));
    hosts.run(SECOND);
    hosts.ok(ANN, api::Stop::new());
    for (cutoff_at, expected) in [(None, Some(InvalidArgument)), (Some(UnixMillis(0)), None)] {
        let failure = open_with(&mut hosts, |options| {
            options.start = fixed(1);
            options.quota.max_bytes = 900;
            options.former_members = vec![api::FormerBot::new(id(BOB)).with_cutoff_at(cutoff_at)];
        });
        assert_eq!(failure, expected);
    }
}

#[test]
fn damaged_item_that_the_bot_can_do_without_causes_a_warning() {
    for prefix in ["node/grantees", "data/", "command/"] {
        let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
        let command = register(&mut hosts, ANN, Allow::Only(vec!["bob".into()]));
        hosts.send(BOB, call(Some("ann")));
        invocation(&mut hosts, ANN, command);
        hosts.ok(ANN, put("tea", json("hot")));
        hosts.crash(BOB);

        hosts.start(ANN, Start::Resume);
        assert_eq!(hosts.warnings(ANN), []);

        hosts.corrupt(ANN, prefix.as_bytes());
        hosts.start(ANN, Start::Resume);
        assert_eq!(
            hosts.warnings(ANN),
            [WarningKind::StorageCorrupted],
            "{prefix}"
        );
    }
}

#[test]
fn settings_of_another_bot_prevent_the_start() {
    let mut hosts = Hosts::fixed(1);
    hosts.net.overwrite_item(at(BOB), hosts.stored_settings());
    assert_eq!(
        hosts.open(BOB, options(BOB, fixed(2))).unwrap_err().kind,
        WrongCommunity
    );
}

#[test]
fn settings_with_trailing_bytes_count_as_damaged() {
    use interbot::internal::storage::{decode_item, encode_item};

    let mut hosts = Hosts::fixed(1);
    let StorageItem { key, value } = hosts.stored_settings();
    let body = decode_item(&id(ANN), &key, &value).unwrap();
    let value = encode_item(&id(ANN), &key, &[&body[..], &[0]].concat());
    hosts
        .net
        .overwrite_item(at(ANN), StorageItem { key, value });
    assert_eq!(
        open_with(&mut hosts, |it| it.start = Start::Resume),
        Some(StorageCorrupted)
    );
}

#[test]
fn member_expects_members_and_invited_bots_and_an_applicant_its_inviter() {
    let expects = |hosts: &Hosts, bot, peer, credential: &[u8]| {
        hosts
            .net
            .node(at(bot))
            .expects(Network::START_TIME, id(peer), credential)
    };
    let hosts = Hosts::isolated(2);
    assert!(expects(&hosts, ANN, BOB, &[]) && !expects(&hosts, ANN, CAT, &[]));
    let hosts = Hosts::with_applicant();
    assert!(expects(&hosts, BOB, ANN, &[]) && !expects(&hosts, BOB, CAT, &[]));

    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    hosts.ok(BOB, api::Leave::new());
    assert!(!expects(&hosts, BOB, ANN, &[]) && !expects(&hosts, ANN, BOB, &[]));
    hosts.ok(ANN, api::Invite::new());
    let token = hosts
        .net
        .node(at(ANN))
        .unused_invitations(Network::START_TIME)[0];
    assert!(expects(&hosts, ANN, CAT, &token) && !expects(&hosts, ANN, CAT, &[0; 32]));
}

#[test]
fn start_without_a_name_keeps_the_stored_one() {
    let mut hosts = Hosts::isolated(0);
    hosts.ok(ANN, api::SetMembers::new(vec![id(BOB).into()]));
    hosts.open(ANN, Options::default()).unwrap();
    assert_eq!(hosts.ok(ANN, api::GetMember::new("ann")).id, id(ANN));
}

#[test]
fn bot_that_has_lost_its_ledger_keeps_its_entries_while_it_applies() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    hosts.ok(ANN, put("tea", json("hot")));
    hosts.run(SECOND);
    hosts.ok(BOB, api::Stop::new());
    let invitation = hosts.ok(ANN, api::Invite::new().with_role(InvitedRole::Rejoin));
    hosts.crash(ANN);
    hosts.net.erase_items(at(BOB), b"membership/");
    hosts.start(BOB, join(&invitation));
    assert_eq!(hosts.status(BOB).data.entries, 1);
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
    assert!(hosts.status(BOB).is_member);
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
            .open(BOB, Options::default())
            .expect("the bot resumes");
        hosts.start(ANN, Start::Resume);
        hosts.ok(BOB, api::Ready::default());
        assert_eq!(hosts.dials(BOB)[0], ("ann".into(), false));
        assert_eq!(hosts.status(BOB).bot, named(BOB));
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
    let invitation = hosts.ok(ANN, invite_voter());
    hosts.start(BOB, join(&invitation));
    let writes = ["cold", "warm", "hot"].map(|value| hosts.send(BOB, put("tea", json(value))));
    let invite = hosts.send(BOB, invite_voter());
    for request in writes.into_iter().chain([invite]) {
        assert_eq!(hosts.failure(BOB, request), None);
    }
    hosts.run(5 * SECOND);
    assert_eq!(hosts.value(ANN, "tea"), Some(json("hot")));
}

#[test]
fn request_of_an_applicant_waits_ten_seconds_for_the_admission() {
    let message = Hosts::fixed(1).ok(ANN, api::SendMessage::new("ann", Json::NULL));
    let of_members = requests![
        call(None),
        api::CallAll::new("echo"),
        api::Acknowledge::new(message),
        api::Connect::new("ann", "ann"),
        admission(CAT),
        api::Vote::new("1", Choice::Yes),
        api::Resign::new(),
        api::Leave::new(),
    ];
    let mut hosts = Hosts::with_applicant();
    for request in requests_of_writers().into_iter().chain(of_members) {
        let started = hosts.net.now();
        let name = request.name();
        assert_eq!(
            hosts.error(BOB, request).message,
            "this bot is not a member yet",
            "{name}"
        );
        assert_eq!(hosts.net.now().since(started), 10 * SECOND, "{name}");
    }
    assert_eq!(hosts.error(BOB, api::CompareData::new()).kind, NotAMember);
}

#[test]
fn unreachable_inviter_is_named_in_events_and_errors() {
    let mut hosts = Hosts::founder();
    let invitation = hosts.ok(ANN, invite_voter());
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
    let invitation = hosts.ok(ANN, invite_voter());
    hosts.start(BOB, join(&invitation));
    hosts.ok(BOB, api::Ready::default());
    assert_eq!(hosts.value(BOB, "tea"), Some(blob('t')));
}

#[test]
fn request_after_a_start_waits_for_links_only_if_they_could_help() {
    for (request, seconds) in [
        (Request::from(call(None)), 5),
        (call(None).with_timeout_ms(2_000).into(), 2),
        (api::CallAll::new("echo").into(), 5),
        (publish("", Json::NULL).into(), 5),
        (api::Ready::new().into(), 10),
        (call(Some("ann")).into(), 0),
        (api::Invite::new().into(), 0),
    ] {
        let times =
            [1, 2].map(|members| Hosts::isolated(members).time_to_answer(ANN, request.clone()));
        assert_eq!(times, [Duration::ZERO, seconds * SECOND], "{request:?}");
    }
}

#[test]
fn bot_is_ready_as_soon_as_it_has_synchronised() {
    let mut hosts = Hosts::fixed(2);
    assert!(hosts.status(BOB).uptime_ms < 5_000);
    assert_eq!(hosts.net.node(at(BOB)).stats().handshakes, 1);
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
    assert_eq!(hosts.ok(ANN, invite_voter()).addresses, addresses);
    hosts.run(3 * SECOND);
    assert_eq!(
        hosts.ok(BOB, api::GetMember::new("ann")).addresses,
        addresses
    );

    hosts.ok(ANN, api::SetAddresses::new(Vec::new()));
    assert_eq!(
        hosts.error(ANN, invite_voter()).kind,
        ErrorKind::InvalidState
    );
}

#[test]
fn wall_clock_follows_the_host() {
    let mut hosts = Hosts::founder();
    hosts.net.set_clock_offset(at(ANN), 3_600_000);
    let expected = interbot::Now {
        instant: hosts.net.now(),
        wall: UnixMillis(Network::START_TIME.0 + 3_600_000),
    };
    assert_eq!(hosts.ok(ANN, api::GetTime::new()), expected);
}

#[test]
fn wall_clock_is_followed_if_it_deviates_by_more_than_100_ms() {
    let mut hosts = Hosts::fixed(1);
    for (offset, followed) in [(100, 0), (101, 101)] {
        hosts.net.set_clock_offset(at(ANN), offset);
        assert_eq!(
            hosts.ok(ANN, api::GetTime::new()).wall.0,
            Network::START_TIME.0 + followed
        );
    }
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
    assert_eq!(hosts.status(ANN).links, 2);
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

    for (cutoff_at, value) in [(None, Some(json("hot"))), (Some(UnixMillis(0)), None)] {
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
    let quota = hosts.status(ANN).quota;
    assert_eq!((quota.entries, quota.max_entries), (3, 2));
}
