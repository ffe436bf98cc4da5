//! Attacks on the links between honest voters, by a malicious voter that takes no part in
//! consensus (N-1, M-60). Every block needs all three honest voters.

use interbot::internal::protocol::heads::{HeadMessage, RawHead, RelayedHead};
use interbot::sim::PathConfig;

use super::*;

const ATTACKER: usize = 3;
const HONEST: [usize; 3] = [0, 1, 2];

fn community() -> Community {
    Community::with(4, Some(ATTACKER), None)
}

/// Lets the voter `author` make a proposal, and repeats `attack` until all honest bots have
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

/// Erases the addresses that the owner has given to a bot that is down.
fn forget_addresses(community: &mut Community, index: usize) {
    let net = &mut community.net;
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
fn voters_commit_while_posts_overflow_their_slow_links() {
    // The first message in each direction waits for about 200 KiB of the flood.
    commit_during_flood(10_000, 2 * MINUTE);
    commit_during_flood(30_000, 30 * SECOND);
}

fn commit_during_flood(bytes_per_second: u32, limit: Duration) {
    let mut community = community();
    let mut slow = PathConfig::default();
    slow.bytes_per_second = Some(bytes_per_second);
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
    commit_despite(&mut community, 0, limit, attack);
}

#[test]
fn restarted_voters_dial_the_signed_addresses() {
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

/// Returns the HEAD of a bot without bot info or posts, built from the layout in the manual.
fn follower_head(community: &Community, author: usize, seq: u32, tip: Checkpoint) -> RelayedHead {
    let body = [
        &id(author).as_bytes()[..],
        &(Network::START_TIME.0 << 22).to_be_bytes(),
        &seq.to_be_bytes(),
        &(tip.height as u32).to_be_bytes(),
        &tip.id.0[..8],
        &[0; 16],
        &((community.wall_clock().0 / 1000) as u32).to_be_bytes(),
        &[0; 9],
    ]
    .concat();
    let community = community.ledger(0).genesis().community();
    let signed = [&b"interbot head 1\0"[..], community.as_bytes(), &body].concat();
    let signature = Network::identity_of(author)
        .signer(&InsecureCrypto)
        .sign(&signed);
    let head = [&body[..], &signature].concat().try_into();
    let head = RawHead(head.expect("the length is that of a HEAD"));
    RelayedHead {
        hops: 1,
        age: 0,
        head,
    }
}

/// P-22. No honest voter has a link with either learner.
#[test]
fn follower_whose_heads_refer_to_the_ledger_is_not_proposed_for_removal() {
    let (mut community, follower, stray) = (community(), 4, 5);
    for learner in [follower, stray] {
        community.pass(&HONEST, admission(learner, MemberRole::Learner));
    }
    let end = community.net.now() + 4 * WEEK + DAY;
    let mut seq = 0;
    while community.net.now() < end {
        seq += 1;
        let tip = community.ledger(0).tip();
        let mut unknown = tip;
        unknown.id.0[0] ^= 1;
        let heads = [(follower, tip), (stray, unknown)]
            .map(|(author, tip)| follower_head(&community, author, seq, tip));
        send_head_message(&mut community, &HeadMessage::Heads(heads.into()));
        community.run(MINUTE);
        community.fast_forward(2 * HOUR);
    }
    let proposals = community.state(0).proposals();
    let mut subjects: Vec<_> = proposals.map(|it| it.change.subject()).collect();
    subjects.dedup();
    assert_eq!(subjects, [Some(id(stray))]);
}

#[test]
fn voter_whose_head_arrives_with_an_overstated_age_is_reachable() {
    let mut community = community();
    let reachable = |community: &Community| community.health(0).reachable.len();
    community.net.partition(&[&[bot(1)]]);
    community.run(15 * MINUTE);
    let before = reachable(&community);
    let message = relayed_head(&community, 1, u32::MAX);
    send_head_message(&mut community, &message);
    assert_eq!(reachable(&community), before + 1);
}

/// Makes the bot `index` sign `addresses`.
fn advertise(community: &mut Community, index: usize, addresses: &[&str]) {
    let addresses = addresses.iter().map(|address| (*address).into()).collect();
    community.submit(index, api::SetAddresses::new(addresses));
    community.run(10 * SECOND);
}

#[test]
fn member_that_advertises_false_addresses_does_not_delay_the_links_of_others() {
    let mut community = community();
    let tarpit = add_tarpit(&mut community);
    let addresses = vec![tarpit, "nowhere".into(), "0".into()];
    let lie = move |options: &mut Options| options.addresses.clone_from(&addresses);
    community.net.reconfigure(bot(ATTACKER), lie);
    community.net.restart(bot(ATTACKER));
    community.net.dial(bot(ATTACKER), bot(0));
    community.run(10 * SECOND);
    community.net.crash(bot(ATTACKER));
    for index in HONEST {
        let info = community.node(index).heads().info(&id(ATTACKER));
        assert_eq!(info.expect("the lie has arrived").endpoints.len(), 3);
        community.restart(index);
    }
    community.run(2 * SECOND);
    for index in HONEST {
        assert_eq!(community.net.peers(bot(index)).len(), 2);
    }
    commit_despite(&mut community, 0, 15 * SECOND, |community| {
        community.run(SECOND)
    });
}

#[test]
fn replayed_head_does_not_replace_the_stored_addresses_after_a_restart() {
    let mut community = community();
    advertise(&mut community, 2, &["outdated"]);
    let info = community.node(2).heads().info(&id(2));
    let info = info.expect("the bot has info").encoded().into();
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
    community.net.erase_items(bot(2), b"addresses/");
    community.restart(1);
    community.restart(2);
    community.wait(SECOND, |community| community.net.peers(bot(1)) == [id(2)]);
}
