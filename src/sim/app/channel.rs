//! Playing a script as in a chat channel, where every bot hears every line.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::rc::Rc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::Serialize;

use super::{PlayedOperation, Script, Sim};
use crate::client::Bot;
use crate::crypto::Random;
use crate::time::Instant;

impl Sim {
    /// Like [`play`](Self::play), but every running bot hears each operation, as all bots in a chat
    /// channel hear each line. The bot of its step is restarted first if it is down.
    ///
    /// Each bot calls `handler` after a lag of its own, and in the order of the script. The lags
    /// follow from the seed and are at most `max_lag`. Most are much shorter, so the bots also
    /// race. A bot that stops or crashes during its lag misses the operation.
    ///
    /// Returns a list for each operation, with an item for each bot that was running at its step.
    /// The repository's `examples/notes` has a complete property test.
    ///
    /// # Panics
    ///
    /// Panics if the simulation has no bots.
    pub async fn play_in_channel<Op, F>(
        &self,
        script: &Script<Op>,
        max_lag: Duration,
        handler: impl Fn(Bot, Op) -> F + 'static,
    ) -> Vec<Vec<PlayedOperation<Op, F::Output>>>
    where
        Op: Clone + fmt::Debug + Serialize + 'static,
        F: Future<Output: fmt::Debug> + 'static,
    {
        let handler = Rc::new(handler);
        let seed = self.world().net.seed();
        // Each distinct operation has its own generator, so that it keeps its lags when shrinking
        // deletes other steps.
        let mut generators = BTreeMap::new();
        // When each bot hears its latest operation.
        let mut heard_at = alloc::vec![Instant::ZERO; self.bots().len()];

        let start = |_, operation: &Op| {
            let random = generators
                .entry(format!("lags {seed} {operation:?}"))
                .or_insert_with_key(|purpose| Random::derive(&[0; 32], purpose));

            let mut runs = Vec::new();
            for (bot, heard_at) in self.bots().into_iter().zip(&mut heard_at) {
                let lag = draw_lag(random, max_lag);
                if !self.is_running(&bot) {
                    continue;
                }
                *heard_at = (self.now() + lag).max(*heard_at);

                let deadline = *heard_at;
                let sim = self.clone();
                let handler = Rc::clone(&handler);
                let operation = operation.clone();
                runs.push((bot.clone(), async move {
                    sim.sleep(deadline.since(sim.now())).await;
                    if !sim.is_running(&bot) {
                        // Unlike a crash, an orderly stop cancels tasks only at the next start.
                        core::future::pending::<()>().await;
                    }
                    sim.note(&bot, format!("hears {operation:?}"));
                    handler(bot, operation).await
                }));
            }
            runs
        };
        self.play_with(script, max_lag, start).await
    }
}

/// Draws a lag of up to `max_lag`, or up to a half, a quarter and so on to 1/128 of it. Uniform
/// lags of some seconds would hardly ever make two bots act within one round trip.
fn draw_lag(random: &mut Random, max_lag: Duration) -> Duration {
    let bound = max_lag.as_millis() >> random.below(8);
    Duration::from_millis(random.below(u64::try_from(bound).unwrap_or(u64::MAX)))
}
