//! The overlay of whole communities: convergence, hub mode, and what one malicious member can do.

use std::time::Duration;

use interbot::api::{self, Choice, Json, MemberRole, ProposedChange};
use interbot::prelude::*;
use interbot::sim::{AddressRoute, Attack, BotRef, Network, Sim};

use crate::TREE_BODY;
use crate::sim_faults::{numbered, running};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Opens a community in which each bot knows the address of one other bot at first.
fn community(seed: u64, count: usize, attack: Option<Attack>) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    net.enable_fast_mode();
    let attack = |index| attack.filter(|_| index == count - 1);
    let bots = net.open_fixed_with("test", count, attack, |options| {
        let index: usize = options.name[3..].parse().expect("the name has an index");
        let contact = (index > 0).then_some(index / 2);
        let peer = contact.map(|contact| (Network::identity_of(contact).id(), contact.to_string()));
        options.peers.extend(peer);
    });
    (net, bots)
}

fn write(net: &mut Network, bot: BotRef, key: impl ToString) {
    let put = api::Put::new("facts", key.to_string(), Json::from_raw("1"));
    net.call(bot, put).expect("the bot can write");
}

fn data(net: &mut Network, bot: BotRef) -> api::SyncStatus {
    let status = net.call(bot, api::GetStatus::new());
    status.expect("the bot is running").data
}

/// Lets `count` honest bots write during churn and a partition, beside one that carries out
/// `attack` and dials all of them.
fn converge(seed: u64, count: usize, attack: Attack) {
    let context = format!("seed {seed}, {count} bots, {attack:?}");
    let (mut net, mut bots) = community(seed, count + 1, Some(attack));
    let attacker = bots.pop().expect("there is an attacker");
    for &bot in &bots {
        net.dial(attacker, bot);
    }
    net.run_for(30 * SECOND);

    for round in 0..3 {
        if round == 1 {
            net.partition(&[&bots[..count / 2]]);
        }
        let victims: Vec<BotRef> = bots.iter().copied().skip(round).step_by(5).collect();
        for &victim in &victims {
            net.crash(victim);
        }
        net.run_for(20 * SECOND);
        for &victim in &victims {
            if round == 0 {
                net.change_address(victim);
            }
            net.restart(victim);
        }
        write(&mut net, bots[0], format!("first {round}"));
        write(&mut net, bots[count - 1], format!("last {round}"));
        net.run_for(20 * SECOND);
    }
    net.heal();
    net.run_for(90 * SECOND);

    net.publish(bots[0], TREE_BODY);
    net.run_for(5 * SECOND);
    let root = data(&mut net, bots[0]).root;
    for &bot in &bots {
        let context = format!("bot {}, {context}", bot.index());
        assert_eq!(data(&mut net, bot).entries, 6, "{context}");
        assert_eq!(data(&mut net, bot).root, root, "{context}");
        let posts = net.delivered_posts(bot);
        let has_post = posts.iter().any(|post| post.body.as_bytes() == TREE_BODY);
        assert!(has_post || bot == bots[0], "{context}");
    }
}

#[test]
fn honest_bots_converge_despite_churn_a_partition_and_a_malicious_member() {
    let attacks = [
        Attack::SelectiveForwarder { drops_one_in: 1 },
        Attack::DataReplayer,
        Attack::HeadForger,
    ];
    for (seed, count) in (0..).zip([2, 3, 4, 6, 12, 20]) {
        for attack in attacks {
            converge(seed, count, attack);
        }
    }
}

#[test]
#[ignore = "takes a minute"]
fn communities_of_up_to_100_bots_converge() {
    for (seed, count) in (0..).zip([30, 50, 100]) {
        converge(seed, count, Attack::DataReplayer);
    }
}

#[test]
#[ignore = "takes minutes"]
fn community_of_300_bots_converges() {
    converge(1, 300, Attack::SelectiveForwarder { drops_one_in: 1 });
}

#[test]
fn children_link_only_with_their_parent_while_it_can_be_reached() {
    let mut net = Network::new(1);
    let hub = Network::identity_of(0).id();
    let bots = net.open_fixed("test", 8, move |options| {
        if options.name != "bot0" {
            options.parent = Some(hub);
            options.peers.push((hub, "0".into()));
        }
    });
    for round in 1..=2 {
        net.run_for(20 * MINUTE);
        for &child in &bots[1..] {
            assert_eq!(net.peers(child), [hub]);
        }
        write(&mut net, bots[1], format!("through the hub {round}"));
        net.run_for(SECOND);
        assert_eq!(data(&mut net, bots[7]).entries, 2 * round - 1);

        net.crash(bots[0]);
        net.run_for(5 * SECOND);
        write(&mut net, bots[1], format!("around the hub {round}"));
        net.run_for(SECOND);
        assert_eq!(data(&mut net, bots[7]).entries, 2 * round);
        net.restart(bots[0]);
    }
}

