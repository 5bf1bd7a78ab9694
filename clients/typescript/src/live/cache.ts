/** The file with the last good config. */

import { randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { mkdir, open, rename, rm } from "node:fs/promises";
import { dirname, resolve } from "node:path";

import type { Item } from "../api/config.js";
import type { Snapshot } from "../api/live.js";
import { StoredItem, valueFields } from "../config/item.js";
import { describe } from "../errors.js";
import { readText } from "../http/credentials.js";
import type { Schemas } from "../schemas.js";
import { ConfigSnapshot } from "./layers.js";

const FORMAT = "holdfast-node-config-1";

/** A file is used only for the config that has written it. */
export interface CacheSource {
  namespace: string;
  prefixes: readonly string[];
  released: boolean;
}

type CachedItem = Pick<Schemas["ConfigItem"], "key" | "content_type" | "mod_revision" | "value_base64">;

interface CacheFile {
  format: string;
  source: CacheSource;
  revision: number;
  release?: string | undefined;
  items: [name: string, item: CachedItem][];
}

export class Cache {
  readonly #path: string;
  readonly #source: CacheSource;
  readonly #warn: (message: string) => void;

  constructor(path: string, source: CacheSource, warn: (message: string) => void) {
    this.#path = resolve(path);
    this.#source = source;
    this.#warn = warn;
  }

  load(): Snapshot | undefined {
    if (!existsSync(this.#path)) {
      return undefined;
    }
    try {
      const file = JSON.parse(readText(this.#path)) as CacheFile;
      const { namespace, prefixes, released } = file.format === FORMAT ? file.source : ({} as Partial<CacheSource>);
      if (JSON.stringify({ namespace, prefixes, released }) !== JSON.stringify(this.#source)) {
        throw new Error("it is from another config or another client");
      }
      const items = new Map(file.items.map(([name, fields]) => [name, new StoredItem(fields)]));
      return new ConfigSnapshot(file.revision, file.release, items);
    } catch (error) {
      // The message of a syntax error quotes the file, which may have secrets.
      const cause = error instanceof SyntaxError ? "it is not valid JSON" : describe(error);
      this.#warn(`ignoring the cache file ${this.#path}: ${cause}`);
      return undefined;
    }
  }

  /** Replaces the file as a whole. A failure is only a warning, because the config itself is good. */
  async save({ revision, release, items }: Snapshot): Promise<void> {
    const entries = [...items].map(([name, item]): [string, CachedItem] => [name, encodeItem(item)]);
    const file: CacheFile = { format: FORMAT, source: this.#source, revision, release, items: entries };
    const temporary = `${this.#path}.${randomUUID()}.tmp`;
    try {
      await mkdir(dirname(this.#path), { recursive: true });
      await writeDurably(temporary, JSON.stringify(file));
      await rename(temporary, this.#path);
    } catch (error) {
      this.#warn(`cannot save the cache file ${this.#path}: ${describe(error)}`);
      await rm(temporary, { force: true }).catch(() => undefined);
    }
  }
}

function encodeItem(item: Item): CachedItem {
  return { key: item.key, content_type: item.contentType, mod_revision: item.modRevision, ...valueFields(item.value) };
}

async function writeDurably(path: string, text: string): Promise<void> {
  const file = await open(path, "wx", 0o600);
  try {
    await file.writeFile(text);
    await file.sync();
  } finally {
    await file.close();
  }
}
