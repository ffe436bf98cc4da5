//! A few members, their stores, and what they may come to.

mod budgets;
mod clocks;
mod floors;
mod headers;
mod life;
mod merging;
mod model;
mod reading;
mod records;
mod steps;
mod vectors;

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::*;
use crate::crypto::{Counting, Pure, ToyCrypto, ToySigner};
use crate::protocol::data::header::Draft;
use crate::protocol::data::namespace::{Quota, Rule};

pub(super) const DAY: u64 = 24 * 60 * 60 * 1000;
pub(super) const MINUTE: u64 = 60 * 1000;
/// Noon of a day.
pub(super) const T0: UnixMillis = UnixMillis(20_000 * DAY + DAY / 2);

pub(super) fn after(ms: u64) -> UnixMillis {
    UnixMillis(T0.0 + ms)
}

pub(super) fn community() -> CommunityId {
    CommunityId::from_name("test")
}

pub(super) fn identity(seed: u8) -> &'static Identity {
    Identity::numbered(seed)
}

pub(super) fn id(seed: u8) -> BotId {
    identity(seed).id()
}

/// Four keys each, so that limits are near.
pub(super) const SMALL: Quota = Quota {
    entries: 4,
    bytes: 400,
    writes_per_hour: 1_000,
};

pub(super) fn namespaces() -> Namespaces {
    let all = Namespaces::default().declare("notes", Rule::Own, SMALL);
    let all = all.and_then(|all| all.declare("topics", Rule::Shared, SMALL));
    let all = all.and_then(|all| all.declare("marks", Rule::Threshold(1), SMALL));
    all.and_then(|all| all.declare("bans", Rule::Threshold(2), SMALL))
        .expect("good names")
}

pub(super) fn store_with(seed: u8, crypto: Arc<dyn Crypto>, members: &[u8]) -> Store {
    let mut store = Store::new(crypto, identity(seed), community(), namespaces());
    store.set_members(Members::new(members.iter().map(|seed| id(*seed))));
    store
}

pub(super) fn store(seed: u8) -> Store {
    store_with(seed, Arc::new(ToyCrypto), &[1, 2, 3, 4])
}

pub(super) fn inside(text: &str) -> Value {
    Value::Inside(Bytes::copy_from_slice(text.as_bytes()))
}

/// An entry as its author would sign it at this time, whatever its store thinks.
pub(super) fn said(
    seed: u8,
    at: UnixMillis,
    namespace: &str,
    key: &str,
    value: &Option<Value>,
) -> EntryHeader {
    said_until(seed, EntryVersion::at(at), None, namespace, key, value)
}

pub(super) fn said_until(
    seed: u8,
    version: EntryVersion,
    expiry: Option<UnixMillis>,
    namespace: &str,
    key: &str,
    value: &Option<Value>,
) -> EntryHeader {
    renewed(seed, [version; 2], expiry, [namespace, key], value)
}

/// The same, first said with an earlier version.
pub(super) fn renewed(
    seed: u8,
    [version, since]: [EntryVersion; 2],
    expiry: Option<UnixMillis>,
    [namespace, key]: [&str; 2],
    value: &Option<Value>,
) -> EntryHeader {
    let signer = ToySigner(*id(seed).as_bytes());
    let draft = Draft {
        author: id(seed),
        version,
        since,
        expiry,
        namespace,
        key,
        value: value.as_ref(),
    };
    draft.sign(&community(), &signer)
}

/// The same with another signature.
pub(super) fn forged(header: &EntryHeader) -> EntryHeader {
    let mut bytes = header.bytes().to_vec();
    *bytes.last_mut().expect("a signature") ^= 1;
    EntryHeader::read(bytes.into()).expect("a good layout")
}

/// What an author says to have ended in a namespace.
pub(super) fn floor_at(
    seed: u8,
    at: UnixMillis,
    namespace: &str,
    floor: EntryVersion,
) -> EntryHeader {
    said(seed, at, "floor", namespace, &Some(number(floor.0)))
}

pub(super) fn number(number: u64) -> Value {
    Value::Inside(Bytes::copy_from_slice(&number.to_be_bytes()))
}

pub(super) fn is(text: &str) -> Option<Value> {
    Some(inside(text))
}

/// Everything that a store has to do, and nothing is left.
pub(super) fn drain(store: &mut Store) -> Vec<StoreAction> {
    core::iter::from_fn(|| store.poll()).collect()
}

/// What happened besides what others wrote.
pub(super) fn events(store: &mut Store) -> Vec<StoreEvent> {
    let events = drain(store).into_iter().filter_map(|action| match action {
        StoreAction::Notify(StoreEvent::Changed(_)) => None,
        StoreAction::Notify(event) => Some(event),
        StoreAction::Persist { .. } | StoreAction::Announce(_) => None,
    });
    events.collect()
}

#[test]
fn what_others_write_is_told_unless_it_is_ignored() {
    let mut store = store(1);
    let told = |store: &mut Store, header: &EntryHeader| {
        assert_eq!(store.merge(T0, header), super::Verdict::New);
        drain(store).contains(&StoreAction::Notify(StoreEvent::Changed(header.clone())))
    };
    assert!(told(
        &mut store,
        &said(2, T0, "topics", "motd", &is("hello"))
    ));
    store.set_mode("notes", Mode::Ignore);
    assert!(!told(
        &mut store,
        &said(2, T0, "notes", "mood", &is("good"))
    ));
    store
        .write(T0, "topics", "mine", inside("text"), None)
        .expect("a good wish");
    assert!(
        !drain(&mut store)
            .iter()
            .any(|action| matches!(action, StoreAction::Notify(_)))
    );
}

/// What a store has to give to the others.
pub(super) fn announced(store: &mut Store) -> Vec<EntryHeader> {
    let headers = drain(store).into_iter().filter_map(|action| match action {
        StoreAction::Announce(header) => Some(header),
        StoreAction::Persist { .. } | StoreAction::Notify(_) => None,
    });
    headers.collect()
}

pub(super) fn headers(store: &Store) -> Vec<EntryHeader> {
    store.index.iter().map(EntryHeader::copied).collect()
}

/// The tree and what lies beside it tell the same.
pub(super) fn check(store: &Store) {
    let beside: Vec<TreeEntry> = headers(store)
        .iter()
        .map(|header| store.entry_of(header))
        .collect();
    assert!(
        store.tree.iter().eq(beside),
        "the tree has what is in the index"
    );
}

pub(super) fn text(reading: Option<Reading>) -> Option<String> {
    let Value::Inside(bytes) = reading?.value else {
        panic!("a short value")
    };
    Some(String::from_utf8(bytes.to_vec()).expect("text"))
}
