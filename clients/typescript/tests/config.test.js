import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { HistoryChangedError, RevisionMismatchError } from "holdfast-client";

import { eventually, startNode } from "./harness.js";

const node = await startNode();
const summary = (event) => event.changes.map(({ op, key, item }) => [op, key, item?.text].join(" ").trim());

test("text and bytes come back unchanged, under any key", async (t) => {
  const client = node.client(t);
  const values = { "odd/a b+%2F?#é": "\uFEFFZoë\r\n", "odd/bytes": Uint8Array.of(0, 255), "odd/empty": "" };
  for (const [key, value] of Object.entries(values)) {
    const revision = await client.put(key, value, { message: "a+b & c", idempotencyKey: `é ${key}` });
    const item = await client.get(key);
    assert.deepEqual([item.value, item.modRevision], [Buffer.from(value), revision]);
  }
  const { items } = await client.list("odd/");
  assert.deepEqual(
    items.map((item) => item.key),
    Object.keys(values),
  );
  assert.equal(items[0].text, "\uFEFFZoë\r\n");
  assert.throws(() => items[1].text, /"odd\/bytes" is not UTF-8/);
  assert.equal(await client.get("odd/missing"), undefined);
  await assert.rejects(client.put("odd/../bytes", "1"), { code: "invalid-name" });
  await assert.rejects(client.put("odd/large", Buffer.alloc(30 << 20)), { code: "too-large" });
  await assert.rejects(node.client(t, { namespace: "absent" }).get("a"), { code: "namespace-not-found" });
});

test("conditions, transactions and ephemeral keys", async (t) => {
  const client = node.client(t);
  const session = await client.session();
  const revision = await client.put("txn/a", "{}", { ifRevision: 0, contentType: "application/json" });
  await assert.rejects(client.put("txn/a", "2", { ifRevision: 0 }), RevisionMismatchError);
  await assert.rejects(client.delete("txn/a", { ifRevision: revision + 1 }), RevisionMismatchError);
  const txn = {
    compare: [
      { key: "txn/a", target: "value", op: "=", value: Buffer.from("{}") },
      { key: "txn/b", target: "exists", op: "=", value: false },
    ],
    success: [{ put: "txn/b", value: "2", session }, { get: "txn/a" }, { delete: "txn/c" }],
    failure: [{ get: "txn/c" }],
  };
  const [put, get, deleted] = (await client.txn(txn)).results;
  assert.deepEqual([put, get.item.json(), deleted.deleted], [{ op: "put", key: "txn/b" }, {}, false]);
  const again = await client.txn(txn);
  assert.deepEqual([again.succeeded, again.results], [false, [{ op: "get", key: "txn/c", item: undefined }]]);
  const watch = client.watchKey("txn/b");
  assert.deepEqual(summary((await watch.next()).value), ["put txn/b 2"]);
  await session.close();
  assert.deepEqual(summary((await watch.next()).value), ["expire txn/b"]);
});

test("a list and a state of several pages are whole", async (t) => {
  const client = node.client(t);
  const put = Array.from({ length: 2_500 }, (_, index) => ({ key: `many/${index}`, value: "é".repeat(300) }));
  const { revision } = await node.api("batch", { put });
  const list = await client.list("many/");
  assert.deepEqual([list.items.length, list.revision], [2_500, revision]);
  const { value: state } = await client.watch("many/").next();
  assert(state.initial && state.changes.length === 2_500);
  assert(state.changes.every(({ item }) => item.text === put[0].value));
});

test("a watch leaves a frozen endpoint without a gap, and resumes from a position", async (t) => {
  const writer = node.client(t);
  const proxy = await node.proxy();
  const client = node.client(t, { endpoints: [proxy.endpoint, node.endpoint], attemptTimeoutMs: 3_000 });
  const watch = client.watch(["w/a/", "w/b/"]);
  const { position, revision } = (await watch.next()).value;
  proxy.mode = "freeze";
  await writer.put("w/a/1", "1");
  await writer.put("w/c/1", "ignored");
  await writer.delete("w/a/1");
  const starts = [{ after: position }, { fromRevision: revision + 1 }];
  for (const each of [watch, ...starts.map((start) => writer.watch("w/a/", start))]) {
    assert.deepEqual(summary((await each.next()).value), ["put w/a/1 1"]);
    assert.deepEqual(summary((await each.next()).value), ["delete w/a/1"]);
  }
  await assert.rejects(writer.watch("w/", { after: `abc-${revision}` }).next(), HistoryChangedError);
});

test("closing ends a watch that waits, and a signal fails it", async (t) => {
  const client = node.client(t);
  const cancel = new AbortController();
  const watches = [client.watch("idle/"), client.watch("idle/", { signal: cancel.signal }), client.watch("idle/")];
  await Promise.all(watches.map((watch) => watch.next()));
  const [returned, cancelled, closed] = watches.map((watch) => watch.next());
  await watches[0].return();
  assert.equal((await returned).done, true);
  cancel.abort();
  await assert.rejects(cancelled, { name: "AbortError", code: "aborted" });
  await client.close();
  assert.equal((await closed).done, true);
});

test("a write without a response is unknown, and its key keeps a repeat from a second effect", async (t) => {
  const proxy = await node.proxy();
  const client = node.client(t, { endpoints: [proxy.endpoint], timeoutMs: 1_000 });
  const options = { ifRevision: 0, idempotencyKey: "once" };
  proxy.mode = "drop-responses";
  await assert.rejects(client.put("lost", "1", options), { name: "UnavailableError", applied: "unknown" });
  await assert.rejects(client.get("lost"), { name: "UnavailableError", applied: "no" });
  const direct = node.client(t);
  const item = await eventually(() => direct.get("lost"));
  assert.equal(await direct.put("lost", "1", options), item.modRevision);
});

test("revisions cannot exceed 2^53, and the highest ones are exact", async (t) => {
  const document = JSON.parse(readFileSync(new URL("../../../docs/openapi.json", import.meta.url), "utf8"));
  const highest = document.components.schemas.RaiseRevisionRequest.properties.revision.maximum;
  assert(2 ** 52 < highest && highest < Number.MAX_SAFE_INTEGER);
  for (const revision of [highest + 1, 2 ** 53]) {
    await assert.rejects(node.cli("cluster", "raise-revision", String(revision), "--force"));
  }
  await node.cli("cluster", "raise-revision", String(highest), "--force");
  const client = node.client(t);
  await client.withLock("highest", async ({ token, guard }) => {
    const text = await (await fetch(`${node.endpoint}/v1/namespaces/default/locks/highest`)).text();
    assert(token > highest && Number.isSafeInteger(token) && text.includes(`"last_token":${token}`));
    const revision = await client.put("highest", "1", { guard });
    assert.equal(await client.put("highest", "2", { ifRevision: revision }), token + 2);
  });
});
