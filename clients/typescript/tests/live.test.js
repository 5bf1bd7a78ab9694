import assert from "node:assert/strict";
import { readdirSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";

import { ConfigError } from "holdfast-client";

import { blockEventLoop, eventually, scratch, startNode } from "./harness.js";

const node = await startNode();

function needsNumber(next) {
  BigInt(next.text("port"));
}

test("layers are merged as the CLI merges them", async (t) => {
  const client = node.client(t);
  const base = { "map/a": "1", "map/b": "2", "gone/a": "3", leaf: "4", "kept/a": "5", "text/a": "6", scalar: "7" };
  const top = { "map/b": "8", gone: "9", "leaf/a": "10", text: "{}" };
  const entries = (prefix, keys) => Object.entries(keys).map(([name, value]) => ({ key: prefix + name, value }));
  const emptyMaps = entries("top/", { kept: "{}", scalar: "{}" }).map((item) => ({
    ...item,
    content_type: "application/json",
  }));
  await node.api("batch", { put: [...entries("base/", base), ...entries("top/", top), ...emptyMaps] });
  const flatten = (value, name) =>
    typeof value === "object" && Object.keys(value).length > 0
      ? Object.entries(value).flatMap(([key, child]) => flatten(child, name ? `${name}/${key}` : key))
      : [[name, typeof value === "string" ? value : "{}"]];
  const exported = JSON.parse(await node.cli("config", "export", "base/", "top/", "--format", "json"));
  const { current } = await client.liveConfig(["base", "top/"]);
  assert.deepEqual(
    [...current.items].map(([name, item]) => [name, item.text]),
    flatten(exported, ""),
  );
});

test("a config that is rejected or empty leaves the previous one, and the status says so", async (t) => {
  const client = node.client(t);
  await client.put("keys/port", "1");
  const config = await client.liveConfig("keys/", { onChange: async (next) => needsNumber(next) });
  const consumer = async () => (await node.api("rollout?prefix=keys/")).consumers[0];
  await client.put("keys/port", "bad");
  await eventually(async () => (await consumer())?.failed);
  await client.delete("keys/port");
  await eventually(() => client.warnings.length === 2);
  assert.match(client.warnings.join(), /onChange has rejected.*has no keys/);
  assert.equal(config.text("port"), "1");
  await client.put("keys/port", "2");
  await eventually(async () => config.text("port") === "2" && (await consumer()).up_to_date);
  await config.close();
  assert.equal(await consumer(), undefined);
});

test("a start without a usable config fails", async (t) => {
  const client = node.client(t);
  await client.put("unusable/port", "bad");
  await assert.rejects(client.liveConfig("typo/"), { name: "ConfigError", message: /"typo\/" has no keys/ });
  await assert.rejects(client.liveConfig("typo/", { released: true }), { message: /has no release/ });
  const error = await client.liveConfig("unusable/", { onChange: needsNumber }).catch((error) => error);
  assert(error instanceof ConfigError && error.cause instanceof SyntaxError);
  assert.equal((await client.liveConfig("typo/", { allowEmpty: true })).current.items.size, 0);
});

test("a program starts from its cache file while the cluster is silent, and catches up", async (t) => {
  const client = node.client(t);
  const cacheFile = join(scratch(), "new", "config.json");
  await client.put("cached/port", "1");
  await client.put("cached/bytes", Uint8Array.of(255));
  await client.liveConfig("cached/", { cacheFile, once: true });
  assert.equal(statSync(cacheFile).mode & 0o777, 0o600);
  assert.deepEqual(readdirSync(dirname(cacheFile)), ["config.json"]);

  await client.put("cached/port", "0");
  const afterBlock = client.liveConfig("cached/", { cacheFile, once: true });
  blockEventLoop(2_200);
  assert.equal((await afterBlock).text("port"), "0");

  await client.put("cached/port", "2");
  const proxy = await node.proxy();
  proxy.mode = "refuse";
  const offline = node.client(t, { endpoints: [proxy.endpoint], timeoutMs: 2_500 });
  const [config] = await Promise.all([
    offline.liveConfig("cached/", { cacheFile }),
    assert.rejects(offline.liveConfig("another/", { cacheFile }), { name: "UnavailableError" }),
  ]);
  assert.deepEqual([config.text("port"), config.current.items.get("bytes").value], ["0", Buffer.of(255)]);
  proxy.mode = "pass";
  await eventually(() => config.text("port") === "2");
  await offline.close();

  const broken = join(scratch(), "broken.json");
  writeFileSync(broken, '{"password": secret');
  await assert.rejects(client.liveConfig("typo/", { cacheFile: broken }), ConfigError);
  assert.deepEqual(client.warnings, [`ignoring the cache file ${broken}: it is not valid JSON`]);
});
