//! The feeds alone, and two whole machines.

mod model;

use alloc::vec::Vec;

use bytes::Bytes;

use super::*;
use crate::crypto::Pure;
use crate::wire::CborError;

fn feeds(seed: u8, members: &[u8]) -> Feeds {
    let identity = |seed| Identity::from_seed([seed; 32]);
    let members = Arc::new(members.iter().map(|seed| identity(*seed).id()).collect());
    let counter = Counter {
        boot: u64::from(seed),
        next: 1,
    };
    let community = CommunityId::from_name("test");
    Feeds::new(
        Arc::new(Pure),
        &identity(seed),
        community,
        members,
        counter,
        Marks::default(),
    )
}

/// What a feeds makes of a message's bytes.
fn judged(feeds: &Feeds, bytes: &Bytes) -> Result<PostVerdict, CborError> {
    Post::decode(bytes).map(|post| feeds.judge(&post))
}

fn take(feeds: &mut Feeds, second: u64, post: &Post) {
    assert_eq!(feeds.judge(post), PostVerdict::New);
    feeds.inbox.take(at(second), LinkId(7), post.clone());
}

const fn at(second: u64) -> Instant {
    Instant::from_millis(second * 1_000)
}

/// What the application gets once all that is to be written is.
fn shown(feeds: &mut Feeds) -> Vec<Bytes> {
    let mut all = Vec::new();
    while !feeds.inbox.write().is_empty() {
        all.extend(feeds.inbox.written().map(|(post, _)| post.body()));
    }
    all
}

fn posts(feeds: &mut Feeds, count: u8) -> Vec<Post> {
    (1..=count).map(|n| feeds.publish(&[n])).collect()
}

/// Does what a machine asks for: the posts that it sends, and those that it shows.
fn settle(live: &mut Live, now: Instant) -> [Vec<Bytes>; 2] {
    let (mut sent, mut shown) = (Vec::new(), Vec::new());
    while let Some(action) = live
        .poll()
        .or_else(|| live.write_marks().then(|| live.poll()).flatten())
    {
        match action {
            LiveAction::Persist { write, .. } => live.persisted(now, write),
            LiveAction::Spread(SpreadAction::Pass { bytes, .. }) => sent.push(bytes),
            LiveAction::Post(post, _) => shown.push(post.body()),
            _ => {}
        }
    }
    [sent, shown]
}

#[test]
fn a_post_goes_from_one_machine_to_another() {
    let identities = [1, 2].map(|seed| Identity::from_seed([seed; 32]));
    let members: Arc<BTreeSet<BotId>> = Arc::new(identities.iter().map(Identity::id).collect());
    let [mut ann, mut bob] = [0, 1].map(|own| {
        let mut live = Live::new(
            Arc::new(Pure),
            &identities[own],
            CommunityId::from_name("test"),
            1,
            10_000,
        );
        live.set_members(members.clone());
        live.handle_link_up(
            at(0),
            LinkId(1),
            identities[1 - own].id(),
            Duration::from_millis(10),
        );
        live
    });
    ann.publish(at(1), b"hello", 1);
    let [sent, _] = settle(&mut ann, at(1));
    assert_eq!(sent.len(), 1);
    for bytes in &sent {
        assert_eq!(
            bob.handle_post(at(1), LinkId(1), Post::decode(bytes).expect("a post")),
            PostVerdict::New
        );
    }
    assert_eq!(
        settle(&mut bob, at(1)),
        [Vec::new(), [Bytes::from("hello")].into()]
    );
}

#[test]
fn a_bot_that_leaves_gives_its_post_once_to_who_knows_only_the_name() {
    let [own, other] = [1, 2].map(|seed| Identity::from_seed([seed; 32]));
    let (mut live, link) = (
        Live::new(
            Arc::new(Pure),
            &own,
            CommunityId::from_name("test"),
            1,
            10_000,
        ),
        LinkId(1),
    );
    live.handle_link_up(at(0), link, other.id(), Duration::from_millis(10));
    live.handle_message(
        at(0),
        link,
        SpreadMessage::Prune {
            turn: Turn(1),
            twice: None,
        },
    );
    live.publish(at(1), b"bye", 1);
    let passed = [(); 3].map(|()| {
        let [passed, _] = settle(&mut live, at(1));
        live.hand_over();
        passed.len()
    });
    assert_eq!(passed, [0, 1, 0]);
}

#[test]
fn i5_a_new_post_is_taken_once() {
    let (mut ann, mut bob) = (feeds(1, &[1, 2]), feeds(2, &[1, 2]));
    let post = ann.publish(b"hello");
    assert_eq!(Post::decode(post.message()), Ok(post.clone()));
    take(&mut bob, 0, &post);
    assert_eq!(
        [bob.judge(&post), ann.judge(&post)],
        [PostVerdict::Duplicate; 2]
    );
}

