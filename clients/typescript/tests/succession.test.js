import assert from "node:assert/strict";
import http from "node:http";
import { test } from "node:test";

import { Client } from "holdfast-client";

import { listen } from "./harness.js";

const NO_LEADER = { status: 503, code: "no-leader", detail: "", applied: "no", retryable: true };
// Its pause outlasts the call.
const REFUSAL = { ...NO_LEADER, cause: "cluster-replaced", retry_after_ms: 60_000 };
const DISCARDED = { applied: "unknown", message: /cluster old, which has been replaced/ };

for (const [name, problem, expected] of [
  ["a refusal of a replaced cluster shows that a write was not applied", REFUSAL, { applied: "no" }],
  ["any other error of a replaced cluster counts as no response", NO_LEADER, DISCARDED],
  ["a success in a replaced cluster counts as no response", undefined, DISCARDED],
]) {
  test(name, async (t) => {
    let requests = 0;
    const server = http.createServer((request, response) => {
      requests += 1;
      if (requests === 1) {
        response.writeHead(201, { etag: '"7"', "cluster-id": "new", "cluster-replaces": "old" }).end();
      } else {
        response.writeHead(problem?.status ?? 201, { etag: '"7"', "cluster-id": "old" }).end(JSON.stringify(problem));
      }
    });
    server.on("connection", (socket) => socket.unref());
    const client = new Client({ endpoints: [`127.0.0.1:${await listen(server.unref())}`], timeoutMs: 2_000 });
    t.after(() => client.close());
    await client.put("k", "v");
    await assert.rejects(client.put("k", "v"), expected);
  });
}
