// A database file in memory.

import { ignore, randomId } from "../basics.js";
import { failure } from "../error.js";
import type { DatabaseFile } from "./file.js";

export function openMemory(knownId: string | undefined): DatabaseFile {
  if (knownId !== undefined)
    throw failure("internal", "the edge's worker has failed, and its database in memory is lost");
  // All bytes beyond `size` are zero.
  let content = new Uint8Array();
  let size = 0;
  const resize = (wanted: number) => {
    if (wanted > content.length) {
      const larger = new Uint8Array(Math.max(wanted, 2 * content.length));
      larger.set(content);
      content = larger;
    }
    content.fill(0, wanted, size);
    size = wanted;
  };
  return {
    id: randomId(),
    size: () => size,
    read: (at, into) => {
      if (at + into.length > size) throw new Error(`the file ends before byte ${at + into.length}`);
      into.set(content.subarray(at, at + into.length));
    },
    write: (at, bytes) => {
      if (at + bytes.length > size) resize(at + bytes.length);
      content.set(bytes, at);
    },
    truncate: resize,
    flush: ignore,
    close: ignore,
    remove: () => Promise.resolve(),
  };
}
