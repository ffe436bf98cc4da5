import { InterbotError } from "./error.js";
import { InvalidArgumentError, IoError, StoppedError, errorClasses } from "./errors.js";
import type { Transport } from "./transport.js";
import type * as types from "./types.js";

/** Receives an event, and its approximate size in bytes. */
export type EventHandler = (event: { type?: string }, size: number) => void;

interface Deferred<T> {
  promise: Promise<T>;
  resolve(value: T): void;
  reject(reason: unknown): void;
}

/** Like `Promise.withResolvers`, but a rejection need not be handled. */
export function deferred<T>(): Deferred<T> {
  const result = {} as Deferred<T>;
  result.promise = new Promise((resolve, reject) => Object.assign(result, { resolve, reject }));
  result.promise.catch(() => {});
  return result;
}

/** Returns the exception for an error object of the API. */
export function toError({ kind, message, hint }: types.Error): InterbotError {
  return new (errorClasses[kind] ?? InterbotError)(message, hint);
}

/** Returns JSON text. Unlike `JSON.stringify`, it does not turn `NaN` into `null`. */
export function encode(value: unknown): string {
  try {
    return JSON.stringify(value, (_, item) => {
      if (typeof item === "number" && !Number.isFinite(item)) throw new Error(`${item}`);
      return item;
    });
  } catch (error) {
    throw new InvalidArgumentError(`cannot encode the value as JSON: ${(error as Error).message}`);
  }
}

/** One JSON-RPC connection, which lasts as long as one run of the program. */
export class Connection {
  isOpen = true;
  /** The cause of the connection's end, or `undefined` if the bot stopped in order. */
  readonly closed: Promise<InterbotError | undefined>;
  readonly transport: Transport;
  readonly #started = deferred<string>();
  readonly #responses = new Map<number, Deferred<unknown>>();
  readonly #subscribers = new Map<number, EventHandler>();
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

  /** Sends a request at once. */
  send(method: string, params: object, onEvent?: EventHandler) {
    const [id, response] = [++this.#lastId, deferred<unknown>()];
    try {
      if (!this.isOpen) throw new StoppedError("the bot has stopped");
      this.#write({ id, method, params });
      this.#responses.set(id, response);
      if (onEvent) this.#subscribers.set(id, onEvent);
    } catch (error) {
      response.reject(error);
    }
    return { id, response: response.promise };
  }

  /** Cancels a request or ends a subscription. */
  cancel(id: number): void {
    this.#subscribers.delete(id);
    if (this.isOpen) this.#write({ method: "cancel", params: { request: id } });
  }

  /** Closes the connection, which stops the bot if it is a child. Resolves like `closed`. */
  async close(): Promise<InterbotError | undefined> {
    this.isOpen = false;
    await this.transport.finish();
    return this.closed;
  }

  #write(message: object): void {
    this.transport.output.write(encode({ jsonrpc: "2.0", ...message }) + "\n");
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
    const { id, result, error, method, params } = JSON.parse(line);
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
  }
}
