import { keyOf, type Part, type Target } from "./target.js";

/** Finds claims or waiters by their locks, so that no step costs in proportion to all of them. */
export class ByLock<Entry extends { target: Target }> {
  readonly #entries = new Map<string, Set<Entry>>();

  add(entry: Entry): void {
    for (const key of entry.target.parts.map(keyOf)) {
      this.#entries.set(key, (this.#entries.get(key) ?? new Set<Entry>()).add(entry));
    }
  }

  delete(entry: Entry): void {
    for (const key of entry.target.parts.map(keyOf)) {
      const entries = this.#entries.get(key);
      if (entries?.delete(entry) && entries.size === 0) {
        this.#entries.delete(key);
      }
    }
  }

  /** In the order in which they were added. */
  on(lock: Pick<Part, "kind" | "name">): Iterable<Entry> {
    return this.#entries.get(keyOf(lock)) ?? [];
  }

  /** Returns those that have any lock of a target. */
  sharing(target: Target): Entry[] {
    return [...new Set(target.parts.flatMap((part) => [...this.on(part)]))];
  }
}
