import type { CallOptions, ClientOptions, CloseOptions } from "./api/client.js";
import type * as config from "./api/config.js";
import type { LiveConfig, LiveOptions } from "./api/live.js";
import type * as locks from "./api/locks.js";
import { checkArgument, checkOptions, prefixList } from "./arguments.js";
import { Store } from "./config/store.js";
import { type Selection, watchKeys } from "./config/watch.js";
import { ClosedError } from "./errors.js";
import { bodyOf } from "./http/replies.js";
import { Transport } from "./http/transport.js";
import { type OpenConfigs, openLiveConfig } from "./live/config.js";
import { acquire } from "./locks/acquire.js";
import type { CallSite, Claim } from "./locks/claim.js";
import { LockContext } from "./locks/context.js";
import { LeadershipHandle, LockHandle, LockSetHandle, runBlock } from "./locks/handles.js";
import { DEFAULT_TTL_MS } from "./locks/lease.js";
import { callSite } from "./locks/nesting.js";
import { electionRequest, leaderOf, observe } from "./locks/observe.js";
import { closeLeases, openLease, SessionHandle } from "./locks/session.js";
import { electionTarget, lockSetTarget, lockTarget, MODE_OPTIONS } from "./locks/target.js";
import { resolveSettings } from "./settings.js";
import { Watcher } from "./watcher.js";

const ACQUIRE_OPTIONS = { signal: "signal", waitMs: "wait", ttlMs: "count", session: "object" } as const;

/** The last arguments of a method that runs work: the work, with or without options before it. */
type Block<Options, Held, Result> =
  [work: locks.Work<Held, Result>] | [options: Options | undefined, work: locks.Work<Held, Result>];

/**
 * A connection to one namespace of a cluster. Make one for the whole process.
 *
 * It keeps the process alive only while a call is under way or a lock is held.
 */
export class Client implements AsyncDisposable {
  readonly namespace: string;
  readonly #transport: Transport;
  readonly #locks: LockContext;
  readonly #store: Store;
  readonly #configs: OpenConfigs = new Set();
  /** Ends acquires and watches. Reads and writes go on until the blocks have ended, for their clean-up. */
  readonly #closing = new AbortController();
  readonly #closed = new AbortController();
  #closure: Promise<void> | undefined;

  /** Sends nothing. It throws a `TypeError` if a setting or a file is unusable. */
  constructor(options: ClientOptions = {}) {
    this.#transport = new Transport(resolveSettings(options));
    this.#locks = new LockContext(this.#transport, this.#closing.signal);
    this.#store = new Store(this.#transport, this.#closed.signal);
    this.namespace = this.#transport.settings.namespace;
  }

  /** Runs work under a lock, and returns its result. It throws a `LockLostError` if the lock was lost meanwhile. */
  async withLock<Result>(name: string, ...block: Block<locks.LockOptions, locks.Lock, Result>): Promise<Result> {
    const [options, work] = splitBlock(block);
    const claim = await this.#lock(name, options, callSite({ hasCallback: true }));
    return await runBlock(claim, new LockHandle(claim), work);
  }

