import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { test } from "node:test";

import { startNode } from "holdfast-client/testing";

import { eventually, scratch, start } from "./harness.js";

const isDown = (endpoint) =>
  fetch(`${endpoint}/v1/cluster`).then(
    () => false,
    () => true,
  );

function startTestProgram(source, env) {
  const program = `import { startNode } from "holdfast-client/testing";\n${source}`;
  return start(process.execPath, ["--input-type=module", "--eval", program], { env });
}

test("a test gets a node, takes a lock away from all its holders, and stops the node", async (t) => {
  const node = await startNode();
  t.after(node.stop);
  await fetch(`${node.endpoint}/v1/namespaces/shop`, { method: "PUT" });
  const client = node.client({ namespace: "shop" });
  const readers = await Promise.all([1, 2].map(() => client.lock("a/b", { shared: true, ttlMs: 5_000 })));
  const losses = readers.map(({ signal }) => once(signal, "abort"));
  await assert.rejects(node.revoke("a/b"), /"a\/b" in the namespace default: it is not held/);
  await node.revoke("a/b", { namespace: "shop" });
  await Promise.all(losses);
  assert(readers.every(({ reason }) => reason === "revoked"));

  const kept = await client.lock("kept");
  await node[Symbol.asyncDispose]();
  assert.deepEqual([kept.reason, await isDown(node.endpoint)], ["closed", true]);
});

test("the program is found on the PATH, and neither it nor a client gets the environment's settings", async () => {
  const source = `
    const node = await startNode();
    console.log(await node.client().withLock("a", () => node.endpoint));`;
  const program = startTestProgram(source, {
    PATH: dirname(process.env.HOLDFAST_BIN),
    HOLDFAST_NAMESPACE: "absent",
    HOLDFAST_CA_FILE: "absent.crt",
    HOLDFAST_TOKEN_FILE: "absent.token",
  });
  assert.equal(await program.exited, 0, program.output);
  // The program has ended without stopping its node.
  await eventually(() => isDown(program.output.trim()));
});

test("a program that is missing or fails is explained", async () => {
  const failing = join(scratch(), "failing");
  writeFileSync(failing, '#!/bin/sh\necho "no space, and no ${HOLDFAST_TOKEN:-token}" >&2\n', { mode: 0o755 });
  for (const [env, message] of [
    [{ PATH: scratch() }, /cannot run holdfast: .*HOLDFAST_BIN.*PATH/],
    [{ HOLDFAST_BIN: failing, HOLDFAST_TOKEN: "secret" }, /did not start a node: no space, and no token/],
  ]) {
    const program = startTestProgram("await startNode().catch((error) => console.log(error.message));", env);
    assert.equal(await program.exited, 0);
    assert.match(program.output, message);
  }
});

test("the CommonJS build has the helper too", async () => {
  const node = await createRequire(import.meta.url)("../dist/cjs/testing.js").startNode();
  assert.equal(await node.client().get("missing"), undefined);
  await node.stop();
});
