// The latest orders of all tills. The list follows local sales and the sync.

import { useQuery } from "@skerry/edge/react";
import { clock, money, summary } from "./format";
import { orders } from "./till";

export function Orders() {
  const { page, error } = useQuery(orders, { sort: ["-time"], limit: 10 });
  return (
    <section id="orders">
      <h2>Latest orders</h2>
      {error && <p role="alert">{error.message}</p>}
      {page?.documents.length === 0 && <small>Nothing was sold yet.</small>}
      {page?.documents.map(({ key, value, state }) => (
        <div className="row" key={key}>
          <p>
            {summary(value.lines)}
            <small>{value.till}, {clock(value.time)}</small>
          </p>
          {state === "provisional" && <span className="badge warning">unsent</span>}
          <strong>{money(value.total)}</strong>
        </div>
      ))}
    </section>
  );
}
