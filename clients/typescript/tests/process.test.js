import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";

import * as imported from "holdfast-client";

import { eventually, start, startNode, startProgram } from "./harness.js";

const node = await startNode();

test("an idle client does not keep the process alive, also with a frozen node", { timeout: 60_000 }, async () => {
  const proxy = await node.proxy();
  const source = `
    await client.put("idle/key", "1");
    await client.withLock("idle", () => undefined);
    await client.session({ ttlMs: 3_600_000 });
    await client.watch("idle/").next();
    await client.observe("idle").next();
    await client.liveConfig("idle/");
    console.log("idle");
    await new Promise((resolve) => process.stdin.once("end", resolve).resume());`;
  for (const mode of ["pass", "freeze"]) {
    const program = startProgram(source, { HOLDFAST_ENDPOINT: proxy.endpoint });
    await eventually(() => program.output);
    proxy.mode = mode;
    program.stdin.end();
    assert.deepEqual([await program.exited, program.output], [0, "idle\n"]);
  }
});

test("a wait, a watch that is read and a held lock keep it alive", async (t) => {
  const client = node.client(t);
  const rival = await client.lock("alive");
  const source = `
    const lock = await client.lock("alive", { ttlMs: 3_000 });
    for await (const event of client.watchKey("go")) if (event.changes.length) break;
    console.log("holding");
    await new Promise((resolve) => lock.signal.addEventListener("abort", resolve));
    console.log(lock.reason);`;
  const program = startProgram(source, node.env);
  await eventually(async () => (await node.api("locks/alive")).queue.length === 1);
  await rival.release();
  await client.put("go", "1");
  await eventually(() => program.output);
  await node.api("locks/alive/force-release", {
    fencing_token: (await node.api("locks/alive")).last_token,
    reason: "test",
  });
  assert.deepEqual([await program.exited, program.output], [0, "holding\nrevoked\n"]);
});

test("require gives the same classes as import, where Node can", () => {
  const required = createRequire(import.meta.url)("holdfast-client");
  assert.deepEqual(Object.keys(required).sort(), Object.keys(imported));
  assert.equal(required.HoldfastError === imported.HoldfastError, process.features.require_module === true);
});

test("a block does not turn on the hooks that slow down every promise", async () => {
  const source = `
    import { executionAsyncId } from "node:async_hooks";
    await client.withLock("hooks", async () => {
      // With the hooks, each continuation has an id of its own.
      const ids = [await 0, executionAsyncId(), await 0, executionAsyncId()];
      console.log(ids[1] === ids[3]);
    });`;
  const program = startProgram(source, node.env);
  assert.deepEqual([await program.exited, program.output], [0, "true\n"]);
});

test("fake timers stop no renewal, even if they are there before the client loads", async () => {
  const source = `
    import { syncBuiltinESMExports } from "node:module";
    import timers from "node:timers";
    // What the fake timers of Jest, Vitest and node:test replace.
    const never = () => ({ ref() {}, unref() {} });
    for (const name of ["setTimeout", "setInterval", "setImmediate"]) globalThis[name] = timers[name] = never;
    globalThis.queueMicrotask = never;
    Date.now = performance.now = () => 0;
    process.hrtime = Object.assign(() => [0, 0], { bigint: () => 0n });
    syncBuiltinESMExports();
    const { Client } = await import("holdfast-client");
    await new Client().withLock("faked", { ttlMs: 3_000 }, async ({ guard }) => {
      const other = new Client();
      console.log(await other.lock("faked", { waitMs: 4_000 }).catch((error) => error.name));
      await other.put("faked", "1", { guard });
    });`;
  const program = start(process.execPath, ["--input-type=module", "--eval", source], { env: node.env });
  assert.deepEqual([await program.exited, program.output], [0, "WaitTimeoutError\n"]);
});
