import assert from "node:assert/strict";
import { once } from "node:events";
import os from "node:os";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { LockLostError, StaleTokenError } from "holdfast-client";

import { blockEventLoop, eventually, startNode } from "./harness.js";

const node = await startNode();
const LOST = { name: "LockLostError", code: "lock-lost", reason: "deadline" };

test("after a blocked event loop, each way to check a lock sees its loss first", async (t) => {
  const proxy = await node.proxy();
  const checks = {
    held: (lock) => assert.equal(lock.held, false),
    check: ({ check }) => assert.throws(check, LOST),
    aborted: ({ signal }) => assert.equal(signal.aborted, true),
    reason: ({ signal }) => assert(signal.reason instanceof LockLostError),
    throwIfAborted: ({ signal }) => assert.throws(() => signal.throwIfAborted(), LOST),
    derived: ({ signal }) => assert.equal(AbortSignal.any?.([signal]).aborted ?? signal.aborted, true),
    fetch: ({ signal }) => assert.rejects(fetch(`${proxy.endpoint}/too-late`, { signal }), LOST),
    timer: ({ signal }) => assert.rejects(sleep(0, "late", { signal }), { name: "AbortError" }),
    guard: ({ guard }) => assert.rejects(client.put("too-late", "1", { guard }), { ...LOST, applied: "no" }),
    txn: (guard) => assert.rejects(client.txn({ success: [{ delete: "too-late" }] }, { guard }), LOST),
    nested: ({ signal }) => assert.rejects(client.lock("too-late", { signal }), LOST),
    dispose: (lock) => assert.rejects(lock[Symbol.asyncDispose](), LOST),
  };
  const client = node.client(t, { endpoints: [proxy.endpoint] });
  const locks = await Promise.all(Object.keys(checks).map((name) => client.lock(name, { ttlMs: 2_000 })));
  assert(locks.every((lock) => lock.held));
  // This write is called in time, but its turn to be sent comes after the loss.
  const early = client.put("too-late", "1", { guard: locks[0] });
  blockEventLoop(2_000);
  await Promise.all([...Object.values(checks).map((check, index) => check(locks[index])), assert.rejects(early, LOST)]);
  assert.doesNotMatch(proxy.sent, /too-late/);
});

test("work that blocks until its end is reported as lost, with its own error as the cause", async (t) => {
  const client = node.client(t);
  const cause = new Error("the work failed");
  await assert.rejects(
    client.withLock("blocks", { ttlMs: 1_000 }, () => blockEventLoop(1_000)),
    { ...LOST, applied: "unknown" },
  );
  const failing = () => {
    blockEventLoop(1_000);
    throw cause;
  };
  await assert.rejects(client.withLock("blocks", { ttlMs: 1_000 }, failing), { ...LOST, cause });
  const writing = async ({ guard, signal }) => {
    await once(signal, "abort");
    await client.put("last-step", "1", { guard });
  };
  const error = await client.withLock("blocks", { maxHoldMs: 500 }, writing).catch((error) => error);
  assert.deepEqual([error.applied, error.cause?.applied], ["unknown", "no"]);
});

test("the signal of an inner block sees the loss of the outer lock", async (t) => {
  const client = node.client(t);
  const inner = ({ signal }) => {
    blockEventLoop(1_500);
    signal.throwIfAborted();
  };
  const outer = ({ signal }) => assert.rejects(client.withLock("inner", { signal }, inner), LOST);
  await assert.rejects(client.withLock("outer", { ttlMs: 1_500 }, outer), LOST);
});

test("a grant that has expired behind a blocked event loop is never worked under", async (t) => {
  const rival = await node.client(t).lock("stale-grant");
  const working = node.client(t).withLock("stale-grant", { ttlMs: 1_000 }, ({ token }) => token);
  await eventually(async () => (await node.api("locks/stale-grant")).queue.length === 1);
  const released = rival.release();
  await new Promise(setImmediate);
  blockEventLoop(3_000);
  await released;
  assert((await working) > rival.token + 3, "the work ran under the first grant");
});

test("a scope does not report a loss twice", async (t) => {
  const lock = await node.client(t).lock("twice", { maxHoldMs: 1 });
  const { signal } = lock;
  // The millisecond may have passed already.
  if (!signal.aborted) {
    await once(signal, "abort");
  }
  assert.throws(lock.check, { reason: "max-hold" });
  await lock[Symbol.asyncDispose]();
  assert.deepEqual((await node.api("locks/twice")).holders, []);
});

test("a scope reports a loss that the program has only looked at", async (t) => {
  const lock = await node.client(t).lock("looked-at", { maxHoldMs: 1 });
  await assert.rejects(sleep(10_000, undefined, { signal: lock.signal }), { name: "AbortError" });
  assert.equal(lock.signal.reason.applied, "unknown");
  await assert.rejects(lock[Symbol.asyncDispose](), { reason: "max-hold" });
});

test("a guarded write whose connection opens after the loss is not sent", async (t) => {
  const secure = await startNode({ secure: true });
  const credentials = { caFile: secure.env.HOLDFAST_CA_FILE, tokenFile: secure.env.HOLDFAST_TOKEN_FILE };
  for (const [cluster, options] of [
    [node, {}],
    [secure, credentials],
  ]) {
    // The cluster keeps this lock after its loss, and would accept the write.
    const client = cluster.client(t, options);
    const session = await client.session({ lockDelayMs: 60_000 });
    const lock = await client.lock("connects", { session, maxHoldMs: 500 });
    const write = cluster.client(t, options).put("connects", "1", { guard: lock });
    await new Promise((resolve) => queueMicrotask(() => process.nextTick(() => process.nextTick(resolve))));
    blockEventLoop(500);
    await assert.rejects(write, { reason: "max-hold", applied: "no" });
    await client.put("connects", "2", { guard: { ...lock.guard }, ifRevision: 0 });
    await lock.release();
  }
});

test("a response from another cluster ends the locks before their next renewal", async (t) => {
  const proxy = await node.proxy();
  const client = node.client(t, { endpoints: [proxy.endpoint] });
  const lock = await client.lock("replaced", { ttlMs: 3_600_000 });
  proxy.port = (await startNode()).port;
  proxy.cut();
  await client.get("any");
  await eventually(() => lock.reason === "session-ended");
});

test("a rejected guard ends the lock before the next keepalive", async (t) => {
  const client = node.client(t);
  const work = async ({ token, guard }) => {
    await node.api("locks/forced/force-release", { fencing_token: token, reason: "test" });
    await client.put("forced", "1", { guard });
  };
  const error = await client.withLock("forced", { ttlMs: 600_000 }, work).catch((error) => error);
  assert.deepEqual([error.name, error.reason], ["LockLostError", "revoked"]);
  assert(error.cause instanceof StaleTokenError);
});

test("a release that fails is a warning, and does not hide the result", async (t) => {
  const proxy = await node.proxy();
  const client = node.client(t, { endpoints: [proxy.endpoint], timeoutMs: 1_500 });
  assert.equal(await client.withLock("unreleased", () => (proxy.mode = "refuse")), "refuse");
  await eventually(() => client.warnings.length === 1);
  assert.match(client.warnings[0], /cannot release the lock "unreleased"/);
});

test("setting the clock loses nothing, and a suspend counts", async (t) => {
  const lock = await node.client(t).lock("suspended");
  const [date, uptime] = [Date.now, os.uptime];
  Date.now = () => date() + 60_000;
  assert.equal(lock.held, true);
  Date.now = () => date() + 120_000;
  os.uptime = () => uptime() + 60;
  assert.equal(lock.held, false);
});
