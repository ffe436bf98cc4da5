//! An example that runs 60 bots and a bootstrap server (the relay) over real sockets. It
//! demonstrates joining clusters, leader failover and public key lookup.
//!
//! ```sh
//! cargo run --release -p interbot-cluster --example clusters
//! ```
//!
//! Every step is checked, and the first failure ends the program with an error. Each bot uses its
//! own address in 127.0.0.0/8, all of which are local on Linux. With `--hosts`, each bot gets a
//! network namespace, and the controller is partitioned instead of killed.

mod host;
mod namespaces;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use interbot::{BotId, CommunityId, Identity};
use interbot_cluster::{ClusterConfig, ClusterEvent, ClusterId};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use host::Bot;
use namespaces::Namespaces;

type Fallible<T = ()> = Result<T, Box<dyn Error>>;

const BOTS: usize = 60;
/// Maximum number of bots per cluster in this example, so that the first 56 bots fill four
/// clusters.
const CLUSTER_SIZE: usize = 14;
const LEASE: Duration = Duration::from_secs(2);
const NAMES: [&str; 10] = [
    "ann", "ben", "cleo", "dan", "eve", "finn", "gus", "hana", "ivo", "jo",
];

struct Scenario {
    start: Instant,
    relay: Bot,
    bots: Vec<Bot>,
    /// The Linux network namespace of each bot, starting with that of the bootstrap server (the
    /// relay). `None` if all bots use the loopback interface.
    namespaces: Option<Namespaces>,
}

impl Scenario {
    fn report(&self, text: &str) {
        println!("{:6.2} s  {text}", self.start.elapsed().as_secs_f64());
    }

