/** Checks of arguments. JavaScript callers have no compiler, and a misspelt `guard` or `waitMs` must not go unnoticed. */

import { types } from "node:util";

const LONE_SURROGATE = /\p{Surrogate}/u;

function isText(value: unknown): value is string {
  return typeof value === "string" && !LONE_SURROGATE.test(value);
}

const KINDS = {
  any: ["anything", () => true],
  array: ["an array", Array.isArray],
  boolean: ["true or false", (value) => typeof value === "boolean"],
  count: ["a whole number from 0 to 2^53 - 1", (value) => Number.isSafeInteger(value) && Number(value) >= 0],
  function: ["a function", (value) => typeof value === "function"],
  header: ["text without control characters", (value) => isText(value) && /^\P{Cc}+$/u.test(value)],
  ascii: ["text in ASCII", (value) => typeof value === "string" && /^[ -~]+$/.test(value)],
  name: ["a non-empty, well-formed string", (value) => isText(value) && value !== ""],
  object: ["an object", (value) => typeof value === "object" && value !== null && !Array.isArray(value)],
  signal: ["an AbortSignal", (value) => typeof value === "object" && value !== null && "aborted" in value],
  text: ["a well-formed string", isText],
  timeout: ["a number of milliseconds above 0", (value) => typeof value === "number" && value > 0],
  value: ["a well-formed string or a Uint8Array", (value) => isText(value) || types.isUint8Array(value)],
  wait: ["a number of milliseconds, at least 0", (value) => typeof value === "number" && value >= 0],
} satisfies Record<string, [string, (value: unknown) => boolean]>;

export type Kind = keyof typeof KINDS;

/** The message never has the value, which may be a secret. */
export function checkArgument(name: string, value: unknown, kind: Kind): void {
  const [expected, accepts] = KINDS[kind];
  if (!accepts(value)) {
    throw new TypeError(`${name} must be ${expected}`);
  }
}

export function checkOptions<Options extends object>(options: Options, kinds: Record<keyof Options, Kind>): void {
  checkArgument("the options", options, "object");
  if (options instanceof AbortSignal) {
    throw new TypeError("pass the signal as { signal }");
  }
  for (const [name, value] of Object.entries(options)) {
    if (!Object.hasOwn(kinds, name)) {
      throw new TypeError(`unknown option ${JSON.stringify(name)}: expected ${Object.keys(kinds).join(", ")}`);
    }
    if (value !== undefined) {
      checkArgument(name, value, kinds[name as keyof Options]);
    }
  }
}

/** Takes one prefix or several. */
export function prefixList(prefixes: string | readonly string[]): string[] {
  const list: unknown[] = Array.isArray(prefixes) ? prefixes : [prefixes];
  if (list.length === 0) {
    throw new TypeError('there must be a prefix: "" selects all keys');
  }
  list.forEach((prefix) => checkArgument("a prefix", prefix, "text"));
  return list.map(String);
}

/** Makes text fit a label of the API. */
export function label(text: string, bytesMax: number): string {
  const bytes = Buffer.from(text.replace(/\p{Cc}/gu, " ")).subarray(0, bytesMax);
  // As a stream, the decoder holds back a character that was cut.
  return new TextDecoder().decode(bytes, { stream: true });
}
