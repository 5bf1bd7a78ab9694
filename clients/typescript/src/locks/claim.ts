/** A claim from its grant to its deletion (C7, C8, C10). */

import { at, BACKGROUND, type Cancel, now } from "../clock.js";
import { describe, type ErrorDetails, LockLostError, type LossReason } from "../errors.js";
import { onAbort, pollOnRead } from "../signals.js";
import type { LockContext } from "./context.js";
import { deleteClaim } from "./deletion.js";
import type { Lease } from "./lease.js";
import { describeTarget, type Target } from "./target.js";

/** The time that a block gets to end after the client has given up its lock. */
export const BLOCK_GRACE_MS = 5_000;

const EXPLANATIONS: Record<LossReason, string> = {
  deadline: "was not renewed in time: the cluster was out of reach, or the event loop was blocked",
  "max-hold": "has reached its maximum hold",
  revoked: "was revoked",
  "session-ended": "has ended with its session",
  closed: "was given up, because its client or session was closed",
  released: "was released",
};

/** The facts of a grant. */
export interface GrantTerms {
  id: string;
  path: string;
  target: Target;
  tokens: ReadonlyMap<string, number>;
  /** The cluster whose response has granted it. */
  cluster: string | undefined;
  /** The time at which the client learned of it. */
  grantedAt: number;
}

/** The public method that has asked for a claim. */
export interface CallSite {
  /** Made in a public method, so that its stack names the place in the program, and the blocks around it. */
  origin: Error;
  /** Whether the client runs the work, in a callback. */
  hasCallback: boolean;
}

export interface Caller extends CallSite {
  signal: AbortSignal | undefined;
  maxHoldMs: number | undefined;
}

const claimsBySignal = new WeakMap<AbortSignal, Claim>();

/** Returns the claims whose end aborts a signal. */
export function claimsBehind(signal: AbortSignal | undefined): Claim[] {
  const claim = signal && claimsBySignal.get(signal);
  return claim === undefined ? [] : [claim, ...claimsBehind(claim.outerSignal)];
}

export class Claim {
  readonly context: LockContext;
  readonly lease: Lease;
  readonly terms: GrantTerms;
  readonly caller: Caller;
  readonly signal: AbortSignal;
  /** The caller's signal, if it also cancels the work. */
  readonly outerSignal: AbortSignal | undefined;
  /** Resolves when the holder releases it. */
  readonly released: Promise<void>;
  /** Whether the client will learn when the work ends. */
  isBlock: boolean;
  /** Whether its loss has been thrown to the program. */
  isLossReported = false;
  readonly #controller = new AbortController();
  readonly #givenUpAt: number;
  readonly #cancels: Cancel[];
  #onReleased: (() => void) | undefined;
  #reason: LossReason | undefined;
  #isSignalled = false;
  #deletion: Promise<void> | undefined;

  constructor(context: LockContext, lease: Lease, terms: GrantTerms, caller: Caller) {
    this.context = context;
    this.lease = lease;
    this.terms = terms;
    this.caller = caller;
    this.isBlock = caller.hasCallback;
    this.outerSignal = caller.hasCallback ? caller.signal : undefined;
    this.released = new Promise((resolve) => (this.#onReleased = resolve));
    this.signal = pollOnRead(
      this.#controller.signal,
      () => this.#poll(),
      () => (this.isLossReported = true),
    );
    this.#givenUpAt = terms.grantedAt + (caller.maxHoldMs ?? Infinity);
    this.#cancels = [
      // This timer also keeps the process alive while the lock is held.
      at(this.#givenUpAt, () => this.#poll()),
      onAbort([this.outerSignal], (reason) => this.#controller.abort(reason)),
    ];
    claimsBySignal.set(this.signal, this);
    lease.add(this);
    context.held.add(this);
  }

  get target(): Target {
    return this.terms.target;
  }

  get grantedAt(): number {
    return this.terms.grantedAt;
  }

  get isReleased(): boolean {
    return this.#onReleased === undefined;
  }

  /** The reason why it is no longer held. This reads the clock. */
  get reason(): LossReason | undefined {
    this.#poll();
    return this.#reason;
  }

  /** Returns its signal after a look at the clock. */
  polledSignal(): AbortSignal {
    this.#poll();
    return this.signal;
  }

  /** Returns an error to throw, unless it is held. By default, the work that it interrupts may have taken effect. */
  loss(details: ErrorDetails = {}): LockLostError | undefined {
    const { reason } = this;
    this.isLossReported ||= reason !== undefined;
    return reason === undefined ? undefined : this.#error(reason, details);
  }

  markLost(reason: LossReason): void {
    this.#reason ??= reason;
  }

  signalLoss(): void {
    if (this.#reason !== undefined && !this.#isSignalled) {
      this.#isSignalled = true;
      this.context.held.delete(this);
      this.#cancels.forEach((cancel) => cancel());
      this.#controller.abort(this.#error(this.#reason, {}));
    }
  }

  /** Records that the server no longer has the claim. A forced lock stays closed until its release: a block's is at its end. */
  revoked(): void {
    this.#poll();
    this.#lose("revoked");
    this.lease.remove(this);
    if (!this.isBlock) {
      void this.#delete();
    } else if (this.lease.terms.isSole) {
      this.lease.stopRenewing();
    }
  }

  /** The lock counts as not held before anything is sent. */
  async release(): Promise<void> {
    this.#poll();
    const wasKept = this.lease.isLive() && this.lease.claims.has(this);
    const onReleased = this.#onReleased;
    this.#onReleased = undefined;
    this.#lose("released");
    const deletion = this.#delete();
    onReleased?.();
    // After an outage, the holder must not wait for a deletion that the expiry makes needless.
    if (wasKept || this.#reason === "released") {
      await deletion;
    }
  }

  /** Releases it where an error would hide the result of the work. */
  async releaseOrWarn(): Promise<void> {
    try {
      await this.release();
    } catch (error) {
      this.context.transport.settings.warn(`cannot release ${describeTarget(this.target)}: ${describe(error)}`);
    }
  }

  #poll(): void {
    if (this.#reason === undefined) {
      const time = now();
      if (time >= this.#givenUpAt && this.#givenUpAt < this.lease.endsAt) {
        this.#giveUp();
      }
      this.lease.isLive(time);
    }
    if (this.#reason === undefined && this.outerSignal?.aborted) {
      this.#controller.abort(this.outerSignal.reason);
    }
    this.signalLoss();
  }

  #giveUp(): void {
    const graceMs = Math.max(this.lease.terms.lockDelayMs, this.isBlock ? BLOCK_GRACE_MS : 0);
    this.#lose("max-hold");
    const cancel = at(now() + graceMs, () => void this.#delete(), BACKGROUND);
    void this.released.then(cancel);
  }

  #lose(reason: LossReason): void {
    this.markLost(reason);
    this.signalLoss();
  }

  #delete(): Promise<void> {
    if (this.#deletion === undefined) {
      const onGone = (): void => this.lease.remove(this);
      this.#deletion = deleteClaim(this.context, { path: this.terms.path, lease: this.lease, onGone });
      // Not every caller waits for it.
      this.#deletion.catch(() => undefined);
    }
    return this.#deletion;
  }

  #error(reason: LossReason, details: ErrorDetails): LockLostError {
    return new LockLostError(`${describeTarget(this.target)} ${EXPLANATIONS[reason]}`, {
      applied: "unknown",
      ...details,
      reason,
    });
  }
}