#[test]
fn a_stranger_is_dropped_and_a_forgery_is_named() {
    let (mut ann, bob, mut eve) = (feeds(1, &[1, 2]), feeds(2, &[1, 2]), feeds(3, &[1, 2]));
    assert_eq!(bob.judge(&eve.publish(b"let me in")), PostVerdict::Stranger);
    let good = ann.publish(b"hello").message().clone();
    for byte in 0..good.len() {
        let mut changed = good.to_vec();
        changed[byte] ^= 1;
        // All of it is signed or has one encoding.
        assert_ne!(
            judged(&bob, &changed.into()),
            Ok(PostVerdict::New),
            "byte {byte}"
        );
    }
}

#[test]
fn p6_what_fails_a_check_does_not_make_the_genuine_post_seen() {
    let (mut ann, mut bob) = (feeds(1, &[1, 2]), feeds(2, &[1, 2]));
    let genuine = ann.publish(b"hello");
    let mut forged = genuine.message().to_vec();
    *forged.last_mut().expect("a signature") ^= 1;
    assert_eq!(judged(&bob, &forged.into()), Ok(PostVerdict::Forged));
    take(&mut bob, 0, &genuine);
}

#[test]
fn a_post_of_another_community_is_a_forgery() {
    let mut ann = feeds(1, &[1, 2]);
    ann.community = CommunityId::from_name("elsewhere");
    assert_eq!(
        feeds(2, &[1, 2]).judge(&ann.publish(b"hello")),
        PostVerdict::Forged
    );
}

#[test]
fn i5_a_cycle_of_three_terminates() {
    let mut feeds = [
        feeds(1, &[1, 2, 3]),
        feeds(2, &[1, 2, 3]),
        feeds(3, &[1, 2, 3]),
    ];
    let post = feeds[0].publish(b"round");
    let (mut taken, mut sent) = ([1, 0, 0], 0);
    let mut travelling: Vec<_> = [1, 2].map(|to| (0, to)).into();
    while let Some((from, to)) = travelling.pop() {
        sent += 1;
        if feeds[to].judge(&post) == PostVerdict::New {
            feeds[to].inbox.take(at(0), LinkId(0), post.clone());
            taken[to] += 1;
            travelling.push((to, 3 - from - to));
        }
    }
    assert_eq!((taken, sent), ([1, 1, 1], 4));
}

#[test]
fn posts_wait_for_the_write_that_covers_them_and_many_need_one() {
    let (mut ann, mut bob) = (feeds(1, &[1, 2]), feeds(2, &[1, 2]));
    let posts = posts(&mut ann, 100);
    take(&mut bob, 0, &posts[0]);
    assert_eq!(bob.inbox.write(), [posts[0].id()]);
    // While the disk works, the rest comes.
    posts[1..].iter().for_each(|post| take(&mut bob, 0, post));
    assert_eq!(bob.inbox.write(), []);
    assert_eq!(
        bob.inbox.written().collect::<Vec<_>>(),
        [(posts[0].clone(), LinkId(7))]
    );
    assert_eq!(bob.inbox.write(), [posts[99].id()]);
    assert_eq!(
        bob.inbox
            .written()
            .map(|(post, _)| post)
            .collect::<Vec<_>>(),
        posts[1..]
    );
    assert_eq!(
        (bob.inbox.write(), bob.inbox.written().count()),
        (Vec::new(), 0)
    );
}

#[test]
fn a_post_waits_for_those_before_it_and_not_for_ever() {
    let (mut ann, mut bob) = (feeds(1, &[1, 2]), feeds(2, &[1, 2]));
    let posts = posts(&mut ann, 9);
    let body = |numbers: &[u8]| {
        numbers
            .iter()
            .map(|n| Bytes::copy_from_slice(&[*n]))
            .collect::<Vec<_>>()
    };
    for (second, post) in [(0, 0), (0, 5), (1, 3), (2, 2)] {
        take(&mut bob, second, &posts[post]);
        assert_eq!(bob.judge(&posts[post]), PostVerdict::Duplicate);
    }
    assert_eq!(shown(&mut bob), body(&[1]));
    // As long as some still come, the others have time.
    bob.inbox.handle_tick(at(4));
    assert_eq!(
        (shown(&mut bob), bob.inbox.wake_at()),
        (body(&[]), Some(at(5)))
    );
    take(&mut bob, 4, &posts[1]);
    assert_eq!(
        (shown(&mut bob), bob.inbox.wake_at()),
        (body(&[2, 3, 4]), Some(at(7)))
    );
    bob.inbox.handle_tick(at(7));
    assert_eq!((shown(&mut bob), bob.inbox.wake_at()), (body(&[6]), None));
    assert_eq!(bob.judge(&posts[4]), PostVerdict::Duplicate);
    take(&mut bob, 8, &posts[6]);
    assert_eq!(shown(&mut bob), body(&[7]));
}

