//! The limits of HEAD gossip on rates, queues, stored proofs and the size of messages.

use super::checks::{accept, deliver, head_with_info, plain_head, proof};
use super::network::{START, change_info, head, id, members, relayed};
use super::single::{INCARNATION, bot, default_state, drain, now, receive};
use super::*;
use crate::wire::Codec;

fn encode(message: &HeadMessage) -> BytesMut {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes);
    bytes
}

/// Delivers a proof against `author`, and returns `true` if the bot reports and floods it.
fn is_proof_accepted(heads: &mut Heads, ms: u64, author: usize, run: u64) -> bool {
    let (sent, events) = deliver(heads, ms, proof(author, run));
    let is_flooded = sent.contains(&(2, proof(author, run)));
    assert_eq!(events.len(), usize::from(is_flooded));
    is_flooded
}

/// H-9.4
#[test]
fn further_proof_needs_a_later_incarnation_and_a_minute() {
    let (mut heads, _) = bot();
    for (ms, run, expected) in [
        (0, 1, true),
        (59_999, 2, false),
        (60_000, 0, false),
        (60_000, 1, false),
        (60_000, 2, true),
    ] {
        let is_accepted = is_proof_accepted(&mut heads, ms, 3, run);
        assert_eq!(is_accepted, expected, "run {run} at {ms} ms");
    }
}

/// H-9.4
#[test]
fn proofs_are_stored_against_at_most_64_current_members() {
    let (mut heads, _) = bot();
    heads.set_members(now(0), Epoch::default(), members(0..66));
    for author in 2..66 {
        assert!(is_proof_accepted(&mut heads, 0, author, 0));
    }
    assert!(!is_proof_accepted(&mut heads, 0, 1, 0));

    // Replacing a proof needs no room, and a removal makes some.
    assert!(is_proof_accepted(&mut heads, 60_000, 2, 1));
    heads.set_members(now(60_000), Epoch::default(), members(0..65));
    assert!(is_proof_accepted(&mut heads, 60_000, 1, 0));
}

#[test]
fn at_most_32_proofs_wait_for_a_peer_that_does_not_read() {
    let (mut heads, _) = bot();
    deliver(&mut heads, 0, proof(3, 0));

    receive(&mut heads, 0, 1, &[plain_head(3, 0, 1); 64]).unwrap();

    assert_eq!(drain(&mut heads).0, vec![(1, proof(3, 0)); 32]);
}

#[test]
fn at_most_1_024_bot_infos_wait_for_a_peer_that_does_not_read() {
    let (mut heads, _) = bot();
    for number in 0..1_100_u16 {
        let info = Bytes::from(number.encoded());
        let request = HeadMessage::GetInfo(vec![BotInfoHash::of(&info)]);
        heads.info_cache.insert(info);
        heads.handle_message(now(0), LinkId(1), request).unwrap();
    }
    assert_eq!(drain(&mut heads).0.len(), 1_024);
}

/// H-12.2
#[test]
fn pending_bot_info_lists_each_author_and_each_open_link_once() {
    let (mut heads, _) = bot();
    let hash = BotInfoHash::of(b"info");
    for seq in 1..=3 {
        accept(&mut heads, 0, &[head_with_info(3, seq, b"info")]);
    }
    for link in [LinkId(1), LinkId(2)] {
        let request = HeadMessage::GetInfo(vec![hash; 3]);
        heads.handle_message(now(0), link, request).unwrap();
    }
    heads.handle_link_down(now(0), LinkId(2));

    let waiting = heads.info_cache.handle_response("info".into());
    assert_eq!(waiting, Some((hash, vec![LinkId(1)], vec![id(3)])));
}

/// H-12.5
#[test]
fn second_author_of_withheld_bot_info_is_asked_once_despite_the_backoff() {
    // The eighth attempt is the last.
    for attempts in 2..=8 {
        let (mut heads, _) = bot();
        accept(&mut heads, 0, &[head_with_info(3, 1, b"info")]);

        let mut ms = 0;
        for attempt in 1..attempts {
            ms += 1_000 << attempt;
            heads.handle_timeout(now(ms));
        }
        drain(&mut heads);

        let request = HeadMessage::GetInfo(vec![BotInfoHash::of(b"info")]);
        for (seq, expected) in [(1, vec![(2, request)]), (2, vec![])] {
            receive(&mut heads, ms, 1, &[head_with_info(2, seq, b"info")]).unwrap();
            let (mut sent, _) = drain(&mut heads);
            sent.retain(|(_, message)| matches!(message, HeadMessage::GetInfo(_)));
            assert_eq!(sent, expected, "after {attempts} attempts");
        }
    }
}

/// H-6.4
#[test]
fn silence_earns_an_author_no_more_than_one_burst() {
    let (mut heads, _) = bot();
    accept(&mut heads, 0, &[plain_head(3, 0, 1)]);

    // Nor does a new incarnation start a new burst.
    let flood: Vec<Head> = (1..=20).map(|run| plain_head(3, run, 1)).collect();
    assert_eq!(accept(&mut heads, 100_000, &flood), 5);
}

