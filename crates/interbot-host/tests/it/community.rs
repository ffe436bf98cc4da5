//! Everyday use of a community on the tokio host.

use interbot::prelude::*;
use interbot_host::{Builder, MemoryStorage};

use crate::support::*;

#[tokio::test]
async fn two_bots_share_values_posts_and_commands_and_resume() {
    let dirs = Dirs::new();
    let ann = start(
        dirs.bot("ann")
            .create()
            .command(ADD, async |_, (a, b)| Ok(a + b)),
    )
    .await;
    let bob = join(dirs.client("bob"), &ann).await;
    assert_eq!(bob.call(ADD, (2, 3)).on("ann").await, Ok(5));

    let (long, mut posts) = ("long ".repeat(10_000), ann.topic::<u8>("news").subscribe());
    put(&bob, "story", &long).await;
    assert_replicated(&ann, "story", &long).await;
    bob.topic("news").publish(&7).await.unwrap();
    assert_eq!(soon(posts.next()).await.unwrap().unwrap().body, 7);

    // Bob does not listen, so he must still trust the loopback address in his invitation.
    bob.stop().await.unwrap();
    assert_eq!(bob.status().await.unwrap_err().kind, ErrorKind::Stopped);
    put(&ann, "milk", "cold").await;
    let restarted = start(dirs.client("bob")).await;
    assert_eq!(restarted.id(), bob.id());
    assert_eq!(get(&restarted, "story").await, Some(long));
    assert_replicated(&restarted, "milk", "cold").await;
}

#[tokio::test]
async fn third_bot_invited_by_the_second_is_voted_in_and_shares_a_counter() {
    let dirs = Dirs::new();
    let [ann, bob] = dirs.pair().await;
    eventually(async || (bob.health().await.ok()?.reachable.len() == 2).then_some(())).await;
    let cleo = dirs
        .bot("cleo")
        .reason("I am Cleo")
        .join(invite(&bob).await)
        .start()
        .await
        .unwrap();
    let proposal = eventually(async || ann.proposals().await.unwrap().pop()).await;
    ann.vote(proposal.number, Choice::Yes).await.unwrap();
    cleo.ready_within(DEADLINE).await.unwrap();

    for addition in [&ann, &bob, &cleo].map(|bot| bot.counter("karma").add("rust", 50)) {
        addition.await.unwrap();
    }
    for bot in [&ann, &bob, &cleo] {
        assert_karma(bot, 150).await;
    }
}

#[tokio::test]
async fn fixed_members_with_their_own_storage_find_each_other() {
    let identities = [new_identity(), new_identity()];
    let ids = identities.each_ref().map(interbot::Identity::id);
    let [ann, bob] = identities.map(|identity| {
        Builder::with_storage(identity, MemoryStorage::default()).fixed_members("test", ids)
    });
    let listener = std::net::TcpListener::bind(LOOPBACK).unwrap();
    let bob = bob.connect(ids[0], listener.local_addr().unwrap().to_string());
    let (ann, bob) = tokio::join!(start(ann.listener(listener)), start(bob));
    put(&bob, "tea", "hot").await;
    assert_replicated(&ann, "tea", "hot").await;
}

#[tokio::test]
async fn handler_that_panics_or_hangs_affects_no_other_call() {
    let dirs = Dirs::new();
    let [ann, bob] = dirs.pair().await;
    let handler = async |_, (a, b)| match a {
        0 => panic!("on purpose"),
        1 => std::future::pending().await,
        _ => Ok(a + b),
    };
    ann.register(ADD, handler).await.unwrap();
    let call = |a| bob.call(ADD, (a, 1)).on("ann").into_future();
    assert_eq!(call(0).await.unwrap_err().kind, ErrorKind::CommandFailed);
    tokio::select! {
        biased;
        result = call(1) => panic!("the hanging call ended with {result:?}"),
        result = call(2) => assert_eq!(result, Ok(3)),
    }
}
