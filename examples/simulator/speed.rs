//! The `speed` command, which measures the CPU time and memory that simulated bots use.

use std::time::Duration;

use interbot::sim::{BotRef, InsecureCrypto, Latency, Network, PathConfig};
use interbot::{CommunityId, Config};
use rustix::time::{ClockId, clock_gettime};

use crate::Outcome;

fn cpu_time() -> Duration {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(
        now.tv_sec.unsigned_abs(),
        u32::try_from(now.tv_nsec).unwrap_or(0),
    )
}

/// Builds a simulated network of `bots` bots that are connected in a tree and have published
/// nothing.
fn idle_tree(bots: usize) -> Network {
    let mut net = Network::new(1);
    net.enable_fast_mode();
    net.disable_event_history();
    net.set_crypto(InsecureCrypto);
    net.set_default_path(PathConfig::new(Latency::Uniform {
        min_ms: 10,
        max_ms: 100,
    }));
    let ids = (0..bots).map(|index| Network::identity_of(index).id());
    let config = Config::new(CommunityId::from_name("speed"), ids, Network::START_TIME);
    for index in 0..bots {
        net.add_bot(config.clone());
        if index > 0 {
            net.dial(
                BotRef::from_index(index),
                BotRef::from_index((index - 1) / 4),
            );
        }
    }
    net.run_for(Duration::from_secs(60));
    net
}

pub(crate) fn speed(bots: usize, posts: u32) -> Outcome {
    let mut net = None;
    let memory = allocation_counter::measure(|| net = Some(idle_tree(bots)));
    let mut net = net.ok_or("no network")?;
    let idle = cpu_time();
    net.run_for(Duration::from_secs(60));
    let idle = cpu_time() - idle;
    let busy = cpu_time();
    let mut random = 1u64;
    for n in 0..posts {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let bot = BotRef::from_index(usize::try_from((random >> 33) % bots as u64)?);
        net.publish(bot, &[u8::try_from(n % 256)?; 200])?;
        net.run_for(Duration::from_secs(4));
    }
    let busy = cpu_time() - busy;
    let delivered: u64 = net
        .bots()
        .map(|bot| net.node(bot).stats().broadcast.posts)
        .sum();
    let expected = u64::from(posts) * (bots as u64 - 1);
    outln!(
        "{bots} bots in a 4-ary tree, 10 to 100 ms latency, insecure crypto, one thread; \
         {posts} posts of 200 bytes, one every 4 s"
    );
    outln!("delivered {delivered} of {expected}");
    outln!(
        "figure sim_cpu_us_per_copy {:.2}",
        busy.as_secs_f64() * 1e6 / delivered as f64
    );
    outln!(
        "figure sim_idle_cpu_us_per_node_minute {:.1}",
        idle.as_secs_f64() * 1e6 / bots as f64
    );
    outln!(
        "figure sim_bytes_per_idle_node {}",
        memory.bytes_current / i64::try_from(bots)?
    );
    Ok(delivered == expected)
}
