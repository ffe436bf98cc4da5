//! Tests of a whole node against misbehaving peers and hosts. Each misbehaviour must result in a
//! specific close reason or error, without affecting other links.

mod applicant;
mod calls;
mod dials;
mod flow_control;
mod heads;
mod hosts;
mod inbound;
mod restricted;
mod shutdown;

use std::sync::Arc;
use std::time::Duration;

use interbot::api::{self, ErrorKind, Json};
use interbot::bytes::{Bytes, BytesMut};
use interbot::crypto::RustCrypto;
use interbot::internal::node::Event;
use interbot::internal::protocol::broadcast::{
    DeliveryCursors, Post, PostCounter, PostDelivery, PostSequencer,
};
use interbot::internal::protocol::membership::MembershipMessage;
use interbot::link::{
    Capabilities, ChallengeCache, CloseCode, CloseReason, Link, LinkAction, LinkConfig, LinkKind,
    PeerError, PeerParams,
};
use interbot::membership::{Genesis, Invitation, Rules};
use interbot::{
    Action, BotId, ChannelBinding, CommunityId, Input, Instant, LinkId, MAX_POST_BODY, Options,
    Output, Rate,
};

use crate::host::{Drained, Host, T0, fixed_members, id, identity};
use crate::link::TestLink;

/// A message whose number has no meaning.
const UNKNOWN_MESSAGE: &[u8] = b"\x81\x03";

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

