/** Cancellation. An operation takes a list of signals, because `AbortSignal.any` leaks on a long-lived one in Node 20. */

import { at, type Cancel, type TimerOptions } from "./clock.js";
import { fromCancellation } from "./errors.js";

export type Signals = readonly (AbortSignal | undefined)[];

type Listener = (reason: unknown) => void;

/** A signal gets one event listener for all operations, because Node warns of more than ten. */
const listeners = new WeakMap<AbortSignal, { all: Set<Listener>; dispatch: () => void }>();

function listen(signal: AbortSignal, listener: Listener): Cancel {
  let entry = listeners.get(signal);
  if (entry === undefined) {
    const all = new Set<Listener>();
    entry = { all, dispatch: () => all.forEach((each) => each(signal.reason)) };
    listeners.set(signal, entry);
  }
  const { all, dispatch } = entry;
  all.add(listener);
  signal.addEventListener("abort", dispatch);
  return () => {
    all.delete(listener);
    if (all.size === 0) {
      signal.removeEventListener("abort", dispatch);
    }
  };
}

/** Calls a listener when one of the signals aborts from now on. */
export function onAbort(signals: Signals, listener: Listener): Cancel {
  const cancels = signals.flatMap((signal) => (signal === undefined ? [] : [listen(signal, listener)]));
  return () => cancels.forEach((cancel) => cancel());
}

export function firstAborted(signals: Signals): AbortSignal | undefined {
  return signals.find((signal) => signal?.aborted);
}

export function throwIfAborted(signals: Signals): void {
  const aborted = firstAborted(signals);
  if (aborted !== undefined) {
    throw fromCancellation(aborted.reason, "no");
  }
}

/** Waits until a time, or until one of the signals has aborted. */
export function pauseUntil(time: number, signals: Signals, options?: TimerOptions): Promise<void> {
  if (firstAborted(signals) !== undefined) {
    return Promise.resolve();
  }
  return new Promise((resolve) => {
    const cancels = [at(time, wake, options), onAbort(signals, wake)];
    function wake(): void {
      cancels.forEach((cancel) => cancel());
      resolve();
    }
  });
}

/** An event that can recur. Its signal aborts at the next occurrence. */
export class Notifier {
  #next: AbortController | undefined;

  get signal(): AbortSignal {
    this.#next ??= new AbortController();
    return this.#next.signal;
  }

  notify(): void {
    const next = this.#next;
    this.#next = undefined;
    next?.abort(null);
  }
}

/**
 * Makes every check of a signal call `poll` first. After a blocked event loop, the program's own code runs before any
 * timer that could abort the signal.
 */
export function pollOnRead(signal: AbortSignal, poll: () => void, onThrow?: () => void): AbortSignal {
  let isPolling = false;
  function afterPoll(read: () => unknown): unknown {
    // Aborting the signal reads it too.
    if (!isPolling) {
      isPolling = true;
      poll();
      isPolling = false;
    }
    return read();
  }
  const getter = (name: string) => (): unknown => afterPoll(() => Reflect.get(AbortSignal.prototype, name, signal));
  function throwIfSo(): void {
    if (signal.aborted) {
      onThrow?.();
      throw signal.reason;
    }
  }
  return Object.defineProperties(signal, {
    aborted: { get: getter("aborted"), configurable: true },
    reason: { get: getter("reason"), configurable: true },
    throwIfAborted: { value: throwIfSo, configurable: true, writable: true },
  });
}
