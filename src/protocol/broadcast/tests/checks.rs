//! Which posts and envelopes a bot accepts, where it sends them, and what it stores.

use super::*;
use crate::crypto::{InsecureCrypto, InsecureSigner};
use crate::protocol::broadcast::message::PostHeader;

/// The start of a CLAIMS message.
const CLAIMS: &[u8] = &[0x82, 0x18, 74];

pub(super) fn id(member: u8) -> BotId {
    Identity::numbered(member).id()
}

fn community() -> CommunityId {
    CommunityId::from_name("test")
}

pub(super) fn post(author: u8, seq: u64, len: usize) -> Post {
    let author = id(author);
    let id = PostId {
        author,
        incarnation: 1,
        seq,
    };
    let header = PostHeader::new(id, seq as u32, TIME, "", false);
    Post::new(
        header,
        "",
        &vec![0; len],
        &community(),
        &InsecureSigner(*author.as_bytes()),
    )
}

/// Returns an envelope that its author has signed after its tenth HEAD.
fn envelope(author: u8, (incarnation, count): (u64, u32), to: Option<u8>, body: &[u8]) -> Envelope {
    let seq = EnvelopeSeq {
        incarnation,
        head_seq: 10,
        count,
    };
    let signer = InsecureSigner(*id(author).as_bytes());
    Envelope::new(id(author), seq, to.map(id), body, &community(), &signer)
}

/// Flips the last bit of the body of a post or an envelope.
fn altered(message: &Bytes) -> Bytes {
    let mut bytes = message.to_vec();
    bytes[message.len() - 67] ^= 1;
    bytes.into()
}

/// Starts bot 0, one of six members.
fn start(items: Vec<(Bytes, Bytes)>) -> Broadcast {
    let crypto = Arc::new(InsecureCrypto);
    let mut bot = Broadcast::restore(
        clocks(0),
        crypto,
        Identity::numbered(0),
        community(),
        1,
        LIMITS,
        items,
    )
    .unwrap();
    bot.set_members(Arc::new((0..6).map(id).collect()));
    bot
}

/// Opens the link that has the number of `member`.
fn link_up(bot: &mut Broadcast, second: u64, member: u8) {
    let link = LinkId(member.into());
    bot.handle_link_up(at(second), link, id(member), Duration::from_millis(10));
    bot.handle_message(at(second), link, ihave(&[]));
}

fn ihave(ids: &[MessageId]) -> PlumtreeMessage {
    PlumtreeMessage::IHave { ids: ids.into() }
}

/// Returns a bot with eager links to the members 1 to 3.
fn linked() -> Broadcast {
    let mut bot = start(Vec::new());
    for member in 1..=3 {
        link_up(&mut bot, 0, member);
    }
    actions(&mut bot);
    bot
}

fn written(bot: &mut Broadcast) -> Vec<(Bytes, Bytes)> {
    let item = |action| match action {
        BroadcastAction::Persist { key, value, .. } => Some((key, value)),
        _ => None,
    };
    actions(bot).into_iter().filter_map(item).collect()
}

/// Returns the members that are given a post or an envelope, where 0 is the bot itself.
fn receivers(bot: &mut Broadcast) -> Vec<u64> {
    let receiver = |action| match action {
        BroadcastAction::Envelope { .. } | BroadcastAction::Deliver(PostDelivery::Post(..)) => {
            Some(0)
        }
        BroadcastAction::Plumtree(PlumtreeAction::Forward { link, .. }) => Some(link.0),
        _ => None,
    };
    actions(bot).into_iter().filter_map(receiver).collect()
}

/// Delivers `envelope` on link 1, and returns its receivers.
fn route(bot: &mut Broadcast, envelope: &Envelope) -> Vec<u64> {
    bot.handle_envelope(at(0), LinkId(1), envelope, None, None)
        .unwrap();
    receivers(bot)
}

/// S-7.2
#[test]
fn envelope_is_stale_after_seven_heads_or_a_restart() {
    let envelope = envelope(4, (2, 1), Some(0), b"");
    for (incarnation, head_seq, is_stale) in
        [(2, 16, false), (2, 17, true), (3, 0, true), (1, 99, false)]
    {
        let mut bot = linked();
        let status = AuthorStatus {
            incarnation,
            head_seq,
            last_post: 0,
            age: Duration::ZERO,
        };
        bot.handle_envelope(at(0), LinkId(1), &envelope, Some(status), None)
            .unwrap();
        assert_eq!(actions(&mut bot).is_empty(), is_stale, "{status:?}");
    }
}

