import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { AbortError, LockHeldError, WaitTimeoutError } from "holdfast-client";

import { eventually, startNode } from "./harness.js";

const node = await startNode();
const status = (name) => node.api(`locks/${encodeURIComponent(name)}`);

test("work has the lock until its result has settled", async (t) => {
  const client = node.client(t, { name: "tester" });
  const failure = new Error("the work failed");
  const work = async ({ token }) => {
    const { holders } = await status("work");
    assert.deepEqual([holders[0].fencing_token, holders[0].label], [token, "tester"]);
    return "result";
  };
  assert.equal(await client.withLock("work", undefined, work), "result");
  await assert.rejects(
    client.withLock("work", () => Promise.reject(failure)),
    failure,
  );
  assert.deepEqual((await status("work")).holders, []);
  assert.equal(await client.withLock("work", ({ release }) => release().then(() => "early")), "early");
});

test("a lock that is held names its holder", async (t) => {
  const client = node.client(t);
  const lock = await client.lock("held");
  const error = await client.lock("held", { waitMs: 0 }).catch((error) => error);
  assert(error instanceof LockHeldError);
  assert.deepEqual([error.code, error.applied], ["lock-held", "no"]);
  assert.equal(error.problem.holders[0].fencing_token, lock.token);
  assert.match(error.stack, /Client\.lock/);
  await assert.rejects(client.lock("held", { waitMs: 100 }), WaitTimeoutError);
});

test("any text can name a lock and guard a write", async (t) => {
  const client = node.client(t);
  for (const name of ["s3://bucket/a b?c#d", "/var/../data/", "a/events", "50%; token=1+2", "Zoë 🔒", "__proto__"]) {
    await client.withLock(name, async ({ guard, token }) => {
      assert.equal((await status(name)).holders[0].fencing_token, token);
      await client.put("named", name, { guard });
    });
  }
});

test("readers and permits are granted side by side", async (t) => {
  const client = node.client(t);
  await Promise.all([client.lock("read", { shared: true }), client.lock("read", { shared: true })]);
  await assert.rejects(client.lock("read", { waitMs: 0 }), LockHeldError);
  await Promise.all([client.lock("pool", { of: 3, permits: 2 }), client.lock("pool", { of: 3 })]);
  await assert.rejects(client.lock("pool", { of: 3, waitMs: 0 }), LockHeldError);
});

test("a lock set waits for all its locks, is renewed, and leaves no session", async (t) => {
  const client = node.client(t);
  const rival = await node.client(t).lock("set/b");
  const waiting = client.lockSet(["set/b", { name: "set/a", shared: true }], { ttlMs: 2_000 });
  const { queue } = await eventually(() => status("set/b").then((lock) => lock.queue.length === 1 && lock));
  await rival.release();
  const set = await waiting;
  await sleep(2_500);
  await client.put("set", "guarded", { guard: set });
  assert.equal(set.token, (await status("set/b")).last_token);
  assert.equal(set.tokens.get("set/a"), (await status("set/a")).last_token);
  await set.release();
  assert.equal((await fetch(`${node.endpoint}/v1/sessions/${queue[0].session}`)).ok, false);
});

test("the wait for a lock set outlasts an outage at its start", async (t) => {
  const proxy = await node.proxy();
  proxy.mode = "refuse";
  const waiting = node
    .client(t, { endpoints: [proxy.endpoint], timeoutMs: 1_000 })
    .withLockSet(["late"], () => "granted");
  await Promise.race([waiting, sleep(1_500)]);
  proxy.mode = "pass";
  assert.equal(await waiting, "granted");
});

test("an observer sees each leader with its value", async (t) => {
  const client = node.client(t, { name: "candidate" });
  const leaders = client.observe("election");
  assert.deepEqual(await leaders.next(), { done: false, value: undefined });
  const leadership = await client.campaign("election", { value: "first" });
  assert.equal((await leaders.next()).value.text, "first");
  await leadership.publish(Uint8Array.of(255));
  const expected = { token: leadership.token, name: "candidate", value: Buffer.of(255), text: undefined };
  assert.deepEqual((await leaders.next()).value, expected);
  assert.deepEqual(await client.leader("election"), expected);
  await client.put("elected", "yes", { guard: leadership.guard });
  await leadership.release();
  assert.deepEqual(await leaders.next(), { done: false, value: undefined });
});

