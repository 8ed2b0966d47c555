// Waiting for conditions.

import { setTimeout as sleep } from "node:timers/promises";
import { inspect, isDeepStrictEqual } from "node:util";

const PATIENCE_MS = 30_000;
const POLL_MS = 25;

/** Calls `read` until its result equals `expected`, or passes it if it is a function. Returns that result. */
export async function until(read, expected = Boolean, patienceMs = PATIENCE_MS) {
  const deadline = Date.now() + patienceMs;
  for (;;) {
    const value = await read();
    if (typeof expected === "function" ? expected(value) : isDeepStrictEqual(value, expected)) return value;
    if (Date.now() > deadline) {
      throw new Error(`${read} gives ${inspect(value, { depth: 6 })} after ${patienceMs} ms, not ${inspect(expected)}`);
    }
    await sleep(POLL_MS);
  }
}
