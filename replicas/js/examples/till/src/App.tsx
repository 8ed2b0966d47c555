// The layout of the page.

import { useQuery } from "@skerry/edge/react";
import { Conflicts } from "./Conflicts";
import { Counter } from "./Counter";
import { Orders } from "./Orders";
import { Status } from "./Status";
import { Stranded } from "./Stranded";
import { articles, till } from "./till";

export function App() {
  const { page, error } = useQuery(articles, { sort: ["name"] });
  const stock = page?.documents ?? [];
  return (
    <>
      <header>
        <h1>{till}</h1>
        <Status />
      </header>
      <main>
        <div>
          {error && <p role="alert">{error.message}</p>}
          <Counter stock={stock} />
        </div>
        <div>
          <Stranded />
          <Conflicts stock={stock} />
          <Orders />
        </div>
      </main>
    </>
  );
}
