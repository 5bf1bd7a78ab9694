/** Orders the users of one session, and tells the server which claims depend on each wait (C13). */

import { at, BACKGROUND, now } from "../clock.js";
import type { Problem } from "../errors.js";
import { pauseUntil, type Signals } from "../signals.js";
import { ByLock } from "./by-lock.js";
import type { Claim } from "./claim.js";
import { mayBeOwn, type OwnLocks } from "./nesting.js";
import { blockers, competes, isSameLock, keyOf, type Target } from "./target.js";

const SWEEP_MS = 1_000;
/** The most claims that the field `holding` can name. */
const HOLDING_MAX = 64;

export interface Waiter {
  readonly target: Target;
  readonly own: OwnLocks;
  readonly canWait: boolean;
  /** The session's claims in the cycle for which the server has last rejected it. */
  stuckOn: Claim[];
}

export class SessionQueue {
  readonly #claims = new ByLock<Claim>();
  readonly #claimsById = new Map<string, Claim>();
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
    this.#claimsById.set(claim.terms.id, claim);
  }

  ended(claim: Claim): void {
    this.#claims.delete(claim);
    this.#claimsById.delete(claim.terms.id);
    this.wake(claim.target);
  }

  /**
   * Returns the field `holding` of a wait. It names the claims on the same locks: the server then does not queue the wait
   * behind them, so that their holders can pass it. It also names those of the caller, and for a probe those of the
   * waiters behind it.
   */
  holding(waiter: Waiter, { isProbe }: { isProbe: boolean }): string[] {
    const named = new Set(this.#claims.sharing(waiter.target));
    // The loop also visits the waiters that it adds.
    const dependents = new Set(this.#claimsById.size === 0 ? [] : [waiter]);
    const visited = new Set<string>();
    for (const { own, target } of dependents) {
      const ids = [...own.certain.map((claim) => claim.terms.id), ...own.onStack()];
      const held = ids.flatMap((id) => this.#claimsById.get(id) ?? []);
      held.forEach((claim) => named.add(claim));
      for (const part of [target, ...held.map((claim) => claim.target)].flatMap((closed) => closed.parts)) {
        if (isProbe && !visited.has(keyOf(part))) {
          visited.add(keyOf(part));
          [...this.#waiters.on(part)].filter((other) => other.canWait).forEach((other) => dependents.add(other));
        }
      }
    }
    return Array.from(named, (claim) => claim.terms.id).slice(0, HOLDING_MAX);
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
        // If that one waits for the caller, so do all behind it.
        if (earlier === waiter || (earlier.stuckOn.length > 0 && this.leadsBack(earlier.stuckOn, waiter))) {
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

  /** Records the server's `would-deadlock`, and returns whether it is for the caller and not for another user. */
  isCallersCycle({ stuck }: Problem, waiter: Waiter): boolean {
    const { lock, election } = stuck?.at(-1)?.waits_for ?? {};
    const last =
      lock === undefined
        ? ({ kind: "election", name: election ?? "" } as const)
        : ({ kind: "lock", name: lock } as const);
    waiter.stuckOn = [...this.#claims.on(last)];
    return this.leadsBack(waiter.stuckOn, waiter);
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
