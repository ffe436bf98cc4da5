//! The options of a start, and what a node stores of them and of other members' addresses.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use interbot::bytes::Bytes;
use interbot::internal::protocol::overlay::Contacts;
use interbot::{BotId, Direction, LinkId, Monitor};

use super::*;

fn open_with(hosts: &mut Hosts, change: impl FnOnce(&mut Options)) -> Option<ErrorKind> {
    let mut options = options(ANN, fixed(3));
    change(&mut options);
    hosts.open(ANN, options).err().map(|error| error.kind)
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
fn oldest_of_257_given_addresses_is_forgotten_unless_it_is_pinned() {
    for (others, is_kept) in [(254, true), (255, false)] {
        let mut hosts = Hosts::isolated(3);
        hosts.error(ANN, api::Connect::new("bob", "bob"));
        let stranger = id(4);
        open_with(&mut hosts, |options| {
            options.peers = vec![(id(CAT), "cat".into())];
            // Each address is given twice, and counts once.
            options
                .peers
                .extend((0..2 * others).map(|n| (stranger, (n / 2).to_string())));
        });
        hosts.run(5 * SECOND);
        let is_dialled = |address: &str| hosts.dials(ANN).contains(&(address.into(), false));
        assert_eq!(["bob", "cat"].map(is_dialled), [true, is_kept]);
    }
}

#[test]
fn connect_replaces_the_given_addresses_of_the_member() {
    let mut hosts = Hosts::isolated(2);
    for address in ["cat", "bob"] {
        hosts.error(ANN, api::Connect::new("bob", address));
    }
    hosts.start(ANN, Start::Resume);
    hosts.run(5 * SECOND);
    assert_eq!(hosts.net.dials(at(ANN))[0].len(), 1);
}

#[test]
fn repeated_failures_are_reported_only_while_the_member_is_pinned() {
    let mut hosts = Hosts::isolated(2);
    let failures_after_restart = |hosts: &mut Hosts| {
        hosts.start(ANN, Start::Resume);
        let feed = hosts.subscribe(ANN, api::Events::new());
        hosts.run(20 * SECOND);
        hosts.event_names(ANN, feed, "link_down").len()
    };
    hosts.error(ANN, api::Connect::new("bob", "bob"));
    assert!(failures_after_restart(&mut hosts) > 1);
    hosts.ok(ANN, api::Disconnect::new("bob"));
    assert!(failures_after_restart(&mut hosts) <= 1);
}

#[test]
fn addresses_that_have_all_failed_a_handshake_are_tried_in_turn_again() {
    let mut hosts = Hosts::default();
    let addresses = ["a", "b"];
    for address in addresses {
        hosts.net.set_route(address, AddressRoute::Silent);
    }
    open_with(&mut hosts, |it| {
        it.peers = addresses.map(|one| (id(BOB), one.into())).into()
    });
    hosts.run(60 * SECOND);
    let counts: Vec<_> = hosts.net.dials(at(ANN)).iter().map(Vec::len).collect();
    assert_eq!(counts[..4], [2, 1, 2, 1]);
}

#[test]
fn signed_addresses_are_stored_until_their_member_is_removed() {
    let mut hosts = Hosts::fixed(2);
    hosts.run(3 * SECOND);
    assert_eq!(hosts.count_stored(ANN, "addresses/"), 1);
    hosts.ok(ANN, api::SetMembers::new(Vec::new()));
    assert_eq!(hosts.count_stored(ANN, "addresses/"), 0);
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
fn members_at_one_address_are_dialled_and_pinned_separately() {
    let mut hosts = Hosts::default();
    open_with(&mut hosts, |it| {
        it.peers = [BOB, CAT].map(|bot| (id(bot), "bob".into())).into()
    });
    let feed = hosts.subscribe(ANN, api::Events::new());
    hosts.run(5 * SECOND);
    assert_eq!(hosts.event_names(ANN, feed, "link_down").len(), 2);

    hosts.error(ANN, api::Connect::new("bob", "bob"));
    hosts.start(ANN, Start::Resume);
    hosts.run(5 * SECOND);
    let feed = hosts.subscribe(ANN, api::Events::new());
    hosts.run(40 * SECOND);
    let is_about_bob =
        |event: &Event| matches!(event, Event::LinkDown { peer, .. } if peer.name == "bob");
    let events = hosts.events(ANN, feed);
    assert!(!events.is_empty() && events.iter().all(is_about_bob));
}

/// Counts the lists of fallbacks on a bot's links.
#[derive(Debug, Default)]
struct FallbackLists(AtomicUsize);

impl Monitor for FallbackLists {
    fn on_message(&self, _: LinkId, _: Option<BotId>, _: Direction, message: &Bytes) {
        self.0
            .fetch_add(Contacts::decode(message).is_ok().into(), Relaxed);
    }
}

#[test]
fn only_an_invited_applicant_gets_fallbacks_and_it_stores_them_until_its_admission() {
    let mut hosts = Hosts::pair();
    let expired = hosts.ok(ANN, api::Invite::new().with_lifetime_ms(1));
    let valid = hosts.ok(ANN, api::Invite::new());
    hosts.run(3 * SECOND);
    for (bot, invitation, stored) in [(4, expired, 0), (CAT, valid, 1)] {
        let lists = Arc::new(FallbackLists::default());
        let mut options = options(bot, join(&invitation));
        options.monitors.push(lists.clone());
        hosts.open(bot, options).unwrap();
        hosts.run(SECOND);
        assert_eq!(lists.0.load(Relaxed), stored);
        assert_eq!(hosts.count_stored(bot, "join/contacts"), stored);
    }
    assert_eq!(
        hosts.error(4, api::Ready::new()).message,
        "this bot's application has failed"
    );

    // The admission happens in Cat's absence, and no HEAD of Bob is left when she returns.
    hosts.crash(CAT);
    hosts.ok(BOB, api::Vote::new("2", Choice::Yes));
    hosts.run(SECOND);
    hosts.crash(BOB);
    for bot in [ANN, CAT] {
        hosts.start(bot, Start::Resume);
    }
    hosts.run(10 * SECOND);
    assert_eq!(hosts.count_stored(CAT, "join/contacts"), 0);
    assert_eq!(hosts.count_stored(CAT, "addresses/"), 2);
    assert!(hosts.dials(CAT).contains(&("bob".into(), true)));
}

#[test]
fn former_member_keeps_the_addresses_and_waits_for_no_admission() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    hosts.run(3 * SECOND);
    hosts.ok(BOB, api::Leave::new());
    assert_eq!(hosts.count_stored(BOB, "addresses/"), 1);
    assert_eq!(
        hosts.time_to_answer(BOB, put("tea", Json::NULL)),
        Duration::ZERO
    );
    assert_eq!(hosts.error(BOB, api::Ready::new()).kind, NotAMember);
}

#[test]
fn address_without_a_transport_is_left_out_of_later_dials() {
    let mut hosts = Hosts::default();
    hosts.net.set_transports(at(ANN), &["tcp"]);
    open_with(&mut hosts, |it| {
        it.peers = vec![(id(BOB), "ws://bob".into())]
    });
    hosts.run(5 * SECOND);
    hosts.start(BOB, fixed(3));
    hosts.ok(BOB, api::SetAddresses::new(vec!["tcp://bob".into()]));
    hosts.ok(BOB, api::Connect::new("ann", "ann"));
    hosts.run(5 * SECOND);
    hosts.crash(BOB);
    hosts.run(5 * SECOND);
    assert_eq!(
        hosts.dials(ANN),
        [("ws://bob".into(), false), ("tcp://bob".into(), true)]
    );
}

#[test]
fn unchanged_addresses_are_not_written_again() {
    let mut hosts = Hosts::fixed(2);
    hosts.run(3 * SECOND);
    hosts.net.erase_items(at(ANN), b"addresses/");
    register(&mut hosts, BOB, Allow::Members);
    hosts.run(3 * SECOND);
    assert_eq!(hosts.count_stored(ANN, "addresses/"), 0);
}

#[test]
fn address_of_the_inviter_is_stored_as_trusted_and_dialled_once() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    hosts.run(3 * SECOND);
    hosts.crash(ANN);
    hosts.start(BOB, Start::Resume);
    hosts.run(5 * SECOND);
    assert!(matches!(&hosts.net.dials(at(BOB))[0][..], [only] if !only.is_untrusted));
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
