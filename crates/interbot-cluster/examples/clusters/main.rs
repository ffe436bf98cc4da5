//! A network of clusters: a relay and 60 bots, each with an address of its own, over real sockets. `cargo run --release -p cluster`
//!
//! It tells what happens, and checks it; the first thing that is not as it should be ends it with an error. Each bot takes an address of
//! 127.0.0.0/8, all of which lead to this machine on Linux. With `--hosts` each has a machine of its own (a network namespace), and the
//! controller does not die: somebody pulls its cable out.

mod host;
mod hosts;
mod liar;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use host::Bot;
use hosts::Hosts;
use interbot::{BotId, CommunityId, Identity};
use interbot_cluster::{ClusterConfig, ClusterEvent, ClusterId};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

type Done<T = ()> = Result<T, Box<dyn Error>>;

const BOTS: usize = 60;
/// Most members of a cluster: four are full with 56 bots.
const FULL: usize = 14;
const LEASE: Duration = Duration::from_secs(2);
const NAMES: [&str; 10] = [
    "ann", "ben", "cleo", "dan", "eve", "finn", "gus", "hana", "ivo", "jo",
];

struct Story {
    start: Instant,
    relay: Bot,
    bots: Vec<Bot>,
    /// The machines in which they run, the relay's first; nothing when all run in this one.
    hosts: Option<Hosts>,
}

impl Story {
    fn tell(&self, text: &str) {
        println!("{:6.2} s  {text}", self.start.elapsed().as_secs_f64());
    }

