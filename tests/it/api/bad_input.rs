//! Invalid and extreme requests and inputs, and the limits on requests.

use interbot::api::{self, ErrorKind, Json, MergeKind, Request, RequestId};
use interbot::{Input, LinkId, PersistId, UnixMillis};
use proptest::prelude::*;

use super::commands::call;
use super::harness::*;
use super::posts::publish;

/// Returns requests that must fail, each with the kind of its error.
fn invalid_requests() -> Vec<(Request, ErrorKind)> {
    use ErrorKind::{InvalidArgument, NotFound, TooLarge};
    let huge = || Json::from_raw(vec![b'1'; 70_000]);
    let scan = || api::Scan {
        namespace: "facts".into(),
        ..Default::default()
    };
    let connect = |member: &str, address: &str| api::Connect {
        member: member.into(),
        address: address.into(),
    };
    let entries = vec![api::BatchEntry::default(); 1_001];
    vec![
        (api::Get::default().into(), InvalidArgument),
        (get("").into(), InvalidArgument),
        (
            api::Get {
                kind: MergeKind::Counter,
                ..get("a")
            }
            .into(),
            InvalidArgument,
        ),
        (
            api::Put {
                namespace: "_gc".into(),
                ..put("a", Json::NULL)
            }
            .into(),
            InvalidArgument,
        ),
        (put("a\n", Json::NULL).into(), InvalidArgument),
        (put("a", huge()).into(), TooLarge),
        (
            api::Put {
                ttl_ms: Some(0),
                ..put("a", Json::NULL)
            }
            .into(),
            InvalidArgument,
        ),
        (
            api::Put {
                ttl_ms: Some(9),
                expires_at: Some(UnixMillis(u64::MAX)),
                ..put("a", Json::NULL)
            }
            .into(),
            InvalidArgument,
        ),
        (
            api::PutBatch {
                namespace: "facts".into(),
                entries,
                ..Default::default()
            }
            .into(),
            TooLarge,
        ),
        (
            api::Scan {
                limit: Some(0),
                ..scan()
            }
            .into(),
            InvalidArgument,
        ),
        (
            api::Scan {
                prefix: "\0".into(),
                ..scan()
            }
            .into(),
            InvalidArgument,
        ),
        (
            api::Scan {
                kind: MergeKind::PerAuthor,
                cursor: Some("a\té".into()),
                ..scan()
            }
            .into(),
            InvalidArgument,
        ),
        (
            api::WatchEndorsed {
                namespace: "facts".into(),
                ..Default::default()
            }
            .into(),
            InvalidArgument,
        ),
        (publish("", huge()).into(), TooLarge),
        (publish(&"t".repeat(65), Json::NULL).into(), InvalidArgument),
        (
            api::Subscribe {
                topic: "t".repeat(65),
            }
            .into(),
            InvalidArgument,
        ),
        (api::RegisterCommand::default().into(), InvalidArgument),
        (
            api::Respond {
                invocation: u64::MAX,
                ..Default::default()
            }
            .into(),
            NotFound,
        ),
        (
            api::Call {
                arguments: huge(),
                ..call(Some("ann"))
            }
            .into(),
            TooLarge,
        ),
        (
            api::Call {
                timeout_ms: Some(u64::MAX),
                ..call(Some("ann"))
            }
            .into(),
            InvalidArgument,
        ),
        (
            api::Call {
                timeout_ms: Some(0),
                ..call(None)
            }
            .into(),
            InvalidArgument,
        ),
        (
            api::GetMember {
                member: "é".repeat(40),
            }
            .into(),
            InvalidArgument,
        ),
        (connect("ann", "ann").into(), InvalidArgument),
        (connect("bob", "").into(), InvalidArgument),
        (
            api::SetAddresses {
                addresses: vec!["a".into(); 33],
            }
            .into(),
            TooLarge,
        ),
        (
            api::Invite {
                lifetime_ms: Some(0),
                ..Default::default()
            }
            .into(),
            InvalidArgument,
        ),
        (
            api::GetProposal {
                proposal: "1:é".into(),
            }
            .into(),
            InvalidArgument,
        ),
        (
            api::GetProof {
                proposal: u64::MAX.to_string(),
            }
            .into(),
            NotFound,
        ),
        (api::PrepareRecovery::default().into(), InvalidArgument),
        (
            api::PrepareRecovery {
                voters: vec!["ann".into()],
                height: Some(u64::MAX),
            }
            .into(),
            NotFound,
        ),
    ]
}

/// Returns valid requests, many of which stay pending or have extreme arguments.
fn valid_requests() -> Vec<Request> {
    vec![
        api::Sleep {
            duration_ms: u64::MAX,
        }
        .into(),
        api::Ready {
            timeout_ms: Some(u64::MAX),
        }
        .into(),
        api::Events {}.into(),
        api::Put {
            ttl_ms: Some(u64::MAX),
            ..put("a", blob('a'))
        }
        .into(),
        get("a").into(),
        api::Scan {
            namespace: "facts".into(),
            cursor: Some("\u{10ffff}".repeat(99)),
            ..Default::default()
        }
        .into(),
        api::Watch {
            namespace: "facts".into(),
            ..Default::default()
        }
        .into(),
        api::Increment {
            namespace: "karma".into(),
            key: "a".into(),
            amount: i64::MIN,
        }
        .into(),
        publish("", Json::from_raw("")).into(),
        api::Subscribe::default().into(),
        api::RegisterCommand {
            name: "echo".into(),
            ..Default::default()
        }
        .into(),
        call(None).into(),
        call(Some("bob")).into(),
        api::CallAll {
            command: "echo".into(),
            ..Default::default()
        }
        .into(),
        api::Respond {
            invocation: 1,
            ..Default::default()
        }
        .into(),
        api::Invite {
            lifetime_ms: Some(u64::MAX),
            ..Default::default()
        }
        .into(),
        api::Connect {
            member: "bob".into(),
            address: "bob".into(),
        }
        .into(),
        api::Disconnect {
            member: "bob".into(),
        }
        .into(),
        api::GetMetrics {}.into(),
        api::Resign {}.into(),
        api::Leave {}.into(),
        api::Stop {}.into(),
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
    let metrics = hosts.ok(ANN, api::GetMetrics {});
    let gauges = ["pending_requests", "subscriptions", "entries"]
        .map(|name| metrics.get(&format!("interbot_{name}")));
    assert_eq!(gauges, [Some(1), Some(0), Some(0)]);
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
    let sleep = api::Sleep {
        duration_ms: 1_000_000,
    };
    for (request, limit) in [
        (Request::from(sleep), 65_536),
        (api::Subscribe::default().into(), 16_384),
    ] {
        let mut hosts = Hosts::founder();
        let first = hosts.send(ANN, request.clone());
        for _ in 1..limit {
            hosts.send(ANN, request.clone());
        }
        assert_eq!(hosts.error(ANN, request.clone()).kind, ErrorKind::Busy);
        hosts.ok(ANN, api::Cancel { request: first });
        let accepted = hosts.send(ANN, request);
        assert!(!matches!(hosts.response(ANN, accepted), Some(Err(_))));
        hosts.ok(ANN, api::Stop {});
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
    let cancel = (0..20_u64).prop_map(|id| {
        Request::from(api::Cancel {
            request: RequestId(id),
        })
    });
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
            hosts.send(bot, api::Stop {});
            hosts.run(6 * SECOND);
            prop_assert_eq!((hosts.unanswered(bot), hosts.has_stopped(bot)), (0, true));
        }
    }
}
