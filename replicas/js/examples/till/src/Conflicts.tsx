// Articles that several tills have sold at the same time. The resolver has counted every sale; a person takes note.

import type { Doc } from "@skerry/edge";
import { useEffect, useState } from "react";
import { Action } from "./Action";
import { articles, type Article } from "./till";

export function Conflicts({ stock }: { stock: Doc<Article>[] }) {
  const disputed = stock.filter((article) => article.conflicts > 0);
  if (disputed.length === 0) return null;
  return (
    <section id="conflicts" className="warning">
      <h2>Sold at the same time</h2>
      {disputed.map((article) => <Conflict key={article.key + article.etag} article={article} />)}
    </section>
  );
}

function Conflict({ article: { key, etag, value } }: { article: Doc<Article> }) {
  const [sides, setSides] = useState("");
  useEffect(() => {
    describeSides(key).then(setSides, (error: unknown) => setSides(String(error)));
  }, [key]);

  // The path "" is the whole document. `ifMatch` keeps a sale that this person has not seen on the list.
  const accept = () => articles.settle(key, { "": { value } }, { ifMatch: etag });
  return (
    <div className="row">
      <p>
        {value.name}: {value.oversold ? `${value.oversold} oversold` : `${value.remaining} left`}
        <small>{sides}</small>
      </p>
      <Action label="Accept" run={accept} />
    </div>
  );
}

async function describeSides(key: string): Promise<string> {
  const { conflicts } = await articles.conflicts(key);
  const sides = conflicts.flatMap(({ candidates }) => candidates.map(({ value }) => value as Article | null));
  return sides.map((side) => (side ? `${side.soldBy ?? "The core"} counted ${side.remaining}.` : "Deleted.")).join(" ");
}
