//! The inputs and actions of a node, with the API's requests, responses and events.

use std::collections::BTreeMap;

use arbitrary::{Result, Unstructured};
use interbot::api::{self, ErrorKind, Event, Json, Request, Response};
use interbot::{Action, Input, Node, Now, Options, Output, Start, StorageItem};
use proptest::prelude::*;

use super::schema::each_variant;
use super::{assert_survives, assert_survives_cbor, entropy};
use crate::host::{T0, WALL_T0, id, identity};

/// Returns an action of each kind except `Dial`, whose addresses only a node can create.
fn actions(u: &mut Unstructured<'_>) -> Result<Vec<Action>> {
    let link = u.arbitrary()?;
    let id = u.arbitrary()?;
    let bytes = interbot::bytes::Bytes::copy_from_slice(u.arbitrary()?);
    let item = StorageItem {
        key: bytes.clone(),
        value: bytes.clone(),
    };
    let mut actions = vec![
        Action::Load { key: bytes.clone() },
        Action::Send { link, bytes },
        Action::CloseLink { link },
        Action::PauseReading { link },
        Action::ResumeReading { link },
        Action::Persist {
            id: u.arbitrary()?,
            item,
        },
        Action::Stopped,
    ];

    for response in each_variant::<Response>(u)? {
        let result = Ok(response);
        actions.push(Action::Respond { id, result });
    }
    for kind in each_variant::<ErrorKind>(u)? {
        let result = Err(api::Error::new(kind, "message").with_hint("hint"));
        actions.push(Action::Respond { id, result });
    }
    for event in each_variant::<Event>(u)? {
        let subscription = id;
        actions.push(Action::Deliver {
            subscription,
            event,
        });
    }
    Ok(actions)
}

proptest! {
    // Each case has a value of every variant.
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn every_request_survives(entropy in entropy()) {
        for request in each_variant::<Request>(&mut Unstructured::new(&entropy))? {
            assert_survives(&Input::Request(Box::new(request)));
        }
    }

    #[test]
    fn every_action_survives(entropy in entropy()) {
        for action in actions(&mut Unstructured::new(&entropy))? {
            assert_survives(&Output::Do(action));
        }
    }
}

proptest! {
    #[test]
    fn any_input_survives(entropy in entropy()) {
        let input: (Now, Input) = Unstructured::new(&entropy).arbitrary()?;
        match input {
            // These requests can contain invalid values, which JSON cannot represent.
            (_, Input::Request(_)) => assert_survives_cbor(&input),
            _ => assert_survives(&input),
        }
    }
}

#[test]
fn outputs_of_a_watched_write_and_a_dial_survive() {
    let now = Now {
        instant: T0,
        wall: WALL_T0,
    };
    let mut options = Options::default();
    options.start = Start::Fixed {
        community: "test".into(),
        members: vec![id(2).into()],
    };
    let mut node = Node::open(options, &identity(1), [1; 32], now, []).expect("it is valid");

    // No number type holds this value, and it is longer than the buffer of the CBOR reader.
    let value = Json::parse(&"9".repeat(5_000)).expect("it is a number");
    node.request(now, api::Watch::new("facts"));
    node.request(now, api::Put::new("facts", "tea", value));
    node.request(now, api::Connect::new(id(2).to_string(), "bob:7700"));

    let mut stored = BTreeMap::new();
    let mut actions = Vec::new();
    loop {
        let output = node.poll();
        assert_survives(&output);
        match output {
            Output::Do(Action::Persist { id, item }) => {
                stored.insert(item.key, item.value);
                assert_eq!(node.handle(now, Input::Persisted(id)), Ok(()));
            }
            Output::Do(Action::Load { key }) => {
                let value = stored.get(&key).cloned();
                assert_eq!(node.handle(now, Input::Loaded(key, value)), Ok(()));
            }
            Output::Do(action) => actions.push(action),
            Output::Idle { .. } => break,
        }
    }
    assert!(actions.iter().any(|it| matches!(it, Action::Dial { .. })));
    assert!(
        actions
            .iter()
            .any(|it| matches!(it, Action::Deliver { .. }))
    );
}
