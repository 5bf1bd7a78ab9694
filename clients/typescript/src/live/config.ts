/** Opens and closes a live config. */

import type { LiveConfig, LiveOptions, Snapshot } from "../api/live.js";
import { checkArgument, checkOptions, prefixList } from "../arguments.js";
import { at, BACKGROUND, type Cancel, now } from "../clock.js";
import { ClosedError, describe, fromCancellation } from "../errors.js";
import type { Transport } from "../http/transport.js";
import { onAbort, type Signals, throwIfAborted } from "../signals.js";
import type { ConsumerState } from "./consumer.js";
import { followKeys } from "./keys.js";
import { ReleaseFollower } from "./releases.js";
import { LiveState } from "./state.js";

const LAST_REPORT_MS = 5_000;
/** A process that outlives the end of an `await using` scope by this long has not died of an exception in it. */
const SURVIVAL_MS = 5_000;

/** The configs that have not sent their last report. A process that runs out of work closes them. */
const unreported = new Set<OpenConfig>();

function closeAll(exitCode: number): void {
  const error = exitCode === 0 ? undefined : `the process exits with code ${exitCode}`;
  unreported.forEach((config) => void config.close(error));
}

export async function openLiveConfig(
  transport: Transport,
  prefixes: string | readonly string[],
  options: LiveOptions,
  closing: AbortSignal,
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
  const signals = [options.signal, closing];
  throwIfAborted(signals);
  const state = new LiveState(transport, folders, { ...options });
  void (options.released ? new ReleaseFollower(state).run() : followKeys(state));
  const config = new OpenConfig(state, await firstConfig(state, signals));
  if (options.once) {
    await config.close();
  }
  return config;
}

async function firstConfig(state: LiveState, signals: Signals): Promise<Snapshot> {
  const cancels = [
    onAbort(signals, (reason) => state.stop(fromCancellation(reason, "no"))),
    // The followers do not keep the process alive, so this timer does until the start.
    at(Infinity, () => undefined),
  ];
  try {
    return await state.started;
  } finally {
    cancels.forEach((cancel) => cancel());
  }
}

export class OpenConfig implements LiveConfig {
  readonly #state: LiveState;
  readonly #first: Snapshot;
  #closed: Promise<void> | undefined;
  #cancelLateClose: Cancel | undefined;

  constructor(state: LiveState, first: Snapshot) {
    this.#state = state;
    this.#first = first;
    if (unreported.size === 0) {
      process.on("beforeExit", closeAll);
    }
    unreported.add(this);
  }

  static of(transport: Transport): OpenConfig[] {
    return [...unreported].filter((config) => config.#state.transport === transport);
  }

  get current(): Snapshot {
    return this.#state.current ?? this.#first;
  }

  text(name: string): string | undefined {
    return this.current.text(name);
  }

  close(error?: unknown): Promise<void> {
    this.#closed ??= this.#close(error);
    return this.#closed;
  }

  /** A scope ends in the same way with and without an exception, and a crash must not count as a graceful shutdown. */
  [Symbol.asyncDispose](): Promise<void> {
    this.#state.stop(new ClosedError("the config is closed"));
    this.#cancelLateClose ??= at(now() + SURVIVAL_MS, () => void this.close(), BACKGROUND);
    return Promise.resolve();
  }

  async #close(error: unknown): Promise<void> {
    const { consumer, options } = this.#state;
    this.#state.stop(new ClosedError("the config is closed"));
    this.#cancelLateClose?.();
    unreported.delete(this);
    if (unreported.size === 0) {
      process.off("beforeExit", closeAll);
    }
    // No step waits for a consumer that reads once, and it stays in the status until it is forgotten.
    const ending: ConsumerState =
      error === undefined ? { leaving: !options.once } : { failed: true, error: describe(error) };
    consumer.update(ending);
    // Without a quorum the report is lost, and the consumer counts as dead. A config from the cache has none to end.
    if (consumer.state.received !== undefined) {
      await consumer.report({ deadline: now() + LAST_REPORT_MS }).catch(() => undefined);
    }
  }
}
