import { InterbotError } from "./error.js";
import { CancelledError, IoError, StoppedError, errorClasses } from "./errors.js";
import { encode, parse } from "./json.js";
import type { Transport } from "./transport.js";
import type * as types from "./types.js";

/**
 * The bot refuses requests beyond 64 MiB of open ones, and counts each as at least 4 KiB. Half of
 * that is left to subscriptions, the results of commands and renewals, which must not wait.
 */
const WINDOW_BYTES = 32 << 20;
const MIN_REQUEST_BYTES = 4 << 10;

/** Receives an event, and its approximate size in bytes. */
export type EventHandler = (event: { type?: string }, size: number) => void;

/** Like `Promise.withResolvers`, but a rejection need not be handled. */
export function deferred<T>(): PromiseWithResolvers<T> {
  const result = Promise.withResolvers<T>();
  result.promise.catch(() => {});
  return result;
}

/** Returns the exception for an error object of the API. */
export function toError({ kind, message, hint }: types.Error): InterbotError {
  return new (errorClasses[kind] ?? InterbotError)(message, hint);
}

const toLine = (message: object) => encode({ jsonrpc: "2.0", ...message }) + "\n";

/** One JSON-RPC connection, which lasts as long as one run of the program. */
export class Connection {
  isOpen = true;
  /** The cause of the connection's end, or `undefined` if the bot stopped in order. */
  readonly closed: Promise<InterbotError | undefined>;
  readonly transport: Transport;
  readonly #started = deferred<string>();
  readonly #responses = new Map<number, PromiseWithResolvers<unknown>>();
  readonly #subscribers = new Map<number, EventHandler>();
  /** The requests that wait for room in the window. None has an id below `#firstWaiting`. */
  readonly #waiting = new Map<number, { line: string; size: number }>();
  /** The sizes of the requests in the window. */
  readonly #window = new Map<number, number>();
  #windowBytes = 0;
  #firstWaiting = 1;
  #lastId = 0;
  #stopped?: { error: types.Error | null };

  constructor(transport: Transport) {
    this.transport = transport;
    // The reader notices the end of the connection, and knows its cause.
    transport.output.on("error", () => {});
    this.closed = this.#read();
  }

  get pid(): number | undefined {
    return this.transport.pid;
  }

  /** Resolves to the bot's id, or rejects with the reason why the bot did not start. */
  get started(): Promise<string> {
    return this.#started.promise;
  }

  /** Sends a request, after earlier ones have made room for it if too many are open. */
  send(method: string, params: object, onEvent?: EventHandler) {
    const [id, response] = [++this.#lastId, deferred<unknown>()];
    try {
      if (!this.isOpen) throw new StoppedError("the bot has stopped");
      const line = toLine({ id, method, params });
      this.#responses.set(id, response);
      if (onEvent) this.#subscribers.set(id, onEvent);
      if (onEvent || method === "respond" || method === "renew_claim") {
        this.#write(line);
      } else {
        this.#waiting.set(id, { line, size: Math.max(Buffer.byteLength(line), MIN_REQUEST_BYTES) });
        this.#fillWindow();
      }
    } catch (error) {
      response.reject(error);
    }
    return { id, response: response.promise };
  }

  /** Cancels a request or ends a subscription. */
  cancel(id: number): void {
    this.#subscribers.delete(id);
    if (this.#waiting.delete(id)) {
      this.#responses.get(id)?.reject(new CancelledError("the request was cancelled"));
      this.#responses.delete(id);
      this.#fillWindow();
    } else {
      this.#write(toLine({ method: "cancel", params: { request: id } }));
    }
  }

  /** Closes the connection, which stops the bot if it is a child. Resolves like `closed`. */
  async close(): Promise<InterbotError | undefined> {
    this.isOpen = false;
    await this.transport.finish();
    return this.closed;
  }

  #fillWindow(): void {
    for (; this.#firstWaiting <= this.#lastId; this.#firstWaiting++) {
      const id = this.#firstWaiting;
      const request = this.#waiting.get(id);
      if (!request) continue;
      if (this.#window.size > 0 && this.#windowBytes + request.size > WINDOW_BYTES) return;
      this.#waiting.delete(id);
      this.#window.set(id, request.size);
      this.#windowBytes += request.size;
      this.#write(request.line);
    }
  }

  #write(line: string): void {
    if (this.isOpen) this.transport.output.write(line);
  }

  async #read(): Promise<InterbotError | undefined> {
    let failure: InterbotError | undefined;
    try {
      // `readline` would also split at U+2028, which JSON allows inside strings.
      let partial = "";
      for await (const chunk of this.transport.input.setEncoding("utf8")) {
        const lines: string[] = chunk.split("\n");
        lines[0] = partial + lines[0];
        partial = lines.pop() ?? "";
        for (const line of lines) this.#handle(line);
      }
    } catch (error) {
      if (error instanceof SyntaxError) {
        failure = new IoError(`the bot has sent something other than JSON-RPC: ${error.message}`);
      }
    }
    this.isOpen = false;
    const end = await this.transport.finish();
    if (!this.#stopped) failure ??= new StoppedError(end);
    else if (this.#stopped.error) failure = toError(this.#stopped.error);

    for (const waiting of [this.#started, ...this.#responses.values()]) {
      waiting.reject(failure ?? new StoppedError("the bot has stopped"));
    }
    return failure;
  }

  #handle(line: string): void {
    const { id, result, error, method, params } = parse(line);
    if (method === "started") {
      this.#started.resolve(params.bot);
    } else if (method === "stopped") {
      this.#stopped = params;
    } else if (method === "event") {
      this.#subscribers.get(params.subscription)?.(params.event, line.length);
      if (params.event?.type === "ended") this.#subscribers.delete(params.subscription);
    } else if (error) {
      this.#responses.get(id)?.reject(toError(error.data));
      this.#subscribers.delete(id);
    } else {
      this.#responses.get(id)?.resolve(result);
    }
    this.#responses.delete(id);
    this.#windowBytes -= this.#window.get(id) ?? 0;
    if (this.#window.delete(id)) this.#fillWindow();
  }
}
