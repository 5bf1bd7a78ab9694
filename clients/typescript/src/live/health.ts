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
    const verdict = async (): Promise<string | undefined> =>
      (await this.#check(timeout.signal)) === false ? "it returned false" : undefined;
    return new Promise((resolve) => {
      function expire(): void {
        resolve(`it took more than ${TIMEOUT_MS} ms`);
        timeout.abort();
      }
      const cancel = at(now() + TIMEOUT_MS, expire, BACKGROUND);
      void verdict().catch(describe).then(resolve).finally(cancel);
    });
  }
}
