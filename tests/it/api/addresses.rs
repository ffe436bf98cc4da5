//! Which addresses of other members a bot stores and dials, if they have several, with different
//! transports, or ones that change (N-9).

use interbot::LinkPath;
use interbot::api::LinkState;
use interbot::internal::storage::{decode_item, encode_item};

use super::*;

/// Starts `bot` in a fixed community of `members`, with its own `addresses` and those of Ann.
fn start(hosts: &mut Hosts, bot: usize, members: usize, addresses: &[&str], of_ann: &[&str]) {
    let mut options = options(bot, fixed(members));
    options.addresses = addresses.iter().map(ToString::to_string).collect();
    options.peers = of_ann
        .iter()
        .map(|one| (id(ANN), one.to_string()))
        .collect();
    hosts.open(bot, options).expect("the options are valid");
}

fn open_links(hosts: &mut Hosts, bot: usize) -> Vec<api::Peer> {
    let mut peers = hosts.ok(bot, api::ListPeers::new());
    peers.retain(|peer| peer.state == LinkState::Open);
    peers
}

/// Returns the number of dials of `bot` that had no address with `scheme`.
fn dials_without(hosts: &Hosts, bot: usize, scheme: &str) -> usize {
    let dials = hosts.net.dials(at(bot)).iter();
    dials
        .filter(|all| !all.iter().any(|one| one.address.starts_with(scheme)))
        .count()
}

#[test]
fn applicant_joins_at_the_last_of_four_long_addresses() {
    let mut hosts = Hosts::founder();
    let addresses = ["a", "b", "c", "d"].map(|letter| letter.repeat(190));
    hosts
        .net
        .set_route(addresses[3].clone(), AddressRoute::To(at(ANN)));
    set_addresses(&mut hosts, ANN, &addresses.each_ref().map(String::as_str));
    let invitation = hosts.ok(ANN, api::Invite::default());
    hosts.start(BOB, join(&invitation));
    hosts.ok(BOB, api::Ready::default());
    let link = open_links(&mut hosts, BOB).remove(0);
    assert_eq!(link.address.as_ref(), Some(&addresses[3]));
}

#[test]
fn restarted_bot_dials_the_addresses_of_its_inviter_in_order() {
    let mut hosts = Hosts::founder();
    set_addresses(&mut hosts, ANN, &["ann", "relay"]);
    let invitation = hosts.ok(ANN, api::Invite::default());
    hosts.start(BOB, join(&invitation));
    hosts.ok(BOB, api::Ready::default());

    hosts.crash(ANN);
    hosts.start(BOB, Start::Resume);
    hosts.run(10 * SECOND);
    let expected = [("ann".into(), false), ("relay".into(), false)];
    assert_eq!(hosts.dials(BOB)[..2], expected);
}

#[test]
fn invitation_has_a_warning_only_if_all_its_addresses_are_private() {
    let mut hosts = Hosts::founder();
    set_addresses(&mut hosts, ANN, &["tcp://10.0.0.1:1", "ws://[fd00::1]"]);
    let warning = hosts.ok(ANN, api::Invite::default()).warning;
    let start = "tcp://10.0.0.1:1, ws://[fd00::1] is not reachable";
    assert!(warning.is_some_and(|text| text.starts_with(start)));
    set_addresses(&mut hosts, ANN, &["tcp://10.0.0.1:1", "ws://ann.example"]);
    assert_eq!(hosts.ok(ANN, api::Invite::default()).warning, None);
}

#[test]
fn too_many_or_malformed_own_addresses_are_refused() {
    let mut hosts = Hosts::founder();
    for (addresses, kind) in [
        (
            (0..9).map(|index| index.to_string()).collect(),
            ErrorKind::TooLarge,
        ),
        (
            ["a", "b", "c", "d"].map(|one| one.repeat(200)).into(),
            ErrorKind::TooLarge,
        ),
        (vec!["a b".into()], ErrorKind::InvalidArgument),
    ] {
        assert_eq!(
            hosts.error(ANN, api::SetAddresses::new(addresses)).kind,
            kind
        );
    }
    assert_eq!(hosts.status(ANN).addresses, ["ann"]);
}

