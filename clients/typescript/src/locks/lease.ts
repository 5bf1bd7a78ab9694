/** The client's side of a session (C5, C7). */

import { now } from "../clock.js";
import { ClosedError, type LossReason, type Problem, SessionEndedError } from "../errors.js";
import type { Schemas } from "../schemas.js";
import { pollOnRead } from "../signals.js";
import type { Claim, GrantTerms } from "./claim.js";
import { SessionQueue } from "./queue.js";

export const DEFAULT_TTL_MS = 15_000;

export interface LeaseTerms {
  id: string;
  ttlMs: number;
  lockDelayMs: number;
  /** Deleting this ends the session. For one that a claim has created, it is the claim's path. */
  path: string;
  /** Whether it exists for one claim alone. */
  isSole: boolean;
}

export function sessionPath(id: string): string {
  return `/v1/sessions/${encodeURIComponent(id)}`;
}

/** Returns a check of whether a keepalive lists a grant as held. */
export function listing(view: Schemas["KeepaliveView"]): (grant: GrantTerms) => boolean {
  // The token alone would not do: another cluster can have the same one, in a session with the same id.
  const held = new Set(view.claims.map((listed) => [listed.state, listed.claim, listed.fencing_token].join()));
  return (grant) => [...grant.tokens.values()].every((token) => held.has(["held", grant.id, token].join()));
}

export class Lease {
  readonly terms: LeaseTerms;
  /** Its claims that were granted, and that the server may still have. */
  readonly claims = new Set<Claim>();
  readonly queue = new SessionQueue();
  /** Aborts when it ends or begins to close. While it closes, it is still renewed. */
  readonly signal: AbortSignal;
  /** Whether a wait has warned that it may be an unreported deadlock. */
  hasWarned = false;
  readonly #controller = new AbortController();
  #renewedAt: number;
  #hasEnded = false;

  constructor(terms: LeaseTerms, sentAt: number) {
    this.terms = terms;
    this.#renewedAt = sentAt;
    this.signal = pollOnRead(this.#controller.signal, () => this.isLive());
  }

  /** The time at which the last attempt that renewed it was sent. */
  get renewedAt(): number {
    return this.#renewedAt;
  }

  get endsAt(): number {
    return this.#renewedAt + 0.99 * this.terms.ttlMs - 10;
  }

  /** Ends the lease if its time has passed. */
  isLive(time: number = now()): boolean {
    if (!this.#hasEnded && time >= this.endsAt) {
      this.#end("deadline", new SessionEndedError(`the session ${this.terms.id} was not renewed within its TTL`));
    }
    return !this.#hasEnded;
  }

  renewed(sentAt: number, view: Schemas["KeepaliveView"]): void {
    if (!this.isLive()) {
      return;
    }
    this.#renewedAt = Math.max(this.#renewedAt, sentAt);
    const isListed = listing(view);
    for (const claim of this.claims) {
      if (claim.grantedAt < sentAt && !isListed(claim.terms)) {
        claim.revoked();
      }
    }
  }

  add(claim: Claim): void {
    this.claims.add(claim);
    this.queue.granted(claim);
  }

  /** Records that the server no longer has a claim. */
  remove(claim: Claim): void {
    this.claims.delete(claim);
    this.queue.ended(claim);
  }

  /** Records that the server no longer has the session. */
  rejected(problem: Problem | undefined): void {
    if (this.isLive()) {
      const error = new SessionEndedError(`the session ${this.terms.id} has ended`, { problem });
      const wasForced = problem?.reason === "forced";
      this.#end(wasForced ? "revoked" : "session-ended", error);
      if (wasForced) {
        this.claims.forEach((claim) => claim.revoked());
      }
    }
  }

  beginClosing(): void {
    this.isLive();
    this.#signalEnd("closed", new ClosedError("the session is closed"));
  }

  stopRenewing(): void {
    this.#end("closed", new ClosedError("the session is closed"));
  }

  #end(reason: LossReason, error: Error): void {
    this.#hasEnded = true;
    this.#signalEnd(reason, error);
  }

  #signalEnd(reason: LossReason, error: Error): void {
    // A listener of one lock can check another, so all count as lost before any listener runs.
    this.claims.forEach((claim) => claim.markLost(reason));
    this.#controller.abort(error);
    this.claims.forEach((claim) => claim.signalLoss());
  }
}
