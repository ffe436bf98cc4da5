//! How one replica connects its parts. The tests play the neighbours and the storage.

use super::*;
use crate::protocol::data::replica::query_routing::is_sampled;
use crate::protocol::data::store::MergeOutcome;
use crate::protocol::data::sync::{self, SyncReply};
use crate::protocol::data::{Governance, RemovalCutoff};
use crate::wire::Codec;

const DROPPED: Result<(), DataMessageError> = Err(DataMessageError::Dropped);
const MALFORMED: Result<(), DataMessageError> = Err(DataMessageError::Malformed);

fn policy(members: u8) -> DataPolicy {
    DataPolicy::fixed((0..members).map(id), Quota::default())
}

/// Returns the store of a neighbour whose clock is an hour ahead.
pub(super) fn store_with(entries: &[SignedEntry]) -> EntryStore {
    let mut store = EntryStore::new(Arc::new(InsecureCrypto), Identity::numbered(1), community());
    store.set_policy(now(0).wall, policy(10));
    for signed in entries {
        assert_eq!(store.merge(now(HOUR).wall, signed), MergeOutcome::New);
    }
    store
}

fn upload(signed: &SignedEntry) -> DataMessage {
    DataMessage::SyncRequest([&[2][..], signed.bytes()].concat().into())
}

/// Returns the request with which an empty replica compares the whole trees.
fn comparison() -> DataMessage {
    let (_, mut requests) = SyncSession::start(at(0), ANN, id(0), None, &mut store_with(&[]));
    DataMessage::SyncRequest(requests.remove(0))
}

/// Returns a GC marker of member 3, which is signed at `ms` and voids its entries up to `floor_ms`.
fn marker(ms: u64, floor_ms: u64) -> SignedEntry {
    entry_in(Namespace::GC, 3, ms, "marker", &date(floor_ms).encoded())
}

/// Returns an entry of member 3.
fn note(key: &str) -> SignedEntry {
    entry(3, 1, key, b"")
}

fn forged(signed: &SignedEntry) -> SignedEntry {
    let mut bytes = signed.bytes().to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    SignedEntry::decode(bytes.into()).unwrap()
}

struct Bot {
    replica: Replica,
    now: Now,
}

impl Bot {
    fn restore(members: u8, items: Vec<(Bytes, Bytes)>) -> Self {
        let now = now(0);
        let (mut replica, _) = Replica::restore(
            Arc::new(InsecureCrypto),
            Identity::numbered(0),
            community(),
            [0; 32],
            now,
            items,
        );
        replica.set_policy(now, policy(members));
        Self { replica, now }
    }

    /// Returns one of four members. Its neighbours Ann and Bob have not announced their roots.
    fn linked() -> Self {
        let mut bot = Self::restore(4, Vec::new());
        bot.replica.handle_link_up(bot.now, ANN, id(1));
        bot.replica.handle_link_up(bot.now, BOB, id(2));
        bot.discard_output();
        bot
    }

    /// Returns a bot whose root Ann and Bob have confirmed. Its clock shows 5 seconds.
    fn synchronised() -> Self {
        let mut bot = Self::linked();
        let status = DataMessage::Status(bot.summary());
        for link in [ANN, BOB] {
            bot.receive(link, status.clone()).unwrap();
        }
        bot.wait_until(5_000);
        assert!(bot.is_synchronised());
        bot.discard_output();
        bot
    }

    fn summary(&mut self) -> RootSummary {
        RootSummary {
            as_of: EntryVersion::at(self.now.wall),
            root: Some(self.replica.store.root()),
            entries: 0,
            ..SUMMARY
        }
    }

    fn is_synchronised(&self) -> bool {
        matches!(self.replica.state(), SyncState::Synchronised { .. })
    }

    fn session_link(&self) -> Option<LinkId> {
        self.replica.session.as_ref().map(SyncSession::link)
    }

    fn has(&self, signed: &SignedEntry) -> bool {
        let store = self.replica.store();
        store.signed_entry(&store.tree_entry(signed).key).as_ref() == Some(signed)
    }

    fn wait_until(&mut self, ms: u64) {
        self.now = now(ms);
        self.replica.handle_timeout(self.now);
    }

    fn receive(&mut self, link: LinkId, message: DataMessage) -> Result<(), DataMessageError> {
        self.replica.handle_message(self.now, link, message)
    }

    fn actions(&mut self) -> Vec<DataAction> {
        from_fn(|| self.replica.poll()).collect()
    }

    fn sent(&mut self, link: LinkId) -> Vec<DataMessage> {
        from_fn(|| self.replica.next_message(self.now.instant, link)).collect()
    }

    fn discard_output(&mut self) {
        self.sent(ANN);
        self.sent(BOB);
        self.actions();
    }

    fn overload_storage(&mut self) {
        self.replica.out.persist("other".into(), zeros(16 << 20));
    }

    fn complete_writes(&mut self) {
        let write = self.replica.out.writes().last();
        self.replica.handle_persisted(self.now, write);
    }

    /// Makes so many of Ann's entries wait for their blobs.
    fn await_blobs(&mut self, count: u32) {
        let signed = note("waiting");
        let blob = blob_of_zeros(9_000);
        for number in 0..count {
            let hash = EntryHash(numbered_blob(number, 0).hash.0);
            self.replica
                .fetchers
                .want(ANN, hash, &signed, blob, EntryOrigin::Push);
        }
    }

    /// Returns the responses of Ann, who has `store`, to the sync requests that are queued for her.
    fn responses(&mut self, store: &mut EntryStore) -> Vec<Bytes> {
        let mut responses = Vec::new();
        for message in self.sent(ANN) {
            if let DataMessage::SyncRequest(request) = message
                && let Ok(SyncReply::Send(response)) = sync::respond(store, &request)
            {
                responses.push(response);
            }
        }
        responses
    }

    /// Completes one round trip of the session with Ann, who has `store`.
    fn round_trip(&mut self, store: &mut EntryStore) {
        for response in self.responses(store) {
            self.receive(ANN, DataMessage::SyncResponse(response))
                .unwrap();
        }
    }

