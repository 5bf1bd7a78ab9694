/** One claim on its way to a grant (C4, C9). */

import { randomUUID } from "node:crypto";

import { now, settledBy } from "../clock.js";
import { hasCode, HoldfastError, LockLostError, SessionEndedError } from "../errors.js";
import { HEDGE_MS, type Policy } from "../http/call.js";
import type { Reply } from "../http/endpoint.js";
import { clusterOf } from "../http/replaced.js";
import { bodyOf } from "../http/replies.js";
import type { Transport } from "../http/transport.js";
import type { Schemas } from "../schemas.js";
import { pauseUntil, type Signals, throwIfAborted } from "../signals.js";
import { type Caller, Claim, type GrantTerms } from "./claim.js";
import type { LockContext } from "./context.js";
import { deleteClaim } from "./deletion.js";
import { Lease, listing } from "./lease.js";
import { Place } from "./line.js";
import { outlastOutage } from "./outage.js";
import { keepaliveHedgeMs, sendKeepalive } from "./renewer.js";
import { claimFields, claimPath, describeTarget, type Target } from "./target.js";

/** The longest wait of one call. */
const CALL_WAIT_MS = 5_000;
/** The longest wait of the first of several calls, so that a frozen node does not delay a free lock for long. */
const FIRST_WAIT_MS = 1_000;
/** A call that has failed waits this long for the deletion of its claim, which then goes on without it. */
const WITHDRAWAL_MS = 1_000;

/** To a `PUT`, a claim that has ended is an error. */
type View = Extract<Schemas["ClaimView"] | Schemas["LockSetView"], { state: "held" | "queued" }>;
type HeldView = Extract<View, { state: "held" }>;

