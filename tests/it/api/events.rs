//! The feed of events and warnings.

use super::*;

#[test]
fn pause_blames_the_other_clocks_only_if_they_are_far_ahead() {
    for (ahead_secs, is_blamed) in [(-3_600, false), (5, false), (3_600, true)] {
        // Since both have entries from tomorrow, neither redates its own.
        let mut hosts = Hosts::fixed(2);
        for bot in [ANN, BOB] {
            hosts.net.set_clock_offset(at(bot), 86_400_000);
        }
        for bot in [ANN, BOB] {
            hosts.ok(bot, put(&bot.to_string(), Json::NULL));
        }
        hosts.run(3 * SECOND);
        hosts.net.set_clock_offset(at(ANN), 0);
        hosts.net.set_clock_offset(at(BOB), ahead_secs * 1_000);
        hosts.run(10 * SECOND);
        let pause = hosts.status(ANN).paused.unwrap();
        assert_eq!(pause.contains("community is ahead"), is_blamed, "{pause}");
    }
}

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
fn status_counts_no_dial_as_a_link_and_has_no_warning_about_a_good_clock() {
    let mut hosts = Hosts::fixed(2);
    hosts.run(3 * SECOND);
    assert_eq!(hosts.status(ANN).clock_warning, None);
    assert_eq!(hosts.ok(ANN, api::GetMember::new("bob")).height, None);

    let mut hosts = Hosts::isolated(2);
    hosts.net.set_route("bob", AddressRoute::Silent);
    hosts.send(ANN, api::Connect::new("bob", "bob"));
    hosts.run(SECOND);
    assert_eq!(hosts.status(ANN).links, 0);
    assert_eq!(
        hosts.ok(ANN, api::ListPeers::new())[0].state,
        api::LinkState::Connecting
    );
}

#[test]
fn applicant_is_told_of_its_progress_and_its_admission() {
    let mut hosts = Hosts::with_applicant();
    let feed = hosts.subscribe(BOB, api::Events::new());
    hosts.run(SECOND);
    hosts.events(BOB, feed);
    hosts.start(ANN, Start::Resume);
    hosts.ok(BOB, api::Ready::new());
    let events = hosts.event_names(BOB, feed, "");
    for name in ["link_up", "join_progress", "sync_changed"] {
        assert!(events.contains(&name), "{name}");
    }
    assert_eq!(
        events
            .iter()
            .filter(|name| **name == "member_added")
            .count(),
        1
    );
}

#[test]
fn entries_from_a_fast_clock_cause_a_warning() {
    let mut hosts = Hosts::fixed(1);
    hosts.ok(ANN, put("tea", Json::NULL));
    hosts.net.set_clock_offset(at(ANN), -7 * 86_400_000);
    hosts.status(ANN);
    hosts.run(45 * SECOND);
    assert!(hosts.warnings(ANN).contains(&WarningKind::Paused));
}

#[test]
fn crashed_member_is_offline_although_another_is_linked() {
    let mut hosts = Hosts::fixed(3);
    hosts.crash(BOB);
    assert_eq!(
        hosts.ok(ANN, api::GetMember::new("bob")).presence,
        api::Presence::Offline
    );
}

#[test]
fn ordinary_end_of_a_link_suggests_no_upgrade() {
    let mut hosts = Hosts::fixed(2);
    hosts.ok(ANN, api::Disconnect::new("bob"));
    assert_eq!(hosts.warnings(ANN), []);
}

#[test]
fn applicant_is_told_of_the_presence_of_others_but_not_of_its_own() {
    let mut hosts = Hosts::with_applicant();
    let feed = hosts.subscribe(BOB, api::Events::new());
    hosts.start(ANN, Start::Resume);
    hosts.run(40 * SECOND);
    assert_eq!(hosts.event_names(BOB, feed, "presence").len(), 1);
}

#[test]
fn presence_of_a_former_member_is_forgotten() {
    let mut hosts = Hosts::fixed(2);
    let feed = hosts.subscribe(ANN, api::Events::new());
    for members in [Vec::new(), vec![named(BOB)]] {
        hosts.ok(ANN, api::SetMembers::new(members));
        hosts.run(40 * SECOND);
    }
    let online = Event::PresenceChanged {
        member: named(BOB),
        presence: api::Presence::Online,
    };
    assert!(hosts.events(ANN, feed).contains(&online));
}

#[test]
fn damaged_list_of_invitations_causes_a_warning() {
    let mut hosts = Hosts::founder();
    hosts.ok(ANN, api::Invite::new());
    hosts.corrupt(ANN, b"membership/local");
    hosts.start(ANN, Start::Resume);
    assert_eq!(hosts.warnings(ANN), [WarningKind::StorageCorrupted]);
}

#[test]
fn each_load_has_its_own_deadline() {
    let mut hosts = Hosts::fixed(1);
    hosts.ok(ANN, put("tea", blob('t')));
    hosts.ok(ANN, put("rum", blob('r')));
    hosts.net.set_disk_stalled(at(ANN), true);
    hosts.send(ANN, get("tea"));
    hosts.run(20 * SECOND);
    hosts.send(ANN, get("rum"));
    hosts.run(6 * SECOND);

    // The first load is answered just in time.
    let tea = blob('t');
    let is_tea = |item: &&StorageItem| {
        item.value
            .windows(9)
            .any(|part| part == &tea.as_bytes()[..9])
    };
    let item = hosts
        .net
        .stored_items(at(ANN))
        .find(is_tea)
        .unwrap()
        .clone();
    hosts
        .net
        .inject(at(ANN), Input::Loaded(item.key, Some(item.value)));
    for (wait, warnings) in [(23, 0), (1, 1)] {
        hosts.run(wait * SECOND);
        assert_eq!(hosts.warnings(ANN).len(), warnings);
    }
}
