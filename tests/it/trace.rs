//! The trace of a node: one fixed run, line by line, and what a host that never asks for it gets.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex};

use bytes::Bytes;
use interbot::protocol::commands::{Outcome, Target, Which, Who};
use interbot::protocol::data::{Quota, Rule};
use interbot::protocol::ledger::{Ask, Rules, Vote};
use interbot::trace::{self, TraceEvent, TraceKind, Tracer, UnixMillis};
use interbot::util::token_bucket::Rate;
use interbot::{
    Action, Binding, CommandEvent, CommandName, CommunityId, Config, Event, Identity, Instant,
    LinkId, Namespaces, Node, Output, Record, Request,
};

use crate::membership::{Town, rules};

const SECRET: &[u8] = b"nobody but members reads this";

fn config() -> (Config, [Identity; 2]) {
    let identities = [1, 2].map(|seed| Identity::from_seed([seed; 32]));
    let members = identities.each_ref().map(Identity::id);
    (
        Config::new(
            CommunityId::from_name("example"),
            members,
            UnixMillis(1_700_000_000_000),
        ),
        identities,
    )
}

/// The events of some nodes, in the order of what happened.
#[derive(Clone, Default)]
struct Events(Arc<Mutex<Vec<TraceEvent>>>);

impl Events {
    fn watch(&self, config: &mut Config) {
        let all = self.clone();
        config.monitors = vec![Arc::new(Tracer::new(move |event| {
            all.0.lock().expect("no panic").push(event)
        }))];
    }

    fn take(&self) -> Vec<TraceEvent> {
        core::mem::take(&mut self.0.lock().expect("no panic"))
    }
}

/// Two bots in one loop, as in the crate's documentation.
struct Pair {
    nodes: [Node; 2],
    links: [Option<LinkId>; 2],
    /// What the first one wrote, the newest of each key.
    disk: BTreeMap<Bytes, Record>,
    events: Events,
}

impl Pair {
    fn new(config: &Config, [ann, bob]: &[Identity; 2]) -> Self {
        let events = Events::default();
        let node = |identity, seed| {
            let mut config = config.clone();
            events.watch(&mut config);
            Node::new(config, identity, [seed; 32], Instant::ZERO)
        };
        Self {
            nodes: [node(ann, 3), node(bob, 4)],
            links: [None; 2],
            disk: BTreeMap::new(),
            events,
        }
    }

    /// Works off what the two put out; each posts when its link is open.
    fn round(&mut self, millis: u64) {
        let (
            now,
            Self {
                nodes, links, disk, ..
            },
        ) = (Instant::from_millis(millis), self);
        for me in 0..2 {
            while let Output::Do(action) = nodes[me].poll() {
                match action {
                    Action::Dial { link, .. } => {
                        *links = [
                            Some(link),
                            Some(
                                nodes[1]
                                    .handle_accepted(now, Binding::None)
                                    .expect("a member asks"),
                            ),
                        ];
                        nodes[0].handle_dialled(now, link, Binding::None);
                    }
                    Action::Send { link, bytes } => {
                        if let Some(theirs) = links[1 - me] {
                            nodes[1 - me]
                                .handle_bytes(now, theirs, &bytes)
                                .expect("drained");
                        }
                        nodes[me].handle_written(now, link, bytes.len());
                    }
                    Action::Persist { id, record } => {
                        if me == 0 {
                            disk.insert(record.key.clone(), record);
                        }
                        nodes[me].persisted(now, id);
                    }
                    Action::Notify(Event::LinkUp { .. }) => drop(nodes[me].publish(now, SECRET)),
                    Action::CloseLink { link } if links[me] == Some(link) => links[me] = None,
                    Action::Notify(Event::Command(event)) => {
                        if let CommandEvent::Run(run) = *event {
                            let result = Outcome::Done(run.arguments);
                            nodes[me].finish(now, &run.id, result).expect("it runs");
                        }
                    }
                    Action::Notify(_) | Action::CloseLink { .. } => {}
                    Action::PauseReading { .. }
                    | Action::ResumeReading { .. }
                    | Action::Load { .. } => {}
                }
            }
        }
    }
}

