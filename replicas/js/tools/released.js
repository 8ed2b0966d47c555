// Keeps the promise that a program written for a release compiles with every later one.
//
// check:           compares the present declarations with those in each folder of test/released.
// store [VERSION]: adds a folder with the present declarations, by default for the version in package.json.

import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { findBreaks } from "./breaks.js";
import { PACKAGE, presentDeclarations } from "./declarations.js";

const RELEASED = join(PACKAGE, "test/released");

const [command, version] = process.argv.slice(2);
if (command === "check") check();
else if (command === "store") store(version ?? JSON.parse(readFileSync(join(PACKAGE, "package.json"), "utf8")).version);
else fail("usage: released.js check | store [VERSION]");

/** @returns {void} */
function check() {
  const present = presentDeclarations();
  for (const release of readdirSync(RELEASED)) {
    /** @type {(file: string) => string} */
    const read = (file) => readFileSync(join(RELEASED, release, file), "utf8");
    const names = readdirSync(join(RELEASED, release), { recursive: true, encoding: "utf8" });
    const files = Object.fromEntries(names.filter((name) => name.endsWith(".d.ts")).map((name) => [name, read(name)]));
    const breaks = findBreaks({ entries: JSON.parse(read("entries.json")), files }, present);
    if (breaks.length === 0) console.log(`Programs for ${release} still compile.`);
    else fail([`These changes break programs for ${release}. Add and deprecate instead:`, ...breaks].join("\n  "));
  }
}

/** @type {(release: string) => void} */
function store(release) {
  const folder = join(RELEASED, release);
  if (existsSync(folder)) return fail(`test/released/${release} exists, and the files of a release never change.`);
  const { entries, files } = presentDeclarations();
  for (const [name, text] of Object.entries({ ...files, "entries.json": `${JSON.stringify(entries, null, 2)}\n` })) {
    mkdirSync(dirname(join(folder, name)), { recursive: true });
    writeFileSync(join(folder, name), text);
  }
}

/** @type {(message: string) => void} */
function fail(message) {
  console.error(message);
  process.exitCode = 1;
}
