/** The config that is in effect, and the start of a live config. The followers of keys and of releases feed it. */

import type { LiveOptions, Snapshot } from "../api/live.js";
import { at, type Cancel, now } from "../clock.js";
import { ConfigError, describe, HoldfastError } from "../errors.js";
import type { Transport } from "../http/transport.js";
import { Cache } from "./cache.js";
import { Consumer } from "./consumer.js";
import { hasSameContent } from "./layers.js";

export const RESTART_PAUSE_MS = 1_000;
/** The 2 s before the cache is used pass in steps, so that a blocked event loop counts as only one. */
const CACHE_DELAY_STEPS = 8;
const CACHE_DELAY_STEP_MS = 250;

export class LiveState {
  readonly transport: Transport;
  readonly prefixes: string[];
  readonly options: LiveOptions;
  readonly consumer: Consumer;
  /** Aborts when the config is no longer followed. */
  readonly stopped: AbortSignal;
  /** Settles with the first config. */
  readonly started: Promise<Snapshot>;
  current: Snapshot | undefined;
  followError: Error | undefined;
  readonly #stop = new AbortController();
  readonly #cache: Cache | undefined;
  #cancelCacheStart: Cancel | undefined;
  #onStart: ((outcome: Snapshot | Promise<never>) => void) | undefined;
  /** Callbacks and writes of the cache run one at a time. */
  #last: Promise<unknown> = Promise.resolve();
  #warning: string | undefined;

  constructor(transport: Transport, prefixes: string[], options: LiveOptions) {
    const { released = false, once = false, labels = {}, cacheFile } = options;
    const { namespace, warn } = transport.settings;
    this.transport = transport;
    this.prefixes = prefixes;
    this.options = options;
    this.consumer = new Consumer(transport, { prefixes, released, once, labels });
    this.stopped = this.#stop.signal;
    this.started = new Promise((resolve) => (this.#onStart = resolve));
    if (cacheFile !== undefined) {
      this.#cache = new Cache(cacheFile, { namespace, prefixes, released }, warn);
      this.#startFromCacheAfter(CACHE_DELAY_STEPS);
    }
  }

  /** Records that the cluster has responded, so that a slow callback does not bring in the cache. */
  reached(): void {
    this.#cancelCacheStart?.();
  }

  /** Records that changes arrive. */
  follows(): void {
    this.reached();
    if (this.followError !== undefined) {
      this.followError = undefined;
      this.#warning = undefined;
    }
  }

  /** Records why changes do not arrive. */
  async cannotFollow(error: unknown): Promise<void> {
    if (!this.stopped.aborted) {
      this.followError = error as Error;
      await this.failed(error);
    }
  }

  /** Puts a config into effect. Returns the error if the program rejects it. */
  apply(next: Snapshot): Promise<ConfigError | undefined> {
    return this.#inTurn(() => this.#apply(next));
  }

  /** Makes a config that is in effect the last good one. */
  keep(good: Snapshot): Promise<void> {
    return this.#inTurn(async () => await this.#cache?.save(good));
  }

  /** Lets the program start with the config that is in effect. */
  announce(): void {
    this.#warning = undefined;
    if (this.current !== undefined) {
      this.#onStart?.(this.current);
      this.#onStart = undefined;
    }
  }

  /** A running program keeps its config. One that starts uses the cache, or gets the error. */
  async failed(error: unknown): Promise<void> {
    const message = describe(error);
    if (this.current === undefined && error instanceof HoldfastError && error.code !== "forbidden") {
      await this.#startFromCache(message);
    }
    if (this.current === undefined) {
      this.stop(error);
    } else if (message !== this.#warning && !this.stopped.aborted) {
      this.#warning = message;
      this.transport.settings.warn(`keeping the config of revision ${this.current.revision}: ${message}`);
    }
  }

  /** If the program has not started, it gets this error. */
  stop(reason: unknown): void {
    this.reached();
    this.#stop.abort(reason);
    this.#onStart?.(Promise.reject(reason as Error));
    this.#onStart = undefined;
  }

  #startFromCacheAfter(steps: number): void {
    if (steps === 0) {
      void this.#startFromCache("the cluster does not respond");
    } else {
      this.#cancelCacheStart = at(now() + CACHE_DELAY_STEP_MS, () => this.#startFromCacheAfter(steps - 1));
    }
  }

  #inTurn<Result>(step: () => Promise<Result>): Promise<Result> {
    const result = this.#last.then(step);
    this.#last = result;
    return result;
  }

  async #apply(next: Snapshot): Promise<ConfigError | undefined> {
    if (this.stopped.aborted) {
      return new ConfigError("the config is closed");
    }
    try {
      if (this.current === undefined || !hasSameContent(this.current, next)) {
        await this.options.onChange?.(next);
      }
    } catch (cause) {
      const what = next.release === undefined ? `revision ${next.revision}` : `the release ${next.release}`;
      return new ConfigError(`onChange has rejected ${what}: ${describe(cause)}`, { cause });
    }
    this.current = next;
    return undefined;
  }

  #startFromCache(why: string): Promise<void> {
    return this.#inTurn(async () => {
      const cached = this.current === undefined ? this.#cache?.load() : undefined;
      if (cached !== undefined && (await this.#apply(cached)) === undefined) {
        this.consumer.update({ applied: cached.revision });
        this.announce();
        this.#warning = why;
        this.transport.settings.warn(`starting from the cached config of revision ${cached.revision}: ${why}`);
      }
    });
  }
}
