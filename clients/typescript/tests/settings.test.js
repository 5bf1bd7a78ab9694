import assert from "node:assert/strict";
import { copyFileSync, readFileSync, writeFileSync } from "node:fs";
import http from "node:http";
import net from "node:net";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { test } from "node:test";
import { inspect } from "node:util";

import { Client } from "holdfast-client";

import { listen, scratch, startNode, startProgram } from "./harness.js";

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

test("a wrong setting ends even a wait without a limit", { timeout: 20_000 }, async (t) => {
  const caFile = caOf(node);
  const cases = [
    [{ endpoints: [node.endpoint] }, /certificate/],
    [{ endpoints: [node.endpoint], caFile, serverName: "wrong.example" }, /wrong\.example/],
    [{ endpoints: [`127.0.0.1:${open.port}`], caFile }, /does not speak TLS/],
  ];
  for (const [options, message] of cases) {
    await assert.rejects(node.client(t, options).lock("a"), { name: "UnavailableError", message });
  }
});

/** Starts a proxy that connects every tunnel to the node, or with another `status` none. With 0, it is silent. */
async function startTunnels(status = 200) {
  const requests = [];
  const server = http.createServer().on("connect", ({ url, headers }, socket) => {
    requests.push([url, headers["proxy-authorization"]]);
    socket.unref().on("error", () => undefined);
    if (status !== 0) {
      socket.write(`HTTP/1.1 ${status} Any\r\n\r\n`);
    }
    if (status === 200) {
      pipeline(socket, net.connect(node.port, "127.0.0.1").unref(), socket, () => undefined);
    }
  });
  return { address: `127.0.0.1:${await listen(server.unref())}`, requests };
}

/** Runs a program whose endpoint is out of reach without a proxy, and returns what it prints. */
async function behindProxy(variables, options = {}) {
  const wall = await node.proxy();
  wall.mode = "refuse";
  const source = `
    const proxied = new Client(${JSON.stringify(options)});
    const work = () => proxied.put("proxied", "1").then(() => "served");
    console.log(await proxied.withLock("proxied", { waitMs: 0 }, work).catch((error) => error.message));`;
  const program = startProgram(source, { ...node.env, HOLDFAST_ENDPOINT: wall.endpoint, ...variables });
  assert.equal(await program.exited, 0, program.output);
  return { output: program.output, authority: new URL(wall.endpoint).host };
}

test("HTTPS_PROXY is a second way to each endpoint", async () => {
  const { address, requests } = await startTunnels();
  const { output, authority } = await behindProxy({
    HTTPS_PROXY: `http://me:p%40ss@${address}`,
    NO_PROXY: "a.example",
  });
  assert.equal(output, "served\n");
  assert.deepEqual(requests[0], [authority, `Basic ${Buffer.from("me:p@ss").toString("base64")}`]);
  assert.equal((await behindProxy({ https_proxy: address })).output, "served\n");
  const untrusted = await behindProxy({ HTTPS_PROXY: address, HOLDFAST_CA_FILE: caOf(other) }, { timeoutMs: 4_000 });
  assert.match(untrusted.output, /through the proxy \S+ .*certificate/);
});

test("a proxy gets nothing that is exempt, plain, or reached directly", async () => {
  const { address, requests } = await startTunnels();
  const plain = await open.proxy();
  plain.mode = "refuse";
  for (const variables of [{ NO_PROXY: "a, 0.0.1" }, { no_proxy: "*" }, { HOLDFAST_ENDPOINT: plain.endpoint }]) {
    const { output } = await behindProxy({ HTTPS_PROXY: address, ...variables }, { timeoutMs: 300 });
    assert.match(output, /cannot reach the cluster/);
  }
  assert.equal((await behindProxy({ HTTPS_PROXY: address, HOLDFAST_ENDPOINT: node.endpoint })).output, "served\n");
  assert.deepEqual(requests, []);
});

test("a proxy that fails is named without its password, and does not keep the process alive", async () => {
  for (const [status, cause] of [
    [407, "the proxy has responded with HTTP 407"],
    [0, "no response"],
  ]) {
    const { address } = await startTunnels(status);
    const { output } = await behindProxy({ HTTPS_PROXY: `me:secret@${address}` }, { timeoutMs: 2_000 });
    assert(output.includes(`through the proxy ${address}: ${cause}`) && !output.includes("secret"), output);
  }
});
