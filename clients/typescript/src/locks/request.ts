/** One claim on its way to a grant (C4, C9). */

import { randomUUID } from "node:crypto";

import { now, settledBy } from "../clock.js";
import { hasCode, HoldfastError, LockLostError, SessionEndedError } from "../errors.js";
import { Call, HEDGE_MS, type Policy } from "../http/call.js";
import type { Endpoint, Reply } from "../http/endpoint.js";
import { bodyOf } from "../http/replies.js";
import type { Transport } from "../http/transport.js";
import type { Schemas } from "../schemas.js";
import { firstAborted, pauseUntil, type Signals, throwIfAborted } from "../signals.js";
import { type Caller, Claim, type GrantTerms } from "./claim.js";
import type { LockContext } from "./context.js";
import { deleteClaim } from "./deletion.js";
import { Lease, listing } from "./lease.js";
import { keepaliveHedgeMs, sendKeepalive } from "./renewer.js";
import { claimFields, claimPath, describeTarget, type Target } from "./target.js";

/** The longest wait of one request. */
const WAIT_MAX_MS = 3_600_000;
const PROBE_MS = 1_000;
/** A call that has failed waits this long for the deletion of its claim, which then goes on without it. */
const WITHDRAWAL_MS = 1_000;

type View = Schemas["ClaimView"] | Schemas["LockSetView"];
type HeldView = Extract<View, { state: "held" }>;

export interface ClaimPlan {
  target: Target;
  caller: Caller;
  ttlMs: number;
  minHoldMs: number | undefined;
  /** Absent if the call does not wait. */
  waitUntil: number | undefined;
}

export class ClaimRequest {
  readonly #context: LockContext;
  readonly #transport: Transport;
  readonly #plan: ClaimPlan;
  /** Absent if the claim creates its session. */
  readonly #lease: Lease | undefined;
  readonly #signals: Signals;
  readonly #id = randomUUID();
  readonly #path: string;
  #mayExist = false;

  constructor(context: LockContext, plan: ClaimPlan, lease: Lease | undefined) {
    this.#context = context;
    this.#transport = context.transport;
    this.#plan = plan;
    this.#lease = lease;
    this.#signals = [plan.caller.signal, context.closing, lease?.signal];
    this.#path = claimPath(context.transport, plan.target, this.#id);
  }

