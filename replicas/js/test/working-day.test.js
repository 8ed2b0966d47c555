// A day of the example field-service on real processes, compared with a ledger. Begin to read at working-day/day.js.
//
// SKERRY_SEEDS=20 plays the seeds 1 to 20, and SKERRY_SEED=7 only that one. A seed repeats the steps, but not the timing.
// SKERRY_PLUGIN names a built plugin for the orders. Without it, the test builds working-day/orders with Cargo.
// SKERRY_DEVICES=browser,python,kotlin,arm gives these devices to technicians (working-day/kinds.js).

import assert from "node:assert/strict";
import { mkdtemp, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { playDay } from "./working-day/day.js";
import { ACTIONS_MIN } from "./working-day/overtime.js";
import { ordersPlugin } from "./working-day/plugin.js";
import { World } from "./working-day/world.js";

const { SKERRY_SEED, SKERRY_SEEDS = 2 } = process.env;
const seeds = SKERRY_SEED ? [Number(SKERRY_SEED)] : Array.from({ length: Number(SKERRY_SEEDS) }, (_, index) => index + 1);
/** By the seed modulo 4: whether the core is restored at noon, and what edges then do. */
const RESTORES = ["strand", undefined, "replay", undefined];

/** Counts the work that the core has accepted from a technician's device itself, without the help of the office. */
async function acceptedWork(world, sub) {
  const orders = await world.cluster.node.documents("orders");
  const actions = [...world.ledger.actions.values()].filter(({ id, key, decision }) => !decision && orders[key].notes[id] === sub);
  return {
    "uses of parts": actions.filter(({ part }) => part).length,
    photos: actions.filter(({ photo }) => photo).length,
    versions: (await world.histories()).flatMap(([, versions]) => versions).filter(({ user }) => user === `app:${sub}`).length,
  };
}

const inWords = (counts) => Object.entries(counts).map(([what, count]) => `${count} ${what}`).join(", ");

/** Returns a new folder with the journal and the logs. */
async function saveLogs({ journal, cluster, users }) {
  const folder = await mkdtemp(join(tmpdir(), "skerry-working-day-"));
  await writeFile(join(folder, "journal.log"), journal.join("\n"));
  for (const [index, { log }] of cluster.nodes.entries()) await writeFile(join(folder, `node-${index}.log`), log);
  for (const { sub, device } of users) await writeFile(join(folder, `${sub}.log`), device.log);
  return folder;
}

const plugin = await ordersPlugin();

for (const seed of seeds) {
  const restore = RESTORES[seed % RESTORES.length];
  test(`the working day of seed ${seed} is exact${restore ? `, with a restore (${restore})` : ""}`, async (t) => {
    const world = new World(seed);
    await world.start(t, plugin);
    try {
      await playDay(world, restore);
    } catch (error) {
      t.diagnostic(`SKERRY_SEED=${seed} repeats this day. Its journal and logs are in ${await saveLogs(world)}`);
      throw error;
    }
    const { counts, ledger, users } = world;
    t.diagnostic(inWords(counts));

    // A day without these would prove little.
    assert.ok(ledger.actions.size >= ACTIONS_MIN, "too few actions");
    for (const what of ["refusals by the rule at once", "entries applied", "counts of all parts", "photos read"]) assert.ok(counts[what], `no ${what}`);
    for (const what of ["saved orders", "saved reports", "saves applied", "saves without a base decided"]) assert.ok(counts[what], `no ${what}`);
    assert.ok(users.some(({ line }) => line.unauthenticated > 0), "no token has expired");
    for (const { sub, kind } of world.namedTechnicians) {
      const work = await acceptedWork(world, sub);
      t.diagnostic(`${kind}: ${inWords(work)}`);
      for (const [what, count] of Object.entries(work)) assert.ok(count > 0, `the core has no ${what} from the device ${kind}`);
    }
  });
}
