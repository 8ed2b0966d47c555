// Increments a counter in four loops until it is killed: count.js FOLDER CORE RUN
// It prints the idempotency key of each increment before it is sent, and again when it is acknowledged.

import { writeSync } from "node:fs";
import { open } from "@skerry/edge";

const [name, core, run] = process.argv.slice(2);
const edge = await open({ name, cores: [core] });
await edge.ready();
let last = 0;
async function count() {
  for (;;) {
    const idempotencyKey = `${run}-${++last}`;
    writeSync(1, `begun ${idempotencyKey}\n`);
    await edge.collection("counts").operate("killed", { inc: 1 }, { idempotencyKey });
    writeSync(1, `acknowledged ${idempotencyKey}\n`);
  }
}
await Promise.all([count(), count(), count(), count()]);