/// Poses as the bot with `config` at the other end of the dial `id`. Runs the handshake until the
/// test has to accept or refuse the node.
fn answer_as(node: &mut Host, id: LinkId, config: LinkConfig, link_seed: u8) -> ScriptedPeer {
    let link = Link::accept(Arc::new(config), T0, [link_seed; 32], ChannelBinding::None).into();
    let mut peer = ScriptedPeer { link, id };
    node.input(T0, Input::Dialled(id, ChannelBinding::None));
    exchange(node, &mut peer, T0);
    peer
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

/// Returns the node of the key 1, in a community whose founders have the keys 1 to 4. It has room
/// for one restricted link.
fn founder() -> Host {
    founder_with(|_| {})
}

fn founder_with(change: impl FnOnce(&mut Options)) -> Host {
    let identities = [1, 2, 3, 4].map(identity);
    let founders = identities.each_ref().map(|identity| (identity, ""));
    let genesis = Genesis::create(Rules::default(), [0; 16], "", &founders, &RustCrypto)
        .expect("the genesis is valid");
    let mut options = Options::default();
    options.start = interbot::Start::Genesis(Box::new(genesis));
    options.addresses = vec!["a.example:7700".into()];
    options.limits.max_restricted_links = 1;
    change(&mut options);
    Host::start(options, 1, 9)
}

/// Returns a [`founder`] that is linked with all other voters.
fn linked_founder() -> Host {
    let mut node = founder();
    for seed in 2..=4 {
        assert_eq!(open(&mut node, seed, LinkKind::Member, None), []);
    }
    node
}

fn invite(node: &mut Host) -> Invitation {
    match node.call(T0, api::Invite::default()) {
        Ok(api::Response::Invite(new)) => new.invitation.parse().expect("it is well-formed"),
        other => panic!("{other:?}"),
    }
}

fn end(node: &mut Host, link: LinkId) -> Drained {
    node.input(T0, Input::Disconnected(link));
    node.drain(T0)
}

fn config_of(node: &Host, seed: u8) -> LinkConfig {
    let ledger = node.ledger().expect("the node has a ledger");
    LinkConfig::new(&identity(seed), ledger.genesis().community())
}

/// Opens a stream to `node`, and returns the peer with `config` before it has sent anything.
fn accept_from(node: &mut Host, config: LinkConfig, link_seed: u8) -> ScriptedPeer {
    let seed = [link_seed; 32];
    ScriptedPeer {
        link: Link::dial(Arc::new(config), T0, seed, ChannelBinding::None, id(1)).into(),
        id: node.accept(T0),
    }
}

/// Opens a stream from the key `seed` to `node`, and returns the peer before it has sent anything.
fn accept(
    node: &mut Host,
    seed: u8,
    kind: LinkKind,
    invitation: Option<&Invitation>,
) -> ScriptedPeer {
    let hash = invitation.map(|invitation| invitation.token().hash().0);
    let credentials = hash.as_ref().map_or(&[][..], |hash| hash);
    let mut params = PeerParams::default();
    params.credentials = Bytes::copy_from_slice(credentials);
    let config = config_of(node, seed)
        .with_params(params)
        .expect("the credentials fit");
    accept_from(node, config.with_kind(kind), seed)
}

/// Runs a handshake from the key `seed`, and returns the peer and code of each link that `node`
/// closes as a result.
fn open(
    node: &mut Host,
    seed: u8,
    kind: LinkKind,
    invitation: Option<&Invitation>,
) -> Vec<(BotId, CloseCode)> {
    let mut peer = accept(node, seed, kind, invitation);
    let events = exchange(node, &mut peer, T0).0.events;
    let closed = events.into_iter().filter_map(|event| match event {
        Event::LinkDown {
            peer: Some(peer),
            reason: CloseReason::Local(code),
            ..
        } => Some((peer, code)),
        Event::LinkDown { reason, .. } => panic!("unexpected close: {reason}"),
        _ => None,
    });
    closed.collect()
}

fn bytes_of(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut bytes = BytesMut::new();
    encode(&mut bytes);
    bytes.freeze()
}

fn send(node: &mut Host, peer: &mut ScriptedPeer, message: &[u8]) -> Drained {
    assert_eq!(peer.link.send(T0, message), Ok(()));
    exchange(node, peer, T0).0
}

/// Opens a link from the key `seed` to a node that has a ledger.
fn link_as(node: &mut Host, seed: u8, kind: LinkKind) -> ScriptedPeer {
    let mut peer = accept(node, seed, kind, None);
    assert!(has_opened(&exchange(node, &mut peer, T0).1));
    peer
}

fn run_timers(node: &mut Host, now: Instant) -> Drained {
    node.input(now, Input::Timeout);
    node.drain(now)
}

fn create() -> interbot::Start {
    interbot::Start::Create {
        rules: api::Rules::default(),
        description: String::new(),
    }
}

/// Returns a node that is the only voter, in a community with a learner for each of `seeds`.
fn sole_voter(seeds: &[u8]) -> Host {
    let mut node = founder_with(|options| options.start = create());
    for seed in seeds {
        decide(&mut node, api::ProposedChange::admit(id(*seed), None, ""));
    }
    node
}

fn decide(node: &mut Host, change: api::ProposedChange) -> Drained {
    let request = node.request(T0, api::Propose::new(change));
    let drained = node.drain(T0);
    assert!(drained.responses[&request].is_ok());
    drained
}

fn remove(node: &mut Host, seed: u8) -> Drained {
    decide(
        node,
        api::ProposedChange::remove(id(seed).to_string(), None),
    )
}

/// Moves `node` to a new branch, on which the keys `voters` vote.
fn recover(node: &mut Host, voters: &[u8]) -> Drained {
    let voters = voters.iter().map(|seed| id(*seed).to_string());
    let response = node.call(T0, api::PrepareRecovery::new(voters.collect()));
    let Ok(api::Response::PrepareRecovery(preview)) = response else {
        panic!("{response:?}");
    };
    node.request(T0, api::ConfirmCheckpoint::new(preview.checkpoint));
    node.drain(T0)
}

/// Makes `count` calls of 16 KiB to the member 2, which does not read them.
fn queue_calls(node: &mut Host, count: usize) -> Drained {
    let call = api::Call::new("echo").with_member(id(2).to_string());
    for _ in 0..count {
        node.request(
            T0,
            call.clone()
                .with_arguments(Json::from_raw(vec![b'1'; 16 * 1024])),
        );
    }
    node.drain_stalled(T0, |_| true)
}

/// Discards all actions, and returns how many there were and when the node wants to be woken.
fn discard_actions(node: &mut Host) -> (usize, Option<Instant>) {
    let mut count = 0;
    loop {
        match node.poll() {
            Output::Do(_) => count += 1,
            Output::Idle { wake_at } => return (count, wake_at),
        }
    }
}
