//! The requests of the typed API, at the level of a node's inputs and actions.

mod addresses;
mod bad_input;
mod commands;
mod data;
mod events;
mod fallbacks;
mod harness;
mod membership;
mod messages;
mod posts;
mod start;
mod stop;
mod watch;

use std::time::Duration;

use interbot::api::ErrorKind::*;
use interbot::api::{
    self, Allow, Choice, ErrorKind, Event, InvitedRole, Json, MemberRole, MergeKind,
    ProposedChange, Request, RequestId, WarningKind,
};
use interbot::sim::{AddressRoute, Network, PathConfig};
use interbot::{Input, Options, Start, StorageItem, UnixMillis};

use self::commands::{call, echo, invocation, register};
use self::harness::*;
use self::posts::{bodies, publish};

const DAN: usize = 3;

/// Converts requests of different types to an array of [`Request`]s.
macro_rules! requests {
    ($($request:expr),* $(,)?) => { [$(Request::from($request)),*] };
}

use requests;

fn invite_voter() -> api::Invite {
    api::Invite::new().with_role(InvitedRole::Voter)
}

fn open_with(hosts: &mut Hosts, change: impl FnOnce(&mut Options)) -> Option<ErrorKind> {
    let mut options = options(ANN, fixed(3));
    change(&mut options);
    hosts.open(ANN, options).err().map(|error| error.kind)
}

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

fn admit(hosts: &mut Hosts, bot: usize) {
    let invitation = hosts.ok(ANN, api::Invite::new());
    hosts.start(bot, join(&invitation));
    hosts.run(5 * SECOND);
}

fn set_addresses(hosts: &mut Hosts, bot: usize, addresses: &[&str]) {
    let addresses = addresses.iter().map(ToString::to_string).collect();
    hosts.ok(bot, api::SetAddresses::new(addresses));
}

fn advertise(hosts: &mut Hosts, bot: usize, addresses: &[&str]) {
    set_addresses(hosts, bot, addresses);
    hosts.run(2 * SECOND);
}

fn stored_addresses(hosts: &Hosts, bot: usize) -> Vec<StorageItem> {
    let items = hosts.net.stored_items(at(bot));
    items
        .filter(|item| item.key.starts_with(b"addresses/"))
        .cloned()
        .collect()
}

fn requests_of_writers() -> [Request; 10] {
    requests![
        put("tea", Json::NULL),
        api::PutBatch::new("facts", Vec::new()),
        api::Delete::new("facts", "tea"),
        api::Increment::new("facts", "tea", 1),
        api::Append::new("facts", Json::NULL),
        api::RemoveRecord::new("facts", "tea"),
        api::SendMessage::new("ann", Json::NULL),
        publish("", Json::NULL),
        claim(),
        api::Invite::new(),
    ]
}

/// Starts Bob for the first time, and links him with Ann over a slow path.
fn link_bob(hosts: &mut Hosts, bytes_per_second: u32) {
    let mut path = PathConfig::default();
    path.bytes_per_second = Some(bytes_per_second);
    hosts.net.set_default_path(path);
    hosts.start(BOB, fixed(2));
    hosts.ok(BOB, api::Connect::new("ann", "ann"));
}

#[track_caller]
fn assert_each_waits_for_storage(hosts: &mut Hosts, requests: &[Request]) {
    for request in requests {
        hosts.net.set_disk_stalled(at(ANN), true);
        // Even a request that writes nothing has to wait for this earlier write.
        hosts.send(ANN, put("earlier", Json::NULL));
        let id = hosts.send(ANN, request.clone());
        assert_eq!(hosts.response(ANN, id), None, "{request:?}");
        hosts.net.set_disk_stalled(at(ANN), false);
        assert_eq!(hosts.failure(ANN, id), None, "{request:?}");
    }
}
