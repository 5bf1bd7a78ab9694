import type { Transport } from "../http/transport.js";
import type { Limiter } from "../limiter.js";
import { ByLock } from "./by-lock.js";
import type { Claim } from "./claim.js";
import { Renewer } from "./renewer.js";

/** The state that the locks of one client share. */
export class LockContext {
  readonly transport: Transport;
  readonly renewer: Renewer;
  /** Aborts when the client begins to close. */
  readonly closing: AbortSignal;
  readonly held = new ByLock<Claim>();
  /** Limits the waiting requests for each lock, by its key. */
  readonly waits = new Map<string, Limiter>();
  /** Acquires and deletions that are under way, for which closing waits. */
  readonly pending = new Set<Promise<unknown>>();
  /** Set by a close that leaves all sessions and claims to expire. */
  keepsSessions = false;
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
