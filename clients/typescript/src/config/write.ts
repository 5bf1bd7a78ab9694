/** The parts that all writes share: the idempotency key (C3), the guard and the message. */

import { randomUUID } from "node:crypto";

import type { WriteOptions } from "../api/config.js";
import type { Guard } from "../api/locks.js";
import { checkArgument } from "../arguments.js";
import { StaleTokenError } from "../errors.js";
import type { Reply, Request } from "../http/endpoint.js";
import type { Transport } from "../http/transport.js";
import type { Claim } from "../locks/claim.js";
import type { Signals } from "../signals.js";

export const WRITE_OPTIONS = { signal: "signal", guard: "object", message: "text", idempotencyKey: "header" } as const;

const claimsByGuard = new WeakMap<Guard, Claim>();

/** Makes writes with this guard check the claim first, and name its cluster (C20). A copy of it is only a fencing token. */
export function bindGuard(guard: Guard, claim: Claim): Guard {
  claimsByGuard.set(Object.freeze(guard), claim);
  return guard;
}

function guardHeader(guard: Guard): string {
  const kind = "election" in guard ? "election" : "lock";
  const name = "election" in guard ? guard.election : guard.lock;
  checkArgument(`guard.${kind}`, name, "name");
  checkArgument("guard.token", guard.token, "count");
  return `${kind}=${encodeURIComponent(name)}; token=${guard.token}`;
}

export async function sendWrite(
  transport: Transport,
  request: Request,
  options: WriteOptions,
  signals: Signals,
): Promise<Reply> {
  const guard = options.guard && "guard" in options.guard ? options.guard.guard : options.guard;
  const claim = guard && claimsByGuard.get(guard);
  const headers = {
    ...request.headers,
    // Node sends each character of a header as one byte.
    "idempotency-key": Buffer.from(options.idempotencyKey ?? randomUUID()).toString("latin1"),
    "holdfast-guard": guard && guardHeader(guard),
    "guard-cluster": claim?.terms.cluster,
  };
  const query = { ...request.query, message: options.message };
  try {
    return await transport.send(
      { ...request, headers, query },
      { signals, lane: "store", veto: () => claim?.loss({ applied: "no" }) },
    );
  } catch (error) {
    // Through another client, it may only mean another namespace.
    if (error instanceof StaleTokenError && claim?.context.transport === transport) {
      claim.revoked();
      claim.isLossReported = true;
    }
    throw error;
  }
}
