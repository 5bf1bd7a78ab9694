/** Orders the users of one session, which the server treats as one thread (C13). */

import { at, BACKGROUND, now } from "../clock.js";
import type { Problem } from "../errors.js";
import { pauseUntil, type Signals } from "../signals.js";
import { ByLock } from "./by-lock.js";
import type { Claim } from "./claim.js";
import { mayBeOwn, type OwnLocks } from "./nesting.js";
import { blockers, competes, isSameLock, type Target } from "./target.js";

const SWEEP_MS = 1_000;

export interface Waiter {
  readonly target: Target;
  readonly own: OwnLocks;
  readonly canWait: boolean;
}

export class SessionQueue {
  readonly #claims = new ByLock<Claim>();
  readonly #waiters = new ByLock<Waiter>();
  /** The waiters that are certain to hold each claim. */
  readonly #holders = new WeakMap<Claim, Set<Waiter>>();
  readonly #sleeping = new Map<Waiter, AbortController>();
  #isSweepDue = false;

  join(waiter: Waiter): void {
    this.#waiters.add(waiter);
    for (const claim of waiter.own.certain) {
      this.#holders.set(claim, (this.#holders.get(claim) ?? new Set<Waiter>()).add(waiter));
    }
  }

  leave(waiter: Waiter): void {
    this.#waiters.delete(waiter);
    waiter.own.certain.forEach((claim) => this.#holders.get(claim)?.delete(waiter));
    this.wake(waiter.target);
  }

  granted(claim: Claim): void {
    this.#claims.add(claim);
  }

  ended(claim: Claim): void {
    this.#claims.delete(claim);
    this.wake(claim.target);
  }

  /** Waits until it may be the waiter's turn. */
  async sleep(waiter: Waiter, until: number, signals: Signals): Promise<void> {
    const woken = new AbortController();
    this.#sleeping.set(waiter, woken);
    this.#scheduleSweep();
    await pauseUntil(until, [...signals, woken.signal]);
    this.#sleeping.delete(waiter);
  }

  /** Wakes only those at the front, so that a handoff does not cost in proportion to the queue. */
  wake(target: Target): void {
    for (const part of target.parts) {
      for (const waiter of this.#waiters.on(part)) {
        const woken = this.#sleeping.get(waiter);
        if (woken !== undefined && this.isBehind(waiter)) {
          break;
        }
        woken?.abort(null);
      }
    }
  }

  /** Returns whether an earlier waiter must go first. */
  isBehind(waiter: Waiter): boolean {
    return waiter.target.parts.some((part) => {
      for (const earlier of this.#waiters.on(part)) {
        if (earlier === waiter) {
          break;
        }
        if (earlier.canWait && competes(earlier.target, waiter.target) && !this.#mayWaitFor(earlier, waiter)) {
          return true;
        }
      }
      return false;
    });
  }

  /** Returns the session's own claims that are in the way. */
  blockersOf(waiter: Waiter): Claim[] {
    return blockers(waiter.target, this.#claims.sharing(waiter.target));
  }

  /** Returns whether these claims cannot end before the waiter's call does: directly, or through other waiters. */
  leadsBack(claims: Iterable<Claim>, waiter: Waiter): boolean {
    // The loop also visits the claims that it adds.
    const reached = new Set(claims);
    for (const claim of reached) {
      if (waiter.own.certain.includes(claim)) {
        return true;
      }
      for (const holder of this.#holders.get(claim) ?? []) {
        this.blockersOf(holder).forEach((next) => reached.add(next));
      }
    }
    return false;
  }

  /** Returns whether the server's `would-deadlock` is for the caller, and not an effect of sharing the session. */
  isCallersCycle({ stuck }: Problem, waiter: Waiter): boolean {
    const { lock, election } = stuck?.at(-1)?.waits_for ?? {};
    const last =
      lock === undefined
        ? ({ kind: "election", name: election ?? "" } as const)
        : ({ kind: "lock", name: lock } as const);
    return this.leadsBack(this.#claims.on(last), waiter);
  }

  /**
   * Finds the waiters that `wake` misses, because they may pass others or are in a cycle. With a timer for each of
   * thousands of waiters, a slow process would run nothing but those timers, and renew no session.
   */
  #scheduleSweep(): void {
    if (!this.#isSweepDue && this.#sleeping.size > 0) {
      this.#isSweepDue = true;
      at(now() + SWEEP_MS, () => this.#sweep(), BACKGROUND);
    }
  }

  #sweep(): void {
    for (const [waiter, woken] of this.#sleeping) {
      const inTheWay = this.blockersOf(waiter);
      if (inTheWay.length === 0 ? !this.isBehind(waiter) : this.leadsBack(inTheWay, waiter)) {
        woken.abort(null);
      }
    }
    this.#isSweepDue = false;
    this.#scheduleSweep();
  }

  /** Returns whether an earlier waiter waits for a lock of the later one. Queueing behind it would hide a deadlock. */
  #mayWaitFor(earlier: Waiter, later: Waiter): boolean {
    const isOtherLock = (claim: Claim): boolean =>
      !claim.target.parts.some((held) => later.target.parts.some((part) => isSameLock(part, held)));
    // A handle on the same lock does not count, or readers would starve a writer.
    return this.blockersOf(earlier).some(
      (claim) => later.own.isLikely(claim) || (mayBeOwn(claim, later.own) && isOtherLock(claim)),
    );
  }
}