/// S-7.1, S-7.5, S-8
#[test]
fn envelope_is_routed_only_between_members() {
    for (author, to, expected) in [
        (4, Some(0), &[0][..]),
        (4, Some(3), &[3]),
        (4, Some(5), &[2, 3]),
        (4, None, &[0, 2, 3]),
        (4, Some(9), &[]),
        (9, None, &[]),
        (0, None, &[]),
    ] {
        let envelope = envelope(author, (1, 1), to, b"");
        assert_eq!(route(&mut linked(), &envelope), expected, "{envelope:?}");
    }
}

#[test]
fn claims_are_flooded_on_the_open_links_except_to_their_author() {
    let mut bot = linked();
    assert_eq!(route(&mut bot, &envelope(2, (1, 1), None, CLAIMS)), [0, 3]);
    bot.handle_link_down(at(0), LinkId(3));
    assert_eq!(route(&mut bot, &envelope(2, (1, 2), None, CLAIMS)), [0]);
    assert!(!bot.is_eager(LinkId(3)));
}

#[test]
fn forged_envelope_is_a_violation_and_does_not_displace_the_genuine_one() {
    let mut bot = linked();
    let genuine = envelope(4, (1, 1), Some(0), b"call");
    let forged = Envelope::decode(&altered(genuine.message())).unwrap();
    assert_eq!(
        bot.handle_envelope(at(0), LinkId(1), &forged, None, None),
        Err(ForgedEnvelope)
    );
    assert_eq!(route(&mut bot, &genuine), [0]);
}

/// S-7.3
#[test]
fn replay_window_follows_the_latest_incarnation_of_a_member() {
    let mut bot = linked();
    for (seq, is_replay) in [
        ((1, 1), false),
        ((1, 2), false),
        ((1, 1), true),
        ((2, 2), false),
        ((2, 1), false),
        ((2, 1), true),
        ((1, 3), true),
    ] {
        let receivers = route(&mut bot, &envelope(4, seq, Some(0), b""));
        assert_eq!(receivers.is_empty(), is_replay, "{seq:?}");
    }
    bot.set_members(Arc::default());
    assert!(!bot.envelopes.is_replay(&envelope(4, (2, 1), Some(0), b"")));
}

#[test]
fn duplicate_or_returning_broadcast_envelope_prunes_its_link() {
    for author in [0, 4] {
        let mut bot = linked();
        bot.send_envelope(at(0), None, b"", (1, 10), None);
        for _ in 0..2 {
            route(&mut bot, &envelope(author, (1, 1), None, b""));
        }
        assert!(!bot.is_eager(LinkId(1)));
    }
}

/// S-7.6
#[test]
fn calls_to_all_members_have_their_own_rate_limit() {
    let mut bot = linked();
    for count in 0..=100 {
        let envelope = envelope(4, (1, count), None, b"");
        assert_eq!(route(&mut bot, &envelope).is_empty(), count == 100);
        assert!(bot.plumtree.is_cached(envelope.message_id()));
    }
    assert_eq!(bot.stats().rate_limited, 1);
    assert_eq!(route(&mut bot, &envelope(4, (1, 101), Some(0), b"")), [0]);
}

/// P-15
#[test]
fn posts_and_envelopes_share_their_authors_limit_for_ten_seconds() {
    let mut bot = linked();
    bot.author_rate_limit = 3;
    assert_eq!(
        route(&mut bot, &envelope(4, (1, 1), Some(0), &[0; 1_024])),
        [0]
    );
    for (second, seq, is_dropped) in [(0, 1, false), (9, 2, true), (10, 2, true), (10, 3, false)] {
        bot.handle_post(clocks(second), LinkId(1), post(4, seq, 0));
        assert_eq!(receivers(&mut bot).is_empty(), is_dropped, "post {seq}");
    }
    assert!(route(&mut bot, &envelope(4, (1, 2), Some(0), &[0; 2_048])).is_empty());

    bot.handle_post(clocks(10), LinkId(1), post(9, 1, 0));
    let stats = bot.stats();
    assert_eq!(
        [stats.rate_limited, stats.duplicates, stats.non_members],
        [2, 1, 1]
    );
}

