/** One call with its failover, hedging and retries (C2, C3). Every request that it gets must be safe to repeat. */

import { at, type Cancel, now } from "../clock.js";
import { type Applied, fromCancellation, fromProblem, type Problem, UnavailableError } from "../errors.js";
import { firstAborted, onAbort, type Signals } from "../signals.js";
import type { Endpoint, Failure, Reply, Request } from "./endpoint.js";
import { problemOf } from "./replies.js";
import type { Transport } from "./transport.js";

/** The hedge delay for requests about sessions and claims, other than keepalives. */
export const HEDGE_MS = 1_000;
const IN_FLIGHT_MAX = 12;
const ROUND_MIN = 3;
const PAUSE_FIRST_MS = 50;
const PAUSE_MAX_MS = 1_000;

export interface Policy {
  signals?: Signals;
  /** Returns the reason why no further attempt may be sent. One that has been sent goes on. */
  veto?: (() => unknown) | undefined;
  /** Replaces the client's timeout. */
  deadline?: number | undefined;
  /** The time until which the node may keep the request waiting. The timeouts begin then. */
  waitUntil?: number;
  /** The longest part of that wait for which one attempt asks. */
  attemptWaitMaxMs?: number;
  hedgeMs?: number | undefined;
  pauseMaxMs?: number;
  /** Overrides, for some codes, whether an error is retried. */
  retries?: Partial<Record<Problem["code"], boolean>>;
  /** Also retries what looks like a wrong setting, such as a bad certificate, because the cluster has worked before. */
  persists?: boolean;
  background?: boolean;
}

interface Attempt {
  endpoint: Endpoint;
  isSent: boolean;
  cancel: Cancel;
}

export class Call {
  readonly #transport: Transport;
  readonly #request: Request;
  readonly #policy: Policy;
  readonly #inFlight: Attempt[] = [];
  readonly #failures = new Map<Endpoint, Failure>();
  #latest: Attempt | undefined;
  #failed = 0;
  #problem: Problem | undefined;
  #hasConnected = false;
  #mayBeApplied = false;
  #cancelNext: Cancel | undefined;
  #settle: ((outcome: Reply | Error) => void) | undefined;

  constructor(transport: Transport, request: Request, policy: Policy) {
    this.#transport = transport;
    this.#request = request;
    this.#policy = policy;
  }

  async run(): Promise<Reply> {
    const outcome = await new Promise<Reply | Error>((resolve) => this.#start(resolve));
    if (outcome instanceof Error) {
      // From here, the stack leads to the program's call instead of a socket or a timer.
      Error.captureStackTrace(outcome);
      throw outcome;
    }
    return outcome;
  }

  /** Starts a further attempt on a new connection. The earlier ones stay in flight. */
  repeat(endpoint: Endpoint): void {
    endpoint.closeIdleConnections();
    this.#launch(endpoint);
  }

  #start(resolve: (outcome: Reply | Error) => void): void {
    const { deadline, waitUntil = now(), signals = [] } = this.#policy;
    const { timeoutMs } = this.#transport.settings;
    const cancels = [
      onAbort(signals, (reason) => this.#cancel(reason)),
      at(deadline ?? waitUntil + timeoutMs, () => this.#giveUp(), this.#policy),
    ];
    if (deadline === undefined && this.#policy.waitUntil !== undefined) {
      // A wrong endpoint must not look like a lock that is held.
      cancels.push(at(now() + timeoutMs, () => this.#giveUpUnlessConnected(), this.#policy));
    }
    this.#settle = (outcome) => {
      this.#settle = undefined;
      this.#cancelNext?.();
      [...cancels, ...this.#inFlight.splice(0).map((attempt) => attempt.cancel)].forEach((cancel) => cancel());
      resolve(outcome);
    };
    this.#launch(this.#transport.current);
  }

  /** Ends the call if it is cancelled or vetoed. Reading a lock's signal reads the clock. */
  #mayGoOn(): boolean {
    const aborted = firstAborted(this.#policy.signals ?? []);
    const reason: unknown = aborted === undefined ? this.#policy.veto?.() : aborted.reason;
    if (aborted !== undefined || reason !== undefined) {
      this.#cancel(reason);
    }
    return this.#settle !== undefined;
  }

  #launch(endpoint: Endpoint): void {
    if (!this.#mayGoOn()) {
      return;
    }
    const { hedgeMs, waitUntil = 0, attemptWaitMaxMs = Infinity, background = false } = this.#policy;
    if (this.#inFlight.length === IN_FLIGHT_MAX) {
      // The newest gives way, so that the oldest can still get a slow response.
      this.#abandon(this.#inFlight[IN_FLIGHT_MAX - 1] as Attempt);
    }
    const { attemptTimeoutMs } = this.#transport.settings;
    const timedOut = { message: `no response within ${attemptTimeoutMs} ms`, isPermanent: false };
    const destroy = endpoint.attempt(this.#request, {
      background,
      maySend: () => this.#maySend(attempt),
      onReply: (reply) => this.#onReply(attempt, reply, cancelTimeout),
      onFailure: (failure) => this.#onFailure(attempt, failure),
    });
    const timeoutAt = now() + Math.min(Math.max(waitUntil - now(), 0), attemptWaitMaxMs) + attemptTimeoutMs;
    const cancelTimeout = at(timeoutAt, () => this.#onFailure(attempt, timedOut), this.#policy);
    const attempt: Attempt = {
      endpoint,
      isSent: false,
      cancel: () => {
        cancelTimeout();
        destroy();
      },
    };
    this.#inFlight.push(attempt);
    this.#latest = attempt;
    this.#scheduleNext(endpoint, hedgeMs ?? Infinity);
  }

  #scheduleNext(previous: Endpoint, delayMs: number): void {
    this.#cancelNext?.();
    this.#cancelNext = at(now() + delayMs, () => this.repeat(this.#transport.after(previous)), this.#policy);
  }

  #maySend(attempt: Attempt): boolean {
    this.#hasConnected = true;
    attempt.isSent = this.#inFlight.includes(attempt) && this.#mayGoOn();
    return attempt.isSent;
  }

  /** Returns whether the attempt was still in flight. */
  #remove(attempt: Attempt): boolean {
    const index = this.#inFlight.indexOf(attempt);
    return index >= 0 && this.#inFlight.splice(index, 1).length > 0;
  }

