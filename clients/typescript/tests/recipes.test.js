// Runs the recipes of the guide as they are written.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { eventually, start, startNode } from "./harness.js";

const node = await startNode();
const guide = readFileSync(new URL("../../../docs/guides/typescript.md", import.meta.url), "utf8");

function startRecipe(file) {
  const [, source] = new RegExp(`Save this as \`${file}\`[^]*?\`\`\`js\n([^]*?)\`\`\``).exec(guide);
  return start(process.execPath, ["--input-type=module", "--eval", source], { env: { ...node.env, PORT: "0" } });
}

async function assertCleanStop(replicas) {
  replicas.forEach((replica) => replica.kill("SIGTERM"));
  assert.deepEqual(
    await Promise.all(replicas.map((replica) => replica.exited)),
    replicas.map(() => 0),
  );
}

test("three replicas run each cron job once", async (t) => {
  const client = node.client(t);
  const replicas = [1, 2, 3].map(() => startRecipe("reports.mjs"));
  const lines = () => replicas.flatMap((replica) => replica.output.split("\n")).filter(Boolean);
  await eventually(async () => (await client.list("reports/")).items.length >= 3 && lines().length >= 4);
  await assertCleanStop(replicas);
  const periods = (await client.list("reports/")).items.map((item) => Math.floor(Date.parse(item.text) / 3_000));
  assert.equal(new Set(periods).size, periods.length);
  assert.deepEqual(new Set(lines()), new Set(["another replica has this run"]));
});

test("two Express servers lose no deposit, and drop a caller that hangs up", async (t) => {
  const client = node.client(t);
  const replicas = [1, 2].map(() => startRecipe("shop.mjs"));
  const ports = await Promise.all(replicas.map((replica) => eventually(() => /port (\d+)/.exec(replica.output)?.[1])));
  const deposit = (port, account, signal) =>
    fetch(`http://127.0.0.1:${port}/accounts/${account}/deposits`, {
      method: "POST",
      headers: { "content-type": "application/json", connection: "close" },
      body: JSON.stringify({ amount: 5 }),
      signal,
    });
  const queueHas = (length) => eventually(async () => (await node.api("locks/account-2")).queue.length === length);

  await client.lock("account-2");
  const busy = deposit(ports[0], 2);
  const hangUp = new AbortController();
  const abandoned = assert.rejects(deposit(ports[1], 2, hangUp.signal), { name: "AbortError" });
  await queueHas(2);
  hangUp.abort();
  await Promise.all([abandoned, queueHas(1)]);

  const responses = await Promise.all(Array.from({ length: 40 }, (_, index) => deposit(ports[index % 2], 1)));
  const balances = await Promise.all(responses.map(async (response) => (await response.json()).balance));
  assert.deepEqual(
    balances.sort((a, b) => a - b),
    Array.from({ length: 40 }, (_, index) => 5 * (index + 1)),
  );
  assert.equal((await deposit(ports[0], "..%2F1")).status, 400);
  assert.equal((await busy).status, 503);
  await assertCleanStop(replicas);
});
