/** Reads responses. */

import { describe, type Problem, UnavailableError } from "../errors.js";
import type { Schemas } from "../schemas.js";
import type { Reply } from "./endpoint.js";

/** Revisions and fencing tokens are below 2^53, so `JSON.parse` reads them exactly. */
export function bodyOf<Name extends keyof Schemas>(reply: Reply, schema: Name): Schemas[Name] {
  try {
    return JSON.parse(reply.body.toString()) as Schemas[Name];
  } catch (cause) {
    const message = `${String(reply.endpoint)} sent an invalid ${schema}: ${describe(cause)}`;
    throw new UnavailableError(message, { applied: "unknown", cause });
  }
}

/** Returns nothing for an error that did not come from a node, but from a proxy or another server. */
export function problemOf(reply: Reply): Problem | undefined {
  try {
    const body: Partial<Problem> = bodyOf(reply, "Problem");
    return typeof body.code === "string" && typeof body.applied === "string" ? (body as Problem) : undefined;
  } catch {
    return undefined;
  }
}

/** The body has the time in milliseconds, and the header in whole seconds. */
export function retryAfterMsOf(reply: Reply, problem: Problem): number | undefined {
  const seconds = reply.headers["retry-after"] ?? "";
  return problem.retry_after_ms ?? (/^\d+$/.test(seconds) ? Number(seconds) * 1000 : undefined);
}

export function modRevisionOf(reply: Reply): number {
  return Number(reply.headers.etag?.replace(/\D/g, ""));
}