/// A link from its dial to its orderly end, and a post in each direction.
fn run() -> Vec<TraceEvent> {
    let (config, identities) = config();
    let mut pair = Pair::new(&config, &identities);
    let ids = pair.nodes.each_ref().map(Node::id);
    pair.nodes[1].set_wall_clock(Instant::ZERO, UnixMillis(1_700_000_000_000));
    pair.nodes[0]
        .dial(Instant::from_millis(1), ids[1], "bob's address")
        .expect("a member");
    assert!(
        pair.nodes[0]
            .dial(Instant::from_millis(1), ids[0], "myself")
            .is_err()
    );
    for millis in 2..40 {
        pair.round(millis);
        if millis == 30 {
            pair.nodes[0].shut_down(Instant::from_millis(millis));
        }
    }
    pair.nodes[0].handle_timeout(Instant::from_millis(20_000));
    pair.events.take()
}

/// A start from records, a slow disk, and a loud peer.
fn pressed() -> Vec<TraceEvent> {
    let (mut config, identities) = config();
    config.limits.unpersisted_posts = 1;
    config.limits.posts = Rate {
        per_second: 10,
        burst: 30,
    };
    let mut pair = Pair::new(&config, &identities);
    let [ann, bob] = pair.nodes.each_ref().map(Node::id);
    let at = Instant::from_millis;
    pair.nodes[0]
        .dial(at(1), bob, "bob's address")
        .expect("a member");
    (2..8).for_each(|millis| pair.round(millis));
    pair.nodes[0].shut_down(at(8));
    pair.round(8);
    // What went before is in the other golden trace, all but the numbers.
    pair.events.take();
    let records = core::mem::take(&mut pair.disk).into_values();
    pair.events.watch(&mut config);
    pair.nodes[0] =
        Node::restore(config, &identities[0], [5; 32], at(9), records).expect("its own records");
    pair.nodes[0]
        .dial(at(9), bob, "bob's address")
        .expect("a member");
    (10..20).for_each(|millis| pair.round(millis));
    pair.nodes[0].publish(at(20), SECRET).expect("not busy");
    assert!(
        pair.nodes[0].publish(at(20), SECRET).is_err(),
        "the disk is slow"
    );
    for millis in 20..24 {
        pair.round(millis);
        pair.nodes[0].publish(at(millis), SECRET).expect("not busy");
    }
    pair.round(24);
    for _ in 0..3 {
        if let Output::Idle {
            wake_at: Some(next),
        } = pair.nodes[1].poll()
        {
            pair.nodes[1].handle_timeout(next);
            pair.round(next.as_nanos() / 1_000_000);
        }
    }
    let link = pair.links[0].expect("it is open");
    pair.nodes[0].handle_ended(at(20_000), link);
    pair.round(20_000);
    assert!(pair.nodes[0].dial(at(20_000), ann, "myself").is_err());
    pair.events.take()
}

/// A founder alone asks itself something and seals the height; then it invites somebody, who becomes a member. Its bytes and writes are
/// left out: the other traces have such events.
fn council() -> Vec<TraceEvent> {
    static EVENTS: LazyLock<Vec<TraceEvent>> = LazyLock::new(|| {
        let (all, mut events) = (Events::default(), Vec::new());
        let watched = all.clone();
        let mut town =
            Town::found_configured(rules(), 1, Box::new(move |_, config| watched.watch(config)));
        town.everybody_says(Vote::Yes);
        let shown = [
            TraceKind::Started,
            TraceKind::Refused,
            TraceKind::LinkUp,
            TraceKind::Closed,
            TraceKind::Ledger,
        ];
        let mut run = |town: &mut Town, seconds, stop: fn(&mut Town) -> bool| {
            for _ in 0..seconds {
                events.extend(
                    all.take()
                        .into_iter()
                        .filter(|event| shown.contains(&event.kind)),
                );
                if stop(town) {
                    return;
                }
                town.run(1);
            }
            panic!("it never came to it");
        };
        let amended = Rules {
            least: 2,
            ..rules()
        };
        town.do_at(0, |node, now| {
            node.propose(now, Ask::Amend(amended), SECRET)
        })
        .expect("a member asks");
        let lasts = std::time::Duration::from_secs(60);
        assert!(
            town.do_at(0, |node, now| node.invite(now, "no address", None, lasts))
                .is_err()
        );
        run(&mut town, 400, |town| town.height(0) == 1);
        let line = town.invite(0);
        town.invited(&line);
        run(&mut town, 400, |town| {
            (0..2).all(|at| town.is_member(at, 1))
        });
        town.run(2);
        run(&mut town, 1, |_| true);
        events
    });
    EVENTS.clone()
}

