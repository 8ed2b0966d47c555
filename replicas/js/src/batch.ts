// Sends writes. Every write is a transaction with an idempotency key, so that the client can send it again.

import type { Client } from "./client.js";
import { failure } from "./error.js";
import { encode, refuseUnknown } from "./json.js";
import type { BatchOptions, BatchResult, BatchWrite } from "./types.js";

export async function batch(client: Client, writes: BatchWrite[], options: BatchOptions = {}): Promise<BatchResult> {
  if (!Array.isArray(writes)) throw failure("malformed", "a batch must be an array of writes");
  const { read, idempotencyKey, ...unknown } = options;
  refuseUnknown(unknown, "read or idempotencyKey");
  const body = encode({ read, write: writes.map(inHttpForm) }, "the write");
  const id = idempotencyKey ?? client.newIdempotencyKey();
  const { documents, complete } = await client.call<BatchResult>({ op: "transact", id }, body);
  return complete === false ? { documents, complete } : { documents };
}

function inHttpForm({ ifMatch, ifNoneMatch, ...write }: BatchWrite): object {
  if ("value" in write && (write.value as unknown) === undefined) {
    throw failure("malformed", "the value of the write is undefined, which JSON cannot represent");
  }
  // The spelling of HTTP works too. The edge refuses all other fields.
  return { if_match: ifMatch, if_none_match: ifNoneMatch, ...write };
}
