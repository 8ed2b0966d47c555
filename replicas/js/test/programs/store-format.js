// store-format.js [VERSION]: writes test/formats/VERSION.redb.gz with the built package, by default for its own version.
// Run it for each release that changes the format.
// Existing files never change: formats.test.js shows that this release still opens all of them.

import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { open } from "@skerry/edge";
import { VERSION } from "../../dist/version.js";
import { PACKAGE, Scope, startCore, temporaryFolder, until } from "../support/index.js";

const [version = VERSION] = process.argv.slice(2);
const scope = new Scope();
try {
  const core = await startCore(scope);
  await core.createCollection("notes", "json");
  await core.createCollection("counts", "counter");
  await core.put("notes", "copied", { by: "core" });
  await core.createCollection("items", "json");
  await core.must("PUT", "/v1/collections/items/schema", { properties: { price: { minimum: 0 } } });
  await core.must("PUT", "/v1/collections/items/indexes/by-price", { fields: ["price"] });
  await core.put("items", "net", { price: 9 });
  await core.put("items", "rope", { price: 3 });
  const name = await temporaryFolder(scope);
  const edge = await open({ name, cores: [core.url], replica: "stored" });
  await edge.ready();
  const items = edge.collection("items");
  await until(async () => (await items.find({ sort: ["price"], explain: true })).index, "by-price");
  edge.setOnline(false);
  await until(() => edge.status.current.online, false);
  await items.put("oar", { price: 5 });
  await edge.collection("notes").put("unsent", { by: "edge" });
  await edge.collection("counts").operate("visits", { inc: 3 });
  await edge.close();
  const content = gzipSync(await readFile(join(name, "edge.redb")), { level: 9 });
  await writeFile(join(PACKAGE, `test/formats/${version}.redb.gz`), content, { flag: "wx" });
} finally {
  await scope.close();
}
