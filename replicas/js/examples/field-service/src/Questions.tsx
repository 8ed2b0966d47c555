// For dispatchers: the decisions that the resolver leaves to a person. Answering is a write, so it also works offline.

import type { Conflicts, Doc, Json } from "@skerry/edge";
import { useQuery } from "@skerry/edge/react";
import { useEffect, useState } from "react";
import { orders, type Order } from "./device";
import { Form } from "./Form";

export function Questions() {
  const { page } = useQuery(orders, { where: { $waiting: true } });
  if (!page?.documents.length) return null;
  return (
    <section id="waiting" className="warning">
      <h2>Waiting for you</h2>
      {page.documents.map((order) => <QuestionsOfOrder key={order.key} order={order} />)}
    </section>
  );
}

function QuestionsOfOrder({ order: { key, etag, value } }: { order: Doc<Order> }) {
  const [found, setFound] = useState<Conflicts>();
  useEffect(() => {
    let isLatest = true;
    // This fails if the order has left the device meanwhile. The query then drops it too.
    orders.conflicts(key).then((read) => isLatest && setFound(read), () => isLatest && setFound(undefined));
    return () => void (isLatest = false);
  }, [key, etag]);

  if (!found) return null;
  /** With `ifMatch`, an answer is refused if the candidates may have changed since they were shown. */
  const answer = (path: string, candidate: number) => orders.settle(key, { [path]: { candidate } }, { ifMatch: found.etag });

  return found.conflicts.filter(({ waiting }) => waiting).map(({ path, question, candidates }) => (
    <Form key={path} run={({ candidate }) => answer(path, Number(candidate))}>
      <p>
        {value.title}
        <small>{question ?? `Several people have changed ${path.slice(1) || "this order"}.`}</small>
      </p>
      {candidates.map(({ value }, index) => <button key={index} name="candidate" value={index}>{label(path, value)}</button>)}
    </Form>
  ));
}

function label(path: string, value: Json): string {
  if (path === "") return value === null ? "Delete it" : "Keep it";
  return `It is ${typeof value === "string" ? value : JSON.stringify(value)}`;
}
