//! Invitations: what fits, what is forgiven, what is refused and with which words, and that each is
//! used once.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use proptest::prelude::*;

use super::super::invitation::line_of;
use super::super::tokens::Invitations;
use super::super::*;
use crate::identity::{BotId, CommunityId, IdError, Identity};
use crate::protocol::ledger::{HeaderId, Height, Place};
use crate::time::UnixMillis;
use crate::wire::DecodeError;

const NAME: &str = "bots.some-where.example.org:7700";
const END: UnixMillis = UnixMillis(29_000_000 * 60_000);
const NEWEST: Place = Place {
    height: Height(52),
    header: HeaderId([9; 32]),
};

fn key(seed: u8) -> BotId {
    Identity::numbered(seed).id()
}

fn token(n: u8) -> Token {
    Token::from_bytes([n; 16])
}

fn to(addresses: &[&str]) -> Result<Invitation, InviteError> {
    Invitation::new(
        CommunityId::from_name("invitations"),
        key(1),
        addresses,
        token(7),
        END,
        NEWEST,
    )
}

fn full() -> Invitation {
    to(&[NAME, "192.0.2.7:65535"]).unwrap()
}

fn read(text: &str) -> Result<Invitation, InvitationError> {
    text.parse()
}

#[test]
fn lines_fit_into_one_of_irc() {
    let long = "a".repeat(80);
    for (addresses, len) in [
        (&["192.0.2.7:7700"][..], 239),
        (&[NAME, "198.51.100.200:65535"], 301),
        (&[&long], 344),
    ] {
        let line = to(addresses).unwrap().to_string();
        assert_eq!(line.len(), len, "{addresses:?} {line}");
        assert!(line.bytes().all(|byte| byte.is_ascii_alphanumeric()));
        assert_eq!(
            read(&line),
            to(addresses).map_err(|_| InvitationError::Foreign)
        );
    }
}

#[test]
fn the_layout_is_the_manuals() {
    let bytes = full().to_bytes();
    assert_eq!(
        bytes[..32],
        CommunityId::from_name("invitations").as_bytes()[..]
    );
    assert_eq!(bytes[32..64], key(1).as_bytes()[..]);
    assert_eq!(bytes[64..80], [7; 16]);
    assert_eq!(bytes[80..88], END.0.to_be_bytes());
    assert_eq!(bytes[88..96], 52_u64.to_be_bytes());
    assert_eq!(bytes[96..128], [9; 32]);
    assert_eq!(
        bytes[128..],
        *b"bots.some-where.example.org:7700 192.0.2.7:65535"
    );
}

#[test]
fn every_address_comes_back_as_it_was() {
    for address in [
        "a",
        "Bot.Example.org:07700",
        "[fe80::1%3]:80",
        "unix:/run/bot",
        "wss://x.example/y?z#%41",
        "~!@$%",
    ] {
        let made = to(&[address; 3]).unwrap();
        let again = read(&made.to_string()).unwrap();
        assert_eq!(again, made);
        assert_eq!(again.addresses().collect::<Vec<_>>(), [address; 3]);
    }
    let long = "a".repeat(81);
    for bad in [
        "",
        " ",
        "a b",
        "bücher.example:80",
        "a\u{3}:1",
        "a\n",
        "\u{7f}",
        &long,
    ] {
        assert_eq!(to(&[bad]), Err(InviteError), "{bad:?}");
        assert_eq!(to(&["a:1", bad]), Err(InviteError), "{bad:?}");
    }
    assert_eq!(to(&[]), Err(InviteError));
}

#[test]
fn every_single_mistyped_character_is_found() {
    let line = full().to_string();
    for at in 0..line.len() {
        for wrong in "123zZaAmM0OIl-_é".chars() {
            let mut typed = line.clone();
            typed.replace_range(at..=at, &wrong.to_string());
            if typed.eq_ignore_ascii_case(&line) {
                continue;
            }
            let expected = if at < 5 {
                InvitationError::Foreign
            } else {
                InvitationError::Checksum
            };
            assert_eq!(read(&typed), Err(expected), "{typed}");
        }
    }
}

