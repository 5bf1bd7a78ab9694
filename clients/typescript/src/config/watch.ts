import type { Change, WatchEvent } from "../api/config.js";
import { follow, type StreamOptions } from "../http/events.js";
import type { Transport } from "../http/transport.js";
import type { Schemas } from "../schemas.js";
import { StoredItem } from "./item.js";

export type Selection = { prefix: string[] } | { key: string };

export async function* watchKeys(
  transport: Transport,
  selection: Selection,
  options: StreamOptions & { fromRevision?: number | undefined },
): AsyncGenerator<WatchEvent, undefined> {
  const start = options.fromRevision === undefined ? { initial: "state" } : { from_revision: options.fromRevision };
  const target = { path: transport.path("watch"), query: { ...selection, ...start } };
  let state: Change[][] = [];
  for await (const { type, id: position = "", data } of follow(transport, target, options)) {
    if (type === "connected") {
      state = [];
    } else if (type === "state") {
      const { items, more, revision } = data as Schemas["StateEvent"];
      state.push(items.map(putOf));
      if (!more) {
        yield { initial: true, revision, changes: state.splice(0).flat(), position };
      }
    } else if (type === "change") {
      const { changes, revision } = data as { changes: Schemas["Change"][]; revision: number };
      yield { initial: false, revision, changes: changes.map(decodeChange), position };
    }
  }
  return undefined;
}

function putOf(fields: Schemas["ConfigItem"]): Change {
  return { op: "put", key: fields.key, item: new StoredItem(fields) };
}

function decodeChange(change: Schemas["Change"]): Change {
  return change.op === "put" ? putOf(change) : { op: change.op, key: change.key, item: undefined };
}
