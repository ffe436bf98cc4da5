//! The same from plain threads.

use std::sync::mpsc;
use std::thread;

use interbot_host::blocking::Community;

use super::{CommunityEvent, JoinState, Place, SOON};

#[test]
fn plain_threads_share_a_post_a_fact_and_a_command() {
    let place = Place::new();
    let ann = place
        .bot("ann")
        .found()
        .start_blocking()
        .expect("it founds");
    let line = ann.invite().expect("a member invites").to_string();
    let bob = place
        .bot("bob")
        .join(line)
        .start_blocking()
        .expect("it joins");
    let inputs = [&ann, &bob].map(|bot| {
        let (to_bot, inputs) = mpsc::channel();
        let events = bot.events();
        thread::spawn(move || events.for_each(|event| drop(to_bot.send(event))));
        inputs
    });
    let wait = |bot: usize, event: CommunityEvent| {
        while inputs[bot].recv_timeout(SOON).expect("it happens soon") != event {}
    };
    wait(1, CommunityEvent::Joining(JoinState::Member));
    bob.put_many("facts", [("tea", "hot"), ("milk", "cold")], |_| {})
        .expect("there is room");
    wait(
        0,
        CommunityEvent::Changed {
            namespace: "facts".into(),
            key: "milk".into(),
        },
    );
    assert_eq!(
        ann.text("facts", "tea").expect("it runs").as_deref(),
        Some("hot")
    );
    ann.offer("half", |_, number: u32| {
        if number.is_multiple_of(2) {
            Ok(number / 2)
        } else {
            panic!("on purpose")
        }
    })
    .expect("a good name");
    let call = |number: u32| {
        loop {
            // The offer travels with the other bot's card, a moment later.
            match bob.call::<u32>("half", &number) {
                Err(interbot_host::CommunityError::Call(_)) => {
                    thread::sleep(std::time::Duration::from_millis(20))
                }
                done => return done,
            }
        }
    };
    assert_eq!(call(6).expect("it is offered"), 3);
    assert_eq!(
        call(7).expect_err("it panics").to_string(),
        "the call brought no result: the program panicked"
    );
    bob.post("the last word").expect("it is taken");
    let from = bob.id();
    // Waits until it is sent, and ends the iterator.
    drop(bob);
    wait(
        0,
        CommunityEvent::Post {
            from,
            body: "the last word".into(),
        },
    );
    assert!(inputs[1].iter().count() < 100, "it ends");
    Community::open(place.0.join("bob"))
        .start_blocking()
        .expect("the folder is free")
        .stop()
        .expect("it runs");
}

#[test]
fn handlers_that_hang_are_bounded_and_keep_nobody_from_stopping() {
    let place = Place::new();
    let ann = place
        .bot("ann")
        .found()
        .start_blocking()
        .expect("it founds");
    let (began, has_begun) = mpsc::channel();
    let hang = move |_, ()| {
        let (goes_on, hangs) = mpsc::channel::<()>();
        began.send(goes_on)?;
        Ok(hangs.recv()?)
    };
    ann.offer("hang", hang).expect("a good name");
    let mut hanging = Vec::new();
    for _ in 0..64 {
        ann.block_on(async |bot| {
            let bot = bot.clone();
            tokio::spawn(async move { bot.call::<()>("hang", &()).await });
        });
        hanging.push(has_begun.recv_timeout(SOON).expect("it runs"));
    }
    let error = ann.call::<()>("hang", &()).expect_err("no more");
    assert_eq!(
        error.to_string(),
        "the call brought no result: too many calls of it are still running"
    );
    ann.put("facts", "tea", "hot")
        .expect("the disk has threads");
    // Each of those tasks still has an async handle.
    drop(ann);
    Community::open(place.0.join("ann"))
        .start_blocking()
        .expect("the folder is free");
}

#[test]
fn timers_outlive_a_bot_that_has_stopped() {
    let place = Place::new();
    let ann = place
        .bot("ann")
        .found()
        .start_blocking()
        .expect("it founds");
    ann.stop().expect("it runs");
    ann.block_on(async |_| tokio::time::sleep(std::time::Duration::from_millis(50)).await);
    assert!(matches!(
        ann.members(),
        Err(interbot_host::CommunityError::Stopped)
    ));
}
