//! Invalid and extreme requests and inputs, and the limits on requests.

use interbot::{LinkId, PersistId};
use proptest::prelude::*;

use super::*;

/// Returns requests that must fail, each with the kind of its error.
fn invalid_requests() -> Vec<(Request, ErrorKind)> {
    use ErrorKind::{InvalidArgument, NotFound, TooLarge};
    let huge = || Json::from_raw(vec![b'1'; 70_000]);
    let scan = || api::Scan::new("facts");
    let connect = |member: &str, address: &str| api::Connect::new(member, address);
    let entries = vec![api::BatchEntry::new("", Json::NULL); 1_001];
    vec![
        (api::Get::new("", "").into(), InvalidArgument),
        (get("").into(), InvalidArgument),
        (
            get("a").with_kind(MergeKind::Counter).into(),
            InvalidArgument,
        ),
        (
            api::Put::new("_gc", "a", Json::NULL).into(),
            InvalidArgument,
        ),
        (put("a\n", Json::NULL).into(), InvalidArgument),
        (put("a", huge()).into(), TooLarge),
        (put("a", Json::NULL).with_ttl_ms(0).into(), InvalidArgument),
        (
            put("a", Json::NULL)
                .with_ttl_ms(9)
                .with_expires_at(UnixMillis(u64::MAX))
                .into(),
            InvalidArgument,
        ),
        (api::PutBatch::new("facts", entries).into(), TooLarge),
        (scan().with_limit(0).into(), InvalidArgument),
        (scan().with_prefix("\0").into(), InvalidArgument),
        (
            scan()
                .with_kind(MergeKind::PerAuthor)
                .with_cursor(Some("a\té".into()))
                .into(),
            InvalidArgument,
        ),
        (
            api::WatchEndorsed::new("facts", Default::default()).into(),
            InvalidArgument,
        ),
        (publish("", huge()).into(), TooLarge),
        (publish(&"t".repeat(65), Json::NULL).into(), InvalidArgument),
        (api::Subscribe::new("t".repeat(65)).into(), InvalidArgument),
        (api::RegisterCommand::new("").into(), InvalidArgument),
        (api::Respond::new(u64::MAX).into(), NotFound),
        (call(Some("ann")).with_arguments(huge()).into(), TooLarge),
        (
            call(Some("ann")).with_timeout_ms(u64::MAX).into(),
            InvalidArgument,
        ),
        (call(None).with_timeout_ms(0).into(), InvalidArgument),
        (api::GetMember::new("é".repeat(40)).into(), InvalidArgument),
        (connect("ann", "ann").into(), InvalidArgument),
        (connect("bob", "").into(), InvalidArgument),
        (
            api::SetAddresses::new(vec!["a".into(); 33]).into(),
            TooLarge,
        ),
        (
            api::Invite::new().with_lifetime_ms(0).into(),
            InvalidArgument,
        ),
        (api::GetProposal::new("1:é").into(), InvalidArgument),
        (api::GetProof::new(u64::MAX.to_string()).into(), NotFound),
        (
            api::PrepareRecovery::new(Vec::new()).into(),
            InvalidArgument,
        ),
        (
            api::PrepareRecovery::new(vec!["ann".into()])
                .with_height(u64::MAX)
                .into(),
            NotFound,
        ),
    ]
}

/// Returns valid requests, many of which stay pending or have extreme arguments.
fn valid_requests() -> Vec<Request> {
    vec![
        api::Sleep::new(u64::MAX).into(),
        api::Ready::new().with_timeout_ms(u64::MAX).into(),
        api::Events::new().into(),
        put("a", blob('a')).with_ttl_ms(u64::MAX).into(),
        get("a").into(),
        api::Scan::new("facts")
            .with_cursor("\u{10ffff}".repeat(99))
            .into(),
        api::Watch::new("facts").into(),
        api::Increment::new("karma", "a", i64::MIN).into(),
        publish("", Json::from_raw("")).into(),
        api::Subscribe::new("").into(),
        api::RegisterCommand::new("echo").into(),
        call(None).into(),
        call(Some("bob")).into(),
        api::CallAll::new("echo").into(),
        api::Respond::new(1).into(),
        api::Invite::new().with_lifetime_ms(u64::MAX).into(),
        api::Connect::new("bob", "bob").into(),
        api::Disconnect::new("bob").into(),
        api::GetMetrics::new().into(),
        api::Resign::new().into(),
        api::Leave::new().into(),
        api::Stop::new().into(),
    ]
}

