/** The lock, lock set or election that a claim is for. */

import type { LockMode, LockSetMember } from "../api/locks.js";
import { checkArgument, checkOptions } from "../arguments.js";
import type { Transport } from "../http/transport.js";
import type { Schemas } from "../schemas.js";

export const MODE_OPTIONS = { shared: "boolean", of: "count", permits: "count" } as const;

/** One lock or election, with the mode in which it is wanted or held. */
export interface Part {
  readonly kind: "lock" | "election";
  readonly name: string;
  mode: Schemas["ClaimMode"];
  readonly semaphore?: { permits: number; of: number };
}

export interface Target {
  readonly kind: Part["kind"] | "lock set";
  readonly parts: readonly [Part, ...Part[]];
}

function lockPart(name: string, { shared, of, permits }: LockMode): Part {
  checkArgument("the name of a lock", name, "name");
  if (of === undefined) {
    if (permits !== undefined) {
      throw new TypeError("permits needs the size of the semaphore in `of`");
    }
    return { kind: "lock", name, mode: shared ? "shared" : "exclusive" };
  }
  if (shared) {
    throw new TypeError("a semaphore cannot be shared");
  }
  return { kind: "lock", name, mode: "permits", semaphore: { permits: permits ?? 1, of } };
}

export function lockTarget(name: string, mode: LockMode): Target {
  return { kind: "lock", parts: [lockPart(name, mode)] };
}

export function electionTarget(name: string): Target {
  checkArgument("the name of an election", name, "name");
  return { kind: "election", parts: [{ kind: "election", name, mode: "exclusive" }] };
}

export function lockSetTarget(members: readonly LockSetMember[]): Target {
  checkArgument("the locks of a set", members, "array");
  const [first, ...rest] = members.map((member) => {
    if (typeof member === "string") {
      return lockPart(member, {});
    }
    checkOptions(member, { name: "name", ...MODE_OPTIONS });
    return lockPart(member.name, member);
  });
  if (first === undefined) {
    throw new TypeError("a lock set needs a lock");
  }
  return { kind: "lock set", parts: [first, ...rest] };
}

export function describeTarget({ kind, parts }: Target): string {
  return `the ${kind} ${parts.map((part) => JSON.stringify(part.name)).join(", ")}`;
}

export function claimPath(transport: Transport, { kind, parts }: Target, id: string): string {
  switch (kind) {
    case "lock":
      return transport.path("locks", parts[0].name, "claims", id);
    case "election":
      return transport.path("elections", parts[0].name, "candidates", id);
    case "lock set":
      return transport.path("lock-sets", id);
  }
}

/** Returns the fields of a claim's request that say what it wants. */
export function claimFields({ kind, parts }: Target): object {
  const modeOf = (part: Part): Omit<Schemas["SetLock"], "name"> => ({ mode: part.mode, ...part.semaphore });
  switch (kind) {
    case "lock":
      return modeOf(parts[0]);
    case "election":
      return {};
    case "lock set":
      return { locks: parts.map((part) => ({ name: part.name, ...modeOf(part) })) };
  }
}

export function keyOf({ kind, name }: Pick<Part, "kind" | "name">): string {
  return `${kind} ${name}`;
}

export function isSameLock(one: Part, other: Part): boolean {
  return one.name === other.name && one.kind === other.kind;
}

/** Returns whether both name a lock, and not both as readers. */
export function competes(one: Target, other: Target): boolean {
  const isRival = (a: Part, b: Part): boolean => isSameLock(a, b) && (a.mode !== "shared" || b.mode !== "shared");
  return one.parts.some((part) => other.parts.some((rival) => isRival(part, rival)));
}

/** Returns the holders that together keep a target from being granted. */
export function blockers<Holder extends { target: Target }>(target: Target, holders: Iterable<Holder>): Holder[] {
  const rivals = [...holders].filter((holder) => competes(target, holder.target));
  return target.parts.flatMap((part) => {
    const held = rivals.flatMap((holder) =>
      holder.target.parts.filter((other) => isSameLock(part, other)).map((other) => ({ holder, other })),
    );
    const taken = held.reduce((sum, { other }) => sum + (other.semaphore?.permits ?? 0), 0);
    // The server rejects a mix of modes with an error of its own.
    const isBlocked = part.semaphore
      ? taken + part.semaphore.permits > part.semaphore.of
      : held.some(({ other }) => other.mode === "exclusive" || (other.mode === "shared" && part.mode === "exclusive"));
    return isBlocked ? held.map(({ holder }) => holder) : [];
  });
}