#[test]
fn dial_has_the_owners_addresses_as_trusted_and_the_signed_ones_as_untrusted() {
    let mut hosts = Hosts::default();
    hosts.net.set_route("far", AddressRoute::Refused);
    start(&mut hosts, ANN, 2, &["far", "ann"], &[]);
    start(&mut hosts, BOB, 2, &[], &["ann"]);
    hosts.run(10 * SECOND);
    hosts.crash(ANN);
    // The second round of dials follows a restart, and uses the stored address book.
    for _ in 0..2 {
        let earlier = hosts.dials(BOB).len();
        hosts.run(10 * SECOND);
        let expected = [("ann".into(), false), ("far".into(), true)];
        assert_eq!(hosts.dials(BOB)[earlier..][..2], expected);
        hosts.ok(BOB, api::Stop::new());
        start(&mut hosts, BOB, 2, &[], &[]);
    }
}

#[test]
fn addresses_that_answer_first_but_fail_the_handshake_do_not_starve_the_right_one() {
    let mut hosts = Hosts::default();
    hosts.net.set_route("silent", AddressRoute::Silent);
    start(&mut hosts, ANN, 3, &[], &[]);
    // Cat belongs to another community, and has Ann's private address at Bob's site.
    hosts.start(CAT, create());
    start(&mut hosts, BOB, 3, &[], &["ann", "cat", "silent"]);
    hosts.run(30 * SECOND);
    assert_eq!(hosts.dials(BOB)[0].0, "silent");
    assert_eq!(
        open_links(&mut hosts, BOB)[0].address.as_deref(),
        Some("ann")
    );
}

#[test]
fn address_that_failed_a_handshake_is_retried_when_the_others_are_unreachable() {
    let mut hosts = Hosts::default();
    hosts.net.set_route("dead", AddressRoute::Refused);
    hosts.net.set_route("new", AddressRoute::Silent);
    start(&mut hosts, ANN, 2, &[], &[]);
    start(&mut hosts, BOB, 2, &[], &["dead", "new"]);
    hosts.run(SECOND);
    hosts.net.set_route("new", AddressRoute::To(at(ANN)));
    hosts.run(30 * SECOND);
    assert_eq!(
        open_links(&mut hosts, BOB)[0].address.as_deref(),
        Some("new")
    );
}

#[test]
fn members_with_different_transports_stay_connected_without_retries_or_events() {
    const SCHEMES: [&[&str]; 5] = [
        &["tcp", "ws", "iroh"],
        &["tcp", "ws", "iroh"],
        &["tcp"],
        &["ws"],
        &["iroh"],
    ];
    let mut hosts = Hosts::default();
    for (bot, schemes) in SCHEMES.into_iter().enumerate() {
        let urls = |of: usize| schemes.iter().map(move |scheme| format!("{scheme}://{of}"));
        for url in urls(bot) {
            hosts.net.set_route(url, AddressRoute::To(at(bot)));
        }
        let mut options = options(bot, fixed(SCHEMES.len()));
        options.addresses = urls(bot).collect();
        options.peers = urls(ANN).map(|url| (id(ANN), url)).collect();
        hosts.open(bot, options).expect("the options are valid");
        hosts.net.set_transports(at(bot), schemes);
    }
    let events = hosts.subscribe(CAT, api::Events::new());
    hosts.run(60 * SECOND);
    hosts.crash(ANN);
    hosts.run(600 * SECOND);

    hosts.ok(CAT, put("tea", json("hot")));
    hosts.run(5 * SECOND);
    for (bot, schemes) in SCHEMES.into_iter().enumerate().skip(CAT) {
        assert_eq!(hosts.value(bot, "tea"), Some(json("hot")));
        assert_eq!(dials_without(&hosts, bot, schemes[0]), 2);
    }
    let is_about_other_transport = |event: &Event| matches!(event, Event::LinkDown { peer, .. } if ![id(ANN), id(BOB)].contains(&peer.id));
    assert!(
        !hosts
            .events(CAT, events)
            .iter()
            .any(is_about_other_transport)
    );
}

