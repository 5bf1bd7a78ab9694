/** Reads, writes and transactions. */

import type { CallOptions } from "../api/client.js";
import type * as api from "../api/config.js";
import type { Session } from "../api/locks.js";
import { checkArgument, checkOptions } from "../arguments.js";
import { hasCode } from "../errors.js";
import { bodyOf, modRevisionOf } from "../http/replies.js";
import type { Transport } from "../http/transport.js";
import type { Schemas } from "../schemas.js";
import { contentTypeOf, encodeValue, StoredItem, valueFields } from "./item.js";
import { sendWrite, WRITE_OPTIONS } from "./write.js";

const PAGE_ITEMS = 1_000;
const DELETE_OPTIONS = { ...WRITE_OPTIONS, ifRevision: "count" } as const;
const TARGETS = new Map([
  ["modRevision", "mod_revision"],
  ["createRevision", "create_revision"],
  ["version", "version"],
  ["value", "value"],
  ["exists", "exists"],
]);

export class Store {
  readonly #transport: Transport;
  readonly #closed: AbortSignal;

  constructor(transport: Transport, closed: AbortSignal) {
    this.#transport = transport;
    this.#closed = closed;
  }

  async get(key: string, options: CallOptions): Promise<api.Item | undefined> {
    checkOptions(options, { signal: "signal" });
    const signals = [options.signal, this.#closed];
    try {
      const reply = await this.#transport.send({ method: "GET", path: this.#path(key) }, { signals, lane: "store" });
      const fields = { key, content_type: reply.headers["content-type"] ?? "", mod_revision: modRevisionOf(reply) };
      return new StoredItem(fields, reply.body);
    } catch (error) {
      if (hasCode(error, "key-not-found")) {
        return undefined;
      }
      throw error;
    }
  }

  async list(prefix: string, options: CallOptions): Promise<api.ItemList> {
    checkArgument("the prefix", prefix, "text");
    checkOptions(options, { signal: "signal" });
    const signals = [options.signal, this.#closed];
    const items: api.Item[] = [];
    let cursor: string | undefined;
    for (;;) {
      const query = { prefix, values: "true", limit: PAGE_ITEMS, cursor };
      const reply = await this.#transport.send(
        { method: "GET", path: this.#transport.path("config"), query },
        { signals, lane: "store" },
      );
      const page = bodyOf(reply, "ConfigList");
      items.push(...page.items.map((fields) => new StoredItem(fields)));
      cursor = page.next_cursor;
      if (cursor === undefined) {
        return { items, revision: page.revision };
      }
    }
  }

  async put(key: string, value: api.Value, options: api.PutOptions): Promise<number> {
    checkArgument("the value", value, "value");
    checkOptions(options, { ...DELETE_OPTIONS, contentType: "ascii", session: "object" });
    const { body, headers } = encodeValue(value, options.contentType);
    const request = {
      method: "PUT",
      path: this.#path(key),
      query: sessionField(options.session),
      headers: { ...headers, ...condition(options.ifRevision) },
      body,
    } as const;
    return modRevisionOf(await sendWrite(this.#transport, request, options, [options.signal, this.#closed]));
  }

  async delete(key: string, options: api.DeleteOptions): Promise<void> {
    checkOptions(options, DELETE_OPTIONS);
    const request = { method: "DELETE", path: this.#path(key), headers: condition(options.ifRevision) } as const;
    await sendWrite(this.#transport, request, options, [options.signal, this.#closed]);
  }

  async txn(txn: api.Txn, options: api.WriteOptions): Promise<api.TxnResult> {
    checkOptions(txn, { compare: "array", success: "array", failure: "array" });
    checkOptions(options, WRITE_OPTIONS);
    const body = {
      compare: txn.compare?.map(encodeComparison),
      success: txn.success?.map(encodeOperation),
      failure: txn.failure?.map(encodeOperation),
    };
    const request = { method: "POST", path: this.#transport.path("txn"), json: () => body } as const;
    const reply = await sendWrite(this.#transport, request, options, [options.signal, this.#closed]);
    const { succeeded, revision, results } = bodyOf(reply, "TxnAnswer");
    return { succeeded, revision, results: results.map(decodeResult) };
  }

  #path(key: string): string {
    checkArgument("the key", key, "name");
    const segments = key.split("/");
    // A proxy would resolve such segments to another key. Encoded, they reach the node, which names the mistake.
    const isPath = segments.every((segment) => !["", ".", ".."].includes(segment));
    return this.#transport.path("config", ...(isPath ? segments : [key]));
  }
}

function sessionField(session: Session | undefined): { session?: string } {
  if (session === undefined) {
    return {};
  }
  checkArgument("session.id", session.id, "name");
  return { session: session.id };
}

function condition(ifRevision: number | undefined): Record<string, string> {
  if (ifRevision === undefined) {
    return {};
  }
  return ifRevision === 0 ? { "if-none-match": "*" } : { "if-match": `"${ifRevision}"` };
}

function encodeComparison(comparison: api.Comparison): object {
  checkOptions(comparison, { key: "name", target: "name", op: "name", value: "any" });
  const { key, op, value } = comparison;
  const target = TARGETS.get(comparison.target);
  if (target === undefined) {
    throw new TypeError(`the target of a comparison must be one of ${[...TARGETS.keys()].join(", ")}`);
  }
  const kind = target === "value" ? "value" : target === "exists" ? "boolean" : "count";
  checkArgument(`the value for ${comparison.target}`, value, kind);
  return { key, target, op, ...(comparison.target === "value" ? valueFields(comparison.value) : { value }) };
}

function encodeOperation(operation: api.Operation): Schemas["TxnOp"] {
  checkArgument("an operation", operation, "object");
  if ("put" in operation) {
    checkOptions(operation, { put: "name", value: "any", contentType: "ascii", session: "object" });
    checkArgument("the value", operation.value, "value");
    const { put: key, value, contentType = contentTypeOf(value) } = operation;
    return { put: { key, content_type: contentType, ...valueFields(value), ...sessionField(operation.session) } };
  }
  if ("delete" in operation) {
    checkOptions(operation, { delete: "name" });
    return { delete: { key: operation.delete } };
  }
  if (!("get" in operation)) {
    throw new TypeError("an operation must have put, delete or get");
  }
  checkOptions(operation, { get: "name" });
  return { get: { key: operation.get } };
}

function decodeResult(result: Schemas["TxnResult"]): api.OperationResult {
  if ("put" in result) {
    return { op: "put", key: result.put.key };
  }
  if ("delete" in result) {
    return { op: "delete", key: result.delete.key, deleted: result.delete.deleted };
  }
  return { op: "get", key: result.get.key, item: result.get.item ? new StoredItem(result.get.item) : undefined };
}
