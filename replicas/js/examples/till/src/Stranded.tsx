// Writes that the core has refused. The edge keeps them until a person decides.

import type { Stranded as Entry } from "@skerry/edge";
import { useLive } from "@skerry/edge/react";
import { Action } from "./Action";
import { summary } from "./format";
import { edge, type Order } from "./till";

export function Stranded() {
  const stranded = useLive(edge.stranded);
  if (!stranded?.length) return null;
  return (
    <section id="stranded" className="danger">
      <h2>Refused by the core</h2>
      {stranded.map((entry) => (
        <div className="row" key={entry.id}>
          <p>
            {describe(entry)}
            <small>{entry.detail}</small>
          </p>
          <Action label="Retry" run={() => edge.retry(entry.id)} />
          <Action label="Discard" run={() => edge.discard(entry.id)} />
        </div>
      ))}
    </section>
  );
}

/** A refused batch is one entry, with all its writes under `transaction`. */
function describe(entry: Entry): string {
  const wanted = entry.transaction?.find((write) => write.collection === "orders")?.wanted;
  return typeof wanted === "object" && "put" in wanted ? summary((wanted.put as Order).lines) : entry.key;
}
