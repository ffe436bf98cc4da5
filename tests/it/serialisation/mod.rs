//! The feature `serde`: inputs, actions and events survive a round trip through CBOR and JSON.

mod mechanisms;
mod node;
mod schema;

use std::fmt::Debug;

use proptest::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Random bytes from which a test generates its values.
fn entropy() -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(any::<u8>(), 0..2_048)
}

#[track_caller]
fn assert_survives<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    assert_survives_cbor(value);

    let json = serde_json::to_string(value).expect("the value has a JSON form");
    match serde_json::from_str::<T>(&json) {
        Ok(copy) => assert_eq!(copy, *value),
        Err(error) => panic!("cannot read {json}: {error}"),
    }
}

#[track_caller]
fn assert_survives_cbor<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    let mut cbor = Vec::new();
    ciborium::into_writer(value, &mut cbor).expect("the value has a CBOR form");

    let mut unread = &cbor[..];
    match ciborium::from_reader::<T, _>(&mut unread) {
        Ok(copy) => assert_eq!(copy, *value),
        Err(error) => panic!("cannot read {value:?} from CBOR: {error}"),
    }
    assert!(unread.is_empty(), "a part of {value:?} was not read");
}
