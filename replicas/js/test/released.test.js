// The check of the type declarations, shown on edited copies of released ones. These tests need no build.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { cp, readdir, readFile, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { findBreaks } from "../tools/breaks.js";
import { PACKAGE } from "./support/core.js";
import { temporaryFolder } from "./support/scope.js";

const released = await declarationsOf("0.3.0");

async function declarationsOf(release) {
  const folder = join(PACKAGE, "test/released", release);
  const declarations = { entries: JSON.parse(await readFile(join(folder, "entries.json"))), files: {} };
  for (const name of await readdir(folder, { recursive: true })) {
    if (name.endsWith(".d.ts")) declarations.files[name] = await readFile(join(folder, name), "utf8");
  }
  return declarations;
}

function breaksAfter(before, after, file = "types.d.ts") {
  assert.ok(released.files[file].includes(before), `${file} lacks ${before}`);
  const files = { ...released.files, [file]: released.files[file].replace(before, after) };
  return findBreaks(released, { ...released, files }).join("\n");
}

for (const [change, expected, ...edit] of [
  ["a removed type", /no exported member 'Candidate'/, "export interface Candidate", "export {}; interface Candidate"],
  ["a removed hook", /'useLive'/, "function useLive", "function useValue", "react.d.ts"],
  ["a value that Node lacks", /'open'.*node\/index/, "function open", "function start", "node/index.d.ts"],
  ["a class that is only a type", /'SkerryError'/, "{ SkerryError,", "{ type SkerryError,", "exports.d.ts"],
  ["a removed method", /Edge.sync is removed/, "sync(): Promise<void>;", ""],
  ["a removed option", /OpenOptions.replica is removed/, "replica?: string;", ""],
  ["a renamed field", /Status.toCopy is removed/, "toCopy:", "remaining:"],
  ["a renamed option of a method", /destroy\(options\).discardUnsent is removed/, "discardUnsent?", "force?"],
  ["a renamed error type", /"too-large"/, '"too-large"', '"too-big"', "error.d.ts"],
  ["a new required field", /OpenOptions.user is now required/, "cores: string[];", "$& user: string;"],
  ["an option that becomes required", /LiveQuery.limit is now required/, "limit?:", "limit:"],
  ["a result that becomes optional", /Status.full has the new member undefined/, "full:", "full?:"],
  ["a new union member", /Written.change has the new member "merged"/, '"unchanged"', '$& | "merged"'],
  ["a new object in a union", /wanted has the new member/, '| "delete"', "$& | { move: string }"],
  ["a removed union member", /storage has lost the member "memory"/, '"disk" | "memory"', '"disk"'],
  ["a changed parameter type", /retry\(id\) was string, and is number/, "retry(id: string", "retry(id: number"],
  ["a narrower parameter type", /setOnline\(online\)/, "online: boolean)", "online: true)"],
  ["a new required parameter", /sync\(ms\) is now required/, "sync()", "sync(ms: number)"],
  ["a changed result", /count\(\) was number, and is bigint/, "Promise<number>", "Promise<bigint>"],
  ["a changed argument of a callback", /next\)\(value\)/, "(value: V) => void", "(value: V[]) => void"],
  ["a changed generic type", /patch\(patch\).*null/, "MergePatch<T[Field]> | null", "MergePatch<T[Field]>"],
  ["a new constraint", /collection<T>/, "collection<T =", "collection<T extends JsonObject ="],
]) {
  test(`${change} is a break`, () => assert.match(breaksAfter(...edit), expected));
}

for (const [change, ...edit] of [
  ["a new optional field", "cores: string[];", "$& user?: string;"],
  ["a new method", "sync(): Promise<void>;", "$& compact(): Promise<void>;"],
  ["a new overload", "sync(): Promise<void>;", "sync(ms: number): Promise<boolean>; $&"],
  ["a new export", "export interface Status", "export type Key = string; $&"],
  ["a new field of a result", "full: boolean;", "$& bytes: number;"],
  ["a new optional parameter", "sync()", "sync(signal?: AbortSignal)"],
  ["a new value of an option", '"disk" | "memory"', '$& | "session"'],
  ["a new member of an open union", '"too-large"', '$& | "too-old"', "error.d.ts"],
  ["a deprecation", "sync(): Promise<void>;", "/** @deprecated */ $&"],
  ["a renamed parameter", "retry(id:", "retry(change:"],
  [
    "a moved field",
    "interface Candidate {\n    value: Json;",
    "interface Base { value: Json }\nexport interface Candidate extends Base {",
  ],
]) {
  test(`${change} is no break`, () => assert.equal(breaksAfter(...edit), ""));
}

test("the refs of Vue, which have symbols as keys, are a break only if they change", async () => {
  const withVue = await declarationsOf("0.4.0");
  assert.deepEqual(findBreaks(withVue, withVue), []);
  const edited = withVue.files["vue.d.ts"].replace("Readonly<Ref<V | undefined>>", "{ value: V | undefined }");
  const breaks = findBreaks(withVue, { ...withVue, files: { ...withVue.files, "vue.d.ts": edited } });
  assert.match(breaks.join("\n"), /RefSymbol.* is removed/);
});

test("a removed entry point is a break", () => {
  const entries = Object.fromEntries(Object.entries(released.entries).filter(([entry]) => entry !== ". (node)"));
  assert.deepEqual(findBreaks(released, { ...released, entries }), ["the entry point . (node) is removed"]);
});

test("without WebAssembly modules, the commands store a release once and compare with every release", async (t) => {
  const cwd = await temporaryFolder(t);
  for (const name of ["package.json", "tsconfig.json", "src", "tools", "test/released"]) {
    const filter = (path) => path !== join(PACKAGE, "src/wasm");
    await cp(join(PACKAGE, name), join(cwd, name), { recursive: true, filter });
  }
  await symlink(join(PACKAGE, "node_modules"), join(cwd, "node_modules"));
  const run = (...command) => promisify(execFile)("npm", ["run", ...command], { cwd, timeout: 120_000 });
  const types = await readFile(join(cwd, "src/types.ts"), "utf8");

  await writeFile(join(cwd, "src/types.ts"), `${types}export type Added = string;`);
  await run("store:released", "99.0.0");
  await assert.rejects(run("store:released", "99.0.0"), { stderr: /never change/ });
  await writeFile(join(cwd, "src/types.ts"), types);
  await assert.rejects(run("check:released"), { stdout: /0\.3\.0 still compile/, stderr: /99\.0\.0.*\n.*'Added'/ });
});
