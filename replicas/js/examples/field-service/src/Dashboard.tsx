// The number and value of the orders on this device.

import { useGroups } from "@skerry/edge/react";
import { orders } from "./device";
import { money, ownerOf } from "./words";

const values = { count: "$count", total: { $sum: "price" } } as const;

export function Dashboard() {
  const byStatus = useGroups(orders, { by: ["status"], values });
  const byOwner = useGroups(orders, { by: ["assignee", "team"], values, sort: ["-total"] });
  const error = byStatus.error ?? byOwner.error;
  return (
    <section id="dashboard">
      <h2>Overview</h2>
      {error && <p role="alert">{error.message}</p>}
      <Totals heading="Status" rows={byStatus.result?.groups.map((group) => ({ ...group, label: group.status }))} />
      <Totals heading="Technician" rows={byOwner.result?.groups.map((group) => ({ ...group, label: ownerOf(group) }))} />
    </section>
  );
}

function Totals({ heading, rows = [] }: { heading: string; rows?: { label: string; count: number; total: number }[] }) {
  return (
    <table>
      <thead>
        <tr><th>{heading}</th><th>Orders</th><th>Value</th></tr>
      </thead>
      <tbody>
        {rows.map(({ label, count, total }, index) => <tr key={index}><td>{label}</td><td>{count}</td><td>{money(total)}</td></tr>)}
      </tbody>
    </table>
  );
}
