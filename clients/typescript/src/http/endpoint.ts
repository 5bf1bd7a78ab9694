/** The connections to one endpoint, and single attempts on them. */

import http, { type IncomingHttpHeaders, type IncomingMessage } from "node:http";
import https from "node:https";

import { now } from "../clock.js";
import { describe } from "../errors.js";
import { agentFor, type ConnectionSettings, type RequestOptions } from "./agents.js";
import { hostOf } from "./proxy.js";
import type { ReplacedClusters } from "./replaced.js";

const CONNECTION_ERRORS = ["ECONNRESET", "EPIPE", "ETIMEDOUT"];

export interface EndpointSettings extends ConnectionSettings {
  token: (() => string) | undefined;
}

export interface Request {
  method: "GET" | "PUT" | "POST" | "DELETE";
  /** Encoded, from `/v1` on. */
  path: string;
  /** An array repeats its parameter. */
  query?: Record<string, string | number | string[] | undefined>;
  headers?: Record<string, string | undefined>;
  body?: Uint8Array;
  /** Returns a JSON body. It is called for each attempt. */
  json?: () => unknown;
  /** Leaves the body of a successful response unread. */
  isStream?: boolean;
}

export interface Reply {
  status: number;
  headers: IncomingHttpHeaders;
  body: Buffer;
  stream: IncomingMessage;
  /** The time just before its request was sent. */
  sentAt: number;
  isOnOldConnection: boolean;
  endpoint: Endpoint;
}

export interface Failure {
  message: string;
  /** Whether it comes from a wrong setting, so that a retry will hardly help. */
  isPermanent: boolean;
}

export interface AttemptHooks {
  background: boolean;
  /** Called once there is a connection. If it ends the attempt, nothing is sent. */
  onConnected(): void;
  /** Called for each part of a node's response that takes a while. */
  onProgress(): void;
  onReply(reply: Reply): void;
  onFailure(failure: Failure): void;
}

export class Endpoint {
  readonly #settings: EndpointSettings;
  readonly #isSecure: boolean;
  readonly #agent: http.Agent;
  readonly #replaced: ReplacedClusters;

  constructor(settings: EndpointSettings, replaced: ReplacedClusters) {
    this.#replaced = replaced;
    this.#settings = settings;
    this.#isSecure = settings.url.protocol === "https:";
    this.#agent = agentFor(settings);
  }

  get isProxied(): boolean {
    return this.#settings.proxy !== undefined;
  }

  toString(): string {
    const { url, proxy } = this.#settings;
    // The proxy's URL can have a password.
    return url.href.replace(/\/$/, "") + (proxy === undefined ? "" : ` through the proxy ${proxy.host}`);
  }

  /** Makes the next attempt connect again. Behind a Service, that can reach another node. */
  closeIdleConnections(): void {
    Object.values(this.#agent.freeSockets).forEach((sockets) => sockets?.forEach((socket) => socket.destroy()));
  }

  /** Starts an attempt, and returns a function that ends it. It can report further failures after its outcome. */
  attempt(request: Request, hooks: AttemptHooks): () => void {
    const tunnel = this.#settings.proxy && new AbortController();
    const outgoing = this.#open(request, tunnel?.signal);
    const sentAt = now();
    let hasSocket = false;
    let isInHandshake = false;
    function onConnected(): void {
      isInHandshake = false;
      hooks.onConnected();
    }
    function fail(error: NodeJS.ErrnoException): void {
      const code = error.code ?? "";
      const isTlsFault = isInHandshake ? !CONNECTION_ERRORS.includes(code) : code.startsWith("ERR_SSL_");
      // OpenSSL's own message for this is "wrong version number".
      const message =
        isInHandshake && /wrong version number|packet length/.test(error.message)
          ? "it does not speak TLS; for plain HTTP, start the endpoint with http://"
          : describe(error);
      // Without a socket, the error is the proxy's.
      hooks.onFailure({ message, isPermanent: hasSocket && (isTlsFault || code.startsWith("HPE_")) });
    }
    outgoing.on("error", fail);
    outgoing.on("socket", (socket) => {
      hasSocket = true;
      if (hooks.background) {
        socket.unref();
      }
      // These listeners run before the socket passes on what was written to it.
      if (outgoing.reusedSocket) {
        onConnected();
      } else if (this.#isSecure) {
        isInHandshake = tunnel !== undefined;
        socket.once("connect", () => (isInHandshake = true));
        socket.prependOnceListener("secureConnect", onConnected);
      } else {
        socket.prependOnceListener("connect", onConnected);
      }
      if (!outgoing.destroyed) {
        outgoing.end(request.json === undefined ? request.body : Buffer.from(JSON.stringify(request.json())));
      }
    });
    outgoing.on("response", (stream) => {
      this.#replaced.learn(stream.headers);
      const head = {
        status: stream.statusCode ?? 0,
        headers: stream.headers,
        stream,
        sentAt,
        isOnOldConnection: outgoing.reusedSocket,
        endpoint: this,
      };
      stream.on("error", fail);
      if (request.isStream && stream.headers["content-type"]?.startsWith("text/event-stream")) {
        stream.socket.unref();
        hooks.onReply({ ...head, body: Buffer.alloc(0) });
        return;
      }
      function reportProgress(): void {
        if (!stream.complete && stream.headers["cluster-id"] !== undefined) {
          hooks.onProgress();
        }
      }
      reportProgress();
      const chunks: Buffer[] = [];
      stream.on("data", (chunk: Buffer) => {
        chunks.push(chunk);
        reportProgress();
      });
      stream.on("end", () => hooks.onReply({ ...head, body: Buffer.concat(chunks) }));
    });
    return () => {
      outgoing.destroy();
      tunnel?.abort(null);
    };
  }

  #open(request: Request, tunnelSignal: AbortSignal | undefined): http.ClientRequest {
    const { url, token } = this.#settings;
    const headers = {
      ...request.headers,
      authorization: token && `Bearer ${token()}`,
      ...(request.json && { "content-type": "application/json" }),
      // A proxy that decodes the path could otherwise turn this into another request.
      "holdfast-path": request.path.includes("%") ? request.path : undefined,
      "replaced-clusters": this.#replaced.header,
    };
    const options: RequestOptions = {
      agent: this.#agent,
      tunnelSignal,
      host: hostOf(url),
      port: url.port,
      method: request.method,
      path: url.pathname.replace(/\/+$/, "") + request.path + queryString(request.query ?? {}),
      headers: Object.fromEntries(Object.entries(headers).filter(([, value]) => value !== undefined)),
    };
    return this.#isSecure ? https.request(options) : http.request(options);
  }
}

function queryString(query: NonNullable<Request["query"]>): string {
  const pairs = Object.entries(query).flatMap(([name, values]) =>
    [values ?? []].flat().map((value) => `${name}=${encodeURIComponent(value)}`),
  );
  return pairs.length === 0 ? "" : `?${pairs.join("&")}`;
}
