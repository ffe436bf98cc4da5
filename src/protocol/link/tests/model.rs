//! A model of the link, checked exhaustively by stateright over the machine itself.
//!
//! The network is its adversary: whatever was sent once may be delivered to anybody, any number of times, in any order, or never; copies with one
//! bit altered and garbage are there from the start, and so are the frames of an older session. So a state is what each link has taken so far, and
//! everything else follows from it.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec;
use std::collections::HashMap;
use std::sync::{LazyLock, Mutex};

use stateright::{Checker, Model, Property};

use super::*;
use crate::crypto::ToyCrypto;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum LinkActor {
    /// Ann's end of her dial to Bob.
    Ann,
    /// Two streams that Bob accepted.
    Bob,
    BobToo,
    /// Mallory dials Bob with a key of his own, and answers in Bob's place.
    MalloryDials,
    MalloryAnswers,
}

const ALL: [LinkActor; 5] = [
    LinkActor::Ann,
    LinkActor::Bob,
    LinkActor::BobToo,
    LinkActor::MalloryDials,
    LinkActor::MalloryAnswers,
];

fn identity(name: u8) -> Identity {
    Identity::from_seed([name; 32])
}

/// Every state asks for them, and each costs a multiplication on the curve.
static IDS: LazyLock<[BotId; 3]> =
    LazyLock::new(|| [ANN, BOB, MALLORY].map(|name| identity(name).id()));

fn id(name: u8) -> BotId {
    IDS[usize::from(name) - 1]
}

const ANN: u8 = 1;
const BOB: u8 = 2;
const MALLORY: u8 = 3;

/// Frames by number; the same bytes have one.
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

/// What a link has become by what it took.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Became {
    open: Option<(BotId, [u8; 32])>,
    closed: Option<CloseReason>,
    /// Numbers of the frames that it sent.
    sent: Vec<usize>,
    heard: Vec<Vec<u8>>,
}

/// A link by the frames that it took; the last of a closed one is left out, because only the reason counts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
struct LinkHistory {
    frames: Vec<usize>,
    closed: Option<CloseReason>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LinkWorld(Vec<LinkHistory>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Deliver {
    frame: usize,
    to: LinkActor,
}

/// A safeguard that is taken away, to see that its loss is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkWeakness {
    None,
    /// Ann was told another's key.
    WrongKey,
    /// Bob admits whoever proves a key.
    AnybodyIsAdmitted,
    /// Ann and Bob draw the same bytes for every link.
    NoFreshness,
}

struct LinkModel {
    weakness: LinkWeakness,
    real_crypto: bool,
    /// Links that may have been closed; a closed one does nothing more, so each only multiplies the states.
    most_closed: usize,
    /// Frames that are there from the start.
    old: Vec<usize>,
    frames: Mutex<Frames>,
    /// What each link became, by the frames that it took.
    known: [Mutex<HashMap<Vec<usize>, Arc<Became>>>; ALL.len()],
}

impl LinkModel {
    fn new(weakness: LinkWeakness, real_crypto: bool, most_closed: usize) -> Self {
        let mut model = Self {
            weakness: LinkWeakness::None,
            real_crypto,
            most_closed,
            old: Vec::new(),
            frames: Mutex::default(),
            known: Default::default(),
        };
        // An older session between the two, recorded by whoever is on the path.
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
        assert!(ann.is_open() && ann.send(T0, b"old news"));
        old.extend(split(&ann.take_output()));
        model.weakness = weakness;
        let altered = model.became(LinkActor::Ann, &[]).sent[0];
        let mut frames = model.frames.lock().expect("alone");
        let mut bent = frames.bytes[altered].clone();
        bent[40] ^= 1;
        old.push(bent);
        model.old = old.iter().map(|frame| frames.number(frame)).collect();
        drop(frames);
        model
    }

