/**
 * Limits the connections of a client's waits for one lock (C4).
 *
 * The first few waits simply have a request open. Each further one queues its claim, and opens a request only when it is
 * among the first `WINDOW` of those. A claim is sent only when all that are `WINDOW` or more ahead of it are queued, so
 * it cannot pass them. Therefore the claim that the server grants next always has a request open.
 */

import { keyOf, type Target } from "./target.js";

const WINDOW = 16;

interface Line {
  readonly first: Set<Place>;
  readonly further: Place[];
}

/** The lines of a client, by their locks. */
export type Lines = Map<string, Line>;

/** The place of one claim in its line. */
export class Place {
  readonly #lines: Lines;
  readonly #key: string;
  readonly #line: Line;
  readonly #mayQueue = new AbortController();
  readonly #mayWait = new AbortController();
  /** Whether the claims behind it need to know that it is queued. */
  #isAwaited = false;

  constructor(lines: Lines, target: Target) {
    this.#lines = lines;
    // Only claims for the same locks are certain to be granted in the order of their queueing.
    this.#key = JSON.stringify(target.parts.map(keyOf).sort());
    this.#line = lines.get(this.#key) ?? { first: new Set(), further: [] };
    lines.set(this.#key, this.#line);
    const { first, further } = this.#line;
    if (first.size < WINDOW && further.length === 0) {
      first.add(this);
      this.#mayQueue.abort(null);
      this.#mayWait.abort(null);
    } else {
      this.#isAwaited = true;
      further.push(this);
      this.#advance();
    }
  }

  /** Aborts when the claim may be sent. */
  get turnToQueue(): AbortSignal {
    return this.#mayQueue.signal;
  }

  /** Aborts when the claim is among the foremost. */
  get turnToWait(): AbortSignal {
    return this.#mayWait.signal;
  }

  /** Whether its next request may stay open. */
  get mayWait(): boolean {
    return this.turnToWait.aborted && !this.#isAwaited;
  }

  /** Records that the server has queued the claim. */
  queued(): void {
    if (this.#isAwaited) {
      this.#isAwaited = false;
      this.#advance();
    }
  }

  leave(): void {
    const { first, further } = this.#line;
    if (!first.delete(this)) {
      further.splice(further.indexOf(this), 1);
      this.#advance();
    }
    if (first.size + further.length === 0) {
      this.#lines.delete(this.#key);
    }
  }

  #advance(): void {
    const { further } = this.#line;
    further.slice(0, WINDOW).forEach((place) => place.#mayWait.abort(null));
    const awaited = further.findIndex((place) => place.#isAwaited);
    if (awaited >= 0) {
      further.slice(awaited, awaited + WINDOW).forEach((place) => place.#mayQueue.abort(null));
    }
  }
}