    /// Starts a session with Ann, who has `entries`, and responds to its requests. Returns the
    /// other messages to Ann.
    fn fetch(&mut self, entries: &[SignedEntry]) -> Vec<DataMessage> {
        let mut store = store_with(entries);
        let mut others = Vec::new();
        self.replica.start_session(ANN);
        while let Some(message) = self.replica.next_message(self.now.instant, ANN) {
            let DataMessage::SyncRequest(request) = message else {
                others.push(message);
                continue;
            };
            if let Ok(SyncReply::Send(response)) = sync::respond(&mut store, &request) {
                self.receive(ANN, DataMessage::SyncResponse(response))
                    .unwrap();
            }
        }
        others
    }
}

// ---- Requests of the application ----

#[test]
fn request_advances_the_clock_and_has_its_output_at_once() {
    const KARMA: Namespace = Namespace::counter("karma");
    let requests: [fn(&mut Replica, Now); 10] = [
        |replica, now| replica.put(now, NOTES, "a", zeros(2), None).unwrap(),
        |replica, now| replica.delete(now, NOTES, "a").unwrap(),
        |replica, now| replica.increment(now, KARMA, "a", 1).unwrap(),
        |replica, now| _ = replica.redate(now),
        |replica, now| replica.load_blob(now, ValueHash([0; 32])),
        |replica, now| replica.read_history(now, 7, NOTES, None, "a"),
        |replica, now| replica.purge_history(now, 7, id(0)),
        |replica, now| {
            let expiry = UnixMillis(START + HOUR);
            replica.set_expiry(now, NOTES, "a", expiry).unwrap();
        },
        |replica, now| {
            let query = PastQuery {
                namespace: NOTES,
                prefix: String::new(),
                at: now.wall,
                after: None,
                limit: 1,
            };
            replica.read_past(now, 7, query);
        },
        Replica::clear_restored,
    ];
    for (number, request) in requests.into_iter().enumerate() {
        // A restored bot with a future entry has something to do for each request.
        let restored = (Bytes::from(crate::storage::DATA_RESTORED_KEY), zeros(1));
        let mut bot = Bot::restore(4, vec![restored]);
        bot.now.wall = now(HOUR).wall;
        bot.replica
            .put(bot.now, NOTES, "a", zeros(1), None)
            .unwrap();
        bot.discard_output();

        request(&mut bot.replica, now(9));
        assert_eq!(bot.replica.now.instant, at(9), "request {number}");
        assert_ne!(bot.actions(), [], "request {number}");
    }
}

#[test]
fn monotonic_clock_of_the_replica_never_goes_back() {
    let mut bot = Bot::linked();
    bot.wait_until(9);
    bot.wait_until(1);
    assert_eq!(bot.replica.now.instant, at(9));
}

// ---- Pushes ----

#[test]
fn push_above_the_authors_rate_is_dropped_and_pulled() {
    let mut bot = Bot::synchronised();
    let author = id(3);
    for _ in 0..50_000 {
        bot.replica
            .push_limits
            .charge_author(bot.now.instant, author);
    }
    assert_eq!(bot.receive(ANN, push_of(&note("a"))), Ok(()));
    assert_eq!(bot.receive(ANN, push_of(&note("b"))), DROPPED);
    assert_eq!(bot.session_link(), Some(ANN));

    // The limit of a removed member is forgotten.
    bot.replica.set_policy(bot.now, policy(3));
    assert!(
        bot.replica
            .push_limits
            .is_within_author_rate(bot.now.instant, author)
    );
}

#[test]
fn early_markers_use_up_the_work_limit_and_a_push_above_it_is_pulled() {
    let mut bot = Bot::synchronised();
    bot.receive(ANN, push_of(&note("a"))).unwrap();
    let early = push_of(&marker(2, 1));
    // Each costs 33 of the 20,000 tokens.
    for _ in 0..607 {
        assert_eq!(bot.receive(ANN, early.clone()), DROPPED);
    }
    assert_eq!(bot.receive(ANN, mute(3, true)), DROPPED);
    assert_eq!(bot.session_link(), None);

    assert_eq!(bot.receive(ANN, push_of(&note("b"))), DROPPED);
    assert_eq!(bot.session_link(), Some(ANN));
}

#[test]
fn push_of_a_stranger_is_dropped_before_any_limit_applies() {
    let mut bot = Bot::synchronised();
    bot.overload_storage();
    for (author, pulled) in [(9, None), (3, Some(ANN))] {
        assert_eq!(
            bot.receive(ANN, push_of(&entry(author, 0, "a", b""))),
            DROPPED
        );
        assert_eq!(bot.session_link(), pulled);
    }
}

#[test]
fn only_a_new_entry_from_a_session_is_flushed_at_once() {
    let mut bot = Bot::restore(4, Vec::new());
    assert_eq!(
        bot.actions(),
        [DataAction::Flush],
        "so are the repairs of a start"
    );

    let mut bot = Bot::linked();
    for (message, is_flushed) in [
        (push_of(&note("a")), false),
        (upload(&note("b")), true),
        (upload(&note("b")), false),
    ] {
        bot.receive(ANN, message).unwrap();
        assert_eq!(bot.actions().contains(&DataAction::Flush), is_flushed);
    }
    assert_eq!(bot.sent(BOB), [push_of(&note("a")), push_of(&note("b"))]);
    assert_eq!((bot.replica.progress(), bot.replica.report.added), (1, 1));
}

#[test]
fn own_blob_is_written_before_its_entry_and_pushed_with_it_once_durable() {
    let mut bot = Bot::linked();
    let blob = zeros(2_000);
    bot.replica
        .put(bot.now, NOTES, "a", blob.clone(), None)
        .unwrap();
    assert!(matches!(
        &bot.actions()[..],
        [DataAction::Persist { value, .. }, .., DataAction::Flush] if *value == blob
    ));
    assert_eq!(bot.sent(ANN), []);
    assert_eq!(bot.replica.pending_blobs(), 0, "no neighbour replicates");

    bot.complete_writes();
    assert!(matches!(&bot.sent(ANN)[..], [DataMessage::Entry { value, .. }] if *value == blob));
}

