//! Tests of a whole node against misbehaving peers and hosts. Each misbehaviour must result in a
//! specific close reason or error, without affecting other links.

mod dials;
mod flow_control;
mod hosts;
mod inbound;
mod slots;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use interbot::crypto::RustCrypto;
use interbot::internal::node::{
    AcceptError, DialError, OutputQueueFull, PublishError, RestoreError,
};
use interbot::internal::protocol::broadcast::{
    DeliveryCursors, MAX_POST_BODY, PostCounter, PostSequencer,
};
use interbot::internal::protocol::link::{
    Capabilities, ChallengeCache, HandshakeConfig, Link, LinkKind, LinkStep, LinkTimeouts,
    PeerError, PeerParams,
};
use interbot::internal::util::token_bucket::Rate;
use interbot::{
    Action, BotId, ChannelBinding, CloseCode, CloseReason, CommunityId, Config, Event, Identity,
    Instant, LinkId, Node, Output, Post, StorageItem,
};

const T0: Instant = Instant::from_millis(1_000);

/// Returns the instant `millis` milliseconds after the test's start time [`T0`].
fn at(millis: u64) -> Instant {
    Instant::from_millis(1_000 + millis)
}

fn identity(seed: u8) -> Identity {
    Identity::from_seed([seed; 32])
}

fn id(seed: u8) -> BotId {
    identity(seed).id()
}

fn config(members: &[u8]) -> Config {
    Config::new(
        CommunityId::from_name("test"),
        members.iter().map(|seed| id(*seed)),
        interbot::UnixMillis(1_700_000_000_000),
    )
}

fn node_with(change: impl FnOnce(&mut Config)) -> Node {
    let mut config = config(&[1, 2, 3, 4]);
    change(&mut config);
    started(config, 1, 9)
}

/// Starts a node for a test, and acknowledges its initial storage writes as durable.
fn started(config: Config, bot: u8, seed: u8) -> Node {
    let mut node = Node::new(config, &identity(bot), [seed; 32], T0);
    drain(&mut node, T0);
    node
}

fn node() -> Node {
    node_with(|_| {})
}

/// The actions that the node under test emitted during one call of the test helper [`drain`].
#[derive(Debug, Default)]
struct Drained {
    sent: BTreeMap<LinkId, Vec<u8>>,
    closed: Vec<LinkId>,
    events: Vec<Event>,
    paused: Vec<LinkId>,
    resumed: Vec<LinkId>,
}

impl Drained {
    fn reasons(&self) -> Vec<CloseReason> {
        let reasons = self.events.iter().filter_map(|event| match event {
            Event::LinkDown { reason, .. } => Some(*reason),
            _ => None,
        });
        reasons.collect()
    }
}

/// Executes the node's actions as a well-behaved host would, and collects them.
fn drain(node: &mut Node, now: Instant) -> Drained {
    let mut drained = Drained::default();
    while let Output::Do(action) = node.poll() {
        match action {
            Action::Send { link, bytes } => {
                assert!(
                    !drained.closed.contains(&link),
                    "nothing is sent after CloseLink"
                );
                node.handle_written(now, link, bytes.len());
                drained
                    .sent
                    .entry(link)
                    .or_default()
                    .extend_from_slice(&bytes);
            }
            Action::CloseLink { link } => drained.closed.push(link),
            Action::PauseReading { link } => drained.paused.push(link),
            Action::ResumeReading { link } => drained.resumed.push(link),
            Action::Persist { id, .. } => node.handle_persisted(now, id),
            // HEAD events are covered by the tests of HEAD gossip.
            Action::Notify(Event::Head(_)) => {}
            Action::Notify(event) => drained.events.push(event),
            Action::Dial { .. } | Action::Load { .. } => {}
            Action::Respond { .. } | Action::Deliver { .. } | Action::Stopped => {}
        }
    }
    drained
}

/// A test peer with a real identity key, which performs the handshake and then sends whatever the
/// test specifies.
struct ScriptedPeer {
    link: Link,
    id: LinkId,
}

fn handshake_config(seed: u8) -> Arc<HandshakeConfig> {
    let community = CommunityId::from_name("test");
    Arc::new(
        HandshakeConfig::new(
            Arc::new(RustCrypto),
            &identity(seed),
            community,
            false,
            PeerParams::default(),
        )
        .expect("empty credentials fit"),
    )
}

