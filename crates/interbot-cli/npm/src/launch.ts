/** Starts the bot for `open`: in the right community, and with its data. */

import { setTimeout as sleep } from "node:timers/promises";
import type { Api } from "./api.js";
import { Connection } from "./connection.js";
import { StoppedError, TimeoutError, WrongCommunityError } from "./errors.js";
import type { Transport } from "./transport.js";

/** How long a returning member tries to reach another one before it uses the data that it has. */
const FIRST_LINK_TIMEOUT_MS = 2_000;
/** The time between the checks for the failure of a migration, for which there is no event. */
const MIGRATION_POLL_INTERVAL_MS = 500;

/** Moves the bot behind `transport` to the invitation's community, and waits for its exit. */
export async function migrate(transport: Transport, invitation: string): Promise<void> {
  const connection = new Connection(transport);
  try {
    await connection.started;
    await connection.send("migrate", { invitation }).response;
    for (;;) {
      const report = await connection.send("migration_report", {}).response;
      if (report) throw new WrongCommunityError(String(report), "pass a new invitation, or none");
      await sleep(MIGRATION_POLL_INTERVAL_MS);
    }
  } catch (error) {
    if (!(error instanceof StoppedError)) throw error;
    // After its admission the bot stops, and the program exits when it has moved the data.
    await connection.closed;
  } finally {
    await connection.close();
  }
}

/** Waits until the bot is ready, or is a returning member that reaches no other. */
export async function waitForData(api: Api): Promise<void> {
  const isReturning = (await api.status()).is_member;
  for (;;) {
    try {
      await api.ready({ timeout_ms: isReturning ? FIRST_LINK_TIMEOUT_MS : undefined });
      return;
    } catch (error) {
      if (!(error instanceof TimeoutError)) throw error;
    }
    const status = await api.status();
    if (status.is_member && status.links === 0) return;
  }
}
