// Takes the benchmark's steps through the Node.js package.
//
// The class `Runner` in `interfaces.py` describes the arguments, the input and the output.

import { createInterface } from "node:readline";
import { connect } from "../../crates/interbot-cli/npm/dist/index.js";

const [directory, config] = process.argv.slice(2);
const { network, nick, ...settings } = JSON.parse(config);
const bot = await connect(directory);
const chat = await bot.chat(network, nick, settings);
const events = chat[Symbol.asyncIterator]();
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

/** @returns {Promise<string | undefined>} */
async function nextLine() {
  console.log();
  return (await lines.next()).value;
}

/** @param {{ method: string, params: object }} request */
async function allPages({ method, params }) {
  const name = method.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  const request = Reflect.get(bot.api, name).bind(bot.api);
  const pages = [await request(params)];
  while (!("limit" in params) && pages.at(-1)?.next) {
    pages.push(await request({ ...params, cursor: pages.at(-1).next }));
  }
  return pages;
}

/** @param {Record<string, any>} step */
async function take(step) {
  if (step.request) return allPages(step.request);
  if (step.channel) return chat.updateChannel(step.channel);

  await chat.receive(step.message);
  for (;;) {
    const { done, value: event } = await events.next();
    if (done) throw new Error("the session has ended");
    if (event.type === "say") return event.text;
  }
}

for (let line; (line = await nextLine());) {
  const steps = JSON.parse(line);
  await nextLine();
  const outcomes = [];
  for (const step of steps) outcomes.push(await take(step));
  await nextLine();
  for (const outcome of outcomes) console.log(JSON.stringify(outcome ?? null));
}
await bot.close();
