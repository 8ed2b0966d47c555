// A server imports the same modules as the page, and renders without an edge.

import "@skerry/edge";
import { useLive } from "@skerry/edge/react";
import { createElement } from "react";
import { renderToString } from "react-dom/server";

const live = { current: "current", subscribe: () => () => undefined };
console.log(renderToString(createElement(() => useLive(live) ?? "loading")));
