//! A harness that lets a fuzzer act as a member of a community.

use alloc::vec::Vec;
use core::time::Duration;

use arbitrary::Arbitrary;

use super::targets::RequestTargets;
use crate::api::{self, Error, ErrorKind, Request};
use crate::client::Bot;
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
/// # Examples
///
/// The body of a target for `cargo fuzz`, in `fuzz_target!(|member: HostileMember| ...)`:
///
/// ```
/// use interbot::prelude::*;
/// use interbot::sim::HostileMember;
///
/// const HALVE: Command<u32, u32> = Command::new("halve");
///
/// async fn application(bot: Bot) -> Result<(), Error> {
///     bot.register(HALVE, async |_caller, number| Ok(number / 2)).await
/// }
///
/// # let bytes = arbitrary::Unstructured::new(&[7; 200]);
/// # let member: HostileMember = arbitrary::Arbitrary::arbitrary_take_rest(bytes).unwrap();
/// member.run_against(application);
/// ```
#[derive(Arbitrary, Clone, Debug)]
pub struct HostileMember {
    steps: Vec<MemberStep>,
}

/// One action of a hostile member. The number selects the target of a request.
///
/// The requests that reach an application's handlers have variants of their own, which makes them
/// more frequent.
#[derive(Arbitrary, Clone, Debug)]
enum MemberStep {
    Publish(u8, api::Publish),
    Put(u8, api::Put),
    Increment(u8, api::Increment),
    Send(u8, api::SendMessage),
    Call(u8, api::Call),
    Request(u8, Request),
    /// Sends these bytes as one encrypted message on the link.
    Message(Vec<u8>),
    Wait {
        ms: u16,
    },
    Restart,
}

impl HostileMember {
    /// Runs `application` on a bot that shares a fixed community with this member.
    ///
    /// `application` is started as by [`Sim::on_start`]. It may return once it has registered its
    /// handlers, or run forever.
    ///
    /// # Panics
    ///
    /// Panics with the text of the [`SimFailure`] if [`try_run_against`](Self::try_run_against)
    /// would return one.
    pub fn run_against<F>(&self, application: impl FnOnce(Bot) -> F)
    where
        F: Future<Output = Result<(), Error>> + 'static,
    {
        if let Err(failure) = self.try_run_against(application) {
            panic!("{failure}");
        }
    }

    /// Like [`run_against`](Self::run_against), but returns a failure.
    ///
    /// # Errors
    ///
    /// Returns an error if the application or one of its handlers panics, if the application
    /// returns an error, or if its bot violates an [`Invariant`](crate::sim::Invariant) or no
    /// longer responds.
    pub fn try_run_against<F>(&self, application: impl FnOnce(Bot) -> F) -> Result<(), SimFailure>
    where
        F: Future<Output = Result<(), Error>> + 'static,
    {
        Sim::try_run(0, async |sim| {
            let [victim, mut member] = sim.fixed_community([VICTIM, "attacker"]).await;
            sim.distrust(&member);
            let targets = RequestTargets::observe(&sim);
            sim.launch(&victim, application(victim.clone()));
            sim.sleep(STEP_INTERVAL).await;

            // Dropping a request or subscription would cancel it.
            let mut open = Vec::new();
            for step in self.steps.iter().take(MAX_STEPS).cloned() {
                let mut submit = |selector, request: Request| {
                    open.push(member.subscribe(targets.aim(&request, selector, VICTIM)));
                };
                match step {
                    MemberStep::Publish(selector, request) => submit(selector, request.into()),
                    MemberStep::Put(selector, request) => submit(selector, request.into()),
                    MemberStep::Increment(selector, request) => submit(selector, request.into()),
                    MemberStep::Send(selector, request) => submit(selector, request.into()),
                    MemberStep::Call(selector, request) => submit(selector, request.into()),
                    MemberStep::Request(selector, request) => submit(selector, request),
                    MemberStep::Message(bytes) if sim.is_running(&member) => {
                        sim.with_network(|net| {
                            let now = net.local_time(1);
                            let node = net.hosts[1].node_mut().expect("the bot is running");
                            node.send_unchecked(now, bytes.into());
                            net.drain(1);
                        })
                    }
                    MemberStep::Wait { ms } => sim.sleep(Duration::from_millis(ms.into())).await,
                    MemberStep::Message(_) | MemberStep::Restart => {
                        member = sim.restart(&member).await;
                    }
                }
                sim.sleep(STEP_INTERVAL).await;
            }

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
