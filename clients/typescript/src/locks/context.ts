import type { Transport } from "../http/transport.js";
import { Renewer } from "./renewer.js";

/** The state that the locks of one client share. */
export class LockContext {
  readonly transport: Transport;
  readonly renewer: Renewer;
  /** Aborts when the client begins to close. */
  readonly closing: AbortSignal;
  /** Acquires and deletions that are under way, for which closing waits. */
  readonly pending = new Set<Promise<unknown>>();
  /** The pairs of places in the program that a warning has named. */
  readonly warned = new Set<string>();
  /** Set by a close that leaves all sessions and claims to expire. */
  keepsSessions = false;

  constructor(transport: Transport, closing: AbortSignal) {
    this.transport = transport;
    this.renewer = new Renewer(transport);
    this.closing = closing;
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
