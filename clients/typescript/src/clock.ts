/** The clock of leases, and timers on it. Times are in milliseconds. */

import os from "node:os";

import { startTimer } from "./timer.js";

const WALL_JUMP_MS = 5;

let bootOffset = -Infinity;
let wallOffset = -Infinity;

/** The fake timers of a program's tests replace `performance.now` and `process.hrtime`, but not this. */
function monotonic(): number {
  return process.uptime() * 1000;
}

/** Returns a time that never goes back, and that counts a suspend. */
export function now(): number {
  // Only on Linux does Node's monotonic clock stop in a suspend. There, the uptime is CLOCK_BOOTTIME.
  if (process.platform !== "linux") {
    return monotonic();
  }
  // The uptime is a file, so it is read only after the wall clock has jumped, as it does in a suspend.
  const wall = Date.now() - monotonic();
  if (Math.abs(wall - wallOffset) > WALL_JUMP_MS) {
    wallOffset = wall;
    bootOffset = Math.max(bootOffset, os.uptime() * 1000 - monotonic());
  }
  return monotonic() + bootOffset;
}

export type Cancel = () => void;

export interface TimerOptions {
  /** Does not keep the process alive. */
  background?: boolean | undefined;
}

export const BACKGROUND: TimerOptions = { background: true };

/** Calls `action` at a time, which may be infinite, and never before it. */
export function at(time: number, action: () => void, options: TimerOptions = {}): Cancel {
  let cancel: Cancel;
  function arm(): void {
    cancel = startTimer(time - now(), () => (now() < time ? arm() : action()), !options.background);
  }
  arm();
  return () => cancel();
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
