//! Attacks on the links between honest validators, by a malicious validator that takes no part in
//! consensus (M-58 to M-60). Every block needs all three honest validators.

use interbot::internal::protocol::heads::{HeadMessage, RawHead, RelayedHead};
use interbot::internal::protocol::overlay::{Contact, OverlayMessage};
use interbot::link::{LinkKind, Side};
use interbot::sim::PathConfig;

use super::*;

const ATTACKER: usize = 3;
const HONEST: [usize; 3] = [0, 1, 2];

fn community() -> Community {
    Community::with(4, Some(ATTACKER), None)
}

/// Lets the validator `author` make a proposal, and repeats `attack` until all honest bots have
/// committed it. `attack` must let time pass. Panics if that takes longer than `limit`.
#[track_caller]
fn commit_despite(
    community: &mut Community,
    author: usize,
    limit: Duration,
    mut attack: impl FnMut(&mut Community),
) {
    let deadline = community.net.now() + limit;
    let height = community.ledger(author).tip().height;
    community.submit_proposal(author, amendment(height));
    while HONEST
        .iter()
        .any(|index| community.ledger(*index).tip().height <= height)
    {
        assert!(
            community.net.now() < deadline,
            "the community has halted\n{}",
            community.describe()
        );
        attack(community);
    }
}

/// Erases the address book of a bot that is down, and the addresses that its owner has given it.
fn forget_addresses(community: &mut Community, index: usize) {
    let net = &mut community.net;
    net.erase_items(bot(index), b"overlay/");
    net.erase_items(bot(index), b"node/settings");
    net.reconfigure(bot(index), |options| options.peers.clear());
}

/// Adds a host that accepts streams and stalls their handshakes, and returns its address.
fn add_tarpit(community: &mut Community) -> String {
    let genesis = Box::new(community.ledger(0).genesis().clone());
    let tarpit = community.add_adversary(Start::Genesis(genesis), Attack::SlowLoris);
    tarpit.to_string()
}

#[test]
fn validator_returns_although_handshakes_at_its_false_addresses_stall() {
    let mut community = community();
    // The dials of the other validators win the tie-break of L-54.
    let victim = HONEST.into_iter().max_by_key(|index| id(*index));
    let victim = victim.expect("there are honest bots");
    let mut tarpits = [(); 2].map(|()| add_tarpit(&mut community));
    let mut attack = |community: &mut Community| {
        tarpits.reverse();
        let contact = Contact {
            id: id(victim),
            addresses: tarpits[0].as_str().into(),
            free_slots: u8::MAX,
        };
        let mut bytes = BytesMut::new();
        OverlayMessage::Contacts(vec![contact]).encode(&mut bytes);
        community.send_raw(ATTACKER, &bytes);
        community.run(SECOND / 20);
    };
    community.net.stop(bot(victim));
    community.run(20 * MINUTE);
    for _ in 0..1_000 {
        attack(&mut community);
    }
    community.restart(victim);
    commit_despite(&mut community, (victim + 1) % 3, 2 * MINUTE, attack);
}

/// Makes the attacker a forwarder on all links between honest bots that it can obtain by giving out
/// its own address. It delays each by a little more, which keeps them from timing out.
fn delay_member_links(community: &mut Community) {
    let now = community.net.now();
    for index in HONEST {
        let events = community.net.events(bot(index)).iter();
        let opened = events.filter_map(|(at, event)| match event {
            Event::LinkUp {
                link,
                kind: LinkKind::Member,
                ..
            } => Some((*link, now.since(*at))),
            _ => None,
        });
        for (link, age) in opened.collect::<Vec<_>>() {
            let latency = (age / 4).min(100 * SECOND);
            community.net.set_link_latency(bot(index), link, latency);
        }
    }
    community.run(SECOND);
}

#[test]
fn validators_whose_links_pass_through_a_slow_forwarder_commit_and_exchange_addresses() {
    let mut community = community();
    for (from, to) in [(0, 1), (1, 2), (2, 0)] {
        community.net.dial(bot(from), bot(to));
    }
    for _ in 0..400 {
        delay_member_links(&mut community);
    }
    commit_despite(&mut community, 0, 2 * MINUTE, delay_member_links);

    advertise(&mut community, 0, &["elsewhere"]);
    // A request for the info may go to a slow link, and is repeated on another (H-12.3).
    community.wait(MINUTE, |community| {
        let info = community.node(1).heads().info(&id(0));
        info.is_some_and(|info| info.endpoints == ["elsewhere"])
    });
}

#[test]
fn validators_commit_while_posts_overflow_their_slow_links() {
    let mut community = community();
    let mut slow = PathConfig::default();
    slow.bytes_per_second = Some(10_000);
    for (from, to) in [(0, 1), (1, 2), (2, 0)] {
        community.net.set_path(bot(from), bot(to), slow);
        community.net.set_path(bot(to), bot(from), slow);
        community.restart(from);
    }
    community.run(MINUTE);
    // Each post goes to one bot, which forwards it to the others.
    let mut turn = 0;
    let mut attack = |community: &mut Community| {
        turn += 1;
        community
            .net
            .with_adversary(bot(ATTACKER), |adversary, now| {
                let post = adversary.sign(&[7; 60_000], false);
                let links = adversary.links();
                let link = links.filter(|(_, peer)| *peer == id(turn % 3)).last();
                link.map(|(link, _)| adversary.send(now, link, &post))
            });
        community.run(SECOND / 4);
    };
    for _ in 0..80 {
        attack(&mut community);
    }
    commit_despite(&mut community, 0, MINUTE, attack);
}

