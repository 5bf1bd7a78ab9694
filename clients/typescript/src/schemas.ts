import type { components } from "./openapi.js";

/** The JSON types of the REST API, which `build.js` generates from the OpenAPI document. */
export type Schemas = components["schemas"];