export interface ClaimPlan {
  target: Target;
  caller: Caller;
  ttlMs: number;
  minHoldMs: number | undefined;
  /** Absent if the call does not wait. */
  waitUntil: number | undefined;
  /** Present in the program's session, which other callers may use too. */
  sharing?: {
    /** Returns the field `holding` for the next call of a wait. */
    holding(call: { isProbe: boolean }): string[];
    /** Returns after a pause if a `would-deadlock` is for another caller, and else throws it. */
    waitOut(error: unknown): Promise<void>;
  };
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
  #mayProbe = false;
  /** The cluster of the last response, which in the end is the grant. */
  #cluster: string | undefined;
  /** Renews the session that the claim has created, once the claim has been queued without an open request. */
  #queuedLease: Lease | undefined;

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
    const view = await this.#putUntilGranted();
    const tokens = tokensOf(target, view);
    const terms = { id: this.#id, path: this.#path, target, tokens, cluster: this.#cluster, grantedAt: now() };
    const renewedAt = now() - firstSentAt < ttlMs / 3 ? firstSentAt : await this.#confirm(view.session, terms);
    // Nothing below waits, so a close either cancels the call here or finds the claim.
    throwIfAborted(this.#signals);
    const lease = this.#lease ?? this.#ownLease(view.session, renewedAt);
    throwIfAborted([lease.signal]);
    if (this.#lease === undefined) {
      this.#context.renewer.add(lease);
    }
    return new Claim(this.#context, lease, terms, caller);
  }

  #ownLease(id: string, renewedAt: number): Lease {
    return new Lease({ id, ttlMs: this.#plan.ttlMs, lockDelayMs: 0, path: this.#path, isSole: true }, renewedAt);
  }

  async #putUntilGranted(): Promise<HeldView> {
    const { waitUntil } = this.#plan;
    if (waitUntil !== undefined) {
      return await this.#wait(waitUntil);
    }
    // Without a wait, any other outcome is an error.
    return viewOf(await this.#put(() => ({}), { lane: "claims" })) as HeldView;
  }

  async #wait(waitUntil: number): Promise<HeldView> {
    const signals = this.#signals;
    // A claim that is queued keeps its place through a cycle of other callers.
    const waitOut = async (error: unknown): Promise<undefined> => {
      if (!(this.#plan.sharing && this.#mayExist && hasCode(error, "would-deadlock"))) {
        throw error;
      }
      await this.#plan.sharing.waitOut(error);
    };
    const place = new Place(this.#context.lines, this.#plan.target);
    try {
      await pauseUntil(waitUntil, [...signals, place.turnToQueue]);
      for (;;) {
        const call = (): Promise<Reply> => this.#putAndWait(waitUntil, place.mayWait);
        const reply = await outlastOutage(this.#context, this.#plan, signals, call).catch(waitOut);
        if (reply === undefined) {
          continue;
        }
        const view = viewOf(reply);
        if (view.state === "held") {
          return view;
        }
        place.queued();
        if (!place.mayWait) {
          this.#renewWhileQueued(view.session, reply.sentAt);
          // If that lease ends, only a further call can show whether the claim has.
          await pauseUntil(waitUntil, [...signals, place.turnToWait, this.#queuedLease?.signal]);
        }
      }
    } finally {
      place.leave();
      this.#queuedLease?.stopRenewing();
    }
  }

  #renewWhileQueued(session: string, renewedAt: number): void {
    if (this.#lease === undefined && !this.#queuedLease?.isLive()) {
      this.#queuedLease = this.#ownLease(session, renewedAt);
      this.#context.renewer.add(this.#queuedLease);
    }
  }

  /** One short call of a wait. Unless it may stay open, it only queues the claim and renews its session. */
  #putAndWait(waitUntil: number, staysOpen: boolean): Promise<Reply> {
    const longestMs = staysOpen ? Math.min(CALL_WAIT_MS, this.#plan.ttlMs / 3) : 0;
    const isLast = waitUntil <= now() + longestMs;
    const waitMs = this.#mayExist ? longestMs : Math.min(longestMs, FIRST_WAIT_MS);
    const { sharing } = this.#plan;
    const own = sharing?.holding({ isProbe: false });
    // Callers behind this wait can give up at any time, so their claims are named only for an instant.
    const holding = this.#mayProbe && staysOpen && !isLast ? sharing?.holding({ isProbe: true }) : own;
    this.#mayProbe = holding?.length === own?.length;
    const endsAt = isLast ? waitUntil : now() + (this.#mayProbe ? waitMs : 0);
    // The wait is never 0, because such a request neither renews the session nor ends the claim.
    const fields = (): object => ({
      holding,
      wait_ms: Math.max(Math.ceil(endsAt - now()), 1),
      keep_waiting: !isLast,
    });
    if (!staysOpen) {
      return this.#put(fields, { lane: "claims" });
    }
    // Behind a burst of new claims, the session of one that is queued could expire.
    return this.#put(fields, { lane: this.#mayExist ? undefined : "claims", waitUntil: endsAt });
  }

  /** `further` returns the fields that are not the same in every attempt and call. */
  async #put(further: () => object, policy: Policy): Promise<Reply> {
    const { target, ttlMs, minHoldMs } = this.#plan;
    const json = (): object => ({
      ...claimFields(target),
      ...(this.#lease ? { session: this.#lease.terms.id } : { ttl_ms: ttlMs }),
      label: this.#transport.settings.name,
      ...(minHoldMs ? { min_hold_ms: minHoldMs } : {}),
      ...further(),
    });
    try {
      const reply = await this.#transport.send(
        { method: "PUT", path: this.#path, json },
        { ...policy, signals: this.#signals, hedgeMs: HEDGE_MS },
      );
      this.#mayExist = true;
      this.#cluster = clusterOf(reply.headers);
      return reply;
    } catch (error) {
      const hasEnded = hasCode(error, "wait-timeout", "claim-ended");
      const isRejected = error instanceof HoldfastError && error.applied === "no";
      // The lock of a forced claim stays closed until that is deleted.
      const wasForced = hasCode(error, "claim-ended") && error.problem?.reason === "forced";
      this.#mayExist = wasForced || (!hasEnded && (this.#mayExist || !isRejected));
      throw error;
    }
  }

  /** Confirms a grant that may be old, and returns the time at which that renewed its session. */
  async #confirm(session: string, terms: GrantTerms): Promise<number> {
    const policy = { signals: this.#signals, hedgeMs: keepaliveHedgeMs(this.#plan.ttlMs) };
    const call = (): Promise<Reply> => sendKeepalive(this.#transport, session, policy);
    const revoked = (): Error =>
      new LockLostError(`${describeTarget(terms.target)} was revoked before its work began`, { reason: "revoked" });
    try {
      const reply = await outlastOutage(this.#context, this.#plan, this.#signals, call);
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
  return bodyOf<"ClaimView" | "LockSetView">(reply, "ClaimView") as View;
}

function tokensOf(target: Target, view: HeldView): Map<string, number> {
  const locks = "locks" in view ? view.locks : [{ name: target.parts[0].name, fencing_token: view.fencing_token }];
  return new Map(locks.map((lock) => [lock.name, lock.fencing_token]));
}
