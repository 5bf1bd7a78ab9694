import type { Schemas } from "./schemas.js";

/** Whether a call that failed has taken effect. */
export type Applied = Schemas["Applied"];

/** The body of an error response. */
export type Problem = Schemas["Problem"];

/** Later versions may add reasons. */
export type LossReason = "deadline" | "max-hold" | "revoked" | "session-ended" | "closed" | "released";

export interface ErrorDetails {
  applied?: Applied | undefined;
  problem?: Problem | undefined;
  cause?: unknown;
}

/** The base of all errors but those for invalid arguments and settings, which are `TypeError`s. */
export class HoldfastError extends Error {
  /** The code of this class, for an error that no node has sent. */
  protected static readonly code: string = "";

  override readonly name: string = "HoldfastError";
  /** One of the server's error codes, or `lock-lost`, `unavailable`, `aborted`, `closed` or `config-unusable`. */
  readonly code: string;
  /** After `unknown`, a new call could apply a write again, unless both have the same `idempotencyKey`. */
  readonly applied: Applied;
  /** The node's response, with details such as `cause`, `holders` and `hold`. */
  readonly problem: Problem | undefined;

  constructor(message: string, details: ErrorDetails = {}) {
    super(message, details.cause === undefined ? {} : { cause: details.cause });
    this.code = details.problem?.code ?? new.target.code;
    this.applied = details.applied ?? "no";
    this.problem = details.problem;
  }
}

/** The lock is not available, and the call does not wait. */
export class LockHeldError extends HoldfastError {
  protected static override readonly code = "lock-held";
  override readonly name = "LockHeldError";
}

/** The lock was not granted within `waitMs`. */
export class WaitTimeoutError extends HoldfastError {
  protected static override readonly code = "wait-timeout";
  override readonly name = "WaitTimeoutError";
}

/** The wait could never end. */
export class DeadlockError extends HoldfastError {
  protected static override readonly code = "would-deadlock";
  override readonly name = "DeadlockError";
}

/** The lock is no longer held. */
export class LockLostError extends HoldfastError {
  protected static override readonly code = "lock-lost";
  override readonly name = "LockLostError";
  readonly reason: LossReason;

  constructor(message: string, details: ErrorDetails & { reason: LossReason }) {
    super(message, details);
    this.reason = details.reason;
  }
}

/** The session has expired, or was deleted. */
export class SessionEndedError extends HoldfastError {
  protected static override readonly code = "session-expired";
  override readonly name = "SessionEndedError";
}

/** The key does not have the revision of `ifRevision`. */
export class RevisionMismatchError extends HoldfastError {
  override readonly name = "RevisionMismatchError";
}

/** The cluster has rejected the fencing token of a guard. */
export class StaleTokenError extends HoldfastError {
  override readonly name = "StaleTokenError";
}

/** The changes that a watch needs are gone. Start a new one. */
export class CompactedError extends HoldfastError {
  override readonly name = "CompactedError";
}

/** The cluster was restored since the position of a watch. Start a new one. */
export class HistoryChangedError extends HoldfastError {
  override readonly name = "HistoryChangedError";
}

/** No endpoint gave a definite response in time. */
export class UnavailableError extends HoldfastError {
  protected static override readonly code = "unavailable";
  override readonly name = "UnavailableError";
}

/** Every endpoint has a fault that a retry will hardly mend, such as an unknown CA. To a program, it is its base class. */
export class MisconfiguredError extends UnavailableError {}

/** The call's signal was aborted. `cause` is its reason. */
export class AbortError extends HoldfastError {
  protected static override readonly code = "aborted";
  override readonly name = "AbortError";
}

/** The client or the session is closed. */
export class ClosedError extends HoldfastError {
  protected static override readonly code = "closed";
  override readonly name = "ClosedError";
}

/** A live config cannot start: a prefix has no keys or no release, or `onChange` has thrown `cause`. */
export class ConfigError extends HoldfastError {
  protected static override readonly code = "config-unusable";
  override readonly name = "ConfigError";
}

const CLASSES = new Map<string, typeof HoldfastError>([
  ["history-changed", HistoryChangedError],
  ["lock-held", LockHeldError],
  ["revision-compacted", CompactedError],
  ["revision-mismatch", RevisionMismatchError],
  ["session-expired", SessionEndedError],
  ["session-not-found", SessionEndedError],
  ["stale-token", StaleTokenError],
  ["wait-timeout", WaitTimeoutError],
  ["would-deadlock", DeadlockError],
]);

export function fromProblem(problem: Problem, applied: Applied = problem.applied): HoldfastError {
  const hasExpired = problem.code === "claim-ended" && problem.reason === "expired";
  const code = hasExpired ? "session-expired" : problem.code;
  const kind = CLASSES.get(code) ?? (problem.status >= 500 ? UnavailableError : HoldfastError);
  const hint = problem.hint === undefined ? "" : `\n${problem.hint}`;
  const earlier = applied === problem.applied ? "" : "; an earlier attempt may have been applied";
  return new kind(`${problem.code}: ${problem.detail}${earlier}${hint}`, { problem, applied });
}

/** Returns the error of a call that was cancelled for this reason. */
export function fromCancellation(reason: unknown, applied: Applied): HoldfastError {
  if (reason instanceof LockLostError) {
    return new LockLostError(reason.message, { reason: reason.reason, applied });
  }
  if (reason instanceof SessionEndedError) {
    return new SessionEndedError(reason.message, { problem: reason.problem, applied });
  }
  if (reason instanceof ClosedError) {
    return new ClosedError(reason.message, { applied });
  }
  return new AbortError(`the call was cancelled: ${describe(reason)}`, { cause: reason, applied });
}

export function hasCode(error: unknown, ...codes: string[]): error is HoldfastError {
  return error instanceof HoldfastError && codes.includes(error.code);
}

/** Returns the message of anything that was thrown. */
export function describe(error: unknown): string {
  // A failed connection to a name with several addresses has no message of its own.
  if (error instanceof AggregateError && error.message === "") {
    return error.errors.map(describe).join(", ");
  }
  if (typeof error === "object" && error !== null) {
    return "message" in error ? String(error.message).trim() : "an object without a message";
  }
  return String(error);
}
