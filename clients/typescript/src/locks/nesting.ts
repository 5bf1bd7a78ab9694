/**
 * Tells which locks are a caller's own (C14).
 *
 * Only a signal proves it: the lock's release cancels a wait that has its signal. The asynchronous context is a hint,
 * because timers and promises that the block does not await inherit it too. Of a handle, nothing is known.
 */

import { AsyncLocalStorage } from "node:async_hooks";

import { at, BACKGROUND, type Cancel, now } from "../clock.js";
import { type Caller, type Claim, claimsBehind } from "./claim.js";
import type { LockContext } from "./context.js";
import { blockers, describeTarget, type Target } from "./target.js";

const WARNING_DELAY_MS = 1_000;

const enclosing = new AsyncLocalStorage<Claim[]>();

export interface OwnLocks {
  certain: Claim[];
  /** Those, and the blocks in whose context the caller runs. */
  likely: Claim[];
}

function enclosingBlocks(): Claim[] {
  return enclosing.getStore()?.filter((claim) => !claim.isReleased) ?? [];
}

export function runInBlock<Result>(claim: Claim, work: () => Result): Result {
  return enclosing.run([...enclosingBlocks(), claim], work);
}

export function ownLocks(context: LockContext, caller: Caller): OwnLocks {
  // Another client may have another cluster or namespace.
  const isOfClient = (claim: Claim): boolean => claim.context === context;
  const certain = claimsBehind(caller.signal).filter(isOfClient);
  return { certain, likely: [...certain, ...enclosingBlocks().filter(isOfClient)] };
}

export function mayBeOwn(claim: Claim, own: OwnLocks): boolean {
  return !claim.isReleased && (!claim.caller.hasCallback || own.likely.includes(claim));
}

export function placeOf(caller: Caller): string {
  // The first frame is the client's method.
  return caller.origin.stack?.split("\n")[2]?.trim() ?? "at an unknown place";
}

/** Warns if, after a second, the caller still waits for a lock that may be its own. */
export function warnIfNested(context: LockContext, target: Target, caller: Caller, own: OwnLocks): Cancel {
  const startedAt = now();
  function check(): void {
    const claims = context.held.sharing(target);
    const suspects = claims.filter((claim) => claim.grantedAt <= startedAt && mayBeOwn(claim, own));
    const [holder] = blockers(target, suspects);
    if (holder === undefined) {
      return;
    }
    const places = `the call ${placeOf(caller)} waits for a lock that this process acquired ${placeOf(holder.caller)}`;
    const advice = "Locks are not reentrant: if the holder awaits this call, it cannot succeed.";
    context.warnOnce(places, `${describeTarget(holder.target)}. ${advice}`);
  }
  return at(startedAt + WARNING_DELAY_MS, check, BACKGROUND);
}
