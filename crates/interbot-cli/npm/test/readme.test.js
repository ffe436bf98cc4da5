// Runs each example in the package's README beside a second bot.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { first, openBot, temporaryDirectory } from "./support.js";

const README = readFileSync(new URL("../README.md", import.meta.url), "utf8");
const EXAMPLES = Array.from(README.matchAll(/```js\s(.*?)```/gs), (match) => match[1]);
const [CHAT, ONCE, JOINING, ...UNTESTED] = EXAMPLES;
assert.deepEqual(UNTESTED, []);

/** Returns the lines that an example prints. */
function start(t, example, { cwd = temporaryDirectory(), args = [] } = {}) {
  const code = example
    .replace('"interbot"', JSON.stringify(new URL("../dist/index.js", import.meta.url)))
    .replace("0.0.0.0:7700", "127.0.0.1:0");
  writeFileSync(join(cwd, "example.mjs"), code);

  const child = spawn(process.execPath, ["example.mjs", ...args], { cwd });
  child.stderr.pipe(process.stderr);
  // The example's bot shares standard error, so this also waits for that.
  const closed = once(child, "close");
  t.after(async () => {
    child.kill();
    await closed;
  });
  return createInterface(child.stdout)[Symbol.asyncIterator]();
}

async function checkJoiningExample(lines, eggbot) {
  assert.match(await first(lines), /^teabot tea .*hot/);
  assert.equal(await eggbot.call("weather", "Rome", { on: "teabot" }), "rain in Rome");

  await eggbot.map("facts").put("toast", "warm");
  assert.equal(await first(lines), "eggbot toast warm");
}

test("the chat example answers, and shares its quote", async (t) => {
  const eggbot = await openBot(t, "eggbot");
  const cwd = temporaryDirectory();
  const options = { dataDir: join(cwd, "state"), invitation: await eggbot.invite() };
  await (await openBot(t, "teabot", options)).close();
  const quotes = eggbot.map("quotes").watch();

  const lines = start(t, CHAT, { cwd });
  const answers = (await first(lines)) + (await first(lines));
  assert.match(answers, /tea = hot/);
  assert.match(answers, /Added quote/);
  assert.equal((await first(quotes)).author.name, "teabot");
});

test("the example that says a line once records it for the other bots", async (t) => {
  const eggbot = await openBot(t, "eggbot");
  const cwd = temporaryDirectory();
  const options = { dataDir: join(cwd, "state"), invitation: await eggbot.invite() };
  await (await openBot(t, "teabot", options)).close();
  const markers = eggbot.map("chat-said").watch();

  assert.equal(await first(start(t, ONCE, { cwd })), "PRIVMSG #tea :\u200bVersion 1.0 is out.");
  await first(markers);
  const chat = await eggbot.chat("libera", "eggbot", { ping: true });
  assert.equal(await chat.sayOnce("#tea", "release 1.0", "again"), true);
});

test("the joining example serves the bot that it invites", async (t) => {
  const lines = start(t, JOINING);
  await checkJoiningExample(lines, await openBot(t, "eggbot", { invitation: await first(lines) }));
});

test("the joining example serves the bot that has invited it", async (t) => {
  const eggbot = await openBot(t, "eggbot");
  const lines = start(t, JOINING, { args: [await eggbot.invite()] });
  assert.match(await first(lines), /^ibot1/);
  await checkJoiningExample(lines, eggbot);
});
