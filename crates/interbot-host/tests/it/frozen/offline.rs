//! A host with real storage and a virtual clock, all of whose dials fail.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use interbot::api::{self, Error, Event, Method, RequestId, Response, WarningKind};
use interbot::bytes::Bytes;
use interbot::{Action, Input, Instant, Node, Now, Options, Output, UnixMillis};
use interbot_host::{DataDir, FileStorage, Storage, StorageBatch};

use super::SECOND;

/// A running bot. It panics if it reports damage.
pub(super) struct OfflineBot {
    node: Node,
    storage: FileStorage,
    now: Now,
    responses: BTreeMap<RequestId, Result<Response, Error>>,
    pub(super) events: Vec<Event>,
    pub(super) dialled: BTreeSet<String>,
    /// The keys of the storage items that the bot has deleted.
    pub(super) deleted: Vec<Bytes>,
}

impl OfflineBot {
    pub(super) fn start(dir: &Path, wall: UnixMillis) -> Self {
        let dir = DataDir::open(dir).unwrap();
        let mut storage = dir.storage().unwrap();
        let (items, instant) = (storage.load().unwrap(), Instant::ZERO);
        let now = Now { instant, wall };
        let mut bot = Self {
            node: Node::open(Options::default(), dir.identity(), [0; 32], now, items).unwrap(),
            storage,
            now,
            responses: BTreeMap::new(),
            events: Vec::new(),
            dialled: BTreeSet::new(),
            deleted: Vec::new(),
        };
        bot.call(api::Events::new());
        bot.run_for(60 * SECOND);
        bot
    }

    pub(super) fn call<M: Method>(&mut self, request: M) -> M::Output {
        let id = self.node.request(self.now, request);
        self.run_for(SECOND);
        M::output(self.responses.remove(&id).expect(M::NAME).unwrap()).unwrap()
    }

    fn run_for(&mut self, duration: Duration) {
        for _ in 0..duration.as_secs() {
            self.now.instant = self.now.instant + SECOND;
            self.now.wall.0 += 1_000;
            let mut inputs = vec![Input::Timeout];
            while let Some(input) = inputs.pop() {
                self.node.handle(self.now, input).unwrap();
                if inputs.is_empty() {
                    inputs = self.execute_actions();
                }
            }
        }
    }

    fn execute_actions(&mut self) -> Vec<Input> {
        let (mut batch, mut inputs) = (StorageBatch::default(), Vec::new());
        while let Output::Do(action) = self.node.poll() {
            match action {
                Action::Persist { id, item } => {
                    if item.value.is_empty() {
                        self.deleted.push(item.key.clone());
                    }
                    batch.persist(id, item);
                }
                Action::Load { key } => batch.load(key),
                Action::Dial {
                    link, addresses, ..
                } => {
                    self.dialled
                        .extend(addresses.into_iter().map(|it| it.address));
                    inputs.push(Input::Failed(link, "offline".into()));
                }
                Action::Respond { id, result } => {
                    self.responses.insert(id, result);
                }
                Action::Deliver { event, .. } => {
                    if let Event::Warning(warning) = &event {
                        assert_ne!(warning.kind, WarningKind::StorageCorrupted, "{warning:?}");
                    }
                    self.events.push(event);
                }
                _ => {}
            }
        }
        inputs.extend(batch.execute(&mut self.storage).unwrap());
        inputs
    }
}