#[test]
fn author_uses_half_of_its_limit() {
    let mut bot = linked();
    bot.author_rate_limit = 4;
    assert_eq!(bot.publish(clocks(0), "", b"", 7).incarnation, 7);
    assert_eq!(bot.blocked_until(at(0)), None);
    bot.send_envelope(at(0), None, b"", (7, 1), None);
    assert_eq!(
        [9, 10].map(|second| bot.blocked_until(at(second))),
        [Some(at(10)), None]
    );
}

#[test]
fn retransmission_is_recognised_among_256_bodies_other_than_claims() {
    let mut state = linked().envelopes;
    let mut is_repeat = |body: &[u8]| state.sign((1, 1), Some(id(4)), body).is_retransmission();
    assert!((0..=255).all(|byte| !is_repeat(&[byte])));
    assert_eq!(
        [CLAIMS, &[0], b"another", &[0]].map(is_repeat),
        [false, true, false, false]
    );
}

#[test]
fn requested_copy_of_a_delivered_post_ends_the_request_only_if_it_is_genuine() {
    let genuine = post(4, 1, 1);
    let forged = Post::decode(&altered(genuine.message())).unwrap();
    let message_id = genuine.message_id();
    let mut bot = start(vec![persist::cursor_item(&id(0), genuine.id())]);
    link_up(&mut bot, 0, 1);
    bot.handle_message(at(0), LinkId(1), ihave(&[message_id]));
    for (post, is_missing) in [(forged, true), (genuine, false)] {
        bot.handle_post(clocks(0), LinkId(1), post);
        assert_eq!(bot.plumtree.is_missing(message_id), is_missing);
    }
}

/// P-7
#[test]
fn subscriber_gets_a_post_only_once_its_cursor_is_durable() {
    let mut bot = linked();
    let post = post(4, 1, 0);
    bot.handle_post(clocks(0), LinkId(1), post.clone());
    bot.release_posts(at(0), |_| true);
    assert_eq!(written(&mut bot), [persist::cursor_item(&id(0), post.id())]);
    bot.handle_persisted(1);
    assert_eq!(actions(&mut bot), []);
    bot.handle_persisted(2);
    assert_eq!(receivers(&mut bot), [0]);
}

#[test]
fn counter_and_cursors_without_a_subscriber_are_saved_after_thirty_seconds() {
    let mut author = linked();
    author.publish(clocks(0), "", b"", 1);
    let mut relay = linked();
    relay.handle_post(clocks(0), LinkId(1), post(4, 1, 0));
    relay.release_posts(at(0), |_| false);
    assert_eq!(relay.stats().posts, 1);

    for (mut bot, item) in [
        (author, persist::counter_item(&id(0), 2)),
        (relay, persist::cursor_item(&id(0), post(4, 1, 0).id())),
    ] {
        bot.handle_timeout(at(29));
        assert_eq!(written(&mut bot), []);
        assert_eq!(bot.wake_at(), Some(at(30)));
        bot.handle_timeout(at(30));
        assert_eq!(written(&mut bot), [item]);
        assert_eq!(bot.wake_at(), Some(at(180)));
    }
}

/// P-7.3
#[test]
fn older_posts_are_skipped_for_two_minutes_after_a_start_without_state() {
    let state = written(&mut start(Vec::new()));
    for (items, second, age_ms, skipped) in [
        (vec![], 119, 119_002, 1),
        (vec![], 119, 119_001, 0),
        (vec![], 120, 200_000, 0),
        (state, 119, 119_002, 0),
    ] {
        let mut bot = start(items);
        let wall = UnixMillis(TIME.0 + age_ms);
        bot.handle_post(
            Now {
                wall,
                ..clocks(second)
            },
            LinkId(1),
            post(4, 1, 0),
        );
        drain(&mut bot, at(second));
        assert_eq!(bot.stats().skipped, skipped);
    }
}

/// P-5, P-10
#[test]
fn unsent_posts_are_pushed_then_announced_and_then_a_backlog() {
    for (second, pushed, backlog) in [
        (29, &[1, 2][..], &[][..]),
        (30, &[], &[]),
        (120, &[], &[1, 2]),
    ] {
        let mut bot = start(Vec::new());
        bot.author_rate_limit = 4;
        for _ in 0..2 {
            bot.publish(clocks(0), "", b"", 1);
        }
        link_up(&mut bot, second, 1);
        assert_eq!(
            bot.outbox
                .contains(&BroadcastAction::HasMessages(LinkId(1))),
            !backlog.is_empty()
        );

        let [sent, _] = drain(&mut bot, at(second));
        let sent = sent
            .iter()
            .map(|bytes| Post::decode(bytes).unwrap().id().seq);
        assert_eq!(Vec::from_iter(sent), pushed);
        let pulled = (0..3).filter_map(|_| bot.next_message(at(second), LinkId(1)));
        assert_eq!(Vec::from_iter(pulled.map(|post| post.id().seq)), backlog);
        assert_eq!(bot.blocked_until(at(second)).is_none(), backlog.is_empty());
    }
}