#[test]
fn a_cut_line_and_one_with_more_behind_it_are_refused() {
    let line = full().to_string();
    for len in 5..line.len() {
        assert_eq!(read(&line[..len]), Err(InvitationError::Checksum));
        let torn = format!("{}{}", &line[..len], &line[len + 1..]);
        assert!(torn == line || read(&torn).is_err(), "{torn}");
    }
    for text in [format!("{line} welcome"), format!("{line} {line}")] {
        assert_eq!(read(&text), Err(InvitationError::Checksum));
    }
}

#[test]
fn something_else_is_called_something_else() {
    for foreign in [
        "", " ", "<>", "hello", "bot1qqqq", "ibota", "ibot0", "interbot", "1", "é",
    ] {
        assert_eq!(read(foreign), Err(InvitationError::Foreign), "{foreign}");
    }
    assert_eq!(
        read(&full().to_string().replacen('1', "2", 1)),
        Err(InvitationError::Foreign)
    );
}

#[test]
fn what_chats_do_to_a_line_is_forgiven() {
    let (made, line) = (full(), full().to_string());
    let (start, end) = line.split_at(90);
    for text in [
        format!("  {line}\r\n"),
        format!("<{line}>"),
        format!("\"{line}\"."),
        format!("`{line}`,"),
        format!("**{line}**"),
        format!("„{line}“ !"),
        format!("(||_{line}_||)?"),
        format!("{start}\n   {end}"),
        format!("{start}\u{200b}\u{200d}\u{feff}\u{2060}{end}\u{200c}"),
        format!("\u{2}{start}\u{2}{end}\u{f}"),
        format!("\u{11}\u{16}\u{1d}\u{1e}\u{1f}{line}\u{11}\u{16}\u{1d}\u{1e}\u{1f}"),
        format!("\u{3}4{line}\u{3}"),
        format!("\u{3}04{line}\u{3}"),
        format!("\u{3}4,1{line}\u{3}"),
        format!("\u{3}04,12{line}\u{3}99,99"),
        format!("{start} \u{3}04,12 \u{3} {end}"),
        format!("\u{3}04,{line}\u{3}"),
        line.to_uppercase(),
        line.chars().flat_map(|c| [c, ' ']).collect(),
        line.chars().flat_map(|c| [c, '\u{200b}']).collect(),
    ] {
        assert_eq!(read(&text).as_ref(), Ok(&made), "{text:?}");
    }
    // A colour takes two digits at most: a third is text.
    let digit = line.rfind(|c: char| c.is_ascii_digit()).unwrap();
    let (start, end) = line.split_at(digit);
    assert_eq!(read(&format!("{start}\u{3}12{end}")), Ok(made.clone()));
    assert_eq!(read(&format!("{start}\u{3}12,07{end}")), Ok(made));
    assert_eq!(
        read(&format!("{start}\u{3}{end}")),
        Err(InvitationError::Checksum)
    );
}

#[test]
fn only_the_one_encoding_of_good_contents_is_read() {
    let good = full().to_bytes();
    assert_eq!(read(&line_of(&good)), Ok(full()));
    let malformed = Err(InvitationError::Malformed(DecodeError));
    for len in 0..=128 {
        assert!(read(&line_of(&good[..len])).is_err(), "{len} bytes");
    }
    for addresses in [&b""[..], b" ", b"a ", b" a", b"a  b", b"\xff", b"a\n"] {
        assert_eq!(
            read(&line_of(&[&good[..128], addresses].concat())),
            malformed,
            "{addresses:x?}"
        );
    }
    // A key of small order, one that is no key.
    let with_key = |key: [u8; 32]| read(&line_of(&[&good[..32], &key, &good[64..]].concat()));
    assert_eq!(
        with_key([0; 32]),
        Err(InvitationError::Inviter(IdError::WeakKey))
    );
    let mut off_curve = [0; 32];
    off_curve[0] = 2;
    assert_eq!(
        with_key(off_curve),
        Err(InvitationError::Inviter(IdError::NotOnCurve))
    );
    assert_eq!(
        with_key(crate::crypto::tests::mixed_order(key(1).as_bytes())),
        Err(InvitationError::Inviter(IdError::WeakKey))
    );
}

