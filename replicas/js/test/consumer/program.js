// The program of a fresh Node project: program.js CORE. It must end by itself.

import { open } from "@skerry/edge";

const edge = await open({ name: "data/app", cores: [process.argv[2]] });
await edge.ready();
edge.stranded.subscribe(() => undefined);
await edge.collection("node").put("net", { remaining: 9 });
await edge.sync();
await edge.close();
