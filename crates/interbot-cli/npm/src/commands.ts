import type { Client } from "./client.js";
import { InvalidArgumentError, StoppedError, TooLargeError } from "./errors.js";
import type { Subscription } from "./subscription.js";
import type * as types from "./types.js";

/**
 * Runs a command.
 *
 * `signal` aborts when the call's timeout has passed, or when this bot is closed. A caller that
 * gives up earlier does not tell the callee.
 */
export type Handler<A = unknown> = (
  caller: types.NamedBot,
  args: A,
  signal: AbortSignal,
) => unknown;

export interface CommandOptions {
  /** One line that describes the command to other members. */
  help?: string;
  /**
   * Who may call it: `members` (all but the readers, which is the default), `readers` (all),
   * `voters`, or the members with these ids or names.
   *
   * In a community that votes, a name is resolved only at its first use. If no member has it then,
   * it never grants anything, even after a restart, so give the id of a bot that has yet to join.
   */
  allow?: "readers" | "members" | "voters" | string[];
}

/** A registered command. */
export interface Command {
  /** Unregisters the command. Calls that are running continue. */
  close(): void;
}

/** @internal Runs `handler` for each invocation, until the subscription ends. */
export async function serve(client: Client, events: Subscription<types.Event>, handler: Handler) {
  try {
    for await (const event of events) {
      if (event.type === "invocation") void run(client, event, handler);
    }
  } catch (error) {
    if (!(error instanceof StoppedError)) client.warn(`cannot serve a command: ${error}`);
  }
}

async function run(client: Client, invocation: types.Invocation, handler: Handler) {
  // The id of an invocation means something else to a restarted program.
  const { connection } = client;
  const respond = (outcome: object) =>
    connection.send("respond", { invocation: invocation.id, ...outcome }).response;
  const controller = new AbortController();
  const { signal } = controller;
  const abort = () => controller.abort();
  const timer = setTimeout(abort, invocation.timeout_ms).unref();
  client.closing.addEventListener("abort", abort);
  if (client.closing.aborted) abort();
  let outcome;
  try {
    outcome = { result: await handler(invocation.caller, invocation.arguments, signal) };
  } catch (error) {
    outcome = { error: error instanceof Error ? error.message : String(error) };
  }
  clearTimeout(timer);
  client.closing.removeEventListener("abort", abort);
  await respond(outcome).catch((error) => {
    // Any other error means that the call's timeout has passed, or that the bot has stopped.
    if (error instanceof InvalidArgumentError || error instanceof TooLargeError) {
      void respond({ error: `invalid result: ${error.message}` });
    }
  });
}
