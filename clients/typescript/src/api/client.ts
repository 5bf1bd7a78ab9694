/**
 * Without `endpoints`, each setting that is not given comes from its `HOLDFAST_*` variable, or else from the pod's
 * volume. With `endpoints`, only `name` does. `HTTPS_PROXY` and `NO_PROXY` apply in both cases.
 */
export interface ClientOptions {
  /** URLs, or `host:port`, which means HTTPS if there is a token or a TLS setting. All must lead to one cluster. */
  endpoints?: readonly string[] | undefined;
  /** The namespace of all locks, elections and keys. Default: `default`. */
  namespace?: string | undefined;
  /** Shown as the holder of a lock. Default: `HOLDFAST_CLIENT_NAME`, or `host:program`. */
  name?: string | undefined;
  /** A bearer token. */
  token?: string | undefined;
  /** A file with a bearer token, which is read for every request. */
  tokenFile?: string | undefined;
  /** The CAs to trust, in PEM. This and the next two files are read for every new connection. */
  caFile?: string | undefined;
  /** A client certificate, in PEM. */
  certFile?: string | undefined;
  /** The key of the client certificate, in PEM. Default: `certFile`. */
  keyFile?: string | undefined;
  /** The name in the nodes' certificate. Default: the host of the endpoint. */
  serverName?: string | undefined;
  /** The time for a call with all its retries, besides any wait for a lock. Default: 30 s. */
  timeoutMs?: number | undefined;
  /** The time for one request. Default: 5 s. */
  attemptTimeoutMs?: number | undefined;
  /** Gets the client's warnings. Default: `process.emitWarning`. */
  onWarning?: ((message: string) => void) | undefined;
}

export interface CallOptions {
  /** Cancels the call with an `AbortError`, or with a `LockLostError` if it is the signal of a lock. */
  signal?: AbortSignal | undefined;
}

export interface CloseOptions {
  /** Does not wait for the work under the locks, and leaves all sessions to expire. */
  keepSessions?: boolean | undefined;
  /** The error that ends the program. A live config then withdraws a release that is being rolled out. */
  error?: unknown;
}
