//! The feed of events and warnings.

use super::*;

#[test]
fn new_member_list_is_announced_as_its_differences() {
    let mut hosts = Hosts::isolated(2);
    let feed = hosts.subscribe(ANN, api::Events::new());
    hosts.ok(ANN, api::SetMembers::new(vec![named(CAT)]));
    assert_eq!(
        hosts.event_names(ANN, feed, "member"),
        ["member_added", "member_removed"]
    );
}

#[test]
fn admission_is_told_from_a_change_of_role() {
    let mut hosts = Hosts::founder();
    let feed = hosts.subscribe(ANN, api::Events::new());
    let bob = id(BOB).to_string();
    for (change, expected) in [
        (admission(BOB).change, "member_added"),
        (
            ProposedChange::set_role(&bob, MemberRole::Reader, None),
            "member_changed",
        ),
        (ProposedChange::remove(&bob, None), "member_removed"),
        (admission(BOB).change, "member_added"),
    ] {
        hosts.ok(ANN, api::Propose::new(change));
        assert_eq!(hosts.event_names(ANN, feed, "member"), [expected]);
    }
}

#[test]
fn presence_is_announced_only_when_it_changes() {
    let mut hosts = Hosts::fixed(2);
    hosts.run(3 * SECOND);
    let [feed, other] = [(); 2].map(|()| hosts.subscribe(ANN, api::Events::new()));
    hosts.ok(ANN, api::Cancel::new(other));
    hosts.run(31 * SECOND);
    hosts.ok(ANN, api::Stop::new());
    assert_eq!(hosts.event_names(ANN, feed, "presence").len(), 0);
}

#[test]
fn warning_is_repeated_after_ten_minutes_at_the_earliest() {
    let mut hosts = Hosts::fixed(1);
    for (letter, delay, expected) in [('a', 0, 1), ('b', 500, 0), ('c', 100, 1)] {
        hosts.run(delay * SECOND);
        hosts.ok(ANN, put("tea", blob(letter)));
        hosts.corrupt(ANN, StorageItem::BLOB_PREFIX.as_bytes());
        hosts.error(ANN, get("tea"));
        assert_eq!(hosts.warnings(ANN).len(), expected, "{letter}");
    }
}

#[test]
fn warning_that_a_subscriber_has_received_is_not_kept() {
    let mut hosts = Hosts::fixed(1);
    let observer = hosts.subscribe(ANN, api::ObserveEvents::new());
    hosts.ok(ANN, api::Cancel::new(observer));
    hosts.subscribe(ANN, api::Events::new());
    let warning = api::Warning {
        kind: WarningKind::Network,
        member: None,
        message: String::new(),
    };
    hosts.net.inject(at(ANN), Input::Warning(warning));
    assert_eq!(hosts.warnings(ANN), []);
}

#[test]
fn different_member_lists_cause_a_warning() {
    let mut hosts = Hosts::fixed(2);
    hosts.start(BOB, fixed(3));
    hosts.run(70 * SECOND);
    assert_eq!(hosts.warnings(ANN), [WarningKind::ConfigurationMismatch]);
}

#[test]
fn answered_loads_and_writes_cause_no_warning() {
    let mut hosts = Hosts::fixed(1);
    hosts.ok(ANN, put("tea", blob('t')));
    hosts.ok(ANN, get("tea"));
    hosts.run(40 * SECOND);
    assert_eq!(hosts.warnings(ANN), []);
}
