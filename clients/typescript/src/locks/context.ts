import type { Transport } from "../http/transport.js";
import { ByLock } from "./by-lock.js";
import type { Claim } from "./claim.js";
import type { Lines } from "./line.js";
import { Renewer } from "./renewer.js";

/** The state that the locks of one client share. */
export class LockContext {
  readonly transport: Transport;
  readonly renewer: Renewer;
  /** Aborts when the client begins to close. */
  readonly closing: AbortSignal;
  readonly held = new ByLock<Claim>();
  readonly lines: Lines = new Map();
  /** Acquires and deletions that are under way, for which closing waits. */
  readonly pending = new Set<Promise<unknown>>();
  /** Set by a close that leaves all sessions and claims to expire. */
  keepsSessions = false;
  /** All waits together warn once for each outage. */
  hasWarnedOfOutage = false;
  readonly #warned = new Set<string>();

  constructor(transport: Transport, closing: AbortSignal) {
    this.transport = transport;
    this.renewer = new Renewer(transport);
    this.closing = closing;
  }

  /** Warns once for each text that names places in the program. */
  warnOnce(places: string, details: string): void {
    if (!this.#warned.has(places)) {
      this.#warned.add(places);
      this.transport.settings.warn(`${places}: ${details}`);
    }
  }

  async track<Result>(promise: Promise<Result>): Promise<Result> {
    this.pending.add(promise);
    try {
      return await promise;
    } finally {
      this.pending.delete(promise);
    }
  }
}