fn dial_as(seed: u8, kind: LinkKind, link_seed: u8) -> Link {
    let (expect, challenges) = (id(1), &mut ChallengeCache::default());
    Link::dial(
        handshake_config(seed),
        T0,
        [link_seed; 32],
        ChannelBinding::None,
        kind,
        expect,
        challenges,
        LinkTimeouts::default(),
    )
}

/// Passes bytes between a scripted peer and the node until neither has any more to send.
fn exchange(
    node: &mut Node,
    scripted: &mut ScriptedPeer,
    now: Instant,
) -> (Drained, Vec<LinkStep>) {
    let (mut all, mut steps) = (Drained::default(), Vec::new());
    loop {
        let bytes = scripted.link.take_output();
        node.handle_bytes(now, scripted.id, &bytes)
            .expect("the output queue has room");
        let mut drained = drain(node, now);
        let back = drained.sent.remove(&scripted.id).unwrap_or_default();
        all.events.append(&mut drained.events);
        all.closed.append(&mut drained.closed);
        all.paused.append(&mut drained.paused);
        for (link, bytes) in drained.sent {
            all.sent.entry(link).or_default().extend(bytes);
        }
        let mut input = &back[..];
        loop {
            match scripted.link.step(now, &mut input) {
                LinkStep::NeedMore => break,
                step => steps.push(step),
            }
        }
        if scripted.link.output_len() == 0 {
            return (all, steps);
        }
    }
}

/// Connects a test-controlled peer to the node under test. Returns the peer, the actions that the
/// node emitted, and the link events that the peer saw.
fn connect_at(
    node: &mut Node,
    seed: u8,
    link_seed: u8,
    now: Instant,
) -> (ScriptedPeer, Drained, Vec<LinkStep>) {
    let link_id = node
        .handle_accepted(now, ChannelBinding::None)
        .expect("a handshake slot is free");
    let mut scripted = ScriptedPeer {
        link: dial_as(seed, LinkKind::Member, link_seed),
        id: link_id,
    };
    let (drained, steps) = exchange(node, &mut scripted, now);
    (scripted, drained, steps)
}

/// Connects a test-controlled member, whose identity key is derived from `seed`, to the node under
/// test.
fn connect(node: &mut Node, seed: u8) -> ScriptedPeer {
    let (scripted, _, steps) = connect_at(node, seed, seed, T0);
    assert!(has_opened(&steps));
    scripted
}

/// Returns `true` if the link events in `steps` show that the handshake completed and only ordinary
/// messages followed.
fn has_opened(steps: &[LinkStep]) -> bool {
    steps.first() == Some(&LinkStep::Open)
        && steps[1..]
            .iter()
            .all(|step| matches!(step, LinkStep::Message(_)))
}

/// Returns a signer with which a test creates posts by the bot whose key is derived from `seed`,
/// starting at sequence number `next`.
fn author(seed: u8, next: u64) -> PostSequencer {
    author_in_incarnation(7, seed, next)
}

fn author_in_incarnation(incarnation: u64, seed: u8, next: u64) -> PostSequencer {
    let counter = PostCounter {
        incarnation,
        next_seq: next,
    };
    let (community, members) = (CommunityId::from_name("test"), Arc::default());
    PostSequencer::new(
        Arc::new(RustCrypto),
        &identity(seed),
        community,
        members,
        counter,
        DeliveryCursors::default(),
    )
}

fn encoded(post: &Post) -> Vec<u8> {
    post.message().to_vec()
}

/// Accepts the connection that the node under test is dialling, posing as bot 2. Runs the handshake
/// until the test has to accept or refuse the node.
fn answer_dial(node: &mut Node, now: Instant, link_seed: u8) -> ScriptedPeer {
    let Output::Do(Action::Dial { link: link_id, .. }) = node.poll() else {
        panic!("the node dials")
    };
    node.handle_dialled(now, link_id, ChannelBinding::None);
    let mut link = Link::accept(
        handshake_config(2),
        now,
        [link_seed; 32],
        ChannelBinding::None,
        LinkTimeouts::default(),
    );
    for _ in 0..2 {
        let sent = drain(node, now)
            .sent
            .remove(&link_id)
            .expect("the node sends a handshake message");
        match link.step(now, &mut &sent[..]) {
            LinkStep::ConnectReceived => {
                link.send_connect_ack().expect("the ephemeral key is valid")
            }
            step => assert_eq!(step, LinkStep::PeerAuthenticated),
        }
        let bytes = link.take_output();
        node.handle_bytes(now, link_id, &bytes)
            .expect("the output queue has room");
    }
    ScriptedPeer { link, id: link_id }
}
