// Work that a device has stored and the core has refused, for example because the order was reassigned meanwhile.
// The device keeps it, and uploads it by itself. The office then applies or discards it, and the device drops its entry.

import type { JsonObject, Stranded, StrandedChange } from "@skerry/edge";
import { useLive } from "@skerry/edge/react";
import { useEffect, useState } from "react";
import { core, edge, token } from "./device";
import { Form } from "./Form";
import { differences, nameOf } from "./words";
import type { Work } from "./work";

const POLL_MS = 2000;

/** An entry of the core's list. The core knows who `writer` is. It has not checked the writes. */
interface Entry {
  id: string;
  claim?: { writer: string; writes: ClaimedWrite[] };
}

interface ClaimedWrite extends Pick<StrandedChange, "collection" | "key" | "wanted"> {
  base: JsonObject | null;
  value: JsonObject | null;
}

/** What applying would do to one document now. */
interface PreviewedWrite {
  collection: string;
  present: JsonObject | null;
  effect: { kind: "written"; value: JsonObject } | { kind: "refused"; detail: string } | { kind: "unchanged" | "deleted" | "operated" };
}

/** For everybody: the refused work of this device. */
export function OwnRefusedWork() {
  const stranded = useLive(edge.stranded);
  if (!stranded?.length) return null;
  return (
    <section id="own-refused" className="warning">
      <h2>Waiting for the office</h2>
      {stranded.map((entry) => (
        <Form key={entry.id} run={({ choice }) => (choice === "retry" ? edge.retry(entry.id) : edge.discard(entry.id))}>
          <p>
            Your work of {new Date(entry.time).toLocaleTimeString([], { timeStyle: "short" })}
            <small>{reason(entry)}</small>
          </p>
          {entry.kind !== "erased" && <button name="choice" value="retry">Send again</button>}
          <button name="choice" value="discard">Withdraw</button>
        </Form>
      ))}
    </section>
  );
}

function reason({ kind, detail }: Stranded): string {
  if (kind === "erased") return "The order was erased, and your work on it too.";
  return kind === "not-allowed" ? "The order was no longer yours when your work arrived." : detail;
}

/** For dispatchers: the refused work of all devices of their company, the oldest first. It needs a connection. */
export function RefusedWork({ orders }: { orders: Work["orders"] }) {
  const [entries, setEntries] = useState<Entry[]>([]);
  const refresh = () => listEntries().then(setEntries, () => setEntries([]));
  useEffect(() => {
    void refresh();
    const timer = setInterval(refresh, POLL_MS);
    return () => clearInterval(timer);
  }, []);

  async function decide(id: string, choice: string | undefined) {
    const path = `/${encodeURIComponent(id)}`;
    await (choice === "apply" ? call("POST", `${path}/apply`) : call("DELETE", path));
    await refresh();
  }

  /** Applying is a write of the dispatcher, who may change prices too. So this shows every difference. */
  function describe({ collection, key, base, value, wanted }: ClaimedWrite): string {
    if (collection === "orders") {
      const title = orders.find((listed) => listed.key === key)?.order.title ?? "An unknown order";
      return `${title}: ${value ? differences(base, value).join(", ") : "delete it"}`;
    }
    const [, technician = "", part] = key.split("/");
    const count = typeof wanted === "object" && "operation" in wanted && (wanted.operation as JsonObject | null)?.inc;
    return `Van of ${nameOf(technician)}: ${typeof count === "number" ? count : JSON.stringify(wanted)} × ${part}`;
  }

  const etagsOf = (writes: ClaimedWrite[]) => writes.map(({ key }) => orders.find((listed) => listed.key === key)?.etag).join();

  if (entries.length === 0) return null;
  return (
    <section id="refused" className="warning">
      <h2>Work that arrived too late</h2>
      {entries.map(({ id, claim }) => claim && (
        <Form key={id} run={({ choice }) => decide(id, choice)}>
          <p>
            {nameOf(claim.writer.replace(/^app:/, ""))} reports
            {claim.writes.map((write, index) => <small key={index}>{describe(write)}</small>)}
            <Preview id={id} etags={etagsOf(claim.writes)} />
          </p>
          <button name="choice" value="apply" className="action">Accept</button>
          <button name="choice" value="discard">Reject</button>
        </Form>
      ))}
    </section>
  );
}

/** The order may have changed since the technician saw it. The core is asked again whenever `etags` changes. */
function Preview({ id, etags }: { id: string; etags: string }) {
  const [writes, setWrites] = useState<PreviewedWrite[]>([]);
  useEffect(() => {
    let isLatest = true;
    preview(id).then((read) => isLatest && setWrites(read), () => isLatest && setWrites([]));
    return () => void (isLatest = false);
  }, [id, etags]);

  return writes.filter(({ collection }) => collection === "orders").map((write, index) => <small key={index}>{outcome(write)}</small>);
}

function outcome({ present, effect }: PreviewedWrite): string {
  if (effect.kind === "written") return `If you accept: ${differences(present, effect.value).join(", ")}`;
  if (effect.kind === "refused") return effect.detail;
  return effect.kind === "deleted" ? "If you accept, the order is deleted." : "If you accept, the order stays as it is.";
}

async function preview(id: string): Promise<PreviewedWrite[]> {
  const response = await call("GET", `/${encodeURIComponent(id)}/preview`);
  return ((await response.json()) as { writes: PreviewedWrite[] }).writes;
}

/** A page can be empty although more follow: the core leaves out the entries of other companies. */
async function listEntries(after?: string): Promise<Entry[]> {
  const response = await call("GET", after ? `?after=${encodeURIComponent(after)}` : "");
  const page = (await response.json()) as { stranded: Entry[]; after?: string };
  const entries = page.stranded.filter(({ claim }) => claim);
  return page.after ? [...entries, ...(await listEntries(page.after))] : entries;
}

async function call(method: string, path: string): Promise<Response> {
  const headers = { authorization: `Bearer ${await token()}` };
  const response = await fetch(`${core}/v1/stranded-documents${path}`, { method, headers });
  if (response.status === 404) throw new Error("Somebody has decided about this work already.");
  if (!response.ok) throw new Error(((await response.json()) as { detail: string }).detail);
  return response;
}
