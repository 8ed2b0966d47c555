// pack.js FOLDER VERSION OUT: writes the npm packages `skerry` and `@skerry/linux-ARCH` to OUT.
// FOLDER is the unpacked release archive for the architecture of this machine.

import { execFileSync } from "node:child_process";
import { chmodSync, cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join, resolve } from "node:path";

const ARCHITECTURES = ["x64", "arm64"];
const PROGRAMS = ["skerry", "skerry-edge"];
const DOCUMENTS = "share/doc/skerry";
const OWN_LICENCES = ["LICENSE-APACHE", "LICENSE-MIT"];

try {
  const [folder, version, out, ...rest] = process.argv.slice(2);
  if (!folder || !version || !out || rest.length > 0) throw new Error("expected FOLDER VERSION OUT");
  check(folder, version);
  mkdirSync(out, { recursive: true });
  packPlatform(folder, version, out);
  packLauncher(folder, version, out);
} catch (error) {
  console.error(`cannot pack the programs for npm: ${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
}

/** @type {(folder: string, version: string) => void} */
function check(folder, version) {
  if (!/^\d+\.\d+\.\d+(-[\w.-]+)?$/.test(version)) throw new Error(`${version} is not a version such as 1.2.3`);
  if (!ARCHITECTURES.includes(process.arch)) throw new Error(`there is no package for ${process.arch}`);
  const licences = [...OWN_LICENCES, "THIRD-PARTY-LICENSES"].map((name) => join(folder, DOCUMENTS, name));
  const missing = [...PROGRAMS.map((name) => join(folder, "bin", name)), ...licences].filter(
    (path) => !existsSync(path),
  );
  if (missing.length > 0) throw new Error(`missing ${missing.join(", ")}`);
}

/** @type {(folder: string, version: string, out: string) => void} */
function packPlatform(folder, version, out) {
  const manifest = {
    name: `@skerry/linux-${process.arch}`,
    version,
    description: `The programs of the document database Skerry for Linux on ${process.arch}`,
    os: ["linux"],
    cpu: [process.arch],
    // Yarn would otherwise keep the programs in a zip file.
    preferUnplugged: true,
  };
  const licences = readdirSync(join(folder, DOCUMENTS)).filter((name) => name.includes("LICENSE"));
  const paths = licences.map((name) => join(folder, DOCUMENTS, name));
  pack(
    "platform",
    manifest,
    paths,
    PROGRAMS.map((name) => join(folder, "bin", name)),
    out,
  );
}

/** @type {(folder: string, version: string, out: string) => void} */
function packLauncher(folder, version, out) {
  const manifest = {
    name: "skerry",
    version,
    description: "A document database with edges that work offline",
    keywords: ["database", "offline", "local-first", "sync"],
    type: "module",
    engines: { node: ">=26" },
    bin: Object.fromEntries(PROGRAMS.map((name) => [name, `bin/${name}.js`])),
    optionalDependencies: Object.fromEntries(ARCHITECTURES.map((arch) => [`@skerry/linux-${arch}`, version])),
  };
  pack(
    "launcher",
    manifest,
    OWN_LICENCES.map((name) => join(folder, DOCUMENTS, name)),
    [],
    out,
  );
}

/**
 * @param {string} template A folder beside this file, with which the package begins.
 * @param {object} manifest
 * @param {string[]} licences
 * @param {string[]} programs
 * @param {string} out
 * @returns {void}
 */
function pack(template, manifest, licences, programs, out) {
  const stage = mkdtempSync(join(tmpdir(), "skerry-npm-"));
  try {
    cpSync(join(import.meta.dirname, template), stage, { recursive: true });
    // npm leaves out symbolic links.
    for (const path of licences) cpSync(path, join(stage, basename(path)), { dereference: true });
    for (const path of programs) {
      cpSync(path, join(stage, "bin", basename(path)), { dereference: true });
      chmodSync(join(stage, "bin", basename(path)), 0o755);
    }
    const whole = { ...manifest, license: "MIT OR Apache-2.0", publishConfig: { access: "public" } };
    writeFileSync(join(stage, "package.json"), `${JSON.stringify(whole, null, 2)}\n`);
    execFileSync("npm", ["pack", "--loglevel=error", "--pack-destination", resolve(out)], {
      cwd: stage,
      stdio: "inherit",
    });
  } finally {
    rmSync(stage, { recursive: true, force: true });
  }
}
