/** Tokens and certificates in files, which can be replaced at any time. */

import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { createSecureContext, type SecureContext } from "node:tls";

import { describe } from "../errors.js";

const BYTE_ORDER_MARKS = new Map([
  ["fffe", "utf-16le"],
  ["feff", "utf-16be"],
]);

/** Reads UTF-8, or UTF-16 with a byte order mark as PowerShell writes it. */
export function readText(path: string): string {
  const bytes = readFileSync(path);
  const decoder = new TextDecoder(BYTE_ORDER_MARKS.get(bytes.toString("hex", 0, 2)), { fatal: true });
  try {
    const text = decoder.decode(bytes);
    if (!text.includes("\0")) {
      return text;
    }
  } catch {
    // The decoder's error names no remedy.
  }
  throw new TypeError(`${path} is not UTF-8, or UTF-16 with a byte order mark; save the file as UTF-8`);
}

/** Returns the first line that has a letter or a digit outside its comment, without that comment. */
export function firstEntry(text: string): string | undefined {
  const lines = text.split(/[\r\n]/).map((line) => line.replace(/(^|\s)#.*/s, "").trim());
  return lines.find((line) => /[\p{L}\p{N}]/u.test(line));
}

/** Returns a function that reads the files again. While they are unusable, it returns their last usable contents. */
function reloading<Parsed>(paths: string[], parse: (texts: string[]) => Parsed): () => Parsed {
  // The process may change its directory.
  const files = paths.map((path) => resolve(path));
  let texts: string[];
  let parsed: Parsed;
  try {
    texts = files.map(readText);
    parsed = parse(texts);
  } catch (cause) {
    throw new TypeError(`cannot use ${paths.join(", ")}: ${describe(cause)}`, { cause });
  }
  return () => {
    try {
      const latest = files.map(readText);
      if (latest.some((text, index) => text !== texts[index])) {
        parsed = parse(latest);
        texts = latest;
      }
    } catch {
      // A file is being replaced.
    }
    return parsed;
  };
}

export function parseToken(text: string): string {
  const token = firstEntry(text) ?? "";
  if (!/^[!-~]+$/.test(token)) {
    throw new TypeError("a token must be one word of ASCII characters");
  }
  return token;
}

export function tokenFromFile(path: string): () => string {
  return reloading([path], ([text = ""]) => parseToken(text));
}

/** Node would silently ignore a CA that it cannot parse, and all that follow it. */
function parseCertificates(text: string): string[] {
  const blocks = text.match(/-----BEGIN CERTIFICATE-----[^-]*(-----END CERTIFICATE-----)?/g);
  if (blocks === null) {
    throw new TypeError("there is no certificate in PEM");
  }
  return blocks.map((block) => new X509Certificate(block.replace(/\s*[\r\n]\s*/g, "\n")).toString());
}

export function tlsContext(files: Record<"caFile" | "certFile" | "keyFile", string | undefined>): () => SecureContext {
  const paths = Object.values(files).filter((path) => path !== undefined);
  return reloading(paths, (texts) => {
    const textOf = (path: string): string => texts[paths.indexOf(path)] ?? "";
    return createSecureContext({
      ...(files.caFile !== undefined && { ca: parseCertificates(textOf(files.caFile)) }),
      ...(files.certFile !== undefined && { cert: parseCertificates(textOf(files.certFile)).join("") }),
      ...(files.keyFile !== undefined && { key: textOf(files.keyFile) || "an empty file" }),
    });
  });
}
