//! A bot that learns facts, tested under crashes and partitions.

use interbot::lab::{App, Chat, Counterexample, Faults, Network, Scenario};
use interbot::protocol::data::{Quota, Rule, Value};
use interbot::{Instant, Namespaces, Node, UnixMillis};

/// Learns from "learn tea = hot", and answers "what tea".
#[derive(Default)]
struct Factoids {
    /// Keys of facts that a power cut could still take away.
    unsaid: Vec<String>,
}

impl App for Factoids {
    fn handle_text(&mut self, node: &mut Node, now: Instant, text: &str) -> Option<String> {
        if let Some(key) = text.strip_prefix("what ") {
            let Value::Inside(fact) = node.data()?.get(UnixMillis(0), "facts", None, key)?.value
            else {
                return None;
            };
            return Some(String::from_utf8_lossy(&fact).into());
        }
        let (key, fact) = text.strip_prefix("learn ")?.split_once(" = ")?;
        if let Err(error) = node.put(now, "facts", key, fact.to_owned(), None) {
            return Some(error.to_string());
        }
        self.unsaid.push(key.into());
        None
    }

    fn handle_durable(&mut self, _: &mut Node, _: Instant) -> Option<String> {
        let learned = std::mem::take(&mut self.unsaid);
        (!learned.is_empty()).then(|| format!("learned {}", learned.join(" ")))
    }
}

/// What one bot said that it learned, every bot knows in the end.
fn all_know(net: &mut Network) -> Result<(), String> {
    let bots: Vec<_> = net.bots().collect();
    let said: Vec<String> = bots
        .iter()
        .flat_map(|bot| net.said(*bot))
        .map(|(_, text)| text.clone())
        .collect();
    for key in said
        .iter()
        .filter_map(|text| text.strip_prefix("learned "))
        .flat_map(|keys| keys.split(' '))
    {
        if let Some(bot) = bots
            .iter()
            .find(|bot| net.tell(**bot, &format!("what {key}")).is_none())
        {
            return Err(format!(
                "{key} was learned, and bot {} does not know it",
                bot.place()
            ));
        }
    }
    Ok(())
}

#[test]
fn what_was_learned_is_known() -> Result<(), Counterexample> {
    let mut village = Scenario::new(5);
    village.data = Some(
        Namespaces::default()
            .declare("facts", Rule::Shared, Quota::default())
            .expect("a good name"),
    );
    village.chat = Some(Chat {
        count: 20,
        texts: (0..20).map(|n| format!("learn key{n} = {n}")).collect(),
    });
    village.faults = Faults {
        crashes: 10,
        partitions: 3,
        ..Faults::default()
    };
    village.test_app(1..=20, |_| Factoids::default(), all_know)
}
