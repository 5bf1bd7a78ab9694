/** Streams of server-sent events, which resume on any endpoint without a gap. */

import type { IncomingMessage } from "node:http";

import { at, now } from "../clock.js";
import { fromProblem, type Problem, UnavailableError } from "../errors.js";
import { onAbort, pauseUntil, type Signals, throwIfAborted } from "../signals.js";
import type { Reply, Request } from "./endpoint.js";
import type { Transport } from "./transport.js";

/** A node sends an event every second. */
const SILENCE_MIN_MS = 3_000;
const RECONNECT_PAUSE_MS = 250;

export interface StreamEvent {
  /** `connected` is no event of the server. It begins each connection, and ends an incomplete state. */
  type: string;
  id: string | undefined;
  data: unknown;
}

export interface StreamOptions {
  signals: Signals;
  background: boolean;
  after?: string | undefined;
}

/** Sends a request for an established watch, which outlasts any outage. */
export async function sendPersistently(transport: Transport, request: Request, options: StreamOptions): Promise<Reply> {
  const retries = { unauthenticated: transport.settings.hasCredentialFile };
  for (;;) {
    try {
      return await transport.send(request, { ...options, retries, persists: true });
    } catch (error) {
      if (!(error instanceof UnavailableError)) {
        throw error;
      }
      await pauseUntil(now() + RECONNECT_PAUSE_MS, options.signals, options);
    }
  }
}

/** The request must name its starting point, so that it means the same if it is repeated before the first event. */
export async function* follow(
  transport: Transport,
  target: Pick<Request, "path" | "query">,
  options: StreamOptions,
): AsyncGenerator<StreamEvent, never> {
  let position = options.after;
  const request = (): Request => ({ ...target, method: "GET", headers: { "last-event-id": position }, isStream: true });
  const silenceMs = Math.max(transport.settings.attemptTimeoutMs, SILENCE_MIN_MS);
  let reply = await transport.send(request(), options);
  for (;;) {
    const { stream, headers, endpoint, sentAt } = reply;
    const stopListening = onAbort(options.signals, () => stream.destroy());
    try {
      throwIfAborted(options.signals);
      yield { type: "connected", id: undefined, data: undefined };
      for await (const event of parseEvents(readChunks(stream, silenceMs, options))) {
        throwIfAborted(options.signals);
        if (transport.replaced.find(headers) !== undefined) {
          break;
        }
        if (event.type === "error") {
          throwUnlessResumable(event.data as Problem);
          break;
        }
        position = event.id ?? position;
        yield event;
      }
    } finally {
      stopListening();
      stream.destroy();
    }
    if (transport.current === endpoint) {
      transport.current = transport.after(endpoint);
    }
    endpoint.closeIdleConnections();
    await pauseUntil(sentAt + RECONNECT_PAUSE_MS, options.signals, options);
    reply = await sendPersistently(transport, request(), options);
  }
}

function throwUnlessResumable(problem: Problem): void {
  if (!problem.retryable && problem.code !== "unauthenticated") {
    throw fromProblem(problem);
  }
}

/** Ends when the connection does, or is silent. */
async function* readChunks(stream: IncomingMessage, silenceMs: number, options: StreamOptions): AsyncGenerator<string> {
  const chunks = stream.setEncoding("utf8")[Symbol.asyncIterator]() as AsyncIterator<string, undefined>;
  for (;;) {
    // Only this timer keeps the process alive, so a watch that is not being read does not.
    const cancel = at(now() + silenceMs, () => stream.destroy(), options);
    const next = await chunks.next().catch(() => undefined);
    cancel();
    if (next?.value === undefined) {
      return;
    }
    yield next.value;
  }
}

/** Drops an event that the end of the stream cuts short. */
async function* parseEvents(chunks: AsyncIterable<string>): AsyncGenerator<StreamEvent> {
  let unfinished = "";
  let fields = new Map<string, string>();
  for await (const chunk of chunks) {
    // Only the new text is searched, because one line can have megabytes.
    const lines = chunk.split("\n");
    lines[0] = unfinished + (lines[0] ?? "");
    unfinished = lines.pop() ?? "";
    for (const line of lines.map((text) => text.replace(/\r$/, ""))) {
      const colon = line.indexOf(":");
      const data = fields.get("data");
      if (colon > 0) {
        fields.set(line.slice(0, colon), line.slice(colon + 1).trimStart());
      } else if (line === "" && data !== undefined) {
        yield { type: fields.get("event") ?? "", id: fields.get("id"), data: JSON.parse(data) };
        fields = new Map();
      }
    }
  }
}
