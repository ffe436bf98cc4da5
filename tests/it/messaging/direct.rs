//! Tests of direct messages between whole bots (rules ).

use interbot::api::Message;
use interbot::client::Subscription;
use interbot::internal::protocol::data::mailbox::{MAX_UNACKNOWLEDGED, MailId};
use interbot::internal::protocol::data::{Namespace, Value};
use interbot::prelude::*;
use interbot::sim::{Attack, BotRef, Network, PathConfig, Sim};

use super::{MINUTE, SECOND};

const DAY_MS: i64 = 86_400_000;

async fn send(from: &Bot, to: &str, body: &str) -> String {
    from.send(to, body).await.expect("the message is valid")
}

/// Returns the messages that arrive until there is none for five seconds.
async fn receive(sim: &Sim, inbox: &mut Subscription<Message<String>>) -> Vec<Message<String>> {
    let mut messages = Vec::new();
    while let Some(Some(message)) = sim.timeout(5 * SECOND, inbox.next()).await {
        messages.push(message.expect("the message is a string"));
    }
    messages
}

/// Returns the bodies of the messages that a new subscription of `bot` receives.
async fn bodies(sim: &Sim, bot: &Bot) -> Vec<String> {
    let messages = receive(sim, &mut bot.inbox()).await;
    messages.into_iter().map(|message| message.body).collect()
}

async fn acknowledge_all(bot: &Bot, messages: &[Message<String>]) {
    let pending: Vec<_> = messages
        .iter()
        .map(|message| bot.acknowledge(message))
        .collect();
    for result in futures_util::future::join_all(pending).await {
        result.expect("the bot can write");
    }
}

/// Returns the numbers of messages and of acknowledgements in the replica of the bot `index`.
fn stored(sim: &Sim, index: usize) -> [usize; 2] {
    sim.with_network(|net| {
        let store = net.node(BotRef::from_index(index)).data();
        [Namespace::MAIL, Namespace::ACK]
            .map(|namespace| store.scan(UnixMillis(0), namespace, "", None).count())
    })
}

/// Returns the number of marks in the storage of the bot `index`.
fn marks(sim: &Sim, index: usize) -> usize {
    sim.with_network(|net| {
        let items = net.stored_items(BotRef::from_index(index));
        items.filter(|item| item.key.starts_with(b"mail/")).count()
    })
}

#[test]
fn message_reaches_only_recipient_and_is_deleted_once_acknowledged() {
    Sim::run(1, async |sim| {
        let [ann, bob, cat] = sim.community(["ann", "bob", "cat"]).await;
        let mut inbox = bob.inbox();
        let id = send(&ann, "bob", "hello").await;
        let messages = receive(&sim, &mut inbox).await;
        let seen: Vec<_> = messages
            .iter()
            .map(|m| (&m.id, m.from.id, &m.body[..]))
            .collect();
        assert_eq!(seen, [(&id, ann.id(), "hello")]);
        assert_eq!(bodies(&sim, &bob).await, ["hello"]);
        assert!(bodies(&sim, &cat).await.is_empty());

        // Only the recipient's acknowledgement counts.
        acknowledge_all(&cat, &messages).await;
        sim.settle().await;
        assert_eq!(stored(&sim, 2), [1, 0]);
        acknowledge_all(&bob, &messages).await;
        acknowledge_all(&bob, &messages).await;
        assert!(bodies(&sim, &bob).await.is_empty());
        assert_eq!(stored(&sim, 2), [0, 1]);
    });
}

#[test]
fn messages_wait_in_order_although_sender_and_recipient_are_never_online_together() {
    Sim::run(1, async |sim| {
        let [ann, bob, _] = sim.fixed_community(["ann", "bob", "cat"]).await;
        sim.stop(&bob).await;
        // The middle one is a blob of the maximum size.
        let sent = ["first".into(), "x".repeat(64_974), "last".into()];
        for body in &sent {
            send(&ann, "bob", body).await;
        }
        sim.stop(&ann).await;
        let bob = sim.restart(&bob).await;
        let mut inbox = bob.inbox();
        sim.settle().await;
        let messages = receive(&sim, &mut inbox).await;
        assert!(messages.iter().map(|message| &message.body).eq(&sent));
        acknowledge_all(&bob, &messages).await;
        sim.stop(&bob).await;
        sim.sleep(SECOND).await;
        assert_eq!(stored(&sim, 2), [3, 1]);

        sim.restart(&ann).await;
        sim.settle().await;
        assert_eq!(stored(&sim, 2), [0, 1]);
        sim.restart(&bob).await;
        sim.settle().await;
        assert_eq!(marks(&sim, 1), 0);
    });
}

