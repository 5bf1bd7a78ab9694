/** Finds the cluster and the credentials: in the options, the environment and the pod's volume. */

import { existsSync, realpathSync } from "node:fs";
import { hostname } from "node:os";
import { basename, join } from "node:path";

import type { ClientOptions } from "./api/client.js";
import { checkOptions, label } from "./arguments.js";
import { firstEntry, parseToken, readText, tlsContext, tokenFromFile } from "./http/credentials.js";
import type { EndpointSettings } from "./http/endpoint.js";
import { proxyFor } from "./http/proxy.js";

const POD_DIR = "/var/run/secrets/holdfast.dev";
const DEFAULT_PORT = 7700;
const NAME_BYTES_MAX = 256;

export interface Settings {
  endpoints: EndpointSettings[];
  namespace: string;
  name: string;
  /** Whether a credential that has expired may be replaced. */
  hasCredentialFile: boolean;
  timeoutMs: number;
  attemptTimeoutMs: number;
  warn: (message: string) => void;
}

export function resolveSettings(given: ClientOptions): Settings {
  checkOptions(given, {
    endpoints: "array",
    namespace: "name",
    name: "name",
    token: "name",
    tokenFile: "name",
    caFile: "name",
    certFile: "name",
    keyFile: "name",
    serverName: "name",
    timeoutMs: "timeout",
    attemptTimeoutMs: "timeout",
    onWarning: "function",
  });
  const options = given.endpoints === undefined ? withEnvironment(given) : given;
  const endpoints = resolveEndpoints(options, given.endpoints === undefined);
  const onWarning = options.onWarning ?? ((message) => process.emitWarning(message, "HoldfastWarning"));
  const program = basename(process.argv[1] ?? process.argv0);
  return {
    endpoints,
    namespace: options.namespace ?? "default",
    name: label(options.name ?? variable("CLIENT_NAME") ?? `${hostname()}:${program}`, NAME_BYTES_MAX),
    hasCredentialFile: options.certFile !== undefined || (options.token === undefined && endpoints.some(hasToken)),
    timeoutMs: options.timeoutMs ?? 30_000,
    attemptTimeoutMs: options.attemptTimeoutMs ?? 5_000,
    // In a task of its own, so that a handler that throws cannot stop a renewal or a release halfway.
    // Jest's fake timers would hold back `queueMicrotask`.
    warn: (message) => void Promise.resolve(message).then(onWarning),
  };
}

function hasToken(endpoint: EndpointSettings): boolean {
  return endpoint.token !== undefined;
}

function variable(name: string): string | undefined {
  const value = process.env[`HOLDFAST_${name}`]?.trim();
  return value === "" ? undefined : value;
}

function podFile(name: string): string | undefined {
  const path = join(variable("POD_DIR") ?? POD_DIR, name);
  // Under Node's permission model, even a look at a forbidden path throws.
  const { permission } = process as { permission?: { has(scope: string, path: string): boolean } };
  return permission?.has("fs.read", path) !== false && existsSync(path) ? path : undefined;
}

function podText(name: string): string | undefined {
  const path = podFile(name);
  return path === undefined ? undefined : firstEntry(readText(path));
}

function splitList(text: string | undefined): string[] {
  return text?.split(/[\s,]+/).filter((part) => part !== "") ?? [];
}

function withEnvironment(given: ClientOptions): ClientOptions {
  const tokenFile = given.tokenFile ?? (given.token === undefined ? variable("TOKEN_FILE") : undefined);
  return {
    ...given,
    endpoints: splitList(variable("ENDPOINT") ?? podText("endpoint")),
    namespace: given.namespace ?? variable("NAMESPACE") ?? podText("namespace"),
    tokenFile,
    token: given.token ?? (tokenFile === undefined ? variable("TOKEN") : undefined),
    caFile: given.caFile ?? variable("CA_FILE") ?? podFile("ca.crt"),
    certFile: given.certFile ?? variable("CERT_FILE"),
    keyFile: given.keyFile ?? variable("KEY_FILE"),
    serverName: given.serverName ?? variable("TLS_SERVER_NAME"),
  };
}

function resolveEndpoints(options: ClientOptions, usesPod: boolean): EndpointSettings[] {
  const { caFile, certFile, keyFile = certFile, serverName } = options;
  if (options.endpoints === undefined || options.endpoints.length === 0) {
    throw new TypeError(`there is no endpoint: set HOLDFAST_ENDPOINT or endpoints, or mount the volume at ${POD_DIR}`);
  }
  if (certFile === undefined && keyFile !== undefined) {
    throw new TypeError("keyFile needs certFile");
  }
  if (options.token !== undefined && options.tokenFile !== undefined) {
    throw new TypeError("set either token or tokenFile");
  }
  const token = options.token ?? options.tokenFile ?? (usesPod ? podFile("token") : undefined);
  const scheme = (token ?? caFile ?? certFile ?? serverName) === undefined ? "http" : "https";
  const urls = options.endpoints.map((text) => parseEndpoint(text, scheme));
  const tls = urls.some((url) => url.protocol === "https:") ? tlsContext({ caFile, certFile, keyFile }) : undefined;
  const direct = urls.map((url) => ({
    url,
    tls,
    serverName,
    token: tokenFor(url, options, usesPod),
    proxy: undefined,
  }));
  const proxied = direct.map((endpoint) => ({ ...endpoint, proxy: proxyFor(endpoint.url) }));
  return [...direct, ...proxied.filter(({ proxy }) => proxy !== undefined)];
}

function tokenFor(url: URL, options: ClientOptions, usesPod: boolean): (() => string) | undefined {
  if (options.token !== undefined) {
    const token = parseToken(options.token);
    return () => token;
  }
  const podToken = podFile("token");
  const isPodEndpoint = (text: string): boolean => parseEndpoint(text, "https").href === url.href;
  const mayUsePodToken =
    usesPod && options.certFile === undefined && splitList(podText("endpoint")).some(isPodEndpoint);
  const path = options.tokenFile ?? (mayUsePodToken ? podToken : undefined);
  if (path === undefined) {
    return undefined;
  }
  const token = tokenFromFile(path);
  const isPodToken = podToken !== undefined && realpathSync(path) === realpathSync(podToken);
  return isPodToken && url.protocol !== "https:" ? undefined : token;
}

function parseEndpoint(given: unknown, scheme: string): URL {
  const text = String(given).trim();
  if (text.includes("@")) {
    throw new TypeError("an endpoint cannot have a user or a password: set token or tokenFile");
  }
  const hasScheme = text.includes("://");
  const full = hasScheme ? text : `${scheme}://${text}`;
  const url = URL.canParse(full) ? new URL(full) : undefined;
  if (url === undefined || !["http:", "https:"].includes(url.protocol) || /[?#,\s]/.test(text)) {
    throw new TypeError(`the endpoint ${JSON.stringify(text)} is not an HTTP or HTTPS URL, or host:port`);
  }
  if (!hasScheme && !/:\d+(\/|$)/.test(text)) {
    url.port = String(DEFAULT_PORT);
  }
  return url;
}
