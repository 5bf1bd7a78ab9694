/**
 * Follows the keys of the layers.
 *
 * One loop reads the changes, and another builds configs from them. A config costs in proportion to all keys, so a burst
 * of changes leads to few configs, and cannot block the event loop.
 */

import type { Item } from "../api/config.js";
import { BACKGROUND, now } from "../clock.js";
import { watchKeys } from "../config/watch.js";
import { CompactedError, ConfigError, HistoryChangedError } from "../errors.js";
import { Notifier, pauseUntil } from "../signals.js";
import { REPORT_PERIOD_MS } from "./consumer.js";
import { ConfigSnapshot, mergeLayers, splitLayers } from "./layers.js";
import { type LiveState, RESTART_PAUSE_MS } from "./state.js";

/** After building a config, it pauses for this many times as long. */
const PAUSE_FACTOR = 4;

export class KeyFollower {
  readonly #state: LiveState;
  readonly #items = new Map<string, Item>();
  readonly #changed = new Notifier();
  #revision = 0;

  constructor(state: LiveState) {
    this.#state = state;
  }

  async run(): Promise<void> {
    await Promise.all([this.#keepApplying(), this.#keepReporting(), this.#keepReading()]);
  }

  async #keepReading(): Promise<void> {
    const state = this.#state;
    while (!state.stopped.aborted) {
      try {
        await this.#read();
      } catch (error) {
        if (!(error instanceof CompactedError || error instanceof HistoryChangedError)) {
          await state.cannotFollow(error);
        }
        await pauseUntil(now() + RESTART_PAUSE_MS, [state.stopped], BACKGROUND);
      }
    }
  }

  async #read(): Promise<void> {
    const { transport, prefixes, stopped } = this.#state;
    for await (const event of watchKeys(transport, { prefix: prefixes }, { signals: [stopped], background: true })) {
      this.#state.follows();
      if (event.initial) {
        this.#items.clear();
      }
      for (const { key, item } of event.changes) {
        if (item === undefined) {
          this.#items.delete(key);
        } else {
          this.#items.set(key, item);
        }
      }
      this.#revision = event.revision;
      this.#changed.notify();
    }
  }

  async #keepApplying(): Promise<void> {
    const { stopped } = this.#state;
    let changed = this.#changed.signal;
    for (;;) {
      await pauseUntil(Infinity, [stopped, changed], BACKGROUND);
      if (stopped.aborted) {
        return;
      }
      changed = this.#changed.signal;
      const startedAt = now();
      const offered = this.#offer(this.#revision);
      const builtAt = now();
      await offered;
      await pauseUntil(now() + PAUSE_FACTOR * (builtAt - startedAt), [stopped], BACKGROUND);
    }
  }

  async #offer(revision: number): Promise<void> {
    const state = this.#state;
    const layers = splitLayers(state.prefixes, [...this.#items.values()]);
    const empty = state.options.allowEmpty ? undefined : state.prefixes.find((_, index) => layers[index]?.size === 0);
    const snapshot = new ConfigSnapshot(revision, undefined, mergeLayers(layers));
    const error =
      empty === undefined
        ? await state.apply(snapshot)
        : new ConfigError(`the prefix ${JSON.stringify(empty)} has no keys: set allowEmpty if that is intended`);
    if (error !== undefined) {
      state.consumer.update({ received: revision, failed: true, error: error.message });
      await state.failed(error);
      return;
    }
    const keys = layers.reduce((sum, layer) => sum + layer.size, 0);
    state.consumer.update({ received: revision, applied: revision, keys, failed: false, error: null });
    await state.keep(snapshot);
    state.announce();
  }

  /** These reports only serve the status, so their failures are ignored. */
  async #keepReporting(): Promise<void> {
    const { consumer, stopped } = this.#state;
    let changed = consumer.changed.signal;
    for (;;) {
      await pauseUntil(now() + REPORT_PERIOD_MS, [stopped, changed], BACKGROUND);
      if (stopped.aborted) {
        return;
      }
      changed = consumer.changed.signal;
      await consumer.report({ signals: [stopped], background: true }).catch(() => undefined);
    }
  }
}
