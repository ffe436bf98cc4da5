//! One small test for each check of a request or an option, each limit, and each write of a node.

mod addresses;
mod arguments;
mod calls;
mod data;
mod downloads;
mod events;
mod messages;
mod settings;
mod voting;
mod waiting;

use std::time::Duration;

use interbot::api::ErrorKind::*;
use interbot::api::{
    self, Allow, Choice, ErrorKind, Event, InvitedRole, Json, MemberRole, MergeKind,
    ProposedChange, Request, RequestId, WarningKind,
};
use interbot::sim::{AddressRoute, Network};
use interbot::{Input, Options, Start, StorageItem, UnixMillis};

use super::commands::{call, echo, invocation, register};
use super::harness::*;
use super::posts::{bodies, publish};

/// Converts requests of different types to an array of [`Request`]s.
macro_rules! requests {
    ($($request:expr),* $(,)?) => { [$(Request::from($request)),*] };
}
use requests;

/// Returns a JSON value of exactly `len` bytes.
fn value_of_len(len: usize) -> Json {
    Json::from_raw(vec![b'1'; len])
}

fn claim() -> api::Claim {
    api::Claim::new("jobs", "tea", 10_000)
}

fn admission(bot: usize) -> api::Propose {
    api::Propose::new(ProposedChange::admit(id(bot), None, ""))
}

/// Returns a checkpoint that is in no ledger.
fn unknown_checkpoint(height: u64) -> api::Checkpoint {
    let id = interbot::membership::BlockId([7; 32]);
    api::Checkpoint { height, id }
}

impl Hosts {
    /// Starts only Ann, of a fixed list of `members` bots. She knows no addresses.
    fn isolated(members: usize) -> Self {
        let mut hosts = Self::default();
        hosts.start(ANN, fixed(members));
        hosts.run(Duration::ZERO);
        hosts
    }

    /// Starts a community in which Ann is the founder, and Bob has `role`.
    fn with_bob_as(role: InvitedRole) -> Self {
        let mut hosts = Self::founder();
        let invitation = hosts.ok(ANN, api::Invite::new().with_role(role));
        hosts.start(BOB, join(&invitation));
        hosts.ok(BOB, api::Ready::new());
        hosts
    }

    /// Starts Bob with an invitation of Ann, who has crashed since.
    fn with_applicant() -> Self {
        let mut hosts = Self::founder();
        let invitation = hosts.ok(ANN, api::Invite::new());
        hosts.crash(ANN);
        hosts.start(BOB, join(&invitation));
        hosts
    }

    #[track_caller]
    fn assert_all_fail(&mut self, bot: usize, kind: ErrorKind, requests: &[Request]) {
        for request in requests {
            let id = self.send(bot, request.clone());
            assert_eq!(self.failure(bot, id), Some(kind), "{request:?}");
        }
    }

    /// Returns how long `bot` takes to answer `request`, successfully or not.
    fn time_to_answer(&mut self, bot: usize, request: impl Into<Request>) -> Duration {
        let started = self.net.now();
        let id = self.send(bot, request);
        self.failure(bot, id);
        self.net.now().since(started)
    }

    fn status(&mut self, bot: usize) -> api::Status {
        self.ok(bot, api::GetStatus::new())
    }

    /// Returns the kinds of the warnings that nobody has read.
    fn warnings(&mut self, bot: usize) -> Vec<WarningKind> {
        let feed = self.subscribe(bot, api::Events::new());
        self.ok(bot, api::Cancel::new(feed));
        let kinds = self
            .events(bot, feed)
            .into_iter()
            .filter_map(|event| match event {
                Event::Warning(warning) => Some(warning.kind),
                _ => None,
            });
        kinds.collect()
    }

    /// Returns the names of the new events of `subscription` that start with `prefix`.
    fn event_names(
        &mut self,
        bot: usize,
        subscription: RequestId,
        prefix: &str,
    ) -> Vec<&'static str> {
        let events = self.events(bot, subscription);
        events
            .iter()
            .map(Event::name)
            .filter(|name| name.starts_with(prefix))
            .collect()
    }

    /// Returns the storage item with Ann's settings.
    fn stored_settings(&self) -> StorageItem {
        let mut items = self.net.stored_items(at(ANN));
        items
            .find(|item| item.key == "node/settings")
            .expect("Ann has started")
            .clone()
    }

    /// Restarts Ann as if her storage had been restored from a backup.
    fn restore(&mut self) {
        self.run(Duration::ZERO);
        self.crash(ANN);
        for mark in StorageItem::restore_marks(&id(ANN)) {
            self.net.overwrite_item(at(ANN), mark);
        }
        self.start(ANN, Start::Resume);
    }

    fn count_stored(&mut self, bot: usize, prefix: &str) -> usize {
        self.run(Duration::ZERO);
        let items = self.net.stored_items(at(bot));
        items
            .filter(|item| item.key.starts_with(prefix.as_bytes()))
            .count()
    }
}
