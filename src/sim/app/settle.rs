//! Waiting until simulated bots have converged.

use core::time::Duration;

use super::Sim;

/// The bots must converge within this time. It exceeds the longest delay between two dials.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1800);
/// The time after which convergence is checked again, so that messages in flight, and the
/// applications' reactions to them, are taken into account.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);

impl Sim {
    /// Waits until the running members that can reach each other have converged: they are
    /// connected, have the same ledger and the same data, have no write, post or vote under way,
    /// and satisfy the other liveness [`Invariant`](crate::sim::Invariant)s.
    ///
    /// A bot otherwise takes up to 30 s to store other members' entries. This makes it store them
    /// now, so to test their loss, let it crash without settling.
    ///
    /// During a partition, each side settles by itself. Suspended bots are ignored.
    ///
    /// If this takes more than 30 minutes of virtual time, the simulation fails with what is
    /// missing.
    pub async fn settle(&self) {
        let deadline = self.now() + SETTLE_TIMEOUT;
        loop {
            let is_settled = || self.world().net.check_settled().is_ok();
            self.wait_until(deadline.since(self.now()), is_settled)
                .await;

            // Make the bots store what they have postponed, and let messages in flight arrive. Only
            // a state that is still settled after that counts.
            self.world().net.flush();
            self.sleep(CONFIRMATION_DELAY).await;

            let world = &mut *self.world();
            match world.net.check_settled() {
                Ok(()) => return world.net.on_settled(),
                Err(_) if world.net.now() < deadline => {}
                Err(mut violation) => {
                    violation.message += "; not settled after 30 minutes";
                    world.report(violation);
                    break;
                }
            }
        }

        // The test must not continue. The main loop sees the violation, and ends the run.
        core::future::pending().await
    }
}
