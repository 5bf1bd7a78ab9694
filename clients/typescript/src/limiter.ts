import { at, type Cancel, type TimerOptions } from "./clock.js";
import { firstAborted, onAbort, type Signals } from "./signals.js";

/** Lets a number of operations run at once, and further ones in the order of their calls. */
export class Limiter {
  readonly #max: number;
  readonly #waiting = new Set<() => void>();
  #running = 0;

  constructor(max: number) {
    this.#max = max;
  }

  /** Returns a function that ends the turn and is safe to repeat, or nothing if the time or a signal came first. */
  turn(until: number, signals: Signals, options?: TimerOptions): Promise<Cancel | undefined> {
    if (this.#running < this.#max) {
      return Promise.resolve(this.#begin());
    }
    if (firstAborted(signals) !== undefined) {
      return Promise.resolve(undefined);
    }
    return new Promise((resolve) => {
      const leave = (turn: Cancel | undefined): void => {
        this.#waiting.delete(admit);
        cancels.forEach((cancel) => cancel());
        resolve(turn);
      };
      const admit = (): void => leave(this.#begin());
      const cancels = [at(until, () => leave(undefined), options), onAbort(signals, () => leave(undefined))];
      this.#waiting.add(admit);
    });
  }

  #begin(): Cancel {
    let hasEnded = false;
    this.#running += 1;
    return () => {
      if (!hasEnded) {
        hasEnded = true;
        this.#running -= 1;
        const [admitNext] = this.#waiting;
        admitNext?.();
      }
    };
  }
}
