//! Tests of the node's structured trace events: comparison with golden files, conformance to the
//! schema, and forwarding to the `tracing` crate.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex};

use bytes::Bytes;
use interbot::membership::{Change, InvitationOptions, Rules};
use interbot::protocol::commands::{CallTarget, CommandScope, HandlerResult, Principal};

use interbot::trace::{self, TraceEvent, TraceKind, Tracer, UnixMillis};
use interbot::util::token_bucket::Rate;
use interbot::{
    Action, CallRequest, ChannelBinding, CommandEvent, CommandName, CommunityId, Config, Event,
    Identity, Instant, LinkId, Namespace, Node, Output, Quota, StorageItem,
};

use crate::voting_fixture::VotingFixture;

const SECRET: &[u8] = b"members-only content";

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

/// Collects the trace events of several nodes in chronological order.
#[derive(Clone, Default)]
struct Events(Arc<Mutex<Vec<TraceEvent>>>);

impl Events {
    fn attach(&self, config: &mut Config) {
        let all = self.clone();
        config.monitors = vec![Arc::new(Tracer::new(move |event| {
            all.0.lock().expect("the lock is not poisoned").push(event)
        }))];
    }

    fn take(&self) -> Vec<TraceEvent> {
        core::mem::take(&mut self.0.lock().expect("the lock is not poisoned"))
    }
}

/// A test fixture of two nodes that are connected in memory.
struct Pair {
    nodes: [Node; 2],
    links: [Option<LinkId>; 2],
    /// The simulated disk of the first of the two test nodes.
    disk: BTreeMap<Bytes, StorageItem>,
    events: Events,
}

impl Pair {
    fn new(config: &Config, [ann, bob]: &[Identity; 2]) -> Self {
        let events = Events::default();
        let node = |identity, seed| {
            let mut config = config.clone();
            events.attach(&mut config);
            Node::new(config, identity, [seed; 32], Instant::ZERO)
        };
        Self {
            nodes: [node(ann, 3), node(bob, 4)],
            links: [None; 2],
            disk: BTreeMap::new(),
            events,
        }
    }

    /// Executes the pending actions of both test nodes, and makes each node publish a post when the
    /// link between them opens.
    fn round(&mut self, millis: u64) {
        let (
            now,
            Self {
                nodes, links, disk, ..
            },
        ) = (Instant::from_millis(millis), self);
        for index in 0..2 {
            while let Output::Do(action) = nodes[index].poll() {
                match action {
                    Action::Dial { link, .. } => {
                        *links = [
                            Some(link),
                            Some(
                                nodes[1]
                                    .handle_accepted(now, ChannelBinding::None)
                                    .expect("the request is accepted"),
                            ),
                        ];
                        nodes[0].handle_dialled(now, link, ChannelBinding::None);
                    }
                    Action::Send { link, bytes } => {
                        if let Some(other) = links[1 - index] {
                            nodes[1 - index]
                                .handle_bytes(now, other, &bytes)
                                .expect("the output queue has room");
                        }
                        nodes[index].handle_written(now, link, bytes.len());
                    }
                    Action::Persist { id, item } => {
                        if index == 0 {
                            disk.insert(item.key.clone(), item);
                        }
                        nodes[index].handle_persisted(now, id);
                    }
                    Action::Notify(Event::LinkUp { .. }) => {
                        let _ = nodes[index].publish(now, SECRET);
                    }
                    Action::CloseLink { link } if links[index] == Some(link) => links[index] = None,
                    Action::Notify(Event::Command(event)) => {
                        if let CommandEvent::Invocation(invocation) = *event {
                            let result = HandlerResult::Done(invocation.arguments);
                            nodes[index]
                                .respond(now, &invocation.id, result)
                                .expect("the invocation is pending");
                        }
                    }
                    Action::Notify(_) | Action::CloseLink { .. } => {}
                    Action::PauseReading { .. }
                    | Action::ResumeReading { .. }
                    | Action::Load { .. } => {}
                    Action::Respond { .. } | Action::Deliver { .. } | Action::Stopped => {}
                }
            }
        }
    }
}

