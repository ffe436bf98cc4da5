//! Requests that are refused because of their arguments, or of the bot that makes them.

use super::*;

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

fn requests_of_writers() -> [Request; 10] {
    requests![
        put("tea", Json::NULL),
        api::PutBatch::new("facts", Vec::new()),
        api::Delete::new("facts", "tea"),
        api::Increment::new("facts", "tea", 1),
        api::Append::new("facts", Json::NULL),
        api::RemoveRecord::new("facts", "tea"),
        api::SendMessage::new("ann", Json::NULL),
        publish("", Json::NULL),
        claim(),
        api::Invite::new(),
    ]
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