    fn start(&self, who: LinkActor, seed: u8) -> Link {
        let name = match who {
            LinkActor::Ann => ANN,
            LinkActor::Bob | LinkActor::BobToo => BOB,
            LinkActor::MalloryDials | LinkActor::MalloryAnswers => MALLORY,
        };
        let crypto: Arc<dyn crate::crypto::Crypto> = if self.real_crypto {
            Arc::new(Pure)
        } else {
            Arc::new(ToyCrypto)
        };
        let community = CommunityId::from_name("model");
        let setup = Setup::new(crypto, &identity(name), community, true, Facts::default())
            .expect("no credentials");
        let (setup, binding, times) = (Arc::new(setup), Binding::None, Times::default());
        let seed = [seed; 32];
        if matches!(
            who,
            LinkActor::Bob | LinkActor::BobToo | LinkActor::MalloryAnswers
        ) {
            return Link::accept(setup, T0, seed, binding, times);
        }
        let peer = if (who, self.weakness) == (LinkActor::Ann, LinkWeakness::WrongKey) {
            id(MALLORY)
        } else {
            id(BOB)
        };
        Link::dial(
            setup,
            T0,
            seed,
            binding,
            LinkKind::Member,
            peer,
            &mut Strings::default(),
            times,
        )
    }

    /// What a link is after these frames, from the real machine; the same frames always make the same link.
    fn became(&self, who: LinkActor, taken: &[usize]) -> Arc<Became> {
        let known = &self.known[who as usize];
        if let Some(known) = known.lock().expect("one at a time").get(taken) {
            return known.clone();
        }
        let seed = match (self.weakness, who) {
            (LinkWeakness::NoFreshness, LinkActor::Ann) => 90,
            (LinkWeakness::NoFreshness, LinkActor::Bob | LinkActor::BobToo) => 91,
            _ => 10 + who as u8,
        };
        let mut link = self.start(who, seed);
        let (mut sent, mut heard, mut closed, mut greeted) = (Vec::new(), Vec::new(), None, false);
        sent.extend(split(&link.take_output()));
        // Mallory is a member for nobody but himself, unless Bob is too kind.
        let admits = |peer: BotId| {
            self.weakness == LinkWeakness::AnybodyIsAdmitted
                || who == LinkActor::MalloryAnswers
                || peer == id(ANN)
        };
        for frame in taken {
            let bytes = self.frames.lock().expect("one at a time").bytes[*frame].clone();
            let mut input = &bytes[..];
            loop {
                match link.step(T0, &mut input) {
                    LinkStep::NeedMore => break,
                    LinkStep::Hello => {
                        if let Err(fault) = link.answer() {
                            closed = Some(fault.into());
                            break;
                        }
                    }
                    LinkStep::Proved if link.peer().is_some_and(|peer| admits(peer.peer)) => {
                        link.admit(T0)
                    }
                    LinkStep::Proved => {
                        link.refuse(T0, Code::UnknownMember, Duration::ZERO);
                        closed = Some(CloseReason::Here(Code::UnknownMember));
                        break;
                    }
                    LinkStep::Open => {}
                    LinkStep::Message(message) => heard.push(message.to_vec()),
                    LinkStep::Closed(reason) => closed = Some(reason),
                }
            }
            if link.is_open() && !greeted {
                greeted = true;
                assert!(link.send(T0, format!("{who:?} says one").as_bytes()));
                assert!(link.send(T0, format!("{who:?} says two").as_bytes()));
            }
            sent.extend(split(&link.take_output()));
        }
        let open = link
            .peer()
            .filter(|_| link.is_open())
            .map(|peer| (peer.peer, peer.transcript));
        let mut frames = self.frames.lock().expect("one at a time");
        let sent = sent.iter().map(|frame| frames.number(frame)).collect();
        drop(frames);
        let became = Arc::new(Became {
            open,
            closed,
            sent,
            heard,
        });
        known
            .lock()
            .expect("one at a time")
            .insert(taken.to_vec(), became.clone());
        became
    }

