/**
 * Shared data, messaging and membership voting for communities of chat bots.
 *
 * {@link open} starts the `interbot` program that this package contains, and returns a {@link Bot}.
 *
 * @module
 */

export type { Api } from "./api.js";
export type { Bot, CallOptions, Claim, ClaimOptions, MemberRef } from "./bot.js";
export type * from "./chat.js";
export type { RequestOptions } from "./client.js";
export type { Command, CommandOptions, Handler } from "./commands.js";
export { InterbotError } from "./error.js";
export * from "./errors.js";
export type * from "./handles.js";
export type { HoldOptions, HoldTask } from "./hold.js";
export { RawNumber } from "./json.js";
export { connect, open, type ConnectOptions, type OpenOptions } from "./open.js";
export type { GapOptions, Subscription } from "./subscription.js";
export { program } from "./transport.js";
export type * as types from "./types.js";
