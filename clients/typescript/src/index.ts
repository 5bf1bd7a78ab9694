/// <reference lib="esnext.disposable" preserve="true" />

import "./dispose.js";

export type * from "./api/client.js";
export type * from "./api/config.js";
export type * from "./api/live.js";
export type * from "./api/locks.js";
export { Client } from "./client.js";
export {
  AbortError,
  ClosedError,
  CompactedError,
  ConfigError,
  DeadlockError,
  HistoryChangedError,
  HoldfastError,
  LockHeldError,
  LockLostError,
  RevisionMismatchError,
  SessionEndedError,
  StaleTokenError,
  UnavailableError,
  WaitTimeoutError,
} from "./errors.js";
export type { Applied, LossReason, Problem } from "./errors.js";
