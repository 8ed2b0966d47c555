// Finds the changes in the declarations that break programs written for a release.

import { join } from "node:path";
import ts from "typescript";
import { Comparison } from "./comparison.js";
import { compile, MEMORY } from "./declarations.js";

/**
 * @import { Flow } from "./comparison.js"
 * @import { Declarations } from "./declarations.js"
 */

/**
 * One way to name an export in a type.
 * @typedef {object} Use
 * @property {string} name
 * @property {string} pair A tuple of its released and its present form.
 * @property {string} [declared] The declared name of a type; missing for a value.
 */

/** The argument for generic types. */
const SAMPLE = "{ name: string; tags: string[]; size: { length: number; width?: number } }";

/**
 * Returns a sentence for each break.
 * @param {Declarations} released
 * @param {Declarations} present
 * @returns {string[]}
 */
export function findBreaks(released, present) {
  const removed = Object.keys(released.entries).filter((entry) => !(entry in present.entries));
  if (removed.length > 0) return removed.map((entry) => `the entry point ${entry} is removed`);

  const files = { ...below("old", released.files), ...below("now", present.files) };
  const declarations = compile(files);
  const uses = Object.entries(released.entries)
    .flatMap(([entry, file]) => usesOf(declarations, `old/${file}`, `now/${present.entries[entry]}`))
    .filter((use, at, all) => all.findIndex(({ pair }) => pair === use.pair) === at)
    // The values come first, because they show which types are inputs and which are outputs.
    .sort((one, other) => Number("declared" in one) - Number("declared" in other));

  const text = `type Sample = ${SAMPLE}; export type Uses = [${uses.map(({ pair }) => pair).join()}];`;
  const program = compile({ ...files, "uses.d.ts": text });
  const checker = program.getTypeChecker();
  /** @type {(tuple: ts.Type) => readonly ts.Type[]} */
  const itemsOf = (tuple) => checker.getTypeArguments(/** @type {ts.TypeReference} */ (tuple));
  const pairs = exportsOf(program, "uses.d.ts").filter(({ name }) => name === "Uses");
  const comparison = new Comparison(program);
  const changes = pairs
    .map(checker.getDeclaredTypeOfSymbol)
    .flatMap(itemsOf)
    .flatMap((pair, at) => {
      const [old, now] = /** @type {[ts.Type, ts.Type]} */ (itemsOf(pair));
      const { name, declared } = /** @type {Use} */ (uses[at]);
      /** @type {Flow[]} */
      const flows = declared === undefined ? ["output"] : [...(comparison.flows.get(declared) ?? ["input", "output"])];
      return flows.flatMap((flow) => comparison.types(old, now, flow, name));
    });
  return [...new Set([...errorsOf(program), ...changes])];
}

/** @type {(folder: string, files: Record<string, string>) => Record<string, string>} */
function below(folder, files) {
  return Object.fromEntries(Object.entries(files).map(([file, text]) => [`${folder}/${file}`, text]));
}

/** @type {(program: ts.Program, file: string) => ts.Symbol[]} */
function exportsOf(program, file) {
  const source = program.getSourceFile(join(MEMORY, file));
  const module = source && program.getTypeChecker().getSymbolAtLocation(source);
  if (!module) throw new Error(`${file} is missing or exports nothing`);
  return program.getTypeChecker().getExportsOfModule(module);
}

/**
 * Names each released export as a value, and as a type with each allowed number of arguments.
 * @type {(program: ts.Program, oldFile: string, nowFile: string) => Use[]}
 */
function usesOf(program, oldFile, nowFile) {
  const modules = [oldFile, nowFile].map((file) => `import("./${file.replace(/\.d\.ts$/, ".js")}")`);
  return exportsOf(program, oldFile).flatMap((exported) => {
    const { name } = exported;
    const symbol =
      exported.flags & ts.SymbolFlags.Alias ? program.getTypeChecker().getAliasedSymbol(exported) : exported;
    /** @type {Use[]} */
    const uses = [];
    if (symbol.flags & ts.SymbolFlags.Value)
      uses.push({ name, pair: `[${modules.map((it) => `(typeof ${it})["${name}"]`)}]` });
    if (!(symbol.flags & ts.SymbolFlags.Type)) return uses;
    const [{ typeParameters = [] }] = /** @type {[ts.InterfaceDeclaration]} */ (symbol.declarations);
    for (let count = typeParameters.filter((it) => !it.default).length; count <= typeParameters.length; count++) {
      const type = count === 0 ? name : `${name}<${Array(count).fill("Sample")}>`;
      uses.push({ name, pair: `[${modules.map((it) => `${it}.${type}`)}]`, declared: symbol.name });
    }
    return uses;
  });
}

/**
 * The compiler reports removed exports, and imports that lead nowhere.
 * @type {(program: ts.Program) => string[]}
 */
function errorsOf(program) {
  return program
    .getRootFileNames()
    .flatMap((path) => ts.getPreEmitDiagnostics(program, program.getSourceFile(path)))
    .map(({ messageText }) => ts.flattenDiagnosticMessageText(messageText, " ").replaceAll(`${MEMORY}/now/`, ""));
}
