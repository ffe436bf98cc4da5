// Runs the module that main.rs compiles to: node run.mjs wasm.wasm
import { strictEqual } from "node:assert";
import { readFileSync } from "node:fs";

const module = new WebAssembly.Module(readFileSync(process.argv[2]));
// Without imports, the module cannot reach a clock, a random generator or the network.
const { exports } = new WebAssembly.Instance(module, {});
// A panic in the module throws a `WebAssembly.RuntimeError`.
strictEqual(exports.main(0, 0), 0, "the value did not reach the second node");
const memory = exports.memory.buffer.byteLength >> 10;
console.log(`two nodes formed a community and replicated a value, in ${memory} KiB of memory`);
