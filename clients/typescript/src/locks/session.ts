/** Sessions that the client creates itself, and their end (C12). */

import { randomUUID } from "node:crypto";

import type { Session } from "../api/locks.js";
import { now, settledBy } from "../clock.js";
import { UnavailableError } from "../errors.js";
import { HEDGE_MS, type Policy } from "../http/call.js";
import type { Request } from "../http/endpoint.js";
import type { Schemas } from "../schemas.js";
import { pauseUntil, throwIfAborted } from "../signals.js";
import { BLOCK_GRACE_MS } from "./claim.js";
import type { LockContext } from "./context.js";
import { CLEANUP_MS, sendDelete } from "./deletion.js";
import { Lease, type LeaseTerms, sessionPath } from "./lease.js";
import { keepaliveHedgeMs, sendKeepalive } from "./renewer.js";

const DELETIONS_MAX = 8;

export async function openLease(
  context: LockContext,
  wanted: Omit<LeaseTerms, "id" | "path">,
  policy: Policy,
): Promise<Lease> {
  const { transport } = context;
  const { ttlMs, lockDelayMs } = wanted;
  const id = randomUUID();
  const path = sessionPath(id);
  const body: Schemas["SessionRequest"] = { ttl_ms: ttlMs, lock_delay_ms: lockDelayMs, name: transport.settings.name };
  let reply = await transport.send(
    { method: "PUT", path, json: () => body },
    { ...policy, lane: "claims", hedgeMs: HEDGE_MS },
  );
  // A slow write has used up much of the lease. A keepalive does not wait for the disks.
  if (now() - reply.sentAt > ttlMs / 3) {
    reply = await sendKeepalive(transport, id, { ...policy, hedgeMs: keepaliveHedgeMs(ttlMs) });
  }
  throwIfAborted([context.closing]);
  const lease = new Lease({ ...wanted, id, path }, reply.sentAt);
  context.renewer.add(lease);
  return lease;
}

/** `pending` has further operations to wait for. */
export async function closeLeases(
  context: LockContext,
  leases: Lease[],
  pending: Set<Promise<unknown>>,
): Promise<void> {
  const live = leases.filter((lease) => lease.isLive());
  leases.forEach((lease) => lease.beginClosing());
  if (!context.keepsSessions) {
    const deadline = now() + BLOCK_GRACE_MS;
    // An acquire that has just returned becomes a block only when its `await using` has run.
    await pauseUntil(now(), []);
    const blocks = leases.flatMap((lease) => [...lease.claims]).filter((claim) => claim.isBlock);
    await settledBy(deadline, Promise.all(blocks.map((claim) => claim.released)));
    await settledBy(deadline, Promise.allSettled(pending));
  }
  const isAtWork = (lease: Lease): boolean => [...lease.claims].some((claim) => claim.isBlock && !claim.isReleased);
  const idle = live.filter((lease) => lease.isLive() && !isAtWork(lease));
  leases.forEach((lease) => lease.stopRenewing());
  if (!context.keepsSessions) {
    await Promise.all(Array.from({ length: DELETIONS_MAX }, () => deleteSessions(context, idle)));
  }
}

/** Takes sessions from a list that it shares with others. One that it cannot delete is left to expire. */
async function deleteSessions({ transport }: LockContext, leases: Lease[]): Promise<void> {
  for (let lease = leases.pop(); lease !== undefined; lease = leases.pop()) {
    const { path, lockDelayMs } = lease.terms;
    const isLost = lockDelayMs > 0 && [...lease.claims].some((claim) => !claim.isReleased);
    const query: Request["query"] = isLost ? { lost: "true" } : {};
    try {
      await sendDelete(transport, { path, query }, { deadline: now() + CLEANUP_MS });
    } catch (error) {
      if (error instanceof UnavailableError) {
        leases.length = 0;
      }
    }
  }
}

export class SessionHandle implements Session {
  readonly id: string;
  readonly signal: AbortSignal;
  readonly #context: LockContext;
  readonly #lease: Lease;
  #closed: Promise<void> | undefined;

  constructor(context: LockContext, lease: Lease) {
    this.id = lease.terms.id;
    this.signal = lease.signal;
    this.#context = context;
    this.#lease = lease;
  }

  static leaseOf(session: Session, context: LockContext): Lease {
    if (!(#lease in session) || session.#context !== context) {
      throw new TypeError("session must be a session of this client");
    }
    return session.#lease;
  }

  close(): Promise<void> {
    this.#closed ??= this.#context.track(closeLeases(this.#context, [this.#lease], new Set()));
    return this.#closed;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
