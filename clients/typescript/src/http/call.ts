/** One call with its failover, hedging and retries (C2, C3). Every request that it gets must be safe to repeat. */

import { at, BACKGROUND, type Cancel, now } from "../clock.js";
import {
  type Applied,
  fromCancellation,
  fromProblem,
  MisconfiguredError,
  type Problem,
  UnavailableError,
} from "../errors.js";
import { firstAborted, onAbort, type Signals, throwIfAborted } from "../signals.js";
import type { Endpoint, Failure, Reply, Request } from "./endpoint.js";
import { problemOf, retryAfterMsOf } from "./replies.js";
import type { Lane, Transport } from "./transport.js";

/** The hedge delay for requests about sessions and claims, other than keepalives. */
export const HEDGE_MS = 1_000;
const IN_FLIGHT_MAX = 12;
/** With more calls than this under way, each has only two attempts in flight, so that slowness does not multiply connections. */
const BUSY_CALLS = 16;
/** A call that the node keeps waiting leaves its lane after this time. */
const LANE_WAIT_MS = 250;
/** These reject the request itself, so a retry is useless even if a proxy has sent them. */
const TOO_LARGE = [413, 414, 431];
const ROUND_MIN = 3;
const PAUSE_FIRST_MS = 50;
export const PAUSE_MAX_MS = 1_000;

export interface Policy {
  signals?: Signals;
  /** Calls without a lane, such as keepalives, never wait for others. */
  lane?: Lane | undefined;
  /** Returns the reason why no further attempt may be sent. One that has been sent goes on. */
  veto?: (() => unknown) | undefined;
  /** Replaces the client's timeout. */
  deadline?: number | undefined;
  /** The time until which the node may keep the request waiting. The timeouts and the hedge delay begin then. */
  waitUntil?: number | undefined;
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
  destroy: Cancel;
  cancelTimeout?: Cancel;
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
  #mayBeApplied = false;
  #cancelNext: Cancel | undefined;
  #settle: ((outcome: Reply | Error) => void) | undefined;

  constructor(transport: Transport, request: Request, policy: Policy) {
    this.#transport = transport;
    this.#request = request;
    this.#policy = policy;
  }

  async run(): Promise<Reply> {
    const { lane, waitUntil, signals = [] } = this.#policy;
    const deadline = this.#policy.deadline ?? (waitUntil ?? now()) + this.#transport.settings.timeoutMs;
    const leaveLane = lane && (await this.#transport.lanes[lane].turn(deadline, signals, this.#policy));
    if (lane !== undefined && leaveLane === undefined) {
      throwIfAborted(signals);
      throw new UnavailableError("the call was not sent, because earlier calls of this client took all its time");
    }
    const cancelLeave = leaveLane && waitUntil !== undefined && at(now() + LANE_WAIT_MS, leaveLane, BACKGROUND);
    this.#transport.calls += 1;
    const outcome = await new Promise<Reply | Error>((resolve) => this.#start(deadline, resolve));
    this.#transport.calls -= 1;
    leaveLane?.();
    if (cancelLeave) {
      cancelLeave();
    }
    if (outcome instanceof Error) {
      // From here, the stack leads to the program's call instead of a socket or a timer.
      Error.captureStackTrace(outcome);
      throw outcome;
    }
    return outcome;
  }

  get #isUnderWay(): boolean {
    return this.#settle !== undefined;
  }

  /** Starts a further attempt on a new connection. The earlier ones stay in flight. */
  #repeat(endpoint: Endpoint): void {
    if (this.#isUnderWay) {
      endpoint.closeIdleConnections();
      this.#launch(endpoint);
    }
  }

  #start(deadline: number, resolve: (outcome: Reply | Error) => void): void {
    const { signals = [] } = this.#policy;
    const cancels = [
      onAbort(signals, (reason) => this.#cancel(reason)),
      at(deadline, () => this.#giveUp(), this.#policy),
    ];
    this.#settle = (outcome) => {
      this.#settle = undefined;
      this.#cancelNext?.();
      cancels.forEach((cancel) => cancel());
      [...this.#inFlight].forEach((attempt) => this.#abandon(attempt));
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
    return this.#isUnderWay;
  }

  #launch(endpoint: Endpoint): void {
    if (!this.#mayGoOn()) {
      return;
    }
    const { lane, waitUntil, background = false } = this.#policy;
    if ((lane ?? waitUntil) !== undefined && this.#transport.calls > BUSY_CALLS) {
      // The newest give way, so that the oldest can still get a slow response.
      this.#inFlight.slice(1).forEach((newer) => this.#abandon(newer));
    }
    const destroy = endpoint.attempt(this.#request, {
      background,
      onConnected: () => this.#onConnected(attempt),
      onProgress: () => this.#allowTime(attempt, 0),
      onReply: (reply) => this.#onReply(attempt, reply),
      onFailure: (failure) => this.#onFailure(attempt, failure),
    });
    const attempt: Attempt = { endpoint, isSent: false, destroy };
    this.#inFlight.push(attempt);
    this.#allowTime(attempt, Math.max((waitUntil ?? 0) - now(), 0));
  }

