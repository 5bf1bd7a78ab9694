// Real nodes, a proxy that can fail, and child processes.
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import http from "node:http";
import net from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { Client } from "holdfast-client";

export const PACKAGE_DIR = fileURLToPath(new URL("..", import.meta.url));
const BINARY = process.env.HOLDFAST_BIN;
assert(BINARY, "HOLDFAST_BIN must name the holdfast binary");

const children = new Set();
const folders = [];
process.once("exit", () => {
  children.forEach((child) => child.kill("SIGKILL"));
  folders.forEach((folder) => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));
});

export function scratch() {
  folders.push(mkdtempSync(join(tmpdir(), "holdfast-")));
  return folders.at(-1);
}

/** Starts a process. `output` grows with what it prints, and `exited` has its exit code or signal. */
export function start(program, args, options = {}) {
  const child = spawn(program, args, { cwd: PACKAGE_DIR, ...options, env: { PATH: process.env.PATH, ...options.env } });
  children.add(child);
  child.output = "";
  child.stdout.on("data", (chunk) => (child.output += chunk));
  child.stderr.on("data", (chunk) => (child.output += chunk));
  child.exited = once(child, "close").then(([code, signal]) => code ?? signal);
  return child;
}

/** Starts a program that has a `client` with the settings of its environment. */
export function startProgram(source, env) {
  const program = `import { Client } from "holdfast-client"; const client = new Client();\n${source}`;
  return start(process.execPath, ["--input-type=module", "--eval", program], { env });
}

/** Repeats a check until it returns something, and returns that. */
export async function eventually(check) {
  const deadline = performance.now() + 30_000;
  for (;;) {
    const result = await check();
    if (result) {
      return result;
    }
    assert(performance.now() < deadline, `timed out: ${check}`);
    await sleep(25);
  }
}

export function blockEventLoop(ms) {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

export async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return server.address().port;
}

/** Starts a cluster of one node, which ends with this process. */
export async function startNode({ secure = false } = {}) {
  for (let attempt = 1; ; attempt += 1) {
    // Above the ports that Linux gives to connections.
    const port = randomInt(61_000, 65_000);
    const dir = scratch();
    const flags = ["--nodes=1", `--base-port=${port}`, `--data-dir=${dir}`, ...(secure ? ["--secure"] : [])];
    const child = start(BINARY, ["dev", ...flags]);
    await eventually(() => child.output.includes("Ctrl-C") || child.exitCode !== null);
    if (child.exitCode === null) {
      [child, child.stdin, child.stdout, child.stderr].forEach((handle) => handle.unref());
      return new Node(port, secure ? join(dir, "secure") : undefined);
    }
    // Another node may have one of its ports.
    assert(attempt < 5, child.output);
  }
}

class Node {
  constructor(port, secureDir) {
    this.port = port;
    this.secureDir = secureDir;
    this.endpoint = `${secureDir ? "https" : "http"}://127.0.0.1:${port}`;
    this.env = { HOLDFAST_ENDPOINT: this.endpoint };
    if (secureDir) {
      this.env.HOLDFAST_CA_FILE = join(secureDir, "ca.crt");
      this.env.HOLDFAST_TOKEN_FILE = join(secureDir, "admin.token");
    }
  }

  /** Returns a client that ends with the test. Its warnings are in `warnings`. */
  client(t, options = {}) {
    const warnings = [];
    const client = new Client({ endpoints: [this.endpoint], onWarning: (text) => warnings.push(text), ...options });
    t.after(() => client.close());
    return Object.assign(client, { warnings });
  }

  async cli(...args) {
    return (await promisify(execFile)(BINARY, args, { env: this.env })).stdout;
  }

  async api(path, body) {
    const request = body && { method: "POST", body: JSON.stringify(body) };
    const response = await fetch(`${this.endpoint}/v1/namespaces/default/${path}`, request);
    assert(response.ok, await response.clone().text());
    return response.json();
  }

  async proxy() {
    const proxy = new Proxy(this.port);
    proxy.endpoint = this.endpoint.replace(/\d+$/, await listen(proxy.server));
    return proxy;
  }

  /** Starts an HTTP proxy. It responds itself, with a page, if `intercept(request)` resolves to a status. */
  async ingress(intercept = () => undefined) {
    const requests = [];
    const server = http.createServer(async (request, response) => {
      const { method, url: path, headers } = request;
      const body = await text(request).catch(() => "");
      requests.push({ method, path, headers, body });
      const status = await intercept(requests.at(-1));
      if (status !== undefined) {
        response.writeHead(status).end("<html>");
        return;
      }
      const forwarded = http.request(this.endpoint, { method, path, headers, agent: false }, (reply) =>
        reply.pipe(response.writeHead(reply.statusCode, reply.headers)),
      );
      forwarded.on("error", () => response.destroy());
      response.on("close", () => forwarded.destroy());
      forwarded.end(body);
    });
    server.on("connection", (socket) => socket.unref());
    return { endpoint: `http://127.0.0.1:${await listen(server.unref())}`, requests };
  }
}

class Proxy {
  /** `pass`, `trickle` (at 160 kB/s), `freeze`, `drop-responses` or `refuse`. */
  mode = "pass";
  /** All that clients have sent. */
  sent = "";
  peakConnections = 0;
  #sockets = new Set();

  constructor(port) {
    this.port = port;
    this.server = net.createServer((client) => this.#relay(client)).unref();
  }

  cut() {
    this.#sockets.forEach((socket) => socket.destroy());
  }

  #relay(client) {
    const node = net.connect(this.port, "127.0.0.1");
    for (const [from, to] of [
      [client, node],
      [node, client],
    ]) {
      this.#sockets.add(from);
      this.peakConnections = Math.max(this.peakConnections, Math.ceil(this.#sockets.size / 2));
      from.setNoDelay().unref();
      from.on("error", () => undefined);
      from.on("close", () => this.#sockets.delete(from) && to.end());
      from.on("data", (chunk) => {
        this.sent += from === client ? chunk : "";
        if (this.mode === "refuse") {
          client.destroy();
        } else if (this.mode === "trickle") {
          to.write(chunk);
          sleep(chunk.length / 160, from.pause()).then(() => from.resume());
        } else if (this.mode === "pass" || (this.mode === "drop-responses" && from === client)) {
          to.write(chunk);
        }
      });
    }
  }
}
