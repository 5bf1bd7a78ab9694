/**
 * Follows the releases of a prefix.
 *
 * One loop reports and learns the assigned release; another applies it and checks the program's health. So a reload that
 * hangs shows as such in the reports, and does not look like a crash.
 */

import type { Snapshot } from "../api/live.js";
import { BACKGROUND, now } from "../clock.js";
import { StoredItem } from "../config/item.js";
import { ConfigError } from "../errors.js";
import type { Schemas } from "../schemas.js";
import { Notifier, pauseUntil } from "../signals.js";
import { REPORT_PERIOD_MS } from "./consumer.js";
import { HealthCheck } from "./health.js";
import { ConfigSnapshot, mergeLayers, splitLayers } from "./layers.js";
import { type LiveState, RESTART_PAUSE_MS } from "./state.js";

/** During a rollout, the program is checked and reports this often. */
const EVIDENCE_PERIOD_MS = 1_000;

interface Delivery {
  readonly snapshot: Snapshot;
  isProvisional: boolean;
}

export class ReleaseFollower {
  readonly #state: LiveState;
  readonly #prefix: string;
  /** Occurs when another release is assigned, or the rollout of this one ends. */
  readonly #assigned = new Notifier();
  #delivery: Delivery | undefined;
  #rejection: ConfigError | undefined;
  #checking: Promise<unknown> | undefined;

  constructor(state: LiveState) {
    this.#state = state;
    this.#prefix = state.prefixes.at(-1) ?? "";
  }

  async run(): Promise<void> {
    await Promise.all([this.#keepReporting(), this.#keepApplying()]);
  }

  async #keepReporting(): Promise<void> {
    const { consumer, stopped } = this.#state;
    let waitMs = 0;
    while (!stopped.aborted) {
      // A report is evidence of health, which a check that hangs has not given.
      await this.#checking;
      const changed = consumer.changed.signal;
      try {
        await this.#receive(await consumer.report({ signals: [stopped, changed], background: true }, waitMs));
        waitMs = this.#delivery?.isProvisional ? EVIDENCE_PERIOD_MS : REPORT_PERIOD_MS;
      } catch (error) {
        if (!changed.aborted) {
          await this.#state.cannotFollow(error);
          await pauseUntil(now() + RESTART_PAUSE_MS, [stopped], BACKGROUND);
        }
      }
    }
  }

  async #receive(assignment: Schemas["Assignment"]): Promise<void> {
    const { consumer } = this.#state;
    if (assignment.revision === 0) {
      this.#state.reached();
      this.#assign(undefined);
      consumer.update({ received: 0 });
      const missing = new ConfigError(`the prefix ${JSON.stringify(this.#prefix)} has no release that was rolled out`);
      await this.#state.cannotFollow(this.#rejection ?? missing);
      return;
    }
    this.#state.follows();
    const snapshot = assignment.release ? snapshotOf(assignment.release) : this.#delivery?.snapshot;
    if (snapshot === undefined) {
      return;
    }
    const isProvisional = assignment.provisional;
    if (snapshot !== this.#delivery?.snapshot) {
      this.#assign({ snapshot, isProvisional });
      // The error of a withdrawn release stays, so that the status can show it.
      consumer.update({ received: snapshot.revision, failed: false, ...(isProvisional && { error: null }) });
    } else if (this.#delivery.isProvisional !== isProvisional) {
      this.#delivery.isProvisional = isProvisional;
      this.#assigned.notify();
    }
  }

  #assign(delivery: Delivery | undefined): void {
    this.#delivery = delivery;
    this.#assigned.notify();
  }

  async #keepApplying(): Promise<void> {
    let handled: Delivery | undefined;
    while (!this.#state.stopped.aborted) {
      if (this.#delivery === undefined || this.#delivery === handled) {
        await this.#pause(Infinity);
      } else {
        handled = this.#delivery;
        await this.#handle(handled);
      }
    }
  }

  async #handle(delivery: Delivery): Promise<void> {
    const state = this.#state;
    const { health, healthFailures, once } = state.options;
    const check = health && delivery.isProvisional && !once ? new HealthCheck(health, healthFailures) : undefined;
    if (state.current !== undefined) {
      await check?.runBefore();
    }
    if (!this.#isAssigned(delivery) || !(await this.#apply(delivery))) {
      return;
    }
    const applied = delivery.snapshot.revision;
    state.consumer.update({ applied: check === undefined ? applied : 0 });
    if (this.#isOnTrial(delivery)) {
      state.announce();
      await this.#checkDuringRollout(delivery, check);
    }
    if (this.#isAssigned(delivery) && !state.consumer.state.failed) {
      state.consumer.update({ applied });
      await state.keep(delivery.snapshot);
    }
    state.announce();
  }

  /** Returns whether the program has accepted the release. */
  async #apply(delivery: Delivery): Promise<boolean> {
    const state = this.#state;
    const rejection = await state.apply(delivery.snapshot);
    this.#rejection = rejection;
    if (rejection === undefined || !this.#isAssigned(delivery)) {
      return rejection === undefined;
    }
    state.consumer.update({ failed: true, error: rejection.message });
    // A program that starts waits for the withdrawal, which brings the current release.
    while (state.current === undefined && this.#isOnTrial(delivery)) {
      await this.#pause(Infinity);
    }
    if (this.#isAssigned(delivery)) {
      await state.failed(rejection);
    } else {
      state.transport.settings.warn(rejection.message);
    }
    return false;
  }

  async #checkDuringRollout(delivery: Delivery, check: HealthCheck | undefined): Promise<void> {
    const { consumer, transport } = this.#state;
    for (;;) {
      await this.#pause(EVIDENCE_PERIOD_MS);
      if (!this.#isOnTrial(delivery)) {
        return;
      }
      const checking = check?.run();
      this.#checking = checking;
      const failure = await checking;
      if (!this.#isOnTrial(delivery)) {
        return;
      }
      if (failure === undefined) {
        consumer.update({ applied: delivery.snapshot.revision });
      } else {
        // A failure without `applied` would be a rejection.
        const applied = failure.isFatal ? delivery.snapshot.revision : 0;
        consumer.update({ applied, error: failure.error, failed: failure.isFatal });
      }
      if (failure?.isFatal) {
        transport.settings.warn(`failed with the release ${String(delivery.snapshot.release)}: ${failure.error}`);
        return;
      }
    }
  }

  #isAssigned(delivery: Delivery): boolean {
    return this.#delivery === delivery && !this.#state.stopped.aborted;
  }

  #isOnTrial(delivery: Delivery): boolean {
    return this.#isAssigned(delivery) && delivery.isProvisional;
  }

  #pause(ms: number): Promise<void> {
    return pauseUntil(now() + ms, [this.#state.stopped, this.#assigned.signal], BACKGROUND);
  }
}

function snapshotOf(release: Schemas["Release"]): Snapshot {
  const items = (release.items ?? []).map((fields) => new StoredItem(fields));
  return new ConfigSnapshot(release.revision, release.name, mergeLayers(splitLayers(release.prefixes, items)));
}
