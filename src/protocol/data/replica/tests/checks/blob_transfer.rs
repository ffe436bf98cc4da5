//! The windows, queues and timeouts with which blobs are fetched and served.

use super::*;
use crate::protocol::data::replica::blobs::FragmentOutcome::{
    self, Absent, Complete, Ignored, Partial,
};

const FULL: usize = MAX_PAYLOAD_LEN;

struct Fetching {
    fetchers: BlobFetchers,
    signed: SignedEntry,
}

impl Fetching {
    fn new() -> Self {
        let mut fetchers = BlobFetchers::default();
        fetchers.insert(ANN);
        fetchers.insert(BOB);
        let signed = entry(1, 0, "a", b"");
        Self { fetchers, signed }
    }

    fn offer_as(&mut self, origin: EntryOrigin, link: LinkId, blob: BlobRef) -> bool {
        self.fetchers
            .want(link, EntryHash([0; 32]), &self.signed, blob, origin)
    }

    fn offer(&mut self, link: LinkId, blob: BlobRef) -> bool {
        self.offer_as(EntryOrigin::Push, link, blob)
    }

    /// Returns the blobs that are requested on `link` at this time.
    fn requests(&mut self, ms: u64, link: LinkId) -> Vec<ValueHash> {
        self.fetchers.fill_windows(at(ms));
        let mut all = Vec::new();
        while let Some(DataMessage::BlobRequest(hashes)) = self.fetchers.next(link) {
            assert!((1..=504).contains(&hashes.len()));
            all.extend(hashes);
        }
        all
    }

    fn receive(&mut self, ms: u64, fragment: BlobFragment) -> FragmentOutcome {
        self.fetchers
            .handle_fragment(at(ms), ANN, &fragment)
            .unwrap()
    }
}

#[test]
fn request_window_is_limited_in_blobs_and_bytes() {
    for (length, window) in [(1_025, 2_048), (32_768, 128)] {
        let mut bot = Fetching::new();
        for number in 0..window + 2 {
            bot.offer(ANN, numbered_blob(number, length));
        }
        assert_eq!(bot.requests(0, ANN).len(), window as usize);

        let outcome = bot.receive(0, fragment(numbered_blob(0, length), 0, 0));
        assert!(matches!(outcome, Absent(entries) if entries.len() == 1));
        assert_eq!(bot.requests(0, ANN).len(), 1);
    }
}

#[test]
fn waiting_entries_pause_sessions_and_are_limited() {
    let mut bot = Fetching::new();
    for number in 0..=8_192 {
        assert_eq!(bot.fetchers.is_congested(ANN), number >= 4_096);
        assert_eq!(bot.offer(ANN, numbered_blob(number, 2_000)), number < 8_192);
    }
}

#[test]
fn blobs_that_arrive_from_elsewhere_cannot_grow_the_queue_and_are_not_requested() {
    let mut bot = Fetching::new();
    let blob = numbered_blob(0, 2_000);
    assert_limit(32_768, || {
        bot.fetchers.take_waiting(&blob.hash);
        bot.offer(ANN, blob)
    });
    assert_eq!(bot.requests(0, ANN), []);
}

#[test]
fn neighbour_that_responds_without_reading_cannot_grow_the_unsent_requests() {
    let mut bot = Fetching::new();
    for number in 0..4_097 {
        let blob = numbered_blob(number, 2_000);
        bot.offer(ANN, blob);
        bot.fetchers.fill_windows(at(0));
        bot.receive(0, fragment(blob, 0, 0));
    }
    assert!(!bot.fetchers.has_next(ANN));
}

#[test]
fn waiting_entry_passes_from_a_push_to_a_session_but_not_back() {
    let mut bot = Fetching::new();
    let blob = numbered_blob(0, 2_000);
    for origin in [
        EntryOrigin::Push,
        EntryOrigin::Session,
        EntryOrigin::Push,
        EntryOrigin::Upload,
    ] {
        bot.offer_as(origin, ANN, blob);
    }
    assert!(bot.fetchers.has_waiting(ANN, EntryOrigin::Session));
    assert!(bot.fetchers.has_waiting_sync_entries(ANN));
    assert!(!bot.fetchers.has_waiting(ANN, EntryOrigin::Push));

    bot.fetchers.take_waiting(&blob.hash);
    assert!(!bot.fetchers.has_waiting(ANN, EntryOrigin::Session));
}

#[test]
fn entries_with_one_blob_are_released_oldest_first() {
    let mut fetchers = Fetching::new().fetchers;
    let blob = numbered_blob(0, 2_000);
    for (hash, ms) in [(1, 9), (2, 5)] {
        fetchers.want(
            ANN,
            EntryHash([hash; 32]),
            &entry(1, ms, "a", b""),
            blob,
            EntryOrigin::Push,
        );
    }
    assert_eq!(fetchers.take_waiting(&blob.hash)[0].1.version(), date(5));
}

