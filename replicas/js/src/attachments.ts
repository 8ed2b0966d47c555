// Attached files. These are functions and not methods, because programs may implement `Collection` and `Edge` themselves.
//
// A file travels to and from the worker in parts. Each step can be repeated, so a transfer continues in a new epoch
// (messages.ts). `attach` reads a file twice: for the digests that give its name, and for the parts that the edge lacks.

import { ignore, unlessAborted } from "./basics.js";
import { clients, type Client } from "./client.js";
import { failure, messageOf } from "./error.js";
import { checkObject, checkText, refuseUnknown } from "./json.js";
import { PART_BYTES } from "./limits.js";
import { LiveValue } from "./live.js";
import type { Bytes, FileStep } from "./messages.js";
import type { AttachmentStatus, Collection, Edge, Live, TransferOptions } from "./types.js";

type FileData = Blob | Uint8Array | ArrayBuffer;

type RustStatus = Omit<AttachmentStatus, "unsentBytes" | "storedBytes"> & {
  unsent_bytes: number;
  stored_bytes: number;
};

const statuses = new WeakMap<Edge, Live<AttachmentStatus>>();

/** Stores a file on the local disk, and returns its name. Write that name into the document: the edge then uploads the file. */
export async function attach<T>(
  collection: Collection<T>,
  key: string,
  data: FileData,
  options: TransferOptions = {},
): Promise<string> {
  checkObject(options, "the options");
  const { onProgress = ignore, signal, ...unknown } = options;
  refuseUnknown(unknown, "onProgress or signal");
  const send = transfer(collection, key, { onProgress, signal });
  const size = sizeOf(data);

  const digests: number[] = [];
  for (let part = 0; part < partCount(size); part++) {
    digests.push(...(await send<Bytes>({ step: "digest", size, part }, await readPart(data, part))));
  }
  const offer = () => send<{ name: string; missing: number[] }>({ step: "offer", size }, new Uint8Array(digests));
  const { name, missing } = await offer();
  for (const part of missing) {
    onProgress(part * PART_BYTES, size);
    await send({ step: "write", name, part }, await readPart(data, part));
  }
  // An offer that finds all parts makes the file durable.
  if (missing.length > 0 && (await offer()).missing.length > 0) {
    throw failure("unavailable", "the storage has lost a part of the file: attach it again");
  }
  onProgress(size, size);
  return name;
}

/**
 * Reads a file that the document names, from the core if this edge lacks it.
 * Never take `type` from an untrusted writer: the object URL of an HTML or SVG file runs scripts in your origin.
 */
export async function attachment<T>(
  collection: Collection<T>,
  key: string,
  name: string,
  options: TransferOptions & { type?: string } = {},
): Promise<Blob> {
  checkObject(options, "the options");
  const { type = "application/octet-stream", onProgress = ignore, signal, ...unknown } = options;
  refuseUnknown(unknown, "type, onProgress or signal");
  checkText(type, "the type of a file");
  checkText(name, "the name of a file");
  const send = transfer(collection, key, { onProgress, signal });
  // The first read refuses a malformed name.
  const size = Number(name.split(":")[2]) || 0;

  // A browser can move a Blob to the disk, but not an array.
  const parts: Blob[] = [];
  for (let part = 0; part < partCount(size); part++) {
    parts.push(new Blob([await send<Bytes>({ step: "read", name, part })]));
    onProgress(Math.min(size, (part + 1) * PART_BYTES), size);
  }
  return new Blob(parts, { type });
}

/** The progress of uploads and eager downloads. An edge always gives the same object, so it suits `useLive`. */
export function watchAttachments(edge: Edge): Live<AttachmentStatus> {
  const client = clientOf(edge, "an edge from open()");
  const live =
    statuses.get(edge) ??
    new LiveValue((emit, fail) => client.watch({ op: "attachments" }, "", (text) => emit(parseStatus(text)), fail));
  statuses.set(edge, live);
  return live;
}

function parseStatus(text: string): AttachmentStatus {
  const { unsent_bytes, stored_bytes, ...rest } = JSON.parse(text) as RustStatus;
  return { ...rest, unsentBytes: unsent_bytes, storedBytes: stored_bytes };
}

/** Checks the arguments of a transfer, and returns a function that sends one step of it. */
function transfer(collection: { name: string }, key: string, { onProgress, signal }: TransferOptions) {
  const client = clientOf(collection, "a collection from edge.collection()");
  checkText(key, "a key");
  if (typeof onProgress !== "function") throw failure("malformed", "onProgress must be a function");
  if (signal && !(signal instanceof AbortSignal)) throw failure("malformed", "signal must be an AbortSignal");
  return <R>(step: FileStep, bytes: Bytes = new Uint8Array()) =>
    unlessAborted(signal, () => client.call<R>({ op: "file", collection: collection.name, key, ...step }, bytes));
}

function clientOf(owner: object, expected: string): Client {
  const client = clients.get(owner);
  if (!client) throw failure("malformed", `the first argument must be ${expected}`);
  return client;
}

function sizeOf(data: unknown): number {
  if (data instanceof Blob) return data.size;
  if (data instanceof Uint8Array || data instanceof ArrayBuffer) return data.byteLength;
  throw failure("malformed", "a file must be a Blob, a Uint8Array or an ArrayBuffer");
}

/** An empty file has one empty part. */
function partCount(size: number): number {
  return Math.max(1, Math.ceil(size / PART_BYTES));
}

/** Returns a copy, because `postMessage` would clone the whole buffer behind a view. */
async function readPart(data: FileData, part: number): Promise<Bytes> {
  try {
    const slice = data.slice(part * PART_BYTES, (part + 1) * PART_BYTES);
    return new Uint8Array(slice instanceof Blob ? await slice.arrayBuffer() : slice);
  } catch (error) {
    throw failure("malformed", `cannot read the file: ${messageOf(error)}`);
  }
}
