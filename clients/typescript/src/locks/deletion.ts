/** Deletes claims (C8). */

import { BACKGROUND, now } from "../clock.js";
import { HEDGE_MS, type Policy } from "../http/call.js";
import type { Request } from "../http/endpoint.js";
import type { Transport } from "../http/transport.js";
import { pauseUntil } from "../signals.js";
import type { LockContext } from "./context.js";
import type { Lease } from "./lease.js";

/** The time for a deletion that only spares others the wait for an expiry. */
export const CLEANUP_MS = 5_000;
const REPEAT_PAUSE_MS = 500;

export async function sendDelete(
  transport: Transport,
  target: Pick<Request, "path" | "query">,
  policy: Policy,
): Promise<void> {
  await transport.send({ ...target, method: "DELETE" }, { lane: "deletions", hedgeMs: HEDGE_MS, ...policy });
}

/**
 * Deletes a claim, with its session if that exists for it alone. `lease` is absent if the claim has created its session
 * and no grant is known. `onGone` is called when the claim no longer counts against its session.
 */
export async function deleteClaim(
  context: LockContext,
  claim: { path: string; lease: Lease | undefined; onGone: () => void },
): Promise<void> {
  const { transport } = context;
  const { path, lease, onGone } = claim;
  const timeoutMs = Math.min(transport.settings.timeoutMs, lease?.isLive() ? lease.terms.ttlMs : CLEANUP_MS);
  const policy = { deadline: now() + timeoutMs };
  if (lease === undefined || lease.terms.isSole) {
    lease?.stopRenewing();
    await context.track(sendDelete(transport, { path: lease?.terms.path ?? path }, policy));
    return;
  }
  try {
    await context.track(sendDelete(transport, { path }, policy));
  } catch (error) {
    void repeatWhileLive(transport, path, lease).then(onGone);
    throw error;
  }
  onGone();
}

/** The session's keepalives would otherwise keep the claim for ever. */
async function repeatWhileLive(transport: Transport, path: string, lease: Lease): Promise<void> {
  const veto = (): unknown => (lease.isLive() ? undefined : "the session has ended");
  while (lease.isLive()) {
    await pauseUntil(now() + REPEAT_PAUSE_MS, [], BACKGROUND);
    try {
      await sendDelete(transport, { path }, { veto, background: true });
      return;
    } catch {
      // The caller has had the first error.
    }
  }
}