/// Returns the trace events of a golden-file test in which two nodes connect, exchange one post
/// each, and close the link by a graceful shutdown.
fn link_lifecycle() -> Vec<TraceEvent> {
    let (config, identities) = config();
    let mut pair = Pair::new(&config, &identities);
    let ids = pair.nodes.each_ref().map(Node::id);
    pair.nodes[1].set_wall_clock(Instant::ZERO, UnixMillis(1_700_000_000_000));
    pair.nodes[0]
        .dial(Instant::from_millis(1), ids[1], "bob.example:7700")
        .expect("the bot is a member");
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

/// Returns the trace events of a golden-file test with a restart from stored state, slow storage,
/// and a peer that exceeds its rate limit.
fn backpressure() -> Vec<TraceEvent> {
    let (mut config, identities) = config();
    config.limits.max_unpersisted_posts = 1;
    config.limits.link_message_rate = Rate::new(10, 30);
    let mut pair = Pair::new(&config, &identities);
    let [ann, bob] = pair.nodes.each_ref().map(Node::id);
    let at = Instant::from_millis;
    pair.nodes[0]
        .dial(at(1), bob, "bob.example:7700")
        .expect("the bot is a member");
    for millis in 2..8 {
        pair.round(millis);
    }
    pair.nodes[0].shut_down(at(8));
    pair.round(8);
    // The events so far are covered by `link_lifecycle`.
    pair.events.take();
    pair.disk.remove(&b"posts/shutdown"[..]);
    let items = core::mem::take(&mut pair.disk).into_values();
    pair.events.attach(&mut config);
    // The peer's next post is dated before this start, so it is reported as a gap.
    config.wall_clock.0 += 1_000;
    pair.nodes[0] = Node::restore(config, &identities[0], [5; 32], at(9), items)
        .expect("the stored state is valid");
    pair.nodes[0]
        .dial(at(9), bob, "bob.example:7700")
        .expect("the bot is a member");
    for millis in 10..20 {
        pair.round(millis);
    }
    pair.nodes[0]
        .publish(at(20), SECRET)
        .expect("publishing is not blocked");
    assert!(
        pair.nodes[0].publish(at(20), SECRET).is_err(),
        "the previous post is not durable yet"
    );
    for millis in 20..24 {
        pair.round(millis);
        pair.nodes[0]
            .publish(at(millis), SECRET)
            .expect("publishing is not blocked");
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
    let link = pair.links[0].expect("the link is open");
    pair.nodes[0].handle_disconnected(at(20_000), link);
    pair.round(20_000);
    assert!(pair.nodes[0].dial(at(20_000), ann, "myself").is_err());
    pair.events.take()
}

/// Returns the trace events of a golden-file test in which a community's only member changes the
/// voting rules and then admits a new bot. Events about raw network I/O and storage writes are
/// filtered out, because other tests cover them.
fn membership() -> Vec<TraceEvent> {
    static EVENTS: LazyLock<Vec<TraceEvent>> = LazyLock::new(|| {
        let all = Events::default();
        let watched = all.clone();
        let mut fixture = VotingFixture::new(1, move |_, config| watched.attach(config));
        let founder = fixture.bots[0];
        fixture.net.with_node(founder, |node, now| {
            let reason = std::str::from_utf8(SECRET).expect("the text is UTF-8");
            let change = Change::Amend(Rules::fixed_threshold(60, 1));
            node.propose(now, change, reason)
                .expect("the bot is a voter");
            assert!(
                node.invite(now, &InvitationOptions::new("invalid address"))
                    .is_err()
            );
        });
        fixture.run(1);
        let invitation = fixture.invite(founder);
        let applicant = fixture.join(&invitation);
        fixture.run(3);
        assert!(fixture.is_validator(founder, applicant));
        let shown = [
            TraceKind::Started,
            TraceKind::Refused,
            TraceKind::LinkUp,
            TraceKind::LinkDown,
            TraceKind::Ledger,
        ];
        let mut events = all.take();
        events.retain(|event| shown.contains(&event.kind));
        events
    });
    EVENTS.clone()
}

/// Returns the trace events of a golden-file test in which two bots synchronise their key-value
/// stores, and one then writes a value.
fn data_sync() -> Vec<TraceEvent> {
    let (config, identities) = config();
    let config = config.with_data(Quota::default());
    let mut pair = Pair::new(&config, &identities);
    let (at, bob) = (Instant::from_millis, pair.nodes[1].id());
    pair.nodes[0]
        .dial(at(1), bob, "bob.example:7700")
        .expect("the bot is a member");
    for step in 1..500 {
        let now = at(10 * step);
        for node in &mut pair.nodes {
            node.handle_timeout(now);
        }
        if step == 400 {
            pair.nodes[0]
                .put(now, Namespace::per_author("notes"), "secret", SECRET, None)
                .expect("the bot is a member");
        }
        pair.round(10 * step);
    }
    // Links and posts are covered by the other traces.
    pair.events
        .take()
        .into_iter()
        .filter(|event| event.kind == TraceKind::Data)
        .collect()
}

/// Returns the trace events of a golden-file test in which two bots exchange status reports
/// (HEADs), and one then calls a remote command on the other.
fn command_call() -> Vec<TraceEvent> {
    let (config, identities) = config();
    let mut pair = Pair::new(&config, &identities);
    let (at, bob) = (Instant::from_millis, pair.nodes[1].id());
    let name = || CommandName::new("secret").expect("the name is valid");
    pair.nodes[1]
        .register_command(at(1), name(), "private help text")
        .expect("no limit is reached");
    pair.nodes[1].grant(at(1), Principal::AnyMember, CommandScope::All);
    pair.nodes[0]
        .dial(at(1), bob, "bob.example:7700")
        .expect("the bot is a member");
    for step in 1..300 {
        let now = at(10 * step);
        for node in &mut pair.nodes {
            node.handle_timeout(now);
        }
        if step == 200 {
            pair.nodes[0]
                .call(
                    now,
                    CallRequest::new(CallTarget::One(bob), name(), &[0xf6][..]),
                )
                .expect("the call is valid");
        }
        pair.round(10 * step);
    }
    // Links and posts are covered by the other traces.
    let shown = [TraceKind::Head, TraceKind::Command];
    pair.events
        .take()
        .into_iter()
        .filter(|event| shown.contains(&event.kind))
        .collect()
}

fn lines(events: &[TraceEvent]) -> String {
    let mut out = String::new();
    for event in events {
        event.to_json_line(&mut out);
    }
    out
}

/// Compares a trace with the file `tests/golden/<name>` and returns the file's contents.
/// `INTERBOT_WRITE_GOLDEN=1` rewrites the file first.
fn golden(name: &str, got: &str) -> String {
    let path = format!("{}/tests/golden/{name}", crate::ROOT);
    if std::env::var_os("INTERBOT_WRITE_GOLDEN").is_some() {
        std::fs::write(&path, got).expect("the golden file is writable");
    }
    let golden =
        std::fs::read_to_string(&path).expect("the golden file; INTERBOT_WRITE_GOLDEN=1 writes it");
    for (index, (actual, expected)) in got.lines().zip(golden.lines()).enumerate() {
        assert_eq!(actual, expected, "line {} of {name}", index + 1);
    }
    assert_eq!(got.lines().count(), golden.lines().count(), "{name}");
    golden
}

/// Returns the event kinds that are listed in the documentation of the `trace` module.
fn kinds() -> impl Iterator<Item = &'static str> {
    let table = include_str!("../../src/trace/mod.rs")
        .split_once("//! | kind | when | fields |")
        .expect("the documentation has the table")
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
fn golden_traces_match_and_cover_every_event_kind() {
    let all = golden("link_lifecycle.jsonl", &lines(&link_lifecycle()))
        + &golden("backpressure.jsonl", &lines(&backpressure()))
        + &golden("membership.jsonl", &lines(&membership()))
        + &golden("data_sync.jsonl", &lines(&data_sync()))
        + &golden("command_call.jsonl", &lines(&command_call()));
    for kind in kinds() {
        assert!(
            all.contains(&format!("\"kind\":\"{kind}\"")),
            "no line of kind {kind}"
        );
    }
}

#[test]
fn trace_lines_match_schema_and_omit_bodies_and_addresses() {
    let text = lines(&link_lifecycle())
        + &lines(&backpressure())
        + &lines(&membership())
        + &lines(&data_sync())
        + &lines(&command_call());
    let secret = std::str::from_utf8(SECRET).expect("the text is UTF-8");
    assert!(
        !text.contains(secret)
            && !text.contains("bob.example:7700")
            && !text.contains("bot0.example")
    );
    for line in text.lines() {
        let json: serde_json::Value = serde_json::from_str(line).expect("the line is JSON");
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
fn trace_wall_clock_advances_with_monotonic_clock() {
    for event in link_lifecycle() {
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
    struct Collector(Arc<Mutex<Vec<(tracing::Level, Line)>>>);

    struct FieldVisitor(Line);

    impl Visit for FieldVisitor {
        fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
            self.0.insert(field.name(), format!("{value:?}"));
        }

        fn record_str(&mut self, field: &Field, value: &str) {
            self.0.insert(field.name(), value.into());
        }
    }

    impl tracing::Subscriber for Collector {
        fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
            metadata.target() == "interbot"
        }

        fn event(&self, event: &tracing::Event<'_>) {
            let mut line = FieldVisitor(Line::new());
            event.record(&mut line);
            self.0
                .lock()
                .expect("the lock is not poisoned")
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
    fn tracing_subscriber_receives_every_event_and_field() {
        let (collector, events) = (
            Collector::default(),
            [link_lifecycle(), backpressure(), membership()].concat(),
        );
        tracing::subscriber::with_default(collector.clone(), || {
            for event in &events {
                trace::emit(event);
            }
        });
        let got = collector.0.lock().expect("the lock is not poisoned");
        assert_eq!(got.len(), events.len());
        for (event, (level, line)) in events.iter().zip(&*got) {
            assert_eq!(line["kind"], event.kind.to_string());
            assert_eq!(line["node"], event.node.to_string());
            assert_eq!(
                line.get("link").cloned(),
                event.link.map(|span| span.0.to_string())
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
