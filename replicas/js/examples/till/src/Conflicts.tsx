// Articles that several tills have sold at the same time. The resolver has counted every sale; a person takes note.

import type { Choice, Conflict, Doc } from "@skerry/edge";
import { useEffect, useState } from "react";
import { Action } from "./Action";
import { articles, type Article } from "./till";

export function Conflicts({ stock }: { stock: Doc<Article>[] }) {
  const disputed = stock.filter((article) => article.conflicts > 0);
  if (disputed.length === 0) return null;
  return (
    <section id="conflicts" className="warning">
      <h2>Sold at the same time</h2>
      {disputed.map((article) => <Disputed key={article.key + article.etag} article={article} />)}
    </section>
  );
}

function Disputed({ article: { key, etag, value } }: { article: Doc<Article> }) {
  const [details, setDetails] = useState("");
  useEffect(() => {
    articles.conflicts(key).then(
      ({ conflicts }) => setDetails(conflicts.map(describe).join("; ")),
      (error: unknown) => setDetails(String(error)),
    );
  }, [key]);

  async function accept() {
    const { conflicts } = await articles.conflicts(key);
    // With `ifMatch`, a sale that this person has not seen stays on the list.
    await articles.settle(key, Object.fromEntries(conflicts.map(keepShown)), { ifMatch: etag });
  }

  return (
    <div className="row">
      <p>
        {value.name}: {value.oversold ? `${value.oversold} oversold` : `${value.remaining} left`}
        <small>{details}</small>
      </p>
      <Action label="Accept" run={accept} />
    </div>
  );
}

function describe({ path, candidates }: Conflict): string {
  return `${path.slice(1)}: ${candidates.map(({ value }) => String(value)).join(" and ")}`;
}

function keepShown({ path, shown }: Conflict): [string, Choice] {
  return [path, shown === undefined ? "remove" : { value: shown }];
}
