import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";

import { eventually, scratch, startNode, startProgram } from "./harness.js";

const node = await startNode();
const status = (prefix) => node.api(`rollout?prefix=${prefix}`);
const names = async (prefix) => (await status(prefix)).consumers.map(({ name }) => name);

async function rollOut(prefix, color, pause = "2s") {
  await node.cli("config", "put", `${prefix}color`, color);
  await node.cli("config", "release", "create", "base/", prefix, "--name", color);
  await node.cli("config", "release", "rollout", prefix, "--pause", pause);
}

function rejectRed(next) {
  assert.notEqual(next.text("color"), "red");
}

await node.cli("config", "put", "base/size", "7");

describe("releases", { concurrency: true }, () => {
  test("a release becomes the last good copy only when its rollout has ended", async (t) => {
    const cacheFile = join(scratch(), "config.json");
    const cached = () => JSON.parse(readFileSync(cacheFile, "utf8")).release;
    await rollOut("good/", "green");
    const config = await node.client(t).liveConfig("good/", { released: true, cacheFile, health: () => true });
    assert.deepEqual([config.text("size"), config.current.release, cached()], ["7", "green", "green"]);
    await rollOut("good/", "blue", "1h");
    await eventually(async () => (await status("good/")).consumers[0].release === "blue");
    assert.deepEqual([config.text("color"), cached()], ["blue", "green"]);
    await node.cli("config", "release", "promote", "good/");
    await eventually(() => cached() === "blue");
    await rollOut("good/", "white");
    await eventually(async () => cached() === "white" && (await status("good/")).current === "white");
  });

  test("a callback that throws withdraws the release, also at the start", async (t) => {
    const options = { released: true, onChange: rejectRed };
    await rollOut("rejected/", "green");
    const config = await node.client(t).liveConfig("rejected/", options);
    await rollOut("rejected/", "red", "1h");
    await eventually(async () => (await status("rejected/")).withdrawn === "red");
    assert.equal(config.text("color"), "green");
    assert.match((await status("rejected/")).consumers[0].error, /onChange has rejected the release red/);
    await config.close();

    await node.client(t).liveConfig("rejected/", { released: true });
    await node.cli("config", "release", "rollout", "rejected/", "red", "--pause", "1h");
    const job = await node.client(t).liveConfig("rejected/", { ...options, once: true });
    assert.deepEqual([job.text("color"), (await status("rejected/")).rollout], ["green", undefined]);
  });

  test("failed health checks withdraw a release", async (t) => {
    await rollOut("sick/", "green");
    const health = () => fetch(`${node.endpoint}/${config.text("color") === "red" ? "missing" : "v1/cluster"}`);
    const config = await node.client(t).liveConfig("sick/", { released: true, health, healthFailures: 3 });
    await rollOut("sick/", "red", "1s");
    await eventually(async () => (await status("sick/")).withdrawn === "red" && config.text("color") === "green");
    assert.match((await status("sick/")).consumers[0].error, /3 of 3/);
  });

  for (const [name, options] of Object.entries({
    "a reload that hangs": { onChange: (next) => next.release === "red" && new Promise(() => undefined) },
    "a check that has never passed": { health: () => false, healthFailures: 1 },
  })) {
    test(`${name} holds up the step until its deadline`, async (t) => {
      const prefix = `${name.replaceAll(" ", "-")}/`;
      await rollOut(prefix, "green");
      await node.client(t).liveConfig(prefix, { released: true, ...options });
      await node.cli("config", "put", `${prefix}color`, "red");
      await node.cli("config", "release", "create", prefix, "--name", "red");
      await node.cli("config", "release", "rollout", prefix, "--pause", "1s", "--deadline", "5s");
      const ended = await eventually(() => status(prefix).then((state) => !state.rollout && state));
      assert.deepEqual([ended.current, ended.withdrawn], ["green", "red"]);
      assert.match(ended.withdrawn_because, /deadline/);
    });
  }

  test("a shutdown during the first callback is graceful", async (t) => {
    await rollOut("starting/", "green");
    await node.client(t, { name: "running" }).liveConfig("starting/", { released: true });
    await rollOut("starting/", "blue", "1h");
    const client = node.client(t, { name: "starting" });
    const onChange = t.mock.fn(() => new Promise(() => undefined));
    const opening = client.liveConfig("starting/", { released: true, onChange });
    await eventually(async () => onChange.mock.callCount() > 0 && (await names("starting/")).includes("starting"));
    await Promise.all([assert.rejects(opening, { name: "ClosedError" }), client.close()]);
    assert.deepEqual(await names("starting/"), ["running"]);
  });

  test("a shutdown before the first response is graceful", async (t) => {
    await rollOut("unanswered/", "green");
    await node.client(t, { name: "running" }).liveConfig("unanswered/", { released: true });
    await rollOut("unanswered/", "blue", "1h");
    const proxy = await node.proxy();
    proxy.mode = "drop-responses";
    const client = node.client(t, { name: "starting", endpoints: [proxy.endpoint] });
    const opening = client.liveConfig("unanswered/", { released: true });
    await eventually(async () => (await names("unanswered/")).includes("starting"));
    proxy.mode = "pass";
    await Promise.all([assert.rejects(opening, { name: "ClosedError" }), client.close()]);
    await eventually(async () => !(await names("unanswered/")).includes("starting"));
    const { rollout, withdrawn_because } = await status("unanswered/");
    assert(rollout, withdrawn_because);
  });

  test("a health check that blocks for longer than its time has failed", async () => {
    await rollOut("blocking/", "green");
    const source = `
      const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5_100);
      const config = await client.liveConfig("blocking/", {
        released: true,
        healthFailures: 1,
        health: () => config.text("color") === "green" || block(),
      });
      process.stdin.resume();`;
    const program = startProgram(source, node.env);
    await eventually(async () => (await status("blocking/")).consumers[0]?.up_to_date);
    await rollOut("blocking/", "red", "1h");
    await eventually(async () => (await status("blocking/")).withdrawn === "red");
    program.stdin.end();
    await program.exited;
  });

  for (const [name, ending, isWithdrawn] of [
    ["the-end-of-a-scope", "await client[Symbol.asyncDispose]();", false],
    ["closing", "await client.close(); process.exit();", false],
    ["closing-in-a-callback", "await config.close(null); process.exit();", false],
    ["closing-in-a-signal-handler", 'await config.close("SIGTERM"); process.exit();', false],
    ["closing-with-an-error", "await client.close({ error: new Error() });", true],
    ["closing-after-an-exit-code", "process.exitCode = 1; await client.close(); process.exit();", false],
    ["an-exception-in-a-scope", "await client[Symbol.asyncDispose](); throw new Error();", false],
  ]) {
    test(`an exit by ${name} ${isWithdrawn ? "rejects the release" : "only vacates a place"}`, async () => {
      const prefix = `${name}/`;
      await rollOut(prefix, "green");
      const source = `
        const config = await client.liveConfig("${prefix}", { released: true });
        await new Promise((resolve) => process.stdin.once("end", resolve).resume());
        ${ending}`;
      const program = startProgram(source, node.env);
      await eventually(async () => (await status(prefix)).consumers[0]?.up_to_date);
      await rollOut(prefix, "blue", "1h");
      await eventually(async () => (await status(prefix)).consumers[0].release === "blue");
      program.stdin.end();
      await program.exited;
      if (isWithdrawn) {
        await eventually(async () => (await status(prefix)).withdrawn === "blue");
      } else {
        const { consumers, rollout } = await status(prefix);
        assert.deepEqual([consumers, rollout.release], [[], "blue"]);
      }
    });
  }
});