#[test]
fn hub_mode_with_several_levels_is_a_tree_also_after_a_crash() {
    let parent = |index: usize| index.saturating_sub(1) / 2;
    let mut net = Network::new(1);
    net.enable_fast_mode();
    let bots = net.open_fixed("test", 9, move |options| {
        let index: usize = options.name[3..].parse().expect("the name has an index");
        let id = Network::identity_of(parent(index)).id();
        options.parent = Some(id);
        options
            .peers
            .extend((index > 0).then(|| (id, parent(index).to_string())));
    });
    for (round, &victim) in (1..).zip(&bots[..3]) {
        net.run_for(20 * MINUTE);
        for &child in &bots[1..] {
            assert!(
                net.peers(child)
                    .contains(&net.id(bots[parent(child.index())]))
            );
        }
        let link_ends: usize = bots.iter().map(|bot| net.peers(*bot).len()).sum();
        assert_eq!(link_ends, 2 * (bots.len() - 1), "round {round}");

        net.crash(victim);
        net.run_for(MINUTE);
        write(&mut net, bots[8], round);
        net.run_for(SECOND);
        assert_eq!(data(&mut net, bots[6]).entries, round);
        net.restart(victim);
    }
}

#[test]
fn only_listener_accepts_a_link_from_every_member() {
    let mut net = Network::new(1);
    net.enable_fast_mode();
    let bots = net.open_fixed("test", 60, |options| {
        if options.name != "bot0" {
            options.addresses.clear();
            options.peers = vec![(Network::identity_of(0).id(), "0".into())];
        }
    });
    net.run_for(SECOND);
    assert_eq!(net.peers(bots[0]).len(), 59);
}

#[test]
fn bots_behind_nats_find_the_only_reachable_member_after_any_restart() {
    let mut net = Network::new(1);
    net.enable_fast_mode();
    for index in 1..16 {
        net.set_route(index.to_string(), AddressRoute::Unreachable);
    }
    let server = net.open_founders(api::Rules::default(), 1, |_| {})[0];
    let mut homes = Vec::new();
    for _ in 1..16 {
        let invitation = net.call(server, api::Invite::default());
        homes.push(net.open_joining(invitation.expect("the server can invite"), |_| {}));
        net.run_for(5 * SECOND);
    }
    for &bot in &homes {
        net.stop(bot);
        net.run_for(SECOND);
        net.restart(bot);
        net.run_for(3 * SECOND);
        assert_eq!(net.peers(bot), [net.id(server)]);
        assert!(net.dials(bot).len() <= 15);
    }
    net.stop(server);
    net.run_for(5 * MINUTE);
    net.restart(server);
    net.run_for(31 * SECOND);
    assert_eq!(net.peers(server).len(), 15);
}

#[test]
fn member_that_stays_unreachable_is_reported_once() {
    let (mut net, bots) = community(1, 2, None);
    net.run_for(2 * MINUTE);
    net.crash(bots[1]);
    net.run_for(10 * MINUTE);
    let events = net.delivered(bots[0]).iter();
    let reasons: Vec<&str> = events
        .filter_map(|delivered| match &delivered.event {
            api::Event::LinkDown { reason, .. } => Some(&**reason),
            _ => None,
        })
        .collect();
    assert_eq!(reasons, ["disconnected", "unreachable"]);
}

/// Returns the time until `condition` holds for all running bots.
async fn time_until(sim: &Sim, condition: impl AsyncFn(&Bot) -> bool) -> Duration {
    let started = sim.now();
    for bot in running(sim) {
        while !condition(&bot).await {
            assert!(sim.now() < started + 10 * MINUTE, "timeout");
            sim.sleep(SECOND / 50).await;
        }
    }
    sim.now().since(started)
}

/// Lets all running bots vote for `change`, and returns the time until all have executed it.
async fn pass(sim: &Sim, number: u64, change: ProposedChange) -> Duration {
    let (started, voters) = (sim.now(), running(sim));
    voters[0].propose(change, "").detach();
    time_until(sim, async |bot| bot.proposal(number).await.is_ok()).await;
    for voter in &voters[1..] {
        voter.vote(number, Choice::Yes).detach();
    }
    let is_decided = async |bot: &Bot| bot.proposals().await.is_ok_and(|open| open.is_empty());
    time_until(sim, is_decided).await;
    sim.now().since(started)
}