#[test]
fn an_author_that_jumps_in_its_numbers_holds_up_its_own_posts_alone() {
    let (mut eve, mut bob) = (feeds(1, &[1, 2, 3]), feeds(2, &[1, 2, 3]));
    for n in 1..=2_000 {
        eve.counter.next = 2 * n;
        take(&mut bob, 0, &eve.publish(b"hole after hole"));
    }
    assert_eq!(shown(&mut bob).len(), 2_000 - 512);
    take(&mut bob, 0, &feeds(3, &[]).publish(b"hello"));
    assert_eq!(shown(&mut bob), [&b"hello"[..]]);
}

#[test]
fn a_disk_that_is_far_behind_is_waited_for() {
    let (mut ann, mut bob) = (feeds(1, &[1, 2]), feeds(2, &[1, 2]));
    let mut taken = 0;
    while !bob.inbox.is_full() {
        take(&mut bob, 0, &ann.publish(&[0; MAX_POST_BODY]));
        taken += 1;
    }
    assert_eq!(
        (taken, shown(&mut bob).len(), bob.inbox.is_full()),
        (66, 66, false)
    );
}

#[test]
fn a_later_life_goes_on_counting_and_older_records_make_no_name_twice() {
    let counter = |boot, next| Counter { boot, next };
    assert_eq!(Counter::begin(None, 500), counter(500, 1));
    assert_eq!(Counter::begin(Some(counter(500, 8)), 600), counter(600, 8));
    assert_eq!(
        Counter::begin(Some(counter(500, 8)), 400),
        counter(501, 8),
        "the clock went back"
    );
    let (mut ann, mut bob) = (feeds(1, &[1, 2]), feeds(2, &[1, 2]));
    let old = posts(&mut ann, 5);
    old.iter().for_each(|post| take(&mut bob, 0, post));
    // A copy that knows of two, and then nothing at all: what comes now is new, and what came before is not.
    for (last, second) in [(Some(counter(1, 3)), 700), (None, 800)] {
        ann.counter = Counter::begin(last, second);
        posts(&mut ann, 3)
            .iter()
            .for_each(|post| take(&mut bob, 0, post));
    }
    // They wait for the numbers between, which were never there.
    bob.inbox.handle_tick(at(3));
    assert_eq!(shown(&mut bob).len(), 5 + 3 + 3);
    for post in old {
        assert_eq!(bob.judge(&post), PostVerdict::Duplicate);
    }
}

#[test]
fn authors_who_want_the_same_place_are_told_apart() {
    // Nothing but the last byte differs in each half of them, and the place follows from the first sixteen.
    let author = |n: u8| {
        BotId::proved(core::array::from_fn(
            |at| if at == 31 { n } else { n / 100 },
        ))
    };
    let id = |n, seq| PostId {
        origin: author(n),
        boot: 1,
        seq,
    };
    let mut marks = Marks::default();
    for n in 0..200 {
        assert_eq!(
            (marks.get(&author(n)), marks.take(id(n, 2))),
            (None, true),
            "author {n}"
        );
    }
    let keyed = marks.clone().with_secret([3, 4]);
    assert_eq!(keyed, marks);
    assert_eq!(marks.iter().collect::<Marks>(), marks);
    for n in 0..200 {
        assert!(
            !marks.take(id(n, 1)) && keyed.get(&author(n)) == Some(id(n, 2)),
            "author {n}"
        );
    }
    let authors: Vec<BotId> = keyed.iter().map(|last| last.origin).collect();
    assert!(authors.len() == 200 && authors.is_sorted());
}

#[test]
fn messages_refuse_truncation_trailing_bytes_and_other_shapes() {
    let good = feeds(1, &[1]).publish(&[7; 300]).message().clone();
    assert!(Post::decode(&good).is_ok());
    for cut in 0..good.len() {
        assert!(Post::decode(&good.slice(..cut)).is_err(), "cut {cut}");
    }
    let mut longer = good.to_vec();
    longer.push(0);
    assert_eq!(Post::decode(&longer.into()), Err(CborError::Trailing));
    for (at, value) in [(0, 0x82), (0, 0x84), (1, 0), (1, 2), (0, 0xa4)] {
        let mut changed = good.to_vec();
        changed[at] = value;
        assert!(Post::decode(&changed.into()).is_err(), "{at} {value:x}");
    }
    assert!(ciborium::from_reader::<ciborium::Value, _>(&good[..]).is_ok());
}

