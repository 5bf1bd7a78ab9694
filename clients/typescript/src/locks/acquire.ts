/** One call for a lock: its turn in the session, and the claims that it takes (C4, C13, C14). */

import type { LockOptions } from "../api/locks.js";
import { now } from "../clock.js";
import {
  DeadlockError,
  hasCode,
  LockHeldError,
  LockLostError,
  SessionEndedError,
  WaitTimeoutError,
} from "../errors.js";
import { pauseUntil, type Signals, throwIfAborted } from "../signals.js";
import type { CallSite, Claim } from "./claim.js";
import type { LockContext } from "./context.js";
import { DEFAULT_TTL_MS, type Lease } from "./lease.js";
import { type OwnLocks, ownLocks, placeOf, warnIfNested, warnIfUnchecked } from "./nesting.js";
import { outlastOutage } from "./outage.js";
import type { Waiter } from "./queue.js";
import { type ClaimPlan, ClaimRequest } from "./request.js";
import { openLease, SessionHandle } from "./session.js";
import { blockers, describeTarget, type Target } from "./target.js";

/** The lock in the way may be any of the session, so the end of a cycle is found by trying, at growing intervals. */
const DEADLOCK_FIRST_RETRY_MS = 15;
const DEADLOCK_RETRY_MS = 1_000;
const REJECTIONS_BEFORE_WARNING = 7;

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

/** Returns whether a wait goes on with a new claim, because its claim has ended before the program saw a grant. */
function queuesAgain(plan: ClaimPlan, error: unknown): boolean {
  const isRevoked = error instanceof LockLostError && error.reason === "revoked";
  const hasEnded = hasCode(error, "claim-ended") && error.problem?.reason !== "timed-out";
  // The same errors can come from the caller's signal, if it is that of a lock.
  return plan.waitUntil !== undefined && !plan.caller.signal?.aborted && (isRevoked || hasEnded);
}

/** Also queues again if the session expires during the wait, as after an outage or a blocked event loop. */
async function inOwnSession(context: LockContext, plan: ClaimPlan): Promise<Claim> {
  const signals = [plan.caller.signal, context.closing];
  const open = (): Promise<Lease> =>
    openLease(context, { ttlMs: plan.ttlMs, lockDelayMs: 0, isSole: true }, { signals });
  for (;;) {
    try {
      // A lock set cannot create its session.
      const lease = plan.target.kind === "lock set" ? await outlastOutage(context, plan, signals, open) : undefined;
      return await new ClaimRequest(context, plan, lease).run();
    } catch (error) {
      if (!(error instanceof SessionEndedError || queuesAgain(plan, error))) {
        throw error;
      }
      throwIfAborted(signals);
      if (plan.waitUntil === undefined) {
        const message = `${describeTarget(plan.target)} expired before its grant arrived`;
        throw new LockLostError(message, { reason: "deadline", cause: error });
      }
      if (!hasTimeLeft(plan)) {
        throw notGranted(plan);
      }
    }
  }
}

async function inSharedSession(context: LockContext, plan: ClaimPlan, lease: Lease, own: OwnLocks): Promise<Claim> {
  const { queue } = lease;
  const signals: Signals = [plan.caller.signal, context.closing, lease.signal];
  const waiter: Waiter = { target: plan.target, own, canWait: plan.waitUntil !== undefined, stuckOn: [] };
  const sharing: ClaimPlan["sharing"] = {
    holding: (call) => queue.holding(waiter, call),
    async waitOut(error) {
      throwUnlessOthersCycle(error, lease, waiter);
      await pauseUntil(Math.min(now() + DEADLOCK_RETRY_MS, plan.waitUntil ?? 0), signals);
      if (!hasTimeLeft(plan)) {
        throw notGranted(plan);
      }
    },
  };
  let rejections = 0;
  const cancelWarning = warnIfUnchecked(context, lease, plan, own);
  queue.join(waiter);
  try {
    for (;;) {
      throwIfAborted(signals);
      const inTheWay = waiter.canWait ? queue.blockersOf(waiter) : [];
      if (queue.leadsBack(inTheWay, waiter)) {
        throw new DeadlockError(`the holder of ${describeTarget(plan.target)} waits for a lock of the caller`);
      }
      if (inTheWay.length === 0 && !queue.isBehind(waiter)) {
        try {
          return await new ClaimRequest(context, { ...plan, sharing }, lease).run();
        } catch (error) {
          if (!(error instanceof SessionEndedError) && queuesAgain(plan, error)) {
            if (!hasTimeLeft(plan)) {
              throw notGranted(plan);
            }
            continue;
          }
          throwUnlessOthersCycle(error, lease, waiter);
          rejections += 1;
        }
        if (rejections === REJECTIONS_BEFORE_WARNING) {
          const advice = "If it holds a lock of that cycle, pass that lock's signal to get a DeadlockError.";
          const details = `${describeTarget(plan.target)}. ${advice}`;
          context.warnOnce(`the call ${placeOf(plan.caller)} waits in a cycle of sessions`, details);
        }
      }
      if (!hasTimeLeft(plan)) {
        throw notGranted(plan);
      }
      const retryMs =
        rejections === 0 ? Infinity : Math.min(DEADLOCK_FIRST_RETRY_MS * 2 ** rejections, DEADLOCK_RETRY_MS);
      await queue.sleep(waiter, Math.min(now() + retryMs, plan.waitUntil ?? 0), signals);
    }
  } finally {
    cancelWarning();
    queue.leave(waiter);
  }
}

/** Returns if the error is a `would-deadlock` that another user of the session may resolve. */
function throwUnlessOthersCycle(error: unknown, lease: Lease, waiter: Waiter): void {
  if (error instanceof SessionEndedError && error.problem !== undefined) {
    lease.rejected(error.problem);
  }
  const problem = error instanceof DeadlockError ? error.problem : undefined;
  if (problem === undefined || (waiter.canWait && lease.queue.isCallersCycle(problem, waiter))) {
    throw error;
  }
}
