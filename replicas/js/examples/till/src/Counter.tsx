// The articles, and the basket of the present customer.

import type { Doc } from "@skerry/edge";
import { useState } from "react";
import { Action } from "./Action";
import { money, summary } from "./format";
import { sell, totalOf } from "./sell";
import type { Article, Line } from "./till";

/** The id becomes the key of the order, so a second click after an error cannot sell a basket twice. */
const basketOf = (lines: Line[]) => ({ id: crypto.randomUUID(), lines });

export function Counter({ stock }: { stock: Doc<Article>[] }) {
  const [{ id, lines }, setBasket] = useState(basketOf([]));
  const clear = () => setBasket(basketOf([]));
  const countOf = (key: string) => lines.find((line) => line.article === key)?.count ?? 0;

  function add({ key, value: { name, price } }: Doc<Article>) {
    const others = lines.filter((line) => line.article !== key);
    setBasket(basketOf([...others, { article: key, name, price, count: countOf(key) + 1 }]));
  }

  return (
    <>
      <section id="articles">
        <h2>Articles</h2>
        <div className="tiles">
          {stock.map((article) => {
            const { name, price, remaining, oversold = 0 } = article.value;
            const left = remaining - oversold;
            return (
              <button key={article.key} disabled={left <= countOf(article.key)} onClick={() => add(article)}>
                <strong>{name}</strong>
                <span>{money(price)}</span>
                <small className={left < 0 ? "badge danger" : ""}>
                  {Math.abs(left)} {left < 0 ? "oversold" : "left"}
                </small>
              </button>
            );
          })}
        </div>
      </section>
      <section id="basket">
        <h2>Basket</h2>
        {lines.length === 0 ? (
          <small>Choose an article.</small>
        ) : (
          <div className="row">
            <p>{summary(lines)}</p>
            <button onClick={clear}>Clear</button>
            <Action label={`Sell for ${money(totalOf(lines))}`} run={() => sell(id, lines).then(clear)} />
          </div>
        )}
      </section>
    </>
  );
}