  #abandon(attempt: Attempt): boolean {
    if (!this.#remove(attempt)) {
      return false;
    }
    attempt.cancel();
    this.#mayBeApplied ||= attempt.isSent;
    return true;
  }

  #onFailure(attempt: Attempt, failure: Failure): void {
    if (this.#abandon(attempt)) {
      this.#retry(attempt, failure);
    }
  }

  #onReply(attempt: Attempt, reply: Reply, cancelTimeout: Cancel): void {
    const isSuccess = reply.status < 300 && reply.headers["cluster-id"] !== undefined;
    const problem = isSuccess ? undefined : problemOf(reply);
    if (!isSuccess && problem === undefined) {
      const isPermanent = reply.status < 500 && reply.status !== 408 && reply.status !== 429;
      this.#onFailure(attempt, { message: `HTTP ${reply.status}, which is not from a Holdfast node`, isPermanent });
      return;
    }
    if (!this.#remove(attempt)) {
      return;
    }
    cancelTimeout();
    this.#mayBeApplied ||= problem !== undefined && problem.applied !== "no";
    if (problem !== undefined && this.#isRetried(problem)) {
      this.#problem = problem;
      this.#retry(attempt, { message: problem.code, isPermanent: false }, problem.retry_after_ms);
      return;
    }
    this.#transport.current = attempt.endpoint;
    this.#settle?.(problem === undefined ? reply : fromProblem(problem, this.#applied()));
  }

  #isRetried(problem: Problem): boolean {
    const isTransient = problem.status >= 500 || problem.status === 429 || problem.code === "idempotency-in-flight";
    const isLost = problem.replayable === false && this.#request.method !== "GET";
    return (
      this.#policy.retries?.[problem.code] ?? (isTransient && (problem.retryable || problem.status === 504) && !isLost)
    );
  }

  #retry(attempt: Attempt, failure: Failure, retryAfterMs?: number): void {
    this.#failures.set(attempt.endpoint, failure);
    // A later attempt has already taken its place.
    if (attempt !== this.#latest) {
      return;
    }
    this.#failed += 1;
    const rounds = this.#failed / Math.max(this.#transport.endpoints.length, ROUND_MIN);
    if (!Number.isInteger(rounds)) {
      this.repeat(this.#transport.after(attempt.endpoint));
    } else if (rounds === 1 && this.#isMisconfigured()) {
      this.#giveUp();
    } else {
      const backoffMs = Math.min(PAUSE_FIRST_MS * 2 ** (rounds - 1), PAUSE_MAX_MS) * (0.5 + Math.random() / 2);
      this.#scheduleNext(attempt.endpoint, Math.min(retryAfterMs ?? backoffMs, this.#policy.pauseMaxMs ?? Infinity));
    }
  }

  #isMisconfigured(): boolean {
    const isWrong = (endpoint: Endpoint): boolean => this.#failures.get(endpoint)?.isPermanent === true;
    return !this.#policy.persists && this.#transport.endpoints.every(isWrong);
  }

  #applied(): Applied {
    const mayBeApplied = this.#mayBeApplied || this.#inFlight.some((attempt) => attempt.isSent);
    return mayBeApplied && this.#request.method !== "GET" ? "unknown" : "no";
  }

  #cancel(reason: unknown): void {
    this.#settle?.(fromCancellation(reason, this.#applied()));
  }

  #giveUpUnlessConnected(): void {
    if (!this.#hasConnected) {
      this.#giveUp();
    }
  }

  #giveUp(): void {
    const applied = this.#applied();
    if (this.#problem !== undefined) {
      this.#settle?.(fromProblem(this.#problem, applied));
      return;
    }
    const tried = new Set([...this.#failures.keys(), ...this.#inFlight.map((attempt) => attempt.endpoint)]);
    const causes = [...tried].map((each) => `${String(each)}: ${this.#failures.get(each)?.message ?? "no response"}`);
    this.#settle?.(new UnavailableError(`cannot reach the cluster: ${causes.join("; ")}`, { applied }));
  }
}
