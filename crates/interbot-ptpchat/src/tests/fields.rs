//! Parsing and formatting of field values.

use interbot::UnixMillis;
use serde_json::{Value, json};

use crate::message::{format_timestamp, parse_base64, parse_partial_address, parse_short_string};
use crate::*;

#[test]
fn guid_parser_accepts_only_five_dotnet_formats() {
    let id = Guid::parse("5f715c17-4a41-482a-ab1f-45fa2cdd702b").unwrap();
    assert_eq!(id.to_string(), "5f715c17-4a41-482a-ab1f-45fa2cdd702b");
    for equivalent in [
        "5f715c174a41482aab1f45fa2cdd702b",
        " 5F715C17-4A41-482A-AB1F-45FA2CDD702B ",
        "{5f715c17-4a41-482a-ab1f-45fa2cdd702b}",
        "(5f715c17-4a41-482a-ab1f-45fa2cdd702b)",
        "{0x5f715c17,0x4a41,0x482a,{0xab,0x1f,0x45,0xfa,0x2c,0xdd,0x70,0x2b}}",
    ] {
        assert_eq!(Guid::parse(equivalent), Some(id), "{equivalent}");
    }
    let short = Guid::parse("{0x1,0x2,0x3,{0x4,0x5,0x6,0x7,0x8,0x9,0xa,0xb}}").unwrap();
    assert_eq!(short.to_string(), "00000001-0002-0003-0405-060708090a0b");
    for invalid in [
        "",
        "00000000-0000-0000-0000-000000000000",
        "5f715c17-4a41-482a-ab1f-45fa2cdd702",
        "5f715c17-4a41-482a-ab1f-45fa2cdd702b0",
        "5f715c174a41-482a-ab1f-45fa2cdd702b",
        "+f715c17-4a41-482a-ab1f-45fa2cdd702b",
        "{5f715c17-4a41-482a-ab1f-45fa2cdd702b",
        "{0x5f715c17,0x4a41,0x482a}}",
        "{0x1,0x2,0x3,{0x4,0x5,0x6,0x7,0x8,0x9,0xa,0xb,0xc}}",
        "ééééééééééééééééééééééééééééééé",
    ] {
        assert_eq!(Guid::parse(invalid), None, "{invalid}");
    }
}

#[test]
fn generated_guids_are_version_4() {
    for bytes in [[0; 16], [0xff; 16]] {
        let id = Guid::from_random(bytes).to_string();
        assert!(
            id[14..].starts_with('4') && "89ab".contains(&id[19..20]),
            "{id}"
        );
    }
}

#[test]
fn socket_address_without_ip_or_port_is_parsed() {
    let read = |text: &str| {
        parse_partial_address(&json!(text)).map(|(ip, port)| (ip.map(|ip| ip.to_string()), port))
    };
    let ip = |ip: &str| Some(ip.to_string());
    for (text, expected) in [
        ("1234", (None, Some(1_234))),
        (":1234", (None, Some(1_234))),
        ("127.0.0.1", (ip("127.0.0.1"), None)),
        ("127.0.0.1:", (ip("127.0.0.1"), None)),
        ("127.0.0.1:1234", (ip("127.0.0.1"), Some(1_234))),
        ("127.0.0.1:0", (ip("127.0.0.1"), None)),
        ("[::1]:1234", (ip("::1"), Some(1_234))),
        ("::1", (ip("::1"), None)),
        ("", (None, None)),
    ] {
        assert_eq!(read(text), Some(expected), "{text}");
    }
    for invalid in [
        "127.0.0.11234",
        "70000",
        "99999",
        "0",
        "256.1.1.1",
        "a.example:80",
    ] {
        assert_eq!(read(invalid), None, "{invalid}");
    }
    assert_eq!(parse_partial_address(&json!(1_234)), None);
}

#[test]
fn base64_timestamp_and_string_fields_are_parsed_or_formatted() {
    for (text, bytes) in [
        ("", Some("")),
        ("Zm9vYg==", Some("foob")),
        ("Zm9vYg", Some("foob")),
        ("Zm 9", None),
        ("Z", None),
    ] {
        assert_eq!(
            parse_base64(&json!(text)),
            bytes.map(|bytes| bytes.as_bytes().to_vec()),
            "{text}"
        );
    }
    for (seconds, text) in [
        (0, "1970-01-01T00:00:00.007Z"),
        (951_782_400, "2000-02-29T00:00:00.007Z"),
        (1_456_790_399, "2016-02-29T23:59:59.007Z"),
        (1_460_115_296, "2016-04-08T11:34:56.007Z"),
        (4_102_444_799, "2099-12-31T23:59:59.007Z"),
    ] {
        assert_eq!(format_timestamp(UnixMillis(seconds * 1_000 + 7)), text);
    }
    assert_eq!(parse_short_string(&Value::from("x".repeat(65))), None);
}

#[test]
fn messages_are_encoded_as_ascii() {
    let data = message::object(json!({"channel": "Café 🍵 \"\\ \u{1}"}));
    let local = ChatNode::parse("ann@5f715c17-4a41-482a-ab1f-45fa2cdd702b").unwrap();
    let message = Message {
        verb: "JOIN",
        id: Some(local.id),
        from: Some(local.clone()),
        to: None,
        ttl: 32,
        data,
    };
    for transport in [ChatTransport::Udp, ChatTransport::Tcp] {
        let bytes = message.encode(transport);
        assert!(bytes.is_ascii());
        assert_eq!(Message::decode(&bytes, &local), Ok(message.clone()));
    }
}
