import assert from "node:assert/strict";
import { once } from "node:events";
import { copyFileSync, readFileSync, writeFileSync } from "node:fs";
import http from "node:http";
import { join } from "node:path";
import { test } from "node:test";
import { inspect } from "node:util";

import { Client } from "holdfast-client";

import { scratch, startNode, startProgram } from "./harness.js";

const [node, other, open] = await Promise.all([startNode({ secure: true }), startNode({ secure: true }), startNode()]);
const token = (await node.cli("access", "token", "create", "pod", "--role", "user")).trim();
const caOf = (cluster) => join(cluster.secureDir, "ca.crt");

function podDir(endpoint) {
  const dir = scratch();
  writeFileSync(join(dir, "endpoint"), endpoint);
  writeFileSync(join(dir, "token"), token);
  copyFileSync(caOf(node), join(dir, "ca.crt"));
  return dir;
}

function setEnvironment(t, variables) {
  Object.assign(process.env, variables);
  t.after(() => Object.keys(variables).forEach((name) => delete process.env[name]));
}

test("a pod needs no settings, and follows its token and its CA", async (t) => {
  const proxy = await node.proxy();
  const dir = podDir(proxy.endpoint);
  setEnvironment(t, { HOLDFAST_POD_DIR: dir, HOLDFAST_NAMESPACE: "" });
  const client = new Client();
  await client.put("where", "first");
  assert(!inspect(client, { depth: Infinity, showHidden: true }).includes(token));

  // While the files are being replaced, their last contents count.
  ["token", "ca.crt"].forEach((name) => writeFileSync(join(dir, name), ""));
  proxy.cut();
  assert.equal((await client.get("where")).text, "first");

  proxy.port = other.port;
  proxy.cut();
  await assert.rejects(client.get("where"), { name: "UnavailableError", message: /certificate/ });
  copyFileSync(caOf(other), join(dir, "ca.crt"));
  await assert.rejects(client.get("where"), { code: "unauthenticated" });
  copyFileSync(join(other.secureDir, "admin.token"), join(dir, "token"));
  assert.equal(await client.get("where"), undefined);
});

test("a pod's token goes only to the pod's endpoint, and never over plain HTTP", async () => {
  const plain = await open.proxy();
  const elsewhere = await node.proxy();
  const dir = podDir(node.endpoint);
  const read = `console.log(await client.get("a").then(() => "served", (error) => error.code));`;
  const cases = [
    [{ HOLDFAST_ENDPOINT: elsewhere.endpoint }, "unauthenticated"],
    [{ HOLDFAST_ENDPOINT: elsewhere.endpoint, HOLDFAST_TOKEN_FILE: join(dir, "token") }, "served"],
    [{ HOLDFAST_ENDPOINT: `127.0.0.1:${node.port}` }, "served"],
    [{ HOLDFAST_ENDPOINT: plain.endpoint, HOLDFAST_TOKEN_FILE: join(dir, "token") }, "served"],
    [{ HOLDFAST_POD_DIR: podDir(plain.endpoint) }, "served"],
  ];
  for (const [variables, expected] of cases) {
    const program = startProgram(read, { HOLDFAST_POD_DIR: dir, ...variables });
    await program.exited;
    assert.equal(program.output, `${expected}\n`, inspect(variables));
  }
  assert(plain.sent.includes("GET") && !plain.sent.includes(token));
});

test("files are read as editors and Windows save them", async (t) => {
  const dir = scratch();
  const windows = (text) => `\uFEFF${text.replaceAll("\n", "\r\n")}`;
  const encodings = [
    (text) => windows(text),
    (text) => Buffer.from(windows(text), "utf16le"),
    (text) => Buffer.from(windows(text), "utf16le").swap16(),
    (text) => `\n\n${text.replace(/^/gm, "  ")}\n`,
  ];
  for (const encode of encodings) {
    const [caFile, tokenFile] = [join(dir, "ca.crt"), join(dir, "token")];
    writeFileSync(caFile, encode(readFileSync(caOf(other), "utf8") + readFileSync(caOf(node), "utf8")));
    writeFileSync(tokenFile, encode(`${token}\n`));
    assert.equal(await node.client(t, { caFile, tokenFile }).get("missing"), undefined);
  }
});

test("unusable settings are named at once, without their secrets", () => {
  const endpoints = [node.endpoint];
  const mistakes = [
    [{ endpoints: [] }, /no endpoint/],
    [{ endpoint: node.endpoint }, /unknown option "endpoint"/],
    [{ endpoints: ["ftp://host"] }, /not an HTTP/],
    [{ endpoints: ["a:1,b:2"] }, /not an HTTP/],
    [
      { endpoints: ["https://user:secret@host"] },
      /^an endpoint cannot have a user or a password: set token or tokenFile$/,
    ],
    [{ endpoints, token: "two secret words" }, /^a token must be one word of ASCII characters$/],
    [{ endpoints, tokenFile: "absent.token" }, /cannot use absent\.token/],
    [{ endpoints, caFile: join(node.secureDir, "admin.token") }, /no certificate in PEM/],
    [{ endpoints, certFile: caOf(node), keyFile: join(node.secureDir, "tls.key") }, /cannot use .*mismatch/],
  ];
  for (const [options, message] of mistakes) {
    assert.throws(() => new Client(options), { name: "TypeError", message });
  }
});

test("a wrong endpoint fails before the timeout, also for a wait without a limit", { timeout: 20_000 }, async (t) => {
  const server = http.createServer((request, response) => response.end("<html>"));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const foreign = `127.0.0.1:${server.address().port}`;
  const caFile = caOf(node);
  const cases = [
    [{ endpoints: [foreign] }, /not from a Holdfast node/],
    [{ endpoints: [node.endpoint] }, /certificate/],
    [{ endpoints: [node.endpoint], caFile, serverName: "wrong.example" }, /wrong\.example/],
    [{ endpoints: [`127.0.0.1:${open.port}`], caFile }, /does not speak TLS/],
  ];
  for (const [options, message] of cases) {
    await assert.rejects(node.client(t, options).lock("a"), { name: "UnavailableError", message });
  }
  server.closeAllConnections();
  await new Promise((resolve) => server.close(resolve));
  const refused = node.client(t, { endpoints: [foreign], timeoutMs: 300 }).lock("a");
  await assert.rejects(refused, { code: "unavailable", applied: "no", message: /ECONNREFUSED/ });
});
