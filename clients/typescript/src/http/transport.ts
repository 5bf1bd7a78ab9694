import type { Settings } from "../settings.js";
import { Call, type Policy } from "./call.js";
import { Endpoint, type Reply, type Request } from "./endpoint.js";

/** The configured endpoints, which are the only addresses that the client uses (C1). */
export class Transport {
  readonly settings: Settings;
  readonly endpoints: readonly Endpoint[];
  /** The endpoint that last gave a definite response. */
  current: Endpoint;

  constructor(settings: Settings) {
    this.settings = settings;
    this.endpoints = settings.endpoints.map((endpoint) => new Endpoint(endpoint));
    this.current = this.after(undefined);
  }

  after(endpoint: Endpoint | undefined): Endpoint {
    const index = this.endpoints.findIndex((each) => each === endpoint);
    return this.endpoints[(index + 1) % this.endpoints.length] as Endpoint;
  }

  /** Returns the path of a resource in the client's namespace. */
  path(...segments: string[]): string {
    return `/v1/namespaces/${[this.settings.namespace, ...segments].map(encodeURIComponent).join("/")}`;
  }

  send(request: Request, policy: Policy = {}): Promise<Reply> {
    return new Call(this, request, policy).run();
  }

  closeIdleConnections(): void {
    this.endpoints.forEach((endpoint) => endpoint.closeIdleConnections());
  }
}
