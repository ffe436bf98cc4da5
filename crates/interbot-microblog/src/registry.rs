//! The rendezvous server's bindings of names to keys, and their stored form.
//!
//! A binding is stored as one line of JSON, and a later line replaces an earlier one for the same
//! name. The line holds the remaining lifetime instead of a date, so that neither a wrong wall
//! clock nor a long outage of the server frees any name.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use interbot::Instant;
use serde_json::{Value, json};
use thiserror::Error;

use crate::{BlogName, BlogPublicKey};

/// The minimum time for which a name stays bound after its peer was last seen.
const MIN_LIFETIME: Duration = Duration::from_hours(30 * 24);
/// The lifetime of a renewed binding. With the extra day, an active peer costs one write per day.
const MAX_LIFETIME: Duration = Duration::from_hours(31 * 24);
/// How long a new name stays reserved if none of the peer's addresses passes the return-routability
/// check.
const UNCONFIRMED_LIFETIME: Duration = Duration::from_secs(600);
/// Maximum number of names that peers can register.
const MAX_NAMES: usize = 10_000;

/// The names passed to [`Rendezvous::new`](crate::Rendezvous::new) have an invalid line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("line {line} is not a JSON object with a valid name, key and seconds_left")]
#[non_exhaustive]
pub struct StoredNamesError {
    /// The number of the line, counted from 1.
    pub line: usize,
}

pub(super) struct Binding {
    /// `None` for a peer that does not sign.
    pub(super) key: Option<BlogPublicKey>,
    until: Instant,
    /// Whether the peer has ever been listed. Only then is the binding stored.
    is_confirmed: bool,
    /// An index into the server's listings: the addresses that were last listed for this name. Some
    /// may since have expired, or passed to another name.
    pub(super) addresses: Vec<SocketAddr>,
}

pub(super) struct Registry(BTreeMap<BlogName, Binding>);

impl Registry {
    pub(super) fn decode(now: Instant, stored: &[u8]) -> Result<Self, StoredNamesError> {
        let mut bindings = BTreeMap::new();
        let mut lines = (1..)
            .zip(stored.split_inclusive(|byte| *byte == b'\n'))
            .peekable();

        while let Some((number, line)) = lines.next() {
            if let Some((name, binding)) = decode_line(now, line) {
                bindings.insert(name, binding);
                continue;
            }

            // A crash can leave the last line truncated, or partly filled with zeros.
            let is_torn = lines.peek().is_none() && (!line.ends_with(b"\n") || line.contains(&0));
            if !is_torn {
                return Err(StoredNamesError { line: number });
            }
        }
        Ok(Self(bindings))
    }

    pub(super) fn encode(&self, now: Instant) -> String {
        self.0
            .iter()
            .filter(|(_, binding)| binding.is_confirmed)
            .map(|(name, binding)| encode_line(now, name, binding))
            .collect()
    }

    pub(super) fn get(&self, name: &BlogName) -> Option<&Binding> {
        self.0.get(name)
    }

    pub(super) fn get_mut(&mut self, name: &BlogName) -> Option<&mut Binding> {
        self.0.get_mut(name)
    }

    /// Handles `POST /register`, and returns the status and the body of the response.
    pub(super) fn register(&mut self, now: Instant, body: &[u8]) -> (u16, &'static str) {
        let body = serde_json::from_slice(body).ok();
        let Some((name, key)) = body.as_ref().and_then(read_name_and_key) else {
            return (400, "invalid name or key\n");
        };

        match self.0.get(&name) {
            Some(known) if known.key != key => {
                (400, "bad key: name is registered with another key\n")
            }
            Some(_) => (204, ""),
            None if self.0.len() >= MAX_NAMES => (503, "too many registered names\n"),
            None => {
                let binding = Binding {
                    key,
                    until: now + UNCONFIRMED_LIFETIME,
                    is_confirmed: false,
                    addresses: Vec::new(),
                };
                self.0.insert(name, binding);
                (204, "")
            }
        }
    }

    /// Records that a listed peer was seen. Returns the line to store if its binding has changed.
    pub(super) fn renew(&mut self, now: Instant, name: &BlogName) -> Option<String> {
        let binding = self.0.get_mut(name)?;
        if binding.until >= now + MIN_LIFETIME {
            return None;
        }

        binding.until = now + MAX_LIFETIME;
        binding.is_confirmed = true;
        Some(encode_line(now, name, binding))
    }

    /// Returns `false` if the name was not bound.
    pub(super) fn remove(&mut self, name: &BlogName) -> bool {
        self.0.remove(name).is_some()
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, binding| now < binding.until);
    }
}

fn encode_line(now: Instant, name: &BlogName, binding: &Binding) -> String {
    let line = json!({
        "name": name.as_str(),
        "key": binding.key.map(|key| key.to_string()),
        "seconds_left": binding.until.since(now).as_secs(),
    });
    format!("{line}\n")
}

fn decode_line(now: Instant, line: &[u8]) -> Option<(BlogName, Binding)> {
    let line: Value = serde_json::from_slice(line).ok()?;
    let (name, key) = read_name_and_key(&line)?;
    let binding = Binding {
        key,
        until: now + Duration::from_secs(line["seconds_left"].as_u64()?),
        is_confirmed: true,
        addresses: Vec::new(),
    };
    Some((name, binding))
}

/// Reads the fields that a registration and a stored line have in common.
fn read_name_and_key(object: &Value) -> Option<(BlogName, Option<BlogPublicKey>)> {
    let name = BlogName::new(object["name"].as_str()?).ok()?;
    match object["key"].as_str().unwrap_or_default() {
        "" => Some((name, None)),
        key => Some((name, Some(BlogPublicKey::from_text(key)?))),
    }
}
