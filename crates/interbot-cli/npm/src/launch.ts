/** Waits for the data of a bot that `open` has started. */

import type { Api } from "./api.js";
import { TimeoutError } from "./errors.js";

/** How long a returning member tries to reach another one before it uses the data that it has. */
const FIRST_LINK_TIMEOUT_MS = 2_000;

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