  /** Starts the timeout and the hedge delay. A response that is arriving starts them again, so that no copy competes with it. */
  #allowTime(attempt: Attempt, waitMs: number): void {
    if (!this.#inFlight.includes(attempt)) {
      return;
    }
    const { attemptTimeoutMs } = this.#transport.settings;
    const timedOut = { message: `no response within ${attemptTimeoutMs} ms`, isPermanent: false };
    attempt.cancelTimeout?.();
    attempt.cancelTimeout = at(
      now() + waitMs + attemptTimeoutMs,
      () => this.#onFailure(attempt, timedOut),
      this.#policy,
    );
    this.#latest = attempt;
    this.#scheduleNext(attempt.endpoint, waitMs + (this.#policy.hedgeMs ?? Infinity));
  }

  #scheduleNext(previous: Endpoint, delayMs: number): void {
    this.#cancelNext?.();
    this.#cancelNext = at(now() + delayMs, () => this.#next(previous), this.#policy);
  }

  #next(previous: Endpoint): void {
    if (this.#inFlight.length < IN_FLIGHT_MAX) {
      this.#repeat(this.#transport.after(previous));
    } else {
      this.#scheduleNext(previous, this.#policy.hedgeMs ?? HEDGE_MS);
    }
  }

  #onConnected(attempt: Attempt): void {
    attempt.isSent = this.#mayGoOn();
  }

  /** Returns whether the attempt was still in flight. */
  #remove(attempt: Attempt): boolean {
    const index = this.#inFlight.indexOf(attempt);
    attempt.cancelTimeout?.();
    return index >= 0 && this.#inFlight.splice(index, 1).length > 0;
  }

  #abandon(attempt: Attempt): boolean {
    if (!this.#remove(attempt)) {
      return false;
    }
    attempt.destroy();
    this.#mayBeApplied ||= attempt.isSent;
    return true;
  }

  #onFailure(attempt: Attempt, failure: Failure): void {
    if (this.#abandon(attempt)) {
      this.#retry(attempt, failure);
    }
  }

  #onReply(attempt: Attempt, reply: Reply): void {
    const isSuccess = reply.status < 300 && reply.headers["cluster-id"] !== undefined;
    const problem = isSuccess ? undefined : problemOf(reply);
    const replaced = this.#transport.replaced.find(reply.headers);
    const isRefused = problem?.cause === "cluster-replaced" && problem.applied === "no";
    if (replaced !== undefined && !isRefused) {
      const message = `the response is from cluster ${replaced}, which has been replaced`;
      this.#onFailure(attempt, { message, isPermanent: false });
      return;
    }
    if (!isSuccess && problem === undefined) {
      this.#onForeignReply(attempt, reply.status);
      return;
    }
    if (!this.#remove(attempt)) {
      return;
    }
    this.#mayBeApplied ||= problem !== undefined && problem.applied !== "no";
    if (problem !== undefined && this.#isRetried(problem, reply)) {
      this.#problem = problem;
      this.#retry(attempt, { message: problem.code, isPermanent: false }, retryAfterMsOf(reply, problem));
      return;
    }
    this.#transport.responded(reply);
    this.#settle?.(problem === undefined ? reply : fromProblem(problem, this.#applied()));
  }

  #onForeignReply(attempt: Attempt, status: number): void {
    const isTooLarge = TOO_LARGE.includes(status);
    const excess = status === 413 ? "the request is too large" : "the URL is too long";
    const message = `HTTP ${status}: ${isTooLarge ? excess : "it is not from a Holdfast node"}`;
    const failure = { message, isPermanent: isTooLarge };
    if (!isTooLarge || this.#policy.persists) {
      this.#onFailure(attempt, failure);
    } else if (this.#abandon(attempt)) {
      this.#failures.set(attempt.endpoint, failure);
      this.#problem = undefined;
      this.#giveUp(MisconfiguredError);
    }
  }

  #isRetried(problem: Problem, reply: Reply): boolean {
    // The connection may have a certificate that has been replaced since.
    if (problem.code === "unauthenticated" && reply.isOnOldConnection) {
      return true;
    }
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
      this.#repeat(this.#transport.after(attempt.endpoint));
    } else if (rounds === 1 && this.#isMisconfigured()) {
      this.#giveUp(MisconfiguredError);
    } else {
      const backoffMs = Math.min(PAUSE_FIRST_MS * 2 ** (rounds - 1), PAUSE_MAX_MS) * (0.5 + Math.random() / 2);
      this.#scheduleNext(attempt.endpoint, Math.min(retryAfterMs ?? backoffMs, this.#policy.pauseMaxMs ?? Infinity));
    }
  }

  #isMisconfigured(): boolean {
    const isWrong = (endpoint: Endpoint): boolean => this.#failures.get(endpoint)?.isPermanent === true;
    // A proxy that does not lead to the endpoint says nothing about it.
    const isProxyFailure = (endpoint: Endpoint): boolean => endpoint.isProxied && this.#problem === undefined;
    return !this.#policy.persists && this.#transport.endpoints.every((each) => isWrong(each) || isProxyFailure(each));
  }

  #applied(): Applied {
    const mayBeApplied = this.#mayBeApplied || this.#inFlight.some((attempt) => attempt.isSent);
    return mayBeApplied && this.#request.method !== "GET" ? "unknown" : "no";
  }

  #cancel(reason: unknown): void {
    this.#settle?.(fromCancellation(reason, this.#applied()));
  }

  #giveUp(kind: typeof UnavailableError = UnavailableError): void {
    const applied = this.#applied();
    if (this.#problem !== undefined) {
      this.#settle?.(fromProblem(this.#problem, applied));
      return;
    }
    const tried = new Set([...this.#failures.keys(), ...this.#inFlight.map((attempt) => attempt.endpoint)]);
    const causes = [...tried].map((each) => `${String(each)}: ${this.#failures.get(each)?.message ?? "no response"}`);
    this.#settle?.(new kind(`cannot reach the cluster: ${causes.join("; ")}`, { applied }));
  }
}