    fn link(&self, world: &LinkWorld, who: LinkActor) -> Arc<Became> {
        self.became(who, &world.0[who as usize].frames)
    }

    /// All frames that somebody sent by now.
    fn on_the_wire(&self, world: &LinkWorld) -> Vec<usize> {
        let mut frames = self.old.clone();
        ALL.iter()
            .for_each(|who| frames.extend(&self.link(world, *who).sent));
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
            LinkStep::Hello => link.answer().expect("a good point"),
            LinkStep::Proved if admit => link.admit(T0),
            _ => {}
        }
    }
}

/// Frames one by one.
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
    type State = LinkWorld;
    type Action = Deliver;

    fn init_states(&self) -> Vec<LinkWorld> {
        vec![LinkWorld(vec![LinkHistory::default(); ALL.len()])]
    }

    fn actions(&self, world: &LinkWorld, actions: &mut Vec<Deliver>) {
        let frames = self.on_the_wire(world);
        for to in ALL
            .into_iter()
            .filter(|to| world.0[*to as usize].closed.is_none())
        {
            actions.extend(frames.iter().map(|frame| Deliver { frame: *frame, to }));
        }
    }

    fn next_state(&self, world: &LinkWorld, Deliver { frame, to }: Deliver) -> Option<LinkWorld> {
        let mut next = world.clone();
        let taken = &mut next.0[to as usize];
        taken.frames.push(frame);
        let became = self.became(to, &taken.frames);
        if let Some(reason) = became.closed {
            // A refused client was told so: that frame is on the wire, so what was taken stays.
            if !matches!(reason, CloseReason::Here(_)) {
                taken.frames.pop();
            }
            taken.closed = Some(reason);
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn bobs(model: &LinkModel, world: &LinkWorld) -> [Arc<Became>; 2] {
            [LinkActor::Bob, LinkActor::BobToo].map(|who| model.link(world, who))
        }
        vec![
            Property::always(
                "Ann is open with Bob and nobody else",
                |model: &LinkModel, world| {
                    model
                        .link(world, LinkActor::Ann)
                        .open
                        .is_none_or(|(peer, _)| peer == id(BOB))
                },
            ),
            Property::always(
                "Ann is open only with a Bob who has the same keys",
                |model: &LinkModel, world: &LinkWorld| {
                    let Some((_, keys)) = model.link(world, LinkActor::Ann).open else {
                        return true;
                    };
                    model.weakness == LinkWeakness::WrongKey
                        || bobs(model, world)
                            .iter()
                            .any(|bob| bob.open == Some((id(ANN), keys)))
                },
            ),
            Property::always(
                "Bob is open with members only",
                |model: &LinkModel, world: &LinkWorld| {
                    bobs(model, world)
                        .iter()
                        .all(|bob| bob.open.is_none_or(|(peer, _)| peer == id(ANN)))
                },
            ),
            Property::always(
                "Bob is open with Ann only if she sent what he took",
                |model: &LinkModel, world: &LinkWorld| {
                    let ann = model.link(world, LinkActor::Ann);
                    [LinkActor::Bob, LinkActor::BobToo].into_iter().all(|who| {
                        let is_with_ann = model
                            .link(world, who)
                            .open
                            .is_some_and(|(peer, _)| peer == id(ANN));
                        let first = &world.0[who as usize].frames;
                        !is_with_ann || first.iter().take(3).all(|frame| ann.sent.contains(frame))
                    })
                },
            ),
            Property::always(
                "at most one of Bob's links shares Ann's keys, and no two links of his share any",
                |model: &LinkModel, world: &LinkWorld| {
                    let [one, two] = bobs(model, world);
                    one.open.is_none()
                        || two.open.is_none()
                        || one.open.map(|open| open.1) != two.open.map(|open| open.1)
                },
            ),
            Property::always(
                "what Ann hears is what Bob said, in order and once",
                |model: &LinkModel, world: &LinkWorld| {
                    let ann = model.link(world, LinkActor::Ann);
                    let says = |who: &str| {
                        [
                            format!("{who} says one").into_bytes(),
                            format!("{who} says two").into_bytes(),
                        ]
                    };
                    [says("Bob"), says("BobToo")]
                        .iter()
                        .any(|said| said.starts_with(&ann.heard))
                        || model.weakness == LinkWeakness::WrongKey
                },
            ),
            Property::always(
                "what Bob hears is what Ann said, in order and once",
                |model: &LinkModel, world: &LinkWorld| {
                    let said = [b"Ann says one".to_vec(), b"Ann says two".to_vec()];
                    let from_ann =
                        |bob: &Arc<Became>| bob.open.is_some_and(|(peer, _)| peer == id(ANN));
                    bobs(model, world)
                        .iter()
                        .filter(|bob| from_ann(bob))
                        .all(|bob| said.starts_with(&bob.heard))
                },
            ),
            Property::sometimes(
                "Ann and Bob are linked and have heard everything",
                |model: &LinkModel, world: &LinkWorld| {
                    let heard = |link: &Became| link.heard.len() == 2;
                    heard(&model.link(world, LinkActor::Ann))
                        && bobs(model, world).iter().any(|bob| heard(bob))
                },
            ),
            Property::sometimes(
                "an impostor is found out",
                |_: &LinkModel, world: &LinkWorld| {
                    world.0[LinkActor::Ann as usize].closed == Some(Fault::WrongPeer.into())
                },
            ),
            Property::sometimes(
                "a stranger is refused",
                |_: &LinkModel, world: &LinkWorld| {
                    world.0[LinkActor::Bob as usize].closed
                        == Some(CloseReason::Here(Code::UnknownMember))
                },
            ),
            Property::sometimes(
                "an old box does not open",
                |_: &LinkModel, world: &LinkWorld| {
                    world.0[LinkActor::Bob as usize].closed == Some(Fault::BadBox.into())
                },
            ),
            Property::sometimes(
                "an altered CONNECT is met with silence",
                |_: &LinkModel, world: &LinkWorld| {
                    world.0[LinkActor::Bob as usize].closed == Some(Fault::BadTag.into())
                },
            ),
            Property::sometimes(
                "a replayed record closes an open link",
                |model: &LinkModel, world: &LinkWorld| {
                    let bob = &world.0[LinkActor::Bob as usize];
                    bob.closed == Some(Fault::BadBox.into())
                        && !model.link(world, LinkActor::Bob).heard.is_empty()
                },
            ),
        ]
    }

    fn within_boundary(&self, world: &LinkWorld) -> bool {
        let done = |who: LinkActor| world.0[who as usize].closed.is_some();
        ALL.into_iter().filter(|who| done(*who)).count() <= self.most_closed
    }
}

#[test]
fn no_schedule_opens_a_link_with_somebody_else_or_with_two_keys() {
    let checker = LinkModel::new(LinkWeakness::None, false, 3).check();
    checker.assert_properties();
    assert!(checker.unique_state_count() > 10_000);
}

#[test]
fn the_real_ciphers_and_signatures_hold_as_well() {
    LinkModel::new(LinkWeakness::None, true, 1)
        .check()
        .assert_properties();
}

#[test]
fn weakened_links_are_found_out() {
    for (weakness, falls) in [
        (
            LinkWeakness::WrongKey,
            "Ann is open with Bob and nobody else",
        ),
        (
            LinkWeakness::AnybodyIsAdmitted,
            "Bob is open with members only",
        ),
        (
            LinkWeakness::NoFreshness,
            "Bob is open with Ann only if she sent what he took",
        ),
    ] {
        let checker = LinkModel::new(weakness, false, 1).check();
        assert!(
            checker.discovery(falls).is_some(),
            "{weakness:?} must be found"
        );
    }
}
