import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import keyvTestSuite, { keyvIteratorTests } from "@keyv/test-suite";
import { open } from "interbot";
import { KeyvInterbot } from "interbot/keyv";
import Keyv from "keyv";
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
test.it("Keyv 6 keeps namespaces apart, and its values expire", async ({ expect }) => {
  const keyv = (namespace) => new Keyv6({ store: new KeyvInterbot(ann, "six"), namespace });
  const [cache, users] = ["cache", "users"].map(keyv);
  await Promise.all([cache.set("bob", "old"), users.set("bob", { kept: true })]);
  expect(await Array.fromAsync(cache.iterator())).toEqual([["bob", "old"]]);
  await cache.clear();
  expect([await cache.get("bob"), await users.get("bob")]).toEqual([undefined, { kept: true }]);

  await users.set("bob", "brief", 100);
  await expect.poll(() => ann.map("six").len(), { timeout: 60_000 }).toBe(0);
});
