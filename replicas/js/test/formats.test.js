// The databases of earlier releases, which programs/store-format.js has written.

import assert from "node:assert/strict";
import { readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { gunzipSync } from "node:zlib";
import { open } from "@skerry/edge";
import { defer, fileScope, PACKAGE, startCore, temporaryFolder } from "./support/index.js";

const core = await startCore(fileScope());
const files = await readdir(join(PACKAGE, "test/formats"));

test("each release of the package has a stored database", async () => {
  for (const release of await readdir(join(PACKAGE, "test/released"))) {
    assert.ok(files.includes(`${release}.redb.gz`), release);
  }
});

for (const file of files) {
  // The first file is from before the program wrote the collection with an index and a schema.
  const hasItems = file !== "0.2.0.redb.gz";
  const openStored = async (t) => {
    const folder = await temporaryFolder(t);
    await writeFile(join(folder, "edge.redb"), gunzipSync(await readFile(join(PACKAGE, "test/formats", file))));
    const edge = await open({ name: folder, cores: [core.url], online: false });
    defer(t, () => edge.close());
    await edge.ready();
    return edge;
  };

  test(`the database in ${file} opens with its unsent changes`, async (t) => {
    const edge = await openStored(t);
    assert.deepEqual([edge.status.current.replica, edge.status.current.unsent], ["stored", hasItems ? 3 : 2]);
    const { documents } = await edge.collection("notes").find();
    assert.deepEqual(
      documents.map(({ key, state, value }) => [key, state, value]),
      [
        ["copied", "committed", { by: "core" }],
        ["unsent", "provisional", { by: "edge" }],
      ],
    );
    await edge.collection("counts").operate("visits", { inc: 1 });
    assert.deepEqual((await edge.collection("counts").get("visits")).value, { value: 4 });
  });

  if (!hasItems) continue;
  test(`the database in ${file} keeps its index and its schema`, async (t) => {
    const items = (await openStored(t)).collection("items");
    assert.equal((await items.find({ sort: ["price"], explain: true })).index, "by-price");
    const { documents } = await items.find({ sort: ["price"] });
    assert.deepEqual(
      documents.map(({ key }) => key),
      ["rope", "oar", "net"],
    );
    await assert.rejects(items.put("hook", { price: -1 }), { type: "refused", path: "/price", rule: "minimum" });
  });
}
