import assert from "node:assert/strict";
import { test } from "node:test";

import { DeadlockError, LockHeldError, WaitTimeoutError } from "holdfast-client";

import { eventually, startNode } from "./harness.js";

const node = await startNode();

/** Returns a function whose calls all end when there have been that many. */
function barrier(count) {
  let open;
  const opened = new Promise((resolve) => (open = resolve));
  return () => (--count === 0 ? open() : opened);
}

test("a task that a block does not await gets the same lock afterwards", async (t) => {
  const client = node.client(t);
  for (const session of [undefined, await client.session()]) {
    let task;
    const first = await client.withLock("spawns", { session }, async ({ token }) => {
      task = client.withLock("spawns", { session }, (lock) => lock.token);
      await client.get("other-work");
      return token;
    });
    assert((await task) > first);
  }
});

test("a wait that looks nested warns once with both places, and contention does not", async (t) => {
  const client = node.client(t);
  const inner = () => assert.rejects(client.lock("looks", { waitMs: 1_200 }), WaitTimeoutError);
  const hasBegun = barrier(2);
  const outer = client.withLock("looks", () => Promise.all([hasBegun(), inner(), inner()]));
  await hasBegun();
  await Promise.all([outer, client.withLock("looks", () => undefined)]);
  assert.equal(client.warnings.length, 1);
  assert.match(client.warnings[0], /at inner .*nesting\.test\.js:\d+.* acquired at .*nesting\.test\.js:\d+/);
});

test("a signal proves nesting through further blocks, and counts permits", async (t) => {
  const client = node.client(t);
  const take = (signal, work) => client.withLock("pool", { of: 2, signal }, work);
  const third = ({ signal }) => assert.rejects(take(signal, assert.fail), DeadlockError);
  await take(undefined, ({ signal }) => take(signal, third));
  await client.withLock("tries", ({ signal }) =>
    assert.rejects(client.lock("tries", { signal, waitMs: 0 }), LockHeldError),
  );
});

test("of two users that wait for each other, one gets the error", async (t) => {
  const client = node.client(t);
  const [one, other] = [await client.session(), await client.session()];
  const inBlocks = (session, first, second, haveFirst) =>
    client.withLock(first, { session }, async ({ signal }) => {
      await haveFirst();
      await client.withLock(second, { session, signal }, () => undefined);
    });
  const withHandles = async (session, first, second, haveFirst) => {
    const { signal, release } = await client.lock(first, { session });
    await haveFirst();
    await client.withLock(second, { session, signal }, () => undefined).finally(release);
  };
  for (const [user, session] of [
    [inBlocks, one],
    [inBlocks, other],
    [withHandles, other],
  ]) {
    const haveFirst = barrier(2);
    const results = await Promise.allSettled([user(one, "a", "b", haveFirst), user(session, "b", "a", haveFirst)]);
    const errors = results.filter(({ reason }) => reason);
    assert(
      errors.length > 0 && errors.every(({ reason }) => reason instanceof DeadlockError),
      String(errors[0]?.reason),
    );
  }
});

test("independent users of two sessions wait through a cycle, with a warning if it lasts", async (t) => {
  const client = node.client(t);
  const rival = node.client(t);
  const [session, rivals] = [await client.session({ independent: true }), await rival.session()];
  const [mine, theirs] = [await client.lock("x", { session }), await rival.lock("y", { session: rivals })];
  const theirWait = rival.withLock("x", { session: rivals }, () => undefined);
  await eventually(async () => (await node.api("locks/x")).queue.length === 1);
  const myWait = client.withLock("y", { session }, () => undefined);
  await Promise.race([myWait, eventually(() => client.warnings.length > 0)]);
  assert.match(client.warnings.join(), /nesting\.test\.js.*: the lock "y".*unreported deadlock/);
  await Promise.all([mine.release(), theirs.release(), theirWait, myWait]);
});

test("a holder does not queue behind a user that waits for its lock", async (t) => {
  const client = node.client(t);
  const session = await client.session();
  const first = await client.lock("first", { session });
  const set = client.lockSet(["first", "second"], { session });
  await client.withLock("second", { session, waitMs: 10_000 }, () => undefined);
  await assert.rejects(client.lock("first", { session, waitMs: 0 }), LockHeldError);
  await first.release();
  await (await set).release();
});

test("a session with many locks is renewed beside others, and its end cancels its waits", async (t) => {
  const client = node.client(t);
  const session = await client.session({ ttlMs: 2_000 });
  const names = Array.from({ length: 20 }, (_, index) => `many/${index}`);
  const locks = await Promise.all([
    ...names.map((name) => client.lock(name, { session })),
    client.lock("own", { ttlMs: 2_000 }),
  ]);
  await assert.rejects(client.lock("own", { session, waitMs: 2_500 }), WaitTimeoutError);
  assert(locks.every((lock) => lock.held));
  const waits = ["own", "many/0"].map((name) =>
    assert.rejects(client.lock(name, { session }), { name: "ClosedError" }),
  );
  await eventually(async () => (await node.api("locks/own")).queue.length === 1);
  await Promise.all([session.close(), ...waits]);
  assert.deepEqual(
    locks.map((lock) => lock.reason),
    [...names.map(() => "closed"), undefined],
  );
});

test("a wait whose session is ended under it says so", async (t) => {
  await node.client(t).lock("awaited");
  const client = node.client(t);
  const session = await client.session({ ttlMs: 3_600_000 });
  const waiting = assert.rejects(client.lock("awaited", { session }), { name: "SessionEndedError" });
  await eventually(async () => (await node.api("locks/awaited")).queue.length === 1);
  await fetch(`${node.endpoint}/v1/sessions/${session.id}?lost=true`, { method: "DELETE" });
  await waiting;
  assert.equal(session.signal.aborted, true);
});

test("a reader inside a reader passes a waiting writer, also deep in its block and without a signal", async (t) => {
  const client = node.client(t);
  const session = await client.session();
  const reader = { session, shared: true, waitMs: 20_000 };
  async function descend(depth) {
    await client.get("any");
    return depth === 0 ? await client.withLock("tree", reader, () => "read") : await descend(depth - 1);
  }
  let writer;
  const result = await client.withLock("tree", reader, () => {
    writer = client.withLock("tree", { session }, () => undefined);
    return descend(30);
  });
  assert.equal(result, "read");
  await writer;
});
