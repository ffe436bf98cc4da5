import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { open } from "../dist/index.js";

const root = mkdtempSync(join(tmpdir(), "interbot-"));
process.on("exit", () => rmSync(root, { recursive: true, force: true }));

export const temporaryDirectory = () => mkdtempSync(join(root, "bot-"));

/** Opens a bot that is closed at the end of the test `t`. */
export async function openBot(t, name, { dataDir = temporaryDirectory(), ...options } = {}) {
  const bot = await open(dataDir, { name, listen: "127.0.0.1:0", onWarning() {}, ...options });
  t.after(() => bot.close());
  return bot;
}

export const first = async (events) => (await events.next()).value;

export async function collect(items) {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}
