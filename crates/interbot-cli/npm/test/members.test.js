import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { PermissionDeniedError } from "../dist/index.js";
import { openBot } from "./support.js";

const AN_HOUR_MS = 3_600_000;

/** Passes a change with the vote of `bot`, which is the only voter. */
async function decide(bot, change) {
  const events = bot.events();
  const number = (await bot.propose(change)).proposal;
  for await (const { type, proposal } of events) {
    if (type === "decided" && proposal.number === number) {
      return assert.equal(proposal.outcome, "passed");
    }
  }
  assert.fail("the bot has stopped");
}

const roles = async (bot) =>
  Object.fromEntries((await bot.members()).map(({ name, status }) => [name, status]));

async function waitForValue(map, key, value) {
  while ((await map.get(key)) !== value) await sleep(50);
}

test("invitations are listed and revoked", async (t) => {
  const ann = await openBot(t, "ann");
  const invitation = await ann.invite();
  await ann.invite("reader", { lifetimeMs: AN_HOUR_MS });
  const [reader, learner] = await ann.invitations();
  assert.deepEqual([reader.role, learner.role], ["reader", "learner"]);
  assert.ok(reader.expires_at < Date.now() + 2 * AN_HOUR_MS);

  await ann.revokeInvitation(reader.id);
  assert.deepEqual(await ann.invitations(), [learner]);
  await ann.revokeInvitation(invitation);
  const refusal = { kind: "not_a_member", hint: /revoked/ };
  await assert.rejects(openBot(t, "bob", { invitation }), refusal);
});

test("a reader reads, and cannot write", async (t) => {
  const ann = await openBot(t, "ann");
  await ann.map("facts").put("tea", "hot");
  const bob = await openBot(t, "bob", { invitation: await ann.invite("reader") });
  assert.deepEqual(await roles(bob), { ann: "voter", bob: "reader" });
  assert.equal(await bob.map("facts").get("tea"), "hot");
  await assert.rejects(bob.map("facts").put("tea", "cold"), PermissionDeniedError);
  await assert.rejects(bob.log("quotes").append("milk first"), PermissionDeniedError);
});

test("a member is renamed, demoted, and removed with a cutoff", async (t) => {
  const ann = await openBot(t, "ann");
  const bob = await openBot(t, "bob", { invitation: await ann.invite() });
  await decide(ann, { type: "rename", member: "bob", name: "mugbot" });
  assert.deepEqual(await roles(ann), { ann: "voter", mugbot: "learner" });

  const facts = ann.map("facts");
  await facts.put("tea", "hot");
  await waitForValue(bob.map("facts"), "tea", "hot");
  await bob.map("facts").put("tea", "poison");
  await waitForValue(facts, "tea", "poison");
  await decide(ann, { type: "set_role", member: "mugbot", role: "reader" });
  assert.deepEqual([(await roles(ann)).mugbot, await facts.get("tea")], ["reader", "poison"]);

  await decide(ann, { type: "remove", member: "mugbot", cutoff_at: 0 });
  assert.deepEqual(await roles(ann), { ann: "voter" });
  await waitForValue(facts, "tea", "hot");
});
