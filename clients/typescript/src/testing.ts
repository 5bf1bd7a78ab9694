/// <reference lib="esnext.disposable" preserve="true" />

/** A real node for a program's tests. */

import "./dispose.js";

import type { ClientOptions } from "./api/client.js";
import { checkArgument, checkOptions } from "./arguments.js";
import { Client } from "./client.js";
import { sendWrite } from "./config/write.js";
import { DevProcess } from "./dev-process.js";
import { bodyOf } from "./http/replies.js";
import { Transport } from "./http/transport.js";
import { resolveSettings } from "./settings.js";

export interface RevokeOptions {
  /** Default: `default`. */
  namespace?: string | undefined;
}

/** A cluster of one node, with empty data. It does not keep the process alive, and ends with it at the latest. */
export interface TestNode extends AsyncDisposable {
  /** Its URL, for `endpoints` or `HOLDFAST_ENDPOINT`. */
  readonly endpoint: string;
  /** Returns a new client for it, which ignores the settings of the environment. */
  readonly client: (options?: Omit<ClientOptions, "endpoints">) => Client;
  /**
   * Takes a lock away from its holders by a forced release, and throws if it has none. A holder learns of that at its next
   * guarded write, or within a fifth of its TTL. Only then can another client get the lock.
   */
  readonly revoke: (lock: string, options?: RevokeOptions) => Promise<void>;
  /** Closes the clients that `client` has returned, stops the node and removes its data. Safe to repeat. */
  readonly stop: () => Promise<void>;
}

/** Starts the program that `HOLDFAST_BIN` names, or else `holdfast` on the `PATH`, and waits until it serves. */
export async function startNode(): Promise<TestNode> {
  const child = new DevProcess();
  const endpoint = await child.ready();
  const clients: Client[] = [];
  function client(options: Omit<ClientOptions, "endpoints"> = {}): Client {
    const created = new Client({ ...options, name: options.name ?? "test", endpoints: [endpoint] });
    clients.push(created);
    return created;
  }
  async function stop(): Promise<void> {
    // The sessions end with the node.
    await Promise.all(clients.map((each) => each.close({ keepSessions: true })));
    await child.stop();
  }
  return {
    endpoint,
    client,
    revoke: (lock, options = {}) => revoke(endpoint, lock, options),
    stop,
    [Symbol.asyncDispose]: stop,
  };
}

async function revoke(endpoint: string, lock: string, options: RevokeOptions): Promise<void> {
  checkArgument("the name of a lock", lock, "name");
  checkOptions(options, { namespace: "name" });
  const transport = new Transport(resolveSettings({ endpoints: [endpoint], namespace: options.namespace }));
  const path = transport.path("locks", lock);
  try {
    const { holders } = bodyOf(await transport.send({ method: "GET", path }), "LockView");
    if (holders.length === 0) {
      const where = `in the namespace ${transport.settings.namespace}`;
      throw new Error(`cannot revoke the lock ${JSON.stringify(lock)} ${where}: it is not held`);
    }
    for (const { fencing_token } of holders) {
      const json = (): object => ({ fencing_token, reason: "revoked by a test" });
      await sendWrite(transport, { method: "POST", path: `${path}/force-release`, json }, {}, []);
    }
  } finally {
    transport.closeIdleConnections();
  }
}