#[test]
fn invalid_request_fails_with_its_kind() {
    let mut hosts = Hosts::pair();
    for (request, kind) in invalid_requests() {
        let name = request.name();
        let error = hosts.error(ANN, request);
        assert_eq!(error.kind, kind, "{name}: {error}");
    }
    let metrics = hosts.ok(ANN, api::GetMetrics::new());
    let gauges = ["pending_requests", "subscriptions", "entries"]
        .map(|name| metrics.get(&format!("interbot_{name}")));
    assert_eq!(gauges, [Some(1), Some(0), Some(0)]);
}

#[test]
fn keys_prefixes_scopes_and_cursors_are_checked() {
    let requests = requests![
        api::History::new("facts", "\n"),
        api::GetCounter::new("facts", "\n"),
        api::GetEndorsed::new("facts", "\n", 1),
        api::Delete::new("facts", "\n"),
        api::Increment::new("facts", "\n", 1),
        api::Count::new("facts").with_prefix("\n"),
        api::TopCounters::new("facts", 1).with_prefix("\n"),
        api::ScanCounters::new("facts").with_prefix("\n"),
        api::ScanEndorsed::new("facts", 1).with_prefix("\n"),
        api::ScanPast::new("facts", Network::START_TIME).with_prefix("\n"),
        api::Watch::new("facts").with_prefix("\n"),
        api::WatchEndorsed::new("facts", 1).with_prefix("\n"),
        api::CountRecords::new("facts").with_scope("\n"),
        api::ScanRecords::new("facts").with_cursor("no/time".to_string()),
    ];
    Hosts::fixed(1).assert_all_fail(ANN, InvalidArgument, &requests);
}

#[test]
fn kinds_thresholds_and_times_are_checked() {
    let dated = api::BatchEntry::new("tea", Json::NULL).with_written_at(UnixMillis(1));
    let requests = requests![
        api::Scan::new("facts").with_kind(MergeKind::Counter),
        api::History::new("facts", "tea").with_kind(MergeKind::Counter),
        api::GetEndorsed::new("facts", "tea", 0),
        api::ScanEndorsed::new("facts", 0),
        api::ScanPast::new("facts", UnixMillis(0)),
        api::Append::new("facts", Json::NULL).with_ttl_ms(0),
        api::SendMessage::new("ann", Json::NULL).with_ttl_ms(0),
        api::PutBatch::new("facts", vec![dated]).with_mode(api::WriteMode::Overwrite),
        api::CompleteClaim::new("jobs", "tea").with_retention_ms(u64::MAX),
    ];
    Hosts::fixed(1).assert_all_fail(ANN, InvalidArgument, &requests);
}

#[test]
fn request_at_a_limit_is_accepted_and_one_beyond_it_is_not() {
    let mut hosts = Hosts::fixed(1);
    let mut check = |limit: usize, kind, request: fn(usize) -> Request| {
        for (size, expected) in [(limit, None), (limit + 1, Some(kind))] {
            let id = hosts.send(ANN, request(size));
            assert_eq!(
                hosts.failure(ANN, id),
                expected,
                "{} of {size}",
                request(size).name()
            );
        }
    };

    check(1_000, InvalidArgument, |n| {
        api::Scan::new("a").with_limit(n as u32).into()
    });
    check(1_000, InvalidArgument, |n| {
        api::TopCounters::new("a", n as u32).into()
    });
    check(500, InvalidArgument, |n| {
        api::CountRecords::new("a").with_scope("s".repeat(n)).into()
    });
    check(64, InvalidArgument, |n| {
        api::Subscribe::new("t".repeat(n) + "*").into()
    });
    check(interbot::MAX_POST_BODY, TooLarge, |n| {
        publish("", value_of_len(n)).into()
    });
    check(64_976, TooLarge, |n| {
        api::SendMessage::new("ann", value_of_len(n)).into()
    });
    check(16_384, TooLarge, |n| {
        api::CallAll::new("a")
            .with_arguments(value_of_len(n))
            .into()
    });
    check(1_000, TooLarge, |n| {
        let entries = vec![api::BatchEntry::new("tea", Json::NULL); n];
        api::PutBatch::new("a", entries).with_dry_run(true).into()
    });
}

#[test]
fn reader_is_refused_every_write() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Reader);
    hosts.assert_all_fail(BOB, PermissionDenied, &requests_of_writers());
    let complete = api::CompleteClaim::new("jobs", "tea");
    assert_eq!(hosts.error(BOB, complete).kind, PermissionDenied);
    hosts.ok(BOB, api::Invite::new().with_role(InvitedRole::Rejoin));
}

