//! Programs that stop while something is under way.

use std::net::{Ipv4Addr, SocketAddr};
use std::thread;

use bytes::Bytes;
use interbot::{CommunityId, Config, Event, StorageItem};
use interbot_host::{Host, HostClock, RecordStore, StoreError, Then, listen, wall_clock};
use tokio::sync::mpsc;

use super::*;

/// A disk that takes its time.
struct SlowStore(MemoryStore);

impl RecordStore for SlowStore {
    fn read_all(&mut self) -> Result<Vec<StorageItem>, StoreError> {
        self.0.read_all()
    }

    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, StoreError> {
        self.0.get(key)
    }

    fn put(&mut self, records: &[StorageItem]) -> Result<(), StoreError> {
        thread::sleep(Duration::from_millis(50));
        self.0.put(records)
    }
}

#[tokio::test]
async fn a_post_that_waits_for_a_slow_disk_leaves_before_the_bot_stops() {
    let identities = [1, 2].map(|seed| Identity::from_seed([seed; 32]));
    let ids = identities.each_ref().map(Identity::id);
    let clock = HostClock::start();
    let listener = listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).expect("a free port");
    let address = listener.local_addr().expect("it listens").to_string();
    let [mut ann, mut bob] = identities.map(|identity| {
        let config = Config::new(CommunityId::from_name("slow"), ids.to_vec(), wall_clock());
        let node = Node::new(config, &identity, random_seed(), clock.now());
        Host::new(node, clock, None, SlowStore(MemoryStore::default()))
    });
    bob.node
        .dial(clock.now(), ids[0], address)
        .expect("a member");

    let (to_bob, orders) = mpsc::channel(1);
    let author = tokio::spawn(async move {
        let on_event = |_: &mut Node, _, event, _| {
            if matches!(event, Event::LinkUp { .. }) {
                to_bob.try_send(()).expect("there is room");
            }
            Then::GoOn
        };
        let on_order = |node: &mut Node, now, ()| {
            node.publish(now, b"last words").expect("not busy");
            Then::Stop
        };
        let is_heard = bob
            .run(None, orders, on_event, on_order)
            .await
            .expect("its records are in memory");
        (is_heard, bob.close().await.pending_posts())
    });
    let (_keeps_ann, no_orders) = mpsc::channel::<()>(1);
    let mut heard = Vec::new();
    let on_event = |_: &mut Node, _, event, _| match event {
        Event::Post { post, .. } => {
            heard.push(post.body());
            Then::GoOn
        }
        Event::LinkDown { .. } => Then::Stop,
        _ => Then::GoOn,
    };
    let run = ann.run(Some(listener), no_orders, on_event, |_, _, ()| Then::GoOn);
    timeout(SOON, run)
        .await
        .expect("the author goes")
        .expect("its records are in memory");
    assert_eq!(heard, [&b"last words"[..]]);
    assert_eq!(
        author.await.expect("it ends"),
        (true, 0),
        "somebody heard it, and nothing is left"
    );
}

#[tokio::test]
async fn the_last_post_of_a_program_that_just_ends_arrives() {
    let place = Place::new();
    let ann = place.bot("ann").found().start().await.expect("it founds");
    let line = ann.invite().await.expect("a member invites").to_string();
    // As a newcomer, and as a member that starts again.
    let (seed, store) = (random_seed(), MemoryStore::default());
    for text in ["hello", "again", "and again", "bye"] {
        // It takes no links, so it has to believe the invitation's address also after a restart.
        let bob = Community::with_store(Identity::from_seed(seed), SlowStore(store.clone()));
        let bob = if text == "hello" {
            bob.join(&line)
        } else {
            bob
        };
        // As `#[tokio::main]` does it.
        let program = thread::spawn(move || {
            let runtime = tokio::runtime::Runtime::new().expect("a runtime");
            runtime.block_on(async {
                let bob = bob.start().await.expect("it starts");
                if text == "hello" {
                    bob.synchronised().await.expect("it is let in");
                }
                bob.post(text).await.expect("it is taken");
            });
        });
        until(
            &ann,
            |event| matches!(event, CommunityEvent::Post { body, .. } if body == text),
        )
        .await;
        program.join().expect("it ends");
    }
}

#[tokio::test]
async fn a_command_that_runs_is_answered_before_its_bot_stops() {
    let place = Place::new();
    let [ann, bob] = two(&place).await;
    let owner = ann.clone();
    let add = move |_, (a, b): (u32, u32)| {
        let owner = owner.clone();
        async move {
            assert!(
                timeout(Duration::from_millis(100), owner.stop())
                    .await
                    .is_err(),
                "it waits for this"
            );
            owner.put("facts", "sum", "asked for").await?;
            Ok(a + b)
        }
    };
    ann.offer("add", add).await.expect("a good name");
    assert_eq!(call(&bob, &(2, 3)).await.expect("it ran"), 5);
    ann.stopped().await.expect("it stops then");
}

#[tokio::test]
async fn a_bot_whose_neighbour_has_hung_says_that_its_last_post_may_be_lost() {
    let place = Place::new();
    let ann = place.bot("ann").found().start().await.expect("it founds");
    let bob = place
        .bot("bob")
        .join(ann.invite().await.expect("a member invites").to_string());
    let (goes_on, hangs) = std::sync::mpsc::channel::<()>();
    let (hung, has_hung) = tokio::sync::oneshot::channel();
    let program = thread::spawn(move || {
        let bob = bob.start_blocking().expect("it joins");
        bob.events()
            .find(|event| matches!(event, CommunityEvent::Post { .. }));
        let hang = move |_: &mut Node, _| hung.send(()).is_ok() && hangs.recv().is_ok();
        bob.with(hang).expect("it runs");
    });
    until(&ann, |event| matches!(event, CommunityEvent::Admitted(_))).await;
    ann.post("hello").await.expect("it is taken");
    timeout(SOON, has_hung)
        .await
        .expect("it comes soon")
        .expect("it hangs");
    ann.with(|node, now| node.publish(now, b"bye"))
        .await
        .expect("it runs")
        .expect("it is taken");
    assert!(matches!(ann.stop().await, Err(CommunityError::Unheard)));
    drop(goes_on);
    program.join().expect("it ends");
}
