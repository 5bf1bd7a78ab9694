/** Follows the keys of the layers. */

import type { Item } from "../api/config.js";
import { BACKGROUND, now } from "../clock.js";
import { watchKeys } from "../config/watch.js";
import { CompactedError, ConfigError, HistoryChangedError } from "../errors.js";
import { pauseUntil } from "../signals.js";
import { REPORT_PERIOD_MS } from "./consumer.js";
import { ConfigSnapshot, mergeLayers, splitLayers } from "./layers.js";
import type { LiveState } from "./state.js";

export const RESTART_PAUSE_MS = 1_000;

export async function followKeys(state: LiveState): Promise<void> {
  void keepReporting(state);
  while (!state.stopped.aborted) {
    try {
      await followOneWatch(state);
    } catch (error) {
      if (!(error instanceof CompactedError || error instanceof HistoryChangedError)) {
        await state.failed(error);
      }
      await pauseUntil(now() + RESTART_PAUSE_MS, [state.stopped], BACKGROUND);
    }
  }
}

async function followOneWatch(state: LiveState): Promise<void> {
  const items = new Map<string, Item>();
  const options = { signals: [state.stopped], background: true };
  for await (const event of watchKeys(state.transport, { prefix: state.prefixes }, options)) {
    state.reached();
    for (const { key, item } of event.changes) {
      if (item === undefined) {
        items.delete(key);
      } else {
        items.set(key, item);
      }
    }
    await offer(state, event.revision, [...items.values()]);
  }
}

async function offer(state: LiveState, revision: number, items: Item[]): Promise<void> {
  const layers = splitLayers(state.prefixes, items);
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
async function keepReporting({ consumer, stopped }: LiveState): Promise<void> {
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