#[test]
fn an_invitation_says_when_it_expired() {
    let made = full();
    assert_eq!(made.check_expiry(UnixMillis(END.0 - 1)), Ok(()));
    assert_eq!(made.check_expiry(END), Err(InvitationExpired { ago_ms: 0 }));
    assert_eq!(
        made.check_expiry(UnixMillis(END.0 + 180_500))
            .unwrap_err()
            .to_string(),
        "the invitation expired 3 minutes ago: ask for a new one, or set this machine's clock"
    );
}

#[test]
fn debug_hides_the_token() {
    let made = Invitation::new(
        CommunityId::from_name("x"),
        key(1),
        &["a:1"],
        token(0xab),
        END,
        NEWEST,
    )
    .unwrap();
    let mut issued = Invitations::default();
    issue(&mut issued, UnixMillis(0), &made).unwrap();
    let shown = format!("{made:?} {issued:?}");
    assert!(
        shown.contains("Token(…)") && shown.contains("1 invitations"),
        "{shown}"
    );
    assert!(
        !shown.contains("171") && !shown.contains("ab, ab") && !shown.contains("abab"),
        "{shown}"
    );
}

fn numbered(n: u16, expires_at: UnixMillis) -> Invitation {
    let mut bytes = [0; 16];
    bytes[..2].copy_from_slice(&n.to_be_bytes());
    Invitation::new(
        CommunityId::from_name("x"),
        key(1),
        &["a:1"],
        Token::from_bytes(bytes),
        expires_at,
        NEWEST,
    )
    .unwrap()
}

fn issue(
    issued: &mut Invitations,
    now: UnixMillis,
    invitation: &Invitation,
) -> Result<(), InviteWishError> {
    issued.issue(now, invitation.token().name(), invitation.expires_at())
}

/// Whether the bot with this key gets in, and has used the invitation up.
fn redeem(issued: &mut Invitations, now: UnixMillis, invitation: &Invitation) -> bool {
    let name = invitation.token().name();
    issued.lets_in(now, name, &key(1)) && issued.spend(name)
}

#[test]
fn a_token_is_good_once_and_in_time() {
    let now = UnixMillis(END.0 - 600_000);
    let (made, other) = (full(), numbered(1, END));
    let mut issued = Invitations::default();
    assert!(!redeem(&mut issued, now, &made), "nobody issued it");
    assert_eq!(
        issue(&mut issued, END, &made),
        Err(InviteWishError::Expired)
    );
    assert_eq!(issue(&mut issued, now, &made), Ok(()));
    assert!(!redeem(&mut issued, now, &other), "nobody issued it");
    assert!(!redeem(&mut issued, END, &made), "it is over");
    assert!(redeem(&mut issued, UnixMillis(END.0 - 1), &made));
    assert!(!redeem(&mut issued, now, &made), "it was used");
    // What was used stays used in the records.
    let mut again = Invitations::from_bytes(&issued.to_bytes()).unwrap();
    assert!(again == issued && !redeem(&mut again, now, &made));
    // Whoever came with it keeps it, also after its end, and nobody else has it any more.
    assert_eq!(issue(&mut again, now, &other), Ok(()));
    again.keep_for(other.token().name(), &key(2));
    assert_eq!(
        Invitations::from_bytes(&again.to_bytes()),
        Ok(again.clone())
    );
    assert!(!redeem(&mut again, now, &other) && again.lets_in(END, other.token().name(), &key(2)));
    // What expired is forgotten, and refused still.
    assert_eq!(
        issue(&mut again, END, &numbered(2, UnixMillis(END.0 + 60_000))),
        Ok(())
    );
    assert_eq!(again.to_bytes().len(), 41);
    assert!(!again.lets_in(now, other.token().name(), &key(2)));
}

