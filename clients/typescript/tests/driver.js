// Maps the commands of clients/DRIVER.md to the client's public API.
import assert from "node:assert/strict";
import { once } from "node:events";
import { appendFileSync, existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { AbortError, Client, HoldfastError, LockLostError } from "holdfast-client";

import { interruptRounds } from "./interruptions.js";

const OWN_CODES = ["lock-lost", "unavailable", "aborted", "closed", "config-unusable"];
const REASONS = { deadline: "deadline", "max-hold": "deadline", revoked: "revoked", "session-ended": "revoked" };

const client = new Client({ onWarning: (message) => process.stderr.write(`${message}\n`) });
const sessions = new Map();
const locks = new Map();
let watch;
let live;

function claimOptions(command) {
  return {
    ...(command.session ? { session: sessions.get(command.session) } : { ttlMs: command.ttl_ms }),
    waitMs: command.forever ? Infinity : (command.wait_ms ?? 0),
    shared: command.shared,
    minHoldMs: command.min_hold_ms || undefined,
    maxHoldMs: command.max_hold_ms || undefined,
  };
}

/** Returns the arguments of `lockSet` and `withLockSet`. */
function setOf(command, { shared, minHoldMs, maxHoldMs, ...options }) {
  assert(minHoldMs === undefined && maxHoldMs === undefined, "a lock set has no minimum or maximum hold");
  return [[command.lock, ...command.also].map((name) => ({ name, shared })), options];
}

function acquire(command, signal) {
  const options = { ...claimOptions(command), signal };
  return command.also?.length ? client.lockSet(...setOf(command, options)) : client.lock(command.lock, options);
}

function inBlock(command, signal, block) {
  const options = { ...claimOptions(command), signal };
  return command.also?.length
    ? client.withLockSet(...setOf(command, options), block)
    : client.withLock(command.lock, options, block);
}

function guardOf({ lock, token, from_handle: isFromHandle }) {
  if (isFromHandle) {
    return locks.get(lock).guard;
  }
  return lock ? { lock, token } : undefined;
}

function errorFields(error) {
  const isServers = error instanceof HoldfastError && !OWN_CODES.includes(error.code);
  return { code: isServers ? error.code : "", message: String(error) };
}

/** The wall clock has only milliseconds, and the monotonic clock may have drifted from it. */
function timeUs() {
  const precise = performance.timeOrigin + performance.now();
  return Math.round((Math.abs(precise - Date.now()) < 2 ? precise : Date.now()) * 1000);
}

async function work(command) {
  function record(event, fields = {}) {
    const line = { worker: command.worker, lock: command.lock, event, at_us: timeUs(), ...fields };
    appendFileSync(process.env.DRIVER_JOURNAL, `${JSON.stringify(line)}\n`);
  }
  async function block(lock) {
    const { token } = lock;
    const end = performance.now() + (command.work_ms ?? 0);
    for (;;) {
      const at_us = timeUs();
      if (!lock.held) {
        record("lost", { token, reason: REASONS[lock.reason] ?? "closed" });
        await sleep(command.cleanup_ms ?? 0);
        break;
      }
      record("step", { token, at_us });
      if (performance.now() >= end) {
        break;
      }
      await sleep(20);
    }
    record("end", { token });
  }
  try {
    for (let round = 0; round < command.rounds; round += 1) {
      await inBlock(command, undefined, block);
    }
  } catch (error) {
    record(error instanceof LockLostError ? "lost" : "error", {
      ...errorFields(error),
      reason: REASONS[error.reason] ?? "closed",
    });
  }
  record("done");
}

/** The client gives a config as items, whose names are paths. */
function treeOf(snapshot) {
  const tree = {};
  for (const [name, item] of snapshot.items) {
    const path = name.split("/");
    const leaf = path.pop();
    const parent = path.reduce((node, segment) => (node[segment] ??= {}), tree);
    parent[leaf] = /^application\/(.+\+)?json/.test(item.contentType) ? item.json() : item.text;
  }
  return tree;
}

const commands = {
  async session(command) {
    const session = await client.session({
      ttlMs: command.ttl_ms,
      lockDelayMs: command.lock_delay_ms,
    });
    sessions.set(command.session, session);
    return { id: session.id };
  },
  end_session: (command) => sessions.get(command.session).close(),
  async lock(command) {
    const signal = command.cancel_ms ? AbortSignal.timeout(command.cancel_ms) : undefined;
    try {
      const lock = await acquire(command, signal);
      locks.set(command.lock, lock);
      return { token: lock.token };
    } catch (error) {
      if (error instanceof AbortError) {
        return { cancelled: true };
      }
      throw error;
    }
  },
  held: (command) => ({ held: locks.get(command.lock).held }),
  holding: () => ({ locks: [...locks].filter(([, lock]) => lock.held).map(([name]) => name) }),
  async lost(command) {
    const { signal } = locks.get(command.lock);
    if (!signal.aborted) {
      await once(signal, "abort");
    }
    return { reason: REASONS[signal.reason.reason] ?? "closed" };
  },
  downgrade: (command) => locks.get(command.lock).downgrade(),
  release: (command) => locks.get(command.lock).release(),
  work: (command) => void work(command),
  nest(command) {
    const inner = { ...command, lock: command.inner ?? command.lock };
    return inBlock(command, undefined, ({ signal }) => inBlock(inner, signal, () => undefined));
  },
  async interrupt(command) {
    const run = (index, signal, block) => inBlock({ ...command, lock: `${command.lock}/${index}` }, signal, block);
    return { interrupted: await interruptRounds(command.rounds, command.seed ?? 0, run) };
  },
  close: (command) => client.close({ keepSessions: command.keep_sessions }),
  async get(command) {
    const item = await client.get(command.key);
    return { value: item.text, revision: item.modRevision };
  },
  async put(command) {
    const options = { ifRevision: command.if_revision ?? undefined, guard: guardOf(command) };
    return { revision: await client.put(command.key, command.value, options) };
  },
  async txn(command) {
    const { key, value } = command;
    const compare = [{ key, target: "modRevision", op: "=", value: command.if_revision }];
    const result = await client.txn({ compare, success: [{ put: key, value }] }, { guard: guardOf(command) });
    return { revision: result.succeeded ? result.revision : 0 };
  },
  watch(command) {
    watch?.close();
    watch = client.watch(command.key);
  },
  async next() {
    const { value: event } = await watch.next();
    return { values: event.changes.map((change) => change.item?.text) };
  },
  async live(command) {
    function onChange(next) {
      if (command.reject && JSON.stringify(treeOf(next)).includes(command.reject)) {
        throw new Error(`the config contains ${command.reject}`);
      }
    }
    live = await client.liveConfig(command.release || command.prefixes, {
      released: Boolean(command.release),
      cacheFile: command.cache || undefined,
      onChange,
      health: command.health_file ? () => existsSync(command.health_file) : undefined,
    });
  },
  config: () => ({ config: treeOf(live.current), follow_error: live.followError?.message }),
  end_live: () => live.close(),
};

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  let result;
  try {
    result = await commands[command.op](command);
  } catch (error) {
    result = { error: errorFields(error) };
  }
  process.stdout.write(`${JSON.stringify(result ?? {})}\n`);
}
process.exit();
