import assert from "node:assert/strict";
import { test } from "node:test";
import { InvalidArgumentError } from "../dist/index.js";
import { collect, openBot } from "./support.js";

test("a log keeps its records in order, separately for each scope", async (t) => {
  const bot = await openBot(t, "ann");
  const log = bot.log("my_quotes", "#tea");
  const ids = await Promise.all([1, 2, 3].map((n) => log.append({ n })));
  const listed = async (options) => (await collect(log.scan(options))).map(({ id }) => id);
  assert.deepEqual(await listed(), ids);
  assert.deepEqual(await listed({ newestFirst: true }), ids.toReversed());
  assert.deepEqual((await log.get(ids[1])).value, { n: 2 });
  assert.deepEqual([await log.remove(ids[1]), await log.remove(ids[1])], [true, false]);
  assert.deepEqual([await log.get(ids[1]), await log.len()], [null, 2]);
  assert.ok(ids.includes((await log.random()).id));
  assert.equal(await bot.log("my_quotes").random(), null);
  await assert.rejects(log.append(new Date()), InvalidArgumentError);
});

test("a set holds strings", async (t) => {
  const set = (await openBot(t, "ann")).set("ignored");
  for (const element of ["eve", "dan", "cat"]) await set.add(element);
  assert.deepEqual([await set.remove("dan"), await set.remove("dan")], [true, false]);
  assert.deepEqual([await set.contains("eve"), await set.contains("dan")], [true, false]);
  assert.deepEqual([await collect(set.scan()), await set.len("e")], [["cat", "eve"], 1]);
  await assert.rejects(set.add(7), InvalidArgumentError);
});

test("counters are ranked and deleted", async (t) => {
  const karma = (await openBot(t, "ann")).counter("karma");
  await Promise.all([karma.add("tea", 3), karma.add("insult", 9), karma.add("milk", -1)]);
  assert.deepEqual([await karma.delete("insult"), await karma.delete("insult")], [true, false]);
  assert.deepEqual(await karma.top(1), [{ key: "tea", total: 3 }]);
  assert.deepEqual(await karma.bottom(1), [{ key: "milk", total: -1 }]);
  assert.deepEqual([await karma.len(), await karma.add("insult")], [2, 1]);
});
