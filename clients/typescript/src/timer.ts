/**
 * Timers that a program's tests cannot fake.
 *
 * Test runners replace `setTimeout`, also in `node:timers`, and may do so before this module loads. One renewal on such a
 * timer would stop all later ones. None of them replaces the idle timeout of a socket, which needs no connection.
 */

import { Socket } from "node:net";
import { MessageChannel, type MessagePort } from "node:worker_threads";

/** Node turns a longer delay, of 24.8 days, into 1 ms. */
const DELAY_MAX_MS = 2 ** 31 - 1;

/** A socket's timeout does not keep the process alive, so this port does while there is a timer in the foreground. */
let anchor: MessagePort | undefined;
let foregroundTimers = 0;

function countForeground(change: 1 | -1): void {
  anchor ??= new MessageChannel().port1;
  foregroundTimers += change;
  if (foregroundTimers === 0) {
    anchor.unref();
  } else {
    anchor.ref();
  }
}

/** Calls `action` after a delay, or earlier if that is too long for Node. Returns a function that cancels it. */
export function startTimer(delayMs: number, action: () => void, isForeground: boolean): () => void {
  const socket = new Socket();
  let isPending = true;
  function cancel(): void {
    if (isPending && isForeground) {
      countForeground(-1);
    }
    isPending = false;
    socket.setTimeout(0);
  }
  socket.setTimeout(Math.min(Math.max(Math.ceil(delayMs), 1), DELAY_MAX_MS), () => {
    cancel();
    action();
  });
  if (isForeground) {
    countForeground(1);
  }
  return cancel;
}
