/** The clusters that a client must not return to, because one that it has used replaced them (C1). */

import type { IncomingHttpHeaders } from "node:http";

const IDS_MAX = 16;
const ID = /^[A-Za-z0-9_.-]{1,64}$/;

export function clusterOf(headers: IncomingHttpHeaders): string | undefined {
  return headers["cluster-id"]?.toString();
}

export class ReplacedClusters {
  /** Newest first. */
  #ids: string[] = [];

  /** The value of `Replaced-Clusters`. */
  get header(): string | undefined {
    return this.#ids.length === 0 ? undefined : this.#ids.join(", ");
  }

  /** Remembers the predecessors that a response names, unless its own cluster is replaced. */
  learn(headers: IncomingHttpHeaders): void {
    const cluster = clusterOf(headers);
    const list = headers["cluster-replaces"]?.toString();
    if (cluster === undefined || list === undefined || this.#ids.includes(cluster)) {
      return;
    }
    const listed = list.split(",").map((entry) => entry.trim());
    const valid = listed.filter((id) => id !== cluster && ID.test(id));
    this.#ids = [...new Set([...valid, ...this.#ids])].slice(0, IDS_MAX);
  }

  /** Returns the cluster of a response if it is one of these. */
  find(headers: IncomingHttpHeaders): string | undefined {
    return this.#ids.find((id) => id === clusterOf(headers));
  }
}
