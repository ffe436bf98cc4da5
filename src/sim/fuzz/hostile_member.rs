//! A harness that lets a fuzzer act as a member of a community.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cell::RefCell;
use core::time::Duration;

use arbitrary::{Arbitrary, Unstructured};
use futures_channel::mpsc::{UnboundedSender, unbounded};
use serde::Serialize;

use super::Deliveries;
use super::shapes::{ValueSeed, ValueShape};
use super::targets::RequestTargets;
use crate::api::{self, Error, ErrorKind, Json, Request};
use crate::client::{Bot, Decoding};
use crate::crypto::Random;
use crate::sim::{Sim, SimFailure};

/// Further steps of an input are ignored.
const MAX_STEPS: usize = 32;
/// The time that a step gets to take effect: a write, a round trip and the application's reaction.
const STEP_INTERVAL: Duration = Duration::from_millis(250);
const VICTIM: &str = "victim";

/// The behaviour of a malicious member, derived from a fuzzer's bytes.
///
/// Random bytes never pass the handshake or a signature check. This harness gives the fuzzer a
/// member's key and an open link instead. The member publishes, writes, sends direct messages and
/// calls commands with values of any shape, or ones that are not JSON. It aims at the topics,
/// namespaces, keys and commands that the application under test uses. It also sends other requests
/// and malformed protocol messages, and restarts.
///
/// A value of an arbitrary shape is almost never one of the application's structs. Name those with
/// [`with_type`](Self::with_type) or [`with_sample`](Self::with_sample), and check the
/// [`Deliveries`].
///
/// # Examples
///
/// A test. For `cargo fuzz`, take the member from `fuzz_target!(|member: HostileMember| ...)`.
///
/// ```
/// use interbot::prelude::*;
/// use interbot::sim::{Deliveries, HostileMember};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Quote {
///     text: String,
/// }
///
/// const SHORTEN: Command<Quote, String> = Command::new("shorten");
///
/// async fn application(bot: Bot) -> Result<(), Error> {
///     // With `quote.text[..20]`, the test would fail.
///     bot.register(SHORTEN, async |_, quote| Ok(quote.text.chars().take(20).collect())).await
/// }
///
/// let sample = Quote { text: "milk first".into() };
/// let deliveries: Deliveries = (0..10)
///     .map(|seed| HostileMember::from_seed(seed).with_sample(&sample).run_against(application))
///     .sum();
/// deliveries.assert_reached();
/// ```
#[derive(Arbitrary, Clone, Debug)]
pub struct HostileMember {
    steps: Vec<MemberStep>,
    #[arbitrary(default)]
    shapes: Vec<ValueShape>,
}

/// One action of a hostile member. The number selects the target of a request.
///
/// The requests that reach an application's handlers have variants of their own, which makes them
/// more frequent.
#[derive(Arbitrary, Clone, Debug)]
enum MemberStep {
    Publish(u8, ValueSeed, api::Publish),
    Put(u8, ValueSeed, api::Put),
    Append(u8, ValueSeed, api::Append),
    Increment(u8, api::Increment),
    Send(u8, ValueSeed, api::SendMessage),
    Call(u8, ValueSeed, api::Call),
    Request(u8, Request),
    /// Sends these bytes as one encrypted message on the link.
    Message(Vec<u8>),
    Wait {
        ms: u16,
    },
    Restart,
}

