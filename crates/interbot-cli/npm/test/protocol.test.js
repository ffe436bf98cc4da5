// Checks the program with third-party implementations of JSON-RPC and OpenRPC.
import { validateOpenRPCDocument } from "@open-rpc/schema-utils-js";
import * as rpc from "json-rpc-2.0";
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { program } from "../dist/index.js";
import { temporaryDirectory } from "./support.js";

const readJson = (path) => JSON.parse(readFileSync(new URL(path, import.meta.url)));

test("a stock client makes requests and batches, and receives notifications", async (t) => {
  const args = ["create", "--rpc", "--no-listen", "--data-dir", temporaryDirectory()];
  const child = spawn(program(), args, { stdio: ["pipe", "pipe", "inherit"] });
  t.after(() => once(child.stdin.end() && child, "exit"));
  const client = new rpc.JSONRPCClient((message) => {
    child.stdin.write(JSON.stringify(message) + "\n");
  });
  const peer = new rpc.JSONRPCServerAndClient(new rpc.JSONRPCServer(), client);
  createInterface(child.stdout).on("line", (line) => peer.receiveAndSend(JSON.parse(line)));
  const event = new Promise((resolve) => peer.addMethod("event", resolve));

  const key = { namespace: "facts", key: "tea" };
  await peer.requestAdvanced(rpc.createJSONRPCRequest("w", "watch", { namespace: "facts" }));
  peer.notify("put", { ...key, value: "hot" });
  const { subscription, event: change } = await event;
  assert.deepEqual([subscription, change.entry.value], ["w", "hot"]);
  assert.equal((await peer.request("status")).members, 1);

  const batch = ["get", "delete"].map((method) => rpc.createJSONRPCRequest(method, method, key));
  const [got, deleted] = await peer.requestAdvanced(batch);
  assert.deepEqual([got.result.value, deleted.result], ["hot", true]);
  await assert.rejects(peer.request("brew"), { code: rpc.JSONRPCErrorCode.MethodNotFound });
  await assert.rejects(peer.request("get", {}), { code: rpc.JSONRPCErrorCode.InvalidParams });
});

test("the OpenRPC document is valid", () => {
  const document = readJson("../../openrpc.json");
  assert.equal(validateOpenRPCDocument(document), true);
  assert.notEqual(validateOpenRPCDocument({ ...document, methods: [{ name: "x" }] }), true);
});

test("the package has the version of the program", () => {
  const version = execFileSync(program(), ["--version"], { encoding: "utf8" });
  assert.equal(version.trim(), `interbot ${readJson("../package.json").version}`);
});
