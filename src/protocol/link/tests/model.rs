//! Exhaustive model checking of the real [`Link`] implementation, with Stateright.
//!
//! The attacker controls the network. It can deliver any frame that was ever sent to any link, any
//! number of times and in any order, or drop it. It also has garbage, a corrupted CONNECT and the
//! frames of an earlier session. Links are deterministic, so a model state only lists the frames
//! that each link has received.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec;
use std::collections::HashMap;
use std::sync::{LazyLock, Mutex};

use stateright::{Checker, Model, Property};

use super::*;
use crate::crypto::InsecureCrypto;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum LinkActor {
    /// An actor in the handshake model check: the honest client Ann, who connects to the server
    /// Bob.
    Ann,
    /// The first of two connections that the honest server Bob has accepted in the handshake model.
    Bob,
    /// The second connection that the honest server Bob has accepted in the handshake model.
    SecondBob,
    /// An actor in the handshake model check: the attacker Mallory, a non-member, who connects to
    /// the honest server Bob using Mallory's own key.
    MalloryClient,
    /// An actor in the handshake model check: the attacker Mallory, who poses as a server at the
    /// address of the honest server Bob.
    MalloryServer,
}

const ACTORS: [LinkActor; 5] = [
    LinkActor::Ann,
    LinkActor::Bob,
    LinkActor::SecondBob,
    LinkActor::MalloryClient,
    LinkActor::MalloryServer,
];

fn identity(name: u8) -> Identity {
    Identity::from_seed([name; 32])
}

/// The bot ids of the handshake model's client Ann, server Bob and attacker Mallory. They are
/// cached because deriving an id costs a scalar multiplication.
static IDS: LazyLock<[BotId; 3]> =
    LazyLock::new(|| [ANN, BOB, MALLORY].map(|name| identity(name).id()));

fn id(name: u8) -> BotId {
    IDS[usize::from(name) - 1]
}

const ANN: u8 = 1;
const BOB: u8 = 2;
const MALLORY: u8 = 3;

/// Assigns a number to each distinct handshake frame, so that the model checker's states can refer
/// to frames compactly.
#[derive(Debug, Default)]
struct Frames {
    bytes: Vec<Vec<u8>>,
    numbers: BTreeMap<Vec<u8>, usize>,
}

impl Frames {
    fn number(&mut self, frame: &[u8]) -> usize {
        let next = self.bytes.len();
        *self.numbers.entry(frame.to_vec()).or_insert_with(|| {
            self.bytes.push(frame.to_vec());
            next
        })
    }
}

/// What the handshake model checker can observe about one participant after delivering a sequence
/// of frames to it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LinkOutcome {
    open: Option<(BotId, [u8; 32])>,
    closed: Option<CloseReason>,
    /// The frames that a participant in the handshake model has sent, each identified by its number
    /// in the model's frame table.
    sent: Vec<usize>,
    received: Vec<Vec<u8>>,
}

/// The frames that a participant in the handshake model has received. If a frame closed the link,
/// the close reason is stored instead of that frame.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
struct LinkHistory {
    frames: Vec<usize>,
    closed: Option<CloseReason>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ModelState(Vec<LinkHistory>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Deliver {
    frame: usize,
    to: LinkActor,
}

/// A security check that a test deliberately removes from the handshake, to show that the model
/// checker finds the resulting attack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InjectedFault {
    None,
    /// An injected fault: the honest client Ann expects the attacker's key instead of the server
    /// Bob's.
    WrongKey,
    /// An injected fault: the server Bob admits every authenticated client, even a non-member.
    NoMembershipCheck,
    /// An injected fault: client and server reuse the random seeds of an earlier session, which
    /// permits replay.
    NoFreshness,
}

struct LinkModel {
    fault: InjectedFault,
    real_crypto: bool,
    /// The maximum number of closed links in any state that the handshake model checker explores,
    /// which bounds the state space.
    max_closed: usize,
    /// The handshake frames that the modelled attacker already knows, and can replay, when model
    /// checking starts.
    initial_frames: Vec<usize>,
    frames: Mutex<Frames>,
    /// The model checker's cache of how each handshake participant reacts, keyed by the sequence of
    /// frames delivered to it.
    cache: [Mutex<HashMap<Vec<usize>, Arc<LinkOutcome>>>; ACTORS.len()],
}

impl LinkModel {
    fn new(fault: InjectedFault, real_crypto: bool, max_closed: usize) -> Self {
        let mut model = Self {
            fault: InjectedFault::None,
            real_crypto,
            max_closed,
            initial_frames: Vec::new(),
            frames: Mutex::default(),
            cache: Default::default(),
        };
        // Record an earlier session between Ann and Bob, for the attacker to replay.
        let (mut ann, mut bob) = (
            model.start(LinkActor::Ann, 90),
            model.start(LinkActor::Bob, 91),
        );
        let mut old = vec![b"\0\0\0\x05\x10junk".to_vec()];
        for _ in 0..2 {
            let bytes = ann.take_output();
            old.extend(split(&bytes));
            drive(&mut bob, &bytes, true);
            let bytes = bob.take_output();
            old.extend(split(&bytes));
            drive(&mut ann, &bytes, true);
        }
        assert!(ann.is_open() && ann.send(T0, b"old news").is_ok());
        old.extend(split(&ann.take_output()));
        model.fault = fault;
        let altered = model.outcome(LinkActor::Ann, &[]).sent[0];
        let mut frames = model.frames.lock().expect("mutex is not poisoned");
        let mut corrupted = frames.bytes[altered].clone();
        corrupted[40] ^= 1;
        old.push(corrupted);
        model.initial_frames = old.iter().map(|frame| frames.number(frame)).collect();
        drop(frames);
        model
    }

