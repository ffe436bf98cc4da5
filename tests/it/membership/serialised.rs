//! What a host hears of a node can be stored, or handed to another process.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use interbot::node::Monitor;
use interbot::{
    Action, CallRequest, CallTarget, CommandName, CommandScope, Config, Event, Genesis, Namespace,
    Output, Post, Principal, Quota, Vote,
};

use crate::membership::{Town, id, rules};

#[derive(Debug, Default)]
struct Outputs(Mutex<Vec<Output>>);

impl Monitor for Outputs {
    fn on_output(&self, output: &Output) {
        self.0.lock().expect("nobody panics").push(output.clone());
    }
}

/// All that the bots of a town say while one joins, posts, shares a fact and calls a command, and
/// another one crashes.
fn outputs() -> (Genesis, Vec<Output>) {
    let outputs = Arc::new(Outputs::default());
    let monitor = outputs.clone();
    let configure = move |_, config: &mut Config| {
        config.data = Some(Quota::default());
        config.monitors.push(monitor.clone());
    };
    let mut town = Town::found_configured(rules(), 3, Box::new(configure));
    town.everybody_says(Vote::Yes);
    let invitation = town.invite(0);
    let newcomer = town.invited(&invitation);
    assert!(town.run_until(400, |town| {
        (0..=newcomer).all(|at| town.is_member(at, newcomer))
    }));
    let ping = CommandName::new("ping").expect("a good name");
    town.do_at(0, |node, now| {
        node.register_command(now, ping.clone(), "answers")
            .expect("there is room");
        node.grant(now, Principal::AnyMember, CommandScope::All);
    });
    town.run(30);
    town.do_at(newcomer, |node, now| {
        node.publish(now, b"hello").expect("not busy");
        node.put(now, Namespace::map("facts"), "tea", "hot", None)
            .expect("there is room");
        node.call(now, CallRequest::new(CallTarget::One(id(0)), ping, ""))
            .expect("a member");
    });
    town.crash(1);
    town.run(30);
    let all = outputs.0.lock().expect("nobody panics").clone();
    (town.genesis.clone(), all)
}

#[test]
fn every_output_is_the_same_after_json() {
    let (genesis, outputs) = outputs();
    let mut events = BTreeSet::new();
    for output in outputs {
        let text = serde_json::to_string(&output).expect("plain data");
        assert_eq!(serde_json::from_str::<Output>(&text).expect(&text), output);
        events.extend(
            text.strip_prefix(r#"{"Do":{"Notify":{""#)
                .and_then(|rest| Some(rest.split_once('"')?.0.to_owned())),
        );
        if let Output::Do(Action::Notify(Event::Post { post, .. })) = output {
            let cut = serde_json::to_value(&post.message()[..60]).expect("bytes");
            assert!(serde_json::from_value::<Post>(cut).is_err());
        }
    }
    let all = [
        "Command",
        "Data",
        "Head",
        "JoinProgress",
        "Ledger",
        "LinkDown",
        "LinkUp",
        "Post",
        "Published",
    ];
    assert_eq!(Vec::from_iter(events), all);

    let mut bytes: Vec<u8> =
        serde_json::from_value(serde_json::to_value(&genesis).expect("bytes")).expect("bytes");
    let read = |bytes: &[u8]| serde_json::from_value::<Genesis>(bytes.into()).ok();
    assert_eq!(read(&bytes), Some(genesis));
    *bytes.last_mut().expect("a signature") ^= 1;
    assert_eq!(read(&bytes), None);
}
