import assert from "node:assert/strict";
import { renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import * as interbot from "../dist/index.js";
import { collect, first, openBot, temporaryDirectory } from "./support.js";

const AN_HOUR_MS = 3_600_000;

test("a map round-trips values and reports changes", async (t) => {
  const facts = (await openBot(t, "ann")).map("facts");
  const changes = facts.watch("t");
  const long = "\u2028\u{1f375}".repeat(9_000);
  await facts.put("coffee", long);
  await facts.put("tea", { text: "hot" }, { ttlMs: AN_HOUR_MS });
  assert.equal(await facts.get("coffee"), long);
  const { author, entry } = await first(changes);
  assert.deepEqual([author.name, entry.value], ["ann", { text: "hot" }]);
  assert.equal(await facts.delete("tea"), true);
  assert.equal((await first(changes)).entry, null);
  assert.equal(await facts.get("tea"), undefined);
});

test("a bulk write and a scan span several requests", async (t) => {
  const numbers = (await openBot(t, "ann")).map("numbers");
  const entries = Array.from({ length: 1_001 }, (_, n) => [String(n).padStart(4, "0"), n]);
  const { written, rejected } = await numbers.putMany([...entries, ["", 0]]);
  assert.deepEqual([written, rejected.length], [1_001, 1]);
  const scanned = (await collect(numbers.scan())).map(({ key, value }) => [key, value]);
  assert.deepEqual(scanned, entries);
});

test("a bulk write that skips existing keys is older than every other write", async (t) => {
  const notes = (await openBot(t, "ann")).map("notes");
  await notes.putMany([["milk", 1]], { mode: "skip_existing" });
  await notes.putMany([["tea", 1]]);
  const isOldest = (await collect(notes.scan())).map((entry) => entry.written_at === 0);
  assert.deepEqual(isOldest, [true, false]);
});

test("a failure rejects with the class of its kind", async (t) => {
  const bot = await openBot(t, "ann");
  const facts = bot.map("facts");
  await assert.rejects(facts.put("k", "x".repeat(10_000_000)), interbot.TooLargeError);
  await assert.rejects(facts.put("k", "cut here \ud83d"), interbot.InvalidArgumentError);
  await assert.rejects(facts.put("k", NaN), interbot.InvalidArgumentError);
  await assert.rejects(bot.map("Not Valid").watch().next(), interbot.InvalidArgumentError);
  await assert.rejects(bot.call("uptime"), {
    name: "UnknownCommandError",
    kind: "unknown_command",
  });
  await assert.rejects(openBot(t, "bob", { create: false }), interbot.NoCommunityError);
  await assert.rejects(interbot.connect(temporaryDirectory()), interbot.StoppedError);
  const signal = AbortSignal.timeout(10);
  const sleep = bot.api.sleep({ duration_ms: AN_HOUR_MS }, { signal });
  await assert.rejects(sleep, interbot.CancelledError);
});

test("the proxy outlasts a restart", async (t) => {
  // Only the option takes precedence over this file.
  const config = join(temporaryDirectory(), "other.toml");
  writeFileSync(config, 'proxy = "socks5://127.0.0.1:2"');
  const bot = await openBot(t, "ann", { proxy: "socks5://a:secret@127.0.0.1:1", config });
  const pending = bot.api.sleep({ duration_ms: AN_HOUR_MS });
  assert.equal((await bot.api.checkReachability()).proxy, "socks5://127.0.0.1:1");
  process.kill(bot.pid, "SIGKILL");
  await assert.rejects(pending, interbot.StoppedError);
  assert.equal((await bot.api.checkReachability()).proxy, "socks5://127.0.0.1:1");
});

test("an empty proxy and relays beside a proxy are refused", async (t) => {
  await assert.rejects(openBot(t, "ann", { proxy: "" }), interbot.InvalidArgumentError);
  for (const [options, expected] of [
    [{ relay: ["iroh://a.example"] }, /--relay needs iroh/],
    [{ serveRelay: "127.0.0.1:0" }, /--serve-relay needs iroh/],
    [{ publicRelays: true }, /--public-relays needs iroh/],
  ]) {
    const proxy = "socks5://127.0.0.1:1";
    await assert.rejects(openBot(t, "ann", { proxy, ...options }), expected);
  }
});

test("two members exchange posts, messages and calls", async (t) => {
  const ann = await openBot(t, "ann");
  const bob = await openBot(t, "bob", { invitation: await ann.invite("learner") });
  const posts = bob.topic("news.*").subscribe();
  await posts.opened;
  await ann.topic("news.tea").publish([1, 2]);
  assert.deepEqual((await first(posts)).body, [1, 2]);

  await bob.send(ann, "secret");
  const message = await first(ann.inbox());
  assert.deepEqual([message.from.id, message.body], [bob.id, "secret"]);
  await ann.acknowledge(message);

  await ann.register("shout", (caller, text) => `${caller.name}: ${text.toUpperCase()}`);
  await ann.register("private", () => null, { allow: ["ann"] });
  assert.equal(await bob.call("shout", "hi", { on: "ann" }), "bob: HI");
  assert.equal((await collect(bob.callAll("shout", "all")))[0].result, "bob: ALL");
  await assert.rejects(bob.call("shout", 1, { on: "ann" }), interbot.CommandFailedError);
  await assert.rejects(bob.call("private", null, { on: "ann" }), interbot.PermissionDeniedError);
});

test("a claim passes on after an exception but not after completion", async (t) => {
  const bot = await openBot(t, "ann");
  const claim = (task) => bot.claim("#tea", "1", task);
  await assert.rejects(claim(assert.fail));
  const winner = { id: bot.id, name: "ann" };
  assert.deepEqual(await claim(({ signal }) => signal.throwIfAborted()), { is_won: true, winner });
  assert.deepEqual(await claim(assert.fail), { is_won: false, winner });
});

test("a killed child is restarted with the registrations of all clients", async (t) => {
  const [dataDir, gaps] = [temporaryDirectory(), []];
  const bot = await openBot(t, "ann", { dataDir });
  const other = await interbot.connect(dataDir, { onWarning() {} });
  const changes = bot.counter("karma").watch("", { onGap: (gap) => gaps.push(gap) });
  await bot.register("echo", (_, text) => text);
  await other.register("thank", (_, key) => other.counter("karma").add(key));

  const pending = [bot, other].map(({ api }) => api.sleep({ duration_ms: AN_HOUR_MS }));
  process.kill(bot.pid, "SIGKILL");
  await Promise.all(pending.map((request) => assert.rejects(request, interbot.StoppedError)));
  assert.equal(await other.call("thank", "tea"), 1);
  await other.close();
  assert.equal(await bot.call("echo", "again"), "again");
  assert.equal((await first(changes)).total, 1);
  assert.deepEqual(gaps, [{ type: "lagged", count: 0 }]);
});

test("closing ends the attempts to restart a child", async (t) => {
  const dataDir = temporaryDirectory();
  const bot = await openBot(t, "ann", { dataDir });
  const pending = bot.api.sleep({ duration_ms: AN_HOUR_MS });
  renameSync(dataDir, `${dataDir}-unmounted`);
  process.kill(bot.pid, "SIGKILL");
  await assert.rejects(pending, interbot.StoppedError);
  await Promise.all([assert.rejects(bot.status(), interbot.StoppedError), bot.close()]);
});

test("a child that was told to stop stays stopped", async (t) => {
  const bot = await openBot(t, "ann");
  const changes = bot.map("facts").watch();
  await bot.api.stop();
  await bot.waitClosed();
  assert.deepEqual(await collect(changes), []);
  await assert.rejects(bot.status(), interbot.StoppedError);
});