#[test]
fn restored_recipient_learns_its_acknowledgements_from_other_members() {
    for has_backup in [true, false] {
        Sim::run(1, async |sim| {
            sim.with_network(|net| net.set_crypto(interbot::crypto::RustCrypto));
            let [ann, bob, _] = sim.fixed_community(["ann", "bob", "cat"]).await;
            send(&ann, "bob", "handled").await;
            let handled = receive(&sim, &mut bob.inbox()).await;
            let backup = if has_backup {
                sim.back_up(&bob)
            } else {
                Default::default()
            };
            send(&ann, "bob", "pending").await;
            // The sender cannot delete the first message any more.
            sim.stop(&ann).await;
            acknowledge_all(&bob, &handled).await;
            sim.settle().await;

            let bob = sim.restore(&bob, &backup).await;
            sim.settle().await;
            let messages = receive(&sim, &mut bob.inbox()).await;
            assert!(
                messages.iter().map(|message| &message.body).eq(["pending"]),
                "{messages:?}"
            );
        });
    }
}

#[test]
fn stored_message_is_delivered_and_acknowledged_without_peers() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        send(&bob, "ann", "hello").await;
        sim.settle().await;
        sim.stop(&bob).await;

        let ann = sim.restart(&ann).await;
        let messages = receive(&sim, &mut ann.inbox()).await;
        assert_eq!(messages.len(), 1);
        acknowledge_all(&ann, &messages).await;
        let ann = sim.restart(&ann).await;
        assert!(bodies(&sim, &ann).await.is_empty());
    });
}

#[test]
fn message_from_a_slow_clock_is_delivered() {
    // Whether bob has heard from ann when he sends, and whether his clock is set while he is alone.
    for (is_linked, is_set) in [(true, false), (false, false), (false, true)] {
        Sim::run(1, async |sim| {
            let [ann, bob] = sim.community(["ann", "bob"]).await;
            sim.stop(&bob).await;
            if !is_linked {
                sim.stop(&ann).await;
            }
            sim.set_clock_offset(&bob, -10 * DAY_MS);
            let bob = sim.restart(&bob).await;
            sim.sleep(10 * SECOND).await;
            let sent = ["I am back".into(), "x".repeat(2_000)];
            for body in &sent {
                send(&bob, "ann", body).await;
            }
            if is_set {
                sim.set_clock_offset(&bob, 0);
                sim.sleep(SECOND).await;
                sim.restart(&bob).await;
            }
            let ann = sim.restart(&ann).await;
            sim.sleep(2 * MINUTE).await;
            assert_eq!(bodies(&sim, &ann).await, sent, "{is_linked} {is_set}");
        });
    }
}

