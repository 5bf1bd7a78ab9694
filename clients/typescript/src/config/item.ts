import type { Item, Value } from "../api/config.js";
import type { Schemas } from "../schemas.js";

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function contentTypeOf(value: Value): string {
  return typeof value === "string" ? "text/plain; charset=utf-8" : "application/octet-stream";
}

/** Copies the value, so that every attempt sends the same one. */
export function encodeValue(
  value: Value,
  contentType: string = contentTypeOf(value),
): { body: Uint8Array; headers: Record<string, string> } {
  return { body: Buffer.from(value), headers: { "content-type": contentType } };
}

/** Returns the fields of a value in JSON. */
export function valueFields(value: Value): { value: string } | { value_base64: string } {
  return typeof value === "string" ? { value } : { value_base64: Buffer.from(value).toString("base64") };
}

export function decodeValue(fields: { value?: string; value_base64?: string }): Uint8Array {
  return fields.value === undefined ? Buffer.from(fields.value_base64 ?? "", "base64") : Buffer.from(fields.value);
}

type ItemFields = Pick<Schemas["ConfigItem"], "key" | "content_type" | "mod_revision"> & Partial<Schemas["ConfigItem"]>;

export class StoredItem implements Item {
  readonly key: string;
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly modRevision: number;
  readonly createRevision: number | undefined;
  readonly version: number | undefined;
  readonly session: string | undefined;

  constructor(fields: ItemFields, value: Uint8Array = decodeValue(fields)) {
    this.key = fields.key;
    this.value = value;
    this.contentType = fields.content_type;
    this.modRevision = fields.mod_revision;
    this.createRevision = fields.create_revision;
    this.version = fields.version;
    this.session = fields.session;
  }

  get text(): string {
    try {
      return UTF8.decode(this.value);
    } catch (cause) {
      throw new TypeError(`the value of ${JSON.stringify(this.key)} is not UTF-8`, { cause });
    }
  }

  json(): unknown {
    return JSON.parse(this.text.replace(/^\uFEFF/, ""));
  }
}