#[test]
fn link_that_becomes_eager_gets_128_kib_of_unsent_posts() {
    let mut bot = start(Vec::new());
    link_up(&mut bot, 0, 1);
    let version = ModeVersion(1);
    bot.handle_message(at(0), LinkId(1), PlumtreeMessage::Prune { version });
    for _ in 0..6 {
        bot.publish(clocks(0), "", &[0; 32 * 1024], 1);
    }
    for (message, posts) in [
        (ihave(&[]), 0),
        (
            PlumtreeMessage::Graft {
                version,
                ids: Vec::new(),
            },
            4,
        ),
    ] {
        bot.handle_message(at(0), LinkId(1), message);
        assert_eq!(receivers(&mut bot).len(), posts);
    }
}

/// P-19
#[test]
fn posts_in_an_old_head_are_awaited_for_ten_seconds() {
    let mut bot = linked();
    for (last_post, wake_at) in [(0, None), (3, Some(at(10)))] {
        let status = AuthorStatus {
            incarnation: 1,
            head_seq: 1,
            last_post,
            age: Duration::from_secs(600),
        };
        bot.handle_posts_reported(at(0), id(4), status);
        assert_eq!(bot.wake_at(), wake_at);
    }
    bot.handle_timeout(at(10));
    drain(&mut bot, at(10));
    assert_eq!(bot.stats().skipped, 3);
}

#[test]
fn announced_post_is_requested_when_it_is_overdue() {
    let mut bot = linked();
    let ids = vec![post(4, 1, 0).message_id()];
    let link = LinkId(1);
    bot.handle_message(at(0), link, ihave(&ids));
    bot.handle_timeout(at(1));
    let message = PlumtreeMessage::Graft {
        version: ModeVersion(0),
        ids,
    };
    assert_eq!(
        actions(&mut bot),
        [BroadcastAction::Plumtree(PlumtreeAction::Send {
            link,
            message
        })]
    );
}

#[test]
fn only_marked_posts_are_flooded_and_the_limit_of_a_removed_member_is_forgotten() {
    let mut bot = linked();
    assert!(!bot.flood_limits.try_flood(at(0), &post(4, 1, 0)));
    let marked = sequencer(4, &[]).sign_marked(TIME, "", b"");
    for _ in 0..2 {
        let flooded = (0..20).filter(|_| bot.flood_limits.try_flood(at(0), &marked));
        assert_eq!(flooded.count(), 12);
        bot.set_members(Arc::default());
    }
}

#[test]
fn posts_are_counted_anew_only_in_a_greater_incarnation() {
    let mut ann = sequencer(1, &[]);
    for (incarnation, expected) in [(1, (1, 1)), (1, (1, 2)), (0, (1, 3)), (2, (2, 1))] {
        ann.raise_incarnation(incarnation);
        let post = ann.sign(TIME, "", b"");
        assert_eq!((post.id().incarnation, post.index()), expected);
    }
}

#[test]
fn ciphertext_that_looks_like_claims_is_not_flooded() {
    let envelope = envelope(4, (1, 1), Some(3), CLAIMS);
    assert!(!envelope.is_flooded());
    assert_eq!(route(&mut linked(), &envelope), [3]);
}

#[test]
fn bot_recognises_itself_without_being_listed_as_a_member() {
    let mut bot = linked();
    bot.set_members(Arc::new((1..6).map(id).collect()));
    assert_eq!(route(&mut bot, &envelope(4, (1, 1), Some(0), b"")), [0]);
    let verdict = bot.handle_post(clocks(0), LinkId(1), post(0, 1, 0));
    assert_eq!(verdict, PostVerdict::Duplicate);
}

#[test]
fn nothing_is_released_without_a_new_post() {
    let mut bot = linked();
    assert!(!bot.release_posts(at(0), |_| true));
    assert_eq!((actions(&mut bot), bot.wake_at()), (vec![], None));
}