test("one signal cancels many waits, which leave the queue first", async (t) => {
  const warnings = [];
  process.on("warning", (warning) => warnings.push(warning));
  await node.client(t).lock("cancelled");
  const client = node.client(t);
  const cancel = new AbortController();
  const waits = Array.from({ length: 20 }, () => client.lock("cancelled", { signal: cancel.signal }));
  await eventually(async () => (await status("cancelled")).queue.length === 20);
  cancel.abort("enough");
  for (const { reason } of await Promise.allSettled(waits)) {
    assert(reason instanceof AbortError && reason.cause === "enough");
  }
  await eventually(async () => (await status("cancelled")).queue.length === 0);
  assert.deepEqual(warnings, []);
});

test("cancelled work keeps its lock until it has ended", async (t) => {
  const cancel = new AbortController();
  await node.client(t).withLock("slow-to-end", { signal: cancel.signal }, async (lock) => {
    const aborted = once(lock.signal, "abort");
    cancel.abort("stop");
    await aborted;
    assert.deepEqual([lock.signal.reason, lock.held], ["stop", true]);
    assert.equal((await status("slow-to-end")).holders.length, 1);
  });
});

test("holds and waits can be longer than a timer of Node", async (t) => {
  const warnings = [];
  process.on("warning", (warning) => warnings.push(warning));
  const days30 = 30 * 86_400_000;
  const client = node.client(t);
  const lock = await client.lock("monthly", { minHoldMs: days30, maxHoldMs: days30, waitMs: days30 });
  await client.put("monthly", "done", { guard: lock });
  await lock.release();
  const error = await client.lock("monthly", { minHoldMs: days30 }).catch((error) => error);
  assert(error instanceof LockHeldError);
  assert(error.problem.hold.remaining_ms > 2 ** 31, JSON.stringify(error.problem));
  assert.deepEqual(warnings, []);
});

test("closing waits for the end of an `await using` scope", async (t) => {
  const client = node.client(t);
  const lock = await client.lock("scope");
  // As `await using` does when the scope begins.
  const dispose = lock[Symbol.asyncDispose];
  const closed = client.close();
  await assert.rejects(node.client(t).lock("scope", { waitMs: 500 }), WaitTimeoutError);
  await assert.rejects(dispose.call(lock), { name: "LockLostError", reason: "closed" });
  await closed;
  assert.deepEqual((await status("scope")).holders, []);
  await assert.rejects(client.lock("scope"), { name: "ClosedError", code: "closed", applied: "no" });
  await assert.rejects(client.get("key"), { name: "ClosedError" });
});

test("mistakes in the arguments are named before anything is sent", async (t) => {
  const proxy = await node.proxy();
  const client = node.client(t, { endpoints: [proxy.endpoint] });
  const session = await node.client(t).session();
  const mistakes = [
    [() => client.lock("a", { wait: 0 }), /unknown option "wait"/],
    [() => client.lock("a", { waitMs: NaN }), /waitMs must be/],
    [() => client.lock("a", { ttlMs: "15" }), /ttlMs must be/],
    [() => client.lock("a", { permits: 2 }), /`of`/],
    [() => client.lock("a", { session }), /this client/],
    [() => client.lock("a", AbortSignal.abort()), /\{ signal \}/],
    [() => client.lock(undefined), /name of a lock/],
    [() => client.lock("\ud800"), /well-formed/],
    [() => client.lock("a", () => undefined), /options must be an object/],
    [() => client.withLock("a", {}), /must be a function/],
    [() => client.lock("a", {}, () => undefined), /use withLock/],
    [() => client.lockSet([]), /needs a lock/],
    [() => client.put("a", 1), /string or a Uint8Array/],
    [() => client.put("a", "1", { token: 7 }), /unknown option "token"/],
    [() => client.put("a", "1", { guard: { token: 7 } }), /guard\.lock/],
    [() => client.put("a", "1", { contentType: "a\r\nb: c" }), /contentType/],
    [() => client.put("a", "1", { ifRevision: 2 ** 53 }), /ifRevision/],
    [() => client.txn({ then: [] }), /unknown option "then"/],
    [() => client.txn({ success: [{}] }), /put, delete or get/],
  ];
  for (const [call, message] of mistakes) {
    await assert.rejects(call, { name: "TypeError", message });
  }
  assert.equal(proxy.sent, "");
});
