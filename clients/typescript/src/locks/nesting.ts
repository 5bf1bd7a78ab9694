/**
 * Tells which locks are a caller's own (C14).
 *
 * Only a signal proves it: the lock's release cancels a wait that has its signal. The caller's stack is a hint. It leads
 * through the functions that await the call, but also has a block that only starts it. Of a handle, nothing is known.
 */

import { at, BACKGROUND, type Cancel, now } from "../clock.js";
import { type Caller, type CallSite, type Claim, claimsBehind } from "./claim.js";
import type { LockContext } from "./context.js";
import type { Lease } from "./lease.js";
import type { ClaimPlan } from "./request.js";
import { blockers, describeTarget, type Target } from "./target.js";

const WARNING_DELAY_MS = 1_000;
const LONG_WAIT_MS = 10_000;
/** The default of ten frames would seldom reach the enclosing block. */
const STACK_FRAMES = 200;
const ID_IN_FRAME_NAME = /(?<=holdfastBlock_)[\w-]+/g;

export interface OwnLocks {
  certain: Claim[];
  /** Whether it is one of those, or a block on the caller's stack. */
  isLikely(claim: Claim): boolean;
  /** Returns the ids of the claims whose blocks are on the caller's stack. */
  onStack(): string[];
}

/** A public method calls this directly, and before it awaits anything. */
export function callSite({ hasCallback }: Pick<CallSite, "hasCallback">): CallSite {
  const limit = Error.stackTraceLimit;
  // Unlike an assignment, this does not throw if the program has frozen `Error`.
  Reflect.set(Error, "stackTraceLimit", STACK_FRAMES);
  const origin = new Error();
  Reflect.set(Error, "stackTraceLimit", limit);
  return { origin, hasCallback };
}

function frameName(claim: Claim): string {
  return `holdfastBlock_${claim.terms.id}`;
}

/** Runs work in a function whose name identifies the claim in a stack. */
export function runInBlock<Result>(claim: Claim, work: () => Result | PromiseLike<Result>): Promise<Result> {
  const block = async (): Promise<Result> => await work();
  return Object.defineProperty(block, "name", { value: frameName(claim) })();
}

export function ownLocks(context: LockContext, caller: Caller): OwnLocks {
  // Another client may have another cluster or namespace.
  const certain = claimsBehind(caller.signal).filter((claim) => claim.context === context);
  const isOnStack = (claim: Claim): boolean => !claim.isReleased && stackOf(caller).includes(frameName(claim));
  let ids: string[] | undefined;
  return {
    certain,
    isLikely: (claim) => certain.includes(claim) || (claim.caller.hasCallback && isOnStack(claim)),
    onStack: () => (ids ??= stackOf(caller).match(ID_IN_FRAME_NAME) ?? []),
  };
}

export function mayBeOwn(claim: Claim, own: OwnLocks): boolean {
  return !claim.isReleased && (!claim.caller.hasCallback || own.isLikely(claim));
}

/** A program's `Error.prepareStackTrace` can make it something else than text. */
function stackOf({ origin }: Caller): string {
  return typeof origin.stack === "string" ? origin.stack : "";
}

export function placeOf(caller: Caller): string {
  // The first frames are `callSite` and the client's method.
  return stackOf(caller).split("\n")[3]?.trim() ?? "at an unknown place";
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

/** Warns of a long wait that may depend on a lock which the check for deadlocks takes for another caller's. */
export function warnIfUnchecked(context: LockContext, lease: Lease, plan: ClaimPlan, own: OwnLocks): Cancel {
  const startedAt = now();
  function check(): void {
    const inTheWay = new Set(context.held.sharing(plan.target));
    const isUnnamed = (claim: Claim): boolean => !inTheWay.has(claim) && !own.isLikely(claim);
    const holder = lease.hasWarned
      ? undefined
      : [...lease.claims].find((claim) => claim.grantedAt <= startedAt && isUnnamed(claim));
    if (holder !== undefined) {
      lease.hasWarned = true;
      const places = `the call ${placeOf(plan.caller)} still waits, beside a lock acquired ${placeOf(holder.caller)}`;
      const advice = "If that holder awaits this call, pass its signal: this may be an unreported deadlock.";
      context.warnOnce(places, `${describeTarget(plan.target)}. ${advice}`);
    }
  }
  return at(startedAt + LONG_WAIT_MS, check, BACKGROUND);
}
