import type { CallOptions } from "./client.js";
import type { Grant, Guard, Session } from "./locks.js";

/** Text is stored as UTF-8. */
export type Value = string | Uint8Array;

/** One version of a key. */
export interface Item {
  readonly key: string;
  readonly value: Uint8Array;
  /** Throws a `TypeError` if the value is not UTF-8. */
  readonly text: string;
  readonly contentType: string;
  /** The revision of this write, for `ifRevision`. */
  readonly modRevision: number;
  /** This and the next two are absent from the result of `get`. */
  readonly createRevision: number | undefined;
  readonly version: number | undefined;
  /** The id of the session that owns an ephemeral key. */
  readonly session: string | undefined;
  json(): unknown;
}

export interface ItemList {
  /** Sorted by key. */
  readonly items: Item[];
  /** The revision at which all were read. */
  readonly revision: number;
}

export interface WriteOptions extends CallOptions {
  /** Writes only while this lock is held. Otherwise the call fails with `LockLostError` or `StaleTokenError`. */
  guard?: Guard | Grant | undefined;
  /** Shown in the history. */
  message?: string | undefined;
  /** Calls with the same key take effect once. Default: a random one. */
  idempotencyKey?: string | undefined;
}

export interface DeleteOptions extends WriteOptions {
  /** Writes only if the key has this `modRevision`, or with 0, if it does not exist. */
  ifRevision?: number | undefined;
}

export interface PutOptions extends DeleteOptions {
  /** Default: `text/plain; charset=utf-8` for text, and `application/octet-stream` for bytes. */
  contentType?: string | undefined;
  /** Deletes the key when this session ends. */
  session?: Session | undefined;
}

export type Comparison =
  | { key: string; target: "modRevision" | "createRevision" | "version"; op: "=" | "!=" | "<" | ">"; value: number }
  | { key: string; target: "value"; op: "=" | "!=" | "<" | ">"; value: Value }
  | { key: string; target: "exists"; op: "=" | "!="; value: boolean };

export type Operation =
  | { put: string; value: Value; contentType?: string | undefined; session?: Session | undefined }
  | { delete: string }
  | { get: string };

export interface Txn {
  compare?: readonly Comparison[] | undefined;
  /** Runs if all comparisons are true. */
  success?: readonly Operation[] | undefined;
  /** Runs otherwise. */
  failure?: readonly Operation[] | undefined;
}

export type OperationResult =
  | { readonly op: "put"; readonly key: string }
  | { readonly op: "delete"; readonly key: string; readonly deleted: boolean }
  | { readonly op: "get"; readonly key: string; readonly item: Item | undefined };

export interface TxnResult {
  readonly succeeded: boolean;
  /** The revision of all its writes. */
  readonly revision: number;
  /** One for each operation that ran. */
  readonly results: OperationResult[];
}

/** Set at most one. Without any, the first event has the current state. */
export interface WatchOptions extends CallOptions {
  /** Resumes after the event that had this `position`. */
  after?: string | undefined;
  /** Starts with the changes of this revision, such as the one after that of a list. */
  fromRevision?: number | undefined;
}

export type Change =
  | { readonly op: "put"; readonly key: string; readonly item: Item }
  /** `expire` is the deletion of an ephemeral key by the end of its session. */
  | { readonly op: "delete" | "expire"; readonly key: string; readonly item: undefined };

export interface WatchEvent {
  /** Whether this is the current state, with a `put` for each key. */
  readonly initial: boolean;
  readonly revision: number;
  /** All changes of that revision. */
  readonly changes: Change[];
  /** For `after`. */
  readonly position: string;
}

/** Connects when it is first read, and resumes by itself. Leaving a `for await` loop closes it. */
export interface Watch<Event> extends AsyncIterableIterator<Event>, AsyncDisposable {
  next(): Promise<IteratorResult<Event, undefined>>;
  /** Ends the iteration, also one that waits. So does closing the client. */
  close(): void;
}
