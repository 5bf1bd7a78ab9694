import { Limiter } from "../limiter.js";
import type { Settings } from "../settings.js";
import { Call, type Policy } from "./call.js";
import { Endpoint, type Reply, type Request } from "./endpoint.js";
import { ReplacedClusters } from "./replaced.js";

/** Each kind of call has its own limit, so that none holds up the work of a holder or its release. */
export type Lane = keyof Transport["lanes"];

/** The configured endpoints, which are the only addresses that the client uses (C1). */
export class Transport {
  readonly settings: Settings;
  readonly endpoints: readonly Endpoint[];
  /** The endpoint that last gave a definite response. */
  current: Endpoint;
  readonly lanes = {
    store: new Limiter(64),
    claims: new Limiter(64),
    deletions: new Limiter(32),
  };
  readonly replaced = new ReplacedClusters();
  /** The number of calls under way. */
  calls = 0;
  /** Called when a response comes from another cluster than the one before. */
  onOtherCluster: (() => void) | undefined;
  #cluster: unknown;

  constructor(settings: Settings) {
    this.settings = settings;
    this.endpoints = settings.endpoints.map((endpoint) => new Endpoint(endpoint, this.replaced));
    this.current = this.after(undefined);
  }

  after(endpoint: Endpoint | undefined): Endpoint {
    const index = this.endpoints.findIndex((each) => each === endpoint);
    return this.endpoints[(index + 1) % this.endpoints.length] as Endpoint;
  }

  /** Records a definite response. */
  responded({ endpoint, headers }: Reply): void {
    const previous = this.#cluster;
    this.current = endpoint;
    this.#cluster = headers["cluster-id"] ?? previous;
    if (previous !== undefined && previous !== this.#cluster) {
      this.onOtherCluster?.();
    }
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
