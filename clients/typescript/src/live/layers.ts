/** Merges the keys of several prefixes into one config. */

import type { Item } from "../api/config.js";
import type { Snapshot } from "../api/live.js";

export class ConfigSnapshot implements Snapshot {
  readonly revision: number;
  readonly release: string | undefined;
  readonly items: ReadonlyMap<string, Item>;

  constructor(revision: number, release: string | undefined, items: ReadonlyMap<string, Item>) {
    this.revision = revision;
    this.release = release;
    this.items = items;
  }

  text(name: string): string | undefined {
    return this.items.get(name)?.text;
  }
}

export function hasSameContent(one: Snapshot, other: Snapshot): boolean {
  function isInOther([name, item]: [string, Item]): boolean {
    const counterpart = other.items.get(name);
    return counterpart?.contentType === item.contentType && Buffer.compare(item.value, counterpart.value) === 0;
  }
  return one.release === other.release && one.items.size === other.items.size && [...one.items].every(isInOther);
}

export type Layer = Map<string, Item>;

/** Returns the keys under each prefix, by their names below it. */
export function splitLayers(prefixes: readonly string[], items: readonly Item[]): Layer[] {
  return prefixes.map((prefix) => {
    const below = items.filter((item) => item.key.startsWith(prefix));
    return new Map(below.map((item) => [item.key.slice(prefix.length), item]));
  });
}

/** A key of a later layer replaces whatever earlier ones have at, above or below its name. */
export function mergeLayers(layers: readonly Layer[]): Layer {
  const merged: Layer = new Map();
  for (const layer of layers) {
    const above = new Set([...layer.keys()].flatMap(ancestors));
    const hidesKeysBelow = (name: string): boolean => layer.has(name) && !isEmptyMap(layer.get(name));
    for (const name of merged.keys()) {
      if (above.has(name) || ancestors(name).some(hidesKeysBelow)) {
        merged.delete(name);
      }
    }
    const maps = new Set([...merged.keys()].flatMap(ancestors));
    for (const [name, item] of layer) {
      if (!(isEmptyMap(item) && maps.has(name))) {
        merged.set(name, item);
      }
    }
  }
  return new Map([...merged].sort(([one], [other]) => (one < other ? -1 : 1)));
}

function ancestors(name: string): string[] {
  return [...name.matchAll(/\//g)].map((slash) => name.slice(0, slash.index));
}

function isEmptyMap(item: Item | undefined): boolean {
  return item?.value.length === 2 && Buffer.from(item.value).toString() === "{}";
}
