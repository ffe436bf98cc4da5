//! How to test an application in the simulator: a factoid bot under crashes and partitions.

use interbot::data::Value;
use interbot::sim::{App, ChatWorkload, Network, Scenario};
use interbot::{Instant, Namespace, Node, Quota, UnixMillis};

const FACTS: Namespace = Namespace::map("facts");

/// An example chat bot that stores a fact when it receives `learn tea = hot`, and replies with that
/// fact to `what tea`.
#[derive(Default)]
struct Factoids {
    /// The keys of the facts that the bot has written but that are not durable yet.
    unconfirmed: Vec<String>,
}

impl App for Factoids {
    fn handle_text(&mut self, node: &mut Node, now: Instant, text: &str) -> Option<String> {
        if let Some(key) = text.strip_prefix("what ") {
            return lookup(node, key);
        }
        let (key, fact) = text.strip_prefix("learn ")?.split_once(" = ")?;
        if let Err(error) = node.put(now, FACTS, key, fact.to_owned(), None) {
            return Some(error.to_string());
        }
        // Do not confirm yet: a crash could still lose the write.
        self.unconfirmed.push(key.to_owned());
        None
    }

    fn handle_durable(&mut self, _: &mut Node, _: Instant) -> Option<String> {
        if self.unconfirmed.is_empty() {
            return None;
        }
        let keys = std::mem::take(&mut self.unconfirmed);
        Some(format!("learned {}", keys.join(" ")))
    }
}

fn lookup(node: &Node, key: &str) -> Option<String> {
    // The time only matters for entries that expire, and these facts do not.
    let entry = node.data()?.get(UnixMillis(0), FACTS, None, key)?;
    let Value::Inline(fact) = entry.value else {
        return None;
    };
    Some(String::from_utf8_lossy(&fact).into_owned())
}

/// Checks that every simulated bot can recall each fact that any bot has confirmed as stored.
fn confirmed_facts_reach_all_bots(net: &mut Network) -> Result<(), String> {
    let confirmed: Vec<String> = net
        .bots()
        .flat_map(|bot| net.replies(bot))
        .filter_map(|(_, reply)| reply.strip_prefix("learned "))
        .flat_map(|keys| keys.split(' ').map(String::from))
        .collect();
    for key in confirmed {
        for bot in net.bots() {
            if net.send_text(bot, &format!("what {key}")).is_none() {
                return Err(format!("bot {} lacks confirmed fact {key}", bot.index()));
            }
        }
    }
    Ok(())
}

#[test]
fn confirmed_facts_survive_crashes_and_partitions() -> Result<(), Box<dyn std::error::Error>> {
    let messages = (0..20).map(|n| format!("learn key{n} = {n}"));

    let mut scenario = Scenario::new(5);
    scenario.data = Some(Quota::default());
    scenario.chat = Some(ChatWorkload::new(20, messages));
    scenario.faults.crashes = 10;
    scenario.faults.partitions = 3;

    let seeds = 1..=20;
    scenario.test_app(
        seeds,
        |_| Factoids::default(),
        confirmed_facts_reach_all_bots,
    )?;
    Ok(())
}
