// Writes test/formats/VERSION.redb.gz with the built package. Run it for each release that changes the format.
// Existing files never change: node.test.js shows that this release still opens all of them.

import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { open } from "@skerry/edge";
import { VERSION } from "../../dist/version.js";
import { PACKAGE, Scope, startCore, temporaryFolder } from "../support/index.js";

const scope = new Scope();
try {
  const core = await startCore(scope);
  await core.createCollection("notes", "json");
  await core.createCollection("counts", "counter");
  await core.put("notes", "copied", { by: "core" });
  const name = await temporaryFolder(scope);
  const edge = await open({ name, cores: [core.url], replica: "stored" });
  await edge.ready();
  edge.setOnline(false);
  await edge.collection("notes").put("unsent", { by: "edge" });
  await edge.collection("counts").operate("visits", { inc: 3 });
  await edge.close();
  const content = gzipSync(await readFile(join(name, "edge.redb")), { level: 9 });
  await writeFile(join(PACKAGE, `test/formats/${VERSION}.redb.gz`), content, { flag: "wx" });
} finally {
  await scope.close();
}
