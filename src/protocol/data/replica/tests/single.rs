//! One replica whose neighbours and storage the test plays, and the tests of its clock and timers.

use super::*;
use crate::protocol::data::store::MergeOutcome;
use crate::protocol::data::sync::{self, SyncReply};

/// Returns the store of a neighbour whose clock is an hour ahead.
pub(super) fn store_with(entries: &[SignedEntry]) -> EntryStore {
    let mut store = EntryStore::new(Arc::new(InsecureCrypto), Identity::numbered(1), community());
    store.set_policy(now(0).wall, policy(10));
    for signed in entries {
        assert_eq!(store.merge(now(HOUR).wall, signed), MergeOutcome::New);
    }
    store
}

pub(super) struct Bot {
    pub(super) replica: Replica,
    pub(super) now: Now,
}

impl Bot {
    pub(super) fn restore(members: u8, items: Vec<(Bytes, Bytes)>) -> Self {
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
    pub(super) fn linked() -> Self {
        let mut bot = Self::restore(4, Vec::new());
        bot.replica.handle_link_up(bot.now, ANN, id(1));
        bot.replica.handle_link_up(bot.now, BOB, id(2));
        bot.discard_output();
        bot
    }

    /// Returns a bot whose root Ann and Bob have confirmed. Its clock shows 5 seconds.
    pub(super) fn synchronised() -> Self {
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

    pub(super) fn summary(&mut self) -> RootSummary {
        RootSummary {
            as_of: EntryVersion::at(self.now.wall),
            root: Some(self.replica.store.root()),
            entries: 0,
            ..SUMMARY
        }
    }

    pub(super) fn is_synchronised(&self) -> bool {
        matches!(self.replica.state(), SyncState::Synchronised { .. })
    }

    pub(super) fn session_link(&self) -> Option<LinkId> {
        self.replica.session.as_ref().map(SyncSession::link)
    }

    pub(super) fn has(&self, signed: &SignedEntry) -> bool {
        let store = self.replica.store();
        store.signed_entry(&store.tree_entry(signed).key).as_ref() == Some(signed)
    }

    pub(super) fn wait_until(&mut self, ms: u64) {
        self.now = now(ms);
        self.replica.handle_timeout(self.now);
    }

    pub(super) fn receive(
        &mut self,
        link: LinkId,
        message: DataMessage,
    ) -> Result<(), DataMessageError> {
        self.replica.handle_message(self.now, link, message)
    }

    pub(super) fn actions(&mut self) -> Vec<DataAction> {
        from_fn(|| self.replica.poll()).collect()
    }

    pub(super) fn sent(&mut self, link: LinkId) -> Vec<DataMessage> {
        from_fn(|| self.replica.next_message(self.now.instant, link)).collect()
    }

    pub(super) fn discard_output(&mut self) {
        self.sent(ANN);
        self.sent(BOB);
        self.actions();
    }

    pub(super) fn overload_storage(&mut self) {
        self.replica.out.persist("other".into(), zeros(16 << 20));
    }

    pub(super) fn complete_writes(&mut self) {
        let write = self.replica.out.writes().last();
        self.replica.handle_persisted(self.now, write);
    }

    /// Makes so many of Ann's entries wait for their blobs.
    pub(super) fn await_blobs(&mut self, count: u32) {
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
    pub(super) fn responses(&mut self, store: &mut EntryStore) -> Vec<Bytes> {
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
    pub(super) fn round_trip(&mut self, store: &mut EntryStore) {
        for response in self.responses(store) {
            self.receive(ANN, DataMessage::SyncResponse(response))
                .unwrap();
        }
    }

    /// Starts a session with Ann, who has `entries`, and responds to its requests. Returns the
    /// other messages to Ann.
    pub(super) fn fetch(&mut self, entries: &[SignedEntry]) -> Vec<DataMessage> {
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

#[test]
fn idle_bot_sleeps_and_emits_nothing() {
    let mut bot = Bot::restore(1, Vec::new());
    let state = DataEvent::State(SyncState::Synchronised { confirmations: 0 });
    assert!(bot.actions().contains(&DataAction::Notify(state)));
    bot.wait_until(HOUR);
    assert_eq!(bot.actions(), []);
    assert_eq!(bot.replica.wake_at(), at(HOUR + 60_000));
}