#[test]
fn eviction_repeats_no_acknowledged_message() {
    use api::InvitedRole::{Learner, Reader};
    const QUOTA: u64 = 300;
    // Bob can list no message as a reader or with a full quota, and otherwise only 64.
    for (role, own_entries) in [(Reader, 0), (Learner, QUOTA), (Learner, 0)] {
        Sim::run(1, async |sim| {
            let mut rules = api::Rules::default();
            rules.max_entries = QUOTA;
            sim.set_rules(rules);
            let ann = sim.create("ann").await;
            let invitation = ann.invite_as(role).await.expect("ann can invite");
            let bob = sim.join("bob", invitation).await;
            bob.ready().await.expect("bob is admitted");
            for key in (0..own_entries).map(|key| key.to_string()) {
                bob.map("own").put(&key, &true).await.expect("it fits");
            }
            for number in 0..100 {
                send(&ann, "bob", &number.to_string()).await;
            }
            let messages = receive(&sim, &mut bob.inbox()).await;
            let leave_tombstones = async |ann: &Bot, keys: std::ops::Range<u64>| {
                for key in keys.map(|key| key.to_string()) {
                    ann.map("facts")
                        .put(&key, &true)
                        .await
                        .expect("ann can write");
                    ann.map::<bool>("facts")
                        .delete(&key)
                        .await
                        .expect("ann can write");
                    sim.sleep(SECOND / 4).await;
                }
            };
            leave_tombstones(&ann, 0..400).await;
            sim.stop(&ann).await;
            acknowledge_all(&bob, &messages[36..]).await;
            acknowledge_all(&bob, &messages[10..36]).await; // These no longer fit into the list.
            sim.stop(&bob).await;

            // Ann collects garbage, and so renews her messages.
            let ann = sim.restart(&ann).await;
            leave_tombstones(&ann, 400..900).await;

            // Bob's sync evicts them. Before their renewals arrive, he acknowledges the remaining
            // ones, and restarts.
            let mut slow = PathConfig::default();
            slow.bytes_per_second = Some(20_000);
            sim.with_network(|net| net.set_default_path(slow));
            let bob = sim.restart(&bob).await;
            let evicted = sim.timeout(MINUTE, async {
                while stored(&sim, 1)[0] == messages.len() {
                    sim.sleep(SECOND / 100).await;
                }
            });
            evicted.await.expect("the sync evicts a message");
            acknowledge_all(&bob, &messages[..10]).await;
            let bob = sim.restart(&bob).await;
            sim.settle().await;
            assert_eq!(bodies(&sim, &bob).await, [""; 0], "{role:?} {own_entries}");
        });
    }
}

#[test]
fn marks_of_absent_messages_are_limited_to_a_quota() {
    Sim::run(1, async |sim| {
        let mut rules = api::Rules::default();
        rules.max_entries = 60;
        sim.set_rules(rules);
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let peer = ann.id();
        for number in 0..200 {
            let request = api::Acknowledge::new(MailId { peer, number }.key());
            bob.request(request).await.expect("the id is valid");
        }
        assert_eq!(marks(&sim, 1), 60);
    });
}

#[test]
fn messages_do_not_make_vandalism_permanent() {
    const QUOTA: u64 = 200;
    Sim::run(1, async |sim| {
        let mut rules = api::Rules::default();
        rules.max_entries = QUOTA;
        sim.set_rules(rules);
        let [ann, bob, cat, eve] = sim.community(["ann", "bob", "cat", "eve"]).await;
        let handle = ann.clone();
        sim.spawn(&ann, async move {
            let mut inbox = handle.inbox::<u64>();
            while let Some(Ok(message)) = inbox.next().await {
                let _ = handle.acknowledge(&message).await;
            }
        });
        let keys = || (0..30).map(|key| key.to_string());
        for key in keys() {
            ann.map("facts")
                .put(&key, &true)
                .await
                .expect("ann can write");
        }
        sim.settle().await;

        for key in keys() {
            eve.map::<bool>("facts")
                .delete(&key)
                .await
                .expect("eve can write");
        }
        for number in 0..3 * QUOTA {
            // Her own quota may stop her.
            let _ = eve.send("ann", &number).await;
            sim.sleep(SECOND / 10).await;
        }
        sim.sleep(MINUTE).await;
        let change = api::ProposedChange::remove(eve.id().to_string(), Some(UnixMillis(0)));
        ann.propose(change, "").await.expect("ann is a voter");
        sim.sleep(5 * SECOND).await;
        let number = ann.proposals().await.expect("ann is running")[0].number;
        for voter in [&bob, &cat] {
            // This fails if the proposal has already passed.
            let _ = voter.vote(number, api::Choice::Yes).await;
        }
        sim.sleep(10 * MINUTE).await;
        for key in keys() {
            assert_eq!(bob.map("facts").get(&key).await, Ok(Some(true)));
        }
    });
}

#[test]
fn expired_message_is_not_delivered() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        ann.send("bob", "brief")
            .ttl(MINUTE)
            .await
            .expect("the message is valid");
        send(&ann, "bob", "lasting").await;
        assert_eq!(bodies(&sim, &bob).await, ["brief", "lasting"]);
        sim.sleep(MINUTE).await;
        assert_eq!(bodies(&sim, &bob).await, ["lasting"]);
    });
}

