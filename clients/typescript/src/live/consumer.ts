/** Tells the leader which config this process runs, and learns which release it should run. */

import { randomUUID } from "node:crypto";

import { label } from "../arguments.js";
import { now } from "../clock.js";
import { HEDGE_MS, type Policy } from "../http/call.js";
import { bodyOf } from "../http/replies.js";
import type { Transport } from "../http/transport.js";
import type { Schemas } from "../schemas.js";
import { Notifier } from "../signals.js";

/** The leader forgets a consumer after 20 s of silence. */
export const REPORT_PERIOD_MS = 5_000;
const ERROR_BYTES_MAX = 1_000;

type Report = Schemas["ConsumerReport"];
type Identity = Pick<Report, "prefixes" | "released" | "once" | "labels">;
export type ConsumerState = Pick<Report, "received" | "applied" | "failed" | "error" | "keys" | "leaving">;

export class Consumer {
  /** Occurs when there is something new to report. */
  readonly changed = new Notifier();
  readonly #transport: Transport;
  #report: Report & { sequence: number };

  constructor(transport: Transport, identity: Identity) {
    this.#transport = transport;
    this.#report = { ...identity, id: randomUUID(), name: transport.settings.name, sequence: 0 };
  }

  get state(): ConsumerState {
    return this.#report;
  }

  update(state: ConsumerState): void {
    const next = { ...this.#report, ...state, ...(state.error && { error: label(state.error, ERROR_BYTES_MAX) }) };
    if (JSON.stringify(next) !== JSON.stringify(this.#report)) {
      this.#report = { ...next, sequence: next.sequence + 1 };
      this.changed.notify();
    }
  }

  /** The node waits up to `waitMs` for another release. */
  async report(policy: Policy, waitMs: number = 0): Promise<Schemas["Assignment"]> {
    const report = this.#report;
    const waitUntil = now() + waitMs;
    const json = (): Report => ({ ...report, wait_ms: Math.max(Math.round(waitUntil - now()), 0) });
    const request = { method: "POST", path: this.#transport.path("consumers"), json } as const;
    return bodyOf(await this.#transport.send(request, { ...policy, waitUntil, hedgeMs: HEDGE_MS }), "Assignment");
  }
}
