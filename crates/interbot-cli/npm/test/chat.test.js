import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { InvalidArgumentError } from "../dist/index.js";
import { first, openBot } from "./support.js";

const limits = { line_interval_ms: 0, ban_threshold: 1 };
const line = (text, nick = "eve") => ({ channel: "#tea", nick, text });

test("one of two bots answers each repetition of a line, and neither answers the other", async (t) => {
  const ann = await openBot(t, "ann");
  const bob = await openBot(t, "bob", { invitation: await ann.invite("learner") });
  const chats = [await ann.chat("n", "ann", { limits }), await bob.chat("n", "bob", { limits })];
  while ((await ann.perAuthor("chat-nicks").len()) < 2) await sleep(50);

  let [runs, failures] = [0, 1];
  const handler = () => (failures-- > 0 ? Promise.reject(new Error("planted")) : `run ${++runs}`);
  const answer = (chat) => chat.answer(line("hello"), handler).catch((error) => error.message);
  assert.deepEqual((await Promise.all(chats.map(answer))).sort(), ["planted", true]);
  assert.deepEqual((await Promise.all(chats.map(answer))).sort(), [false, true]);
  assert.equal(await chats[0].answer(line("hello", "bob"), handler), false);
  assert.equal(runs, 2);
});

test("handlers precede the built-in commands, which share data with the methods", async (t) => {
  const bot = await openBot(t, "ann");
  const chat = await bot.chat("n", "ann", { limits, separate_channels: ["#tea"] });
  const events = chat[Symbol.asyncIterator]();
  const ask = async (text) =>
    (await chat.receive(line(text))) && (await first(events)).text.replaceAll("\u200b", "");
  chat.on(/!what (tea|milk)/g, (message, key) => `${message.nick} wants ${key}`);
  chat.on("!ping", () => "pong");
  await chat.learn("teapot", "brown", { channel: "#tea" });
  assert.equal(await ask("!what tea"), "eve wants tea");
  assert.equal(await ask("!ping"), "pong");
  assert.equal(await ask("!what teapot"), "teapot = brown");
  assert.equal(await ask("good morning"), false);
  await ask("oolong++");
  assert.equal(await chat.karma("oolong", { channel: "#tea", add: 2 }), 3);
  assert.deepEqual([await chat.karma("oolong"), await chat.fact("teapot")], [0, null]);
});

test("settings and channels survive a restart", async (t) => {
  const bot = await openBot(t, "ann");
  const chat = await bot.chat("n", "ann", { limits });
  await chat.configure({ hostmask: "ann!tea@bots.example" });
  await assert.rejects(chat.configure({ limits: { line_burst: 0 } }), InvalidArgumentError);
  // Neither a refused channel nor a refused change of a channel displaces what was accepted.
  const refuse = (name) =>
    assert.rejects(chat.updateChannel({ name, max_bans: "100" }), InvalidArgumentError);
  await Promise.all([refuse("#bad"), refuse("#bad")]);
  await chat.updateChannel({ name: "#tea", apply_bans: true });
  await refuse("#tea");
  await chat.ban({ mask: "*!*@spam.example", reason: "spam" });
  // A session sets the ban only if it knows the channel and the bot's hostmask.
  let bans = 0;
  for await (const event of chat) {
    if (event.type !== "ban") continue;
    if (++bans === 2) break;
    process.kill(bot.pid, "SIGKILL");
  }
  assert.equal(bans, 2);
});

test("a line is not said after a refusal, a crash or a disconnection", async (t) => {
  const bot = await openBot(t, "ann");
  const chat = await bot.chat("n", "ann", { limits });
  const say = () => chat.sayOnce("#tea", "key", "tea");
  await assert.rejects(say(), InvalidArgumentError);
  await chat.configure({ ping: true });

  const failures = [() => chat.handleRefusal("#tea"), () => process.kill(bot.pid, "SIGKILL")];
  let lines = 0;
  const serve = async () => {
    for await (const event of chat) {
      if (event.type === "ping") await chat.handlePong(event.token);
      if (event.type !== "say") continue;
      await chat.handleSent(event.receipt);
      await failures[lines++]?.();
    }
  };
  const serving = serve();
  for (const _ of failures) {
    await chat.handleJoin("#tea");
    assert.equal(await say(), false);
  }

  // The restarted program learns of the channel by itself.
  while (!(await say())) await sleep(50);
  assert.equal(lines, 3);
  await chat.handleDisconnection();
  assert.deepEqual([await say(), await chat.sayOnce("#tea", "other", "milk")], [true, false]);
  await chat.catchUp();
  chat.close();
  await serving;
});
