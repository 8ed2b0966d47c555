// The schedule of a day. The seed decides the steps and their order; the timing of the processes decides the rest.

import assert from "node:assert/strict";
import { checkAtRest } from "./checks.js";
import { isOfReport } from "./entries.js";
import * as forms from "./forms.js";
import * as office from "./office.js";
import { workOvertime } from "./overtime.js";
import * as reports from "./reports.js";
import * as technicians from "./technicians.js";
import { COMPANIES } from "./world.js";

/** How often each step happens in half a day. */
const HALF_DAY = [
  [technicians.useParts, 60],
  [technicians.advanceStatus, 12],
  [technicians.takePhoto, 10],
  [technicians.tryForbidden, 6],
  [technicians.browseCore, 2],
  [technicians.retryRefused, 4],
  [technicians.withdrawRefused, 1],
  [technicians.goOffline, 9],
  [technicians.comeBack, 10],
  [technicians.crash, 1],
  [technicians.crashWhileWriting, 1],
  [technicians.expireToken, 3],
  [technicians.changeTeam, 2],
  [technicians.countParts, 10],
  [forms.saveOrder, 16],
  [forms.saveDepartedOrder, 1],
  [office.createOrder, 2],
  [office.reassign, 7],
  [office.setPrice, 3],
  [office.closeOrReopen, 2],
  [office.beginEpoch, 1],
  [office.review, 5],
];

/** Reports begin after the restore, because their ledger does not know what a restore loses. */
const AFTERNOON = [
  ...HALF_DAY,
  [reports.saveReport, 24],
  [reports.handOver, 3],
  [reports.saveDepartedReport, 2],
  [reports.typeIntoLostReport, 1],
];

/** So many steps lie between the restore point and the restore. */
const LOST_STEPS = 30;
/** A restore undoes these steps and nothing repeats them, so the ledger could not tell what must remain. */
const NOT_BEFORE_A_RESTORE = [office.createOrder, office.review];

/** `restore` is "replay" or "strand" for a restore at noon, and says what edges do with the changes that it loses. */
export async function playDay(world, restore) {
  const { random, cluster } = world;
  for (const { company, sub } of world.technicians) {
    await office.createOrder(world, company, { assignee: sub });
    await office.createOrder(world, company, { team: world.ledger.people.get(sub).team });
  }
  if (restore) await cluster.beginArchive();
  for (const user of world.users) await technicians.sync(world, user);

  const [morning, afternoon] = [HALF_DAY, AFTERNOON].map((half) => random.shuffled(half.flatMap(([step, count]) => Array(count).fill(step))));
  addKilledNode(world, random.pick([morning, afternoon]));
  await (restore ? playWithRestore(world, morning, restore) : play(world, morning));
  for (const user of world.technicians) await reports.createReport(world, user);
  await play(world, afternoon);
  await workOvertime(world);
  await endDay(world);
}

async function play(world, steps) {
  for (const step of steps) await step(world);
}

function addKilledNode({ random, cluster }, steps) {
  const index = random.below(3);
  const at = random.below(50);
  steps.splice(at, 0, (world) => cluster.kill(index).then(() => world.note("killed nodes", index)));
  steps.splice(at + 45, 0, (world) => cluster.restartKilled().then(() => world.note("restarted nodes", index)));
}

async function playWithRestore(world, morning, edges) {
  const { cluster, ledger } = world;
  // A device may deliver a withdrawal at any later time, so also between the restore point and the restore.
  const steps = morning.filter((step) => step !== technicians.withdrawRefused);
  await play(world, steps.slice(0, -LOST_STEPS));
  await cluster.createRestorePoint();
  const undo = ledger.markRestorePoint();
  world.note("restore points");
  await play(world, steps.slice(-LOST_STEPS).filter((step) => !NOT_BEFORE_A_RESTORE.includes(step)));

  world.earlierHistories = await world.histories();
  if (edges === "strand") world.exposedToRestore = new Set(ledger.actions.keys());
  undo();
  await cluster.restore(edges);
  await world.awaitKeys();
  world.note("restores", edges);
}

/** The ledger is checked twice: with the refused work, and after everybody has decided about it. */
async function endDay(world) {
  for (const user of world.users) await technicians.mendLine(world, user);
  for (const { device } of world.users) await device.forgetOldClaims();
  await comeToRest(world);
  await technicians.countParts(world);
  world.counts["entries in the evening"] = (await checkAtRest(world)).size;

  // A retry of work that the restore has lost can be refused in turn, and then reaches the office.
  for (const user of world.technicians) {
    for (const entry of await user.device.stranded()) if (entry.kind === "restored") await technicians.retry(world, user, entry);
  }
  await comeToRest(world);
  for (const company of COMPANIES) {
    for (const entry of await world.refusedAtCore(company)) await office.decide(world, company, entry, "applied");
    await reports.acceptRefusedSaves(world, company);
  }
  await comeToRest(world);
  for (const id of await checkAtRest(world)) assert.ok(world.exposedToRestore.has(id), `${id} still waits`);
  for (const { sub, device } of world.technicians) assert.deepEqual((await device.stranded()).filter(isOfReport), [], sub);
}

/** The first round delivers all work, and the second brings it to the other devices. */
async function comeToRest(world) {
  for (let round = 0; round < 2; round++) await Promise.all(world.users.map((user) => technicians.sync(world, user)));
}