#[test]
fn entries_above_the_push_rates_are_announced_as_a_backlog() {
    for is_own in [true, false] {
        let mut bot = Bot::synchronised();
        let limits = &mut bot.replica.push_limits;
        assert_limit(2_048, || limits.try_charge_own(at(5_000)));
        assert_limit(64, || limits.try_charge_synced(at(5_000)));
        if is_own {
            bot.replica
                .put(bot.now, NOTES, "a", zeros(1), None)
                .unwrap();
        } else {
            bot.receive(ANN, upload(&note("a"))).unwrap();
        }
        bot.complete_writes();
        bot.wait_until(5_200);

        let root = bot.summary().root;
        assert!(matches!(bot.sent(BOB)[..], [DataMessage::Backlog(sent)] if sent.root == root));
    }
}

#[test]
fn neighbour_that_falls_behind_the_push_queue_gets_a_backlog() {
    let mut bot = Bot::linked();
    let signed = note("a");
    for _ in 0..4_097 {
        bot.replica.queues.forward(signed.clone(), None, ANN);
    }
    assert!(matches!(bot.sent(BOB).pop(), Some(DataMessage::Backlog(_))));
}

#[test]
fn duplicate_mutes_a_link_until_the_source_closes_or_misses_an_entry() {
    for is_closed in [true, false] {
        let mut bot = Bot::linked();
        bot.receive(ANN, push_of(&note("a"))).unwrap();
        bot.discard_output();
        bot.receive(BOB, push_of(&entry(3, 0, "a", b""))).unwrap();
        assert_eq!(bot.sent(BOB), [], "an older version is no duplicate");

        bot.receive(BOB, push_of(&note("a"))).unwrap();
        bot.receive(BOB, upload(&note("a"))).unwrap();
        assert_eq!(bot.sent(BOB), [mute(3, true)]);

        if is_closed {
            bot.replica.handle_link_down(bot.now, ANN);
        } else {
            bot.receive(BOB, upload(&note("b"))).unwrap();
        }
        assert_eq!(bot.sent(BOB), [mute(3, false)]);
    }
}

#[test]
fn unmuting_is_answered_with_a_backlog_even_after_the_authors_removal() {
    let mut bot = Bot::linked();
    bot.receive(ANN, mute(3, false)).unwrap();
    bot.receive(ANN, mute(3, true)).unwrap();
    assert_eq!(bot.sent(ANN), []);

    bot.replica.set_policy(bot.now, policy(3));
    bot.receive(ANN, mute(3, false)).unwrap();
    assert!(matches!(bot.sent(ANN)[..], [DataMessage::Backlog(_)]));
}

#[test]
fn muted_link_gets_roots_until_they_cover_the_skipped_entries() {
    let mut bot = Bot::linked();
    bot.receive(BOB, mute(3, true)).unwrap();
    bot.receive(ANN, push_of(&note("a"))).unwrap();
    bot.wait_until(9_999);
    bot.receive(ANN, push_of(&entry(3, 9_999, "b", b"")))
        .unwrap();
    for ms in [10_000, 20_000] {
        assert_eq!(bot.replica.neighbours.announce_at(), at(ms));
        bot.wait_until(ms);
        assert!(matches!(bot.sent(BOB)[..], [DataMessage::Status(_)]));
    }
    assert_eq!(bot.replica.neighbours.announce_at(), at(80_000));
}

///
#[test]
fn announcement_is_neither_repeated_nor_hastened_without_a_muted_link() {
    let mut bot = Bot::linked();
    bot.wait_until(59_999);
    let too_recent = entry(3, 59_999, "a", b"");
    bot.receive(ANN, push_of(&too_recent)).unwrap();

    bot.wait_until(60_000);
    assert_eq!(bot.sent(ANN), []);
    assert_eq!(bot.replica.neighbours.announce_at(), at(120_000));
}

#[test]
fn new_blob_is_not_attached_to_a_renewal_that_makes_room_for_it() {
    let mut bot = Bot::synchronised();
    let replica = &mut bot.replica;
    let quota = Quota::new(4, 1 << 20);
    replica.set_policy(bot.now, DataPolicy { quota, ..policy(4) });
    replica
        .put(bot.now, NOTES, "old", zeros(2_000), None)
        .unwrap();
    for key in ["a", "b", "c", "d", "e", "f"] {
        replica.put(bot.now, NOTES, key, zeros(1), None).unwrap();
        replica.delete(bot.now, NOTES, key).unwrap();
    }
    bot.complete_writes();
    bot.discard_output();

    bot.replica
        .put(bot.now, NOTES, "new", zeros(3_000), None)
        .unwrap();
    bot.complete_writes();
    let attached = bot.sent(ANN).into_iter().map(|message| match message {
        DataMessage::Entry { value, .. } => value.len(),
        other => panic!("expected an entry, but got {other:?}"),
    });
    // The renewal and the marker come first.
    assert_eq!(Vec::from_iter(attached), [0, 0, 3_000]);
}

// ---- Sessions ----

#[test]
fn slow_storage_pauses_uploads_responses_and_blob_requests() {
    let mut bot = Bot::linked();
    bot.overload_storage();
    bot.await_blobs(1);
    bot.receive(ANN, upload(&note("a"))).unwrap();
    assert_eq!(bot.fetch(&[note("b")]), []);
    assert!(bot.replica.store().is_empty());

    bot.complete_writes();
    assert!(bot.has(&note("a")) && bot.replica.fetchers.has_next(ANN));
}

#[test]
fn too_many_missing_blobs_pause_uploads_and_responses_and_drop_pushes() {
    let mut bot = Bot::linked();
    bot.await_blobs(8_192);
    bot.receive(ANN, upload(&note("a"))).unwrap();
    bot.fetch(&[note("b")]);
    assert!(bot.replica.store().is_empty());
    assert_eq!(
        bot.receive(ANN, push_of(&entry(3, 0, "c", &zeros(2_000)))),
        DROPPED
    );
}

#[test]
fn uploaded_entries_count_towards_the_rate_limit() {
    let mut bot = Bot::linked();
    bot.replica
        .peers
        .get_mut(&ANN)
        .unwrap()
        .charge_upload(at(0), 100_000);
    for (key, is_merged) in [("a", true), ("b", false)] {
        bot.receive(ANN, upload(&note(key))).unwrap();
        assert_eq!(bot.has(&note(key)), is_merged);
    }
    assert_eq!(bot.replica.wake_at(), at(5));
}

#[test]
fn requests_beyond_the_queues_are_dropped() {
    let mut bot = Bot::linked();
    let request = comparison();
    assert_limit(128, || bot.receive(ANN, request.clone()).is_ok());
    assert!(bot.replica.neighbours.is_being_served(at(0), ANN));
    let request = DataMessage::BlobRequest(vec![ValueHash([0; 32]); 4_097]);
    assert_eq!(bot.receive(ANN, request), DROPPED);
}