    /// Waits until `condition` holds and returns the elapsed time, or fails after `max`.
    async fn wait_until(
        &self,
        description: &str,
        max: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> Fallible<Duration> {
        let start = Instant::now();
        while !condition(self) {
            if start.elapsed() > max {
                return Err(format!("timed out after {max:?} waiting until {description}").into());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(start.elapsed())
    }

    fn has_event(&self, bot: usize, event: &ClusterEvent) -> bool {
        self.bots[bot].snapshot().events.contains(event)
    }

    fn cluster(&self, bot: usize) -> Option<ClusterId> {
        self.bots[bot]
            .snapshot()
            .directory
            .as_ref()
            .map(|directory| directory.cluster)
    }

    /// Returns, for each cluster, the set of member counts that its members see. The counts differ
    /// while their member lists disagree.
    fn sizes(&self) -> BTreeMap<ClusterId, BTreeSet<usize>> {
        let mut sizes: BTreeMap<_, BTreeSet<usize>> = BTreeMap::new();
        for bot in &self.bots {
            if let Some(directory) = &bot.snapshot().directory {
                sizes
                    .entry(directory.cluster)
                    .or_default()
                    .insert(directory.members.len());
            }
        }
        sizes
    }

    fn index_of(&self, key: &BotId) -> usize {
        self.bots
            .iter()
            .position(|bot| bot.id == *key)
            .expect("the key belongs to one of the bots")
    }

    /// Returns the controller of a bot's cluster, and the other members.
    fn members(&self, subject: usize) -> (usize, Vec<usize>) {
        let snapshot = self.bots[subject].snapshot();
        let directory = snapshot
            .directory
            .as_ref()
            .expect("the bot is in a cluster");
        let (controller, keys) = (self.index_of(&directory.controller), directory.keys());
        (
            controller,
            keys.iter()
                .map(|key| self.index_of(key))
                .filter(|bot| *bot != controller)
                .collect(),
        )
    }

    fn handle(&self, bot: usize) -> String {
        let snapshot = self.bots[bot].snapshot();
        let directory = snapshot
            .directory
            .as_ref()
            .expect("the bot is in a cluster");
        directory
            .get(&self.bots[bot].id)
            .expect("the directory lists the bot")
            .handle()
    }

    /// Looks up a bot's public key by asking the members of its cluster to vote, and returns the
    /// key and the vote counts.
    async fn look_up(
        &self,
        requester: usize,
        subject: usize,
    ) -> Fallible<(Option<BotId>, (usize, usize))> {
        let handle = self.handle(subject);
        let requested = handle.clone();
        self.bots[requester].execute(move |cluster, now| {
            cluster
                .look_up_key(now, &requested)
                .expect("the bot has a controller")
        });
        let result = |scenario: &Self| {
            let snapshot = scenario.bots[requester].snapshot();
            snapshot.events.iter().find_map(|event| match event {
                ClusterEvent::KeyLookupFinished {
                    handle: subject,
                    key,
                    votes,
                } if *subject == handle => Some((*key, *votes)),
                _ => None,
            })
        };
        self.wait_until(
            "the key lookup finishes",
            Duration::from_secs(15),
            |scenario| result(scenario).is_some(),
        )
        .await?;
        Ok(result(self).expect("the lookup has finished"))
    }

    /// Makes a bot join a cluster. Returns `false` if all clusters are full.
    async fn join(&self, bot: usize) -> Fallible<bool> {
        self.bots[bot].execute(|cluster, now| cluster.join(now));
        let refused = |scenario: &Self| scenario.has_event(bot, &ClusterEvent::NoCapacity);
        self.wait_until(
            "the bot has joined or was refused",
            Duration::from_secs(10),
            |scenario| scenario.cluster(bot).is_some() || refused(scenario),
        )
        .await?;
        Ok(!refused(self))
    }

    async fn create_cluster(&self, bot: usize) -> Fallible {
        self.bots[bot].execute(|cluster, now| {
            cluster.create(now).expect("no cluster had capacity");
        });
        self.wait_until("the founder holds a lease", LEASE, |scenario| {
            scenario.bots[bot].snapshot().can_act
        })
        .await?;
        // Give the new controller time to link to the relay.
        tokio::time::sleep(Duration::from_millis(300)).await;
        Ok(())
    }
}

fn name(bot: usize) -> String {
    let (name, round) = (NAMES[bot % NAMES.len()], bot / NAMES.len());
    if round == 0 {
        name.into()
    } else {
        format!("{name}{}", round + 1)
    }
}

fn check(condition: bool, description: &str) -> Fallible {
    if condition {
        Ok(())
    } else {
        Err(format!("check failed: {description}").into())
    }
}

/// Starts the bootstrap server (the relay) and the bots, each with its own key pair and address.
async fn start_bots(namespaces: Option<Namespaces>) -> Fallible<Scenario> {
    let network = CommunityId::from_name("clusters example");
    // Derive the addresses from the process id, so that concurrent runs do not collide.
    let [second, third, ..] = std::process::id().to_le_bytes();
    let loopback = |number| {
        IpAddr::V4(Ipv4Addr::new(
            127,
            second.max(1),
            third,
            u8::try_from(number + 1).expect("there are fewer than 255 bots"),
        ))
    };
    let ip = |number: usize| {
        if namespaces.is_some() {
            Namespaces::ip(number)
        } else {
            loopback(number)
        }
    };
    let namespace_path = |number| {
        namespaces
            .as_ref()
            .map(|namespaces| namespaces.namespace_path(number))
    };
    let key = || -> Fallible<Identity> {
        let mut seed = [0; 32];
        getrandom::fill(&mut seed)?;
        Ok(Identity::from_seed(seed))
    };
    let start = Instant::now();
    let relay = Bot::start(
        key()?,
        ip(0),
        namespace_path(0),
        ClusterConfig::new(network, None, "relay", 0),
    )
    .await?;
    let mut bots = Vec::new();
    for number in 0..BOTS {
        let mut config =
            ClusterConfig::new(network, Some((relay.id, relay.address)), &name(number), 0);
        (config.lease, config.max_members) = (LEASE, CLUSTER_SIZE);
        bots.push(Bot::start(key()?, ip(number + 1), namespace_path(number + 1), config).await?);
    }
    Ok(Scenario {
        start,
        relay,
        bots,
        namespaces,
    })
}

async fn run(namespaces: Option<Namespaces>) -> Fallible {
    let scenario = start_bots(namespaces).await?;
    scenario.report(&format!(
        "started a relay and {BOTS} bots, each with its own IP address"
    ));
    let idle_connection = if scenario.namespaces.is_none() {
        Some(TcpStream::connect(scenario.bots[BOTS - 1].address).await?)
    } else {
        None
    };

    for founder in 0..4 {
        check(!scenario.join(founder).await?, "there is no cluster yet")?;
    }
    for founder in 0..4 {
        scenario.create_cluster(founder).await?;
    }
    scenario.report("4 bots found no cluster at the relay, and created one each");

    for bot in 4..4 * CLUSTER_SIZE {
        scenario.bots[bot].execute(|cluster, now| cluster.join(now));
    }
    let are_full = |scenario: &Scenario| {
        let sizes = scenario.sizes();
        (4..4 * CLUSTER_SIZE).all(|bot| scenario.cluster(bot).is_some())
            && sizes.values().all(|sizes| *sizes == [CLUSTER_SIZE].into())
    };
    let elapsed = scenario
        .wait_until(
            "all four clusters are full",
            Duration::from_secs(60),
            are_full,
        )
        .await?;
    scenario.report(&format!(
        "52 bots joined concurrently; all 4 clusters had {CLUSTER_SIZE} members after {elapsed:.1?}"
    ));

    let late = 4 * CLUSTER_SIZE;
    check(!scenario.join(late).await?, "no cluster has capacity")?;
    scenario.create_cluster(late).await?;
    for bot in late + 1..BOTS {
        check(scenario.join(bot).await?, "the fifth cluster has capacity")?;
    }
    check(scenario.sizes().len() == 5, "there are five clusters")?;
    scenario.report("1 bot found no capacity and created a fifth cluster; the last 3 joined it");

    let (old, members) = scenario.members(0);
    match &scenario.namespaces {
        Some(namespaces) => namespaces.isolate(old + 1)?,
        None => scenario.bots[old].kill(),
    }
    let lease_holder = |scenario: &Scenario| {
        members
            .iter()
            .copied()
            .find(|bot| scenario.bots[*bot].snapshot().can_act)
    };
    let elapsed = scenario
        .wait_until("another member holds the lease", 2 * LEASE, |scenario| {
            lease_holder(scenario).is_some()
        })
        .await?;
    let new = lease_holder(&scenario).expect("a member holds the lease");
    let is_known = |scenario: &Scenario| members.iter().all(|bot| scenario.members(*bot).0 == new);
    scenario
        .wait_until("all members follow the new controller", LEASE, is_known)
        .await?;
    let description = if scenario.namespaces.is_some() {
        "was partitioned"
    } else {
        "crashed"
    };
    scenario.report(&format!(
        "controller {} {description}; its backup took over after {elapsed:.1?}",
        name(old)
    ));
    if let Some(namespaces) = &scenario.namespaces {
        check(
            !scenario.bots[old].snapshot().can_act,
            "the partitioned controller has lost its lease",
        )?;
        namespaces.reconnect(old + 1)?;
        scenario
            .wait_until(
                "the old controller follows the new one",
                4 * LEASE,
                |scenario| scenario.members(old).0 == new,
            )
            .await?;
        scenario.report(&format!("{} reconnected as an ordinary member", name(old)));
    }

    // Pick two ordinary members of different clusters.
    let ann = members[members.len() - 1];
    let ben = *scenario
        .members(1)
        .1
        .last()
        .ok_or("the second cluster has no ordinary member")?;
    check(
        scenario.cluster(ann) != scenario.cluster(ben),
        "the two bots are in different clusters",
    )?;
    let (to_ann, to_ben) = tokio::join!(scenario.look_up(ben, ann), scenario.look_up(ann, ben));
    let ((to_ann, votes), (to_ben, _)) = (to_ann?, to_ben?);
    check(
        to_ann == Some(scenario.bots[ann].id) && to_ben == Some(scenario.bots[ben].id),
        "both lookups return the correct key",
    )?;
    let names = [ann, ben].map(|bot| scenario.handle(bot));
    scenario.report(&format!(
        "{} and {} looked up each other's keys ({} of {} members confirmed)",
        names[0], names[1], votes.0, votes.1
    ));
    for (bot, friend) in [(ann, scenario.bots[ben].id), (ben, scenario.bots[ann].id)] {
        scenario.bots[bot].execute(move |cluster, now| {
            cluster
                .add_friend(now, friend)
                .expect("the friend list is not full")
        });
    }
    let friend = scenario.bots[ben].id;
    scenario.bots[ann]
        .execute(move |cluster, now| cluster.call(now, friend).expect("the callee is a friend"));
    let linked = ClusterEvent::FriendConnected {
        friend,
        is_direct: true,
    };
    let elapsed = scenario
        .wait_until("the friends have a direct link", LEASE, |scenario| {
            scenario.has_event(ann, &linked)
        })
        .await?;
    scenario.bots[ann].execute(move |cluster, now| {
        cluster
            .send_text(now, &friend, b"hello")
            .expect("the friends are connected")
    });
    let text_event = |text: &'static [u8]| ClusterEvent::Text {
        friend: scenario.bots[ann].id,
        text: text.into(),
    };
    scenario
        .wait_until("the text is delivered", LEASE, |scenario| {
            scenario.has_event(ben, &text_event(b"hello"))
        })
        .await?;
    scenario.report(&format!(
        "they became friends, and had a direct link {elapsed:.1?} after the call"
    ));

    if let Some(mut idle_connection) = idle_connection {
        // A write fails once the peer has closed the socket.
        let is_closed = async {
            while idle_connection.write_all(b"?").await.is_ok() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(LEASE, is_closed)
            .await
            .map_err(|_| "an idle unauthenticated connection is still open")?;
        scenario.report("an unauthenticated connection that stayed idle has been closed");
    }

    scenario.relay.kill();
    let before: Vec<usize> = scenario
        .bots
        .iter()
        .map(|bot| bot.snapshot().events.len())
        .collect();
    tokio::time::sleep(3 * LEASE).await;
    let is_undisturbed =
        (0..BOTS).all(|bot| scenario.bots[bot].snapshot().events.len() == before[bot]);
    check(is_undisturbed, "the loss of the relay causes no events")?;
    check(
        scenario
            .bots
            .iter()
            .filter(|bot| bot.snapshot().can_act)
            .count()
            == 5,
        "five controllers hold a lease",
    )?;
    scenario.bots[ann].execute(move |cluster, now| {
        cluster
            .send_text(now, &friend, b"still there?")
            .expect("the friends are connected")
    });
    scenario
        .wait_until("the text is delivered", LEASE, |scenario| {
            scenario.has_event(ben, &text_event(b"still there?"))
        })
        .await?;
    scenario.report("the relay crashed, and no member was affected");
    Ok(())
}

#[tokio::main]
async fn main() -> Fallible {
    let namespaces = match std::env::args().nth(1).as_deref() {
        None => None,
        Some("--hosts") => Some(Namespaces::new(1 + BOTS)?),
        Some(other) => return Err(format!("unknown argument {other}; expected --hosts").into()),
    };
    tokio::select! {
        result = run(namespaces) => result,
        _ = tokio::signal::ctrl_c() => Err("interrupted".into()),
    }
}
