// Generates the API's types from the OpenAPI document, checks the types of the source, and compiles it into dist/.
import { execFileSync } from "node:child_process";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import process from "node:process";

import openapiTS, { astToString } from "openapi-typescript";

/** @param {string[]} flags */
function compile(flags) {
  execFileSync(process.execPath, ["node_modules/typescript/bin/tsc", ...flags], { stdio: "inherit" });
}

// The routes would be nine tenths of the output, and the client needs only the schemas.
const { openapi, info, components } = JSON.parse(readFileSync("../../docs/openapi.json", "utf8"));
const schemas = { openapi, info, components: { schemas: components.schemas } };
writeFileSync("src/openapi.ts", astToString(await openapiTS(schemas, { defaultNonNullable: false })));

rmSync("dist", { recursive: true, force: true });
compile([]);
// For a `require` that cannot load an ES module: that of Jest, and of Node before 20.19 and 22.12.
compile([
  "--module",
  "commonjs",
  "--moduleResolution",
  "node10",
  "--esModuleInterop",
  "--noCheck",
  "--outDir",
  "dist/cjs",
]);
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
