// `node tools/order.js MODULE` names the functions of a WebAssembly module, so that similar ones follow each other in
// the order of their names. gzip finds a repetition only within 32 KiB, so the module compresses better once wasm-opt
// has sorted it by name.
//
// A phrase is a short run of bytes. Each step takes the function that has the largest share of its phrases in the
// window, which holds the functions that were taken last.

import { appendFileSync, readFileSync } from "node:fs";

const PHRASE_BYTES = 6;
/** A phrase that more functions contain is within gzip's reach in any order. */
const USERS_MAX = 300;
/** Less than gzip's window, because the next function must reach back from its end too. */
const WINDOW_BYTES = 24_000;
/** Added to each function's number of phrases, so that a tiny function does not win with a single one. */
const PHRASES_ADDED = 10;
const HEADER_BYTES = 8;
const CUSTOM_SECTION = 0;
const CODE_SECTION = 10;
const FUNCTION_NAMES = 1;

/**
 * @typedef {object} Code The body of a function.
 * @property {number} index
 * @property {Buffer} bytes
 * @property {Phrase[]} phrases The function's phrases that can affect the order.
 * @property {number} recent The number of these phrases that are in the window.
 */

/**
 * @typedef {object} Phrase
 * @property {Code[]} users The functions that contain the phrase.
 * @property {number} recent The number of users that are in the window.
 */

/** Reads an unsigned LEB128 number, and returns it with the bytes behind it.
 * @type {(bytes: Buffer) => [number, Buffer]} */
function takeNumber(bytes) {
  const length = bytes.findIndex((byte) => byte < 128) + 1;
  const number = bytes.subarray(0, length).reduceRight((higher, byte) => higher * 128 + (byte % 128), 0);
  return [number, bytes.subarray(length)];
}

/** Splits off bytes that follow their length.
 * @type {(bytes: Buffer) => [Buffer, Buffer]} */
function takeSized(bytes) {
  const [length, rest] = takeNumber(bytes);
  return [rest.subarray(0, length), rest.subarray(length)];
}

/** @type {(number: number) => number[]} */
function encodeNumber(number) {
  return number < 128 ? [number] : [128 + (number % 128), ...encodeNumber(number >>> 7)];
}

/** @type {(bytes: number[]) => number[]} */
function encodeSized(bytes) {
  return [...encodeNumber(bytes.length), ...bytes];
}

/** @type {(module: Buffer<ArrayBuffer>) => Code[]} */
function readFunctions(module) {
  /** @type {Buffer} */
  let rest = module.subarray(HEADER_BYTES);
  while (rest.readUInt8() !== CODE_SECTION) [, rest] = takeSized(rest.subarray(1));
  const [section] = takeSized(rest.subarray(1));
  [, rest] = takeNumber(section);
  const imported = WebAssembly.Module.imports(new WebAssembly.Module(module)).filter(({ kind }) => kind === "function");
  const functions = [];
  while (rest.length > 0) {
    const [bytes, later] = takeSized(rest);
    functions.push({ index: imported.length + functions.length, bytes, phrases: [], recent: 0 });
    rest = later;
  }
  return functions;
}

/** @type {(functions: Code[]) => void} */
function findPhrases(functions) {
  /** @type {Map<number, Code[]>} */
  const usersByPhrase = new Map();
  for (const code of functions) {
    for (let at = 0; at + PHRASE_BYTES <= code.bytes.length; at++) {
      const users = usersByPhrase.getOrInsertComputed(code.bytes.readUIntLE(at, PHRASE_BYTES), () => []);
      if (users.at(-1) !== code) users.push(code);
    }
  }
  for (const users of usersByPhrase.values()) {
    if (users.length === 1 || users.length > USERS_MAX) continue;
    const phrase = { users, recent: 0 };
    for (const user of users) user.phrases.push(phrase);
  }
}

/** Records that a function enters the window (1) or leaves it (-1).
 * @type {(code: Code, step: 1 | -1) => void} */
function move(code, step) {
  for (const phrase of code.phrases) {
    const wasRecent = phrase.recent > 0;
    phrase.recent += step;
    if (wasRecent === phrase.recent > 0) continue;
    for (const user of phrase.users) user.recent += step;
  }
}

/** @type {(functions: Code[]) => Code[]} */
function ordered(functions) {
  /** @type {(code: Code) => number} */
  const share = (code) => code.recent / (code.phrases.length + PHRASES_ADDED);
  const left = [...functions];
  const order = [];
  const window = [];
  let windowBytes = 0;
  while (left.length > 0) {
    const next = left.reduce((best, code) => (share(code) > share(best) ? code : best));
    left.splice(left.indexOf(next), 1);
    order.push(next);
    for (const oldest of [...window]) {
      if (windowBytes + next.bytes.length <= WINDOW_BYTES) break;
      window.shift();
      windowBytes -= oldest.bytes.length;
      move(oldest, -1);
    }
    window.push(next);
    windowBytes += next.bytes.length;
    move(next, 1);
  }
  return order;
}

/** @type {(order: Code[]) => Buffer} */
function nameSection(order) {
  /** @type {(name: string) => number[]} */
  const encodeName = (name) => encodeSized([...Buffer.from(name)]);
  const names = order.map(({ index }, rank) => ({ index, name: String(rank).padStart(9, "0") }));
  names.sort((one, other) => one.index - other.index);
  const entries = names.flatMap(({ index, name }) => [...encodeNumber(index), ...encodeName(name)]);
  const content = [...encodeName("name"), FUNCTION_NAMES, ...encodeSized([...encodeNumber(names.length), ...entries])];
  return Buffer.from([CUSTOM_SECTION, ...encodeSized(content)]);
}

const [file] = process.argv.slice(2);
if (file === undefined) throw new Error("name a module without a name section");
const functions = readFunctions(readFileSync(file));
findPhrases(functions);
appendFileSync(file, nameSection(ordered(functions)));
