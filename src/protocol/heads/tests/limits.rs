//! The limits of HEAD gossip on rates and on the size of messages.

use super::network::change_info;
use super::*;

fn encode(message: &HeadMessage) -> BytesMut {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes);
    bytes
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
