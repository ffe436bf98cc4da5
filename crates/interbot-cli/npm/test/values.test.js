// Values come back unchanged, or are refused.
import assert from "node:assert/strict";
import { createConnection } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { InvalidArgumentError, RawNumber } from "../dist/index.js";
import { encode, parse } from "../dist/json.js";
import { collect, first, openBot, temporaryDirectory } from "./support.js";

const nested = (levels) => (levels ? [nested(levels - 1)] : 0);

test("a value that JSON would change is refused", () => {
  const cycle = [];
  cycle.push(cycle, cycle);
  const refused = [
    [new Map(), new Set(), new Date(), /a/, new Error(), Buffer.from("a"), new Float64Array(1)],
    [new (class Quote {})(), new (class extends Array {})(), Object.create({ a: 1 }), Object(1)],
    [undefined, [undefined], { a: undefined }, new Array(1), Object.assign([], { a: 1 })],
    [NaN, Infinity, 5n, Symbol(), () => {}, { toJSON: () => 1 }, { [Symbol()]: 1 }],
    ["\ud83d", { "\ud83d": 1 }, cycle, nested(100)],
  ];
  for (const value of refused.flat()) {
    for (const params of [{ value }, { body: { inner: value } }, { result: [value] }]) {
      assert.throws(() => encode({ params }), InvalidArgumentError);
    }
  }
});

test("an undefined parameter is omitted, and an object of another context is plain", () => {
  const value = runInNewContext("({ a: [1] })");
  assert.equal(encode({ value, ttl_ms: undefined }), '{"value":{"a":[1]}}');
});

test("a float is read in the notation of any language", () => {
  for (const number of [0, 0.1, -1 / 3, 1794954350.8709195, 2 ** 60, 5e-324, Number.MAX_VALUE]) {
    for (const digits of [undefined, 16, 25]) {
      assert.equal(parse(number.toExponential(digits).toUpperCase()), number);
    }
  }
});

test("a number is never rounded", () => {
  for (const text of ["1e999", "-1e-999", "3e-324", "9007199254740993.0", `0.${"1".repeat(30)}`]) {
    assert.deepEqual(parse(`["\\"${text}",${text}]`), [`"${text}`, new RawNumber(text)]);
  }
  assert.deepEqual(parse("[9007199254740991,-9007199254740993]"), [2 ** 53 - 1, -(2n ** 53n) - 1n]);
});

test("values come back unchanged from the bot", async (t) => {
  const values = (await openBot(t, "ann")).map("values");
  const odd = JSON.parse('{"__proto__":{"constructor":"\\u0000"}}');
  for (const value of [1794954350.8709195, -0, 2 ** 60, 1e300, 2n ** 128n + 1n, odd, nested(64)]) {
    await values.putMany([["k", value]]);
    assert.deepEqual(await values.get("k"), value);
  }
});

test("the numbers of another language break no scan or subscription", async (t) => {
  const dataDir = temporaryDirectory();
  const values = (await openBot(t, "ann", { dataDir })).map("values");
  const changes = values.watch();
  await changes.opened;
  const params = `{"namespace":"values","key":"k","value":[1e999,1${"0".repeat(5_000)}]}`;
  const socket = createConnection(join(dataDir, "control.sock")).resume();
  socket.end(`{"jsonrpc":"2.0","id":1,"method":"put","params":${params}}\n`);
  const { entry } = await first(changes);
  assert.deepEqual(entry.value, [new RawNumber("1e999"), 10n ** 5_000n]);
  assert.deepEqual(await collect(values.scan()), [entry]);
});
