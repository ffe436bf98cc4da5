#!/usr/bin/env node
// Runs the program, for `npx interbot`.
import { spawn } from "node:child_process";
import { program } from "../dist/index.js";

const child = spawn(program(), process.argv.slice(2), { stdio: "inherit" });
const signals = ["SIGINT", "SIGTERM", "SIGHUP"];
for (const signal of signals) process.on(signal, () => child.kill(signal));
child.on("exit", (code) => process.exit(code ?? 1));