    fn start(&self, actor: LinkActor, seed: u8) -> Link {
        let name = match actor {
            LinkActor::Ann => ANN,
            LinkActor::Bob | LinkActor::SecondBob => BOB,
            LinkActor::MalloryClient | LinkActor::MalloryServer => MALLORY,
        };
        let crypto: Arc<dyn crate::crypto::CryptoProvider> = if self.real_crypto {
            Arc::new(RustCrypto)
        } else {
            Arc::new(InsecureCrypto)
        };
        let community = CommunityId::from_name("model");
        let config =
            LinkConfig::new_with_crypto(crypto, &identity(name), community).with_prefer_aes(true);
        let (config, binding) = (Arc::new(config), ChannelBinding::None);
        let seed = [seed; 32];
        if matches!(
            actor,
            LinkActor::Bob | LinkActor::SecondBob | LinkActor::MalloryServer
        ) {
            return Link::accept(config, T0, seed, binding);
        }
        let peer = if (actor, self.fault) == (LinkActor::Ann, InjectedFault::WrongKey) {
            id(MALLORY)
        } else {
            id(BOB)
        };
        Link::dial(config, T0, seed, binding, peer)
    }

    /// Feeds the `delivered` frames to the real link implementation of a participant in the
    /// handshake model, and returns the resulting observable state. Results are cached.
    fn outcome(&self, actor: LinkActor, delivered: &[usize]) -> Arc<LinkOutcome> {
        let cache = &self.cache[actor as usize];
        if let Some(cache) = cache.lock().expect("mutex is not poisoned").get(delivered) {
            return cache.clone();
        }
        let seed = match (self.fault, actor) {
            (InjectedFault::NoFreshness, LinkActor::Ann) => 90,
            (InjectedFault::NoFreshness, LinkActor::Bob | LinkActor::SecondBob) => 91,
            _ => 10 + actor as u8,
        };
        let mut link = self.start(actor, seed);
        let (mut sent, mut received, mut closed, mut greeted) =
            (Vec::new(), Vec::new(), None, false);
        sent.extend(split(&link.take_output()));
        // Bob admits only Ann, unless the membership check is disabled. Mallory admits any client.
        let admits = |peer: BotId| {
            self.fault == InjectedFault::NoMembershipCheck
                || actor == LinkActor::MalloryServer
                || peer == id(ANN)
        };
        for frame in delivered {
            let bytes = self.frames.lock().expect("mutex is not poisoned").bytes[*frame].clone();
            let mut input = &bytes[..];
            loop {
                match link.step(T0, &mut input) {
                    LinkStep::NeedMore => break,
                    LinkStep::ConnectReceived => {
                        link.send_connect_ack().expect("a client waits");
                        if let Some(reason) = link.close_reason() {
                            closed = Some(reason);
                            break;
                        }
                    }
                    LinkStep::PeerAuthenticated
                        if link.peer().is_some_and(|peer| admits(peer.peer)) =>
                    {
                        link.send_ok(T0).expect("a client waits")
                    }
                    LinkStep::PeerAuthenticated => {
                        link.refuse(T0, CloseCode::UnknownMember, Duration::ZERO)
                            .expect("a client waits");
                        closed = Some(CloseReason::Local(CloseCode::UnknownMember));
                        break;
                    }
                    LinkStep::Open => {}
                    LinkStep::Message(message) => received.push(message.to_vec()),
                    LinkStep::Closed(reason) => closed = Some(reason),
                }
            }
            if link.is_open() && !greeted {
                greeted = true;
                assert!(
                    link.send(T0, format!("{actor:?} message 1").as_bytes())
                        .is_ok()
                );
                assert!(
                    link.send(T0, format!("{actor:?} message 2").as_bytes())
                        .is_ok()
                );
            }
            sent.extend(split(&link.take_output()));
        }
        let open = link
            .peer()
            .filter(|_| link.is_open())
            .map(|peer| (peer.peer, peer.transcript));
        let mut frames = self.frames.lock().expect("mutex is not poisoned");
        let sent = sent.iter().map(|frame| frames.number(frame)).collect();
        drop(frames);
        let outcome = Arc::new(LinkOutcome {
            open,
            closed,
            sent,
            received,
        });
        cache
            .lock()
            .expect("mutex is not poisoned")
            .insert(delivered.to_vec(), outcome.clone());
        outcome
    }

