//! Many bots or many requests in one process.

use std::time::Duration;

use futures_util::future::try_join_all;
use interbot::api::Error;
use interbot::{BotId, Identity};
use interbot_host::{Builder, MemoryStorage, random_seed};

/// The number of posts that are in flight at once.
const WINDOW: u32 = 100;
/// The longest wait for the bots to link up, or for one window of posts.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Checks that every bot receives each post of one author exactly once, and in order.
async fn broadcast(bot_count: usize, post_count: u32) -> Result<(), Error> {
    let identities: Vec<_> = (0..bot_count)
        .map(|_| Identity::from_seed(random_seed()))
        .collect();
    let ids: Vec<BotId> = identities.iter().map(Identity::id).collect();
    let (mut bots, mut addresses) = (Vec::new(), Vec::<String>::new());
    for (index, identity) in identities.into_iter().enumerate() {
        let mut builder = Builder::with_storage(identity, MemoryStorage::default())
            .listen("127.0.0.1:0")
            .fixed_members("scale", ids.clone());
        if let Some(previous) = index.checked_sub(1) {
            builder = builder.connect(ids[previous / 4], &addresses[previous / 4]);
        }
        let bot = builder.start().await?;
        addresses.push(bot.status().await?.addresses.remove(0));
        bots.push(bot);
    }
    try_join_all(bots.iter().map(|bot| bot.ready_within(TIMEOUT))).await?;

    let (author, readers) = bots.split_last().unwrap();
    let mut subscriptions: Vec<_> = readers
        .iter()
        .map(|bot| bot.topic::<u32>("numbers").subscribe())
        .collect();
    // Requests start in order, so the subscriptions are open after this.
    try_join_all(readers.iter().map(|bot| bot.now())).await?;
    for first in (0..post_count).step_by(WINDOW as usize) {
        let window = first..post_count.min(first + WINDOW);
        for number in window.clone() {
            author.topic("numbers").publish(&number).await?;
        }
        for posts in &mut subscriptions {
            for number in window.clone() {
                assert_eq!(
                    author.timeout(TIMEOUT, posts.next()).await?.unwrap()?.body,
                    number
                );
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn twelve_bots_receive_every_post_in_order() {
    broadcast(12, 200).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and needs thousands of file descriptors; `.ci/long` runs it"]
async fn two_hundred_bots_receive_every_post_in_order() {
    broadcast(200, 10_000).await.unwrap();
}

#[tokio::test]
async fn slow_chain_of_requests_does_not_hold_up_the_timers_of_its_thread() {
    let dirs = crate::support::Dirs::new();
    let bot = dirs.create("ann").await;
    let chain = tokio::spawn(async move {
        let timer = tokio::spawn(tokio::time::sleep(Duration::from_millis(1)));
        for _ in 0..5 {
            std::thread::sleep(Duration::from_millis(10));
            bot.now().await.unwrap();
        }
        timer.is_finished()
    });
    assert!(chain.await.unwrap());
}
