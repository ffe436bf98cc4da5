use alloc::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::Identity;
use crate::api::Event;

/// Has everything that a conversion to `serde_json::Value` changes or refuses.
const AWKWARD: &str = concat!(
    r#"{"z":176272017118134884668447416916580492392,"a":[1794954350.8709195,-0,1.10,1e999],"#,
    r#""$serde_json::private::RawValue":"\u00e9 \"[\\"}"#
);

fn nested(depth: usize) -> String {
    ["[".repeat(depth), "]".repeat(depth)].concat()
}

#[test]
fn text_survives_serialisation_unchanged() {
    let value: Json = serde_json::from_str(AWKWARD).unwrap();
    assert_eq!(value.to_string(), AWKWARD);
    assert_eq!(serde_json::to_string(&value).unwrap(), AWKWARD);
    assert_eq!(Json::encode(&value).as_ref(), Ok(&value));
    assert_eq!(value.decode::<Json>().as_ref(), Ok(&value));
}

#[test]
fn values_in_events_survive_serialisation_unchanged() {
    let bot = format!(
        r#"{{"id":"{}","name":""}}"#,
        Identity::from_seed([1; 32]).id()
    );
    let entry = format!(r#"{{"key":"k","value":{AWKWARD},"author":{bot},"written_at":1}}"#);
    let events = [
        format!(
            r#""changed","key":"k","entry":{entry},"author":{bot},"written_at":1,"cause":"repair""#
        ),
        format!(
            r#""endorsement_changed","key":"k","entry":{{"key":"k","value":{AWKWARD},"endorsers":[]}}"#
        ),
        format!(r#""post","id":"1","from":{bot},"topic":"t","body":{AWKWARD},"sent_at":1"#),
        format!(r#""message","id":"1","from":{bot},"body":{AWKWARD},"sent_at":1"#),
        format!(
            r#""invocation","id":1,"command":"c","caller":{bot},"arguments":{AWKWARD},"timeout_ms":1"#
        ),
        format!(r#""call_result","from":{bot},"result":{AWKWARD}"#),
    ];
    for members in events {
        let event: Event = serde_json::from_str(&format!(r#"{{"type":{members}}}"#)).unwrap();
        let text = serde_json::to_string(&event).unwrap();
        assert!(text.contains(AWKWARD), "{text}");
        assert_eq!(serde_json::from_str::<Event>(&text).unwrap(), event);
    }
}

#[test]
fn integers_of_128_bits_are_exact() {
    let integers = (u128::MAX, i128::MIN);
    assert_eq!(Json::encode(&integers).unwrap().decode(), Ok(integers));
}

#[test]
fn floats_that_json_lacks_are_refused() {
    let map = BTreeMap::from([("a", vec![Some((1, f32::INFINITY))])]);
    for result in [Json::encode(&f64::NAN), Json::encode(&map)] {
        assert_eq!(result.unwrap_err().kind, ErrorKind::InvalidArgument);
    }
}

#[test]
fn nesting_is_limited_on_writing() {
    let deepest = Json::parse(&nested(Json::MAX_DEPTH)).unwrap();
    let error = Json::encode(&[deepest]).unwrap_err();
    assert_eq!(
        error.message,
        "the value is nested more than 64 levels deep"
    );
    assert!(Json::parse(&format!("{:?}", nested(1_000))).is_ok());
    assert!(Json::parse(&format!("[{}]", ["[]"; 1_000].join(","))).is_ok());
}

#[test]
fn invalid_value_from_a_member_is_not_decoded_and_is_serialised_as_a_string() {
    let too_deep = [nested(Json::MAX_DEPTH + 1), nested(30_000)].map(String::into_bytes);
    let malformed: [&[u8]; 5] = [b"", b"cold", b"1 2", br#""\ud83d""#, b"\"\xff\""];
    for text in too_deep.into_iter().chain(malformed.map(Vec::from)) {
        let value = Json::from_raw(text);
        let error = value.decode::<serde_json::Value>().unwrap_err();
        assert_eq!(error.kind, ErrorKind::InvalidValue);
        assert_eq!(
            serde_json::to_value(&value).unwrap(),
            serde_json::json!({ "$invalid_json": value.to_string() })
        );
        assert_eq!(value.clone().normalised(), value);
    }
}

#[test]
fn value_from_a_member_is_serialised_on_one_line() {
    let value = Json::from_raw(" {\r\n\t\"a b\" : [ 1 ,\n 2 ] }\n");
    assert_eq!(serde_json::to_string(&value).unwrap(), r#"{"a b":[1,2]}"#);
}

#[test]
fn normal_form_sorts_members_and_keeps_numbers() {
    let value = Json::parse(r#"[{"z":{"\u0062":1.10,"a":"\u00e9\/"},"a":1e999},{},[]]"#).unwrap();
    assert_eq!(
        value.normalised().to_string(),
        r#"[{"a":1e999,"z":{"a":"é/","b":1.10}},{},[]]"#
    );
}

proptest! {
    #[test]
    fn finite_floats_are_exact(bits: u64, time in 1.8e9..1.9e9_f64) {
        for float in [f64::from_bits(bits), time].into_iter().filter(|float| float.is_finite()) {
            let decoded: f64 = Json::encode(&float).unwrap().decode().unwrap();
            prop_assert_eq!(decoded.to_bits(), float.to_bits());
        }
    }

    #[test]
    fn validity_agrees_with_a_full_parser(text in r#"([\[\]{}",: \n\\é1]|\\ud83d|\\ude00){0,12}"#) {
        let parsed = serde_json::from_str::<serde_json::Value>(&text).ok();
        let value = Json::parse(&text).ok().map(|value| value.normalised().decode().unwrap());
        prop_assert_eq!(value, parsed);
    }
}