impl HostileMember {
    /// Returns a member with up to 32 pseudo-random steps, for a test without a fuzzer.
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        let mut random = Random::derive(blake3::hash(&seed.to_be_bytes()).as_bytes(), "member");
        let step = || {
            let mut bytes = [0; 512];
            random.fill(&mut bytes);
            MemberStep::arbitrary(&mut Unstructured::new(&bytes)).ok()
        };
        // A malformed message closes the link, and keeps later values from the application. Only
        // one seed in four therefore sends any.
        let is_wanted =
            |step: &MemberStep| seed % 4 == 3 || !matches!(step, MemberStep::Message(_));
        let steps = core::iter::repeat_with(step).take(MAX_STEPS).flatten();
        Self {
            steps: steps.filter(is_wanted).collect(),
            shapes: Vec::new(),
        }
    }

    /// Lets the member also send arbitrary values of the type `T`, and variations of them. Call it
    /// once for each type that the application receives.
    #[must_use]
    pub fn with_type<T: for<'a> Arbitrary<'a> + Serialize>(mut self) -> Self {
        self.shapes.push(ValueShape::of_type::<T>());
        self
    }

    /// Lets the member also send `sample` and variations of it: with other texts and numbers, with
    /// longer and shorter lists, and without some fields. Give one for each variant of an enum.
    ///
    /// # Panics
    ///
    /// Panics if JSON cannot represent the sample.
    #[must_use]
    pub fn with_sample(mut self, sample: &(impl Serialize + ?Sized)) -> Self {
        let sample = serde_json::to_value(sample).expect("the sample has a JSON form");
        self.shapes.push(ValueShape::Sample(sample));
        self
    }

    /// Runs `application` on a bot that shares a fixed community with this member, and reports
    /// what has reached it.
    ///
    /// `application` is started as by [`Sim::on_start`]. It may return once it has registered its
    /// handlers, or run forever.
    ///
    /// # Panics
    ///
    /// Panics with the text of the [`SimFailure`] if [`try_run_against`](Self::try_run_against)
    /// would return one.
    pub fn run_against<F>(&self, application: impl FnOnce(Bot) -> F) -> Deliveries
    where
        F: Future<Output = Result<(), Error>> + 'static,
    {
        self.try_run_against(application)
            .unwrap_or_else(|failure| panic!("{failure}"))
    }

    /// Like [`run_against`](Self::run_against), but returns a failure.
    ///
    /// # Errors
    ///
    /// Returns an error if the application or one of its handlers panics, if the application
    /// returns an error, or if its bot violates an [`Invariant`](crate::sim::Invariant) or no
    /// longer responds.
    pub fn try_run_against<F>(
        &self,
        application: impl FnOnce(Bot) -> F,
    ) -> Result<Deliveries, SimFailure>
    where
        F: Future<Output = Result<(), Error>> + 'static,
    {
        let sent = RefCell::new(Vec::new());
        let (observer, mut decodings) = unbounded();
        self.attack(application, &sent, observer)?;

        let sent = sent.into_inner();
        let mut deliveries = Deliveries {
            sent: sent.len() as u64,
            ..Deliveries::default()
        };
        // The application also decodes its own values, so count only those that the member has
        // sent.
        let sent: BTreeSet<Json> = sent.into_iter().map(Json::normalised).collect();
        while let Ok(decoding) = decodings.try_recv() {
            if sent.contains(&decoding.value.normalised()) {
                let counts = deliveries.by_type.entry(decoding.type_name).or_default();
                counts.accepted += u64::from(decoding.is_accepted);
                counts.rejected += u64::from(!decoding.is_accepted);
            }
        }
        Ok(deliveries)
    }

    /// Performs the steps, and adds the values that the member sends to `sent`. `observer` is told
    /// of each value that the application decodes or fails to decode.
    fn attack<F>(
        &self,
        application: impl FnOnce(Bot) -> F,
        sent: &RefCell<Vec<Json>>,
        observer: UnboundedSender<Decoding>,
    ) -> Result<(), SimFailure>
    where
        F: Future<Output = Result<(), Error>> + 'static,
    {
        // The seed is fixed, so that the run depends only on the steps and the application.
        Sim::try_run(0, async |sim| {
            let [victim, mut member] = sim.fixed_community([VICTIM, "attacker"]).await;
            // The invariants must hold at the victim, but not at a member that breaks the protocol.
            sim.distrust(&member);
            // The targets are learned from the victim's requests. Give its application time to make
            // the first ones, so that the first step has something to aim at.
            let targets = RequestTargets::observe(&sim);
            sim.launch(&victim, application(victim.observed_by(observer)));
            sim.sleep(STEP_INTERVAL).await;

            // Dropping a request or subscription would cancel it, so all are kept in `open`. They
            // are sent with `subscribe`, which accepts any request.
            let mut open = Vec::new();
            for step in self.steps.iter().take(MAX_STEPS).cloned() {
                let mut submit = |selector, request: Request| {
                    open.push(member.subscribe(targets.aim(&request, selector, VICTIM)));
                };
                // If the test has given shapes of the application's types, most values are replaced
                // by one of those, so that the application can decode them.
                let shape = |seed: ValueSeed, value: &mut Json| {
                    if let Some(shaped) = seed.value(&self.shapes) {
                        *value = shaped;
                    }
                    sent.borrow_mut().push(value.clone());
                };

                match step {
                    MemberStep::Publish(selector, seed, mut request) => {
                        shape(seed, &mut request.body);
                        submit(selector, request.into());
                    }
                    MemberStep::Put(selector, seed, mut request) => {
                        shape(seed, &mut request.value);
                        submit(selector, request.into());
                    }
                    MemberStep::Append(selector, seed, mut request) => {
                        shape(seed, &mut request.value);
                        submit(selector, request.into());
                    }
                    MemberStep::Increment(selector, request) => submit(selector, request.into()),
                    MemberStep::Send(selector, seed, mut request) => {
                        shape(seed, &mut request.body);
                        submit(selector, request.into());
                    }
                    MemberStep::Call(selector, seed, mut request) => {
                        shape(seed, &mut request.arguments);
                        submit(selector, request.into());
                    }
                    MemberStep::Request(selector, request) => submit(selector, request),
                    MemberStep::Message(bytes) if sim.is_running(&member) => {
                        // No request sends raw bytes, so reach into the node of the member, which
                        // is bot 1.
                        sim.with_network(|net| {
                            let now = net.local_time(1);
                            let node = net.hosts[1].node_mut().expect("the bot is running");
                            node.send_unchecked(now, bytes.into());
                            net.drain(1);
                        })
                    }
                    MemberStep::Wait { ms } => sim.sleep(Duration::from_millis(ms.into())).await,
                    // A member that an earlier request has stopped cannot send, and restarts
                    // instead.
                    MemberStep::Message(_) | MemberStep::Restart => {
                        member = sim.restart(&member).await;
                    }
                }
                sim.sleep(STEP_INTERVAL).await;
            }

            // Give the last steps two more seconds to take effect, and check that the victim still
            // responds.
            sim.sleep(8 * STEP_INTERVAL).await;
            // The application may have stopped its bot on purpose.
            if let Err(error) = victim.status().await {
                assert!(
                    error.kind == ErrorKind::Stopped,
                    "the bot does not respond: {error:?}"
                );
            }
        })
    }
}
