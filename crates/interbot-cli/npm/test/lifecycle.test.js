// Starting, signalling and restarting a bot and its application.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import * as interbot from "../dist/index.js";
import { collect, first, openBot, temporaryDirectory } from "./support.js";

const AN_HOUR_MS = 3_600_000;
const unix = { skip: process.platform === "win32" && "Windows has no signals" };

/** Starts a program in which `bot` is open in `dataDir`. */
function startApplication(t, dataDir, source) {
  const prelude = `
    import { open } from ${JSON.stringify(new URL("../dist/index.js", import.meta.url))};
    const bot = await open(${JSON.stringify(dataDir)});`;
  const application = spawn(process.execPath, ["--input-type=module", "-e", prelude + source], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  t.after(() => application.kill("SIGKILL"));
  return application;
}

test("an application writes its last state after a signal to all processes", unix, async (t) => {
  const dataDir = temporaryDirectory();
  const source = `
    process.on("SIGTERM", async () => {
      for (let n = 0; n < 20; n++) await bot.counter("saved").add("times");
      await bot.close();
    });
    console.log(String(bot.pid));`;
  const application = startApplication(t, dataDir, source);
  const child = Number(await once(application.stdout, "data"));
  for (const signal of ["SIGINT", "SIGHUP", "SIGTERM"]) process.kill(child, signal);
  application.kill("SIGTERM");
  assert.deepEqual(await once(application, "exit"), [0, null]);
  assert.equal(await (await openBot(t, "ann", { dataDir })).counter("saved").get("times"), 20);
});

test("a restarted application waits for the bot of its previous run", async (t) => {
  const dataDir = temporaryDirectory();
  // A stopping bot waits for open requests.
  const source = `
    bot.api.sleep({ duration_ms: ${AN_HOUR_MS} });
    await bot.map("facts").put("tea", "hot");
    process.kill(process.pid, "SIGKILL");`;
  await once(startApplication(t, dataDir, source), "exit");
  assert.equal(await (await openBot(t, "ann", { dataDir })).map("facts").get("tea"), "hot");
});

test("connect outlasts many restarts, and fails after a long outage", async (t) => {
  const dataDir = temporaryDirectory();
  const warnings = [];
  let bot = await openBot(t, "ann", { dataDir });
  const client = await interbot.connect(dataDir, { onWarning: (text) => warnings.push(text) });
  t.after(() => client.close());
  await client.register("echo", (_, text) => text);
  const changes = client.map("facts").watch("", { onGap() {} });

  for (let restart = 0; restart < 10; restart++) {
    await bot.close();
    bot = await openBot(t, "ann", { dataDir });
    assert.equal(await client.call("echo", restart), restart);
  }

  await bot.close();
  await assert.rejects(client.waitClosed(), /no bot is running/);
  await assert.rejects(client.status(), /no bot is running/);
  await assert.rejects(changes.next(), /no bot is running/);
  assert.match(warnings.at(-1), /^giving up on the bot: no bot is running/);
});

test("a child that asks for a restart after the last attempt is a failure", async (t) => {
  const ann = await openBot(t, "ann");
  const bob = await openBot(t, "bob");
  for (let attempt = 0; attempt < 8; attempt++) {
    const pending = bob.api.sleep({ duration_ms: AN_HOUR_MS });
    process.kill(bob.pid, "SIGKILL");
    await assert.rejects(pending, interbot.StoppedError);
    await bob.status();
  }

  await bob.api.migrate({ invitation: await ann.invite("learner") });
  await assert.rejects(bob.waitClosed(), /keeps restarting/);
});

test("open listens only where an option or the configuration file says", async (t) => {
  const dataDir = temporaryDirectory();
  const isListening = async (listen) => {
    const bot = await openBot(t, "ann", { dataDir, listen });
    const { addresses } = await bot.status();
    await bot.close();
    return addresses.some((address) => address.startsWith("tcp://"));
  };
  assert.equal(await isListening(undefined), false);
  writeFileSync(join(dataDir, "config.toml"), 'listen = "127.0.0.1:0"');
  assert.deepEqual([await isListening(undefined), await isListening("")], [true, false]);
});

test("open returns only in the community of its invitation", async (t) => {
  const [ann, dataDir] = [await openBot(t, "ann"), temporaryDirectory()];
  await (await openBot(t, "bob", { dataDir })).close();
  const invitation = await ann.invite("learner");
  await assert.rejects(openBot(t, "bob", { dataDir, invitation }), interbot.WrongCommunityError);
});

test("open returns although all peers are offline", async (t) => {
  const [ann, dataDir] = [await openBot(t, "ann"), temporaryDirectory()];
  await (await openBot(t, "bob", { dataDir, invitation: await ann.invite("learner") })).close();
  await ann.close();
  assert.equal((await (await openBot(t, "bob", { dataDir })).status()).is_ready, true);
});

test("iteration waits for an onGap function that scans, and gets its error", async (t) => {
  const bot = await openBot(t, "ann");
  const [facts, scans] = [bot.map("facts"), []];
  await facts.put("kept", 1);
  const onGap = async () => scans.push(await collect(facts.scan("kept")));
  const changes = facts.watch("", { onGap });
  const failing = facts.watch("", { onGap: () => Promise.reject(new RangeError()) });
  const pending = bot.api.sleep({ duration_ms: AN_HOUR_MS });
  process.kill(bot.pid, "SIGKILL");
  await assert.rejects(pending, interbot.StoppedError);
  await facts.put("new", 2);
  assert.equal((await first(changes)).key, "new");
  assert.equal(scans[0][0].key, "kept");
  await assert.rejects(failing.next(), RangeError);
});

test("a handler's signal aborts at the timeout, and when the bot is closed", async (t) => {
  const [bot, signals] = [await openBot(t, "ann"), []];
  await bot.register("think", (_caller, _args, signal) => new Promise(() => signals.push(signal)));
  const endless = assert.rejects(bot.call("think", null, { timeoutMs: AN_HOUR_MS }));
  await assert.rejects(bot.call("think", null, { timeoutMs: 500 }), interbot.TimeoutError);
  await bot.status();
  if (!signals[1].aborted) await once(signals[1], "abort");
  assert.equal(signals[0].aborted, false);
  await Promise.all([bot.close(), endless]);
  assert.equal(signals[0].aborted, true);
});

test("more requests than the bot accepts at once wait, and can be cancelled", async (t) => {
  const bot = await openBot(t, "ann");
  const sleeps = Array.from({ length: 17_000 }, () => bot.api.sleep({ duration_ms: 1_000 }));
  const [controller, key] = [new AbortController(), { namespace: "karma", key: "tea" }];
  const cancelled = bot.api.increment({ ...key, amount: 100 }, { signal: controller.signal });
  const totals = [1, 2].map((amount) => bot.api.increment({ ...key, amount }));
  controller.abort();
  await assert.rejects(cancelled, interbot.CancelledError);
  await Promise.all(sleeps);
  assert.deepEqual(await Promise.all(totals), [1, 3]);
});
