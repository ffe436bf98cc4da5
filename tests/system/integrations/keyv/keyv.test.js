import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import keyvTestSuite, { keyvIteratorTests } from "@keyv/test-suite";
import { open } from "interbot";
import { KeyvInterbot } from "interbot/keyv";
import Keyv from "keyv";
import Keyv53 from "keyv53";
import Keyv6 from "keyv6";
import * as test from "vitest";

const directory = mkdtempSync(join(tmpdir(), "interbot-"));
const ann = await open(join(directory, "ann"), { name: "ann", listen: "127.0.0.1:0" });
const invitation = await ann.invite("learner");
const bob = await open(join(directory, "bob"), { name: "bob", invitation });

test.afterAll(async () => {
  await Promise.all([ann.close(), bob.close()]);
  rmSync(directory, { recursive: true });
});

const store = () => new KeyvInterbot(ann);
keyvTestSuite(test, Keyv, store);
// One test of the suite gives a store two namespaces, which this store refuses.
const SHARES_A_STORE = "iterator() doesn't yield values from other namespaces";
const refused = (body) => (t) => t.expect(body(t)).rejects.toThrow("already serves");
const it = (name, body) => test.it(name, name === SHARES_A_STORE ? refused(body) : body);
keyvIteratorTests({ ...test, it }, Keyv, store);

test.it("a store refuses a second namespace, and keeps to its first", async ({ expect }) => {
  const cache = new Keyv({ store: store(), namespace: "cache" });
  for (const namespace of ["users", undefined]) {
    expect(() => new Keyv({ store: cache.store, namespace })).toThrow("already serves");
  }
  const sameCache = new Keyv({ store: cache.store, namespace: "cache" });
  const users = new Keyv({ store: store(), namespace: "users" });
  await Promise.all([sameCache.set("page", "old"), users.set("bob", "kept")]);

  const cached = [];
  for await (const entry of cache.iterator()) cached.push(entry);
  expect(cached).toEqual([["page", "old"]]);
  await cache.clear();
  expect([await cache.get("page"), await users.get("bob")]).toEqual([undefined, "kept"]);
});

test.it("another member reads a value, and sees it expire", async ({ expect }) => {
  const [anns, bobs] = [ann, bob].map((bot) => new Keyv(new KeyvInterbot(bot, "other")));
  await anns.set("tea", { hot: true });
  await expect.poll(() => bobs.get("tea"), { timeout: 60_000 }).toEqual({ hot: true });
  expect(await anns.set("tea", "cold", 0.5)).toBe(true);
  await expect.poll(() => bob.map("other").len(), { timeout: 60_000 }).toBe(0);
});

// The suite is for Keyv 5.
const VERSIONS = { 5: Keyv, 5.3: Keyv53, 6: Keyv6 };
const PAIRS = [
  [5, 5],
  [5, 6],
  [6, 5],
  [6, 6],
];
const opener = (map) => (version, options) =>
  new VERSIONS[version]({ store: new KeyvInterbot(ann, map), ...options });

test.it.for(PAIRS)(
  "Keyv %i stores what Keyv %i finds and clears",
  async ([from, to], { expect }) => {
    const open = opener(`pair-${from}-${to}`);
    const entries = [
      ["bob", { hot: true }],
      ["fe80::1", Buffer.from("tea")],
      ["gone", 1],
    ];
    const namespaces = [{}, { namespace: "users" }, { namespace: "users2" }];
    for (const options of namespaces) {
      await open(from, options).setMany(entries.map(([key, value]) => ({ key, value })));
    }

    // Each round finds what the earlier rounds have not cleared.
    for (const options of namespaces) {
      const keyv = open(to, options);
      expect(await keyv.get("bob")).toEqual({ hot: true });
      expect(await keyv.hasMany(["fe80::1", "joe"])).toEqual([true, false]);
      expect(await keyv.deleteMany(["gone", "joe"])).toEqual(to === 6 ? [true, false] : false);
      expect(await Array.fromAsync(keyv.iterator())).toEqual(entries.slice(0, 2));
      await keyv.clear();
      expect(await keyv.has("bob")).toBe(false);
    }
  },
);

test.it.for([5.3, 5, 6])("Keyv %s stores many keys in its namespace", async (version, t) => {
  await opener(`many-${version}`)(version).setMany([{ key: "bob", value: 1 }]);
  const entries = await Array.fromAsync(ann.map(`many-${version}`).scan(""));
  t.expect(entries.map(({ key }) => key)).toEqual(["keyv:bob"]);
});

test.it.for([5, 6])("Keyv %i gives the map a value's lifetime", async (version, { expect }) => {
  const start = Date.now();
  await opener(`lifetime-${version}`)(version).set("bob", 1, 3_600_000);
  const { expires_at } = await ann.map(`lifetime-${version}`).entry("keyv:bob");
  expect(expires_at - start).toBeCloseTo(3_600_000, -5);
});

test.it.for([5, 6])(
  "Keyv %i reaches a namespace with a colon by its keys",
  async (version, { expect }) => {
    const open = opener(`colon-${version}`);
    await ann.map(`colon-${version}`).put("a:b:bob", '{"value":1}');
    expect(() => open(version, { namespace: "a:b" })).toThrow("before its colon");
    expect(await open(version, { namespace: "a" }).get("b:bob")).toBe(1);
  },
);

test.it("Keyv 5 without a prefix keeps its keys, and clears no others", async ({ expect }) => {
  const open = opener("bare");
  await open(5).set("bob", 1);
  await open(5, { useKeyPrefix: false }).set("joe", 2);
  const bare = open(5, { namespace: undefined, throwOnErrors: true });
  await expect(bare.clear()).rejects.toThrow("all namespaces");
  expect(await bare.get(["keyv:bob", "joe"])).toEqual([1, 2]);
});

test.it("a store of Keyv 6 refuses a second namespace, also after the default", ({ expect }) => {
  for (const namespace of [undefined, "cache"]) {
    const shared = store();
    new Keyv6({ store: shared, namespace });
    expect(() => new Keyv6({ store: shared, namespace: "users" })).toThrow("already serves");
  }
});
