/** The HTTP proxy that the environment names, and tunnels through it (C17). */

import http from "node:http";
import type { Socket } from "node:net";
import { unescape } from "node:querystring";

function variable(name: string): string {
  const values = [process.env[name], process.env[name.toLowerCase()]].map((value) => value?.trim());
  return values.find(Boolean) ?? "";
}

/** Returns the host of a URL, without the brackets of an IPv6 address. */
export function hostOf(url: URL): string {
  return url.hostname.replace(/^\[|\]$/g, "");
}

/** Returns the proxy through which an endpoint can also be reached. */
export function proxyFor(endpoint: URL): URL | undefined {
  const text = variable("HTTPS_PROXY");
  const full = text.includes("://") ? text : `http://${text}`;
  // The variable is shared with other programs, so a kind of proxy that only they can use is no error.
  const proxy = URL.canParse(full) ? new URL(full) : undefined;
  if (endpoint.protocol !== "https:" || proxy?.protocol !== "http:") {
    return undefined;
  }
  const exempt =
    variable("NO_PROXY")
      .toLowerCase()
      .match(/[^\s,]+/g) ?? [];
  return exempt.some((entry) => entry === "*" || hostOf(endpoint).endsWith(entry)) ? undefined : proxy;
}

function authorization({ username, password }: URL): http.OutgoingHttpHeaders {
  const credentials = Buffer.from(unescape(`${username}:${password}`)).toString("base64");
  return username === "" && password === "" ? {} : { "proxy-authorization": `Basic ${credentials}` };
}

/** Connects to an endpoint with `CONNECT`. The connection does not keep the process alive. */
export function openTunnel(proxy: URL, endpoint: URL, signal: AbortSignal | undefined): Promise<Socket> {
  const authority = `${endpoint.hostname}:${endpoint.port || "443"}`;
  return new Promise((resolve, reject) => {
    const request = http.request({
      agent: false,
      host: hostOf(proxy),
      port: proxy.port,
      method: "CONNECT",
      path: authority,
      headers: { host: authority, connection: "keep-alive", ...authorization(proxy) },
    });
    // The option `signal` would also close the tunnel later, when other attempts use it.
    const abandon = (): void => void request.destroy(new Error("the attempt has ended"));
    signal?.addEventListener("abort", abandon);
    request.on("error", reject);
    request.on("socket", (socket) => socket.unref());
    request.on("connect", ({ statusCode = 0 }, socket) => {
      signal?.removeEventListener("abort", abandon);
      if (statusCode >= 200 && statusCode < 300) {
        resolve(socket.setNoDelay());
      } else {
        socket.destroy();
        reject(new Error(`the proxy has responded with HTTP ${statusCode}`));
      }
    });
    request.end();
  });
}