/// Asserts that a learner that has linked with everybody and kept up `attack` for `duration` delays
/// neither writes nor the vote on its removal.
fn learner_delays_nothing<const N: usize>(attack: Attack, duration: Duration) {
    Sim::run(1, async |sim| {
        let bots = numbered::<N>(&sim, true).await;
        let (member, role) = (bots[0].id().to_string(), MemberRole::Learner);
        sim.crash(&bots[0]);
        let demotion = ProposedChange::set_role(member.clone(), role, None);
        pass(&sim, 1, demotion).await;
        sim.corrupt(&bots[0], attack);
        sim.with_network(|net| {
            for bot in net.bots().skip(1) {
                net.dial(BotRef::from_index(0), bot);
            }
        });
        sim.sleep(duration).await;

        for author in &bots[1..] {
            let key = author.id().to_string();
            author.map("facts").put(&key, &1).await.expect("it fits");
            let has_key = async |bot: &Bot| bot.map::<u8>("facts").get(&key).await == Ok(Some(1));
            let delay = time_until(&sim, has_key).await;
            assert!(delay < SECOND / 5, "{attack:?}: a write took {delay:?}");
        }
        let cutoff_at = None;
        let delay = pass(&sim, 2, ProposedChange::remove(member, cutoff_at)).await;
        assert!(delay < 5 * SECOND, "{attack:?}: the vote took {delay:?}");
        for bot in &bots[1..] {
            assert_eq!(
                bot.status().await.map(|status| status.members),
                Ok(N as u64 - 1)
            );
        }
    });
}

#[test]
fn one_learner_cannot_cut_the_links_between_honest_bots() {
    learner_delays_nothing::<5>(Attack::DataReplayer, 60 * MINUTE);
    learner_delays_nothing::<12>(Attack::DataReplayer, 20 * MINUTE);
}

#[test]
fn learner_that_withholds_posts_and_heads_delays_neither_writes_nor_its_removal() {
    learner_delays_nothing::<8>(Attack::SelectiveForwarder { drops_one_in: 1 }, 15 * MINUTE);
}

#[test]
fn learner_that_floods_delays_neither_writes_nor_its_removal() {
    let posts_per_second = 1_500;
    learner_delays_nothing::<5>(Attack::Flooder { posts_per_second }, 5 * SECOND);
}

#[test]
fn member_that_hides_heads_and_posts_keeps_none_from_the_others() {
    let attack = Attack::SelectiveForwarder { drops_one_in: 1 };
    let (mut net, mut bots) = community(1, 13, Some(attack));
    let attacker = bots.pop().expect("there is an attacker");
    for &bot in &bots {
        net.dial(attacker, bot);
    }
    net.run_for(30 * MINUTE);
    for (count, &author) in bots.iter().enumerate() {
        net.publish(author, if count % 2 == 0 { TREE_BODY } else { b"0" });
        net.run_for(SECOND);
        for (index, &bot) in bots.iter().enumerate() {
            let expected = count + usize::from(index > count);
            assert_eq!(net.delivered_posts(bot).len(), expected);
        }
        let status = net.call(author, api::GetStatus::new());
        assert_eq!(status.expect("the bot is running").online_members, 13);
    }
}

#[test]
fn founders_without_addresses_commit_their_first_block_at_once() {
    for count in 2..=7 {
        let mut net = Network::new(1);
        // Each founder is given the addresses of those before it, and advertises none.
        let bots = net.open_founders(api::Rules::default(), count, |options| {
            let index: usize = options.addresses[0].parse().expect("it is the index");
            let peer = |index: usize| (Network::identity_of(index).id(), index.to_string());
            options.peers = (0..index).map(peer).collect();
            options.addresses.clear();
        });
        let mut rules = api::Rules::default();
        rules.max_entries += 1;
        let (change, reason) = (ProposedChange::amend(rules), String::new());
        net.request(bots[0], api::Propose::new(change).with_reason(reason));
        net.run_for(SECOND);
        let status = net.call(bots[0], api::GetStatus::new());
        let height = status.expect("the bot is running").height;
        assert!(height > Some(0), "{count} founders");
    }
}

#[test]
fn overlay_merges_within_a_minute_after_long_partition() {
    for (seed, count) in (0..).zip([2, 2, 3, 4, 6, 10, 16, 24]) {
        let mut net = Network::new(seed);
        net.enable_fast_mode();
        let bots = net.open_fixed("test", count, move |options| {
            options.peers = vec![(Network::identity_of(0).id(), "0".into())];
        });
        net.run_for(120 * SECOND);
        net.partition(&[&bots[..count / 2]]);
        net.run_for(1_500 * SECOND);
        net.heal();
        net.publish(bots[0], b"healed");
        net.run_for(60 * SECOND);
        for bot in &bots[1..] {
            assert_eq!(net.posts(*bot).len(), 1, "{count} bots");
        }
    }
}