#[test]
fn malformed_sync_message_is_a_violation_and_aborts_only_its_own_session() {
    let mut bot = Bot::linked();
    for request in [vec![0xff], vec![2, 0]] {
        assert_eq!(
            bot.receive(ANN, DataMessage::SyncRequest(request.into())),
            MALFORMED
        );
    }

    bot.replica.start_session(ANN);
    for (link, result, session) in [(BOB, Ok(()), Some(ANN)), (ANN, MALFORMED, None)] {
        assert_eq!(
            bot.receive(link, DataMessage::SyncResponse(vec![0xff].into())),
            result
        );
        assert_eq!(bot.session_link(), session);
    }
}

/// E-9.3
#[test]
fn uploaded_markers_wait_for_the_end_of_the_upload() {
    let mut bot = Bot::linked();
    let [harmless, early, later] = [marker(2, 0), marker(3, 1), marker(5, 1)];
    for signed in [
        &note("a"),
        &harmless,
        &early,
        &entry(3, 4, "a", b""),
        &later,
    ] {
        bot.receive(ANN, upload(signed)).unwrap();
    }
    assert!(bot.has(&harmless) && bot.has(&entry(3, 4, "a", b"")));
    bot.receive(ANN, comparison()).unwrap();
    assert!(bot.has(&later));
}

/// E-9.3
#[test]
fn marker_does_not_overtake_the_renewal_of_an_evicted_entry() {
    let early = marker(5, 1);
    for (message, result) in [(upload(&early), Ok(())), (push_of(&early), DROPPED)] {
        let mut bot = Bot::linked();
        let mut policy = policy(4);
        policy.quota.max_entries = 1;
        bot.replica.set_policy(bot.now, policy);
        for signed in [note("a"), entry(3, 2, "b", b""), entry(3, 3, "c", b"")] {
            bot.receive(ANN, upload(&signed)).unwrap();
        }
        assert!(!bot.has(&note("a")), "only two entries fit");

        assert_eq!(bot.receive(ANN, message), result);
        assert!(!bot.has(&early));

        bot.fetch(&[entry(3, 4, "a", b""), early.clone()]);
        assert!(bot.has(&entry(3, 4, "a", b"")) && bot.has(&early));
    }
}

#[test]
fn forged_marker_is_a_violation_when_it_is_released() {
    let mut bot = Bot::linked();
    bot.receive(ANN, upload(&note("a"))).unwrap();
    bot.receive(ANN, upload(&forged(&marker(2, 1)))).unwrap();
    assert_eq!(
        bot.receive(ANN, comparison()),
        Err(DataMessageError::InvalidSignature)
    );
}

#[test]
fn fetched_marker_is_merged_at_the_end_of_the_pass() {
    let mut bot = Bot::linked();
    bot.receive(ANN, push_of(&note("a"))).unwrap();
    bot.fetch(&[marker(2, 1)]);
    assert!(bot.has(&marker(2, 1)));
}

#[test]
fn new_session_discards_the_requests_and_markers_of_an_aborted_one() {
    let mut bot = Bot::linked();
    bot.replica.start_session(ANN);
    bot.replica
        .peers
        .get_mut(&ANN)
        .unwrap()
        .hold_marker(marker(2, 1), EntryOrigin::Session);
    bot.replica.start_session(ANN);
    assert_eq!(bot.sent(ANN), [comparison()]);
    assert!(!bot.replica.peers[&ANN].holds_marker_of(&id(3)));
}

#[test]
fn session_ends_with_a_status_unless_it_found_no_difference() {
    assert_eq!(Bot::synchronised().fetch(&[]), []);
    for (author, is_retried) in [(3, false), (9, true)] {
        let mut bot = Bot::synchronised();
        let sent = bot.fetch(&[entry(author, 1, "a", b"")]);
        assert!(matches!(sent[..], [DataMessage::Status(_)]), "{sent:?}");
        assert_eq!(
            bot.replica.neighbours.next_session_at().is_some(),
            is_retried
        );
        assert!(bot.is_synchronised());
    }
}

///
#[test]
fn fetching_an_old_entry_withdraws_the_confirmation() {
    let mut bot = Bot::synchronised();
    let recent = entry(3, 5_000, "b", b"");
    bot.fetch(core::slice::from_ref(&recent));
    assert!(bot.is_synchronised());
    bot.fetch(&[recent, note("a")]);
    assert!(!bot.is_synchronised());
}

///
#[test]
fn diverged_session_with_a_neighbour_of_another_quota_withdraws_the_confirmation() {
    let mut bot = Bot::synchronised();
    for (quota, warnings) in [
        (Quota::default(), 0),
        (Quota::new(1, 1), 1),
        (Quota::new(2, 2), 0),
    ] {
        bot.receive(ANN, DataMessage::Quota(quota)).unwrap();
        assert_eq!(bot.actions().len(), warnings);
    }
    bot.fetch(&[]);
    assert!(bot.is_synchronised());
    bot.fetch(&[entry(9, 1, "a", b"")]);
    assert!(!bot.is_synchronised());
}

///
#[test]
fn future_entry_is_fetched_once_and_suspends_the_sessions_with_its_holder() {
    let mut bot = Bot::synchronised();
    bot.fetch(&[entry(3, HOUR, "a", b"")]);
    assert_eq!(bot.replica.report.future, 1);

    // An aborted session says nothing about the entry.
    bot.replica.start_session(ANN);
    bot.wait_until(35_000);
    let newest = date(HOUR);
    bot.receive(ANN, DataMessage::Status(RootSummary { newest, ..SUMMARY }))
        .unwrap();
    bot.replica.sync(bot.now);
    bot.wait_until(35_001);
    assert_eq!(bot.session_link(), None);
}

