import type { LiveOptions } from "../api/live.js";
import { at, BACKGROUND, now } from "../clock.js";
import { describe } from "../errors.js";

const TIMEOUT_MS = 5_000;
const FAILURES_MAX = 5;

/** Judges the running program during the rollout of one release. */
export class HealthCheck {
  readonly #check: NonNullable<LiveOptions["health"]>;
  readonly #failuresMax: number;
  #hasPassed = false;
  #failures = 0;

  constructor(check: NonNullable<LiveOptions["health"]>, failuresMax: number = FAILURES_MAX) {
    this.#check = check;
    this.#failuresMax = failuresMax;
  }

  /** Runs before the release is applied, so that one which breaks a healthy program at once has its failures counted. */
  async runBefore(): Promise<void> {
    this.#hasPassed = (await this.#attempt()) === undefined;
  }

  /** Returns nothing if the check passes. Failures count only after a pass, since the program may still be starting. */
  async run(): Promise<{ error: string; isFatal: boolean } | undefined> {
    const cause = await this.#attempt();
    if (cause === undefined) {
      this.#hasPassed = true;
      return undefined;
    }
    this.#failures += Number(this.#hasPassed);
    // With the count, each failure is a new error, which starts the pause of the rollout again.
    const error = `the health check has failed (${this.#failures} of ${this.#failuresMax}): ${cause}`;
    return { error, isFatal: this.#hasPassed && this.#failures >= this.#failuresMax };
  }

  /** Returns the cause of a failure. */
  #attempt(): Promise<string | undefined> {
    const timeout = new AbortController();
    const endsAt = now() + TIMEOUT_MS;
    const tooSlow = `it took more than ${TIMEOUT_MS} ms`;
    const verdict = async (): Promise<string | undefined> => {
      const result = await this.#check(timeout.signal);
      // A check that blocks the event loop returns before the timer runs.
      return now() > endsAt ? tooSlow : complaintAbout(result);
    };
    return new Promise((resolve) => {
      function expire(): void {
        resolve(tooSlow);
        timeout.abort();
      }
      const cancel = at(endsAt, expire, BACKGROUND);
      void verdict().catch(describe).then(resolve).finally(cancel);
    });
  }
}

function complaintAbout(result: unknown): string | undefined {
  if (typeof result === "object" && result !== null && "ok" in result && result.ok === false) {
    return "its result is not ok";
  }
  return result === false ? "it returned false" : undefined;
}