    fn link(&self, state: &ModelState, actor: LinkActor) -> Arc<LinkOutcome> {
        self.outcome(actor, &state.0[actor as usize].frames)
    }

    /// Returns all handshake frames that the modelled network attacker knows in `state`, and can
    /// therefore deliver to any participant.
    fn on_the_wire(&self, state: &ModelState) -> Vec<usize> {
        let mut frames = self.initial_frames.clone();
        for actor in ACTORS {
            frames.extend(&self.link(state, actor).sent);
        }
        frames.sort_unstable();
        frames.dedup();
        frames
    }

    fn check(self) -> impl Checker<Self> {
        self.checker().spawn_bfs().join()
    }
}

fn drive(link: &mut Link, bytes: &[u8], admit: bool) {
    let mut input = bytes;
    loop {
        match link.step(T0, &mut input) {
            LinkStep::NeedMore => return,
            LinkStep::ConnectReceived => link.send_connect_ack().expect("a client waits"),
            LinkStep::PeerAuthenticated if admit => link.send_ok(T0).expect("a client waits"),
            _ => {}
        }
    }
}

/// Splits a byte stream into frames.
fn split(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    while let Some(length) = bytes.first_chunk::<4>() {
        let (frame, rest) = bytes.split_at(4 + u32::from_be_bytes(*length) as usize);
        frames.push(frame.to_vec());
        bytes = rest;
    }
    frames
}

impl Model for LinkModel {
    type State = ModelState;
    type Action = Deliver;

    fn init_states(&self) -> Vec<ModelState> {
        vec![ModelState(vec![LinkHistory::default(); ACTORS.len()])]
    }

    fn actions(&self, state: &ModelState, actions: &mut Vec<Deliver>) {
        let frames = self.on_the_wire(state);
        for to in ACTORS
            .into_iter()
            .filter(|to| state.0[*to as usize].closed.is_none())
        {
            actions.extend(frames.iter().map(|frame| Deliver { frame: *frame, to }));
        }
    }