#[test]
fn flood_of_messages_is_paced_and_holds_up_no_other_sender() {
    Sim::run(1, async |sim| {
        let [ann, bob, cat] = sim.fixed_community(["ann", "bob", "cat"]).await;
        let flood = (0..1_200).map(|_| send(&ann, "bob", "spam"));
        futures_util::future::join_all(flood).await;
        sim.settle().await;
        // Like a hostile sender, ann deletes none of her messages.
        sim.stop(&ann).await;

        let mut inbox = bob.inbox();
        let mut messages = receive(&sim, &mut inbox).await;
        send(&cat, "bob", "hello").await;
        assert_eq!(receive(&sim, &mut inbox).await.len(), 1);
        for _ in 0..1_200 / MAX_UNACKNOWLEDGED {
            assert_eq!(messages.len(), MAX_UNACKNOWLEDGED);
            acknowledge_all(&bob, &messages).await;
            messages = receive(&sim, &mut inbox).await;
        }
        assert_eq!((stored(&sim, 1), marks(&sim, 1)), ([1_201, 1], 1_200));
        let bob = sim.restart(&bob).await;
        assert_eq!(bodies(&sim, &bob).await, ["hello"]);

        sim.restart(&ann).await;
        sim.sleep(MINUTE).await;
        assert_eq!((stored(&sim, 1), marks(&sim, 1)), ([1, 1], 0));
    });
}

#[test]
fn copied_ciphertext_and_malformed_entries_are_not_delivered() {
    let mut net = Network::new(1);
    let attack = |index| (index == 2).then_some(Attack::Scripted);
    let bots = net.open_fixed_with("test", 3, attack, |_| {});
    let (ann, bob, cat) = (bots[0], bots[1], bots[2]);
    net.dial(ann, bob);
    net.dial(cat, bob);
    let message = api::SendMessage::new("bot1", Default::default());
    let id = net.call(ann, message).expect("the message is valid");
    net.run_for(5 * SECOND);

    let id = MailId::parse(&id).expect("the id is valid");
    let key = id.reversed(net.id(bob)).key();
    let store = net.node(bob).data();
    let entry = store.get(UnixMillis(0), Namespace::MAIL, Some(&net.id(ann)), &key);
    let Value::Inline(sealed) = entry.expect("it is replicated").value else {
        panic!("a short message is inline");
    };
    let bob_key = net.id(bob).to_string();
    for key in [
        key.clone(),
        format!("{key}0"),
        format!("{bob_key}/"),
        bob_key,
    ] {
        for namespace in [Namespace::MAIL, Namespace::ACK] {
            net.with_adversary(cat, |cat, now| {
                cat.put(now, namespace, &key, sealed.clone())
            });
        }
    }
    net.run_for(5 * SECOND);
    let store = net.node(bob).data();
    assert_eq!(store.len(), 1 + 8);

    net.call(bob, api::Inbox::new()).expect("the inbox opens");
    net.run_for(5 * SECOND);
    let senders = net
        .delivered(bob)
        .iter()
        .filter_map(|delivered| match &delivered.event {
            Event::Message(message) => Some(message.from.id),
            _ => None,
        });
    assert_eq!(senders.collect::<Vec<_>>(), [net.id(ann)]);
}

#[test]
fn message_to_self_is_delivered_and_deleted() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        send(&ann, "ann", "note").await;
        let messages = receive(&sim, &mut ann.inbox()).await;
        assert_eq!((messages.len(), stored(&sim, 0)), (1, [1, 0]));
        acknowledge_all(&ann, &messages).await;
        assert_eq!((stored(&sim, 0), marks(&sim, 0)), ([0, 1], 0));
    });
}

#[test]
fn invalid_message_requests_are_rejected() {
    Sim::run(1, async |sim| {
        let [ann, _] = sim.community(["ann", "bob"]).await;
        let kind = |result: Result<String, Error>| result.map_err(|error| error.kind);
        assert_eq!(
            kind(ann.send("nobody", "hi").await),
            Err(ErrorKind::NotFound)
        );
        assert_eq!(
            kind(ann.send("bob", &"x".repeat(64_975)).await),
            Err(ErrorKind::TooLarge)
        );
        let expired = ann.send("bob", "hi").ttl(std::time::Duration::ZERO).await;
        assert_eq!(kind(expired), Err(ErrorKind::InvalidArgument));
        let unknown = ann.request(api::Acknowledge::new("1")).await;
        assert_eq!(
            unknown.map_err(|error| error.kind),
            Err(ErrorKind::InvalidArgument)
        );
    });
}
