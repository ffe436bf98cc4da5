//! Programs that end while something is in progress.

use std::time::Duration;

use interbot::prelude::*;
use tokio::runtime::Runtime;

use crate::support::*;

#[tokio::test]
async fn dropping_the_last_handle_sends_queued_posts_and_releases_the_directory() {
    let dirs = Dirs::new();
    let [ann, bob] = dirs.pair().await;
    let mut posts = ann.topic::<(u8, String)>("news").subscribe();
    for number in 0..100 {
        bob.topic("news")
            .publish(&(number, "x".repeat(1_000)))
            .await
            .unwrap();
    }
    drop(bob);
    for number in 0..100 {
        assert_eq!(soon(posts.next()).await.unwrap().unwrap().body.0, number);
    }
    eventually(async || dirs.bot("bob").start().await.ok()).await;
}

#[tokio::test]
async fn main_that_returns_without_stopping_loses_no_post() {
    let dirs = Dirs::new();
    let ann = dirs.create("ann").await;
    let (invitation, mut posts) = (invite(&ann).await, ann.topic::<u8>("news").subscribe());
    for number in 0..3 {
        let builder = dirs.client("bob").join(&invitation);
        let program = move || {
            let runtime = Runtime::new().unwrap();
            let bob = runtime.block_on(start(builder));
            runtime
                .block_on(bob.topic("news").publish(&number))
                .unwrap();
            drop(runtime);
            bob
        };
        let bob = tokio::task::spawn_blocking(program).await.unwrap();
        assert_eq!(soon(posts.next()).await.unwrap().unwrap().body, number);
        assert_eq!(bob.status().await.unwrap_err().kind, ErrorKind::Stopped);
    }
}

#[tokio::test]
async fn running_command_is_answered_before_the_bot_stops() {
    let dirs = Dirs::new();
    let [ann, bob] = dirs.pair().await;
    let callee = ann.clone();
    let handler = move |_, (a, b)| {
        callee.request(api::Stop::new()).detach();
        async move {
            tokio::time::sleep(Duration::from_millis(100)).await;
            Ok(a + b)
        }
    };
    ann.register(ADD, handler).await.unwrap();
    assert_eq!(bob.call(ADD, (2, 3)).on("ann").await, Ok(5));
    soon(ann.stopped()).await.unwrap();
}

#[cfg(unix)]
#[tokio::test]
async fn termination_signal_stops_the_bot_gracefully() {
    let Some(dir) = child_argument() else {
        return assert_child_passes(rerun_test(&[], "", Dirs::new().root()));
    };
    let bot = start(interbot_host::Builder::new(dir).create().stop_on_signals()).await;
    let kill = format!("kill -TERM {}", std::process::id());
    std::process::Command::new("sh")
        .args(["-c", &kill])
        .status()
        .unwrap();
    soon(bot.stopped()).await.unwrap();
}
