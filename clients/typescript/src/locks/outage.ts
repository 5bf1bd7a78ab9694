/** Carries a wait through an outage (C4). */

import { now } from "../clock.js";
import { HoldfastError, MisconfiguredError, UnavailableError } from "../errors.js";
import { PAUSE_MAX_MS } from "../http/call.js";
import { pauseUntil, type Signals } from "../signals.js";
import type { LockContext } from "./context.js";
import type { ClaimPlan } from "./request.js";
import { describeTarget } from "./target.js";

function isOutage(error: unknown): error is HoldfastError {
  if (error instanceof UnavailableError) {
    return !(error instanceof MisconfiguredError);
  }
  return error instanceof HoldfastError && error.problem?.status === 429 && error.problem.retryable;
}

/** Repeats a call of an acquire until it has a definite response, or the time of the wait has passed. */
export async function outlastOutage<Result>(
  context: LockContext,
  { target, waitUntil = 0 }: ClaimPlan,
  signals: Signals,
  call: () => Promise<Result>,
): Promise<Result> {
  for (;;) {
    try {
      const result = await call();
      context.hasWarnedOfOutage = false;
      return result;
    } catch (error) {
      if (!isOutage(error) || now() >= waitUntil) {
        throw error;
      }
      if (!context.hasWarnedOfOutage) {
        context.hasWarnedOfOutage = true;
        context.transport.settings.warn(`still waiting for ${describeTarget(target)}: ${error.message}`);
      }
      const pauseMs = error.problem?.retry_after_ms ?? PAUSE_MAX_MS * (0.5 + Math.random() / 2);
      await pauseUntil(Math.min(now() + pauseMs, waitUntil), signals);
    }
  }
}