#[test]
fn restarted_validators_without_address_books_dial_the_signed_addresses() {
    let mut community = community();
    community.net.crash(bot(ATTACKER));
    for index in HONEST {
        community.net.crash(bot(index));
        forget_addresses(&mut community, index);
    }
    for index in HONEST {
        community.restart(index);
    }
    commit_despite(&mut community, 0, 2 * MINUTE, |community| {
        community.run(SECOND)
    });
}

/// Returns a message with the current HEAD of the bot `author`, and an `age` in seconds.
fn relayed_head(community: &Community, author: usize, age: u32) -> HeadMessage {
    let entry = community.node(author).heads().get(&id(author));
    let head = RawHead(*entry.expect("the bot has a HEAD").head.as_bytes());
    HeadMessage::Heads(vec![RelayedHead { hops: 1, age, head }])
}

fn send_head_message(community: &mut Community, message: &HeadMessage) {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes);
    community.send_raw(ATTACKER, &bytes);
    community.run(SECOND);
}

#[test]
fn validator_whose_head_arrives_with_an_overstated_age_is_reachable() {
    let mut community = community();
    let reachable = |community: &Community| community.health(0).reachable.len();
    community.net.partition(&[&[bot(1)]]);
    community.run(15 * MINUTE);
    let before = reachable(&community);
    let message = relayed_head(&community, 1, u32::MAX);
    send_head_message(&mut community, &message);
    assert_eq!(reachable(&community), before + 1);
}

/// Returns the outbound consensus links that the bot `from` has opened to the bot `to`.
fn consensus_links(community: &Community, from: usize, to: usize) -> usize {
    let links = community.node(from).links();
    links
        .filter(|link| link.is_consensus && link.side == Side::Client)
        .filter(|link| link.peer == Some(id(to)) && link.open_since.is_some())
        .count()
}

/// Makes the bot `index` sign `addresses`.
fn advertise(community: &mut Community, index: usize, addresses: &[&str]) {
    let addresses = addresses.iter().map(|address| (*address).into()).collect();
    community.submit(index, api::SetAddresses { addresses });
    community.run(10 * SECOND);
}

#[test]
fn signed_address_that_stalls_handshakes_does_not_delay_the_link_at_another() {
    let mut community = community();
    let tarpit = add_tarpit(&mut community);
    advertise(&mut community, 1, &[&tarpit, "nowhere", "1"]);
    community.net.stop(bot(2));
    community.submit_proposal(0, amendment(0));
    community.run(32 * SECOND);
    assert_eq!(consensus_links(&community, 0, 1), 1);
}

#[test]
fn replayed_head_does_not_replace_the_stored_addresses_after_a_restart() {
    let mut community = community();
    advertise(&mut community, 2, &["outdated"]);
    let info = community.node(2).heads().info(&id(2));
    let info = info.expect("the bot has info").to_bytes().expect("it fits");
    let replay = [relayed_head(&community, 2, 0), HeadMessage::Info(info)];
    advertise(&mut community, 2, &["2"]);

    // The restarted attacker has forgotten the newer HEAD, and is the only peer of bot 1.
    community.net.partition(&[&[bot(1), bot(ATTACKER)]]);
    community.net.restart(bot(ATTACKER));
    community.restart(1);
    community.net.dial(bot(ATTACKER), bot(1));
    community.run(SECOND);
    for message in replay {
        send_head_message(&mut community, &message);
    }
    let info = community.node(1).heads().info(&id(2));
    assert_eq!(info.expect("the replay worked").endpoints, ["outdated"]);

    // Nothing but its stored addresses leads bot 1 to bot 2, which knows no address at all.
    for index in [0, 1, 2, ATTACKER] {
        community.net.crash(bot(index));
    }
    community.net.heal();
    forget_addresses(&mut community, 1);
    forget_addresses(&mut community, 2);
    community.net.erase_items(bot(2), b"voters/");
    community.restart(1);
    community.restart(2);
    community.wait(11 * MINUTE, |community| {
        consensus_links(community, 1, 2) == 1
    });
}

#[test]
fn voter_that_was_demoted_while_offline_learns_of_it_when_its_consensus_link_is_refused() {
    let mut community = Community::new(4);
    community.net.stop(bot(3));
    let demotion = community.propose(0, admission(3, MemberRole::Learner));
    community.vote(&[1, 2], demotion, Choice::Yes);
    community.wait_for_status(MINUTE, &HONEST, 3, Some(MemberStatus::Learner));
    // Without address books, no member link can bring the news.
    forget_addresses(&mut community, 3);
    for index in HONEST {
        community.net.crash(bot(index));
        forget_addresses(&mut community, index);
        community.restart(index);
    }
    community.restart(3);
    community.wait_for_status(11 * MINUTE, &[3], 3, Some(MemberStatus::Learner));
}