#[test]
fn the_longest_post_fits_a_record() {
    let post = feeds(1, &[1]).publish(&[0; MAX_POST_BODY]);
    assert!(post.message().len() < crate::wire::MAX_PLAINTEXT);
    assert_eq!(Post::decode(post.message()), Ok(post));
    let post = feeds(1, &[1]).publish(&[0; MAX_POST_BODY + 1]);
    assert_eq!(Post::decode(post.message()), Err(CborError::Range));
}

/// The messages of `tests/vectors/posts.json`, made from fixed keys.
#[cfg(feature = "std")]
fn post_vectors() -> serde_json::Value {
    use serde_json::json;
    let hex = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|b| alloc::format!("{b:02x}"))
            .collect::<alloc::string::String>()
    };
    let community = CommunityId::from_name("test");
    let mut good = Vec::new();
    for (name, body) in [
        ("text", &b"hello"[..]),
        ("empty body", b""),
        ("a long one", &[0xff; 300]),
    ] {
        let mut ann = feeds(1, &[1, 2]);
        ann.counter = Counter {
            boot: 0x0102_0304_0506_0708,
            next: 300,
        };
        let post = ann.publish(body);
        let signed = post.signed_bytes(&community);
        good.push(json!({
            "name": name, "seed": hex(&[1; 32]), "community": hex(community.as_bytes()),
            "boot": 0x0102_0304_0506_0708_u64, "seq": 300, "body": hex(body), "signed": hex(&signed),
            "signature": hex(post.signature()), "message": hex(post.message()),
        }));
    }
    let good_post = feeds(1, &[1]).publish(b"hello");
    let edit = |name: &str, reason: &str, change: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = good_post.message().to_vec();
        change(&mut bytes);
        json!({ "name": name, "reason": reason, "message": hex(&bytes) })
    };
    let refused = [
        edit("four items", "bad message", &|b| b[0] = 0x84),
        edit("a map", "bad message", &|b| b[0] = 0xa3),
        edit("unknown number", "bad message", &|b| b[1] = 3),
        edit("a length in a longer form", "bad message", &|b| {
            drop(b.splice(2..3, [0x59, 0]))
        }),
        edit("indefinite array", "bad message", &|b| {
            b[0] = 0x9f;
            b.push(0xff);
        }),
        edit("trailing byte", "bad message", &|b| b.push(0)),
        edit("cut", "bad message", &|b| b.truncate(b.len() - 1)),
        edit("post of 47 bytes", "bad message", &|b| {
            b[3] = 47;
            b.drain(4..4 + 6);
        }),
        edit("signature altered", "bad signature", &|b| b[70] ^= 1),
        edit("body altered", "bad signature", &|b| b[4 + 48] ^= 1),
        edit("seq 0", "dropped", &|b| b[4 + 47] = 0),
        edit("stranger", "dropped", &|b| b[4] ^= 1),
    ];
    json!({ "posts": good, "refused": refused })
}

#[test]
#[cfg(feature = "std")]
fn posts_match_their_vectors() {
    let made = post_vectors();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/vectors/posts.json");
    if std::env::var_os("INTERBOT_WRITE_VECTORS").is_some() {
        let text = alloc::format!("{}\n", serde_json::to_string_pretty(&made).expect("JSON"));
        std::fs::write(path, text).expect("the vectors can be written");
    }
    let kept: serde_json::Value =
        serde_json::from_slice(&std::fs::read(path).expect("vectors")).expect("JSON");
    assert_eq!(made, kept);
    let bytes = |value: &serde_json::Value| -> Bytes {
        let text = value.as_str().expect("hex");
        (0..text.len() / 2)
            .map(|at| u8::from_str_radix(&text[2 * at..2 * at + 2], 16).expect("hex"))
            .collect()
    };
    for case in kept["posts"].as_array().expect("a list") {
        assert_eq!(
            judged(&feeds(2, &[1, 2]), &bytes(&case["message"])),
            Ok(PostVerdict::New),
            "{case}"
        );
    }
    for case in kept["refused"].as_array().expect("a list") {
        let reason = match judged(&feeds(2, &[1, 2]), &bytes(&case["message"])) {
            Err(_) => "bad message",
            Ok(PostVerdict::Forged) => "bad signature",
            Ok(PostVerdict::Duplicate | PostVerdict::Stranger) => "dropped",
            Ok(PostVerdict::New) => "taken",
        };
        assert_eq!(case["reason"], reason, "{case}");
    }
}
