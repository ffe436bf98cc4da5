//! Invitations: lines, what chats make of them, and what is no invitation.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::{Value, json};

use super::invitation::line_of;
use super::*;
use crate::identity::{BotId, CommunityId, Identity};
use crate::protocol::ledger::{HeaderId, Height, Place};
use crate::time::UnixMillis;
use interbot_testkit::vectors::{check, hex, with};

const END: UnixMillis = UnixMillis(29_000_000 * 60_000);
const NEWEST: Place = Place {
    height: Height(52),
    header: HeaderId([9; 32]),
};

/// The key with this number has the seed of 32 such bytes.
fn key(number: u8) -> BotId {
    Identity::from_seed([number; 32]).id()
}

fn to(addresses: &[&str]) -> Invitation {
    let token = Token::from_bytes(core::array::from_fn(|at| 0xe0 + at as u8));
    let community = CommunityId::from_name("ledger vectors");
    Invitation::new(community, key(1), addresses, token, END, NEWEST).expect("good addresses")
}

fn lines() -> [(&'static str, Invitation); 4] {
    [
        ("the shortest", to(&["a"])),
        ("an IPv6 address", to(&["[2001:db8::1]:7700"])),
        ("a text", to(&["wss://Bot.example.org/y?z#1"])),
        (
            "two addresses",
            to(&["bot.example.org:7700", "192.0.2.7:7700"]),
        ),
    ]
}

fn line_json(name: &str, made: &Invitation) -> Value {
    json!({
        "name": name,
        "line": made.to_string(),
        "bytes": hex(&made.to_bytes()),
        "com": hex(made.community().as_bytes()),
        "key": hex(made.inviter().as_bytes()),
        "token": hex(made.token().as_bytes()),
        "end": made.expires_at().0,
        "height": made.checkpoint().height.0,
        "header_id": hex(&made.checkpoint().header.0),
        "addresses": made.addresses().collect::<Vec<_>>(),
    })
}

/// What chats make of a line, and what is the same line still.
fn forgiven(line: &str) -> Vec<String> {
    let (start, end) = line.split_at(90);
    [
        format!("  {line}\r\n"),
        format!("<{line}>"),
        format!("\"{line}\"."),
        format!("**{line}**"),
        format!("„{line}“ !"),
        format!("(||_{line}_||)?"),
        format!("{start}\n   {end}"),
        format!("{start}\u{a0}\u{200b}\u{200d}\u{feff}\u{2060}\u{ad}{end}\u{200c}"),
        format!("\u{2}{start}\u{2}{end}\u{f}"),
        format!("\u{11}\u{16}\u{1d}\u{1e}\u{1f}{line}\u{11}\u{16}\u{1d}\u{1e}\u{1f}"),
        format!("\u{3}4{line}\u{3}"),
        format!("\u{3}04,12{line}\u{3}99,99"),
        format!("{start} \u{3}04,12 \u{3} {end}"),
        format!("\u{3}04,{line}\u{3}"),
        line.to_uppercase(),
        line.chars().flat_map(|c| [c, ' ']).collect(),
        line.chars().flat_map(|c| [c, '\u{200b}']).collect(),
    ]
    .into()
}

fn refused(line: &str) -> Vec<Value> {
    let good = to(&["a"]).to_bytes();
    let addresses = |addresses: &[u8]| line_of(&[&good[..128], addresses].concat());
    let cases: [(&str, String); 18] = [
        ("nothing", String::new()),
        ("something else", "hello".into()),
        ("a bot's id", key(1).to_string()),
        ("another prefix", line.replacen('1', "2", 1)),
        ("cut at the end", line[..line.len() - 1].into()),
        ("cut behind the prefix", line[..5].into()),
        ("a piece is missing", [&line[..50], &line[51..]].concat()),
        ("a character mistyped", {
            let other = if &line[100..=100] == "q" { "p" } else { "q" };
            [&line[..100], other, &line[101..]].concat()
        }),
        ("a word behind it", format!("{line} come")),
        ("a colour's third digit", {
            let at = 5 + line[5..]
                .find(|c: char| c.is_ascii_digit())
                .expect("a digit");
            format!("{}\u{3}{}", &line[..at], &line[at..])
        }),
        ("a byte is missing", line_of(&good[..127])),
        ("no address", addresses(b"")),
        ("two blanks", addresses(b"a  b")),
        ("a blank at the end", addresses(b"a ")),
        ("an address beyond ASCII", addresses(b"\xc3\xa9")),
        ("addresses of 101 characters", addresses(&[b'a'; 101])),
        ("a key of small order", line_of(&with(&good, 32, &[0; 32]))),
        (
            "a key of mixed order",
            line_of(&with(
                &good,
                32,
                &crate::crypto::tests::mixed_order(key(1).as_bytes()),
            )),
        ),
    ];
    let reason = |text: &str| match text.parse::<Invitation>() {
        Err(InvitationError::Foreign) => "foreign",
        Err(InvitationError::Checksum) => "checksum",
        Err(InvitationError::Inviter(_)) => "key",
        Err(InvitationError::Malformed(_)) => "malformed",
        Ok(_) => panic!("{text:?} is fine"),
    };
    cases
        .into_iter()
        .map(|(name, text)| json!({ "name": name, "reason": reason(&text), "text": text }))
        .collect()
}

#[test]
fn invitations_are_those_of_the_vectors() {
    let lines = lines();
    for (name, made) in &lines {
        assert_eq!(
            made.to_string().parse::<Invitation>().as_ref(),
            Ok(made),
            "{name}"
        );
    }
    let (_, longest) = lines.last().expect("several");
    let line = longest.to_string();
    let forgiven = forgiven(&line);
    for text in &forgiven {
        assert_eq!(text.parse::<Invitation>().as_ref(), Ok(longest), "{text:?}");
    }
    check(
        "ledger-invitations.json",
        &json!({
            "lines": lines.iter().map(|(name, made)| line_json(name, made)).collect::<Vec<_>>(),
            "forgiven": { "line": line, "texts": forgiven },
            "refused": refused(&line),
        }),
    );
}
