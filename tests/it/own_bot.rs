//! A bot that learns facts, tested under crashes and partitions.

use interbot::protocol::data::{MergePolicy, Quota, Value};
use interbot::sim::{App, ChatWorkload, Counterexample, Faults, Network, Scenario};
use interbot::{Instant, Namespaces, Node, UnixMillis};

/// Learns from "learn tea = hot", and answers "what tea".
#[derive(Default)]
struct Factoids {
    /// Keys of facts that a power cut could still take away.
    unconfirmed: Vec<String>,
}

impl App for Factoids {
    fn handle_text(&mut self, node: &mut Node, now: Instant, text: &str) -> Option<String> {
        if let Some(key) = text.strip_prefix("what ") {
            let Value::Inline(fact) = node.data()?.get(UnixMillis(0), "facts", None, key)?.value
            else {
                return None;
            };
            return Some(String::from_utf8_lossy(&fact).into());
        }
        let (key, fact) = text.strip_prefix("learn ")?.split_once(" = ")?;
        if let Err(error) = node.put(now, "facts", key, fact.to_owned(), None) {
            return Some(error.to_string());
        }
        self.unconfirmed.push(key.into());
        None
    }

    fn handle_durable(&mut self, _: &mut Node, _: Instant) -> Option<String> {
        let learned = std::mem::take(&mut self.unconfirmed);
        (!learned.is_empty()).then(|| format!("learned {}", learned.join(" ")))
    }
}

/// What one bot said that it learned, every bot knows in the end.
fn confirmed_facts_reach_all_bots(net: &mut Network) -> Result<(), String> {
    let bots: Vec<_> = net.bots().collect();
    let replies: Vec<String> = bots
        .iter()
        .flat_map(|bot| net.replies(*bot))
        .map(|(_, text)| text.clone())
        .collect();
    for key in replies
        .iter()
        .filter_map(|text| text.strip_prefix("learned "))
        .flat_map(|keys| keys.split(' '))
    {
        if let Some(bot) = bots
            .iter()
            .find(|bot| net.send_text(**bot, &format!("what {key}")).is_none())
        {
            return Err(format!(
                "{key} was learned, and bot {} does not know it",
                bot.index()
            ));
        }
    }
    Ok(())
}

#[test]
fn confirmed_facts_survive_crashes_and_partitions() -> Result<(), Counterexample> {
    let mut scenario = Scenario::new(5);
    scenario.namespaces = Some(
        Namespaces::default()
            .declare("facts", MergePolicy::LastWriterWins, Quota::default())
            .expect("a good name"),
    );
    scenario.chat = Some(ChatWorkload {
        count: 20,
        texts: (0..20).map(|n| format!("learn key{n} = {n}")).collect(),
    });
    scenario.faults = Faults {
        crashes: 10,
        partitions: 3,
        ..Faults::default()
    };
    scenario.test_app(
        1..=20,
        |_| Factoids::default(),
        confirmed_facts_reach_all_bots,
    )
}