#[test]
fn session_converges_only_once_its_blobs_have_arrived() {
    let blob = blob_of_zeros(2_000);
    for (len, is_retried) in [(2_000, false), (0, true)] {
        let mut bot = Bot::synchronised();
        let sent = bot.fetch(&[entry(3, 1, "a", &zeros(2_000))]);
        assert_eq!(sent, [DataMessage::BlobRequest(vec![blob.hash])]);
        assert_eq!(bot.session_link(), Some(ANN));

        bot.receive(ANN, DataMessage::Blobs(vec![fragment(blob, 0, len)]))
            .unwrap();
        assert_eq!(bot.session_link(), None);
        assert_eq!(
            bot.replica.neighbours.next_session_at().is_some(),
            is_retried
        );
    }
}

#[test]
fn only_traffic_of_a_session_restarts_its_timeout() {
    let blob = blob_of_zeros(9_000);
    let request = DataMessage::BlobRequest(vec![blob.hash]);
    for (link, message, is_restarted) in [
        (ANN, request.clone(), true),
        (BOB, request, false),
        (ANN, DataMessage::Blobs(vec![fragment(blob, 0, 0)]), true),
        (ANN, DataMessage::Blobs(vec![fragment(blob, 1, 1)]), false),
        (ANN, comparison(), false),
    ] {
        let mut bot = Bot::linked();
        bot.replica.start_session(ANN);
        bot.discard_output();
        bot.await_blobs(1);
        bot.wait_until(20_000);
        bot.receive(link, message).unwrap();
        bot.sent(link);
        bot.wait_until(30_000);
        assert_eq!(bot.session_link().is_some(), is_restarted);
    }
}

#[test]
fn running_session_holds_up_other_sessions_and_the_announcement() {
    for message in [DataMessage::Status(SUMMARY), DataMessage::Backlog(SUMMARY)] {
        let mut bot = Bot::synchronised();
        bot.receive(BOB, push_of(&entry(3, 0, "a", b""))).unwrap();
        bot.wait_until(50_000);
        bot.replica.start_session(ANN);
        bot.receive(BOB, message).unwrap();
        bot.discard_output();
        bot.wait_until(70_000);
        assert_eq!(bot.sent(BOB), []);
        assert_eq!(bot.replica.wake_at(), at(80_000));

        bot.replica.handle_link_down(bot.now, ANN);
        assert_eq!(bot.session_link(), Some(BOB));
    }
}

#[test]
fn closed_link_leaves_no_state_and_ends_no_other_session() {
    let mut bot = Bot::linked();
    bot.await_blobs(1);
    bot.receive(ANN, mute(3, true)).unwrap();
    bot.replica.start_session(BOB);
    bot.replica.handle_link_down(bot.now, ANN);
    assert_eq!(bot.session_link(), Some(BOB));

    let mut replica = bot.replica;
    assert!(!replica.peers.contains_key(&ANN) && !replica.servers.contains_key(&ANN));
    assert!(!replica.queues.is_any_muted());
    assert_eq!(replica.neighbours.id(ANN), None);
    assert_eq!(replica.status().missing_blobs, 0);
}

///
#[test]
fn session_uploads_no_entry_that_is_in_the_future_for_the_other_members() {
    for (offset_secs, is_uploaded) in [(0, true), (3_600, false)] {
        let mut bot = Bot::linked();
        bot.receive(ANN, push_of(&note("a"))).unwrap();
        bot.replica.set_clock_offset(Some(offset_secs), true);
        bot.replica.start_session(ANN);
        bot.round_trip(&mut store_with(&[]));
        assert_eq!(bot.sent(ANN).contains(&upload(&note("a"))), is_uploaded);
    }
}

#[test]
fn session_does_not_time_out_while_its_request_advances_in_the_send_queue() {
    let mut bot = Bot::linked();
    bot.receive(BOB, push_of(&note("a"))).unwrap();
    bot.replica.start_session(ANN);
    let sent = bot.replica.next_message(at(20_000), ANN);
    assert_eq!(sent, Some(push_of(&note("a"))));

    for (ms, session) in [(49_999, Some(ANN)), (50_000, None)] {
        bot.wait_until(ms);
        assert_eq!(bot.session_link(), session);
    }
}

#[test]
fn refused_upload_does_not_count_against_the_own_session_on_its_link() {
    let mut bot = Bot::synchronised();
    bot.replica.start_session(ANN);
    bot.receive(ANN, upload(&entry(3, HOUR, "a", b""))).unwrap();
    assert_eq!(bot.replica.session_on(ANN).unwrap().refused_until(), None);

    bot.round_trip(&mut store_with(&[]));
    assert_eq!(bot.session_link(), None);
    assert_eq!(bot.replica.neighbours.next_session_at(), None);
}

/// E-9.3
#[test]
fn held_marker_is_merged_neither_during_a_pass_nor_after_an_aborted_one() {
    let entries = (0..100).map(|key| entry(2, 1, &key.to_string(), b"x"));
    let mut ann = store_with(&Vec::from_iter(entries));
    for is_honest in [true, false] {
        let mut bot = Bot::linked();
        bot.replica.start_session(ANN);
        let peer = bot.replica.peers.get_mut(&ANN).unwrap();
        peer.hold_marker(marker(2, 1), EntryOrigin::Session);

        // The first response only shows that many entries are missing. The next ones list them.
        bot.round_trip(&mut ann);
        for response in bot.responses(&mut ann) {
            assert!(!bot.has(&marker(2, 1)));
            let mut response = response.to_vec();
            if !is_honest {
                // Only its signature follows the last value.
                let last_value = response.len() - 64 - 1;
                response[last_value] ^= 1;
            }
            bot.receive(ANN, DataMessage::SyncResponse(response.into()))
                .unwrap();
        }

        assert_eq!(bot.session_link(), None);
        assert_eq!(bot.has(&marker(2, 1)), is_honest);
    }
}

#[test]
fn session_without_new_entries_does_not_settle_a_recent_push() {
    let mut bot = Bot::synchronised();
    let recent = entry(3, 5_000, "a", b"");
    bot.receive(BOB, push_of(&recent)).unwrap();
    bot.fetch(&[recent]);
    assert!(bot.replica.watermark.as_of(bot.now.wall) < date(5_000));
}

///
#[test]
fn diverged_session_leaves_the_confirmation_to_a_round_in_progress() {
    let mut bot = Bot::synchronised();
    bot.receive(ANN, DataMessage::Quota(Quota::new(1, 1)))
        .unwrap();
    bot.replica.sync(bot.now);
    bot.fetch(&[entry(9, 1, "a", b"")]);
    assert!(bot.is_synchronised());
}

