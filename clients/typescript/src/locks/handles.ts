/** The objects that a program gets for its claims. Their functions are bound, so that they can be destructured. */

import type { CallOptions } from "../api/client.js";
import type { Value } from "../api/config.js";
import type { Grant, Guard, Leadership, Lock, LockSet, Work } from "../api/locks.js";
import { checkArgument, checkOptions } from "../arguments.js";
import { encodeValue } from "../config/item.js";
import { bindGuard, sendWrite } from "../config/write.js";
import { type ErrorDetails, hasCode, type LockLostError, type LossReason } from "../errors.js";
import { HEDGE_MS } from "../http/call.js";
import type { Claim } from "./claim.js";
import { runInBlock } from "./nesting.js";

class GrantHandle implements Grant {
  readonly token: number;
  readonly guard: Guard;
  declare readonly signal: AbortSignal;
  readonly #claim: Claim;

  constructor(claim: Claim) {
    const [{ kind, name }] = claim.target.parts;
    const token = claim.terms.tokens.get(name) ?? 0;
    this.token = token;
    this.guard = bindGuard(kind === "lock" ? { lock: name, token } : { election: name, token }, claim);
    // Some of Node's functions, such as `AbortSignal.any`, bypass the getters of a signal, so this reads the clock too.
    Object.defineProperty(this, "signal", { get: () => claim.polledSignal(), enumerable: true, configurable: true });
    this.#claim = claim;
  }

  get held(): boolean {
    return this.#claim.reason === undefined;
  }

  get reason(): LossReason | undefined {
    return this.#claim.reason;
  }

  readonly check = (): void => throwIfLost(this.#claim);

  readonly release = (): Promise<void> => this.#claim.release();

  /** `await using` reads this when its scope begins. From then on, closing waits for the end of that scope. */
  get [Symbol.asyncDispose](): () => Promise<void> {
    const claim = this.#claim;
    claim.isBlock = true;
    return async () => {
      // A second error would wrap the one that is leaving the scope in a SuppressedError.
      const loss = claim.isLossReported || claim.isReleased ? undefined : claim.loss();
      await claim.releaseOrWarn();
      if (loss !== undefined) {
        throw loss;
      }
    };
  }
}

export class LockHandle extends GrantHandle implements Lock {
  readonly name: string;
  readonly downgrade: (options?: CallOptions) => Promise<void>;

  constructor(claim: Claim) {
    super(claim);
    this.name = claim.target.parts[0].name;
    this.downgrade = (options = {}) => downgrade(claim, options);
  }
}

export class LockSetHandle extends GrantHandle implements LockSet {
  readonly tokens: ReadonlyMap<string, number>;

  constructor(claim: Claim) {
    super(claim);
    this.tokens = new Map(claim.terms.tokens);
  }
}

export class LeadershipHandle extends GrantHandle implements Leadership {
  readonly name: string;
  readonly publish: (value: Value, options?: CallOptions) => Promise<void>;

  constructor(claim: Claim) {
    super(claim);
    this.name = claim.target.parts[0].name;
    this.publish = async (value, options = {}) => {
      checkArgument("the value", value, "value");
      checkOptions(options, { signal: "signal" });
      const { transport } = claim.context;
      const request = {
        method: "PUT",
        path: transport.path("elections", this.name, "value"),
        ...encodeValue(value),
      } as const;
      await sendWrite(transport, request, { guard: this.guard }, [options.signal]);
    };
  }
}

function throwIfLost(claim: Claim, details?: ErrorDetails): void {
  const loss = claim.loss(details);
  if (loss !== undefined) {
    throw loss;
  }
}

/** C11. */
async function downgrade(claim: Claim, options: CallOptions): Promise<void> {
  checkOptions(options, { signal: "signal" });
  const request = { method: "POST", path: `${claim.terms.path}/downgrade` } as const;
  try {
    await claim.context.transport.send(request, {
      signals: [options.signal],
      veto: () => claim.loss({ applied: "no" }),
      hedgeMs: HEDGE_MS,
    });
  } catch (error) {
    if (hasCode(error, "claim-ended")) {
      claim.revoked();
      claim.isLossReported = true;
    }
    throw error;
  }
  claim.target.parts[0].mode = "shared";
  claim.lease.queue.wake(claim.target);
}

/** Runs work under a claim, releases it when the work has settled, and reports a loss. */
export async function runBlock<Held, Result>(claim: Claim, held: Held, work: Work<Held, Result>): Promise<Result> {
  const lossInBlock = (cause?: unknown): LockLostError | undefined =>
    claim.reason === "released" ? undefined : claim.loss({ cause });
  try {
    throwIfLost(claim, { applied: "no" });
    let result: Result;
    try {
      result = await runInBlock(claim, () => work(held));
    } catch (error) {
      // The work's own error says only whether its last step took effect.
      throw lossInBlock(error) ?? error;
    }
    const loss = lossInBlock();
    if (loss !== undefined) {
      throw loss;
    }
    return result;
  } finally {
    await claim.releaseOrWarn();
  }
}
