import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { EventEmitter, on, once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Backoff } from "../dist/hold.js";
import { CancelledError, PermissionDeniedError, StoppedError } from "../dist/index.js";
import { first, openBot, temporaryDirectory } from "./support.js";

const leaseMs = 3_000;

/** Runs tasks that last until they are aborted, and records their starts and ends. */
function recorder() {
  const emitter = new EventEmitter();
  const events = on(emitter, "event");
  const note = (event) => emitter.emit("event", event);
  return {
    note,
    /** Resolves to the error with which the hold ends. */
    hold(bot, name, signal) {
      async function task({ signal }) {
        note(`${name} starts`);
        await once(signal, "abort");
        await sleep(100);
        note(`${name} ends`);
      }
      return bot.hold("chat", task, { leaseMs, signal }).catch((error) => error);
    },
    async expect(...expected) {
      for (const event of expected) assert.deepEqual(await first(events), [event]);
    },
  };
}

test("a hold outlasts its lease, and moves after the cancelled task has ended", async (t) => {
  const [ann, { hold, note, expect }] = [await openBot(t, "ann"), recorder()];
  const cancel = new AbortController();
  const cancelled = ["first", "second"].map((name) => hold(ann, name, cancel.signal));
  const stopped = ["third", "fourth"].map((name) => hold(ann, name));
  await expect("first starts");
  await sleep(leaseMs + 1_000);
  note("cancelling");
  cancel.abort();
  await expect("cancelling", "first ends", "third starts");
  for (const error of await Promise.all(cancelled)) assert(error instanceof CancelledError);
  await ann.close();
  for (const error of await Promise.all(stopped)) assert(error instanceof StoppedError);
  await expect("third ends");
});

test("a blocked event loop loses the hold", async (t) => {
  const [ann, dataDir, { hold, expect }] = [
    await openBot(t, "ann"),
    temporaryDirectory(),
    recorder(),
  ];
  await openBot(t, "bob", { dataDir, invitation: await ann.invite() });
  hold(ann, "ann");
  await expect("ann starts");
  const standby = `
    import { connect } from "${import.meta.resolve("../dist/index.js")}";
    const bob = await connect(process.argv[1]);
    console.log(await bob.hold("chat", () => "bob"));
    await bob.close();`;
  // This blocks ann's event loop until bob has taken over.
  const args = ["--input-type=module", "--eval", standby, dataDir];
  assert.equal(execFileSync(process.execPath, args, { timeout: 90_000 }).toString(), "bob\n");
  await expect("ann ends", "ann starts");
});

const skip = process.platform === "win32";
test("a task ends if the program freezes, and resumes after its restart", { skip }, async (t) => {
  const [ann, { hold, expect }] = [await openBot(t, "ann"), recorder()];
  const cancel = new AbortController();
  hold(ann, "first", cancel.signal);
  hold(ann, "second");
  await expect("first starts");
  process.kill(ann.pid, "SIGSTOP");
  await expect("first ends");
  cancel.abort();
  process.kill(ann.pid, "SIGKILL");
  await expect("second starts");
  process.kill(ann.pid, "SIGKILL");
  await expect("second ends", "second starts");
});

test("a completed claim and a failed task cause warnings, and are tried again", async (t) => {
  const [warnings, texts] = [[], ["7", "?"]];
  const ann = await openBot(t, "ann", { onWarning: (text) => warnings.push(text) });
  await ann.api.completeClaim({ group: "hold", key: "chat", retention_ms: 2_000 });
  assert.equal(await ann.hold("chat", () => JSON.parse(texts.pop())), 7);
  assert.match(warnings[0], /ann blocks the hold/);
  assert.match(warnings.at(-1), /SyntaxError/);
});

test("a task with a cancelled step runs again after growing pauses", async (t) => {
  const warnings = [];
  const ann = await openBot(t, "ann", { onWarning: (text) => warnings.push(text) });
  const starts = [];
  function task() {
    starts.push(performance.now());
    if (starts.length < 3) throw new CancelledError("a step was cancelled");
    return "done";
  }
  assert.equal(await ann.hold("chat", task), "done");
  assert.match(warnings.at(-1), /in 4 s/);
  assert(starts[2] - starts[1] > 3_900);
});

test("the pause doubles, and is short again after a quiet time", () => {
  const backoff = new Backoff();
  const pauses = [0, 2, 6, 14, 3_600].map((seconds) => backoff.pauseAfterRun(seconds * 1_000));
  assert.deepEqual(pauses, [2_000, 4_000, 8_000, 16_000, 2_000]);
});

test("no pattern of failures starts a task over 155 times a day", () => {
  for (const seconds of [[0], [5], [61], [601], [601, 0, 0, 0, 0, 0]]) {
    const backoff = new Backoff();
    let starts = 0;
    for (let now = 0; now <= 86_400_000; starts++) {
      now += seconds[starts % seconds.length] * 1_000;
      const pauseMs = backoff.pauseAfterRun(now);
      assert(pauseMs <= 600_000);
      now += pauseMs;
    }
    assert(starts <= 155, `${starts} starts with runs of ${seconds} s`);
  }
});

test("a reader gets an error", async (t) => {
  const ann = await openBot(t, "ann");
  const bob = await openBot(t, "bob", { invitation: await ann.invite("reader") });
  await assert.rejects(
    bob.hold("chat", () => {}),
    PermissionDeniedError,
  );
});
