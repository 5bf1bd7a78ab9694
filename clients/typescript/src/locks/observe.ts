/** Reads and follows the leader of an election. */

import type { Leader } from "../api/locks.js";
import { checkArgument } from "../arguments.js";
import { decodeValue } from "../config/item.js";
import { CompactedError, HistoryChangedError } from "../errors.js";
import type { Request } from "../http/endpoint.js";
import { follow, sendPersistently } from "../http/events.js";
import { bodyOf } from "../http/replies.js";
import type { Transport } from "../http/transport.js";
import type { Schemas } from "../schemas.js";
import type { Signals } from "../signals.js";

export function electionRequest(transport: Transport, name: string): Request {
  checkArgument("the name of an election", name, "name");
  return { method: "GET", path: transport.path("elections", name) };
}

export function leaderOf({ leader, published }: Schemas["ElectionView"]): Leader | undefined {
  if (!leader) {
    return undefined;
  }
  return {
    token: leader.fencing_token,
    name: leader.session_name ?? leader.label,
    value: published && decodeValue(published),
    text: published?.value,
  };
}

/** The state of the stream lacks the published value, so its events only prompt a read. */
export async function* observe(
  transport: Transport,
  read: Request,
  signals: Signals,
): AsyncGenerator<Leader | undefined, undefined> {
  const options = { signals, background: false };
  let last: string | undefined;
  for (;;) {
    try {
      for await (const event of follow(
        transport,
        { path: `${read.path}/events`, query: { initial: "state" } },
        options,
      )) {
        const { changes = [] } = (event.data ?? {}) as { changes?: Schemas["LockChange"][] };
        if (event.type !== "state" && changes.every((change) => change.op === "queued")) {
          continue;
        }
        const view = bodyOf(await sendPersistently(transport, read, options), "ElectionView");
        const identity = [view.leader?.fencing_token, view.published?.revision].join();
        if (identity !== last) {
          last = identity;
          yield leaderOf(view);
        }
      }
    } catch (error) {
      if (!(error instanceof CompactedError || error instanceof HistoryChangedError)) {
        throw error;
      }
    }
  }
}
