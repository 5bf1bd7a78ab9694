/** Runs `holdfast dev` for `holdfast-client/testing`. */

import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import type { Socket } from "node:net";
import { createInterface } from "node:readline";

import { now, settledBy } from "./clock.js";

const ARGUMENTS = ["dev", "--nodes", "1", "--base-port", "0", "--output", "json", "--stop-with-stdin"];
const START_MS = 60_000;
const STOP_MS = 30_000;
const OUTPUT_KEPT = 8_000;

export class DevProcess {
  readonly #program: string;
  readonly #child: ChildProcessWithoutNullStreams;
  readonly #closed: Promise<void>;
  #startError: Error | undefined;
  #errorOutput = "";

  constructor() {
    const { HOLDFAST_BIN: named = "" } = process.env;
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("HOLDFAST_")));
    this.#program = named === "" ? "holdfast" : named;
    const child = spawn(this.#program, ARGUMENTS, { env });
    this.#child = child;
    this.#closed = new Promise((resolve) => child.once("close", () => resolve()));
    child.on("error", (error) => (this.#startError = error));
    child.stderr.setEncoding("utf8");
    child.stderr.on("data", (text: string) => (this.#errorOutput = (this.#errorOutput + text).slice(-OUTPUT_KEPT)));
    // The end of this process closes the node's standard input, which stops it.
    child.unref();
    [child.stdin, child.stdout, child.stderr].forEach((pipe) => (pipe as Socket).unref());
  }

  /** Waits until the node serves, and returns its endpoint. */
  async ready(): Promise<string> {
    let firstLine = "";
    const printed = new Promise<string>((resolve) => createInterface(this.#child.stdout).once("line", resolve));
    await settledBy(now() + START_MS, Promise.race([printed.then((line) => (firstLine = line)), this.#closed]));
    const endpoint = endpointIn(firstLine);
    if (endpoint !== undefined) {
      return endpoint;
    }
    this.#child.kill();
    await this.stop();
    if (this.#startError !== undefined) {
      const advice = "set HOLDFAST_BIN to the path of the holdfast program, or put it on the PATH";
      throw new Error(`cannot run ${this.#program}: ${this.#startError.message}; ${advice}`, {
        cause: this.#startError,
      });
    }
    const output = `${firstLine}\n${this.#errorOutput}`.trim();
    throw new Error(`${this.#program} did not start a node: ${output === "" ? "it printed nothing" : output}`);
  }

  async stop(): Promise<void> {
    this.#child.stdin.destroy();
    await settledBy(now() + STOP_MS, this.#closed);
    // This does nothing if it has ended.
    this.#child.kill("SIGKILL");
  }
}

function endpointIn(line: string): string | undefined {
  try {
    return (JSON.parse(line) as { endpoint?: string }).endpoint;
  } catch {
    return undefined;
  }
}