/// Two bots that share data find out that they have the same, and one puts something.
fn sharing() -> Vec<TraceEvent> {
    let (config, identities) = config();
    let namespaces = Namespaces::default()
        .declare("notes", Rule::Own, Quota::default())
        .expect("a good name");
    let config = config.sharing(namespaces);
    let mut pair = Pair::new(&config, &identities);
    let (at, bob) = (Instant::from_millis, pair.nodes[1].id());
    pair.nodes[0]
        .dial(at(1), bob, "bob's address")
        .expect("a member");
    for step in 1..500 {
        let now = at(10 * step);
        pair.nodes
            .iter_mut()
            .for_each(|node| node.handle_timeout(now));
        if step == 400 {
            pair.nodes[0]
                .put(now, "notes", "secret", SECRET, None)
                .expect("a member");
        }
        pair.round(10 * step);
    }
    // The links and the posts are in the other traces.
    pair.events
        .take()
        .into_iter()
        .filter(|event| event.kind == TraceKind::Data)
        .collect()
}

/// Two bots hear of each other, and one runs a command on the other.
fn calling() -> Vec<TraceEvent> {
    let (config, identities) = config();
    let mut pair = Pair::new(&config, &identities);
    let (at, bob) = (Instant::from_millis, pair.nodes[1].id());
    let name = || CommandName::new("secret").expect("a good name");
    pair.nodes[1]
        .offer(at(1), name(), "nobody's business")
        .expect("there is room");
    pair.nodes[1].allow(at(1), Who::Everybody, Which::All);
    pair.nodes[0]
        .dial(at(1), bob, "bob's address")
        .expect("a member");
    for step in 1..300 {
        let now = at(10 * step);
        pair.nodes
            .iter_mut()
            .for_each(|node| node.handle_timeout(now));
        if step == 200 {
            pair.nodes[0]
                .call(now, Request::new(Target::One(bob), name(), &[0xf6][..]))
                .expect("a good call");
        }
        pair.round(10 * step);
    }
    // The links and the posts are in the other traces.
    let shown = [TraceKind::Head, TraceKind::Command];
    pair.events
        .take()
        .into_iter()
        .filter(|event| shown.contains(&event.kind))
        .collect()
}

fn lines(events: &[TraceEvent]) -> String {
    let mut out = String::new();
    events.iter().for_each(|event| event.to_json_line(&mut out));
    out
}

fn golden(name: &str, got: &str) -> String {
    let path = format!("{}/tests/golden/{name}", crate::ROOT);
    if std::env::var_os("INTERBOT_WRITE_GOLDEN").is_some() {
        std::fs::write(&path, got).expect("the golden file is writable");
    }
    let golden =
        std::fs::read_to_string(&path).expect("the golden file; INTERBOT_WRITE_GOLDEN=1 writes it");
    for (at, (ours, theirs)) in got.lines().zip(golden.lines()).enumerate() {
        assert_eq!(ours, theirs, "line {} of {name}", at + 1);
    }
    assert_eq!(got.lines().count(), golden.lines().count(), "{name}");
    golden
}

/// The names in the first column of the documentation's table.
fn kinds() -> impl Iterator<Item = &'static str> {
    let table = include_str!("../../src/trace/mod.rs")
        .split_once("//! | kind | when | fields |")
        .expect("a table")
        .1;
    let rows = table
        .lines()
        .skip(1)
        .take_while(|line| !line.is_empty())
        .filter_map(|line| line.strip_prefix("//! | `"));
    rows.flat_map(|row| row.split(" | ").next().unwrap_or_default().split(", "))
        .map(|name| name.trim_matches('`'))
}