#[test]
fn member_that_adds_a_supported_address_is_dialled_again() {
    let mut hosts = Hosts::default();
    hosts.net.set_route("tcp://bob", AddressRoute::To(at(BOB)));
    hosts.net.set_route("tcp://ann", AddressRoute::To(at(ANN)));
    start(&mut hosts, ANN, 3, &["tcp://ann"], &[]);
    start(&mut hosts, BOB, 3, &["ws://bob"], &["tcp://ann"]);
    start(&mut hosts, CAT, 3, &[], &["tcp://ann"]);
    hosts.net.set_transports(at(CAT), &["tcp"]);
    hosts.run(120 * SECOND);
    assert_eq!(dials_without(&hosts, CAT, "tcp"), 1);
    set_addresses(&mut hosts, BOB, &["ws://bob", "tcp://bob"]);
    hosts.run(5 * SECOND);
    hosts.crash(ANN);
    hosts.run(5 * SECOND);
    assert_eq!(open_links(&mut hosts, CAT)[0].bot, named(BOB));
}

#[test]
fn connect_to_an_unsupported_address_fails_with_the_cause() {
    let mut hosts = Hosts::default();
    hosts.start(ANN, fixed(2));
    hosts.net.set_transports(at(ANN), &["tcp"]);
    let error = hosts.error(ANN, api::Connect::new("bob", "gopher://bob"));
    assert_eq!(error.message, "cannot connect to bob: no transport");
}

#[test]
fn pinned_member_that_has_moved_is_dialled_at_its_signed_address() {
    let mut hosts = Hosts::fixed(3);
    hosts.ok(CAT, api::Connect::new("bob", "bob"));
    hosts.crash(BOB);
    hosts.net.set_route("bob", AddressRoute::Refused);
    // By now Cat's backoff lasts minutes.
    hosts.run(1_200 * SECOND);
    hosts.net.set_route("moved", AddressRoute::To(at(BOB)));
    hosts.net.set_route("cat", AddressRoute::Refused);
    start(&mut hosts, BOB, 3, &["moved"], &[]);
    hosts.run(5 * SECOND);
    let links = open_links(&mut hosts, CAT);
    assert!(
        links
            .iter()
            .any(|link| link.address.as_deref() == Some("moved")),
        "{links:?}"
    );
}

#[test]
fn link_is_back_within_23_s_of_an_address_change_at_either_end() {
    for (mover, is_pinned, idle_s) in [ANN, BOB].into_iter().flat_map(|mover| {
        (0..10).flat_map(move |idle_s| [(mover, false, idle_s), (mover, true, idle_s)])
    }) {
        let mut hosts = Hosts::fixed(2);
        // Each restart gives the mover other random delays.
        for _ in 0..idle_s {
            hosts.start(mover, Start::Resume);
        }
        if is_pinned {
            hosts.ok(BOB, api::Connect::new("ann", "ann"));
        }
        hosts.run((100 + idle_s) * SECOND);
        hosts.net.drop_packets(at(mover));
        hosts
            .net
            .set_route(named(mover).name, AddressRoute::Refused);
        hosts.net.set_route("moved", AddressRoute::To(at(mover)));
        set_addresses(&mut hosts, mover, &["moved"]);
        hosts.run(23 * SECOND);
        let links = open_links(&mut hosts, mover);
        let is_new = |link: &api::Peer| link.open_ms < Some(23_000);
        assert!(
            links.iter().any(is_new),
            "{mover} {is_pinned} {idle_s}: {links:?}"
        );
    }
}

#[test]
fn peer_shows_the_path_that_the_host_has_last_reported() {
    let mut hosts = Hosts::default();
    start(&mut hosts, ANN, 2, &["ann"], &[]);
    hosts.start(
        BOB,
        Start::Fixed {
            community: "test".into(),
            members: vec![named(ANN)],
        },
    );
    hosts.ok(BOB, api::Connect::new("ann", "ann"));
    let mut path = LinkPath::new("iroh");
    (path.is_relayed, path.round_trip) = (true, Some(Duration::from_millis(42)));
    let link = hosts
        .net
        .connections(at(BOB))
        .next()
        .expect("there is a link");
    hosts.net.inject(at(BOB), Input::Path(link, path));
    let peer = open_links(&mut hosts, BOB).remove(0);
    assert_eq!(
        (
            peer.transport.as_deref(),
            peer.is_relayed,
            peer.round_trip_ms
        ),
        (Some("iroh"), true, Some(42))
    );
}

