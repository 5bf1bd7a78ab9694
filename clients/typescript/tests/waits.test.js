// Only a grant, its limit, a cancellation or a definite error ends a wait.
import assert from "node:assert/strict";
import { test } from "node:test";

import { eventually, startNode } from "./harness.js";
import { interruptRounds } from "./interruptions.js";

const node = await startNode();
const queueOf = async (name) => (await node.api(`locks/${name}`)).queue;
const firstInQueue = (name) => eventually(async () => (await queueOf(name))[0]);

test("a wait is a series of short calls for one claim", async (t) => {
  const rival = await node.client(t).lock("short");
  const { endpoint, requests } = await node.ingress();
  const waiting = node.client(t, { endpoints: [endpoint] }).lock("short", { waitMs: 2 ** 33 });
  await eventually(() => requests.length >= 2);
  for (const { method, path, body } of requests) {
    const { wait_ms, keep_waiting } = JSON.parse(body);
    assert.deepEqual([method, path, wait_ms <= 5_000, keep_waiting], ["PUT", requests[0].path, true, true]);
  }
  await rival.release();
  await (await waiting).release();
});

test("a wait outlasts responses that are not a node's, and warns once", async (t) => {
  async function outlast(status) {
    const name = `outage-${status}`;
    const rival = await node.client(t).lock(name);
    let isDown = false;
    const ingress = await node.ingress(() => (isDown ? status : undefined));
    const client = node.client(t, { endpoints: [ingress.endpoint], timeoutMs: 2_000 });
    const options = { ttlMs: 600_000 };
    isDown = true;
    const waiting = [client.withLockSet([name], options, () => "set"), client.withLock(name, options, () => "lock")];
    await Promise.race([...waiting, eventually(() => client.warnings.length > 0)]);
    const sent = ingress.requests.length;
    await Promise.race([...waiting, eventually(() => ingress.requests.length > sent + 20)]);
    assert.equal(client.warnings.length, 1);
    assert.match(client.warnings[0], /^still waiting for .*: cannot reach the cluster/);
    isDown = false;
    await rival.release();
    assert.deepEqual(await Promise.all(waiting), ["set", "lock"]);
  }
  await Promise.all([200, 404, 502].map(outlast));
});

test("without any node, a wait ends by its limit or its signal", async (t) => {
  const proxy = await node.proxy();
  await new Promise((resolve) => proxy.server.close(resolve));
  const client = node.client(t, { endpoints: [proxy.endpoint], timeoutMs: 200 });
  const cancel = new AbortController();
  const endless = assert.rejects(client.lock("a", { signal: cancel.signal }), { name: "AbortError" });
  const startedAt = performance.now();
  await assert.rejects(client.lock("a", { waitMs: 1_000 }), { code: "unavailable", applied: "no" });
  assert(performance.now() - startedAt >= 1_000);
  cancel.abort();
  await endless;
});

test("a wait queues again after its claim was deleted", async (t) => {
  const client = node.client(t);
  for (const session of [undefined, await client.session()]) {
    const rival = await node.client(t).lock("deleted");
    const waiting = client.withLock("deleted", { session }, () => "granted");
    const { claim } = await firstInQueue("deleted");
    await fetch(`${node.endpoint}/v1/namespaces/default/locks/deleted/claims/${claim}`, { method: "DELETE" });
    await Promise.race([waiting, eventually(async () => (await firstInQueue("deleted")).claim !== claim)]);
    await rival.release();
    assert.equal(await waiting, "granted");
  }
});

test("a wait queues again if its grant is revoked before the work begins", async (t) => {
  const rival = await node.client(t).lock("revoked");
  let revoked;
  const ingress = await node.ingress(async ({ path }) => {
    if (path.endsWith("/keepalive") && revoked === undefined) {
      revoked = (await node.api("locks/revoked")).last_token;
      await node.api("locks/revoked/force-release", { fencing_token: revoked, reason: "test" });
    }
  });
  const client = node.client(t, { endpoints: [ingress.endpoint] });
  const waiting = client.withLock("revoked", { ttlMs: 3_000 }, ({ token }) => token);
  // After two calls, the grant needs a confirmation.
  await eventually(() => ingress.requests.length >= 3);
  await rival.release();
  assert((await waiting) > revoked);
});

test("a path with any encoded character is repeated in a header", async (t) => {
  const { endpoint, requests } = await node.ingress();
  await node.client(t, { endpoints: [endpoint] }).withLock("a@example.org", () => undefined);
  assert.match(requests[0].path, /a%40example/);
  assert(requests.every(({ path, headers }) => headers["holdfast-path"] === path));
});

test("1,000 calls that are aborted at any moment leave no lock", { timeout: 300_000 }, async (t) => {
  const client = node.client(t);
  // Nothing expires during this test, so each claim that is gone was deleted.
  const ttlMs = 3_600_000;
  const session = await client.session({ ttlMs });
  const kinds = {
    own: (name, signal, work) => client.withLock(name, { ttlMs, signal }, work),
    shared: (name, signal, work) => client.withLock(name, { session, signal }, work),
    set: (name, signal, work) => client.withLockSet([name, `${name}-b`], { ttlMs, signal }, work),
    election: (name, signal, work) => client.withLeadership(name, { ttlMs, signal, value: "v" }, work),
    handle: async (name, signal) => await (await client.lock(name, { ttlMs, signal, waitMs: 0 })).release(),
  };
  const users = Object.entries(kinds).map(async ([kind, run], seed) => {
    const interrupted = await interruptRounds(200, seed, (index, ...rest) => run(`${kind}-${index}`, ...rest));
    assert(interrupted > 0, kind);
    // Each waits for any claim that is left.
    for (let index = 0; index < 10; index += 1) {
      await (kind === "election" ? kinds.election : kinds.own)(`${kind}-${index}`, undefined, () => undefined);
    }
  });
  await Promise.all(users);
  assert.deepEqual(client.warnings, []);
});
