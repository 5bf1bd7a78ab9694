/** Orders the users of one session, which the server treats as one thread (C13). */

import type { Problem } from "../errors.js";
import { Notifier } from "../signals.js";
import type { Claim } from "./claim.js";
import { mayBeOwn, type OwnLocks } from "./nesting.js";
import { blockers, competes, type Target } from "./target.js";

export interface Waiter {
  readonly target: Target;
  readonly own: OwnLocks;
  readonly canWait: boolean;
}

export class SessionQueue {
  /** Occurs when a waiter leaves, or a claim of the session ends or is downgraded. */
  readonly changed = new Notifier();
  readonly #claims: ReadonlySet<Claim>;
  /** In the order of their calls. */
  readonly #waiters = new Set<Waiter>();

  constructor(claims: ReadonlySet<Claim>) {
    this.#claims = claims;
  }

  join(waiter: Waiter): void {
    this.#waiters.add(waiter);
  }

  leave(waiter: Waiter): void {
    this.#waiters.delete(waiter);
    this.changed.notify();
  }

  /** Returns whether an earlier waiter must go first. */
  isBehind(waiter: Waiter): boolean {
    for (const earlier of this.#waiters) {
      if (earlier === waiter) {
        break;
      }
      if (earlier.canWait && competes(earlier.target, waiter.target) && !this.#mayWaitFor(earlier, waiter)) {
        return true;
      }
    }
    return false;
  }

  /** Returns the session's own claims that are in the way. */
  blockersOf(waiter: Waiter): Claim[] {
    return blockers(waiter.target, this.#claims);
  }

  /** Returns whether these claims cannot end before the waiter's call does: directly, or through other waiters. */
  leadsBack(claims: Claim[], waiter: Waiter): boolean {
    if (waiter.own.certain.length === 0) {
      return false;
    }
    // The loop also visits the claims that it adds.
    const reached = new Set(claims);
    for (const claim of reached) {
      if (waiter.own.certain.includes(claim)) {
        return true;
      }
      const holders = [...this.#waiters].filter((other) => other.own.certain.includes(claim));
      holders.flatMap((other) => this.blockersOf(other)).forEach((next) => reached.add(next));
    }
    return false;
  }

  /** Returns whether the server's `would-deadlock` is for the caller, and not an effect of sharing the session. */
  isCallersCycle({ stuck = [] }: Problem, waiter: Waiter): boolean {
    const last = stuck.at(-1);
    if (last === undefined || stuck.every((wait) => wait.session === last.session)) {
      return false;
    }
    const isLast = (claim: Claim): boolean =>
      claim.target.parts.some((part) => last.waits_for[part.kind] === part.name);
    const claims = [...this.#claims].filter(isLast);
    // A cycle through another session needs no proof: otherwise neither side would ever give way.
    return claims.some((claim) => mayBeOwn(claim, waiter.own)) || this.leadsBack(claims, waiter);
  }

  /** Returns whether an earlier waiter waits for a lock of the later one. Queueing behind it would hide a deadlock. */
  #mayWaitFor(earlier: Waiter, later: Waiter): boolean {
    const isOtherLock = (claim: Claim): boolean =>
      !claim.target.parts.some((held) => later.target.parts.some((part) => part.name === held.name));
    // A handle on the same lock does not count, or readers would starve a writer.
    return this.blockersOf(earlier).some(
      (claim) => later.own.likely.includes(claim) || (mayBeOwn(claim, later.own) && isOtherLock(claim)),
    );
  }
}
