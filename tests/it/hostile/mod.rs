//! Tests of a whole node against misbehaving peers and hosts. Each misbehaviour must result in a
//! specific close reason or error, without affecting other links.

mod calls;
mod checks;
mod dials;
mod flow_control;
mod hosts;
mod inbound;
mod slots;

use std::sync::Arc;
use std::time::Duration;

use interbot::MAX_POST_BODY;
use interbot::api::{self, ErrorKind, Json};
use interbot::crypto::RustCrypto;
use interbot::internal::node::Event;
use interbot::internal::protocol::broadcast::{
    DeliveryCursors, Post, PostCounter, PostDelivery, PostSequencer,
};
use interbot::link::{
    Capabilities, ChallengeCache, CloseCode, CloseReason, Link, LinkAction, LinkConfig, LinkKind,
    PeerError, PeerParams,
};
use interbot::{
    Action, BotId, ChannelBinding, CommunityId, Input, Instant, LinkId, Options, Output, Rate,
};

use crate::host::{Drained, Host, T0, fixed_members, id, identity};
use crate::link::TestLink;

/// Returns the instant `millis` milliseconds after the test's start time [`T0`].
fn at(millis: u64) -> Instant {
    Instant::from_millis(1_000 + millis)
}

fn node_with(change: impl FnOnce(&mut Options)) -> Host {
    let mut options = fixed_members(&[1, 2, 3, 4]);
    change(&mut options);
    Host::start(options, 1, 9)
}

fn node() -> Host {
    node_with(|_| {})
}

fn connect_request(seed: u8) -> api::Connect {
    api::Connect::new(id(seed).to_string(), "somewhere")
}

fn disconnect_request(seed: u8) -> api::Disconnect {
    let member = id(seed).to_string();
    api::Disconnect::new(member)
}

fn publish_request(body: &[u8]) -> api::Publish {
    api::Publish::new("", Json::from_raw(body.to_vec()))
}

/// Asks the node for a link with the key `seed`, and returns the link whose dial is pending.
#[track_caller]
fn dial(node: &mut Host, seed: u8) -> LinkId {
    node.request(T0, connect_request(seed));
    let dialled = node.drain(T0).dialled;
    assert_eq!(dialled.len(), 1);
    dialled[0]
}

/// A test peer with a real identity key, which performs the handshake and then sends whatever the
/// test specifies.
pub(crate) struct ScriptedPeer {
    pub(crate) link: TestLink,
    pub(crate) id: LinkId,
}

fn handshake_config(seed: u8) -> Arc<LinkConfig> {
    let community = CommunityId::from_name("test");
    Arc::new(LinkConfig::new(&identity(seed), community))
}

fn dial_as(seed: u8, kind: LinkKind, link_seed: u8) -> TestLink {
    let expect = id(1);
    TestLink::from(Link::dial(
        Arc::new(LinkConfig::clone(&handshake_config(seed)).with_kind(kind)),
        T0,
        [link_seed; 32],
        ChannelBinding::None,
        expect,
    ))
}

/// Passes bytes between a scripted peer and the node until neither has any more to send.
pub(crate) fn exchange(
    node: &mut Host,
    scripted: &mut ScriptedPeer,
    now: Instant,
) -> (Drained, Vec<LinkAction>) {
    let (mut all, mut steps) = (Drained::default(), Vec::new());
    loop {
        let bytes = scripted.link.take_output();
        node.receive(now, scripted.id, &bytes);
        let mut drained = node.drain(now);
        let back = drained.sent.remove(&scripted.id).unwrap_or_default();
        all.append(drained);
        steps.extend(scripted.link.receive(now, &back));
        if !scripted.link.has_output() {
            return (all, steps);
        }
    }
}

/// Connects a test-controlled peer to the node under test. Returns the peer, the actions that the
/// node emitted, and the link events that the peer saw.
fn connect_at(
    node: &mut Host,
    seed: u8,
    link_seed: u8,
    now: Instant,
) -> (ScriptedPeer, Drained, Vec<LinkAction>) {
    let link_id = node.accept(now);
    let mut scripted = ScriptedPeer {
        link: dial_as(seed, LinkKind::Member, link_seed),
        id: link_id,
    };
    let (drained, steps) = exchange(node, &mut scripted, now);
    (scripted, drained, steps)
}

/// Connects a test-controlled member, whose identity key is derived from `seed`, to the node under
/// test.
fn connect(node: &mut Host, seed: u8) -> ScriptedPeer {
    let (scripted, _, steps) = connect_at(node, seed, seed, T0);
    assert!(has_opened(&steps));
    scripted
}

/// Returns `true` if the link events in `steps` show that the handshake completed and only ordinary
/// messages followed.
fn has_opened(steps: &[LinkAction]) -> bool {
    matches!(steps.first(), Some(LinkAction::Open { .. }))
        && steps[1..]
            .iter()
            .all(|step| matches!(step, LinkAction::Message(_)))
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

/// Makes the node dial bot 2, and poses as that bot. Runs the handshake until the test has to accept
/// or refuse the node.
fn answer_dial(node: &mut Host, now: Instant, link_seed: u8) -> ScriptedPeer {
    let link_id = dial(node, 2);
    node.input(now, Input::Dialled(link_id, ChannelBinding::None));
    let mut link = TestLink::from(Link::accept(
        handshake_config(2),
        now,
        [link_seed; 32],
        ChannelBinding::None,
    ));
    for _ in 0..2 {
        let sent = node
            .drain(now)
            .sent
            .remove(&link_id)
            .expect("the node sends a handshake message");
        let actions = link.receive(now, &sent);
        assert!(matches!(
            actions[..],
            [] | [LinkAction::PeerAuthenticated { .. }]
        ));
        let bytes = link.take_output();
        node.receive(now, link_id, &bytes);
    }
    ScriptedPeer { link, id: link_id }
}
