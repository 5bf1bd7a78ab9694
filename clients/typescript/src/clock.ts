/** The clock of leases, and timers on it. Times are in milliseconds. */

import os from "node:os";
import { performance } from "node:perf_hooks";
import timers from "node:timers";

// The fake timers of a program's tests replace the globals, and would stop the renewals.
const { setTimeout, clearTimeout } = timers;

const TIMEOUT_MAX_MS = 2 ** 31 - 1;
const WALL_JUMP_MS = 5;

let bootOffset = -Infinity;
let wallOffset = -Infinity;

/** Returns a time that never goes back, and that counts a suspend. */
export function now(): number {
  // Only on Linux does Node's monotonic clock stop in a suspend. There, the uptime is CLOCK_BOOTTIME.
  if (process.platform !== "linux") {
    return performance.now();
  }
  // The uptime is a file, so it is read only after the wall clock has jumped, as it does in a suspend.
  const wall = Date.now() - performance.now();
  if (Math.abs(wall - wallOffset) > WALL_JUMP_MS) {
    wallOffset = wall;
    bootOffset = Math.max(bootOffset, os.uptime() * 1000 - performance.now());
  }
  return performance.now() + bootOffset;
}

export type Cancel = () => void;

export interface TimerOptions {
  /** Does not keep the process alive. */
  background?: boolean | undefined;
}

export const BACKGROUND: TimerOptions = { background: true };

/** Calls `action` at a time, which may be infinite, and never before it. */
export function at(time: number, action: () => void, options: TimerOptions = {}): Cancel {
  let timer: NodeJS.Timeout;
  function arm(): void {
    const delay = Math.min(Math.max(Math.ceil(time - now()), 0), TIMEOUT_MAX_MS);
    timer = setTimeout(() => (now() < time ? arm() : action()), delay);
    if (options.background) {
      timer.unref();
    }
  }
  arm();
  return () => clearTimeout(timer);
}

/** Waits until a promise has settled, but not beyond a time. */
export function settledBy(time: number, promise: Promise<unknown>): Promise<void> {
  return new Promise((resolve) => {
    const cancel = at(time, resolve);
    function settled(): void {
      cancel();
      resolve();
    }
    promise.then(settled, settled);
  });
}
