import type { CallOptions } from "./client.js";
import type { Item } from "./config.js";

/** The merged layers at one revision, which never change. Names are relative to their prefix. */
export interface Snapshot {
  readonly revision: number;
  /** The name of its release. */
  readonly release: string | undefined;
  readonly items: ReadonlyMap<string, Item>;
  text(name: string): string | undefined;
}

export interface LiveOptions extends CallOptions {
  /** Follows the releases of the last prefix, instead of the keys. */
  released?: boolean | undefined;
  /** Gets each config before it takes effect, one at a time; quick changes can make one config. If it throws, the previous one stays. */
  onChange?: ((next: Snapshot) => unknown) | undefined;
  /** Judges the running program once a second during a rollout. It fails if it throws, takes 5 s, or returns `false` or a response that is not `ok`. */
  health?: ((signal: AbortSignal) => unknown) | undefined;
  /** The number of failed checks after which this consumer has failed. Default: 5. */
  healthFailures?: number | undefined;
  /** Keeps the last good config, to start from if the cluster does not respond within 2 s, has no usable one, or refuses with another error than `forbidden`. */
  cacheFile?: string | undefined;
  /** Accepts a prefix without keys. */
  allowEmpty?: boolean | undefined;
  /** Keeps the first config, for a short job. */
  once?: boolean | undefined;
  /** By which a rollout can select this consumer. */
  labels?: Readonly<Record<string, string>> | undefined;
}

/** It does not keep the process alive. */
export interface LiveConfig extends AsyncDisposable {
  /** Read it once for values that belong together. */
  readonly current: Snapshot;
  /** Why changes do not arrive at present, such as a token that has expired. The config stays, and the client keeps trying. */
  readonly followError: Error | undefined;
  /** The same as `current.text(name)`. */
  text(name: string): string | undefined;
  /** Stops following, and reports that. With an error, it withdraws a release that is being rolled out. */
  close(error?: unknown): Promise<void>;
}