  /** Acquires a lock, for `await using` or an explicit `release`. */
  async lock(name: string, options: locks.LockOptions = {}): Promise<locks.Lock> {
    refuseWork(arguments.length, "withLock");
    return new LockHandle(await this.#lock(name, options, callSite({ hasCallback: false })));
  }

  /** Like `withLock`, for several locks that are granted together. */
  async withLockSet<Result>(
    members: readonly locks.LockSetMember[],
    ...block: Block<locks.AcquireOptions, locks.LockSet, Result>
  ): Promise<Result> {
    const [options, work] = splitBlock(block);
    const claim = await this.#lockSet(members, options, callSite({ hasCallback: true }));
    return await runBlock(claim, new LockSetHandle(claim), work);
  }

  async lockSet(members: readonly locks.LockSetMember[], options: locks.AcquireOptions = {}): Promise<locks.LockSet> {
    refuseWork(arguments.length, "withLockSet");
    return new LockSetHandle(await this.#lockSet(members, options, callSite({ hasCallback: false })));
  }

  /** Like `withLock`, for the leadership of an election. */
  async withLeadership<Result>(
    name: string,
    ...block: Block<locks.CampaignOptions, locks.Leadership, Result>
  ): Promise<Result> {
    const [options, work] = splitBlock(block);
    const [claim, leadership] = await this.#campaign(name, options, callSite({ hasCallback: true }));
    return await runBlock(claim, leadership, work);
  }

  /** Waits until this process leads an election. */
  async campaign(name: string, options: locks.CampaignOptions = {}): Promise<locks.Leadership> {
    refuseWork(arguments.length, "withLeadership");
    const [, leadership] = await this.#campaign(name, options, callSite({ hasCallback: false }));
    return leadership;
  }

  async leader(name: string, options: CallOptions = {}): Promise<locks.Leader | undefined> {
    checkOptions(options, { signal: "signal" });
    const signals = [options.signal, this.#closed.signal];
    const reply = await this.#transport.send(electionRequest(this.#transport, name), { signals, lane: "store" });
    return leaderOf(bodyOf(reply, "ElectionView"));
  }

  /** Yields the leader, and again when it or its value has changed. It can skip a leader that has already gone. */
  observe(name: string, options: CallOptions = {}): config.Watch<locks.Leader | undefined> {
    checkOptions(options, { signal: "signal" });
    const read = electionRequest(this.#transport, name);
    return new Watcher([options.signal, this.#closing.signal], (signals) => observe(this.#transport, read, signals));
  }

  /** Creates a session that several locks and ephemeral keys can share. */
  async session(options: locks.SessionOptions = {}): Promise<locks.Session> {
    checkOptions(options, { signal: "signal", ttlMs: "count", lockDelayMs: "count", independent: "boolean" });
    const wanted = { ttlMs: options.ttlMs ?? DEFAULT_TTL_MS, lockDelayMs: options.lockDelayMs ?? 0, isSole: false };
    const lease = await openLease(this.#locks, wanted, { signals: [options.signal, this.#closing.signal] });
    return new SessionHandle(this.#locks, lease);
  }

  /** A linearizable read. Returns `undefined` for a missing key. */
  get(key: string, options: CallOptions = {}): Promise<config.Item | undefined> {
    return this.#store.get(key, options);
  }

  /** A linearizable read of all keys that start with a prefix. */
  list(prefix: string, options: CallOptions = {}): Promise<config.ItemList> {
    return this.#store.list(prefix, options);
  }

  /** Returns the revision of the write. */
  put(key: string, value: config.Value, options: config.PutOptions = {}): Promise<number> {
    return this.#store.put(key, value, options);
  }

  /** A missing key is no error. */
  delete(key: string, options: config.DeleteOptions = {}): Promise<void> {
    return this.#store.delete(key, options);
  }

  txn(txn: config.Txn, options: config.WriteOptions = {}): Promise<config.TxnResult> {
    return this.#store.txn(txn, options);
  }

  /** Yields the keys under one or more prefixes, and then the changes of each revision. */
  watch(prefixes: string | readonly string[], options: config.WatchOptions = {}): config.Watch<config.WatchEvent> {
    return this.#watch({ prefix: prefixList(prefixes) }, options);
  }

  /** The same for exactly one key. */
  watchKey(key: string, options: config.WatchOptions = {}): config.Watch<config.WatchEvent> {
    checkArgument("the key", key, "name");
    return this.#watch({ key }, options);
  }

  /** Keeps the keys of some prefixes in memory. A later prefix overrides an earlier one. */
  liveConfig(prefixes: string | readonly string[], options: LiveOptions = {}): Promise<LiveConfig> {
    return openLiveConfig(this.#transport, prefixes, options, {
      closing: this.#closing.signal,
      configs: this.#configs,
    });
  }

  /** Signals the end of all locks, waits up to 5 s for their work, and ends all sessions, watches and live configs. */
  async close(options: CloseOptions = {}): Promise<void> {
    checkOptions(options, { keepSessions: "boolean", error: "any" });
    const reports = [...this.#configs].map((live) => live.close(options.error));
    await Promise.all([...reports, this.#close(options)]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const stops = [...this.#configs].map((live) => live[Symbol.asyncDispose]());
    await Promise.all([...stops, this.#close({})]);
  }

  #close({ keepSessions = false }: CloseOptions): Promise<void> {
    const close = async (): Promise<void> => {
      const reason = new ClosedError("the client is closed");
      this.#locks.keepsSessions = keepSessions;
      this.#closing.abort(reason);
      await closeLeases(this.#locks, this.#locks.renewer.leases, this.#locks.pending);
      this.#closed.abort(reason);
      this.#transport.closeIdleConnections();
    };
    this.#closure ??= close();
    return this.#closure;
  }

  #lock(name: string, options: locks.LockOptions, call: CallSite): Promise<Claim> {
    checkOptions(options, { ...ACQUIRE_OPTIONS, ...MODE_OPTIONS, minHoldMs: "count", maxHoldMs: "timeout" });
    return acquire(this.#locks, lockTarget(name, options), options, call);
  }

  #lockSet(members: readonly locks.LockSetMember[], options: locks.AcquireOptions, call: CallSite): Promise<Claim> {
    checkOptions(options, ACQUIRE_OPTIONS);
    return acquire(this.#locks, lockSetTarget(members), options, call);
  }

  async #campaign(name: string, options: locks.CampaignOptions, call: CallSite): Promise<[Claim, locks.Leadership]> {
    checkOptions(options, { ...ACQUIRE_OPTIONS, value: "value" });
    const claim = await acquire(this.#locks, electionTarget(name), options, call);
    const leadership = new LeadershipHandle(claim);
    try {
      if (options.value !== undefined) {
        await leadership.publish(options.value, { signal: options.signal });
      }
    } catch (error) {
      await claim.releaseOrWarn();
      throw error;
    }
    return [claim, leadership];
  }

  #watch(selection: Selection, options: config.WatchOptions): config.Watch<config.WatchEvent> {
    checkOptions(options, { signal: "signal", after: "ascii", fromRevision: "count" });
    const { signal, after, fromRevision } = options;
    if (after !== undefined && fromRevision !== undefined) {
      throw new TypeError("set either after or fromRevision");
    }
    return new Watcher([signal, this.#closing.signal], (signals) =>
      watchKeys(this.#transport, selection, { signals, after, fromRevision, background: false }),
    );
  }
}

function splitBlock<Options, Held, Result>(block: Block<Options, Held, Result>): [Options, locks.Work<Held, Result>] {
  const [options = {} as Options, work] = block.length === 1 ? [undefined, block[0]] : block;
  checkArgument("the last argument", work, "function");
  return [options, work];
}

/** A callback that was ignored would leave the lock held for ever. */
function refuseWork(argumentCount: number, instead: string): void {
  if (argumentCount > 2) {
    throw new TypeError(`there are too many arguments: to pass a callback, use ${instead}`);
  }
}
