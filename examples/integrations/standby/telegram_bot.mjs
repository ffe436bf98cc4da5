// A grammY bot with a standby: of all its copies, one polls Telegram. See README.md.

import { setTimeout as sleep } from "node:timers/promises";
import { Bot, HttpError } from "grammy";
import { open } from "interbot";

const RETRY_DELAY_MS = 10_000;
const POLL_SECONDS = 10;

const { INVITATION, TELEGRAM_API, TELEGRAM_TOKEN } = process.env;
const telegram = new Bot(TELEGRAM_TOKEN, { client: { apiRoot: TELEGRAM_API } });
const bot = await open("state", { invitation: INVITATION });

telegram.command("praise", async (context) => {
  const thing = context.match.toLowerCase();
  if (!thing) return;
  const total = await bot.counter("karma").add(`${context.chat.id} ${thing}`, 1);
  await context.reply(`The karma of ${thing} is ${total}.`);
});

// The first update that this copy has not handled.
let offset = 0;

// Polls until Telegram is unreachable. `telegram.start()` would keep the hold and try again.
async function poll({ signal }) {
  // By default, a request on a dead connection would keep the hold for 500 seconds. grammY's option
  // `timeoutSeconds` would also end a handler's uploads.
  const limit = () => AbortSignal.any([signal, AbortSignal.timeout((POLL_SECONDS + 5) * 1000)]);
  try {
    telegram.botInfo = await telegram.api.getMe(limit());
    await telegram.api.deleteWebhook({}, limit());
    while (true) {
      // Without a list, Telegram would keep the one that an earlier program has set for this token.
      const request = { offset, timeout: POLL_SECONDS, allowed_updates: [] };
      const updates = await telegram.api.getUpdates(request, limit());
      for (const update of updates) {
        offset = update.update_id + 1;
        await telegram.handleUpdate(update).catch((error) => console.error(error.message));
      }
    }
  } catch (error) {
    const isOutage = error instanceof HttpError || error.error_code >= 500;
    if (!isOutage) throw error;
    if (!signal.aborted) console.error(`Telegram is unreachable: ${error.message}`);
  }
}

while (true) {
  await bot.hold("telegram", poll);
  await sleep(RETRY_DELAY_MS);
}