    fn next_state(&self, state: &ModelState, Deliver { frame, to }: Deliver) -> Option<ModelState> {
        let mut next = state.clone();
        let delivered = &mut next.0[to as usize];
        delivered.frames.push(frame);
        let outcome = self.outcome(to, &delivered.frames);
        if let Some(reason) = outcome.closed {
            // Keep the frame after a local refusal, so that the resulting KO is available to the
            // attacker.
            if !matches!(reason, CloseReason::Local(_)) {
                delivered.frames.pop();
            }
            delivered.closed = Some(reason);
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn bobs(model: &LinkModel, state: &ModelState) -> [Arc<LinkOutcome>; 2] {
            [LinkActor::Bob, LinkActor::SecondBob].map(|actor| model.link(state, actor))
        }
        vec![
            Property::always(
                "Ann opens a link only with Bob",
                |model: &LinkModel, state| {
                    model
                        .link(state, LinkActor::Ann)
                        .open
                        .is_none_or(|(peer, _)| peer == id(BOB))
                },
            ),
            Property::always(
                "if Ann's link is open, one of Bob's links has the same keys",
                |model: &LinkModel, state: &ModelState| {
                    let Some((_, keys)) = model.link(state, LinkActor::Ann).open else {
                        return true;
                    };
                    model.fault == InjectedFault::WrongKey
                        || bobs(model, state)
                            .iter()
                            .any(|bob| bob.open == Some((id(ANN), keys)))
                },
            ),
            Property::always(
                "Bob opens links only with members",
                |model: &LinkModel, state: &ModelState| {
                    bobs(model, state)
                        .iter()
                        .all(|bob| bob.open.is_none_or(|(peer, _)| peer == id(ANN)))
                },
            ),
            Property::always(
                "Bob opens a link with Ann only on frames that she sent in this session",
                |model: &LinkModel, state: &ModelState| {
                    let ann = model.link(state, LinkActor::Ann);
                    [LinkActor::Bob, LinkActor::SecondBob]
                        .into_iter()
                        .all(|actor| {
                            let is_with_ann = model
                                .link(state, actor)
                                .open
                                .is_some_and(|(peer, _)| peer == id(ANN));
                            let first = &state.0[actor as usize].frames;
                            !is_with_ann
                                || first.iter().take(3).all(|frame| ann.sent.contains(frame))
                        })
                },
            ),
            Property::always(
                "Bob's links never share keys",
                |model: &LinkModel, state: &ModelState| {
                    let [connect, connect_ack] = bobs(model, state);
                    connect.open.is_none()
                        || connect_ack.open.is_none()
                        || connect.open.map(|open| open.1) != connect_ack.open.map(|open| open.1)
                },
            ),
            Property::always(
                "Ann receives a prefix of Bob's messages",
                |model: &LinkModel, state: &ModelState| {
                    let ann = model.link(state, LinkActor::Ann);
                    let messages_of = |actor: &str| {
                        [
                            format!("{actor} message 1").into_bytes(),
                            format!("{actor} message 2").into_bytes(),
                        ]
                    };
                    [messages_of("Bob"), messages_of("SecondBob")]
                        .iter()
                        .any(|expected| expected.starts_with(&ann.received))
                        || model.fault == InjectedFault::WrongKey
                },
            ),
            Property::always(
                "Bob receives a prefix of Ann's messages",
                |model: &LinkModel, state: &ModelState| {
                    let expected = [b"Ann message 1".to_vec(), b"Ann message 2".to_vec()];
                    let from_ann =
                        |bob: &Arc<LinkOutcome>| bob.open.is_some_and(|(peer, _)| peer == id(ANN));
                    bobs(model, state)
                        .iter()
                        .filter(|bob| from_ann(bob))
                        .all(|bob| expected.starts_with(&bob.received))
                },
            ),
            Property::sometimes(
                "Ann and Bob receive all messages",
                |model: &LinkModel, state: &ModelState| {
                    let received = |link: &LinkOutcome| link.received.len() == 2;
                    received(&model.link(state, LinkActor::Ann))
                        && bobs(model, state).iter().any(|bob| received(bob))
                },
            ),
            Property::sometimes(
                "Ann detects an impostor",
                |_: &LinkModel, state: &ModelState| {
                    state.0[LinkActor::Ann as usize].closed == Some(PeerError::WrongPeer.into())
                },
            ),
            Property::sometimes(
                "Bob refuses a non-member",
                |_: &LinkModel, state: &ModelState| {
                    state.0[LinkActor::Bob as usize].closed
                        == Some(CloseReason::Local(CloseCode::UnknownMember))
                },
            ),
            Property::sometimes(
                "a replayed identity proof fails to decrypt",
                |_: &LinkModel, state: &ModelState| {
                    state.0[LinkActor::Bob as usize].closed == Some(PeerError::DecryptFailed.into())
                },
            ),
            Property::sometimes(
                "a corrupted CONNECT fails its MAC check",
                |_: &LinkModel, state: &ModelState| {
                    state.0[LinkActor::Bob as usize].closed == Some(PeerError::BadTag.into())
                },
            ),
            Property::sometimes(
                "a replayed record closes an open link",
                |model: &LinkModel, state: &ModelState| {
                    let bob = &state.0[LinkActor::Bob as usize];
                    bob.closed == Some(PeerError::DecryptFailed.into())
                        && !model.link(state, LinkActor::Bob).received.is_empty()
                },
            ),
        ]
    }

    fn within_boundary(&self, state: &ModelState) -> bool {
        let done = |actor: LinkActor| state.0[actor as usize].closed.is_some();
        ACTORS.into_iter().filter(|actor| done(*actor)).count() <= self.max_closed
    }
}

#[test]
fn handshake_model_satisfies_authentication_and_key_agreement() {
    let checker = LinkModel::new(InjectedFault::None, false, 3).check();
    checker.assert_properties();
    assert!(checker.unique_state_count() > 10_000);
}

#[test]
fn handshake_model_check_passes_with_real_crypto() {
    LinkModel::new(InjectedFault::None, true, 1)
        .check()
        .assert_properties();
}

#[test]
fn handshake_model_check_detects_injected_faults() {
    for (fault, violated) in [
        (InjectedFault::WrongKey, "Ann opens a link only with Bob"),
        (
            InjectedFault::NoMembershipCheck,
            "Bob opens links only with members",
        ),
        (
            InjectedFault::NoFreshness,
            "Bob opens a link with Ann only on frames that she sent in this session",
        ),
    ] {
        let checker = LinkModel::new(fault, false, 1).check();
        assert!(
            checker.discovery(violated).is_some(),
            "{fault:?} was not detected"
        );
    }
}
