/** Follows the end of the process for the live configs, because a crash must not count as a graceful shutdown. */

import { constants } from "node:os";

export interface ExitListener {
  /** The process has run out of work. */
  onIdle(): void;
  /** A handler of the program may still shut down in order. */
  onUncaught(error: unknown): void;
}

const listeners = new Set<ExitListener>();

function onIdle(): void {
  listeners.forEach((listener) => listener.onIdle());
}

function onUncaught(error: unknown): void {
  listeners.forEach((listener) => listener.onUncaught(error));
}

/** Neither event changes how the process ends. */
export function watchExit(listener: ExitListener): () => void {
  if (listeners.size === 0) {
    process.on("beforeExit", onIdle).on("uncaughtExceptionMonitor", onUncaught);
  }
  listeners.add(listener);
  return () => {
    if (listeners.delete(listener) && listeners.size === 0) {
      process.off("beforeExit", onIdle).off("uncaughtExceptionMonitor", onUncaught);
    }
  };
}

/** Returns the cause if the program is failing. Callbacks pass `null`, and signal handlers a name, for no error. */
export function failureOf(error: unknown): unknown {
  const isSignal = typeof error === "string" && error in constants.signals;
  const code = Number(process.exitCode ?? 0);
  return (isSignal ? undefined : error) ?? (code === 0 ? undefined : `the process exits with code ${code}`);
}