#[test]
fn dial_to_an_unknown_address_times_out_unless_the_address_becomes_reachable() {
    let mut hosts = Hosts::default();
    start(&mut hosts, ANN, 2, &[], &[]);
    start(&mut hosts, BOB, 2, &[], &["nowhere"]);
    hosts.run(29 * SECOND);
    assert_eq!(hosts.dials(BOB).len(), 1);
    hosts.run(11 * SECOND);
    hosts.net.set_route("nowhere", AddressRoute::To(at(ANN)));
    hosts.run(2 * SECOND);
    assert_eq!(hosts.dials(BOB).len(), 2);
    assert_eq!(open_links(&mut hosts, BOB).len(), 1);
}

#[test]
fn addresses_in_a_head_with_a_lower_version_count_if_it_comes_from_its_author() {
    let mut hosts = Hosts::fixed(2);
    hosts.run(3 * SECOND);

    // Raise the stored incarnation, which follows Bob's id, as if he had lost his storage since.
    let is_address = |item: &&StorageItem| item.key.starts_with(b"addresses/");
    let StorageItem { key, value } = hosts
        .net
        .stored_items(at(ANN))
        .find(is_address)
        .unwrap()
        .clone();
    let mut body = decode_item(&id(ANN), &key, &value).unwrap().to_vec();
    body[32..40].fill(0x7f);
    let value = encode_item(&id(ANN), &key, &body);
    hosts
        .net
        .overwrite_item(at(ANN), StorageItem { key, value });
    hosts.start(ANN, Start::Resume);
    hosts.ok(ANN, api::Ready::new());

    advertise(&mut hosts, BOB, &["moved"]);
    hosts.crash(BOB);
    hosts.run(5 * SECOND);
    assert_eq!(hosts.dials(ANN).pop(), Some(("moved".into(), true)));
}

#[test]
fn new_addresses_of_a_member_end_its_backoff() {
    // Bob and Cat hear of each other through Ann. Nobody listens at "eve".
    let mut hosts = Hosts::fixed(3);
    advertise(&mut hosts, BOB, &[]);
    advertise(&mut hosts, CAT, &["eve"]);
    hosts.ok(BOB, api::Disconnect::new("cat"));
    hosts.run(60 * SECOND);
    let dials = hosts.dials(BOB).len();
    let has_failed_again = (0..30).any(|_| {
        hosts.run(SECOND);
        hosts.dials(BOB).len() > dials
    });
    assert!(has_failed_again);

    advertise(&mut hosts, CAT, &["cat"]);
    assert!(hosts.ok(BOB, api::GetMember::new("cat")).is_linked);
}

#[test]
fn address_of_the_source_of_a_checkpoint_is_used_for_nobody_else() {
    let mut hosts = Hosts::founder();
    hosts.ok(ANN, admission(BOB));
    let source = format!("{}@cat", id(CAT));
    hosts.send(
        ANN,
        api::FetchCheckpoint::new(unknown_checkpoint(9)).with_source(source),
    );
    hosts.error(ANN, api::Connect::new(id(BOB).to_string(), "bob"));
    assert!(hosts.net.dials(at(ANN)).iter().all(|dial| dial.len() == 1));
}

#[test]
fn former_member_dials_nobody_and_reports_no_presence() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    let feed = hosts.subscribe(BOB, api::Events::new());
    hosts.ok(BOB, api::Leave::new());
    let dials = hosts.dials(BOB);
    hosts.run(60 * SECOND);
    assert_eq!(hosts.dials(BOB), dials);
    assert_eq!(hosts.event_names(BOB, feed, "presence").len(), 0);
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
fn connect_is_ended_only_by_news_of_its_own_member() {
    let mut hosts = Hosts::isolated(3);
    let connect = hosts.send(ANN, api::Connect::new("bob", "nowhere"));
    hosts.start(CAT, fixed(3));
    hosts.ok(ANN, api::Connect::new("cat", "cat"));
    hosts.ok(ANN, api::Disconnect::new("cat"));
    assert_eq!(hosts.response(ANN, connect), None);
    hosts.ok(ANN, api::Disconnect::new("bob"));
    assert_eq!(hosts.failure(ANN, connect), Some(Cancelled));
}

#[test]
fn connect_does_not_wait_for_the_backoff() {
    let mut hosts = Hosts::isolated(2);
    for _ in 0..3 {
        assert_eq!(
            hosts.time_to_answer(ANN, api::Connect::new("bob", "bob")),
            Duration::ZERO
        );
    }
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
