// Many calls at once must cost neither a connection each nor time in proportion to each other.
import assert from "node:assert/strict";
import { test } from "node:test";

import { eventually, startNode } from "./harness.js";

const node = await startNode();
const all = (count, call) => Promise.all(Array.from({ length: count }, (_, index) => call(index)));

test("a burst of writes and of waiters uses a bounded number of connections", async (t) => {
  const proxy = await node.proxy();
  const client = node.client(t, { endpoints: [proxy.endpoint] });
  await all(600, (index) => client.put(`burst/${index}`, "1"));
  assert(proxy.peakConnections <= 2 * 64, `${proxy.peakConnections} connections`);

  const order = [];
  const rival = await node.client(t).lock("popular");
  const waiters = all(300, (index) => client.withLock("popular", () => order.push(index)));
  await eventually(async () => (await node.api("locks/popular")).queue.length === 300);
  await assert.rejects(client.lock("popular", { waitMs: 100 }), { name: "WaitTimeoutError" });
  await rival.release();
  await waiters;
  assert(proxy.peakConnections <= 2 * 64, `${proxy.peakConnections} connections`);
  assert(order.every((index, position) => index < position + 32));
});

test("each of many waiters keeps its place ahead of a later client", async (t) => {
  const client = node.client(t);
  const rival = await node.client(t).lock("crowded");
  const queue = async () => (await node.api("locks/crowded")).queue.map(({ claim }) => claim);
  const ttlMs = 5_000;
  const tokens = all(80, () => client.withLock("crowded", { ttlMs }, ({ token }) => token));
  await eventually(async () => (await queue()).length === 80);
  const latecomer = node.client(t).withLock("crowded", ({ token }) => token);
  await eventually(async () => (await queue()).length === 81);
  const before = await queue();
  // Every session needs a renewal during this wait.
  await assert.rejects(client.lock("crowded", { waitMs: ttlMs + 1_000 }), { name: "WaitTimeoutError" });
  assert.deepEqual(await queue(), before);
  await rival.release();
  assert(Math.max(...(await tokens)) < (await latecomer));
});

test("waiters are served without a keepalive if their claims arrive in another order", async (t) => {
  const rival = await node.client(t).lock("reordered");
  let claims = 0;
  let letPass;
  const mayPass = new Promise((resolve) => (letPass = resolve));
  const ingress = await node.ingress(async ({ method }) => {
    claims += Number(method === "PUT");
    if (method === "PUT" && claims <= 24) {
      await mayPass;
    }
  });
  const client = node.client(t, { endpoints: [ingress.endpoint] });
  const waiters = all(80, () => client.withLock("reordered", { ttlMs: 3_600_000 }, () => undefined));
  await eventually(async () => (await node.api("locks/reordered")).queue.length >= 8);
  letPass();
  await eventually(async () => (await node.api("locks/reordered")).queue.length === 80);
  await rival.release();
  await waiters;
});

test("thousands of waiters in one session leave it time to be renewed", async (t) => {
  const client = node.client(t);
  const session = await client.session({ ttlMs: 5_000 });
  await all(2_000, (index) => client.withLock(`shared/${index % 500}`, { session }, () => undefined));
  assert.equal(session.signal.aborted, false);
});

test("a backlog of changes makes few configs", async (t) => {
  const client = node.client(t);
  await client.put("backlog/key", "0");
  const proxy = await node.proxy();
  const seen = [];
  const onChange = (next) => seen.push(next.text("key"));
  await node.client(t, { endpoints: [proxy.endpoint] }).liveConfig("backlog/", { onChange });
  proxy.mode = "refuse";
  proxy.cut();
  await all(300, (index) => client.put("backlog/key", String(index + 1)));
  await client.put("backlog/key", "last");
  proxy.mode = "pass";
  await eventually(() => seen.at(-1) === "last");
  assert(seen.length < 100, `${seen.length} configs`);
});

test("a response that arrives slowly is neither hedged nor cut off", async (t) => {
  await node.client(t).put("slow/value", "x".repeat(400_000));
  await node.cli("config", "release", "create", "slow/");
  await node.cli("config", "release", "rollout", "slow/");
  const proxy = await node.proxy();
  proxy.mode = "trickle";
  const client = node.client(t, { endpoints: [proxy.endpoint], attemptTimeoutMs: 1_500, timeoutMs: 10_000 });
  const config = await client.liveConfig("slow/", { released: true, once: true });
  assert.equal(config.text("value").length, 400_000);
  assert.equal(proxy.sent.match(/"sequence":0/g).length, 1);
});