  async run(): Promise<Claim> {
    try {
      return await this.#obtain();
    } catch (error) {
      if ((this.#mayExist || this.#lease?.terms.isSole) && !this.#context.keepsSessions) {
        const onGone = (): void => this.#lease?.queue.wake(this.#plan.target);
        await settledBy(
          now() + WITHDRAWAL_MS,
          deleteClaim(this.#context, { path: this.#path, lease: this.#lease, onGone }),
        );
      }
      throw error;
    }
  }

  async #obtain(): Promise<Claim> {
    const { target, caller, ttlMs } = this.#plan;
    const firstSentAt = now();
    const { view, needsHold } = await this.#putWithHold();
    const terms = { id: this.#id, path: this.#path, target, tokens: tokensOf(target, view), grantedAt: now() };
    if (needsHold) {
      const request = { method: "POST", path: `${this.#path}/hold`, json: () => this.#holdField() } as const;
      await this.#transport.send(request, { signals: this.#signals, hedgeMs: HEDGE_MS });
    }
    const renewedAt = now() - firstSentAt < ttlMs / 3 ? firstSentAt : await this.#confirm(view.session, terms);
    // Nothing below waits, so a close either cancels the call here or finds the claim.
    throwIfAborted(this.#signals);
    const lease =
      this.#lease ?? new Lease({ id: view.session, ttlMs, lockDelayMs: 0, path: this.#path, isSole: true }, renewedAt);
    throwIfAborted([lease.signal]);
    if (this.#lease === undefined) {
      this.#context.renewer.add(lease);
    }
    return new Claim(this.#context, lease, terms, caller);
  }

  #holdField(): Schemas["HoldRequest"] | undefined {
    return this.#plan.minHoldMs ? { min_hold_ms: this.#plan.minHoldMs } : undefined;
  }

  async #putWithHold(): Promise<{ view: HeldView; needsHold: boolean }> {
    const hold = this.#holdField();
    try {
      return { view: await this.#putUntilGranted(hold), needsHold: false };
    } catch (error) {
      if (hold === undefined || !hasCode(error, "invalid-field", "not-caught-up")) {
        throw error;
      }
      return { view: await this.#putUntilGranted(undefined), needsHold: true };
    }
  }

  async #putUntilGranted(hold: Schemas["HoldRequest"] | undefined): Promise<HeldView> {
    for (;;) {
      const view = viewOf(await this.#put(hold));
      if (view.state === "held") {
        return view;
      }
    }
  }

  async #put(hold: Schemas["HoldRequest"] | undefined): Promise<Reply> {
    const { target, ttlMs, waitUntil } = this.#plan;
    const fields = {
      ...claimFields(target),
      ...hold,
      ...(this.#lease ? { session: this.#lease.terms.id } : { ttl_ms: ttlMs }),
      label: this.#transport.settings.name,
    };
    const request = { method: "PUT", path: this.#path } as const;
    const signals = this.#signals;
    const ended = new AbortController();
    let call: Call;
    if (waitUntil === undefined) {
      call = new Call(
        this.#transport,
        { ...request, json: () => fields },
        { signals, lane: "claims", hedgeMs: HEDGE_MS },
      );
    } else {
      const json = (): object => ({ ...fields, ...waitFields(waitUntil) });
      call = new Call(
        this.#transport,
        { ...request, json },
        { signals, lane: "claims", waitUntil, attemptWaitMaxMs: WAIT_MAX_MS },
      );
      void this.#probe(call, [ended.signal]);
    }
    try {
      const reply = await call.run();
      this.#mayExist = true;
      return reply;
    } catch (error) {
      const hasEnded = hasCode(error, "wait-timeout", "claim-ended");
      const isRejected = error instanceof HoldfastError && error.applied === "no";
      this.#mayExist = !hasEnded && (this.#mayExist || !isRejected);
      throw error;
    } finally {
      ended.abort(null);
    }
  }

  /** Notices a node that has frozen with the waiting request. */
  async #probe(call: Call, signals: Signals): Promise<void> {
    let ahead = 0;
    let overdue = 0;
    for (;;) {
      await pauseUntil(now() + PROBE_MS * (1 + ahead / 100), signals);
      if (firstAborted(signals) !== undefined) {
        return;
      }
      const found = call.isUnderWay ? await this.#read({ signals, lane: "probes", hedgeMs: HEDGE_MS }) : undefined;
      if (found?.view?.state === "queued") {
        ahead = positionOf(found.view) - 1;
        await this.#renewWhileQueued(found.view.session, signals);
      } else if (found !== undefined) {
        overdue += 1;
        call.repeat(overdue % 2 === 1 ? found.endpoint : this.#transport.after(found.endpoint));
      }
    }
  }

  /** Returns nothing if the read fails. The waiting request reports what matters. */
  async #read(policy: Policy): Promise<{ view?: View; endpoint: Endpoint } | undefined> {
    try {
      const reply = await this.#transport.send({ method: "GET", path: this.#path }, policy);
      return { view: viewOf(reply), endpoint: reply.endpoint };
    } catch (error) {
      return hasCode(error, "claim-not-found") ? { endpoint: this.#transport.current } : undefined;
    }
  }

  /** The waiting request renews a session that it has created, but only while its node runs. */
  async #renewWhileQueued(session: string, signals: Signals): Promise<void> {
    if (this.#lease === undefined) {
      const hedgeMs = keepaliveHedgeMs(this.#plan.ttlMs);
      await sendKeepalive(this.#transport, session, { signals, lane: "probes", hedgeMs }).catch(() => undefined);
    }
  }

  /** Confirms a grant that may be old, and returns the time at which that renewed its session. */
  async #confirm(session: string, terms: GrantTerms): Promise<number> {
    const deadline = Math.max(this.#plan.waitUntil ?? 0, now()) + this.#transport.settings.timeoutMs;
    const policy = { signals: this.#signals, deadline, hedgeMs: keepaliveHedgeMs(this.#plan.ttlMs) };
    const revoked = (): Error =>
      new LockLostError(`${describeTarget(terms.target)} was revoked before its work began`, { reason: "revoked" });
    try {
      const reply = await sendKeepalive(this.#transport, session, policy);
      const view = bodyOf(reply, "KeepaliveView");
      this.#lease?.renewed(reply.sentAt, view);
      if (!listing(view)(terms)) {
        throw revoked();
      }
      return reply.sentAt;
    } catch (error) {
      throw error instanceof SessionEndedError && error.problem?.reason === "forced" ? revoked() : error;
    }
  }
}

function viewOf(reply: Reply): View {
  return bodyOf<"ClaimView" | "LockSetView">(reply, "ClaimView");
}

/** A repeated request has the rest of the wait. It is never 0, which would mean another kind of request. */
function waitFields(waitUntil: number): { wait_ms: number; keep_waiting: boolean } {
  const restMs = Math.max(Math.ceil(waitUntil - now()), 1);
  return { wait_ms: Math.min(restMs, WAIT_MAX_MS), keep_waiting: restMs > WAIT_MAX_MS };
}

function tokensOf(target: Target, view: HeldView): Map<string, number> {
  const locks = "locks" in view ? view.locks : [{ name: target.parts[0].name, fencing_token: view.fencing_token }];
  return new Map(locks.map((lock) => [lock.name, lock.fencing_token]));
}

function positionOf(view: Extract<View, { state: "queued" }>): number {
  return "locks" in view ? Math.max(...view.locks.map((lock) => lock.position)) : view.position;
}
