// Aborts short blocks at seeded moments, for the driver and the tests.
import { setTimeout as sleep } from "node:timers/promises";

import { HoldfastError } from "holdfast-client";

const LOCKS = 10;

/** Returns numbers from 0 to 1. */
function seeded(seed) {
  let state = seed >>> 0;
  return () => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return state / 2 ** 32;
  };
}

/** Calls `run(lockIndex, signal, work)` for each round, and returns how many did not end normally. */
export async function interruptRounds(rounds, seed, run) {
  const random = seeded(seed);
  const work = ({ signal }) => sleep(2, undefined, { signal });
  async function timeRound() {
    const startedAt = performance.now();
    await run(0, undefined, work);
    return performance.now() - startedAt;
  }
  // The first round also opens the connection.
  const usualMs = Math.min(await timeRound(), await timeRound(), await timeRound());
  let interrupted = 0;
  for (let round = 0; round < rounds; round += 1) {
    const signal = AbortSignal.timeout(Math.round(1.3 * usualMs * random()));
    try {
      await run(round % LOCKS, signal, work);
    } catch (error) {
      // An earlier round may still be deleting its claim, so a round without a wait can also find its lock held.
      if (!(error instanceof HoldfastError || signal.aborted)) {
        throw error;
      }
      interrupted += 1;
    }
  }
  return interrupted;
}
