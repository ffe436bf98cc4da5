import type { ErrorKind } from "./types.js";

/** A request has failed. Each kind of failure has a subclass. */
export class InterbotError extends Error {
  /** The class of the failure, such as `"not_found"`. */
  readonly kind: ErrorKind | "unknown" = "unknown";
  /** What the bot's owner can do about it. */
  readonly hint?: string;

  constructor(message: string, hint?: string | null) {
    super(message);
    this.name = new.target.name;
    this.hint = hint ?? undefined;
  }
}
