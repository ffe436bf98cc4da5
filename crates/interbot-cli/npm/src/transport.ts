/** The two ways to reach a bot: as a child process, or through its control socket. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { open, readFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { createConnection, type Socket } from "node:net";
import { join } from "node:path";
import type { Readable, Writable } from "node:stream";
import { IoError, StoppedError } from "./errors.js";

/** The time that a bot has to close the connection after the end of its input. */
const CLOSE_TIMEOUT_MS = 30_000;
/** The exit status with which the program asks to be started again, after a migration. */
const EXIT_RESTART = 75;

export interface Transport {
  input: Readable;
  output: Writable;
  pid?: number;
  /** Ends the output, and resolves to a description of the end once the transport is released. */
  finish(): Promise<string>;
  /** Whether an orderly stop of the bot is meant to last. Valid after `finish`. */
  isStopFinal(): boolean;
}

/**
 * Returns the path of the `interbot` program that this package contains.
 *
 * The environment variable `INTERBOT_PROGRAM` overrides it. `PATH` is not searched, because a
 * program from another release may not match the package.
 */
export function program(): string {
  if (process.env.INTERBOT_PROGRAM) return process.env.INTERBOT_PROGRAM;
  const name = `interbot-${process.platform}-${process.arch}`;
  const file = process.platform === "win32" ? "interbot.exe" : "interbot";
  try {
    return createRequire(import.meta.url).resolve(`${name}/${file}`);
  } catch {
    const hint =
      "install with optional dependencies, keep interbot out of any bundle (as with esbuild's " +
      "`--external:interbot`), or set INTERBOT_PROGRAM";
    throw new IoError(`cannot find the package ${name} with the interbot program`, hint);
  }
}

/**
 * Starts the program, which stops when its input or this process ends.
 *
 * `secrets` are environment variables, which unlike arguments are not visible to other users.
 */
export async function spawnProgram(args: string[], secrets: NodeJS.ProcessEnv): Promise<Transport> {
  const path = program();
  const child = spawn(path, args, {
    stdio: ["pipe", "pipe", "inherit"],
    env: { ...process.env, ...secrets },
    // The terminal then neither suspends nor kills the bot.
    detached: true,
    windowsHide: true,
  });
  await once(child, "spawn").catch((error: Error) => {
    throw new IoError(`cannot start ${path}: ${error.message}`);
  });
  const exited = once(child, "exit").then(
    ([code, signal]) => `the interbot program has exited with status ${code ?? signal}`,
  );
  const finish = () => finishWithin(child.stdin, exited, () => child.kill("SIGKILL"));
  const isStopFinal = () => child.exitCode !== EXIT_RESTART;
  return { input: child.stdout, output: child.stdin, pid: child.pid, finish, isStopFinal };
}

/** Connects to the control socket of a running bot. */
export async function dial(dataDir: string): Promise<Transport> {
  const socket = await openControlSocket(dataDir).catch((error: NodeJS.ErrnoException) => {
    if (error.code === "ENOENT" || error.code === "ECONNREFUSED") {
      const hint =
        "start the application or service that runs it; only if it ran on its own, use " +
        "`interbot run` or `open`";
      throw new StoppedError(`no bot is running in ${dataDir}`, hint);
    }
    throw new IoError(`cannot connect to the bot in ${dataDir}: ${error.message}`);
  });
  const closed = new Promise<string>((resolve) => {
    socket.on("close", () => resolve("the connection to the bot was lost"));
  });
  const finish = () => finishWithin(socket, closed, () => socket.destroy());
  // The bot's service manager may restart it.
  return { input: socket, output: socket, finish, isStopFinal: () => false };
}

async function finishWithin(output: Writable, ended: Promise<string>, force: () => void) {
  output.end();
  const timer = setTimeout(force, CLOSE_TIMEOUT_MS);
  return ended.finally(() => clearTimeout(timer));
}

async function openControlSocket(dataDir: string): Promise<Socket> {
  const connect = async (path: string) => {
    const socket = createConnection(path);
    await once(socket, "connect");
    return socket;
  };
  if (process.platform === "win32") {
    return connect(await readFile(join(dataDir, "control.pipe"), "utf8"));
  }
  const directory = await open(dataDir);
  // A socket address has room for only about 100 bytes.
  const isLong = process.platform === "linux" && Buffer.byteLength(dataDir) > 80;
  const path = join(isLong ? `/proc/self/fd/${directory.fd}` : dataDir, "control.sock");
  try {
    return await connect(path);
  } finally {
    void directory.close();
  }
}