/// H-3.3
#[test]
fn bot_signs_at_most_one_head_per_second() {
    let (mut heads, _) = bot();
    for (ms, seq) in [(1, 1), (999, 1), (1_000, 2), (1_999, 2), (2_000, 3)] {
        change_info(&mut heads, now(ms), ms as usize);
        assert_eq!(heads.version().seq, seq, "at {ms} ms");
    }
}

#[test]
fn clock_is_checked_once_a_minute_and_a_lasting_skew_is_reported_once() {
    let (mut heads, _) = bot();
    let mut reported_at = Vec::new();

    // The clock of the only other member falls behind by an hour after ten seconds.
    for second in 0..200 {
        let ms = u64::from(second) * 1_000;
        let lag = if second < 10 { 0 } else { 3_600_000 };
        let sent = head(
            3,
            (INCARNATION, second + 1),
            &default_state(),
            START + ms - lag,
        );
        receive(&mut heads, ms, 1, &[sent]).unwrap();
        if let [HeadEvent::ClockSkew { .. }] = drain(&mut heads).1[..] {
            reported_at.push(second);
        }
    }
    assert_eq!(reported_at, [62]);
}

#[test]
fn messages_about_300_members_are_split_at_their_limits() {
    let (mut heads, _) = bot();
    heads.set_members(now(0), Epoch::default(), members(0..300));
    let all: Vec<Head> = (3..300)
        .map(|author| head_with_info(author, 1, &author.to_be_bytes()))
        .collect();
    for batch in all.chunks(64) {
        receive(&mut heads, 0, 1, batch).unwrap();
    }
    // All requests for bot info are retried together at this time.
    heads.handle_link_up(now(2_000), LinkId(3), id(3));

    let mut longest = [0; 4];
    for (_, message) in drain(&mut heads).0 {
        assert!(HeadMessage::decode(&encode(&message).freeze()).is_ok());
        let (kind, len) = match message {
            HeadMessage::Heads(list) => (0, list.len()),
            HeadMessage::Announce(list) => (1, list.len()),
            HeadMessage::GetHeads(list) => (2, list.len()),
            HeadMessage::GetInfo(list) => (3, list.len()),
            other => panic!("unexpected {other:?}"),
        };
        longest[kind] = len.max(longest[kind]);
    }
    assert_eq!(longest, [64, 256, 64, 64]);
}

#[test]
fn request_for_bot_info_has_1_to_64_hashes_and_nothing_after_them() {
    for (count, trailer, is_valid) in [
        (0, "", false),
        (64, "", true),
        (65, "", false),
        (1, "x", false),
    ] {
        let mut bytes = encode(&HeadMessage::GetInfo(vec![BotInfoHash([1; 16]); count]));
        bytes.extend_from_slice(trailer.as_bytes());
        assert_eq!(
            HeadMessage::decode(&bytes.freeze()).is_ok(),
            is_valid,
            "{count}"
        );
    }
}

/// H-5
#[test]
fn each_string_and_list_of_received_bot_info_is_limited() {
    for (text_len, list_len, is_valid) in [(255, 32, true), (256, 33, false)] {
        let text = "x".repeat(text_len);
        let with_commands = |name: &str, help: &str, count| {
            let command = CommandInfo {
                name: name.into(),
                help: help.into(),
            };
            BotInfo {
                commands: vec![command; count],
                ..BotInfo::default()
            }
        };

        for info in [
            BotInfo::new(&text, []),
            BotInfo::new("", [text.clone()]),
            with_commands(&text, "", 1),
            with_commands("", &text, 1),
            with_commands("", "", list_len),
        ] {
            assert_eq!(
                BotInfo::from_bytes(&info.encoded()).is_ok(),
                is_valid,
                "{info:?}"
            );
        }
    }
}

#[test]
fn array_of_heads_must_have_three_items_for_each() {
    let mut bytes = encode(&HeadMessage::Heads(vec![relayed(&plain_head(3, 0, 1))]));
    // The first byte has the length of the array.
    bytes[0] += 1;
    assert!(HeadMessage::decode(&bytes.freeze()).is_err());
}

/// H-12.3
#[test]
fn each_head_allows_eight_more_requests_for_withheld_bot_info() {
    let (mut heads, _) = bot();
    for seq in [1, 2] {
        let start = u64::from(seq) * 10_000_000;
        receive(&mut heads, start, 1, &[head_with_info(3, seq, b"info")]).unwrap();
        for step in 1..20 {
            heads.handle_timeout(now(start + step * 300_000));
        }

        let (mut sent, _) = drain(&mut heads);
        sent.retain(|(_, message)| matches!(message, HeadMessage::GetInfo(_)));
        assert_eq!(sent.len(), 8);
    }
}

/// H-3.1
#[test]
fn step_of_the_wall_clock_causes_a_head_only_above_two_seconds() {
    let (mut heads, _) = bot();
    for (step_ms, seq) in [(2_000, 1), (2_001, 2)] {
        heads.handle_clock_set(now(5_000), now(5_000 - step_ms).wall);
        assert_eq!(heads.version().seq, seq);
    }
}
