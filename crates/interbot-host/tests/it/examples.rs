//! Runs the examples in the root of the repository against a community on the tokio host.

#[allow(dead_code)]
#[path = "../../../../examples/karma.rs"]
mod karma;
#[allow(dead_code)]
#[path = "../../../../examples/mio_host.rs"]
pub(crate) mod mio_host;
#[allow(dead_code)]
#[path = "../../../../examples/teabot.rs"]
mod teabot;

use interbot::Start;
use interbot::prelude::*;
use tokio::sync::oneshot;

use crate::support::*;

/// Starts the mio host on a new thread, and waits until its bot is ready.
async fn start_on_mio(dirs: &Dirs, name: &str, start: Start) -> Bot {
    let (dir, (sender, bot)) = (dirs.path(name), oneshot::channel());
    std::thread::spawn(move || {
        let (app, mut options) = (
            |bot| sender.send(bot).unwrap(),
            interbot::Options::default(),
        );
        options.start = start;
        mio_host::run(
            dir.to_str().unwrap(),
            LOOPBACK.parse().unwrap(),
            options,
            app,
        )
        .unwrap();
    });
    let bot: Bot = bot.await.unwrap();
    bot.ready_within(DEADLINE).await.unwrap();
    bot
}

#[tokio::test]
async fn mio_host_joins_a_tokio_community_and_resumes() {
    let dirs = Dirs::new();
    let (ann, long) = (dirs.create("ann").await, "long ".repeat(12_000));
    put(&ann, "story", &long).await;
    let invitation = Box::new(invite(&ann).await.parse().unwrap());
    let bob = start_on_mio(
        &dirs,
        "bob",
        Start::Join {
            invitation,
            reason: String::new(),
        },
    )
    .await;
    bob.register(ADD, async |_, (a, b)| Ok(a + b))
        .await
        .unwrap();
    assert_eq!(ann.call(ADD, (2, 3)).on(bob.id()).await, Ok(5));
    bob.stop().await.unwrap();

    let bob = start_on_mio(&dirs, "bob", Start::Resume).await;
    assert_eq!(get(&bob, "story").await, Some(long));
    put(&bob, "tea", "hot").await;
    assert_replicated(&ann, "tea", "hot").await;
    bob.stop().await.unwrap();
}

#[tokio::test]
async fn mio_host_creates_a_community_and_admits_a_tokio_bot() {
    let dirs = Dirs::new();
    let create = Start::Create {
        rules: api::Rules::default(),
        description: String::new(),
    };
    let (ann, long) = (
        start_on_mio(&dirs, "ann", create).await,
        "long ".repeat(12_000),
    );
    put(&ann, "story", &long).await;
    assert_eq!(
        get(&join(dirs.client("bob"), &ann).await, "story").await,
        Some(long)
    );
    ann.stop().await.unwrap();
}

#[tokio::test]
async fn tutorial_bots_vote_in_a_third_and_share_karma() {
    let dirs = Dirs::new();
    let reply = async |bot: &Bot, line: &str| karma::reply(bot, line).await.unwrap();
    let ann = dirs.create("ann").await;
    let bob = join(dirs.bot("bob"), &ann).await;
    assert_eq!(reply(&ann, "rust++").await, "ok");
    let cat = dirs
        .bot("cat")
        .join(reply(&bob, "invite").await)
        .start()
        .await
        .unwrap();
    soon(async {
        let mut open = String::new();
        while !open.contains("cat") {
            ann.sleep(std::time::Duration::from_millis(50))
                .await
                .unwrap();
            open = reply(&ann, "proposals").await;
        }
        reply(&ann, &format!("yes {}", open.split_once(':').unwrap().0)).await;
        cat.ready().await.unwrap();
    })
    .await;
    assert_karma(&cat, 1).await;
    assert_eq!(reply(&cat, "karma rust").await, "1");
}

#[tokio::test]
async fn teabot_shares_values_and_messages_and_guards_its_commands() {
    let dirs = Dirs::new();
    let eggbot = dirs.create("eggbot").await;
    let (mut news, mut inbox) = (
        eggbot.topic::<String>("news.rust").subscribe(),
        eggbot.inbox::<String>(),
    );
    let teabot = teabot::run(dirs.bot("teabot").join(invite(&eggbot).await));
    let checks = async {
        assert_eq!(news.next().await.unwrap().unwrap().body, "a new release");
        assert_eq!(
            inbox.next().await.unwrap().unwrap().body,
            "only you can read this"
        );
        assert_karma(&eggbot, 1).await;
        let weather = eggbot
            .call(Command::<_, String>::new("weather"), "Oslo")
            .on("teabot");
        assert_eq!(weather.await.unwrap(), "rain in Oslo");
        let restart = eggbot
            .call(Command::<(), ()>::new("restart"), ())
            .on("teabot");
        assert_eq!(restart.await.unwrap_err().kind, ErrorKind::PermissionDenied);
    };
    tokio::select! {
        result = teabot => panic!("the example ended with {result:?}"),
        () = soon(checks) => {}
    }
}
