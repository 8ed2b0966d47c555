// The page of a fresh Vite project. Its parameters name the core and a collection.

import { open } from "@skerry/edge";
import { useLive, useQuery } from "@skerry/edge/react";
import { createElement as h, StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";

const parameters = new URLSearchParams(location.search);
const edge = await open({ name: "app", cores: [parameters.get("core")] });

function Items() {
  const [least, setLeast] = useState(0);
  const items = edge.collection(parameters.get("collection"));
  const { page, error } = useQuery(items, { where: { remaining: { $gte: least } } });
  const status = useLive(edge.status);
  return h(
    "main",
    null,
    h("p", null, status?.copied ? "copied" : "copying"),
    h("output", null, error?.type ?? page?.documents.map(({ key }) => key).join() ?? "loading"),
    h("button", { onClick: () => items.put("net", { remaining: 9 }) }, "add"),
    h("button", { onClick: () => setLeast(5) }, "filter"),
    h("button", { onClick: () => setLeast([]) }, "break"),
  );
}

createRoot(document.getElementById("root")).render(h(StrictMode, null, h(Items)));