// ---- Rounds and policies ----

#[test]
fn equal_root_at_an_old_date_is_no_match() {
    let mut bot = Bot::synchronised();
    let old = bot.summary();
    bot.receive(ANN, push_of(&entry(3, 6_000, "a", b"")))
        .unwrap();
    bot.wait_until(20_000);
    bot.receive(ANN, DataMessage::Status(old)).unwrap();
    assert_eq!(bot.replica.neighbours.next_session_at(), Some(at(30_001)));
}

#[test]
fn bot_reports_its_root_if_it_is_sampled_or_a_neighbour_of_the_requester() {
    for (is_in_sample, link, reports) in [(true, BOB, 1), (false, ANN, 1), (false, BOB, 0)] {
        let mut bot = Bot::linked();
        bot.replica.set_policy(bot.now, policy(100));
        let mut queries = (0..100).map(|ms| query(1, ms));
        let query = queries.find(|query| is_sampled(&query.id(), &id(0), 100) == is_in_sample);
        bot.receive(link, DataMessage::RootQuery(query.unwrap()))
            .unwrap();
        assert_eq!(bot.sent(link).len(), reports);
    }
}

#[test]
fn superseded_query_is_answered_with_the_newer_one_until_its_requester_is_removed() {
    let mut bot = Bot::linked();
    let [old, new] = [1, 2].map(|ms| DataMessage::RootQuery(query(3, ms)));
    bot.receive(ANN, new.clone()).unwrap();
    bot.discard_output();
    bot.receive(ANN, old.clone()).unwrap();
    assert_eq!(bot.sent(ANN), [new]);

    for members in [3, 4] {
        bot.replica.set_policy(bot.now, policy(members));
    }
    bot.receive(ANN, old.clone()).unwrap();
    assert_eq!(bot.sent(BOB), [old]);
}

#[test]
fn new_neighbour_gets_the_query_only_while_reports_are_collected() {
    for is_querying in [false, true] {
        let mut bot = Bot::synchronised();
        if is_querying {
            bot.replica.sync(bot.now);
        }
        bot.replica.handle_link_up(bot.now, LinkId(3), id(3));
        let sent = bot.sent(LinkId(3));
        assert_eq!(sent[0], DataMessage::Quota(Quota::default()));
        assert_eq!(
            matches!(sent[..], [.., DataMessage::RootQuery(_)]),
            is_querying
        );
    }
}

#[test]
fn comparing_roots_asks_again_only_if_a_member_has_not_confirmed() {
    for (members, unconfirmed) in [(3, vec![]), (4, vec![id(3)])] {
        let mut bot = Bot::synchronised();
        bot.replica.set_policy(bot.now, policy(members));
        bot.fetch(&[]);
        assert_eq!(bot.replica.compare_roots(bot.now), unconfirmed);
        assert_eq!(bot.sent(ANN).len(), unconfirmed.len());
    }
}

#[test]
fn policy_that_admits_other_entries_starts_a_round() {
    let quota = Quota::new(1, 1);
    let readers = [(id(3), RemovalCutoff::VoidsAll)].into();
    let former_members = [(id(9), None)].into();
    for (policy, starts_round) in [
        (policy(5), false),
        (DataPolicy { quota, ..policy(4) }, true),
        (
            DataPolicy {
                readers,
                ..policy(4)
            },
            true,
        ),
        (
            DataPolicy {
                former_members,
                ..policy(4)
            },
            true,
        ),
    ] {
        let mut bot = Bot::synchronised();
        let announced = (policy.quota == quota).then_some(DataMessage::Quota(quota));
        bot.replica.set_policy(bot.now, policy);
        assert_eq!(bot.sent(ANN).pop(), announced);
        bot.wait_until(15_000);
        assert_eq!(bot.replica.round.is_collecting_reports(), starts_round);
    }
}

#[test]
fn sole_member_trusts_itself_after_an_hour_unless_it_was_restored() {
    let restored = (Bytes::from(crate::storage::DATA_RESTORED_KEY), zeros(1));
    for (members, items, ms, has_doubts) in [
        (1, vec![], HOUR, false),
        (1, vec![], HOUR - 1, true),
        (2, vec![], HOUR, true),
        (1, vec![restored], HOUR, true),
    ] {
        let mut bot = Bot::restore(members, items);
        bot.wait_until(ms);
        bot.replica.set_clock_offset(None, false);
        assert_eq!(bot.replica.doubts_clock(), has_doubts);
        bot.replica.set_clock_offset(Some(0), true);
        assert!(!bot.replica.doubts_clock());
    }
}

#[test]
fn garbage_is_collected_once_the_bot_is_confirmed_or_alone() {
    for (mut bot, is_collected) in [
        (Bot::synchronised(), true),
        (Bot::restore(1, Vec::new()), true),
        (Bot::linked(), false),
    ] {
        bot.replica
            .put(bot.now, NOTES, "a", zeros(1), None)
            .unwrap();
        bot.replica.delete(bot.now, NOTES, "a").unwrap();
        bot.wait_until(1_000 * HOUR);
        let entry = bot
            .replica
            .store()
            .provenance(bot.now.wall, NOTES, None, "a");
        assert_eq!(entry.is_none(), is_collected);
    }
}

#[test]
fn idle_bot_sleeps_and_emits_nothing() {
    let mut bot = Bot::restore(1, Vec::new());
    let state = DataEvent::State(SyncState::Synchronised { confirmations: 0 });
    assert!(bot.actions().contains(&DataAction::Notify(state)));
    bot.wait_until(HOUR);
    assert_eq!(bot.actions(), []);
    assert_eq!(bot.replica.wake_at(), at(HOUR + 60_000));
}

#[test]
fn quotas_are_not_compared_if_voters_decide_them() {
    let mut bot = Bot::linked();
    let governance = Governance::Voted {
        voting_period: Duration::ZERO,
    };
    bot.replica.set_policy(
        bot.now,
        DataPolicy {
            governance,
            ..policy(4)
        },
    );
    bot.receive(ANN, DataMessage::Quota(Quota::new(1, 1)))
        .unwrap();
    assert_eq!(bot.actions(), []);
    assert_eq!(bot.replica.quota_message(), None);
}

