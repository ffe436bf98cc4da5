//! Which envelopes a bot accepts, and where it sends them (S-7, S-8).

use super::*;

/// The start of a CLAIMS message.
const CLAIMS: &[u8] = &[0x82, 0x18, 74];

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
fn retransmitted_envelope_leaves_the_route_at_its_author_and_at_a_relay() {
    let identities = [1, 2, 3, 4, 5].map(|seed| Identity::from_seed([seed; 32]));
    let ids = identities.each_ref().map(Identity::id);
    let [mut author, mut relay] = [0, 1].map(|own| {
        let mut bot = new_bot(&identities[own]);
        bot.set_members(Arc::new(ids.into()));
        for (link, peer) in [(1, 1 - own), (2, 2), (3, 3)] {
            bot.handle_link_up(at(0), LinkId(link), ids[peer], Duration::from_millis(10));
        }
        bot
    });
    let (to, via) = (Some(ids[4]), Some(ids[2]));
    let copies = [(); 2].map(|()| {
        author.send_envelope(at(1), to, b"call", (1, 7), via);
        let [sent, _] = drain(&mut author, at(1));
        let envelope = Envelope::decode(&sent[0]).expect("valid envelope");
        assert_eq!(envelope.seq().head_seq, 7);
        for link in [1, 3] {
            let result = relay.handle_envelope(at(1), LinkId(link), &envelope, None, via);
            assert!(result.is_ok());
        }
        let [relayed, _] = drain(&mut relay, at(1));
        (sent.len(), relayed.len())
    });
    assert_eq!(copies, [(1, 1), (3, 2)]);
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
