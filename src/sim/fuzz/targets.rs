//! Aims generated requests at the names that an application uses.
//!
//! A fuzzer would rarely guess the name of a namespace, topic or command. The harnesses therefore
//! collect these names from the application's own requests, and substitute them into generated
//! ones. Fields are matched by name in the serialised form, so new methods are covered
//! automatically.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::RefCell;

use ciborium::Value;

use crate::api::Request;
use crate::sim::Sim;

/// The maximum number of distinct targets that are collected.
const MAX_TARGETS: usize = 255;
/// The fields that say which object of an application a request is about.
const IDENTIFIERS: [&str; 4] = ["namespace", "topic", "command", "group"];

/// The identifier of one object, with its `kind`, `scope` and `key` if it has them, by field name.
type RequestTarget = BTreeMap<&'static str, Value>;

/// The objects that the bots of a simulation have used so far.
#[derive(Clone, Default)]
pub(super) struct RequestTargets(Rc<RefCell<Vec<RequestTarget>>>);

impl RequestTargets {
    /// Starts to collect targets from the requests of the first bot of `sim`.
    pub(super) fn observe(sim: &Sim) -> Self {
        let targets = Self::default();
        let collector = targets.clone();
        sim.observe_requests(move |bot, request| {
            if bot == 0 {
                collector.learn(request);
            }
        });
        targets
    }

    /// Adds the object that `request` is about to the targets, unless it is already there.
    fn learn(&self, request: &Request) {
        let mut target = RequestTarget::new();
        for (name, value) in params(&mut Value::serialized(request).unwrap_or(Value::Null)) {
            let field = match name {
                "name" => "command",
                "key" | "prefix" => "key",
                "kind" => "kind",
                "scope" => "scope",
                _ => match IDENTIFIERS.iter().find(|identifier| **identifier == name) {
                    Some(identifier) => identifier,
                    None => continue,
                },
            };
            target.insert(field, value.clone());
        }

        let mut targets = self.0.borrow_mut();
        if targets.len() < MAX_TARGETS && !targets.contains(&target) {
            targets.push(target);
        }
    }

    /// Returns `request` aimed at the target that `selector` picks, and at the member `member`. The
    /// selector 255 leaves the request as it is.
    pub(super) fn aim(&self, request: &Request, selector: u8, member: &str) -> Request {
        if selector == u8::MAX {
            return request.clone();
        }
        let Ok(mut encoded) = Value::serialized(request) else {
            return request.clone();
        };

        // A target suits the request if both have the same kind of identifier, such as a topic.
        let names: Vec<String> = params(&mut encoded).map(|(name, _)| name.into()).collect();
        let targets = self.0.borrow();
        let is_suitable = |target: &&RequestTarget| {
            let mut shared = names
                .iter()
                .filter(|name| target.contains_key(name.as_str()));
            shared.any(|name| IDENTIFIERS.contains(&name.as_str()))
        };
        let suitable: Vec<&RequestTarget> = targets.iter().filter(is_suitable).collect();
        // `max(1)` avoids a division by zero. Without a suitable target this is `None`, and only
        // the first three cases below apply.
        let target = suitable.get(usize::from(selector) % suitable.len().max(1));

        for (name, value) in params(&mut encoded) {
            let known = target.and_then(|target| target.get(name));
            match (name, known, &mut *value) {
                ("member" | "to", ..) => *value = member.into(),
                // A short run has few proposals, so an arbitrary text would never name one. They
                // are numbered from 1: 1 to 3 may exist, and 0 is always an unknown proposal.
                ("proposal", ..) => *value = alloc::format!("{}", selector % 4).into(),
                // These optional fields are rarely valid by chance, and an invalid one keeps the
                // request from reaching the other member. Half of the selectors therefore clear
                // them.
                ("ttl_ms" | "expires_at" | "timeout_ms" | "cursor", ..) if selector < 128 => {
                    *value = Value::Null;
                }
                ("key", Some(Value::Text(prefix)), Value::Text(key)) => {
                    // The target has a key or a prefix. The application may read only that very
                    // key, so use it unchanged for about half of the requests. The parity of the
                    // generated key's length serves as the coin. An empty prefix is no key, so the
                    // generated key then stays.
                    if !prefix.is_empty() && key.len().is_multiple_of(2) {
                        key.clear();
                    }
                    key.insert_str(0, prefix);
                    // An empty key is invalid.
                    if key.is_empty() {
                        key.push('k');
                    }
                }
                // The target may be the pattern of a subscription. Make a topic that matches it.
                ("topic", Some(Value::Text(pattern)), Value::Text(topic)) => {
                    *topic = match pattern.strip_suffix('*') {
                        Some(prefix) => [prefix, topic].concat(),
                        None => pattern.clone(),
                    };
                }
                // The target's other fields, such as its namespace and kind, are copied as they
                // are.
                (_, Some(known), _) => *value = known.clone(),
                (_, None, _) => {}
            }
        }

        // If a substitute does not fit the type of its field, use the request unchanged.
        encoded.deserialized().unwrap_or_else(|_| request.clone())
    }
}

/// Returns the parameters of a serialised request, with their names.
fn params(request: &mut Value) -> impl Iterator<Item = (&str, &mut Value)> {
    fields(request)
        .filter(|(name, _)| *name == "params")
        .flat_map(|(_, params)| fields(params))
}

fn fields(map: &mut Value) -> impl Iterator<Item = (&str, &mut Value)> {
    let pairs = map.as_map_mut().into_iter().flatten();
    pairs.filter_map(|(name, value)| Some((name.as_text()?, value)))
}