#[test]
fn a_flood_of_invitations_is_refused_until_one_was_used_or_expires() {
    let now = UnixMillis(60_000);
    let mut issued = Invitations::default();
    for n in 0..256 {
        assert_eq!(
            issue(
                &mut issued,
                now,
                &numbered(n, UnixMillis(600_000 + 60_000 * u64::from(n)))
            ),
            Ok(())
        );
    }
    let late = numbered(999, END);
    assert_eq!(issue(&mut issued, now, &late), Err(InviteWishError::Full));
    assert_eq!(
        InviteWishError::Full.to_string(),
        "256 invitations are open: wait until one is used or expires"
    );
    assert_eq!(
        Invitations::from_bytes(&issued.to_bytes()),
        Ok(issued.clone())
    );
    // A used one makes room.
    assert!(redeem(&mut issued, now, &numbered(5, END)));
    assert_eq!(issue(&mut issued, now, &late), Ok(()));
    assert_eq!(
        issue(&mut issued, now, &numbered(1000, END)),
        Err(InviteWishError::Full)
    );
    // The first ten minutes are over.
    assert_eq!(
        issue(&mut issued, UnixMillis(600_000), &numbered(1000, END)),
        Ok(())
    );
}

#[test]
fn a_record_of_tokens_that_is_cut_off_is_refused() {
    let mut issued = Invitations::default();
    issue(&mut issued, UnixMillis(0), &numbered(1, END)).unwrap();
    let good = issued.to_bytes();
    assert!((1..good.len()).all(|len| Invitations::from_bytes(&good[..len]).is_err()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn what_is_made_is_read_and_short(
        addresses in proptest::collection::vec("[!-~]{1,40}", 1..4),
        header: [u8; 32],
        numbers: [u64; 2],
        bytes: [u8; 16],
        seed: u8,
    ) {
        let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
        let (community, newest) = (CommunityId::from_bytes([seed; 32]), Place { height: Height(numbers[0]), header: HeaderId(header) });
        let made = Invitation::new(community, key(seed), &addresses, Token::from_bytes(bytes), UnixMillis(numbers[1]), newest);
        prop_assert_eq!(made.is_ok(), addresses.join(" ").len() <= 80);
        if let Ok(made) = made {
            let line = made.to_string();
            prop_assert!(line.len() < 400);
            prop_assert_eq!(made.addresses().collect::<Vec<_>>(), addresses);
            prop_assert_eq!(read(&line), Ok(made));
        }
    }

    #[test]
    fn no_text_panics_and_what_is_taken_has_one_line(text in "\\PC{0,80}|(ibot1)?[ -~\u{0}-\u{1f}]{0,250}|ibot1[qpzry9x8gf2tvdw0s3jn54khce6mua7l]{100,2000}") {
        if let Ok(made) = read(&text) {
            prop_assert_eq!(read(&made.to_string()), Ok(made));
        }
    }

    #[test]
    fn no_contents_panic_and_what_is_taken_has_one_line(
        rest in proptest::collection::vec(prop_oneof![0_u8..5, b'!'..b'z', any::<u8>()], 0..120),
    ) {
        let line = line_of(&[&full().to_bytes()[..128], &rest].concat());
        if let Ok(made) = read(&line) {
            prop_assert_eq!(made.to_string(), line);
        }
    }

    #[test]
    fn a_line_with_some_of_it_changed_is_refused(at in 5_usize..290, len in 1_usize..20, with in "[qpzry9x8gf2tvdw0s3jn54khce6mua7l]{1,20}") {
        let line = full().to_string();
        let mut changed = line.clone();
        changed.replace_range(at..(at + len).min(line.len()), &with);
        prop_assert!(changed == line || read(&changed).is_err());
    }
}
