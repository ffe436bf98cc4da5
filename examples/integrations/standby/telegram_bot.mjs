// A grammY bot with a standby: of all its copies, one polls Telegram. See README.md.

import { Bot } from "grammy";
import { open } from "interbot";

const { INVITATION, TELEGRAM_API, TELEGRAM_TOKEN } = process.env;
const telegram = new Bot(TELEGRAM_TOKEN, { client: { apiRoot: TELEGRAM_API } });
const bot = await open("state", { invitation: INVITATION });

telegram.command("praise", async (context) => {
  const thing = context.match.toLowerCase();
  if (!thing) return;
  const total = await bot.counter("karma").add(`${context.chat.id} ${thing}`, 1);
  await context.reply(`The karma of ${thing} is ${total}.`);
});

// By default, an error in a handler ends the polling.
telegram.catch((error) => console.error(error.message));

await bot.hold("telegram", async ({ signal }) => {
  signal.onabort = () => telegram.stop().catch((error) => console.error(error.message));
  await telegram.start();
});