#[test]
fn request_that_needs_a_ledger_names_the_fixed_member_list() {
    let mut hosts = Hosts::fixed(1);
    for request in requests![
        api::Invite::new(),
        api::ListInvitations::new(),
        api::RevokeInvitation::new("00"),
        api::ListJoinRequests::new(),
        api::Resign::new(),
        api::Leave::new(),
        api::PrepareRecovery::new(Vec::new()),
        api::FetchCheckpoint::new(unknown_checkpoint(1)),
        api::ConfirmCheckpoint::new(unknown_checkpoint(1)),
    ] {
        let name = request.name();
        let expected = "this community has a fixed member list, and does not vote";
        assert_eq!(hosts.error(ANN, request).message, expected, "{name}");
    }
}

#[test]
fn impossible_inputs_are_ignored() {
    let mut hosts = Hosts::fixed(2);
    for link in (0..4).chain([u64::MAX]).map(LinkId) {
        for _ in 0..2 {
            hosts.net.inject(at(ANN), Input::Written(link, usize::MAX));
        }
    }
    hosts
        .net
        .inject(at(ANN), Input::Failed(LinkId(u64::MAX), String::new()));
    hosts
        .net
        .inject(at(ANN), Input::Loaded("unknown".into(), None));
    hosts.net.set_disk_stalled(at(ANN), true);
    let write = hosts.send(ANN, put("tea", json("hot")));
    hosts
        .net
        .inject(at(ANN), Input::Persisted(PersistId(u64::MAX)));
    assert_eq!(hosts.response(ANN, write), None);
    hosts.net.set_disk_stalled(at(ANN), false);
    hosts.ok(ANN, publish("", json("hello")));
    assert_eq!(hosts.value(BOB, "tea"), Some(json("hot")));
}

#[test]
fn extreme_wall_clock_causes_no_panic() {
    let mut hosts = Hosts::pair();
    hosts.net.set_clock_offset(at(ANN), i64::MAX);
    for request in valid_requests() {
        hosts.send(ANN, request);
        hosts.run(SECOND);
    }
    hosts.run(10 * SECOND);
    assert_eq!(hosts.unanswered(ANN), 0);
}

#[test]
fn flood_of_requests_or_subscriptions_is_limited() {
    let sleep = api::Sleep::new(1_000_000);
    for (request, limit) in [
        (Request::from(sleep), 65_536),
        (api::Subscribe::new("").into(), 16_384),
    ] {
        let mut hosts = Hosts::founder();
        let first = hosts.send(ANN, request.clone());
        for _ in 1..limit {
            hosts.send(ANN, request.clone());
        }
        assert_eq!(hosts.error(ANN, request.clone()).kind, ErrorKind::Busy);
        let has_room = hosts.call(ANN, api::GetTime::new()).is_ok();
        assert_eq!(has_room, matches!(request, Request::Subscribe(_)));
        hosts.ok(ANN, api::Cancel::new(first));
        let accepted = hosts.send(ANN, request);
        assert!(!matches!(hosts.response(ANN, accepted), Some(Err(_))));
        hosts.ok(ANN, api::Stop::new());
        assert_eq!(hosts.unanswered(ANN), 0);
    }
}

#[derive(Clone, Debug)]
enum Step {
    Request(usize, Box<Request>),
    Wait(u32),
    StallDisk(usize, bool),
}

fn step() -> impl Strategy<Value = Step> {
    let cancel = (0..20_u64).prop_map(|id| Request::from(api::Cancel::new(RequestId(id))));
    let request = prop_oneof![6 => proptest::sample::select(valid_requests()), 1 => cancel];
    prop_oneof![
        8 => (0..2_usize, request).prop_map(|(bot, request)| Step::Request(bot, Box::new(request))),
        2 => (0..3_u32).prop_map(Step::Wait),
        1 => (0..2_usize, any::<bool>()).prop_map(|(bot, is_stalled)| Step::StallDisk(bot, is_stalled)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// The network checks that no request is answered twice, and that no subscription is left open.
    #[test]
    fn every_request_is_answered_exactly_once(steps in proptest::collection::vec(step(), 0..50)) {
        let mut hosts = Hosts::founder();
        let invitation = hosts.ok(ANN, api::Invite::default());
        hosts.start(BOB, join(&invitation));
        for step in steps {
            match step {
                Step::Request(bot, request) => {
                    hosts.send(bot, *request);
                }
                Step::Wait(seconds) => hosts.run(seconds * SECOND),
                Step::StallDisk(bot, is_stalled) => hosts.net.set_disk_stalled(at(bot), is_stalled),
            }
        }
        for bot in [ANN, BOB] {
            hosts.net.set_disk_stalled(at(bot), false);
            hosts.send(bot, api::Stop::new());
            hosts.run(6 * SECOND);
            prop_assert_eq!((hosts.unanswered(bot), hosts.has_stopped(bot)), (0, true));
        }
    }
}
