// licences.js TARGET PACKAGE…: prints the licences of all crates that the packages of the Cargo workspace in the current folder
// contain. Each text appears once, below the names of its crates.

import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

/** @typedef {{ name: string, version: string, license: string | null, manifest_path: string, source: string | null }} Crate */

const LICENCE_FILE = /^(licen[cs]e|copying|copyright|notice)/i;

/** @type {(...words: string[]) => string} */
const cargo = (...words) => execFileSync('cargo', [...words, '--locked'], { encoding: 'utf8', maxBuffer: Infinity });

/** @type {(crate: Crate) => string[]} */
function textsOf(crate) {
  const folder = dirname(crate.manifest_path);
  const files = readdirSync(folder, { withFileTypes: true }).filter((file) => file.isFile() && LICENCE_FILE.test(file.name));
  const texts = files.map((file) => readFileSync(join(folder, file.name), 'utf8').trim().replaceAll('\r\n', '\n'));
  return texts.length > 0 ? texts : ['The crate contains no text of its licence.'];
}

const [target, ...packages] = process.argv.slice(2);
const selection = packages.map((name) => `--package=${name}`);
const tree = cargo('tree', '--edges=normal', '--prefix=none', '--format={p}', `--target=${target}`, ...selection);
const used = new Set(tree.split('\n').map((line) => line.split(' ', 2).join(' ')));
/** @type {Crate[]} */
const crates = JSON.parse(cargo('metadata', '--format-version=1')).packages;

/** @type {Map<string, Set<string>>} */
const cratesByText = new Map();
// Crates of Skerry have no source.
for (const crate of crates.filter(({ name, version, source }) => source && used.has(`${name} v${version}`))) {
  const title = `${crate.name} ${crate.version} (${crate.license ?? 'see its licence file'})`;
  for (const text of textsOf(crate)) cratesByText.set(text, (cratesByText.get(text) ?? new Set()).add(title));
}
const parts = [...cratesByText].map(([text, titles]) => `${[...titles].sort().join('\n')}\n\n${text}\n`);
process.stdout.write(parts.sort().join(`\n${'-'.repeat(80)}\n\n`));
