//! The program as a client of bots that run inside a Rust program, here the test itself.

use interbot::Identity;
use interbot::api::{Event, WarningKind};
use interbot_host::blocking::{Wait, WaitEach};
use interbot_host::{Builder, MemoryStorage};

use crate::support::{TestBot, wait_until};

#[test]
fn owner_of_an_embedded_voter_inspects_votes_and_stops() {
    let (ann, bob) = (TestBot::create("ann"), TestBot::new());
    let embedded = Builder::new(bob.path("bot"))
        .name("bob")
        .listen("127.0.0.1:0")
        .join(ann.run("invite --role voter"))
        .start_blocking()
        .unwrap();
    bob.run("ready --timeout 90s");
    for bot in [&ann, &bob] {
        wait_until(|| bot.json("rpc health")["thresholds"]["voters"] == 2);
    }
    assert_eq!(bob.json("status")["bot"]["name"], "bob");
    assert!(bob.run("doctor").contains("this bot answers there"));
    assert!(bob.run("rpc recent_events").contains("member_changed"));

    ann.run("propose amend voting-period=3d");
    wait_until(|| bob.try_run("vote 2 yes").is_some());
    wait_until(|| ann.json("explain 2")["outcome"] == "passed");

    #[cfg(feature = "dashboard")]
    {
        let (_web, address, token) = crate::dashboard::serve(&bob, "");
        let (_, snapshot) = crate::support::http(&address, "GET /snapshot", &token, "");
        assert!(snapshot.contains("voting-period 7d -> 3d"), "{snapshot}");
    }
    bob.fails("migrate", 2, "a Rust program may offer fewer");
    bob.run("stop");
    embedded.stopped().wait().unwrap();
}

#[test]
fn removed_embedded_bot_gets_advice_that_brings_it_back() {
    let (ann, bob) = (TestBot::create("ann"), TestBot::new());
    let join = || {
        let builder = Builder::new(bob.path("bot")).name("bob");
        let builder = builder.create_or_join(Some(ann.run("invite")));
        builder.start_blocking().unwrap()
    };
    let embedded = join();
    bob.run("ready --timeout 90s");
    ann.run("propose remove bob");
    wait_until(|| bob.json("status")["is_member"] == false);

    let advice = "`Builder::create_or_join`";
    assert!(bob.run("status").contains(advice));
    bob.fails(&format!("migrate {}", ann.run("invite").trim()), 2, advice);

    embedded.stop().wait().unwrap();
    let _embedded = join();
    wait_until(|| ann.try_run("vote 3 yes").is_some());
    bob.run("ready --timeout 90s");
}

#[test]
fn bot_with_its_own_storage_has_a_socket_and_can_be_backed_up() {
    let mut bot = TestBot::new();
    let start = |seed| {
        Builder::with_storage(Identity::from_seed([seed; 32]), MemoryStorage::default())
            .control_dir(bot.path("bot"))
            .create()
            .start_blocking()
    };
    let embedded = start(1).unwrap();
    assert!(start(2).unwrap_err().message.contains("in use"));
    let long = "x".repeat(40_000);
    bot.run(&format!("put facts long {long}"));
    bot.run("doctor");
    bot.run("backup bot.backup");

    // A connected client does not keep the bot running.
    let mut events = bot.subscribe("events");
    drop(embedded);
    assert_eq!(events.wait(), Some(3));
    bot.run("restore bot.backup");
    bot.start("run --no-listen");
    assert_eq!(bot.run("get facts long").trim(), long);
}

#[test]
fn application_is_warned_if_its_directory_cannot_hold_the_socket() {
    let bot = TestBot::new();
    std::fs::create_dir_all(bot.path("bot/control.sock/occupied")).unwrap();
    let builder = Builder::new(bot.path("bot")).create();
    let embedded = builder.start_blocking().unwrap();
    let Some(Ok(Event::Warning(warning))) = embedded.events().wait_each().next() else {
        panic!("the first event is a warning");
    };
    assert_eq!(warning.kind, WarningKind::Network);
    assert!(warning.message.contains("control.sock"), "{warning:?}");
}