#[test]
fn fixed_runs_have_exactly_the_golden_traces_and_these_have_every_kind() {
    let all = golden("trace.jsonl", &lines(&run()))
        + &golden("pressed.jsonl", &lines(&pressed()))
        + &golden("council.jsonl", &lines(&council()))
        + &golden("sharing.jsonl", &lines(&sharing()))
        + &golden("calling.jsonl", &lines(&calling()));
    for kind in kinds() {
        assert!(
            all.contains(&format!("\"kind\":\"{kind}\"")),
            "no line of kind {kind}"
        );
    }
}

#[test]
fn every_line_is_json_with_the_schema_and_none_has_a_body_or_an_address() {
    let text = lines(&run())
        + &lines(&pressed())
        + &lines(&council())
        + &lines(&sharing())
        + &lines(&calling());
    let secret = std::str::from_utf8(SECRET).expect("a text");
    assert!(
        !text.contains(secret) && !text.contains("bob's address") && !text.contains("bot0.example")
    );
    for line in text.lines() {
        let json: serde_json::Value = serde_json::from_str(line).expect("a line of JSON");
        assert_eq!(json["schema"], trace::SCHEMA);
        assert!(
            json["node"]
                .as_str()
                .is_some_and(|node| node.len() == 62 && node.starts_with("bot1"))
        );
        assert!(
            json["t_mono"].is_u64() && json["fields"].is_object(),
            "{line}"
        );
        assert!(kinds().any(|kind| json["kind"] == kind), "{line}");
    }
}

#[test]
fn the_wall_clock_follows_the_hosts() {
    for event in run() {
        assert_eq!(
            event.t_wall,
            UnixMillis(1_700_000_000_000 + event.t_mono.as_nanos() / 1_000_000)
        );
    }
}

#[cfg(feature = "tracing")]
mod bridge {
    use super::*;
    use std::collections::BTreeMap;
    use std::sync::{Arc, Mutex};
    use tracing::field::{Field, Visit};

    type Line = BTreeMap<&'static str, String>;

    #[derive(Clone, Default)]
    struct Keep(Arc<Mutex<Vec<(tracing::Level, Line)>>>);

    struct Into(Line);

    impl Visit for Into {
        fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
            self.0.insert(field.name(), format!("{value:?}"));
        }

        fn record_str(&mut self, field: &Field, value: &str) {
            self.0.insert(field.name(), value.into());
        }
    }

    impl tracing::Subscriber for Keep {
        fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
            metadata.target() == "interbot"
        }

        fn event(&self, event: &tracing::Event<'_>) {
            let mut line = Into(Line::new());
            event.record(&mut line);
            self.0
                .lock()
                .expect("no panic")
                .push((*event.metadata().level(), line.0));
        }

        fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
            tracing::span::Id::from_u64(1)
        }

        fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}
        fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}
        fn enter(&self, _: &tracing::span::Id) {}
        fn exit(&self, _: &tracing::span::Id) {}
    }

    #[test]
    fn a_subscriber_gets_every_event_with_all_its_fields() {
        let (keep, events) = (Keep::default(), [run(), pressed(), council()].concat());
        tracing::subscriber::with_default(keep.clone(), || events.iter().for_each(trace::emit));
        let got = keep.0.lock().expect("no panic");
        assert_eq!(got.len(), events.len());
        for (event, (level, line)) in events.iter().zip(&*got) {
            assert_eq!(line["kind"], event.kind.to_string());
            assert_eq!(line["node"], event.node.to_string());
            assert_eq!(
                line.get("span").cloned(),
                event.span.map(|span| span.0.to_string())
            );
            assert_eq!(
                line.get("peer").cloned(),
                event.peer.map(|peer| peer.to_string())
            );
            assert_eq!(line["fields"], event.fields.to_string());
            let is_frequent = matches!(event.kind, TraceKind::BytesIn | TraceKind::BytesOut);
            assert_eq!(*level == tracing::Level::TRACE, is_frequent);
        }
    }
}
