//! The ready host: whole bots over real sockets, as a program has them.

mod bad_input;
mod blocking;
mod chat;
mod stopping;
mod votes;

use std::future::{Future, poll_fn};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use interbot::{BotId, Identity, JoinState, Node};
use interbot_host::{
    Choice, Community, CommunityBuilder, CommunityError, CommunityEvent, MemoryStore, Quota,
    RecordFileError, StartError, random_seed,
};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How long anything may take on a busy machine.
const SOON: Duration = Duration::from_secs(60);

/// A folder that goes with its test.
struct Place(PathBuf);

impl Place {
    fn new() -> Self {
        static PLACES: AtomicU32 = AtomicU32::new(0);
        let name = format!(
            "interbot-host-{}-{}",
            std::process::id(),
            PLACES.fetch_add(1, Ordering::Relaxed)
        );
        Self(std::env::temp_dir().join(name))
    }

    fn bot(&self, name: &str) -> CommunityBuilder {
        Community::open(self.0.join(name)).listen("127.0.0.1:0")
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

async fn until(bot: &Community, mut is_it: impl FnMut(&CommunityEvent) -> bool) -> CommunityEvent {
    let wait = async {
        loop {
            let event = bot.next().await.expect("it runs");
            if let CommunityEvent::Proposed(open) = &event
                && open.proposal.author != bot.id()
            {
                // The proposal may have been decided in the meantime.
                let _ = bot.vote(open.id(), Choice::Yes).await;
            }
            if is_it(&event) {
                return event;
            }
        }
    };
    timeout(SOON, wait).await.expect("it happens soon")
}

async fn joins(bot: &Community) {
    until(bot, |event| {
        matches!(event, CommunityEvent::Joining(JoinState::Member))
    })
    .await;
}

/// Two bots; the second was invited by the first.
async fn two(place: &Place) -> [Community; 2] {
    let ann = place.bot("ann").found().start().await.expect("it founds");
    let line = ann.invite().await.expect("a member invites").to_string();
    let bob = place.bot("bob").join(line).start().await.expect("it joins");
    bob.invite().await.expect("it waits until it is a member");
    joins(&bob).await;
    until_voters(&[&ann, &bob]).await;
    [ann, bob]
}

/// Waits until all `bots` agree that they are the validators, and can decide.
async fn until_voters(bots: &[&Community]) {
    let wait = async {
        for bot in bots {
            while !bot
                .with(|node, _| node.health())
                .await
                .expect("it runs")
                .is_some_and(|health| health.reachable.len() == bots.len() && health.can_decide())
            {
                sleep(Duration::from_millis(20)).await;
            }
        }
    };
    timeout(SOON, wait).await.expect("they become voters");
}

async fn text_at(bot: &Community, key: &str) -> String {
    let wait = async {
        loop {
            match bot.text("facts", key).await {
                Ok(Some(text)) => return text,
                Ok(None) | Err(CommunityError::NoValue) => sleep(Duration::from_millis(20)).await,
                Err(error) => panic!("{error}"),
            }
        }
    };
    timeout(SOON, wait).await.expect("it comes soon")
}

#[tokio::test]
async fn two_bots_share_a_fact_a_post_and_a_command_and_go_on_after_a_restart() {
    let place = Place::new();
    let [ann, bob] = two(&place).await;
    assert_eq!(ann.community(), bob.community());
    let long = "long ".repeat(2_000);
    ann.put("facts", "tea", "hot").await.expect("there is room");
    bob.put("facts", "story", long.clone())
        .await
        .expect("there is room");
    assert_eq!(
        (text_at(&bob, "tea").await, text_at(&ann, "story").await),
        ("hot".into(), long)
    );
    bob.post("hello").await.expect("not busy");
    let heard = until(&ann, |event| matches!(event, CommunityEvent::Post { .. })).await;
    assert_eq!(
        heard,
        CommunityEvent::Post {
            from: bob.id(),
            body: "hello".into()
        }
    );
    ann.offer("add", |_: BotId, (a, b): (u32, u32)| async move {
        a.checked_add(b)
            .ok_or_else(|| "the sum is too great".into())
    })
    .await
    .expect("a good name");
    let sum: u32 = call(&bob, &(2, 3)).await.expect("it is offered");
    assert_eq!(sum, 5);
    let error = call(&bob, &(u32::MAX, 1)).await.expect_err("too great");
    assert_eq!(
        error.to_string(),
        "the call brought no result: the sum is too great"
    );
    let error = bob
        .call_one::<u32>(ann.id(), "add", "two")
        .await
        .expect_err("no numbers")
        .to_string();
    assert!(error.starts_with("the call brought no result: "), "{error}");
    // One goes away and comes back, without a word on how.
    bob.stop().await.expect("all was sent");
    assert!(matches!(
        bob.post("late").await,
        Err(CommunityError::Stopped)
    ));
    while bob.next().await.is_some() {}
    ann.put("facts", "milk", "cold")
        .await
        .expect("there is room");
    let bob = place.bot("bob").start().await.expect("it goes on");
    assert_eq!(
        (text_at(&bob, "tea").await, text_at(&bob, "milk").await),
        ("hot".into(), "cold".into())
    );
    assert_eq!(bob.members().await.expect("it runs").len(), 2);
}

#[tokio::test]
async fn a_command_that_only_this_bot_offers_runs_here() {
    let place = Place::new();
    let ann = place.bot("ann").found().start().await.expect("it founds");
    ann.offer("who", |caller, ()| async move { Ok(caller.to_string()) })
        .await
        .expect("a good name");
    assert_eq!(
        ann.call::<String>("who", &()).await.expect("it is offered"),
        ann.id().to_string()
    );
    ann.offer("long", |_, ()| async { Ok("x".repeat(20_000)) })
        .await
        .expect("a good name");
    assert!(
        ann.call::<String>("long", &())
            .await
            .is_err_and(|error| error.to_string().contains("at most 16 KiB"))
    );
    ann.offer("hang", |_, ()| std::future::pending::<Result<(), _>>())
        .await
        .expect("a good name");
    for _ in 0..256 {
        let _ = timeout(Duration::from_millis(1), ann.call::<()>("hang", &())).await;
    }
    assert!(ann.call::<()>("hang", &()).await.is_err_and(|error| {
        error
            .to_string()
            .contains("limit of 256 concurrent calls reached")
    }));
    ann.with(|node, now| node.unregister_command(now, "who"))
        .await
        .expect("it runs");
    assert!(matches!(
        ann.call::<String>("who", &()).await,
        Err(CommunityError::Call(_))
    ));
}

/// The offer travels with the other bot's card, a moment later.
async fn call(bot: &Community, numbers: &(u32, u32)) -> Result<u32, CommunityError> {
    let wait = async {
        loop {
            match bot.call("add", numbers).await {
                Err(CommunityError::Call(_)) => sleep(Duration::from_millis(20)).await,
                done => return done,
            }
        }
    };
    timeout(SOON, wait).await.expect("it is offered soon")
}

#[tokio::test]
async fn a_post_that_waits_for_room_is_not_overtaken() {
    let place = Place::new();
    let ann = place.bot("ann").found().start().await.expect("it founds");
    let (mut posts, mut seqs) = (JoinSet::new(), Vec::new());
    for number in 0..1_500 {
        let (poster, owner) = (ann.clone(), ann.clone());
        posts.spawn(async move {
            if number % 7 == 0 {
                // The bot is slow now and then, and takes the next order without a pause.
                owner
                    .with(|_, _| std::thread::sleep(Duration::from_micros(1_100)))
                    .await
                    .expect("it runs");
                return None;
            }
            Some((number, poster.post("hello").await.expect("it runs").seq))
        });
        // As many as fit, and a few that wait.
        if posts.len() > 66 {
            seqs.extend(
                posts
                    .join_next()
                    .await
                    .expect("some are under way")
                    .expect("no panic"),
            );
        }
    }
    seqs.extend(posts.join_all().await.into_iter().flatten());
    seqs.sort_unstable();
    let overtaken = seqs.windows(2).filter(|two| two[0].1 > two[1].1).count();
    assert_eq!(overtaken, 0);
}

#[tokio::test]
async fn a_request_that_is_left_alone_holds_up_nobody_and_is_done_before_a_stop() {
    let place = Place::new();
    let ann = place.bot("ann").found().start().await.expect("it founds");
    let mut left: Vec<_> = (0..300).map(|_| Box::pin(ann.members())).collect();
    poll_fn(|cx| {
        left.iter_mut().for_each(|one| drop(one.as_mut().poll(cx)));
        Poll::Ready(())
    })
    .await;
    ann.put("facts", "tea", "hot").await.expect("there is room");
    ann.stop().await.expect("nothing waits");
    for one in left {
        assert_eq!(one.await.expect("it was asked for in time").len(), 1);
    }
}

#[tokio::test]
async fn owners_vote_on_the_third() {
    let place = Place::new();
    let [ann, bob] = two(&place).await;
    let line = ann.invite().await.expect("a member invites").to_string();
    let cleo = place
        .bot("cleo")
        .reason("I am Cleo")
        .join(line)
        .start()
        .await
        .expect("it joins");
    let admitted = CommunityEvent::Admitted(cleo.id());
    let (_, _, third) = tokio::join!(
        until(&ann, |event| *event == admitted),
        until(&bob, |event| *event == admitted),
        joins(&cleo)
    );
    assert_eq!(
        (third, cleo.members().await.expect("it runs").len()),
        ((), 3)
    );
}

#[tokio::test]
async fn what_waits_is_sent_when_the_last_handle_goes() {
    let place = Place::new();
    let [ann, bob] = two(&place).await;
    for n in 0..100_u8 {
        bob.post(vec![n; 1_000]).await.expect("it is taken");
    }
    drop(bob);
    for n in 0..100_u8 {
        let heard = until(&ann, |event| matches!(event, CommunityEvent::Post { .. })).await;
        assert!(
            matches!(heard, CommunityEvent::Post { body, .. } if body[0] == n),
            "post {n}"
        );
    }
    // The folder is free as soon as it has stopped.
    let wait = async {
        while let Err(error) = place.bot("bob").start().await {
            assert!(
                matches!(error, StartError::Records(RecordFileError::InUse(_))),
                "{error}"
            );
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(SOON, wait).await.expect("it stops soon");
}

#[tokio::test]
async fn much_moves_in_at_once_and_a_full_quota_says_which_number_to_raise() {
    let place = Place::new();
    let quota = Quota::new(3_000, 10 * 1024 * 1024);
    let ann = place
        .bot("ann")
        .members("test", [])
        .configure(move |config| config.with_data(quota));
    let ann = ann.start().await.expect("it starts");
    let facts = |count: usize| (0..count).map(|n| (format!("key {n}"), format!("value {n}")));
    let mut told = Vec::new();
    let kept = ann
        .put_many("old", facts(3_000), |kept| told.push(kept))
        .await
        .expect("there is room");
    assert!(
        kept == 3_000 && told.len() > 1 && told.is_sorted() && told.ends_with(&[3_000]),
        "{told:?}"
    );
    let error = ann
        .put_many("old", facts(3_100), |_| {})
        .await
        .expect_err("there is none")
        .to_string();
    assert_eq!(
        error,
        "`key 3000` is not taken: quota of 3000 entries reached; delete some keys, or raise the community's quota; \
         the 3000 entries before it are kept"
    );
    assert_eq!(
        ann.text("old", "key 2999")
            .await
            .expect("it runs")
            .as_deref(),
        Some("value 2999")
    );
}

#[tokio::test]
async fn a_program_may_keep_the_key_and_the_records_itself() {
    let (seed, store) = (random_seed(), MemoryStore::default());
    let start = || {
        Community::with_store(Identity::from_seed(seed), store.clone())
            .found()
            .start()
    };
    let ann = start().await.expect("it founds");
    ann.put("facts", "tea", "hot").await.expect("there is room");
    let (id, community) = (ann.id(), ann.community());
    ann.stop().await.expect("it runs");
    let ann = start().await.expect("it goes on");
    assert_eq!((ann.id(), ann.community()), (id, community));
    assert_eq!(
        ann.text("facts", "tea").await.expect("it runs").as_deref(),
        Some("hot")
    );
    assert!(matches!(
        ann.set_members(Vec::new()).await,
        Err(CommunityError::Votes)
    ));
}

#[tokio::test]
async fn a_fixed_list_of_members_needs_no_votes() {
    let place = Place::new();
    let identities = [(); 3].map(|()| Identity::from_seed(random_seed()));
    let all = identities.each_ref().map(Identity::id);
    let ids = [all[0], all[1]];
    let [ann, bob, cleo] = identities.map(|identity| {
        Community::with_store(identity, MemoryStore::default()).listen("127.0.0.1:0")
    });
    let (ann, bob, cleo) = (
        ann.members("our village", ids),
        bob.members("our village", ids),
        cleo.members("our village", all),
    );
    let ann = ann.start().await.expect("it starts");
    let bob = bob
        .knows(ann.id(), ann.address().expect("it listens"))
        .start()
        .await
        .expect("it starts");
    bob.put("facts", "tea", "hot").await.expect("there is room");
    assert_eq!(text_at(&ann, "tea").await, "hot");
    assert!(matches!(ann.invite().await, Err(CommunityError::Invite(_))));
    // The list changes while they run.
    for bot in [&ann, &bob] {
        bot.set_members(all.into()).await.expect("it runs");
    }
    let cleo = cleo
        .knows(ann.id(), ann.address().expect("it listens"))
        .start()
        .await
        .expect("it starts");
    assert_eq!(text_at(&cleo, "tea").await, "hot");
    for bot in [&ann, &bob] {
        bot.set_members(ids.into()).await.expect("it runs");
    }
    let is_alone = |node: &mut Node, _| node.links().all(|link| link.open_since.is_none());
    let wait = async {
        while !cleo.with(is_alone).await.expect("it runs") {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(SOON, wait)
        .await
        .expect("nobody is linked with her");
    assert_eq!(ann.members().await.expect("it runs").len(), 2);
    place
        .bot("cleo")
        .found()
        .start()
        .await
        .expect("it founds")
        .stop()
        .await
        .expect("it runs");
    let error = place
        .bot("cleo")
        .members("our village", ids)
        .start()
        .await
        .expect_err("there are votes");
    assert!(matches!(error, StartError::Votes), "{error}");
}
