// A grammY bot with a standby: of all its copies, one polls Telegram. See README.md.

import { setTimeout as sleep } from "node:timers/promises";
import { Bot, HttpError } from "grammy";
import { open } from "interbot";

const RETRY_DELAY_MS = 10_000;
const POLL_SECONDS = 10;

const { INVITATION, TELEGRAM_API, TELEGRAM_TOKEN } = process.env;
// By default, a request on a dead connection would keep the hold for 500 seconds.
const client = { apiRoot: TELEGRAM_API, timeoutSeconds: POLL_SECONDS + 5 };
const telegram = new Bot(TELEGRAM_TOKEN, { client });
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
  try {
    telegram.botInfo = await telegram.api.getMe(signal);
    await telegram.api.deleteWebhook({}, signal);
    while (true) {
      const updates = await telegram.api.getUpdates({ offset, timeout: POLL_SECONDS }, signal);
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