#[test]
fn two_unknown_roots_are_no_match() {
    let mut bot = Bot::synchronised();
    bot.receive(ANN, push_of(&entry(3, 9_000, "a", b"")))
        .unwrap();
    bot.receive(ANN, push_of(&entry(1, 9_000, "a", b"")))
        .unwrap();
    // The removal makes the earlier roots unknown.
    bot.replica.set_policy(bot.now, policy(3));
    bot.receive(
        ANN,
        DataMessage::Backlog(RootSummary {
            root: None,
            ..SUMMARY
        }),
    )
    .unwrap();
    assert_eq!(bot.session_link(), Some(ANN));
}

// ---- Blobs ----

#[test]
fn attached_blob_must_have_the_declared_length() {
    let mut signed = entry(3, 0, "a", &zeros(2_000)).bytes().to_vec();
    // The hash and the signature follow the length.
    let last_byte = signed.len() - 32 - 64 - 1;
    signed[last_byte] ^= 1;
    let message = DataMessage::Entry {
        signed: signed.into(),
        value: zeros(2_000),
    };
    assert_eq!(Bot::linked().receive(ANN, message), MALFORMED);
}

#[test]
fn damaged_blob_costs_only_its_entry_and_starts_a_round_if_it_has_one() {
    for is_referenced in [true, false] {
        let mut bot = Bot::synchronised();
        let replica = &mut bot.replica;
        for (key, len) in [("a", 2_000), ("b", 3_000), ("b", 4_000)] {
            replica.put(bot.now, NOTES, key, zeros(len), None).unwrap();
        }
        if !is_referenced {
            replica.delete(bot.now, NOTES, "a").unwrap();
            replica.purge_history(bot.now, 7, id(0));
        }
        let hash = blob_of_zeros(2_000).hash;
        let key = replica.blobs.storage_key(&hash).unwrap();
        replica.load_blob(bot.now, hash);
        replica.handle_loaded(bot.now, &key, None);
        assert_eq!(
            replica.store().scan(bot.now.wall, NOTES, "", None).count(),
            1
        );
        let in_history = blob_of_zeros(3_000).hash;
        assert_eq!(replica.store.blob_refs.contains(&in_history), is_referenced);
        assert_eq!(bot.is_synchronised(), !is_referenced);
    }
}

#[test]
fn blob_of_a_refused_entry_is_not_requested() {
    let mut bot = Bot::linked();
    assert_eq!(
        bot.receive(ANN, push_of(&entry(3, HOUR, "a", &zeros(2_000)))),
        DROPPED
    );
    assert_eq!(bot.sent(ANN), []);
}

#[test]
fn synced_entry_that_does_not_get_its_blob_is_named_in_a_divergence() {
    let obstacles: [fn(&mut Bot); 3] = [
        // The request times out.
        |_| (),
        |bot| bot.await_blobs(8_192),
        |bot| {
            let shorter = BlobRef {
                length: 1_999,
                ..blob_of_zeros(2_000)
            };
            bot.replica
                .blobs
                .store(shorter, &zeros(1_999), &mut bot.replica.out);
        },
    ];
    for obstacle in obstacles {
        let mut bot = Bot::linked();
        obstacle(&mut bot);
        let signed = entry(3, 0, "a", &zeros(2_000));
        let entry = bot.replica.store.tree_entry(&signed);
        let payload = signed.bytes().clone();
        bot.replica
            .receive_synced(
                ANN,
                &[sync::ReceivedEntry { entry, payload }],
                EntryOrigin::Upload,
            )
            .unwrap();
        for ms in [0, 30_000] {
            bot.wait_until(ms);
        }

        bot.receive(ANN, DataMessage::Status(SUMMARY)).unwrap();
        let neighbours = &mut bot.replica.neighbours;
        for _ in 0..2 {
            neighbours.on_session_ended(at(HOUR), ANN, Diverged, 0);
        }
        let divergence = neighbours.pop_divergence(at(HOUR), || Root([0; 32]));
        assert_eq!(divergence.unwrap().first_rejected, Some(entry.key));
    }
}

// ---- Catching up ----

/// Returns a bot that has lost its confirmation, and starts a round in a few seconds.
fn unconfirmed() -> Bot {
    let mut bot = Bot::synchronised();
    bot.replica
        .round
        .mark_unsynchronised(bot.now.instant, &mut bot.replica.random);
    bot
}

#[test]
fn bot_claims_to_be_catching_up_only_if_a_round_is_about_to_confirm_it() {
    for (mut bot, has_round, is_catching_up) in [
        (Bot::linked(), false, true),
        (unconfirmed(), false, false),
        (unconfirmed(), true, true),
        (Bot::synchronised(), true, false),
    ] {
        if has_round {
            bot.replica.sync(bot.now);
        }
        bot.replica.send_status(ANN);
        assert!(matches!(
            bot.sent(ANN).pop(),
            Some(DataMessage::Status(sent)) if sent.is_synchronised != is_catching_up
        ));
    }
}

#[test]
fn converged_session_of_either_side_starts_the_round_at_once() {
    for is_served in [false, true] {
        let mut bot = unconfirmed();
        if is_served {
            bot.receive(ANN, comparison()).unwrap();
        }
        let status = DataMessage::Status(bot.summary());
        bot.receive(ANN, status).unwrap();
        assert_eq!(bot.replica.round.is_collecting_reports(), is_served);
    }
    for (author, state) in [(3, SyncState::Querying), (9, SyncState::Confirming)] {
        let mut bot = unconfirmed();
        bot.fetch(&[entry(author, 1, "a", b"")]);
        assert_eq!(bot.replica.state(), state);
    }
}

#[test]
fn report_says_whether_its_date_precedes_settled_entries() {
    let mut bot = Bot::linked();
    bot.receive(ANN, push_of(&note("a"))).unwrap();
    for (ms, is_settled) in [(1, false), (8_000, true)] {
        bot.wait_until(ms);
        bot.receive(ANN, DataMessage::RootQuery(query(1, ms)))
            .unwrap();
        assert!(matches!(
            bot.sent(ANN)[..],
            [DataMessage::RootReport(sent)] if sent.summary.has_newer_entries == is_settled
        ));
    }
}