    /// Waits until something is so. How long it took.
    async fn until(
        &self,
        what: &str,
        most: Duration,
        is_so: impl Fn(&Self) -> bool,
    ) -> Done<Duration> {
        let start = Instant::now();
        while !is_so(self) {
            if start.elapsed() > most {
                return Err(format!("not so after {most:?}: {what}").into());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(start.elapsed())
    }

    fn has_heard(&self, bot: usize, event: &ClusterEvent) -> bool {
        self.bots[bot].view().events.contains(event)
    }

    fn cluster(&self, bot: usize) -> Option<ClusterId> {
        self.bots[bot]
            .view()
            .directory
            .as_ref()
            .map(|directory| directory.cluster)
    }

    /// How many members each cluster has, as all of them say.
    fn sizes(&self) -> BTreeMap<ClusterId, BTreeSet<usize>> {
        let mut sizes: BTreeMap<_, BTreeSet<usize>> = BTreeMap::new();
        for bot in &self.bots {
            if let Some(directory) = &bot.view().directory {
                sizes
                    .entry(directory.cluster)
                    .or_default()
                    .insert(directory.members.len());
            }
        }
        sizes
    }

    fn who(&self, key: &BotId) -> usize {
        self.bots
            .iter()
            .position(|bot| bot.id == *key)
            .expect("a bot of this story")
    }

    /// The controller of a bot's cluster, and the other members.
    fn members(&self, of: usize) -> (usize, Vec<usize>) {
        let view = self.bots[of].view();
        let directory = view.directory.as_ref().expect("it is in a cluster");
        let (controller, keys) = (self.who(&directory.controller), directory.keys());
        (
            controller,
            keys.iter()
                .map(|key| self.who(key))
                .filter(|bot| *bot != controller)
                .collect(),
        )
    }

    fn handle(&self, bot: usize) -> String {
        let view = self.bots[bot].view();
        let directory = view.directory.as_ref().expect("it is in a cluster");
        directory
            .get(&self.bots[bot].id)
            .expect("a member of it")
            .handle()
    }

    /// A bot asks for another one's key, and what it hears.
    async fn ask(&self, asker: usize, of: usize) -> Done<(Option<BotId>, (usize, usize))> {
        let handle = self.handle(of);
        let asked = handle.clone();
        self.bots[asker]
            .tell(move |cluster, now| cluster.ask_key(now, &asked).expect("it has a controller"));
        let answer = |story: &Self| {
            let view = story.bots[asker].view();
            view.events.iter().find_map(|event| match event {
                ClusterEvent::Key {
                    handle: of,
                    key,
                    votes,
                } if *of == handle => Some((*key, *votes)),
                _ => None,
            })
        };
        self.until("there is an answer", Duration::from_secs(15), |story| {
            answer(story).is_some()
        })
        .await?;
        Ok(answer(self).expect("it was there"))
    }

    async fn join(&self, bot: usize) -> Done<bool> {
        self.bots[bot].tell(|cluster, now| cluster.join(now));
        let refused = |story: &Self| story.has_heard(bot, &ClusterEvent::NoRoom);
        self.until("it is in, or refused", Duration::from_secs(10), |story| {
            story.cluster(bot).is_some() || refused(story)
        })
        .await?;
        Ok(!refused(self))
    }

    async fn found(&self, bot: usize) -> Done {
        self.bots[bot].tell(|cluster, now| _ = cluster.found(now));
        self.until("it leads a cluster", LEASE, |story| {
            story.bots[bot].view().acts
        })
        .await?;
        // The relay is to know it.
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

fn check(is_so: bool, what: &str) -> Done {
    if is_so {
        Ok(())
    } else {
        Err(format!("not so: {what}").into())
    }
}

/// A relay and bots without a cluster, each with a key and an address.
async fn begin(hosts: Option<Hosts>) -> Done<Story> {
    let network = CommunityId::from_name("the story of clusters");
    // Two stories at a time are in each other's way nowhere.
    let [one, other, ..] = std::process::id().to_le_bytes();
    let loopback = |number| {
        IpAddr::V4(Ipv4Addr::new(
            127,
            one.max(1),
            other,
            u8::try_from(number + 1).expect("few"),
        ))
    };
    let ip = |number: usize| {
        if hosts.is_some() {
            Hosts::ip(number)
        } else {
            loopback(number)
        }
    };
    let door = |number| hosts.as_ref().map(|hosts| hosts.door(number));
    let key = || -> Done<Identity> {
        let mut seed = [0; 32];
        getrandom::fill(&mut seed)?;
        Ok(Identity::from_seed(seed))
    };
    let start = Instant::now();
    let relay = Bot::start(
        key()?,
        ip(0),
        door(0),
        ClusterConfig::new(network, None, "relay", 0),
    )
    .await?;
    let mut bots = Vec::new();
    for number in 0..BOTS {
        let mut config =
            ClusterConfig::new(network, Some((relay.id, relay.address)), &name(number), 0);
        (config.lease, config.most_members) = (LEASE, FULL);
        bots.push(Bot::start(key()?, ip(number + 1), door(number + 1), config).await?);
    }
    Ok(Story {
        start,
        relay,
        bots,
        hosts,
    })
}

async fn run(hosts: Option<Hosts>) -> Done {
    let story = begin(hosts).await?;
    story.tell(&format!(
        "a relay and {BOTS} bots, each with an address of its own and no cluster"
    ));
    let stranger = if story.hosts.is_none() {
        Some(TcpStream::connect(story.bots[BOTS - 1].address).await?)
    } else {
        None
    };

    for founder in 0..4 {
        check(!story.join(founder).await?, "there is no cluster yet")?;
    }
    for founder in 0..4 {
        story.found(founder).await?;
    }
    story.tell("four asked the relay at once, found no cluster, and opened one each");

    for bot in 4..4 * FULL {
        story.bots[bot].tell(|cluster, now| cluster.join(now));
    }
    let are_full = |story: &Story| {
        let sizes = story.sizes();
        (4..4 * FULL).all(|bot| story.cluster(bot).is_some())
            && sizes.values().all(|sizes| *sizes == [FULL].into())
    };
    let took = story
        .until("all four are full", Duration::from_secs(20), are_full)
        .await?;
    story.tell(&format!(
        "52 more came at once: after {took:.1?} all four have {FULL} members, and each knows all of its own"
    ));

    let late = 4 * FULL;
    check(!story.join(late).await?, "all are full")?;
    story.found(late).await?;
    for bot in late + 1..BOTS {
        check(story.join(bot).await?, "there is room in the fifth")?;
    }
    check(story.sizes().len() == 5, "there are five clusters")?;
    story.tell("one more was refused and opened the fifth cluster, where the last three went");

    let (old, members) = story.members(0);
    match &story.hosts {
        Some(hosts) => hosts.unplug(old + 1)?,
        None => story.bots[old].kill(),
    }
    let leads = |story: &Story| {
        members
            .iter()
            .copied()
            .find(|bot| story.bots[*bot].view().acts)
    };
    let took = story
        .until("another leads", 2 * LEASE, |story| leads(story).is_some())
        .await?;
    let new = leads(&story).expect("it was so");
    let is_known = |story: &Story| members.iter().all(|bot| story.members(*bot).0 == new);
    story.until("all know", LEASE, is_known).await?;
    let what = if story.hosts.is_some() {
        "was cut off"
    } else {
        "died"
    };
    story.tell(&format!(
        "{} {what}, which led the first cluster; its backup leads after {took:.1?}",
        name(old)
    ));
    if let Some(hosts) = &story.hosts {
        check(!story.bots[old].view().acts, "it stopped by itself")?;
        hosts.plug(old + 1)?;
        story
            .until("it is a member again", 4 * LEASE, |story| {
                story.members(old).0 == new
            })
            .await?;
        story.tell(&format!("{} is back, and a member like others", name(old)));
    }

    // Two who neither lead nor are the backup, in clusters of their own.
    let ann = members[members.len() - 1];
    let ben = *story
        .members(1)
        .1
        .last()
        .ok_or("the second cluster has members")?;
    check(
        story.cluster(ann) != story.cluster(ben),
        "they are in two clusters",
    )?;
    let (to_ann, to_ben) = tokio::join!(story.ask(ben, ann), story.ask(ann, ben));
    let ((to_ann, votes), (to_ben, _)) = (to_ann?, to_ben?);
    check(
        to_ann == Some(story.bots[ann].id) && to_ben == Some(story.bots[ben].id),
        "each has the other's key",
    )?;
    let names = [ann, ben].map(|bot| story.handle(bot));
    story.tell(&format!(
        "{} and {} learned each other's key, by {} of {} members",
        names[0], names[1], votes.0, votes.1
    ));
    for (bot, friend) in [(ann, story.bots[ben].id), (ben, story.bots[ann].id)] {
        story.bots[bot]
            .tell(move |cluster, now| cluster.befriend(now, friend).expect("there is room"));
    }
    let friend = story.bots[ben].id;
    story.bots[ann].tell(move |cluster, now| cluster.call(now, friend).expect("a friend"));
    let linked = ClusterEvent::Reached {
        friend,
        is_direct: true,
    };
    let took = story
        .until("they are linked", LEASE, |story| {
            story.has_heard(ann, &linked)
        })
        .await?;
    story.bots[ann]
        .tell(move |cluster, now| cluster.say(now, &friend, b"hello").expect("it is linked"));
    let said = |text: &'static [u8]| ClusterEvent::Text {
        friend: story.bots[ann].id,
        text: text.into(),
    };
    story
        .until("it is heard", LEASE, |story| {
            story.has_heard(ben, &said(b"hello"))
        })
        .await?;
    story.tell(&format!(
        "they are friends, and talk over a link of their own {took:.1?} after the call"
    ));

    let (controller, others) = story.members(2);
    story.bots[controller]
        .lies
        .store(true, std::sync::atomic::Ordering::Relaxed);
    // The next controller hears of the question from its neighbours, and hands it out as it is.
    let (key, _) = story.ask(ann, others[3]).await?;
    check(
        key == Some(story.bots[others[3]].id),
        "the answers come to the asker in the end",
    )?;
    let caught = ClusterEvent::Liar(story.bots[controller].id);
    check(
        others.iter().all(|bot| story.has_heard(*bot, &caught)),
        "all members have the proof",
    )?;
    let is_out = |story: &Story| {
        let view = story.bots[others[0]].view();
        view.directory
            .as_ref()
            .is_some_and(|directory| directory.get(&story.bots[controller].id).is_none())
    };
    story.until("it is put out", 3 * LEASE, is_out).await?;
    story.tell("a controller handed out a false address: its members proved that to each other, and put it out; the next one was honest");

    if let Some(mut stranger) = stranger {
        // Whoever writes to a closed socket is told so, and cannot write again.
        let is_closed = async {
            while stranger.write_all(b"?").await.is_ok() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(LEASE, is_closed)
            .await
            .map_err(|_| "a silent stranger keeps a socket")?;
        story.tell("a stranger that came at the beginning, said nothing and did not hang up, keeps no socket");
    }

    story.relay.kill();
    let before: Vec<usize> = story
        .bots
        .iter()
        .map(|bot| bot.view().events.len())
        .collect();
    tokio::time::sleep(3 * LEASE).await;
    let notice = |(bot, before): (&Bot, &usize)| bot.view().events.len() > *before;
    // Who was put out looks for a place, and finds no relay.
    let noticed = story
        .bots
        .iter()
        .zip(&before)
        .enumerate()
        .filter(|(bot, it)| *bot != controller && notice(*it))
        .count();
    check(noticed == 0, "nothing happens")?;
    check(
        story.bots.iter().filter(|bot| bot.view().acts).count() == 5,
        "five controllers lead",
    )?;
    story.bots[ann].tell(move |cluster, now| {
        cluster
            .say(now, &friend, b"still there?")
            .expect("it is linked")
    });
    story
        .until("it is heard", LEASE, |story| {
            story.has_heard(ben, &said(b"still there?"))
        })
        .await?;
    story.tell("the relay died, and nobody inside noticed");
    Ok(())
}

#[tokio::main]
async fn main() -> Done {
    let hosts = match std::env::args().nth(1).as_deref() {
        None => None,
        Some("--hosts") => Some(Hosts::new(1 + BOTS)?),
        Some(other) => return Err(format!("there is only --hosts, not {other}").into()),
    };
    tokio::select! {
        done = run(hosts) => done,
        _ = tokio::signal::ctrl_c() => Err("interrupted".into()),
    }
}
