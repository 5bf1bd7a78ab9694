import type { LossReason } from "../errors.js";
import type { CallOptions } from "./client.js";
import type { Value } from "./config.js";

export interface SessionOptions extends CallOptions {
  /** The time after the last renewal at which the session expires. Default: 15 s. */
  ttlMs?: number | undefined;
  /** The time for which a lock stays closed after this session has lost it. Default: 0. */
  lockDelayMs?: number | undefined;
  /** Has no effect: the check for deadlocks always tells the tasks of a session apart, by the signals that they pass. */
  independent?: boolean | undefined;
}

/** Owns locks and ephemeral keys. The client renews it until it is closed. */
export interface Session extends AsyncDisposable {
  readonly id: string;
  /** Aborts when the session ends, or begins to close. */
  readonly signal: AbortSignal;
  /** Signals the end of its locks, waits up to 5 s for their work, and deletes the session. */
  close(): Promise<void>;
}

export interface AcquireOptions {
  /**
   * Cancels the wait. With a callback, it also aborts the signal that the work gets. Inside another lock, pass that
   * lock's signal, so that a wait for it fails instead of hanging.
   */
  signal?: AbortSignal | undefined;
  /** The longest wait. With 0, the call fails with `LockHeldError`. Default: no limit, or 0 with `minHoldMs`. */
  waitMs?: number | undefined;
  /** The TTL of the session that the lock gets for itself. Default: 15 s. */
  ttlMs?: number | undefined;
  /** A session to use instead. */
  session?: Session | undefined;
}

export interface LockMode {
  /** Acquires a read lock. */
  shared?: boolean | undefined;
  /** Acquires permits of a semaphore that has this many. */
  of?: number | undefined;
  /** The number of those permits. Default: 1. */
  permits?: number | undefined;
}

export interface LockOptions extends AcquireOptions, LockMode {
  /** No other claim is granted until this long after the grant, even if the holder ends. At most 30 days. */
  minHoldMs?: number | undefined;
  /** The lock counts as lost this long after the grant. */
  maxHoldMs?: number | undefined;
}

export interface CampaignOptions extends AcquireOptions {
  /** Published as soon as the candidate leads. */
  value?: Value | undefined;
}

/** A name alone means an exclusive lock. */
export type LockSetMember = string | (LockMode & { name: string });

/** Makes a write depend on a lock or a leadership being held with this fencing token. */
export type Guard =
  { readonly lock: string; readonly token: number } | { readonly election: string; readonly token: number };

/**
 * A lock, a lock set or a leadership. Every check of it reads the clock, so the first one after a blocked event loop
 * sees the loss. The end of an `await using` scope releases it, and throws a loss that has not been thrown yet.
 */
export interface Grant extends AsyncDisposable {
  /** The fencing token. Send it to every resource that the lock protects. For a set, that of its first lock. */
  readonly token: number;
  /** For a write to Holdfast. After a loss, such a write is not sent, and an unrelated cluster rejects it. */
  readonly guard: Guard;
  /** Aborts with a `LockLostError` when it is lost or released. */
  readonly signal: AbortSignal;
  readonly held: boolean;
  /** Set once it is no longer held. */
  readonly reason: LossReason | undefined;
  /** Throws a `LockLostError` unless it is held. */
  readonly check: () => void;
  /** Safe to repeat, and to call after a loss. If this fails, the lock still passes on, within its TTL. */
  readonly release: () => Promise<void>;
}

export interface Lock extends Grant {
  readonly name: string;
  /** Turns an exclusive lock into a read lock, without a gap. Finish all writes first. */
  readonly downgrade: (options?: CallOptions) => Promise<void>;
}

export interface LockSet extends Grant {
  /** The fencing token of each lock, by name. */
  readonly tokens: ReadonlyMap<string, number>;
}

export interface Leadership extends Grant {
  readonly name: string;
  /** Publishes a value, such as an address, until the leadership ends. */
  readonly publish: (value: Value, options?: CallOptions) => Promise<void>;
}

export interface Leader {
  readonly token: number;
  /** The name of its client. */
  readonly name: string | undefined;
  /** The value that it has published. */
  readonly value: Uint8Array | undefined;
  /** The same as text, if it is UTF-8. */
  readonly text: string | undefined;
}

/** Work under a lock. The lock is released when the result has settled, and not before. */
export type Work<Held, Result> = (held: Held) => Result | PromiseLike<Result>;
