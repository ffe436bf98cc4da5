import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import keyvTestSuite, { keyvIteratorTests } from "@keyv/test-suite";
import { open } from "interbot";
import { KeyvInterbot } from "interbot/keyv";
import Keyv from "keyv";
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
keyvIteratorTests(test, Keyv, store);

test.it("another member reads a value, and sees it expire", async ({ expect }) => {
  const [anns, bobs] = [ann, bob].map((bot) => new Keyv(new KeyvInterbot(bot, "other")));
  await anns.set("tea", { hot: true });
  await expect.poll(() => bobs.get("tea"), { timeout: 60_000 }).toEqual({ hot: true });
  expect(await anns.set("tea", "cold", 0.5)).toBe(true);
  await expect.poll(() => bob.map("other").len(), { timeout: 60_000 }).toBe(0);
});
