import type { Watch } from "./api/config.js";
import { ClosedError } from "./errors.js";
import type { Signals } from "./signals.js";

/** A generator that can be closed while it waits. By itself, it would queue `return` behind a pending `next`. */
export class Watcher<Event> implements Watch<Event> {
  readonly #closed = new AbortController();
  readonly #events: AsyncGenerator<Event, undefined>;

  constructor(signals: Signals, start: (signals: Signals) => AsyncGenerator<Event, undefined>) {
    this.#events = start([this.#closed.signal, ...signals]);
  }

  async next(): Promise<IteratorResult<Event, undefined>> {
    try {
      return await this.#events.next();
    } catch (error) {
      if (error instanceof ClosedError) {
        return { done: true, value: undefined };
      }
      throw error;
    }
  }

  return(): Promise<IteratorResult<Event, undefined>> {
    this.close();
    return this.#events.return(undefined);
  }

  close(): void {
    this.#closed.abort(new ClosedError("the watch is closed"));
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }
}