#[test]
fn idle_neighbour_is_asked_after_three_seconds_for_a_blob_that_is_still_missing() {
    let mut bot = Fetching::new();
    let [arrived, missing] = [1, 2].map(|number| numbered_blob(number, 2_000));
    for link in [ANN, BOB] {
        bot.offer(link, arrived);
        bot.offer(link, missing);
    }
    assert_eq!(bot.requests(0, BOB), []);
    assert_eq!(bot.fetchers.wake_at(at(0)), Some(at(3_000)));

    bot.fetchers.take_waiting(&arrived.hash);
    assert_eq!(bot.requests(2_999, BOB), []);
    assert_eq!(bot.requests(3_000, BOB), [missing.hash]);
}

#[test]
fn duplicate_request_waits_for_the_window_and_for_other_blobs() {
    // The window holds 128 of these blobs.
    for (others, wake_at) in [(128, 3_000), (129, 30_000)] {
        let mut bot = Fetching::new();
        bot.offer(ANN, numbered_blob(0, 32_768));
        for number in 0..=others {
            bot.offer(BOB, numbered_blob(number, 32_768));
        }
        bot.requests(0, BOB);
        assert_eq!(bot.fetchers.wake_at(at(0)), Some(at(wake_at)));
        assert_eq!(bot.requests(3_000, BOB), []);
        assert_eq!(bot.fetchers.wake_at(at(3_000)), Some(at(30_000)));
    }
}

#[test]
fn only_the_next_fragment_continues_a_blob_and_restarts_the_timeout() {
    let mut bot = Fetching::new();
    let [first, second] = [FULL + 1, FULL + 2].map(blob_of_zeros);
    bot.offer(ANN, first);
    bot.offer(ANN, second);
    bot.requests(0, ANN);
    assert!(matches!(bot.receive(0, fragment(first, FULL, 1)), Ignored));
    assert!(matches!(bot.receive(1, fragment(first, 0, FULL)), Partial));
    assert!(matches!(bot.receive(2, fragment(second, FULL, 2)), Ignored));
    assert!(matches!(bot.receive(2, fragment(first, 1, 1)), Ignored));
    assert_eq!(bot.fetchers.wake_at(at(2)), Some(at(30_001)));

    assert!(matches!(
        bot.receive(3, fragment(first, FULL, 1)),
        Complete(_)
    ));
    assert_eq!(bot.fetchers.wake_at(at(3)), Some(at(30_003)));
    bot.receive(4, fragment(second, 0, 0));
    assert_eq!(bot.fetchers.wake_at(at(4)), None);
}

#[test]
fn restarted_short_long_or_false_fragment_is_a_violation() {
    let blob = numbered_blob(0, FULL as u32 + 2);
    for (offset, len, error) in [
        (0, FULL, DataMessageError::Malformed),
        (FULL, 1, DataMessageError::Malformed),
        (FULL, 3, DataMessageError::Malformed),
        (FULL, 2, DataMessageError::InvalidSignature),
    ] {
        let mut bot = Fetching::new();
        bot.offer(ANN, blob);
        bot.requests(0, ANN);
        bot.receive(0, fragment(blob, 0, FULL));
        let next = fragment(blob, offset, len);
        assert_eq!(
            bot.fetchers.handle_fragment(at(0), ANN, &next).err(),
            Some(error)
        );
    }
}

#[test]
fn server_reads_each_blob_once_and_only_256_kib_ahead() {
    let mut index = BlobIndex::default();
    let mut server = BlobServer::default();
    let value = zeros(32_768);
    for number in 0..10 {
        let blob = numbered_blob(number, 32_768);
        index.store(blob, &value, &mut DataOutbox::default());
        server.enqueue(vec![blob.hash; 2]);
    }
    let loading = Vec::from_iter(from_fn(|| server.next_to_load(&index)));
    assert_eq!(
        loading,
        Vec::from_iter((0..8).map(|number| numbered_blob(number, 32_768)))
    );

    server.handle_loaded(&loading[0].hash, Some(&value));
    assert_eq!(server.next_to_load(&index), None);
    assert_limit(3, || server.next().is_some());
    assert_limit(1, || server.next_to_load(&index).is_some());
}

#[test]
fn server_limits_its_queue_and_the_fragments_of_a_message() {
    let mut server = BlobServer::default();
    let absent = numbered_blob(0, 0);
    assert_limit(64, || server.enqueue(vec![absent.hash; 64]));
    assert_eq!(server.next_to_load(&BlobIndex::default()), None);
    let full = Some(DataMessage::Blobs(vec![fragment(absent, 0, 0); 64]));
    assert_limit(64, || server.next() == full);
}

#[test]
fn blob_that_is_offered_again_is_not_requested_twice() {
    let mut bot = Fetching::new();
    let blob = numbered_blob(0, 2_000);
    for (ms, requests) in [(0, 1), (1, 0), (5_000, 0)] {
        bot.fetchers.take_waiting(&blob.hash);
        bot.offer(ANN, blob);
        assert_eq!(bot.requests(ms, ANN).len(), requests);
    }
    assert_eq!(
        [29_999, 30_000].map(|ms| bot.fetchers.take_overdue(at(ms)).len()),
        [0, 1]
    );

    bot.offer(ANN, blob);
    assert_eq!(bot.requests(31_000, ANN), []);
    assert_eq!(bot.fetchers.take_overdue(at(60_000)).len(), 1);
}
