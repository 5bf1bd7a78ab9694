/** Renews all sessions of a client (C6), and ends their leases on time. */

import { at, BACKGROUND, type Cancel, now } from "../clock.js";
import { SessionEndedError, UnavailableError } from "../errors.js";
import type { Policy } from "../http/call.js";
import type { Reply } from "../http/endpoint.js";
import { bodyOf } from "../http/replies.js";
import type { Transport } from "../http/transport.js";
import { type Lease, sessionPath } from "./lease.js";

const BATCH_MAX = 256;
const SINGLE_CALLS_MAX = 8;
const HEDGE_MIN_MS = 250;
/** Timers stop in a suspend, so this is the longest time by which a signal is late after one. */
const TICK_MS = 250;
/** A little less than a fifth, because timers are late. */
const RENEWAL_SHARE = 1 / 6;

export function keepaliveHedgeMs(ttlMs: number): number {
  return Math.max(HEDGE_MIN_MS, ttlMs / 40);
}

export function sendKeepalive(transport: Transport, session: string, policy: Policy): Promise<Reply> {
  return transport.send({ method: "POST", path: `${sessionPath(session)}/keepalive` }, policy);
}

export class Renewer {
  readonly #transport: Transport;
  /** The time at which each lease is due. It is infinite while a renewal is under way. */
  readonly #dueAt = new Map<Lease, number>();
  readonly #awaitingSingleCall = new Set<Lease>();
  #singleCalls = 0;
  #hedgeMs = HEDGE_MIN_MS;
  #timer: { time: number; cancel: Cancel } | undefined;

  constructor(transport: Transport) {
    this.#transport = transport;
    transport.onOtherCluster = () => this.#renewAllNow();
  }

  get leases(): Lease[] {
    return [...this.#dueAt.keys()];
  }

  /** Renews a lease until it ends. */
  add(lease: Lease): void {
    this.#schedule(lease, 0);
  }

  /** A promoted standby has the sessions of its primary, and any other cluster has not. A keepalive tells which it is. */
  #renewAllNow(): void {
    for (const [lease, dueAt] of this.#dueAt) {
      this.#dueAt.set(lease, dueAt === Infinity ? dueAt : -Infinity);
    }
    this.#wakeBy(now());
  }

  #schedule(lease: Lease, notBefore: number): void {
    if (lease.isLive()) {
      const dueAt = Math.max(lease.renewedAt + RENEWAL_SHARE * lease.terms.ttlMs, notBefore);
      this.#dueAt.set(lease, dueAt);
      this.#wakeBy(Math.min(dueAt, now() + TICK_MS));
    }
  }

  #wakeBy(time: number): void {
    if (time < (this.#timer?.time ?? Infinity)) {
      this.#timer?.cancel();
      this.#timer = { time, cancel: at(time, () => this.#tick(), BACKGROUND) };
    }
  }

  #tick(): void {
    this.#timer = undefined;
    const time = now();
    let shortestTtlMs = Infinity;
    let nextTurn = Infinity;
    for (const [lease, dueAt] of this.#dueAt) {
      if (!lease.isLive(time)) {
        this.#dueAt.delete(lease);
        continue;
      }
      shortestTtlMs = Math.min(shortestTtlMs, lease.terms.ttlMs);
      if (dueAt <= time) {
        nextTurn = Math.min(nextTurn, time + RENEWAL_SHARE * lease.terms.ttlMs);
      }
      this.#wakeBy(Math.min(dueAt <= time ? Infinity : dueAt, lease.endsAt, time + TICK_MS));
    }
    if (nextTurn === Infinity) {
      return;
    }
    this.#hedgeMs = keepaliveHedgeMs(shortestTtlMs);
    const due = [...this.#dueAt].filter(([, dueAt]) => dueAt <= nextTurn).map(([lease]) => lease);
    due.forEach((lease) => this.#dueAt.set(lease, Infinity));
    if (due.length === 1) {
      this.#renewSingly(due);
      return;
    }
    for (let start = 0; start < due.length; start += BATCH_MAX) {
      void this.#renewTogether(due.slice(start, start + BATCH_MAX));
    }
  }

  #policy(leases: Lease[]): Policy {
    return {
      deadline: Math.max(...leases.map((lease) => lease.endsAt)),
      veto: () => (leases.some((lease) => lease.isLive()) ? undefined : "the sessions have ended"),
      hedgeMs: this.#hedgeMs,
      pauseMaxMs: this.#hedgeMs,
      retries: { unauthenticated: true, overloaded: leases.length === 1 },
      persists: true,
      background: true,
    };
  }

  async #renewTogether(leases: Lease[]): Promise<void> {
    const sessions = leases.map((lease) => lease.terms.id);
    const omitted = new Set(leases);
    try {
      const request = { method: "POST", path: "/v1/keepalives", json: () => ({ sessions }) } as const;
      const reply = await this.#transport.send(request, this.#policy(leases));
      const renewed = new Map(Object.entries(bodyOf(reply, "KeepalivesView").renewed));
      for (const lease of leases) {
        const view = renewed.get(lease.terms.id);
        if (view !== undefined) {
          lease.renewed(reply.sentAt, view);
          omitted.delete(lease);
          this.#schedule(lease, 0);
        }
      }
    } catch (error) {
      // Only a node's response leads to calls for single sessions, so that an outage does not multiply requests.
      if (error instanceof UnavailableError) {
        leases.forEach((lease) => this.#schedule(lease, now() + this.#hedgeMs));
        return;
      }
    }
    this.#renewSingly([...omitted].sort((one, other) => one.endsAt - other.endsAt));
  }

  #renewSingly(leases: Lease[]): void {
    leases.forEach((lease) => this.#awaitingSingleCall.add(lease));
    for (const lease of this.#awaitingSingleCall) {
      if (this.#singleCalls === SINGLE_CALLS_MAX) {
        return;
      }
      this.#awaitingSingleCall.delete(lease);
      if (lease.isLive()) {
        void this.#renewOne(lease);
      }
    }
  }

  async #renewOne(lease: Lease): Promise<void> {
    this.#singleCalls += 1;
    try {
      const reply = await sendKeepalive(this.#transport, lease.terms.id, this.#policy([lease]));
      lease.renewed(reply.sentAt, bodyOf(reply, "KeepaliveView"));
      this.#schedule(lease, 0);
    } catch (error) {
      if (error instanceof SessionEndedError) {
        lease.rejected(error.problem);
      }
      this.#schedule(lease, now() + this.#hedgeMs);
    }
    this.#singleCalls -= 1;
    this.#renewSingly([]);
  }
}
