import assert from "node:assert/strict";
import { copyFileSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

import { PACKAGE_DIR, scratch, startNode } from "./harness.js";

const node = await startNode();

/** Has the form of the fixtures' keys.txt and release.txt. */
function describe({ revision, release, items }) {
  const lines = [...items].map(([name, { key, contentType, modRevision, value }]) =>
    [name, key, contentType, modRevision, Buffer.from(value).toString("hex")].join(" "),
  );
  return [`${revision} ${release ?? "-"}`, ...lines.sort(), ""].join("\n");
}

for (const release of ["295b785a", "4d293e7d"]) {
  for (const [kind, prefixes] of Object.entries({ keys: ["base/", "app/"], release: ["app/"] })) {
    test(`a program starts from the cache file of ${release} with its ${kind}`, async (t) => {
      const folder = join(PACKAGE_DIR, "../../tests/fixtures", release, "caches");
      const cacheFile = join(scratch(), "config.json");
      copyFileSync(join(folder, `typescript-${kind}.json`), cacheFile);
      const proxy = await node.proxy();
      proxy.mode = "refuse";
      const client = node.client(t, { endpoints: [proxy.endpoint], namespace: "default", timeoutMs: 100 });
      const config = await client.liveConfig(prefixes, { released: kind === "release", cacheFile });
      assert.equal(describe(config.current), readFileSync(join(folder, `${kind}.txt`), "utf8"));
    });
  }
}
