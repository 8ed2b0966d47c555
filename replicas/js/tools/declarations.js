// The public type declarations of the package, as files in memory.

import { readFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import ts from "typescript";

/**
 * @typedef {object} Declarations
 * @property {Record<string, string>} entries The file of each entry point, by a name such as `./react (types)`.
 * @property {Record<string, string>} files The text of each file, by its path below dist/.
 */

export const PACKAGE = join(import.meta.dirname, "..");
/** The folder in which files in memory appear. It is inside the package, so that they can import its dependencies. */
export const MEMORY = join(PACKAGE, "memory");

const { config } = ts.readConfigFile(join(PACKAGE, "tsconfig.json"), ts.sys.readFile);
const { options } = ts.parseJsonConfigFileContent(config, ts.sys, PACKAGE);

/**
 * Emits the declarations that the entry points in package.json reach. This needs no WebAssembly modules.
 * @returns {Declarations}
 */
export function presentDeclarations() {
  /** @type {Record<string, string>} */
  const entries = {};
  for (const [path, targets] of Object.entries(
    JSON.parse(readFileSync(join(PACKAGE, "package.json"), "utf8")).exports,
  )) {
    if (typeof targets === "string") continue;
    for (const [condition, target] of Object.entries(targets)) {
      entries[`${path} (${condition})`] = relative("dist", target).replace(/\.js$/, ".d.ts");
    }
  }

  /** @type {(file: string) => string} */
  const sourceOf = (file) => join(PACKAGE, "src", file.replace(/\.d\.ts$/, ".ts"));
  const reached = new Set(Object.values(entries));
  const emitOptions = { ...options, emitDeclarationOnly: true, noCheck: true, removeComments: true };
  const program = ts.createProgram([...reached].map(sourceOf), emitOptions);
  /** @type {Record<string, string>} */
  const files = {};
  for (const file of reached) {
    const source = program.getSourceFile(sourceOf(file));
    if (source) program.emit(source, (_path, text) => (files[file] = text));
    if (files[file] === undefined) throw new Error(`cannot emit ${file}, which the public types need`);
    for (const { fileName } of ts.preProcessFile(files[file]).importedFiles) {
      if (fileName.startsWith(".")) reached.add(join(dirname(file), fileName.replace(/\.js$/, ".d.ts")));
    }
  }
  return { entries, files };
}

/** @type {Map<string, ts.SourceFile | undefined>} */
const parsedLibraries = new Map();

/**
 * Compiles files in memory without the types of Node, which users need not have.
 * @param {Record<string, string>} files
 * @returns {ts.Program}
 */
export function compile(files) {
  const disk = ts.createCompilerHost(options);
  /** @type {ts.CompilerHost} */
  const host = {
    ...disk,
    directoryExists: undefined,
    fileExists: (path) => relative(MEMORY, path) in files || disk.fileExists(path),
    getSourceFile(path, settings) {
      const text = files[relative(MEMORY, path)];
      if (text !== undefined) return ts.createSourceFile(path, text, settings);
      if (!parsedLibraries.has(path)) parsedLibraries.set(path, disk.getSourceFile(path, settings));
      return parsedLibraries.get(path);
    },
  };
  const paths = Object.keys(files).map((file) => join(MEMORY, file));
  return ts.createProgram(paths, { ...options, types: [], skipLibCheck: false }, host);
}
