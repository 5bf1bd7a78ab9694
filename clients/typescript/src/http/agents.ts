/** The pools of connections to an endpoint. */

import http from "node:http";
import https from "node:https";
import { isIP } from "node:net";
import type { Duplex } from "node:stream";
import { checkServerIdentity, connect, type ConnectionOptions, type SecureContext, type TLSSocket } from "node:tls";

import { hostOf, openTunnel } from "./proxy.js";

/** Idle connections do not keep the process alive. A node closes them after 120 s. */
const POOL = { keepAlive: true, timeout: 50_000, maxFreeSockets: 64 };

export interface ConnectionSettings {
  url: URL;
  tls: (() => SecureContext) | undefined;
  serverName: string | undefined;
  proxy: URL | undefined;
}

/** Node passes the options of a request on to its agent. */
export interface RequestOptions extends http.ClientRequestArgs {
  /** Aborts when the request no longer needs a connection. */
  tunnelSignal?: AbortSignal | undefined;
}

export function agentFor(settings: ConnectionSettings): http.Agent {
  return settings.url.protocol === "https:" ? new SecureAgent(settings) : new http.Agent(POOL);
}

/** Reads the CA and the client certificate for each new connection. */
class SecureAgent extends https.Agent {
  readonly #settings: ConnectionSettings;

  constructor(settings: ConnectionSettings) {
    super(POOL);
    this.#settings = settings;
  }

  override createConnection(
    options: RequestOptions,
    onSocket: (error: Error | null, socket: Duplex) => void,
  ): TLSSocket | undefined {
    const { url, proxy } = this.#settings;
    if (proxy === undefined) {
      return this.#secure({ port: Number(options.port) });
    }
    openTunnel(proxy, url, options.tunnelSignal)
      .then((socket) => onSocket(null, this.#secure({ socket })))
      .catch(onSocket as (error: unknown) => void);
    return undefined;
  }

  #secure(route: Pick<ConnectionOptions, "port" | "socket">): TLSSocket {
    const { url, serverName, tls } = this.#settings;
    const name = serverName ?? hostOf(url);
    return connect({
      ...route,
      host: hostOf(url),
      servername: isIP(name) === 0 ? name : undefined,
      checkServerIdentity: (_, certificate) => checkServerIdentity(name, certificate),
      rejectUnauthorized: true,
      secureContext: tls?.(),
    }).setNoDelay();
  }
}
