/** Opens and closes a live config. */

import { constants } from "node:os";

import type { LiveConfig, LiveOptions, Snapshot } from "../api/live.js";
import { checkArgument, checkOptions, prefixList } from "../arguments.js";
import { at, now } from "../clock.js";
import { ClosedError, describe, fromCancellation } from "../errors.js";
import type { Transport } from "../http/transport.js";
import { onAbort, type Signals, throwIfAborted } from "../signals.js";
import { KeyFollower } from "./keys.js";
import { ReleaseFollower } from "./releases.js";
import { LiveState } from "./state.js";

const LAST_REPORT_MS = 1_000;

/** The configs of a client that have not sent their last report. */
export type OpenConfigs = Set<OpenConfig>;

export async function openLiveConfig(
  transport: Transport,
  prefixes: string | readonly string[],
  options: LiveOptions,
  client: { closing: AbortSignal; configs: OpenConfigs },
): Promise<OpenConfig> {
  checkOptions(options, {
    signal: "signal",
    released: "boolean",
    onChange: "function",
    health: "function",
    healthFailures: "count",
    cacheFile: "name",
    allowEmpty: "boolean",
    once: "boolean",
    labels: "object",
  });
  Object.entries(options.labels ?? {}).forEach(([name, value]) => checkArgument(`the label ${name}`, value, "text"));
  if (options.health !== undefined && !options.released) {
    throw new TypeError("health needs released: true, because only a rollout checks it");
  }
  const folders = prefixList(prefixes).map((prefix) => (prefix === "" || prefix.endsWith("/") ? prefix : `${prefix}/`));
  const signals = [options.signal, client.closing];
  throwIfAborted(signals);
  const config = new OpenConfig(new LiveState(transport, folders, { ...options }), client.configs);
  await config.start(signals);
  return config;
}

export class OpenConfig implements LiveConfig {
  readonly #state: LiveState;
  readonly #configs: OpenConfigs;
  #closed: Promise<void> | undefined;

  constructor(state: LiveState, configs: OpenConfigs) {
    this.#state = state;
    this.#configs = configs;
    configs.add(this);
  }

  get current(): Snapshot {
    return this.#state.current as Snapshot;
  }

  get followError(): Error | undefined {
    return this.#state.followError;
  }

  text(name: string): string | undefined {
    return this.current.text(name);
  }

  /** Waits for the first config. The program gets this object only afterwards. */
  async start(signals: Signals): Promise<void> {
    const state = this.#state;
    const cancels = [
      onAbort(signals, (reason) => state.stop(fromCancellation(reason, "no"))),
      // The followers do not keep the process alive, so this timer does until the start.
      at(Infinity, () => undefined),
    ];
    void (state.options.released ? new ReleaseFollower(state) : new KeyFollower(state)).run();
    try {
      await state.started;
    } catch (error) {
      await this.close();
      throw error;
    } finally {
      cancels.forEach((cancel) => cancel());
    }
    if (state.options.once) {
      await this.close();
    }
  }

  close(error?: unknown): Promise<void> {
    this.#closed ??= this.#close(error);
    return this.#closed;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(error: unknown): Promise<void> {
    const { consumer, options } = this.#state;
    const { received } = consumer.state;
    this.#state.stop(new ClosedError("the config is closed"));
    this.#configs.delete(this);
    // Callbacks pass `null`, and signal handlers a name, for no error.
    const isOrderly =
      error === undefined || error === null || (typeof error === "string" && error in constants.signals);
    // No step waits for a consumer that reads once, and it stays in the status until it is forgotten.
    if (!options.once) {
      consumer.update(isOrderly ? { leaving: true } : { applied: 0, failed: true, error: describe(error) });
    }
    // The leader counts a release as received before it responds, so it may wait for a consumer that has none.
    if (received !== undefined || (options.released && !options.once)) {
      await consumer.report({ deadline: now() + LAST_REPORT_MS }).catch(() => undefined);
    }
  }
}
