/** One call for a lock: its turn in the session, and the claims that it takes (C4, C13, C14). */

import type { LockOptions } from "../api/locks.js";
import { now } from "../clock.js";
import { DeadlockError, hasCode, LockHeldError, SessionEndedError, WaitTimeoutError } from "../errors.js";
import { pauseUntil, type Signals, throwIfAborted } from "../signals.js";
import type { CallSite, Claim } from "./claim.js";
import type { LockContext } from "./context.js";
import { DEFAULT_TTL_MS, type Lease } from "./lease.js";
import { type OwnLocks, ownLocks, placeOf, warnIfNested } from "./nesting.js";
import type { Waiter } from "./queue.js";
import { type ClaimPlan, ClaimRequest } from "./request.js";
import { openLease, SessionHandle } from "./session.js";
import { blockers, describeTarget, type Target } from "./target.js";

const DEADLOCK_RETRY_MS = 1_000;

export async function acquire(
  context: LockContext,
  target: Target,
  options: LockOptions,
  call: CallSite,
): Promise<Claim> {
  const { session, signal, minHoldMs, maxHoldMs } = options;
  if (session !== undefined && options.ttlMs !== undefined) {
    throw new TypeError("set either session or ttlMs: a lock in a session has the session's TTL");
  }
  const lease = session && SessionHandle.leaseOf(session, context);
  const waitMs = options.waitMs ?? (minHoldMs ? 0 : Infinity);
  const plan: ClaimPlan = {
    target,
    caller: { ...call, signal, maxHoldMs },
    ttlMs: lease?.terms.ttlMs ?? options.ttlMs ?? DEFAULT_TTL_MS,
    minHoldMs,
    waitUntil: waitMs === 0 ? undefined : now() + waitMs,
  };
  throwIfAborted([signal, context.closing]);
  const own = ownLocks(context, plan.caller);
  const [holder] = waitMs === 0 ? [] : blockers(target, own.certain);
  if (holder !== undefined) {
    throw new DeadlockError(`the caller already holds ${describeTarget(holder.target)}, ${placeOf(holder.caller)}`);
  }
  const cancelWarning = waitMs === 0 ? undefined : warnIfNested(context, target, plan.caller, own);
  try {
    return await context.track(lease ? inSharedSession(context, plan, lease, own) : inOwnSession(context, plan));
  } catch (error) {
    // A stack has ten frames, which from the place of the error would not reach the program.
    Error.captureStackTrace(error as Error);
    // The response that said so was lost, and the retry found the claim ended.
    throw hasCode(error, "claim-ended") && error.problem?.reason === "timed-out" ? notGranted(plan) : error;
  } finally {
    cancelWarning?.();
  }
}

function notGranted({ target, waitUntil }: ClaimPlan): Error {
  return waitUntil === undefined
    ? new LockHeldError(`${describeTarget(target)} is held`)
    : new WaitTimeoutError(`${describeTarget(target)} was not granted in time`);
}

function hasTimeLeft(plan: ClaimPlan): boolean {
  return now() < (plan.waitUntil ?? 0);
}

/** Queues again if the session expires during the wait, as after an outage or a blocked event loop. */
async function inOwnSession(context: LockContext, plan: ClaimPlan): Promise<Claim> {
  const signals = [plan.caller.signal, context.closing];
  let deadline: number | undefined;
  for (;;) {
    try {
      // A lock set cannot create its session.
      const wanted = { ttlMs: plan.ttlMs, lockDelayMs: 0, isSole: true };
      const lease =
        plan.target.kind === "lock set" ? await openLease(context, wanted, { signals, deadline }) : undefined;
      return await new ClaimRequest(context, plan, lease).run();
    } catch (error) {
      const hasExpired =
        error instanceof SessionEndedError || (hasCode(error, "claim-ended") && error.problem?.reason === "expired");
      if (!hasExpired || plan.waitUntil === undefined) {
        throw error;
      }
      throwIfAborted(signals);
      if (!hasTimeLeft(plan)) {
        throw notGranted(plan);
      }
      deadline = plan.waitUntil + context.transport.settings.timeoutMs;
    }
  }
}

async function inSharedSession(context: LockContext, plan: ClaimPlan, lease: Lease, own: OwnLocks): Promise<Claim> {
  const { queue } = lease;
  const signals: Signals = [plan.caller.signal, context.closing, lease.signal];
  const waiter: Waiter = { target: plan.target, own, canWait: plan.waitUntil !== undefined };
  queue.join(waiter);
  try {
    for (;;) {
      throwIfAborted(signals);
      const inTheWay = waiter.canWait ? queue.blockersOf(waiter) : [];
      if (queue.leadsBack(inTheWay, waiter)) {
        throw new DeadlockError(`the holder of ${describeTarget(plan.target)} waits for a lock of the caller`);
      }
      const changed = queue.changed.signal;
      if (inTheWay.length === 0 && !queue.isBehind(waiter)) {
        try {
          return await new ClaimRequest(context, plan, lease).run();
        } catch (error) {
          if (error instanceof SessionEndedError && error.problem !== undefined) {
            lease.rejected(error.problem);
          }
          const isRetried =
            error instanceof DeadlockError && error.problem && !queue.isCallersCycle(error.problem, waiter);
          if (!isRetried) {
            throw error;
          }
        }
      }
      if (!hasTimeLeft(plan)) {
        throw notGranted(plan);
      }
      await pauseUntil(Math.min(now() + DEADLOCK_RETRY_MS, plan.waitUntil ?? 0), [...signals, changed]);
    }
  } finally {
    queue.leave(waiter);
  }
}