#[test]
fn differing_status_of_a_smaller_id_is_answered_unless_it_is_catching_up() {
    for is_synchronised in [true, false] {
        let mut bot = Bot::synchronised();
        let link = LinkId(3);
        bot.replica
            .handle_link_up(bot.now, link, BotId::from_bytes_unchecked([0; 32]));
        bot.sent(link);
        for _ in 0..2 {
            bot.receive(
                link,
                DataMessage::Status(RootSummary {
                    is_synchronised,
                    ..SUMMARY
                }),
            )
            .unwrap();
        }
        assert_eq!(bot.sent(link).len(), usize::from(is_synchronised));
    }
}

#[test]
fn round_starts_one_session_without_waiting_for_reports() {
    let mut bot = Bot::linked();
    bot.receive(ANN, DataMessage::Status(SUMMARY)).unwrap();
    bot.discard_output();
    for (ms, has_requests) in [(1, true), (2, false), (5_000, false)] {
        bot.wait_until(ms);
        assert_eq!(!bot.sent(ANN).is_empty(), has_requests);
    }
}

#[test]
fn round_is_held_up_for_a_minute_by_a_neighbour_that_fetches_from_this_bot() {
    let mut bot = Bot::linked();
    bot.receive(BOB, push_of(&note("a"))).unwrap();
    bot.receive(
        ANN,
        DataMessage::Status(RootSummary {
            entries: 0,
            ..SUMMARY
        }),
    )
    .unwrap();
    for (ms, is_waiting) in [(5_000, true), (59_000, true), (60_000, false)] {
        bot.now = now(ms);
        bot.receive(ANN, comparison()).unwrap();
        assert_eq!(bot.replica.round.is_collecting_reports(), is_waiting);
    }
    let next_query = bot.replica.round.wake_at();
    assert_eq!(next_query, Some(at(63_000)));
}

///
#[test]
fn round_queries_again_before_the_next_session_if_one_has_delivered_entries() {
    // The entry of a stranger keeps the session from confirming the root.
    let refused = entry(9, 1, "a", b"");
    for (entries, next_session) in [
        (vec![refused.clone()], Some(BOB)),
        (vec![refused, note("a")], None),
    ] {
        let mut bot = Bot::linked();
        for link in [ANN, BOB] {
            bot.receive(link, DataMessage::Status(SUMMARY)).unwrap();
        }
        bot.wait_until(5_000);
        bot.fetch(&entries);
        assert_eq!(bot.session_link(), next_session);
    }
}

/// Returns a bot in its first round, whose root Bob and member 3 have confirmed.
fn confirmed_without_ann() -> Bot {
    let mut bot = Bot::linked();
    bot.replica.handle_link_up(bot.now, LinkId(3), id(3));
    let status = DataMessage::Status(bot.summary());
    // The first STATUS only starts the round.
    for link in [BOB, BOB, LinkId(3)] {
        bot.receive(link, status.clone()).unwrap();
    }
    bot
}

///
#[test]
fn confirmed_round_does_not_skip_a_neighbour_with_another_root() {
    let mut bot = confirmed_without_ann();
    // Ann's root arrives just as the wait for the reports ends.
    bot.now = now(5_000);
    bot.receive(ANN, DataMessage::Status(SUMMARY)).unwrap();
    assert_eq!(bot.replica.state(), SyncState::Fetching { from: id(1) });
}

///
#[test]
fn round_returns_to_a_neighbour_that_reconnects_with_more_entries() {
    let mut bot = confirmed_without_ann();
    let matching = DataMessage::Status(bot.summary());
    bot.receive(ANN, matching).unwrap();

    bot.replica.handle_link_down(bot.now, ANN);
    bot.replica.handle_link_up(bot.now, ANN, id(1));
    bot.receive(ANN, DataMessage::Status(SUMMARY)).unwrap();
    bot.wait_until(5_000);
    assert_eq!(bot.replica.state(), SyncState::Fetching { from: id(1) });
}

/// The limit that follows R-16.
#[test]
fn neighbour_with_a_slow_clock_confirms_a_bot_that_lacks_its_entries() {
    let mut bot = confirmed_without_ann();
    // Ann's clock is 400 s slow. Her entries are recent, so the root that she announces is empty.
    let summary = RootSummary {
        as_of: watermark::max_as_of(UnixMillis(START - 400_000)),
        entries: 100,
        ..bot.summary()
    };
    bot.receive(ANN, DataMessage::Status(summary)).unwrap();
    bot.wait_until(5_000);
    let confirmed_by_all = SyncState::Synchronised { confirmations: 3 };
    assert_eq!(bot.replica.state(), confirmed_by_all);
}

#[test]
fn round_that_has_merged_nothing_reports_only_the_state() {
    let mut bot = Bot::linked();
    let status = DataMessage::Status(bot.summary());
    for link in [ANN, BOB] {
        bot.receive(link, status.clone()).unwrap();
    }
    bot.discard_output();

    bot.wait_until(5_000);
    assert!(matches!(
        bot.actions()[..],
        [DataAction::Notify(DataEvent::State(_))]
    ));
}

#[test]
fn round_settles_for_one_confirmation_and_reports_what_it_has_merged() {
    let mut bot = Bot::linked();
    let status = DataMessage::Status(bot.summary());
    for _ in 0..2 {
        bot.receive(BOB, status.clone()).unwrap();
    }
    bot.fetch(&[entry(9, 1, "a", b"")]);
    for (ms, is_synchronised) in [(5_000, false), (8_000, false), (13_000, true)] {
        bot.wait_until(ms);
        assert_eq!(bot.is_synchronised(), is_synchronised);
    }
    let report = MergeReport {
        rejected: 1,
        ..MergeReport::default()
    };
    assert!(
        bot.actions()
            .contains(&DataAction::Notify(DataEvent::Merged(report)))
    );
}

#[test]
fn session_that_uploads_does_not_fetch_a_future_entry_twice() {
    let mut bot = Bot::linked();
    bot.receive(ANN, push_of(&note("a"))).unwrap();
    bot.fetch(&[entry(3, HOUR, "b", b"")]);
    assert_eq!(bot.replica.report.future, 1);
}

#[test]
fn long_session_reports_its_progress() {
    let mut bot = Bot::linked();
    bot.fetch(&Vec::from_iter(
        (0..1_200).map(|key| note(&key.to_string())),
    ));
    let is_progress =
        |action: &DataAction| matches!(action, DataAction::Notify(DataEvent::Progress { .. }));
    assert!(bot.actions().iter().any(is_progress));
}
